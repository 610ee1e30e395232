//! Gives the audit writer what it needs to handle lost records, and finds out whether the database
//! has lost a whole run of this node.
//!
//! Each run draws a status list first. The node notes the lists of its last runs in a file, eight
//! bytes each. If the database lacks one of them, it also lacks the records of that list's tokens.

use std::{collections::BTreeMap, path::Path, sync::Arc};

use exequatur_cluster::consensus::Consensus;
use exequatur_core::time::UnixTime;
use exequatur_issuance::audit::{Federation, LossParts, OutboxRow};
use exequatur_ledger::{Mode, Revoke, Target};
use exequatur_membership::LISTS_FILE;
use exequatur_platform::{
    entropy::EntropyError,
    error_chain::with_causes,
    failpoint,
    private_file::{self, PrivateFileError, Replacement},
    seams::Seams,
    telemetry::health::Health,
};
use exequatur_policy::config::CompiledConfig;
use exequatur_revocation::Outbox;
use exequatur_store::{Head, LogId, RowMac, StatusList, Store, StoreError};
use exequatur_verify::status_list::ListId;

/// The number of runs whose lists are noted.
const RUNS: usize = 16;

/// The status lists of this node's last runs, oldest first.
pub(super) struct EarlierLists(Vec<[u8; 8]>);

impl EarlierLists {
    pub(super) fn read(directory: &Path) -> Result<Self, PrivateFileError> {
        match private_file::read(&directory.join(LISTS_FILE), 0, RUNS * size_of::<u64>()) {
            Ok(bytes) => Ok(Self(bytes.as_chunks().0.to_vec())),
            Err(PrivateFileError::Missing { .. }) => Ok(Self(Vec::new())),
            Err(error) => Err(error),
        }
    }

    /// Saves the lists that the database lacks, so that their tokens can be marked as revoked.
    /// Returns true if there were any.
    pub(super) async fn restore(
        &self,
        store: &dyn Store,
        now: UnixTime,
    ) -> Result<bool, StoreError> {
        let mut was_missing = false;
        for id in &self.0 {
            let list = StatusList {
                list_id: u64::from_be_bytes(*id),
                log: store.log(),
                drawn_at: now,
                used_at: now,
                decoy_seed: None,
                mac: RowMac::default(),
            };
            was_missing |= store.draw_status_list(list).await?;
        }
        Ok(was_missing)
    }

    /// Notes the list of this run. A failure is only logged, because a full disk must not prevent a
    /// start.
    pub(super) fn add(mut self, list: ListId, directory: &Path) {
        self.0.push(list.bits().to_be_bytes());
        self.0.drain(..self.0.len().saturating_sub(RUNS));
        let file = Replacement::begin(&directory.join(LISTS_FILE));
        if let Err(error) = file.and_then(|file| file.commit(self.0.as_flattened())) {
            tracing::warn!(error = with_causes(&error), "cannot note this start on this machine");
        }
    }
}

/// The ledger and the outbox of a node.
struct NodeFederation {
    consensus: Arc<Consensus>,
    outbox: Outbox,
}

impl Federation for NodeFederation {
    fn anchors(&self) -> BTreeMap<LogId, (Head, UnixTime)> {
        let (ledger, region) = (self.consensus.ledger(), self.consensus.own().region);
        let logs = ledger.logs().filter(|(name, _)| name.region == region);
        logs.map(|(name, row)| {
            let head = Head { size: row.anchor.head.size, root: row.anchor.head.root.0 };
            (LogId(name.log), (head, row.anchor.anchored_at))
        })
        .collect()
    }

    fn cut_off(&self, targets: Vec<(Target, UnixTime)>) -> Result<Vec<OutboxRow>, EntropyError> {
        failpoint!("loss-ends-nothing", Ok(Vec::new()));
        let (owner, mode) = (self.consensus.own().region, Mode::Cutoff);
        let revoke = |(target, expires_at)| Revoke { owner, target, mode, expires_at };
        Ok(self.outbox.draft(targets.into_iter().map(revoke).collect())?.rows())
    }
}

pub(super) fn loss_parts(
    CompiledConfig { policy, settings, .. }: &CompiledConfig,
    consensus: &Arc<Consensus>,
    outbox: &Outbox,
    health: &Health,
    seams: &Seams,
) -> LossParts {
    let refreshing = policy.clients.values().filter(|client| client.refresh_for.is_some());
    let (consensus, outbox) = (Arc::clone(consensus), outbox.clone());
    LossParts {
        federation: Box::new(NodeFederation { consensus, outbox }),
        clock: Arc::clone(&seams.clock),
        on_loss: settings.audit.on_loss,
        keep: settings.audit.keep,
        refreshing_clients: refreshing.map(|client| client.id.number()).collect(),
        condition: health.condition("audit_loss"),
    }
}
