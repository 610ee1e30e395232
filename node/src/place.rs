//! Refuses a command that would work in another place than its operator thinks: on this machine although an
//! address is given, or at the address of the environment although local files are named.

use clap::{ArgMatches, parser::ValueSource};

use crate::{
    CliError, Exit,
    connection::{ADDRESS_VARIABLE, variable},
    help::command_words,
    operator::warn,
};

/// The commands that work only on a machine of the region, each with the reason.
const MACHINE_COMMANDS: [(&str, &str); 6] = [
    ("init", "it creates the machine's keys and state, before any node runs there"),
    ("run", "it is the node itself"),
    ("backup", "it reads the region's secrets, which a node never sends to an operator"),
    ("recover", "it writes the key store, the database and the ledger of a stopped node"),
    ("keys doctor", "it examines the key store from the machine, also when no node can start"),
    ("node copy-store", "it reads the SQLite file of a stopped node"),
];

/// The commands whose subject is the region file, which they can send to any node.
const FILE_COMMANDS: [&str; 4] = ["apply", "approve", "config", "plan"];

/// Returns the error for a command of the machine that was given `--address`, which it does not have.
pub(super) fn explain_address(arguments: &[String]) -> Option<CliError> {
    let is_address = |word: &String| word.split('=').next() == Some("--address");
    let (command, reason) = machine_command(command_words(arguments))?;
    arguments.iter().any(is_address).then(|| only_on_machine(command, reason, "--address"))
}

/// Checks that the arguments and the environment agree about where a command works.
pub(super) fn check(matches: &ArgMatches) -> Result<(), CliError> {
    let mut words = Vec::new();
    let mut arguments = matches;
    while let Some((name, inner)) = arguments.subcommand() {
        words.push(name.to_owned());
        arguments = inner;
    }
    let has = |id: &str| arguments.ids().any(|known| known == id);
    let is_given = |id| has(id) && arguments.value_source(id) == Some(ValueSource::CommandLine);
    if is_given("address") {
        return Ok(());
    }
    if variable(ADDRESS_VARIABLE).is_none() {
        if ["tls_certificate", "tls_key", "ca"].into_iter().any(is_given) {
            let text = format_args!(
                "a certificate needs a node: add --address, or set {ADDRESS_VARIABLE}"
            );
            return Err(CliError::new(Exit::Local, text));
        }
        return Ok(());
    }
    match machine_command(&words) {
        // A variable that a service inherits must not keep its node from starting.
        Some(("run", _)) => warn(&format!("`exequatur run` ignores {ADDRESS_VARIABLE}")),
        Some((command, reason)) => return Err(only_on_machine(command, reason, ADDRESS_VARIABLE)),
        None => {
            let reads_file =
                words.first().is_some_and(|noun| FILE_COMMANDS.contains(&noun.as_str()));
            let local = ["state"].into_iter().chain((!reads_file).then_some("config"));
            if let Some(option) =
                local.into_iter().find(|id| is_given(id)).filter(|_| takes_address(&words))
            {
                let text = format_args!(
                    "--{option} selects a node of this machine, and {ADDRESS_VARIABLE} another one: remove \
                     the option, or unset the variable"
                );
                return Err(CliError::new(Exit::Local, text));
            }
        }
    }
    Ok(())
}

fn takes_address(words: &[String]) -> bool {
    let program = <crate::Cli as clap::CommandFactory>::command();
    let command = words.iter().try_fold(&program, |command, word| command.find_subcommand(word));
    command.is_some_and(|command| {
        command.get_arguments().any(|argument| argument.get_id() == "address")
    })
}

fn machine_command(words: &[String]) -> Option<(&'static str, &'static str)> {
    // It needs only the file and its shares.
    if matches!(words, [noun, verb, ..] if noun == "backup" && verb == "verify") {
        return None;
    }
    MACHINE_COMMANDS.into_iter().find(|(command, _)| {
        let mut typed = words.iter();
        command.split(' ').all(|word| typed.next().is_some_and(|typed| typed == word))
    })
}

fn only_on_machine(command: &str, reason: &str, given: &str) -> CliError {
    let text = format_args!(
        "`exequatur {command}` works only on a machine of the region, because {reason}: run it there, \
         without {given}"
    );
    CliError::new(Exit::Local, text)
}
