//! Generates the reference pages from the program: its commands, its admin API, and the keys of its
//! configuration files. A page that is out of date is written again.

#[path = "reference/protocol.rs"]
mod protocol;

use std::{collections::BTreeMap, fs, path::Path};

use clap::{
    Arg, Command, CommandFactory as _,
    builder::{PossibleValue, StyledStr},
};
use exequatur_cli::Cli;
use exequatur_policy::config::{KeyDoc, keys};

/// Guides to commands: the command, and the address of the guide from `node/docs/reference`.
const GUIDES: [(&str, &str); 27] = [
    ("exequatur backup", "../operate/backup.md#back-up"),
    ("exequatur apply", "../operate/changes.md#change-the-configuration"),
    ("exequatur plan", "../operate/changes.md#change-the-configuration"),
    ("exequatur config", "../operate/changes.md#change-the-configuration"),
    ("exequatur audit", "../reference/audit-integrity.md#integrity-of-audit-logs"),
    ("exequatur audit incident", "../operate/stolen-key.md#revoke-a-stolen-key"),
    ("exequatur config export", "../services/clients.md#a-library-that-finds-the-home-region"),
    ("exequatur node", "../operate/replace-a-machine.md#replace-a-machine"),
    ("exequatur recover", "../operate/recover.md#recover-a-region"),
    ("exequatur config explain", "../reference/configuration.md#configuration-reference"),
    ("exequatur config test", "../providers/test-rules.md#test-the-rules"),
    ("exequatur drill", "../operate/drills.md#drill-the-loss-of-a-region"),
    ("exequatur keys", "../reference/keys.md#keys-and-secrets"),
    ("exequatur region", "../operate/add-a-region.md#add-a-region"),
    (
        "exequatur region move-votes",
        "../reference/federation.md#choose-which-of-two-regions-decides",
    ),
    (
        "exequatur config export resource",
        "../services/resource-servers.md#how-clients-find-the-region",
    ),
    ("exequatur config export spring", "../services/java.md#settings-from-the-region"),
    ("exequatur config export quarkus", "../services/java.md#settings-from-the-region"),
    ("exequatur config export kafka", "../services/java.md#settings-from-the-region"),
    ("exequatur revoke", "../operate/revoke.md#revoke-or-block"),
    ("exequatur revoke check", "../reference/blocks.md#ask-whether-a-person-is-blocked"),
    ("exequatur run", "../reference/single-machine.md#a-region-on-one-machine"),
    ("exequatur region evacuate", "../operate/failover.md#evacuate-a-region"),
    ("exequatur region return", "../operate/failover.md#bring-a-region-back"),
    ("exequatur node copy-store", "../operate/grow.md#grow-from-one-machine-to-several"),
    ("exequatur-dev test-issuer", "../services/test-issuer.md#test-a-service-with-a-test-issuer"),
    ("exequatur region flows", "../audit/flows.md#find-out-what-can-leave-a-region"),
];

#[test]
fn the_reference_pages_are_up_to_date() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let admin_api = format!("{:#}\n", exequatur_server::admin::openapi());
    let pages = [
        ("node/docs/admin-openapi.json", admin_api),
        ("node/docs/reference/cli.md", commands()),
        ("node/docs/reference/configuration.md", configuration()),
    ];
    let mut outdated = Vec::new();
    for (name, expected) in pages {
        let committed = root.join(name);
        if fs::read_to_string(&committed).unwrap_or_default() != expected {
            fs::write(&committed, expected).unwrap();
            outdated.push(name);
        }
    }
    let outdated = outdated.join(" and ");
    assert!(outdated.is_empty(), "out of date, and now written again: commit {outdated}");
}

#[test]
fn every_guide_belongs_to_a_command() {
    let page = commands();
    for (command, _) in GUIDES {
        assert!(page.contains(&format!("# `{command}`\n")), "there is no command `{command}`");
    }
}

/// The number of commands from which an option is described once, at the top of the page.
const SHARED_FROM: usize = 5;

/// An argument's row: how it is typed, its default and its meaning.
type ArgumentRow = [String; 3];

const ARGUMENT_COLUMNS: [&str; 3] = ["argument", "default", "meaning"];

/// The reference of all commands, in Markdown.
fn commands() -> String {
    let programs = [Cli::command(), exequatur_dev::Cli::command()].map(|program| {
        let mut program = program.disable_help_subcommand(true);
        program.build();
        program
    });
    let shared = shared_options(&programs);
    let mut page = header("Command line", "the help texts of the programs");
    page.push_str(
        "\n## Shared options\n\nEvery command has the options `--help` and `--output`. The following \
         options mean the same in each command\nthat lists them as shared.\n",
    );
    page.push_str(&table(ARGUMENT_COLUMNS, &shared));
    for program in &programs {
        describe(program, &shared, &mut page);
    }
    page
}

