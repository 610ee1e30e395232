//! `exequatur audit export keys`: prints the public keys that verify checkpoints and cosignatures.

use clap::Args;
use exequatur_archive::{KeyList, KeyRow, WindowRow};
use exequatur_platform::clock::rfc3339;
use serde::Serialize;

use super::trusted;
use crate::{CliError, Exit, Output, connection::Connection, operator::warn};

#[derive(Debug, Args)]
#[command(after_help = "\
Each key is a verifier key (c2sp.org/signed-note), which other programs read. The command asks a
node, whose region keeps the keys of every log that it has seen: also replaced keys, and those of
removed regions and of earlier ledgers. Ask a node of another region than the one whose
checkpoints you verify. While the node of this machine is stopped, the command reads its files.

By default, a verifier demands the cosignatures of half of the other witnesses, rounded up.
Revoked keys and those of former witnesses are listed apart. The JSON form also has the present
size of each log in this node's ledger. A log with a P-256 key has it a second time, in the form that
other programs read (`ecdsa_keys`). The list also names each time in which a stand-in could sign
under another region's issuer.

Example:
  exequatur audit export keys --output json")]
pub(crate) struct VerifierKeys {
    #[command(flatten)]
    connection: Connection,
    /// Trust the logs of a region that others have revoked, because it was lost and its keys were not
    /// stolen. Keys that `exequatur keys revoke` has revoked stay revoked.
    #[arg(long, value_name = "REGION")]
    trust_revoked_region: Vec<String>,
}

#[derive(Serialize)]
struct PrintedKeys<'a> {
    #[serde(flatten)]
    list: &'a KeyList,
    /// The P-256 keys a second time, in the form that other programs read. `keys` has each key once.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    ecdsa_keys: Vec<KeyRow>,
}

impl VerifierKeys {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let keys = trusted::read(&self.connection).keys.map_err(CliError::from_audit)?;
        let listed = keys.list(&self.trust_revoked_region);
        if self.connection.is_stopped() {
            warn("the node is stopped, so the list lacks the keys and revocations since then");
        }
        for region in &self.trust_revoked_region {
            if !listed.keys.iter().chain(&listed.revoked).any(|row| row.region == *region) {
                let text = format_args!(
                    "this node knows no key of `{region}`: run the command without \
                     `--trust-revoked-region` to see the names of the regions"
                );
                return Err(CliError::new(Exit::Local, text));
            }
        }
        let printed = PrintedKeys { list: &listed, ecdsa_keys: listed.ecdsa_keys() };
        output.result(&printed, |out| {
            let sections = [
                ("", &listed.keys),
                (
                    "\nThe P-256 keys of these logs, as other programs read them:\n",
                    &printed.ecdsa_keys,
                ),
                (
                    "\nFormer witnesses, which count only with `--quorum`:\n",
                    &listed.former_witnesses,
                ),
                ("\nRevoked keys, which verify nothing:\n", &listed.revoked),
            ];
            let all = sections.iter().flat_map(|(_, rows)| rows.iter());
            let width = all.map(|row| row.region.len()).max().unwrap_or(6).max(6);
            writeln!(out, "{:width$}  SIGNS                 KEY", "REGION")?;
            for (heading, rows) in sections.into_iter().filter(|(_, rows)| !rows.is_empty()) {
                write!(out, "{heading}")?;
                for KeyRow { region, log, key, .. } in rows {
                    let signs =
                        log.as_ref().map_or("witness".to_owned(), |log| format!("log {log}"));
                    writeln!(out, "{region:width$}  {signs:20}  {key}")?;
                }
            }
            if !listed.failover_windows.is_empty() {
                writeln!(out, "\nTimes in which a stand-in could sign under a region's issuer:")?;
            }
            for WindowRow { region, since, stand_in, until } in &listed.failover_windows {
                let until = until.map_or_else(|| "no known end".to_owned(), rfc3339);
                writeln!(out, "{region:width$}  {} to {until}  {stand_in}", rfc3339(*since))?;
            }
            Ok(())
        })
    }
}
