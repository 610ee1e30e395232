//! Reads the anchors of the region's logs: from the node, or while it is stopped from its ledger.

use exequatur_evidence::auditing::{AnchorSource, LedgerView};
use exequatur_membership::{Membership, Survivor, open_key_store, with_own_identity};
use exequatur_server::{admin::status::GetStatus, node::Host};
use exequatur_store::{Anchors, Head, LogId};

use crate::{CliError, connection::Connection, run::system_seams};

/// Asks the node. If it is on this machine and does not answer, the logs can still be read.
pub(super) fn read(node: &Connection) -> Result<LedgerView, CliError> {
    let read = if node.is_stopped() { read_files(node) } else { ask(node) };
    match read {
        Err(error) if node.is_local() => Ok(LedgerView {
            from: AnchorSource::None,
            ledger_time: None,
            error: Some(error.to_string()),
            heads: Anchors::new(),
        }),
        read => read,
    }
}

fn ask(node: &Connection) -> Result<LedgerView, CliError> {
    let status = node.send(&GetStatus::default())?;
    let logs = status.audit_logs.iter().filter(|log| log.region == status.region);
    let heads =
        logs.map(|log| (LogId(log.log), vec![Head { size: log.anchored, root: log.root.0 }]));
    let ledger_time = Some(status.replicated_time);
    Ok(LedgerView { from: AnchorSource::Node, ledger_time, error: None, heads: heads.collect() })
}

/// Reads the ledger in the state directory. An anchor that was never committed is signed all the same.
fn read_files(node: &Connection) -> Result<LedgerView, CliError> {
    let configured = node.files().load_or_copy()?;
    let seams = system_seams();
    let keys = open_key_store(&configured, &seams)?;
    let host = Host::new(seams);
    let configured = with_own_identity(configured, keys.as_ref())?;
    let region = Membership::from_config(&configured)?.number;
    let stopped = Survivor::open(&host, &configured)?;
    let logs = stopped.ledger().logs().filter(|(name, _)| name.region == region);
    let heads = logs.map(|(name, row)| (LogId(name.log), vec![Head::from(row.anchor.head)]));
    let heads = heads.collect();
    let ledger_time = Some(stopped.ledger().time());
    Ok(LedgerView { from: AnchorSource::StoppedNode, ledger_time, error: None, heads })
}
