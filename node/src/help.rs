//! `exequatur help`: commands by task, error ids, completions and man pages. Also finds the command
//! that a user may have meant.

use std::{fmt::Write as _, path::PathBuf};

use clap::{Args, CommandFactory as _, Subcommand as _};
use clap_complete::Shell;
use exequatur_core::refusal::RefusalId;
use serde::Serialize;

use super::{Cli, CliError, Command, Exit, Output, config::gateway_errors};

/// The top-level commands by task.
const GROUPS: [(&str, &[&str]); 5] = [
    ("Set up a region", &["config", "init", "run"]),
    ("Change it", &["plan", "apply", "keys"]),
    ("Keep it running", &["status", "revoke", "node", "backup", "recover"]),
    ("Work with other regions", &["region", "approve", "drill"]),
    ("Look things up", &["audit", "subject", "help"]),
];

/// Words that users try, each with the command that does the job. A word that is the name of a
/// command elsewhere in the tree needs no entry.
const GUESSES: [(&str, &str); 54] = [
    ("audit check", "exequatur audit verify FILE"),
    ("audit keys", "exequatur audit export keys"),
    ("audit logs", "exequatur audit show --logs"),
    ("client federation", "exequatur config export"),
    ("client", "exequatur config add-client"),
    ("cluster activate-policy", "exequatur approve"),
    ("cluster set-region", "exequatur region evacuate, or exequatur region return"),
    ("cluster transfer-leader", "exequatur node drain --leadership-only"),
    ("cluster", "exequatur node"),
    ("completions", "exequatur help --completions SHELL"),
    ("config diff", "exequatur plan"),
    ("config validate", "exequatur config check"),
    ("demo", "exequatur-dev demo"),
    ("diff", "exequatur plan"),
    ("drill history", "exequatur audit evidence"),
    ("drill plan", "exequatur drill start --dry-run"),
    ("explain", "exequatur help ERROR_ID, or exequatur config explain KEY"),
    ("failback", "exequatur region return"),
    ("failover", "exequatur region evacuate"),
    ("health", "exequatur status"),
    ("hsm", "exequatur keys doctor"),
    ("keys back-up", "exequatur backup FILE"),
    ("keys new", "exequatur keys rotate"),
    ("keys offer", "exequatur approve"),
    ("keys restore", "exequatur recover FILE --shares FIRST SECOND"),
    ("keys share", "exequatur approve"),
    ("keys take", "exequatur approve"),
    ("keys show", "exequatur keys list KID"),
    ("logs", "exequatur audit show"),
    ("region activate-policy", "exequatur approve"),
    ("region admit", "exequatur approve REGION --fingerprint FINGERPRINT"),
    ("region join", "exequatur init --invite FILE"),
    ("man", "exequatur help --man DIR"),
    ("node recover", "exequatur recover"),
    ("policy compare", "exequatur apply --shadow"),
    ("policy revert", "exequatur config rollback"),
    ("policy", "exequatur apply"),
    ("region transfers", "exequatur region flows"),
    ("region list", "exequatur status"),
    ("reload", "exequatur apply"),
    ("resource", "exequatur config export resource"),
    ("restore", "exequatur recover"),
    ("revoke list", "exequatur revoke show, or exequatur revoke status-list"),
    ("revoke transfer", "exequatur revoke border ID"),
    ("serve", "exequatur run"),
    ("stand-in check", "exequatur status"),
    ("stand-in stop", "exequatur region return"),
    ("stand-in", "exequatur region evacuate"),
    ("start", "exequatur run"),
    ("store", "exequatur node copy-store"),
    ("test-issuer", "exequatur-dev test-issuer"),
    ("token", "exequatur-dev token"),
    ("transfer resume", "exequatur revoke lift --border ID"),
    ("transfer", "exequatur region flows, or exequatur revoke border ID"),
];

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  exequatur help region evacuate
  exequatur help home_region_elsewhere
  exequatur help --completions bash > ~/.local/share/bash-completion/completions/exequatur
  exequatur help --man ~/.local/share/man/man1")]
