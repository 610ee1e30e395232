//! The tasks that anchor this node's audit log, save its final heads, and cosign the logs of other
//! regions.

use std::sync::Arc;

use exequatur_cluster::consensus::Consensus;
use exequatur_exchange::audit::Event;
use exequatur_issuance::{
    audit::{AuditLog, HeadKeeper, Sealer, SealerParts, Witness},
    keyring::Signers,
};
use exequatur_ledger::LogName;
use exequatur_store::{Store, StoreError};
use exequatur_verify::jose::base64url;

use super::Seams;
use super::tasks::Tasks;

/// Anchors this node's log and cosigns the logs of other regions.
pub(super) struct Anchoring {
    sealer: Sealer,
    keeper: HeadKeeper,
    witness: Witness,
    first_record: Option<Event>,
}

async fn first_record(
    consensus: &Consensus,
    store: &dyn Store,
) -> Result<Option<Event>, StoreError> {
    if store.audit_tail().await?.size() > 0 {
        return Ok(None);
    }
    let logs = store.audit_logs().await?;
    let own = logs.iter().find(|stored| stored.log == store.log());
    let predecessor = own.and_then(|own| own.predecessor);
    let Some(old) = logs.iter().find(|stored| Some(stored.log) == predecessor) else {
        return Ok(None);
    };
    let ledger = consensus.ledger();
    let name = LogName { region: consensus.own().region, log: old.log.0 };
    let anchored = ledger.log(name).map(|row| row.anchor.head);
    Ok(Some(Event::LogContinued {
        predecessor: old.log.to_string(),
        anchored_records: anchored.map_or(0, |head| head.size),
        anchored_root: anchored.map(|head| base64url(head.root.bytes())).unwrap_or_default(),
        found_records: old.edge.size(),
        found_root: base64url(&old.edge.root()),
    }))
}

impl Anchoring {
    /// Compares the log with the federation's anchor, and halts the log if they differ.
    pub(super) async fn open(
        consensus: &Arc<Consensus>,
        signers: &Signers,
        store: &Arc<dyn Store>,
        log: &AuditLog,
        seams: &Seams,
    ) -> Result<Self, StoreError> {
        let first_record = first_record(consensus, store.as_ref()).await?;
        let parts = SealerParts {
            consensus: Arc::clone(consensus),
            store: Arc::clone(store),
            log: log.clone(),
            signers: signers.clone(),
            clock: Arc::clone(&seams.clock),
        };
        let keeper = HeadKeeper { consensus: Arc::clone(consensus), store: Arc::clone(store) };
        let clock = Arc::clone(&seams.clock);
        let (consensus, signers) = (Arc::clone(consensus), signers.clone());
        let witness = Witness { consensus, signers, clock };
        Ok(Self { sealer: Sealer::open(parts).await?, keeper, witness, first_record })
    }

    /// Returns the first record of the log, if the log is new and continues another one.
    pub(super) fn first_record(&self) -> Option<Event> {
        self.first_record.clone()
    }

    /// Starts the tasks, which run until the node stops.
    pub(super) fn run(self, parts: &mut Tasks) {
        parts.forever(self.sealer.run());
        parts.forever(self.keeper.run());
        parts.forever(self.witness.run());
    }
}
