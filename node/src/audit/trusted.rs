//! The public keys and the sizes of logs, from where no writer of the database can change them: from the
//! node, or while it is stopped from its ledger and from the note that has the region's HMAC.

use std::collections::BTreeMap;

use exequatur_archive::{AnchoredSize, KeyList};
use exequatur_evidence::key_history::{KeyHistory, read_stopped};
use exequatur_issuance::secrets::row_key;
use exequatur_ledger::membership::ClusterId;
use exequatur_membership::{
    LoadedConfig, Membership, Survivor, open_key_store, saved_document, with_own_identity,
};
use exequatur_server::{
    admin::{audit::GetKeyHistory, status::GetStatus},
    node::Host,
};
use exequatur_store::{CheckpointKeys, LogId};

use super::source::with_any_log;
use crate::{CliError, Exit, connection::Connection, keys::secrets, run::system_seams};

/// What a node knows about logs without trusting their rows.
pub(super) struct Trusted {
    /// The anchored size of each log of the node's region. It is empty if the ledger cannot be read.
    pub(super) anchored: BTreeMap<LogId, u64>,
    /// The keys, or why they cannot be read.
    pub(super) keys: Result<KnownKeys, CliError>,
}

/// The keys of all regions.
pub(super) struct KnownKeys {
    history: KeyHistory,
    ledger: LedgerSizes,
}

/// What the present ledger has anchored.
struct LedgerSizes {
    /// The name of the node's region.
    region: String,
    cluster: ClusterId,
    /// The number of records, by the name of the region and the log.
    sizes: BTreeMap<(String, LogId), u64>,
}

impl Trusted {
    pub(super) fn read(node: &Connection) -> Self {
        let read = if node.is_stopped() { Self::read_files(node) } else { Self::ask(node) };
        read.unwrap_or_else(|error| Self { anchored: BTreeMap::new(), keys: Err(error) })
    }

    /// Returns the keys of the region's own checkpoints, if they could be read.
    pub(super) fn checkpoint_keys(&self) -> Option<CheckpointKeys> {
        self.keys.as_ref().ok().map(|keys| keys.history.checkpoint_keys(&keys.ledger.region))
    }

    fn new(ledger: LedgerSizes, history: Result<KeyHistory, CliError>) -> Self {
        Self { anchored: ledger.own(), keys: history.map(|history| KnownKeys { history, ledger }) }
    }

    fn ask(node: &Connection) -> Result<Self, CliError> {
        let status = node.send(&GetStatus::default())?;
        let cluster = ClusterId::from_hex(&status.cluster).ok_or_else(no_ledger)?;
        let logs = status.audit_logs.iter();
        let sizes = logs.map(|log| ((log.region.clone(), LogId(log.log)), log.anchored)).collect();
        let ledger = LedgerSizes { region: status.region, cluster, sizes };
        Ok(Self::new(ledger, node.send(&GetKeyHistory {})))
    }

    fn read_files(node: &Connection) -> Result<Self, CliError> {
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
        Ok(Self::new(ledger, history))
    }
}

impl KnownKeys {
    /// Returns the list for verifiers. `cleared` is as for [`KeyHistory::key_list`]. Only the logs of the
    /// present ledger have a size.
    pub(super) fn list(&self, cleared: &[String]) -> KeyList {
        let mut list = self.history.key_list(&self.ledger.cluster, cleared);
        let at = system_seams().clock.now();
        let origins = format!("exequatur/{}/", self.ledger.cluster);
        for ((region, log), records) in &self.ledger.sizes {
            let log = Some(log.to_string());
            for row in &mut list.keys {
                if row.region == *region && row.log == log && row.key.starts_with(&origins) {
                    row.anchored = Some(AnchoredSize { records: *records, at });
                }
            }
        }
        list
    }
}

impl LedgerSizes {
    fn own(&self) -> BTreeMap<LogId, u64> {
        let own = self.sizes.iter().filter(|((region, _), _)| *region == self.region);
        own.map(|((_, log), size)| (*log, *size)).collect()
    }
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