pub(super) struct Help {
    /// A command, or an error id: the last part of `error_uri` in an error response.
    #[arg(value_name = "TOPIC", conflicts_with_all = ["errors", "completions", "man"])]
    topic: Vec<String>,
    /// List all error ids.
    #[arg(long, conflicts_with_all = ["completions", "man"])]
    errors: bool,
    /// Print completions for this shell.
    #[arg(long, value_name = "SHELL", value_enum, conflicts_with = "man")]
    completions: Option<Shell>,
    /// Write the man pages to this directory, which must exist.
    #[arg(long, value_name = "DIR")]
    man: Option<PathBuf>,
}

/// What `help` says about an error id.
#[derive(Serialize)]
struct ErrorExplanation {
    error_id: &'static str,
    status: u16,
    error: &'static str,
    description: &'static str,
    remedy: &'static str,
}

impl Help {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        if let Some(shell) = self.completions {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Cli::command(), "exequatur", &mut script);
            return output.text(|out| out.write_all(&script));
        }
        if let Some(directory) = &self.man {
            return clap_mangen::generate_to(Cli::command(), directory).map_err(|error| {
                let directory = directory.display();
                CliError::new(Exit::Local, format_args!("no man page in `{directory}`: {error}"))
            });
        }
        if self.errors {
            return list_errors(output);
        }
        let mut program = Cli::command();
        program.build();
        let command =
            self.topic.iter().try_fold(&program, |parent, word| parent.find_subcommand(word));
        if let Some(command) = command {
            return output.text(|out| write!(out, "{}", command.clone().render_long_help()));
        }
        let topic = self.topic.join(" ");
        // The whole `error_uri` is accepted as well.
        let id = topic.rsplit('/').next();
        if let Some(error) = explanations().find(|error| Some(error.error_id) == id) {
            return explain_error(&error, output);
        }
        let next = guess(&self.topic).map_or_else(
            || "`exequatur help --errors` lists every id".to_owned(),
            |command| format!("try {command}"),
        );
        let text = format_args!("`{topic}` is neither a command nor an error id: {next}");
        Err(CliError::new(Exit::Local, text))
    }
}

/// Returns the template of the program's help, with the commands grouped by task.
pub(super) fn template() -> String {
    let commands = Command::augment_subcommands(clap::Command::new("exequatur"));
    let mut text = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (task, names) in GROUPS {
        let _ = writeln!(text, "\n{task}:"); // Writing to a `String` cannot fail.
        for command in names.iter().filter_map(|name| commands.find_subcommand(name)) {
            let about = command.get_about().map(ToString::to_string).unwrap_or_default();
            let _ = writeln!(text, "  {:8}{about}", command.get_name());
        }
    }
    text + "\nOptions:\n{options}{after-help}"
}

/// Returns the error for arguments with an unknown command, if it is clear which one is meant.
pub(super) fn suggest(arguments: &[String]) -> Option<CliError> {
    let command = guess(command_words(arguments))?;
    Some(CliError::new(Exit::Local, format_args!("there is no such command: try {command}")))
}

/// Returns the error for an option that has become a command, or the default.
pub(super) fn suggest_option(arguments: &[String]) -> Option<CliError> {
    let (command, options) = command_words(arguments).split_first()?;
    if command == "keys"
        && ["export", "--prune"].iter().all(|word| options.iter().any(|given| given == word))
    {
        let text = "`keys export` no longer has --prune, and has written nothing: run it without that \
                    option, because it now always deletes its files of keys that have left the JWK set";
        return Some(CliError::new(Exit::Local, text));
    }
    let is_removed = |word: &&String| ["--others-lost", "--database-lost"].contains(&word.as_str());
    let option = options.iter().find(is_removed).filter(|_| command == "init")?;
    let text = format_args!("`init` no longer has {option}: try `exequatur recover`");
    Some(CliError::new(Exit::Local, text))
}

/// Returns the arguments from the name of the command on.
pub(super) fn command_words(mut arguments: &[String]) -> &[String] {
    // Only the options of the whole program can precede a command.
    while let Some(option) = arguments.first().filter(|word| word.starts_with('-')) {
        arguments = arguments.get(if option.contains('=') { 1 } else { 2 }..).unwrap_or_default();
    }
    arguments
}

