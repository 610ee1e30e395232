//! The public keys and the sizes of logs, from where no writer of the database can change them: from the
//! node, or while it is stopped from its ledger and from the note that has the region's HMAC.

use std::collections::BTreeMap;

use exequatur_evidence::{
    auditing::{LedgerSizes, Trusted},
    key_history::{KeyHistory, read_stopped},
};
use exequatur_issuance::secrets::row_key;
use exequatur_ledger::membership::ClusterId;
use exequatur_membership::{
    LoadedConfig, Membership, Survivor, open_key_store, saved_document, with_own_identity,
};
use exequatur_server::{
    admin::{audit::GetKeyHistory, status::GetStatus},
    node::Host,
};
use exequatur_store::LogId;

use super::database::with_any_log;
use crate::{CliError, Exit, connection::Connection, keys::secrets, run::system_seams};

pub(super) fn read(node: &Connection) -> Trusted {
    let read = if node.is_stopped() { read_files(node) } else { ask(node) };
    read.unwrap_or_else(|error| Trusted { anchored: BTreeMap::new(), keys: Err(error.into()) })
}

fn ask(node: &Connection) -> Result<Trusted, CliError> {
    let status = node.send(&GetStatus::default())?;
    let cluster = ClusterId::from_hex(&status.cluster).ok_or_else(no_ledger)?;
    let logs = status.audit_logs.iter();
    let sizes = logs.map(|log| ((log.region.clone(), LogId(log.log)), log.anchored)).collect();
    let ledger = LedgerSizes { region: status.region, cluster, sizes };
    Ok(Trusted::new(
        ledger,
        node.send(&GetKeyHistory {}).map_err(Into::into),
        system_seams().clock.now(),
    ))
}

fn read_files(node: &Connection) -> Result<Trusted, CliError> {
    let configured = node.files().load_or_copy()?;
    let key_store = open_key_store(&configured, &system_seams())?;
    let configured = with_own_identity(configured, key_store.as_ref())?;
    drop(key_store);
    let (ledger, in_ledger) = read_ledger(&configured)?;
    let anchored: Vec<LogId> = ledger.own().into_keys().collect();
    let region = &configured.compiled.policy.region;
    let history = secrets(&configured).and_then(|secrets| {
        let key = row_key(&secrets)?;
        with_any_log(node, &anchored, async |store, _| {
            Ok(read_stopped(store, &key, region, &in_ledger).await?)
        })
    });
    Ok(Trusted::new(ledger, history.map_err(Into::into), system_seams().clock.now()))
}

/// Reads the ledger of a stopped node, which cannot start until this function has returned.
fn read_ledger(configured: &LoadedConfig) -> Result<(LedgerSizes, KeyHistory), CliError> {
    let region = configured.compiled.policy.region.to_string();
    let document = saved_document(&configured.node_directory())?;
    let mut names = document.map(|document| document.region_names()).unwrap_or_default();
    names.insert(Membership::from_config(configured)?.number, region.clone());
    let host = Host::new(system_seams());
    let stopped = Survivor::open(&host, configured)?;
    let ledger = stopped.ledger();
    let cluster = ledger.id().ok_or_else(no_ledger)?.cluster;
    let sizes = ledger.logs().filter_map(|(name, row)| {
        Some(((names.get(&name.region)?.clone(), LogId(name.log)), row.anchor.head.size))
    });
    let sizes = LedgerSizes { region, cluster, sizes: sizes.collect() };
    Ok((sizes, KeyHistory::of_ledger(ledger, None, &names)))
}

fn no_ledger() -> CliError {
    let text = "this node has not received the ledger yet: see `exequatur status`";
    CliError::new(Exit::Remote, text)
}
