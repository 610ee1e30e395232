//! The command line. Each noun has its own file.
//!
//! Exit codes: 0 done, 1 local error, 2 remote error, 3 refused by the rules, 4 degraded. Secrets
//! come from files, never from arguments.

mod action_log;
mod apply;
mod approve;
mod audit;
mod backup;
mod config;
mod connection;
mod drill;
mod editor;
mod fetcher;
pub mod files;
mod former_node;
mod help;
mod in_force;
mod init;
mod joining;
mod keys;
mod machine;
mod node;
mod operations;
mod operator;
mod outcome;
mod output;
mod place;
mod plan;
mod recover;
mod region;
mod review;
mod revoke;
mod revoked;
mod run;
mod status;
mod stream;
mod subject;
mod token;

use std::{fmt, io::Write, path::Path};

use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand, error::ErrorKind};
use exequatur_platform::error_chain::with_causes;

pub use config::new_secret;
pub use files::Files;
pub use output::{Format, Output};
pub use token::{read_jwks, read_token};

/// Exchanges a global identity provider's token for a regional one.
#[derive(Debug, Parser)]
#[command(
    name = "exequatur",
    version,
    max_term_width = 100,
    disable_help_subcommand = true,
    help_template = help::template(),
    after_help = "\
Exit codes: 0 done, 1 error here, 2 error elsewhere, 3 refused by the rules, 4 degraded, or
`pending`: the request waits for other regions. 141 standard output was closed before the end.
Results go to standard output, errors and the log to standard error. Secrets are read from files,
never from arguments. The demo and the test issuer are in the program `exequatur-dev`.

From another machine, a command reaches a node with --address and an operator's certificate, or with
EXEQUATUR_ADDRESS, EXEQUATUR_TLS_CERTIFICATE, EXEQUATUR_TLS_KEY and EXEQUATUR_CA.

First steps:
  exequatur config new --from https://login.example.com/realms/global
  exequatur config check
  exequatur config try TOKEN_FILE
  exequatur init
  exequatur run

Every day:
  exequatur status
  exequatur plan
  exequatur apply"
)]
pub struct Cli {
    /// Format of the results on standard output.
    #[arg(long, global = true, value_enum, default_value_t = Format::Text)]
    output: Format,
    /// Your name for the audit log, where the system knows of no login, as in a container. The
    /// default is $EXEQUATUR_OPERATOR, or else $SUDO_USER.
    #[arg(long, global = true, value_name = "NAME", value_parser = operator::name)]
    operator: Option<String>,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Write and check the configuration, add clients, and go back to a revision.
    #[command(subcommand)]
    Config(config::Config),
    /// Create the keys, secrets, database and ledger of a region.
    Init(init::Init),
    /// Run the region's node.
    Run(run::Run),
    /// Show what `apply` would change, and check the files as a start would.
    Plan(plan::Plan),
    /// Put the files in force on all machines of the region.
    Apply(apply::Apply),
    /// Approve a border or a stand-in with another region.
    Approve(approve::Approve),
    /// Write an encrypted backup of the region, or verify one.
    Backup(backup::BackUp),
    /// Recover from the loss of machines, database, key store or quorum.
    Recover(Box<recover::Recover>),
    /// List, replace and revoke keys, and check the key store.
    #[command(subcommand)]
    Keys(keys::Keys),
    /// Show what works in the federation, what does not, and the next command.
    Status(status::Status),
    /// Revoke tokens, sessions, users, clients or regions, in every region.
    #[command(subcommand)]
    Revoke(revoke::Revoke),
    /// Drain, remove and repair nodes.
    #[command(subcommand)]
    Node(node::Node),
    /// Admit regions, evacuate them and bring them back, and list what crosses borders.
    #[command(subcommand)]
    Region(region::Region),
    /// Test how a running federation copes with a failure, and write the report.
    #[command(subcommand)]
    Drill(drill::Drill),
    /// List or erase what all regions have of one person, or convert ids to pseudonyms.
    #[command(subcommand)]
    Subject(subject::Subject),
    /// Read, export, verify and hold the audit log.
    #[command(subcommand)]
    Audit(audit::Audit),
    /// Explain a command or an error id, and write completions and man pages.
    Help(help::Help),
}

/// The kind of a failure, which determines the exit code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// Local error: arguments, files, keys or database.
    Local = 1,
    /// Remote error: an issuer or another region.
    Remote = 2,
    /// Refused by the rules.
    Refused = 3,
    /// Degraded, but working.
    Degraded = 4,
    /// The reader closed standard output, as `head` does. The command ended there, perhaps before
    /// its action or its verdict, so this is no success. A shell reports the same number for a
    /// program that SIGPIPE has ended.
    Unread = 141,
}

/// The error of a command, as text for its user, with the exit code.
#[derive(Debug)]
pub struct CliError {
    exit: Exit,
    message: String,
    /// True if nothing has failed, and the request waits for other regions.
    is_pending: bool,
}

impl CliError {
    /// Creates an error. The text says what failed, where, and what to do next.
    pub fn new(exit: Exit, message: impl fmt::Display) -> Self {
        Self { exit, message: message.to_string(), is_pending: false }
    }

