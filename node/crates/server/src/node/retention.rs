//! Erases personal parts and deletes records when they are due.

use std::{convert::Infallible, sync::Arc, time::Duration};

use exequatur_admin_api::AdminError;
use exequatur_archiver::Archiver;
use exequatur_membership::evidence_keys::KeyHistoryKeeper;
use exequatur_platform::{clock::every, error_chain::with_causes};
use exequatur_policy::config::Audit;
use exequatur_privacy::{Custodian, CustodianSource, PersonalReader, RetentionError, interval};
use exequatur_store::StoreError;

use super::background_tasks::TaskParts;

/// The interval at which the settings are read.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// The longest pause after a failure.
const RETRY_MAX: Duration = Duration::from_secs(600);

impl TaskParts {
    /// Returns `[audit]` of the revision in force, as other regions have approved it for the records of
    /// their users. Returns `None` until the node has read those approvals.
    pub(super) fn approved_audit(&self) -> Option<Audit> {
        let approvals = Arc::clone(&self.active.builder.approvals.borrow());
        let configured = Arc::clone(&self.active.settings.configured.borrow());
        (!approvals.is_unread).then(|| configured.compiled.approved_audit(&approvals.hosted))
    }

    /// Returns the part that erases and deletes records, with the revision in force.
    pub(super) fn custodian(&self) -> Result<Custodian, AdminError> {
        let facade = self.active.facade.load();
        let lacks = "this node lacks the revision in force: see `exequatur status`";
        facade.check_revision().map_err(|_| AdminError::local(lacks))?;
        let unread =
            "this node has not read the agreements from the database: see `exequatur status`";
        let settings = self.approved_audit().ok_or_else(|| AdminError::local(unread))?;
        Ok(Custodian {
            store: Arc::clone(&self.store),
            audit: self.state.audit.clone(),
            heads: Arc::clone(&self.heads),
            clock: Arc::clone(&self.seams.clock),
            persons: PersonalReader::new(facade.personal_keys().clone()),
            settings,
            past: self.state.revocations.deletable_before(self.seams.clock.now()),
        })
    }

    pub(super) fn custodian_source(&self) -> CustodianSource {
        let serving = self.clone();
        Arc::new(move || serving.custodian())
    }

    /// Returns the part that copies the logs to the archives of the revision in force.
    pub(super) fn archiver(&self) -> Archiver {
        let configured = Arc::clone(&self.active.settings.configured.borrow());
        let keeper = KeyHistoryKeeper {
            region: configured.compiled.policy.region.clone(),
            consensus: Arc::clone(&self.consensus),
            documents: self.active.documents.known(),
            store: Arc::clone(&self.store),
        };
        Archiver {
            // Without the approvals there is no custodian either, so no record is deleted meanwhile.
            archives: self.approved_audit().map(|audit| audit.archives).unwrap_or_default(),
            store: Arc::clone(&self.store),
            region: configured.compiled.policy.region.clone(),
            directory: configured.directory.clone(),
            proxy: configured.compiled.settings.proxy.clone(),
            clock: Arc::clone(&self.seams.clock),
            heads: Arc::clone(&self.heads),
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
    }
}

/// Applies the periods as long as the node runs. The first run waits too, because the machine's clock may
/// be wrong after a start.
pub(super) async fn apply_periods(serving: TaskParts) -> Infallible {
    let mut look = every(LOOK_INTERVAL);
    let clock = &serving.seams.clock;
    let mut ran_at = clock.monotonic();
    let mut pause_max = Duration::MAX;
    let mut revisions = serving.active.settings.configured.subscribe();
    loop {
        look.tick().await;
        revisions.mark_unchanged();
        let Some(settings) = serving.approved_audit() else { continue };
        let pause = interval(&settings);
        if clock.monotonic() < ran_at + pause.min(pause_max) {
            continue;
        }
        let Some(custodian) = serving.custodian().ok().filter(|custodian| custodian.past.is_some())
        else {
            continue;
        };
        let archives = serving.archiver();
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
        let health_check = serving.health.optional_check("audit_retention", outcome.is_err());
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
