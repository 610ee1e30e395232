//! `exequatur audit export keys`: prints the public keys that verify checkpoints and cosignatures.

use clap::Args;
use exequatur_archive::{AnchoredSize, KeyList, KeyRow};
use exequatur_cluster::consensus::control::{AuditLogStatus, ClusterStatus, KeyStatus};
use exequatur_ledger::{
    KeyPurpose, KeyState, LogName, log_verifier_key, membership::ClusterId, witness_verifier_key,
};
use exequatur_policy::federation::{FederationDocument, RegionDescription};
use exequatur_server::admin::{revisions::GetFederationDocument, status::GetStatus};
use exequatur_store::LogId;

use super::super::{CliError, Exit, Output, connection::Connection, run::system_seams};

#[derive(Debug, Args)]
#[command(after_help = "\
Each key is a verifier key (c2sp.org/signed-note), which other programs read. The command asks a
node, whose ledger has the keys of every region. Ask a node of another region than
the one whose checkpoints you verify.

A checkpoint is final with the cosignatures of more than half of the witnesses of other regions.
The list has replaced keys for 400 days, and no revoked keys. Keep it together with checkpoints
that you need for longer. The JSON form also has the present size of each log in this node's ledger.

Example:
  exequatur audit export keys --output json")]
pub(crate) struct VerifierKeys {
    #[command(flatten)]
    connection: Connection,
}

impl VerifierKeys {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let status = self.connection.send(&GetStatus::default())?;
        let cluster = ClusterId::from_hex(&status.cluster).ok_or_else(|| {
            let text = "this node has not received the ledger yet: see `exequatur status`";
            CliError::new(Exit::Remote, text)
        })?;
        let federation = &self.connection.send(&GetFederationDocument {})?;
        let keys = status.keys.iter().filter(|key| !matches!(key.state, KeyState::Revoked(_)));
        let keys = keys.flat_map(|key| rows(&cluster, federation, &status, key)).collect();
        let listed = KeyList { keys };
        output.result(&listed, |out| {
            let width = listed.keys.iter().map(|row| row.region.len()).max().unwrap_or(6).max(6);
            writeln!(out, "{:width$}  SIGNS                 KEY", "REGION")?;
            for KeyRow { region, log, key, .. } in &listed.keys {
                let signs = log.as_ref().map_or("witness".to_owned(), |log| format!("log {log}"));
                writeln!(out, "{region:width$}  {signs:20}  {key}")?;
            }
            Ok(())
        })
    }
}

/// Returns the verifier keys of a region's key: one for each log that it signs, or one for a witness.
fn rows(
    cluster: &ClusterId,
    federation: &FederationDocument,
    status: &ClusterStatus,
    key: &KeyStatus,
) -> Vec<KeyRow> {
    let mut regions = federation.regions.iter();
    let region = regions.find(|(name, _)| name.as_str() == key.region).map(|(_, region)| region);
    let (Some(RegionDescription { number, roles, .. }), Some(public)) = (region, &key.public_key)
    else {
        return Vec::new();
    };
    if key.purpose == KeyPurpose::Witness {
        let verifier = witness_verifier_key(cluster, *number, public);
        let row = KeyRow { region: key.region.clone(), log: None, key: verifier, anchored: None };
        return roles.witness.then_some(row).into_iter().collect();
    }
    let of_log = |log: &AuditLogStatus| KeyRow {
        region: key.region.clone(),
        log: Some(LogId(log.log).to_string()),
        key: log_verifier_key(cluster, LogName { region: *number, log: log.log }, public),
        anchored: Some(AnchoredSize { records: log.anchored, at: system_seams().clock.now() }),
    };
    status.audit_logs.iter().filter(|log| log.region == key.region).map(of_log).collect()
}