/// Returns the options that at least [`SHARED_FROM`] commands have with the same default and meaning.
fn shared_options(programs: &[Command]) -> Vec<ArgumentRow> {
    let mut counts = BTreeMap::<ArgumentRow, usize>::new();
    let mut commands: Vec<&Command> = programs.iter().collect();
    while let Some(command) = commands.pop() {
        for option in arguments(command).filter(|arg| !arg.is_positional()) {
            *counts.entry(argument(option)).or_default() += 1;
        }
        commands.extend(subcommands(command));
    }
    counts.retain(|_, count| *count >= SHARED_FROM);
    let shared: Vec<ArgumentRow> = counts.into_keys().collect();
    // A command lists a shared option by its name alone.
    let is_ambiguous = shared.array_windows().any(|[[first, ..], [second, ..]]| first == second);
    assert!(!is_ambiguous, "give two shared options different names, or one meaning: {shared:?}");
    shared
}

fn subcommands(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|command| !command.is_hide_set())
}

/// Returns the arguments of a command, without those that every command has.
fn arguments(command: &Command) -> impl Iterator<Item = &Arg> {
    let is_program = !full_name(command).contains(' ');
    let everywhere: &[&str] = if is_program { &["help"] } else { &["help", "output"] };
    command
        .get_arguments()
        .filter(|arg| !arg.is_hide_set() && !everywhere.contains(&arg.get_id().as_str()))
}

/// Appends the section of a command, and those of its subcommands.
fn describe(command: &Command, shared: &[ArgumentRow], page: &mut String) {
    let name = full_name(command);
    let level = if name.matches(' ').count() < 2 { "##" } else { "###" };
    let usage = command.clone().render_usage().to_string();
    let usage: Vec<&str> = usage.trim_start_matches("Usage:").lines().map(str::trim).collect();
    let usage = fenced(&usage.join("\n"));
    page.push_str(&format!("\n{level} `{name}`\n\n{}\n\n{usage}", summary_sentence(command)));

    let rows: Vec<[String; 2]> = subcommands(command)
        .map(|command| {
            let link = format!("[`{}`](#{})", command.get_name(), anchor(full_name(command)));
            [link, summary_sentence(command)]
        })
        .collect();
    page.push_str(&table(["command", "purpose"], &rows));

    let (positional, options): (Vec<&Arg>, Vec<&Arg>) =
        arguments(command).partition(|arg| arg.is_positional());
    let (shared_rows, own_rows): (Vec<ArgumentRow>, Vec<ArgumentRow>) =
        positional.into_iter().chain(options).map(argument).partition(|row| shared.contains(row));
    page.push_str(&table(ARGUMENT_COLUMNS, &own_rows));
    // A group of commands has only the options that its commands list again.
    if !shared_rows.is_empty() && !command.is_subcommand_required_set() {
        let names: Vec<String> = shared_rows
            .iter()
            .map(|[typed, ..]| {
                format!("`{}`", typed.trim_matches('`').split(' ').next().unwrap_or_default())
            })
            .collect();
        page.push_str(&format!("\n[Shared options](#shared-options): {}.\n", names.join(", ")));
    }

    if let Some(notes) = command.get_after_help() {
        page.push_str(&markdown(&notes.to_string()));
    }
    if let Some((_, address)) = GUIDES.iter().find(|(command, _)| *command == name) {
        let (_, heading) = address.split_once('#').unwrap_or_default();
        page.push_str(&format!("\nGuide: [{}]({address})\n", heading.replace('-', " ")));
    }
    for command in subcommands(command) {
        describe(command, shared, page);
    }
}

/// The command as it is typed, as in `exequatur config check`.
fn full_name(command: &Command) -> &str {
    command.get_bin_name().unwrap_or_else(|| command.get_name())
}

fn summary_sentence(command: &Command) -> String {
    command.get_about().map(sentence).unwrap_or_default()
}

fn argument(arg: &Arg) -> ArgumentRow {
    let defaults: Vec<String> = arg
        .get_default_values()
        .iter()
        .map(|value| format!("`{}`", value.to_string_lossy()))
        .collect();
    let default = if arg.is_required_set() {
        "required".to_owned()
    } else if arg.get_action().takes_values() {
        defaults.join(", ")
    } else {
        // The default of a flag is `false`.
        String::new()
    };
    let mut meaning = arg.get_help().map(sentence).unwrap_or_default();
    let values: Vec<String> =
        arg.get_possible_values().iter().filter(|value| !value.is_hide_set()).map(choice).collect();
    if !values.is_empty() {
        meaning.push_str(&format!(" Values: {}.", values.join(", ")));
    }
    [format!("`{arg}`"), default, meaning]
}

fn choice(value: &PossibleValue) -> String {
    let name = value.get_name();
    value.get_help().map_or_else(|| format!("`{name}`"), |help| format!("`{name}` ({help})"))
}

/// A help text with the full stop that clap removes.
fn sentence(text: &StyledStr) -> String {
    let text = text.to_string();
    if text.ends_with('.') { text } else { text + "." }
}

