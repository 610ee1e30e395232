//! Reports the age of the region's last backup, and whether a rotated secret has outdated it.

use std::{
    convert::Infallible,
    sync::{Arc, Mutex},
    time::Duration,
};

use exequatur_admin_api::model::BackupOverview;
use exequatur_keystore::Secrets;
use exequatur_platform::{
    clock::{Clock, every, within},
    sync::lock,
    telemetry::{health::Health, metrics::Metrics},
};
use exequatur_store::Store;

use super::LastBackup;

/// The interval at which the database is read, and the time limit for that.
const LOOK_INTERVAL: Duration = Duration::from_secs(5);

/// Watches the region's backups.
pub struct BackupWatch {
    clock: Arc<dyn Clock>,
    metrics: Arc<Metrics>,
    health: Arc<Health>,
    /// The result of the last successful read. The inner `None` means that the region has no
    /// backup.
    last: Mutex<Option<Option<LastBackup>>>,
}

impl BackupWatch {
    /// Creates a watch that has not read the database yet.
    pub fn new(clock: Arc<dyn Clock>, metrics: Arc<Metrics>, health: Arc<Health>) -> Arc<Self> {
        // The default of 0 would look like a backup that was just made.
        metrics.backup_age.set(-1);
        Arc::new(Self { clock, metrics, health, last: Mutex::default() })
    }

    /// Returns `None` until the database has answered.
    pub fn overview(&self) -> Option<BackupOverview> {
        let last = lock(&self.last);
        last.as_ref().map(|last| BackupOverview { made_at: last.as_ref().map(|last| last.made_at) })
    }

    /// Keeps the metrics and the health check up to date. Never returns.
    pub async fn run(self: Arc<Self>, store: Arc<dyn Store>, secrets: Secrets) -> Infallible {
        let mut look = every(LOOK_INTERVAL);
        loop {
            look.tick().await;
            let read = LastBackup::read(store.as_ref(), &secrets);
            // Other health checks report a database that fails. The last known backup ages meanwhile.
            if let Ok(Ok(last)) = within(LOOK_INTERVAL, read).await {
                *lock(&self.last) = Some(last);
            }
            self.report();
        }
    }

    fn report(&self) {
        // A region without any backup may be a trial or a tiebreaker. It gets a hint in `status` instead.
        let Some(last) = lock(&self.last).clone().flatten() else { return };
        let now = self.clock.now();
        let lacking = last.lacking_secrets.len();
        self.metrics.backup_age.set(now.since(last.made_at).try_into().unwrap_or(i64::MAX));
        self.metrics.backup_lacking_secrets.set(lacking.try_into().unwrap_or(i64::MAX));
        match (self.health.optional_check("backup", true), last.fault(now)) {
            (Some(health_check), Some(fault)) => health_check.degraded(fault),
            (Some(health_check), None) => health_check.ready(),
            (None, _) => {}
        }
    }
}
