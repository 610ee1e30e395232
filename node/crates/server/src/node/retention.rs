//! Erases personal parts and deletes records when they are due.

use std::{convert::Infallible, sync::Arc, time::Duration};

use exequatur_admin_api::AdminError;
use exequatur_consensus::consensus::Consensus;
use exequatur_evidence::{archives::Archiver, key_history::KeyHistoryKeeper};
use exequatur_issuance::audit::{AuditLog, NodeHeads};
use exequatur_platform::{clock::every, error_chain::with_causes, telemetry::health::Health};
use exequatur_privacy::{Custodian, CustodianSource, PersonalReader, RetentionError, interval};
use exequatur_store::{StoreError, TrustedHeads};

use crate::revision::ActiveRevision;

/// The interval at which the settings are read.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// The longest pause after a failure.
const RETRY_MAX: Duration = Duration::from_secs(600);

/// Returns the part that copies the logs to the archives of the revision in force.
pub(super) type ArchiverSource = Arc<dyn Fn() -> Archiver + Send + Sync>;

/// Returns the heads against which rows of the audit logs are proven.
pub(super) fn trusted_heads(consensus: &Arc<Consensus>, log: &AuditLog) -> Arc<dyn TrustedHeads> {
    Arc::new(NodeHeads { consensus: Arc::clone(consensus), log: log.clone() })
}

/// Connects the part that erases and deletes records to the revision in force.
pub(super) fn custodians(
    active: &Arc<ActiveRevision>,
    consensus: &Arc<Consensus>,
) -> CustodianSource {
    let heads = trusted_heads(consensus, &active.shared().audit);
    let active = Arc::clone(active);
    Arc::new(move || {
        let state = active.shared();
        let facade = active.facade.load();
        let lacks = "this node lacks the revision in force: see `exequatur status`";
        facade.check_revision().map_err(|_| AdminError::local(lacks))?;
        let unread =
            "this node has not read the agreements from the database: see `exequatur status`";
        let settings = active.approved_audit().ok_or_else(|| AdminError::local(unread))?;
        Ok(Custodian {
            store: Arc::clone(&state.store),
            audit: state.audit.clone(),
            heads: Arc::clone(&heads),
            clock: Arc::clone(&state.clock),
            persons: PersonalReader::new(facade.personal_keys().clone()),
            settings,
            past: state.revocations.deletable_before(state.clock.now()),
        })
    })
}

/// Connects the part that copies the logs to the archives of the revision in force.
pub(super) fn archivers(
    active: &Arc<ActiveRevision>,
    consensus: &Arc<Consensus>,
) -> ArchiverSource {
    let heads = trusted_heads(consensus, &active.shared().audit);
    let active = Arc::clone(active);
    let consensus = Arc::clone(consensus);
    Arc::new(move || {
        let state = active.shared();
        let configured = Arc::clone(&active.settings.configured.borrow());
        let documents = active.documents.known();
        let keeper = KeyHistoryKeeper {
            region: configured.compiled.policy.region.clone(),
            consensus: Arc::clone(&consensus),
            region_names: Arc::new(move || documents.borrow().region_names()),
            store: Arc::clone(&state.store),
        };
        Archiver {
            // Without the approvals there is no custodian either, so no record is deleted meanwhile.
            archives: active.approved_audit().map(|audit| audit.archives).unwrap_or_default(),
            store: Arc::clone(&state.store),
            region: configured.compiled.policy.region.clone(),
            directory: configured.directory.clone(),
            proxy: configured.compiled.settings.proxy.clone(),
            clock: Arc::clone(&state.clock),
            heads: Arc::clone(&heads),
            keys: Box::new(move || {
                let keeper = keeper.clone();
                Box::pin(async move {
                    let history = keeper.current().await.map_err(|error| with_causes(&error))?;
                    // A node that has not received the ledger yet has no log to archive.
                    let id = keeper.consensus.ledger().id();
                    Ok(id.map(|id| history.key_list(&id.cluster, &[])).unwrap_or_default())
                })
            }),
        }
    })
}

/// Applies the periods as long as the node runs. The first run waits too, because the machine's clock may
/// be wrong after a start.
pub(super) async fn apply_periods(
    active: Arc<ActiveRevision>,
    custodians: CustodianSource,
    archivers: ArchiverSource,
    health: Arc<Health>,
) -> Infallible {
    let mut look = every(LOOK_INTERVAL);
    let clock = &active.shared().clock;
    let mut ran_at = clock.monotonic();
    let mut pause_max = Duration::MAX;
    let mut revisions = active.settings.configured.subscribe();
    loop {
        look.tick().await;
        revisions.mark_unchanged();
        let Some(settings) = active.approved_audit() else { continue };
        let pause = interval(&settings);
        if clock.monotonic() < ran_at + pause.min(pause_max) {
            continue;
        }
        let Some(custodian) = custodians().ok().filter(|custodian| custodian.past.is_some()) else {
            continue;
        };
        let archives = archivers();
        let outcome = tokio::select! {
            biased;
            // The next revision may have longer periods, or another archive.
            Ok(()) = revisions.changed() => continue,
            outcome = erase_and_prune(&custodian, &archives) => outcome,
        };
        // This is no failure. The next run begins without the usual pause, and reads the holds
        // again.
        if matches!(outcome, Err(RetentionError::Store(StoreError::HoldsChanged))) {
            continue;
        }
        ran_at = clock.monotonic();
        pause_max = if outcome.is_ok() { Duration::MAX } else { RETRY_MAX };
        let health_check = health.optional_check("audit_retention", outcome.is_err());
        if let (Err(error), Some(health_check)) = (outcome, health_check) {
            let error = with_causes(&error);
            tracing::warn!(error, "cannot delete old audit data: the node tries again");
            health_check.degraded(format!("old audit data is not deleted: {error}"));
        }
    }
}

async fn erase_and_prune(custodian: &Custodian, archives: &Archiver) -> Result<(), RetentionError> {
    if let records @ 1.. = custodian.erase_expired().await? {
        tracing::info!(records, "erased expired personal data from the audit log");
    }
    // Also if nothing was due: the last attempt may have failed, and expired tokens were deleted since.
    // A failure does not keep records from being deleted.
    let purged = custodian.store.retention().purge_erased().await;
    if let records @ 1.. = custodian.prune(archives).await? {
        tracing::info!(records, "deleted expired records of the audit log");
    }
    Ok(purged?)
}
