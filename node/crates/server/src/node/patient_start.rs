//! Starts a node whose database or key store may be away. Meanwhile the node is alive and not ready,
//! so that no supervisor gives it up, or delays its next start.

use std::{sync::Arc, time::Duration};

use exequatur_control::setup::{check_file_access, check_mounts};
use exequatur_issuance::start_record::{RETRY_PAUSE, START, waits_for};
use exequatur_membership::{LoadedConfig, StoredSecrets};
use exequatur_platform::{
    seams::Seams,
    telemetry::{health::Health, metrics::Metrics},
};
use exequatur_revocation::LISTS_FILE;
use futures_util::future::LocalBoxFuture;
use tokio::time::{Instant, sleep};

use super::{Host, Node, StartError};
use crate::listeners::WaitingListener;

/// The time for which one process tries.
const PATIENCE: Duration = Duration::from_secs(60);

impl Node {
    /// Does the same as [`Node::start`], but tries again for a minute while the fault is
    /// [transient](StartError::is_transient). Meanwhile `/livez` passes, and `/readyz` and the log give
    /// the reason.
    ///
    /// # Errors
    /// See [`StartError`]. After a transient error, the caller should try again in a new process: that
    /// one reads the files again, and a PKCS#11 library may recover in no other way.
    pub fn start_patiently(
        configured: LoadedConfig,
        seams: Seams,
    ) -> LocalBoxFuture<'static, Result<Self, StartError>> {
        Box::pin(start(configured, seams))
    }
}

async fn start(configured: LoadedConfig, seams: Seams) -> Result<Node, StartError> {
    check_file_access(&configured)?;
    check_mounts(&configured)?;
    // Every complete start writes this file.
    let has_run = LISTS_FILE.path(&configured.node_directory()).exists();
    let listener = Arc::new(WaitingListener::default());
    let attempt = || {
        let host = Host::new(seams.clone()).replacing(Arc::clone(&listener));
        Box::pin(Node::start_on(configured.clone(), Arc::new(host)))
    };
    let metrics = Arc::new(Metrics::new());
    let health = Arc::new(Health::metered(metrics.health_checks.clone()));
    let health_check = health.add_check(START);
    let began = Instant::now();
    let mut outcome = attempt().await;
    loop {
        if has_run {
            outcome = outcome.map_err(expect_known_slot);
        }
        match outcome {
            Err(error) if error.is_transient() && began.elapsed() < PATIENCE => {
                health_check.not_ready(waits_for(&error));
            }
            ended => return ended,
        }
        listener.open(&configured.compiled.settings, &health, &metrics).await;
        sleep(RETRY_PAUSE).await;
        // Each attempt logs in to the key store, which may count logins. So the database comes first.
        let fault = StoredSecrets::read(&configured).await.err().map(StartError::from);
        outcome = match fault.filter(StartError::is_transient) {
            Some(error) => Err(error),
            None => attempt().await,
        };
    }
}

/// Reads the error of a node that has run before. Its library has reached the slot then, so a slot that
/// is missing now is more likely an outage than a wrong setting.
#[expect(clippy::wildcard_enum_match_arm, reason = "no other error depends on earlier starts")]
fn expect_known_slot(error: StartError) -> StartError {
    match error {
        StartError::Keys(cause) if cause.is_slot_unreached() => StartError::HsmAway(cause),
        other => other,
    }
}