/// Converts the text below a command's help: examples and aligned columns become code blocks.
fn markdown(text: &str) -> String {
    let mut page = String::new();
    for block in text.trim().split("\n\n") {
        let example = block.split_once(":\n  ").filter(|(title, _)| !title.contains('\n'));
        let has_columns = block.lines().any(|line| line.trim_start().contains("  "));
        let converted = match example {
            Some((title, lines)) => {
                format!("{title}:\n\n{}", fenced(&lines.replace("\n  ", "\n")))
            }
            None if has_columns => fenced(block),
            None => format!("{block}\n"),
        };
        page.push_str(&format!("\n{converted}"));
    }
    page
}

/// The reference of all configuration keys, in Markdown.
fn configuration() -> String {
    let mut page = header("Configuration reference", "the schema of the configuration files");
    page.push_str("\n`exequatur config explain KEY` prints the description of a key.\n");
    page.push_str(
        "[The parts of a region file](region-file.md) explains the files with examples.\n",
    );
    page.push_str(
        "\nA key that is marked as a **machine setting** belongs to one machine. A node reads it from its own \
         file when it\nstarts, and `exequatur apply` does not change it: see [Machine \
         settings](../operate/machine-settings.md).\nAll other keys belong to the revision.\n",
    );
    let docs = keys();
    let docs: Vec<&KeyDoc> = docs.iter().collect();
    page.push_str(&format!("\n## The region file\n{}", keys_of("", &docs)));
    for doc in &docs {
        let keys = keys_of(&doc.path, &docs);
        if !keys.is_empty() {
            page.push_str(&format!("\n### {}\n\n{}\n{keys}", heading(doc), meaning(doc)));
        }
    }
    page
}

/// The keys directly in a table. Empty if the path is not that of a table.
fn keys_of(path: &str, docs: &[&KeyDoc]) -> String {
    let keys = docs.iter().filter(|doc| place(doc).0 == path);
    let rows: Vec<[String; 4]> = keys.map(|doc| key(doc, docs)).collect();
    table(["key", "type", "default", "meaning"], &rows)
}

/// A key's row. The type of a table links to its section instead of listing its keys.
fn key(doc: &KeyDoc, docs: &[&KeyDoc]) -> [String; 4] {
    let keys: Vec<&str> =
        docs.iter().map(|doc| place(doc)).filter(|at| at.0 == doc.path).map(|at| at.1).collect();
    let kind = if keys.is_empty() {
        doc.kind.clone()
    } else {
        let link = format!("[a table](#{})", anchor(&heading(doc)));
        doc.kind.replace(&format!("a table of {}", keys.join(", ")), &link)
    };
    let default = match doc.absent.as_deref() {
        None => "required".to_owned(),
        Some("not set") => "not set".to_owned(),
        Some(value) => format!("`{value}`"),
    };
    [format!("`{}`", place(doc).1), kind, default, meaning(doc)]
}

fn meaning(doc: &KeyDoc) -> String {
    let mark = if doc.is_machine_setting { "**Machine setting.** " } else { "" };
    format!("{mark}{}", doc.meaning)
}

/// The path of the table that contains a key, and the key itself.
fn place(doc: &KeyDoc) -> (&str, &str) {
    let (table, key) = doc.path.rsplit_once('.').unwrap_or(("", doc.path.as_str()));
    (table.trim_end_matches(".NAME"), key.trim_end_matches("[]"))
}

/// The heading of a table, as it is written in the file.
fn heading(doc: &KeyDoc) -> String {
    let entry = if doc.kind.starts_with("a table of names") { ".NAME" } else { "" };
    let name = doc.path.replace("[]", "") + entry;
    if doc.path.ends_with("[]") { format!("`[[{name}]]`") } else { format!("`[{name}]`") }
}

fn header(title: &str, source: &str) -> String {
    format!(
        "# {title}\n\nThis page is generated from {source}. \
         `cargo test -p exequatur --test reference` updates it.\n"
    )
}

/// A Markdown table with a blank line before it, or nothing if there are no rows.
fn table<const N: usize>(columns: [&str; N], rows: &[[String; N]]) -> String {
    if rows.is_empty() {
        return String::new();
    }
    let mut table = format!("\n| {} |\n|{}\n", columns.join(" | "), "---|".repeat(N));
    for row in rows {
        let cells = row.each_ref().map(|cell| cell.replace('|', "\\|"));
        table.push_str(&format!("| {} |\n", cells.join(" | ")));
    }
    table
}

fn fenced(text: &str) -> String {
    format!("```text\n{text}\n```\n")
}

/// The anchor of a heading on GitHub.
fn anchor(heading: &str) -> String {
    let kept = heading.chars().filter(|c| c.is_alphanumeric() || matches!(c, ' ' | '-' | '_'));
    kept.collect::<String>().to_lowercase().replace(' ', "-")
}
