//! `exequatur audit check`: verifies a region's signed statement, in any region.

use std::{fs, path::PathBuf};

use clap::Args;
use exequatur_core::fixed::FixedBytes;
use exequatur_ledger::{KeyPurpose, KeyState};
use exequatur_verify::jose::sha256;
use serde_json::{Value, json};

use super::{
    super::{CliError, Exit, Output, cluster::connection::Connection},
    statement,
};

#[derive(Debug, Args)]
#[command(after_help = "\
`exequatur drill report` and `exequatur audit incident` write statements. This command verifies
the signature, and asks a node of any region whose key it is. Nodes know a key for 400 days after
it was replaced. The time in the statement is the region's own claim. Its auditor can check it
with `exequatur audit show` and `exequatur audit verify --anchored`.

Exit codes: 0 genuine, 1 error here, 2 no node answers, 3 not genuine, or made for another file.")]
pub(crate) struct Check {
    #[command(flatten)]
    connection: Connection,
    /// The statement.
    #[arg(value_name = "STATEMENT")]
    statement: PathBuf,
    /// The file that the statement must be about.
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
}

impl Check {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let read = |path: &PathBuf| fs::read(path).map_err(|error| CliError::unread(path, error));
        let text = String::from_utf8_lossy(&read(&self.statement)?).into_owned();
        let (jws, kid) = statement::verify(&text)?;
        let refused = |why: &str| Err(CliError::new(Exit::Refused, why));
        let said = jws.payload().get("sha256").and_then(Value::as_str);
        if let Some(file) = &self.file
            && said != Some(FixedBytes(sha256(&read(file)?)).to_string().as_str())
        {
            return refused("the statement is about another file");
        }
        let status = self.connection.ask(async |node| node.status().await)?;
        let known =
            status.keys.iter().find(|key| (key.purpose, key.kid) == (KeyPurpose::Audit, kid));
        let Some(key) = known else {
            return refused(
                "no region of the federation has published the key that signed the statement",
            );
        };
        if let KeyState::Revoked(_) = key.state {
            return refused(
                "the key that signed the statement is revoked, so its author is unknown",
            );
        }
        let checked = json!({ "region": key.region, "statement": jws.payload() });
        output.result(&checked, |out| {
            writeln!(out, "signed by {}:", key.region)?;
            for (name, value) in jws.payload().iter().filter(|(name, _)| *name != "key") {
                writeln!(out, "  {name}: {value}")?;
            }
            Ok(())
        })
    }
}
