//! `exequatur config`: writes, checks, tests and explains configuration files, edits their clients, and
//! shows and restores revisions.

mod check;
mod clients;
mod export;
mod new;
mod revisions;
pub(super) mod try_token;
mod weaken;

use clap::{Args, Subcommand, ValueEnum};
use exequatur_policy::config::{KeyDoc, explain, keys, region_schema};
use serde::Serialize;
use serde_json::json;

pub use self::clients::new_secret;
use self::{
    check::Check,
    clients::{AddClient, HashSecret, RotateSecret},
    export::Export,
    new::New,
    revisions::{History, Rollback, Show},
    try_token::{Crossing, Try},
    weaken::Weaken,
};
pub(super) use self::{
    check::check_on_node,
    export::{gateway_errors, write_revision},
    new::{InvitedFile, check_authorities, check_written_from, open_invite},
};
use super::{CliError, Exit, Output, in_force::RulesArguments, review::Test};

#[derive(Debug, Subcommand)]
pub(super) enum Config {
    /// Add a client to the region, or print the lines for it.
    AddClient(AddClient),
    /// Check the region file, and show all errors and warnings.
    #[command(after_help = "\
This needs no node. The files that the configuration names, such as keys and certificates, are
checked if they exist on this machine. On a node's machine, `exequatur plan` checks the rest.

It also says how many groups or roles fit into the tokens of each resource.

Examples:
  exequatur config check --config eu-central.toml
  exequatur config check --config eu-central.toml --other-region us-east.toml
  exequatur config check --config eu-central.toml --output json | jq .errors")]
    Check(Check),
    /// Explain a key: meaning, type and default. Without KEY, list all keys.
    #[command(after_help = "\
Examples:
  exequatur config explain listen.public
  exequatur config explain client.auth      (and all keys below it)
  exequatur config explain --subject-token token.txt --from eu-central --to us-east

The last one is `exequatur config try`, with the files of both regions: `eu-central.toml`,
`us-east.toml`. While a node runs, the revision in force takes the place of the first file. Exit
code 3 if the exchange would be refused.")]
    Explain(Explain),
    /// Write a file for client libraries or for a service, or a revision to this machine's files.
    Export(Export),
    /// Print the hash of a client's secret that another program has generated.
    HashSecret(HashSecret),
    /// List the revisions, with their operators.
    History(History),
    /// Write a commented region file for an identity provider, and try it with its token.
    New(Box<New>),
    /// Put an earlier revision in force again, or withdraw a candidate.
    Rollback(Rollback),
    /// Give a client a second secret, and later remove the first.
    RotateSecret(RotateSecret),
    /// Print the schema of a file, for editors.
    Schema(Schema),
    /// Print a revision.
    Show(Show),
    /// Test the region's rules with example tokens.
    #[command(after_help = "\
Each test case contains the claims of a global token, the client and its request, and the expected
result: all claims of the regional token, or an error id. Nothing is fetched, recorded or issued.
Exit code 3 if a case fails.

Example:
  exequatur config test tests/*.toml --config region.toml")]
    Test(Test),
    /// Show what the region's rules do to a real token, offline.
    Try(Try),
    /// Consent to a change that weakens a guarantee.
    Weaken(Weaken),
}

#[derive(Debug, Args)]
pub(super) struct Explain {
    /// The key, as in `listen.public` or `client.auth`.
    key: Option<String>,
    #[command(flatten)]
    crossing: Option<Crossing>,
    #[command(flatten)]
    rules: RulesArguments,
}

#[derive(Debug, Args)]
pub(super) struct Schema {
    /// The configuration file.
    #[arg(value_enum, default_value_t = File::Region)]
    file: File,
    #[command(flatten)]
    rules: RulesArguments,
}

/// A kind of configuration file.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum File {
    /// A file with conditions. Its Cedar schema depends on the region's rules.
    Conditions,
    /// The file of one region.
    Region,
}

#[derive(Serialize)]
struct Key<'a> {
    key: &'a str,
    r#type: &'a str,
    required: bool,
    default: Option<&'a str>,
    meaning: &'a str,
    machine_setting: bool,
}

impl Config {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        match self {
            Self::Check(check) => check.run(output),
            Self::Explain(explain) => explain.run(output),
            Self::AddClient(command) => command.run(output),
            Self::Export(command) => command.run(output),
            Self::HashSecret(command) => command.run(output),
            Self::History(command) => command.run(output),
            Self::Rollback(command) => command.run(output),
            Self::RotateSecret(command) => command.run(output),
            Self::Show(command) => command.run(output),
            Self::New(new) => new.run(output),
            Self::Schema(schema) => schema.run(output),
            Self::Try(command) => command.run(output),
            Self::Test(test) => test.run(output),
            Self::Weaken(command) => command.run(output),
        }
    }
}

impl Explain {
    fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        if let Some(crossing) = &self.crossing {
            return crossing.explain(&self.rules, output);
        }
        let Some(key) = &self.key else { return list(&keys(), output) };
        let docs = explain(key).map_err(|near| {
            let hint = near.map_or_else(
                || "`exequatur config explain` lists every key".to_owned(),
                |near| format!("did you mean `{near}`?"),
            );
            CliError::new(Exit::Local, format_args!("`{key}` is not a configuration key: {hint}"))
        })?;
        let keys: Vec<Key<'_>> = docs.iter().map(describe_key).collect();
        output.result(&keys, |out| {
            for (index, key) in keys.iter().enumerate() {
                if index > 0 {
                    writeln!(out)?;
                }
                writeln!(out, "{}", key.key)?;
                writeln!(out, "  type     {}", key.r#type)?;
                writeln!(out, "  default  {}", key.default.unwrap_or("none: the key is required"))?;
                writeln!(out, "  meaning  {}", key.meaning)?;
                if key.machine_setting {
                    writeln!(out, "  change   a machine setting: edit the file of each machine, and restart its node")?;
                }
            }
            Ok(())
        })
    }
}

impl Schema {
    fn conditions(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let policy = self.rules.load()?.configured.compiled.policy;
        let schema = policy.conditions.schema().map_err(|error| {
            CliError::new(Exit::Local, format_args!("the schema cannot be written: {error}"))
        })?;
        output.result(&json!({ "schema": schema }), |out| writeln!(out, "{}", schema.trim_end()))
    }

    fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let schema = match self.file {
            File::Conditions => return self.conditions(output),
            File::Region => region_schema(),
        };
        // A schema is JSON in either format.
        let text = serde_json::to_string_pretty(&schema)
            .map_err(|e| CliError::new(Exit::Local, format_args!("the schema: {e}")))?;
        output.text(|out| writeln!(out, "{text}"))
    }
}

fn list(docs: &[KeyDoc], output: &mut Output<'_>) -> Result<(), CliError> {
    let keys: Vec<Key<'_>> = docs.iter().map(describe_key).collect();
    output.result(&keys, |out| {
        for key in &keys {
            let first = key.meaning.split_inclusive(". ").next().unwrap_or_default();
            writeln!(out, "{:<42} {}", key.key, first.trim_end())?;
        }
        Ok(())
    })
}

fn describe_key(doc: &KeyDoc) -> Key<'_> {
    Key {
        key: &doc.path,
        r#type: &doc.kind,
        required: doc.absent.is_none(),
        default: doc.absent.as_deref(),
        meaning: doc.meaning,
        machine_setting: doc.is_machine_setting,
    }
}