    /// Creates the outcome of a request that waits for other regions or machines.
    fn pending(message: impl fmt::Display) -> Self {
        Self { is_pending: true, ..Self::new(Exit::Degraded, message) }
    }

    /// Creates a local error with its chain of causes.
    pub fn local(error: &(dyn std::error::Error + 'static)) -> Self {
        Self::new(Exit::Local, with_causes(error))
    }

    /// Creates a remote error with its chain of causes.
    pub fn remote(error: &(dyn std::error::Error + 'static)) -> Self {
        Self::new(Exit::Remote, with_causes(error))
    }

    /// Creates the error for a file that cannot be read.
    fn unread(path: &Path, why: impl fmt::Display) -> Self {
        Self::new(Exit::Local, format_args!("`{}` cannot be read: {why}", path.display()))
    }

    /// Creates the error for a file that cannot be written.
    fn unwritten(path: &Path, why: impl fmt::Display) -> Self {
        Self::new(Exit::Local, format_args!("`{}` cannot be written: {why}", path.display()))
    }

    /// Creates the error for standard output that cannot be written.
    fn from_output_error(error: &std::io::Error) -> Self {
        if error.kind() == std::io::ErrorKind::BrokenPipe {
            // The reader closed the stream, as `head` does.
            return Self::new(Exit::Unread, "");
        }
        Self::new(Exit::Local, format_args!("standard output cannot be written: {error}"))
    }
}

impl fmt::Display for CliError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl<E: std::error::Error + 'static> From<E> for CliError {
    /// Creates a local error, so that commands can use `?`. Its message must name what failed: an
    /// [`std::io::Error`] does not name its file.
    fn from(error: E) -> Self {
        Self::local(&error)
    }
}

/// Runs the command that the arguments name. Results go to `out`, errors to `err`.
/// Returns the exit code, after it has flushed the results.
pub fn main(out: &mut dyn Write, err: &mut dyn Write) -> u8 {
    let parsed = Cli::command().try_get_matches();
    let (cli, matches) =
        match parsed.and_then(|matches| Ok((Cli::from_arg_matches(&matches)?, matches))) {
            Ok(parsed) => parsed,
            Err(report) => {
                return match explain(report.kind()) {
                    Some(error) => finish(Err(error), err),
                    None => usage(&report, out, err),
                };
            }
        };
    if let Err(error) = place::check(&matches) {
        return finish(Err(error), err);
    }
    operator::set_given_name(cli.operator);
    let mut output = Output::new(cli.output, out);
    let result = match cli.command {
        Command::Subject(command) => command.run(&mut output),
        Command::Audit(command) => command.run(&mut output),
        Command::Node(command) => command.run(&mut output),
        Command::Config(command) => command.run(&mut output),
        Command::Drill(command) => command.run(&mut output),
        Command::Approve(command) => command.run(&mut output),
        Command::Apply(command) => command.run(&mut output),
        Command::Backup(command) => command.run(&mut output),
        Command::Init(command) => command.run(&mut output),
        Command::Keys(command) => command.run(&mut output),
        Command::Help(command) => command.run(&mut output),
        Command::Plan(command) => command.run(&mut output),
        Command::Recover(command) => command.run(&mut output),
        Command::Region(command) => command.run(&mut output),
        Command::Revoke(command) => command.run(&mut output),
        // A node writes no result. A flush would wait for an audit stream that nobody reads.
        Command::Run(command) => return finish(command.run(), err),
        Command::Status(command) => command.run(&mut output),
    };
    let flushed = out.flush().map_err(|error| CliError::from_output_error(&error));
    finish(result.and(flushed), err)
}

/// Returns a better error than the parser's, if there is one.
fn explain(kind: ErrorKind) -> Option<CliError> {
    let arguments = std::env::args_os().skip(1).filter_map(|word| word.into_string().ok());
    let arguments: Vec<String> = arguments.collect();
    if kind == ErrorKind::InvalidSubcommand {
        return help::suggest(&arguments);
    }
    let explained = help::suggest_option(&arguments).or_else(|| place::explain_address(&arguments));
    explained.filter(|_| kind == ErrorKind::UnknownArgument)
}

/// Writes the error of a command, and returns its exit code.
pub fn finish(result: Result<(), CliError>, err: &mut dyn Write) -> u8 {
    match result {
        Ok(()) => 0,
        // The reader has what it wanted, so a message would only disturb.
        Err(CliError { exit: Exit::Unread, .. }) => Exit::Unread as u8,
        Err(error) => {
            let label = if error.is_pending { "pending" } else { "error" };
            // The message may quote a provider or another region.
            let text = output::escape_controls(&error.message);
            // Nothing more can be done if standard error is closed.
            let _ = writeln!(err, "{label}: {text}");
            error.exit as u8
        }
    }
}

/// Writes help and version to standard output. A wrong argument is a local error. Clap's own exit
/// code for it would mean a remote error.
pub fn usage<'s>(report: &clap::Error, out: &'s mut dyn Write, err: &'s mut dyn Write) -> u8 {
    let is_error = report.use_stderr();
    let stream = if is_error { err } else { out };
    // Nothing more can be done if the stream is closed.
    let _ = write!(stream, "{}", report.render());
    if is_error { Exit::Local as u8 } else { 0 }
}
