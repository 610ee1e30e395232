//! Starts a node whose database or key store may be away. Meanwhile the node is alive and not ready,
//! so that no supervisor gives it up, or delays its next start.

use std::{sync::Arc, time::Duration};

use exequatur_control::setup::{check_file_access, check_mounts};
use exequatur_membership::{LISTS_FILE, LoadedConfig, StoredSecrets};
use exequatur_platform::{
    error_chain::with_causes,
    seams::Seams,
    telemetry::{health::Health, metrics::Metrics},
};
use tokio::time::{Instant, sleep};

use super::{Host, Node, StartError, listen::WaitingListener};

/// The name of the health check that says what the start waits for.
pub(super) const START: &str = "start";
/// The pause between two attempts.
pub(super) const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// The time for which one process tries.
const PATIENCE: Duration = Duration::from_secs(60);

/// Implements [`Node::start_patiently`].
pub(super) async fn start(configured: LoadedConfig, seams: Seams) -> Result<Node, StartError> {
    check_file_access(&configured)?;
    check_mounts(&configured)?;
    // Every complete start writes this file.
    let has_run = configured.node_directory().join(LISTS_FILE).exists();
    let listener = Arc::new(WaitingListener::default());
    let attempt = || {
        let host = Host::new(seams.clone()).replacing(Arc::clone(&listener));
        Box::pin(Node::start_on(configured.clone(), Arc::new(host)))
    };
    let metrics = Arc::new(Metrics::new());
    let health = Arc::new(Health::metered(metrics.conditions.clone()));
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

/// Returns the reason of the health check [`START`].
pub(super) fn waits_for(error: &(dyn std::error::Error + 'static)) -> String {
    format!("the node cannot start yet, and tries again: {}", with_causes(error))
}