/// Returns the commands that words may mean, each in backticks.
fn guess(words: &[String]) -> Option<String> {
    let listed = |count: usize| {
        let typed = words.get(..count)?.join(" ");
        GUESSES.iter().find(|(guess, _)| *guess == typed).map(|(_, command)| (*command).to_owned())
    };
    let program = Cli::command();
    let named = |place: usize| {
        let found = paths(&program, "exequatur", words.get(place)?);
        (1..=2).contains(&found.len()).then(|| found.join(", or "))
    };
    let is_known = words.first().is_some_and(|word| program.find_subcommand(word).is_some());
    let is_moved = words.first().is_some_and(|word| word == "cluster");
    let by_second = || named(1).filter(|_| is_known || is_moved);
    let by_first = || listed(1).or_else(|| named(0)).filter(|_| !is_known);
    let found = listed(2).or_else(by_second).or_else(by_first)?;
    Some(format!("`{}`", found.replace(", or ", "`, or `")))
}

/// Returns the full names of the commands below `command` that are called `name`.
fn paths(command: &clap::Command, path: &str, name: &str) -> Vec<String> {
    let below = |below: &clap::Command| {
        let path = format!("{path} {}", below.get_name());
        if below.get_name() == name { vec![path] } else { paths(below, &path, name) }
    };
    command
        .get_subcommands()
        .filter(|subcommand| !subcommand.is_hide_set())
        .flat_map(below)
        .collect()
}

fn explain_error(explanation: &ErrorExplanation, output: &mut Output<'_>) -> Result<(), CliError> {
    let ErrorExplanation { error_id, status, error, description, remedy } = explanation;
    output.result(explanation, |out| {
        writeln!(out, "{error_id}")?;
        writeln!(out, "  answer  HTTP {status}, error `{error}`")?;
        writeln!(out, "  means   {description}")?;
        writeln!(out, "  remedy  {remedy}")
    })
}

fn list_errors(output: &mut Output<'_>) -> Result<(), CliError> {
    let entries: Vec<ErrorExplanation> = explanations().collect();
    output.result(&entries, |out| {
        for entry in &entries {
            writeln!(out, "{:<34} {}", entry.error_id, entry.description)?;
        }
        Ok(())
    })
}

/// Returns the errors of a region, and then those with which an exported gateway answers by itself.
fn explanations() -> impl Iterator<Item = ErrorExplanation> {
    let of_region = RefusalId::catalogue().map(|id| ErrorExplanation {
        error_id: id.as_str(),
        status: id.status(),
        error: id.code().as_str(),
        description: id.description(),
        remedy: id.remedy(),
    });
    of_region.chain(gateway_errors().map(|own| ErrorExplanation {
        error_id: own.id,
        status: own.status,
        error: own.code,
        description: own.sentence,
        remedy: own.remedy,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_command_is_in_one_group() {
        let program = Cli::command();
        let mut commands: Vec<&str> =
            program.get_subcommands().map(|subcommand| subcommand.get_name()).collect();
        let mut grouped: Vec<&str> = GROUPS.iter().flat_map(|(_, names)| *names).copied().collect();
        commands.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(commands, grouped);
    }

    #[test]
    fn each_guess_is_no_command_and_leads_to_one() {
        let program = Cli::command();
        let find = |words: &[&str]| {
            words.iter().try_fold(&program, |parent, word| parent.find_subcommand(word))
        };
        for (guess, commands) in GUESSES {
            assert!(find(&Vec::from_iter(guess.split(' '))).is_none(), "{guess}");
            for command in
                commands.split(", or ").filter_map(|line| line.strip_prefix("exequatur "))
            {
                let (words, rest): (Vec<&str>, Vec<&str>) =
                    command.split(' ').partition(|word| word.starts_with(char::is_lowercase));
                let found = find(&words).unwrap_or_else(|| panic!("{command}"));
                for option in rest.iter().filter_map(|word| word.strip_prefix("--")) {
                    assert!(
                        found.get_arguments().any(|argument| argument.get_long() == Some(option)),
                        "{command}"
                    );
                }
            }
        }
    }
}
