//! Commands that the documentation shows and no test runs, for example because they need several
//! machines: the program knows their names and options.

use std::fs;

use clap::{Command, CommandFactory as _};
use exequatur_cli::Cli;
use exequatur_lab::harness::repository::{paths, root};

#[test]
fn the_program_knows_every_command_of_the_documentation() {
    let program = program();
    let mut commands = 0;
    let mut unknown = Vec::new();
    for path in paths(&["md"]) {
        let text = fs::read_to_string(&path).unwrap();
        let page = path.strip_prefix(root()).unwrap().display();
        for command in shown(&text) {
            commands += 1;
            if let Some(word) = unknown_word(&program, &command) {
                unknown.push(format!("{page}: `{word}` in `{command}`"));
            }
        }
    }
    assert!(unknown.is_empty(), "\n{}", unknown.join("\n"));
    assert!(commands > 100, "only {commands} commands were found");
}

#[test]
fn check_detects_a_renamed_command_or_option() {
    let program = program();
    for (text, expected) in [
        ("Run `exequatur\nkeys burn KID`.", Some("burn")),
        ("`exequatur demo`", Some("demo")),
        ("`exequatur-dev demo --twice`", Some("--twice")),
        ("```text\neu# exequatur revoke key KID\n```", Some("key")),
        (" ```text\n exequatur run --log json \\\n   --logs json\n ```", Some("--logs")),
        ("```text\neu# exequatur keys revoke KID --reason \"a lost backup\"\n```", None),
        ("`exequatur init --config region.toml`, `exequatur node …`, `--logs`", None),
    ] {
        let found = shown(text);
        let found = found.iter().find_map(|command| unknown_word(&program, command));
        assert_eq!(found, expected, "{text}");
    }
}

/// Returns a command whose subcommands are the programs.
fn program() -> Command {
    let programs = [Cli::command(), exequatur_dev::Cli::command()];
    let mut program = Command::new("shell").subcommands(programs).subcommand_required(true);
    program.build();
    program
}

/// Returns the commands of the program in the blocks and sentences of a page.
fn shown(text: &str) -> Vec<String> {
    let text = text.replace("\\\n", " ");
    let mut found = Vec::new();
    let mut sentences = String::new();
    let mut is_block = false;
    for line in text.lines() {
        if line.trim_start().starts_with("```") {
            is_block = !is_block;
        } else if is_block {
            // The prompt is `$ `, or the name of a machine and `# `.
            let line = line.trim_start().trim_start_matches("$ ");
            let prompt = line.split_once("# ");
            let prompt = prompt.filter(|(host, _)| host.chars().all(char::is_alphanumeric));
            found.push(prompt.map_or(line, |(_, typed)| typed).to_owned());
        } else {
            sentences.push_str(line);
            sentences.push(' ');
        }
    }
    found.extend(sentences.split('`').skip(1).step_by(2).map(str::to_owned));
    found.retain(|code| code.starts_with("exequatur ") || code.starts_with("exequatur-dev "));
    // These are the labels of objects in an HSM.
    found.retain(|code| !code.starts_with("exequatur REGION "));
    found
}

/// Returns the first subcommand or option that the program does not know. Other words are values.
fn unknown_word<'c>(program: &Command, command: &'c str) -> Option<&'c str> {
    let mut known = program;
    for word in command.split_whitespace() {
        let word = word.trim_matches(|c: char| !c.is_alphanumeric() && c != '-');
        if let Some(option) = word.strip_prefix("--") {
            let name = option.split('=').next();
            if !known.get_arguments().any(|argument| argument.get_long() == name) {
                return Some(word);
            }
        } else if let Some(next) = known.find_subcommand(word) {
            known = next;
        } else if known.is_subcommand_required_set() && word.starts_with(char::is_lowercase) {
            return Some(word);
        }
    }
    None
}
