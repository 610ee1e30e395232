//! `exequatur audit export keys`: prints the public keys that verify checkpoints and cosignatures.

use clap::Args;
use exequatur_archive::{AnchoredSize, KeyList, KeyRow};
use exequatur_cluster::consensus::control::ClusterStatus;
use exequatur_ledger::membership::ClusterId;
use exequatur_server::admin::{audit::GetKeyHistory, status::GetStatus};
use exequatur_store::LogId;
use serde::Serialize;

use super::super::{CliError, Exit, Output, connection::Connection, run::system_seams};

#[derive(Debug, Args)]
#[command(after_help = "\
Each key is a verifier key (c2sp.org/signed-note), which other programs read. The command asks a
node, whose region keeps the keys of every log that it has seen: also replaced keys, and those of
removed regions and of earlier ledgers. Ask a node of another region than the one whose
checkpoints you verify.

By default, a verifier demands the cosignatures of half of the other witnesses, rounded up.
Revoked keys and those of former witnesses are listed apart. The JSON form also has the present
size of each log in this node's ledger. A log with a P-256 key has it a second time, in the form that
other programs read (`ecdsa_keys`).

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
    /// They are a member of their own, because verifiers of 0.2.0 refuse a list with such a key in `keys`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    ecdsa_keys: Vec<KeyRow>,
}

impl VerifierKeys {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let status = self.connection.send(&GetStatus::default())?;
        let cluster = ClusterId::from_hex(&status.cluster).ok_or_else(|| {
            let text = "this node has not received the ledger yet: see `exequatur status`";
            CliError::new(Exit::Remote, text)
        })?;
        let history = self.connection.send(&GetKeyHistory {})?;
        let mut listed = history.key_list(&cluster, &self.trust_revoked_region);
        for region in &self.trust_revoked_region {
            if !listed.keys.iter().chain(&listed.revoked).any(|row| row.region == *region) {
                let text = format_args!(
                    "this node knows no key of `{region}`: run the command without \
                     `--trust-revoked-region` to see the names of the regions"
                );
                return Err(CliError::new(Exit::Local, text));
            }
        }
        add_sizes(&mut listed, &status);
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
            Ok(())
        })
    }
}

/// Adds the size of each log that the present ledger has anchored. An earlier ledger's logs get none.
fn add_sizes(listed: &mut KeyList, status: &ClusterStatus) {
    let at = system_seams().clock.now();
    let origins = format!("exequatur/{}/", status.cluster);
    for log in &status.audit_logs {
        let id = Some(LogId(log.log).to_string());
        for row in &mut listed.keys {
            if row.region == log.region && row.log == id && row.key.starts_with(&origins) {
                row.anchored = Some(AnchoredSize { records: log.anchored, at });
            }
        }
    }
}
