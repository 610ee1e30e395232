//! Reports whether the key store works.
//!
//! Requests alone do not show this: a node that has left rotation gets none, and an idle node would
//! tell others that it can issue. So the node makes test signatures in both cases.

use std::{convert::Infallible, sync::Arc, time::Duration};

use exequatur_keystore::{KeyStore, KeyStoreError, KeyStoreExt as _, RemoteStore, Secrets};
use exequatur_platform::{
    blocking::{self, BlockingExecutor, JobError},
    clock::every,
    error_chain::with_causes,
    sync::lock,
    telemetry::health::HealthCheck,
};
use futures_util::FutureExt as _;
use tokio::{sync::Notify, time::sleep};

use crate::{issuer::Issuer, key_rotation::KeyRotator};

/// The name of the health check.
pub const KEY_STORE: &str = "key_store";
/// The interval at which the health check is updated.
const LOOK_INTERVAL: Duration = Duration::from_millis(500);
/// The interval at which the attributes of the keys are read back while that check fails.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Watches the key store.
pub struct KeyStoreWatch {
    /// The region's key store.
    pub keys: Arc<dyn KeyStore>,
    /// Knows whether new keys can be created.
    pub rotator: Arc<KeyRotator>,
    /// The secrets that the key store must still decrypt.
    pub secrets: Secrets,
    /// Makes the test signatures.
    pub issuer: Arc<Issuer>,
    /// Returns whether the region has a stand-in, or is one. Other regions then rely on the health
    /// that this node reports.
    pub takes_part_in_failover: Box<dyn Fn() -> bool + Send + Sync>,
    /// Runs the calls to the key store.
    pub blocking: Arc<dyn BlockingExecutor>,
    /// The health check [`KEY_STORE`].
    pub health_check: HealthCheck,
    /// Signals that another node of the region relies on this node's health.
    pub asked: Arc<Notify>,
}

impl KeyStoreWatch {
    /// Keeps the health check up to date. Never returns.
    pub async fn run(self) -> Infallible {
        let key_fault = std::sync::Mutex::new(None::<String>);
        // The check runs concurrently, so that an unresponsive device does not delay the report.
        let checking = async {
            loop {
                let checked = self.check().await;
                let pause = note_check(checked, &mut lock(&key_fault), self.keys.intervals().check);
                sleep(pause).await;
            }
        };
        let reporting = async {
            let mut look = every(LOOK_INTERVAL);
            let mut signing_fault = None;
            let mut untested = Duration::ZERO;
            loop {
                look.tick().await;
                untested = untested.saturating_add(LOOK_INTERVAL);
                if untested >= self.keys.intervals().test {
                    untested = Duration::ZERO;
                }
                let is_due = untested.is_zero() && (self.takes_part_in_failover)();
                let failing = self.keys.remote().map(RemoteStore::failing).unwrap_or_default();
                let is_asked = self.asked.notified().now_or_never().is_some();
                if is_asked || is_due || signing_fault.is_some() || !failing.is_empty() {
                    let tested = self.issuer.test_keys(failing).await;
                    signing_fault = tested.err().map(|_| "the key store makes no signatures");
                }
                let key_fault = lock(&key_fault).clone();
                self.report(
                    key_fault.or_else(|| signing_fault.map(|fault| self.with_cause(fault))),
                );
            }
        };
        tokio::select! {
            biased;
            never = checking => never,
            never = reporting => never,
        }
    }

    fn with_cause(&self, fault: &str) -> String {
        let cause = self.keys.remote().and_then(RemoteStore::failure);
        cause.map_or_else(|| fault.to_owned(), |cause| format!("{fault}: {cause}"))
    }

    fn report(&self, fault: Option<String>) {
        match (fault, self.keys.health().available) {
            (Some(fault), _) => self.health_check.cannot_issue(fault),
            // The known keys still sign, so the node stays in rotation.
            (None, true) => {
                let of_store = self.keys.remote().and_then(RemoteStore::warning);
                let warnings: Vec<String> =
                    self.rotator.creation_fault().into_iter().chain(of_store).collect();
                if warnings.is_empty() {
                    self.health_check.ready();
                } else {
                    self.health_check.degraded(warnings.join(". Also, "));
                }
            }
            (None, false) => self.health_check.cannot_issue("the key store fails repeatedly"),
        }
    }

    /// Checks the attributes of the keys, and that the key store can still decrypt the region's
    /// secrets.
    async fn check(&self) -> Checked {
        let keys = Arc::clone(&self.keys);
        let secrets = self.secrets.clone();
        let check = move || keys.check().and_then(|()| secrets.check(keys.wrapper()));
        blocking::run(Arc::clone(&self.blocking), check).await
    }
}

/// The outcome of a check of the keys, unless it was interrupted.
type Checked = Result<Result<(), KeyStoreError>, JobError>;

/// Updates the description of the keys' `fault`, and returns the time until the next check. That is
/// `interval` only after a check that has passed.
fn note_check(checked: Checked, fault: &mut Option<String>, interval: Duration) -> Duration {
    match checked {
        Ok(Ok(())) => {
            *fault = None;
            return interval;
        }
        // A check that was throttled says nothing about the keys. If all nodes left rotation for it, a
        // busy region would stop.
        Ok(Err(error)) if error.is_throttled() => {}
        Ok(Err(error)) => *fault = Some(with_causes(&error)),
        Err(_) => *fault = Some("the check of the keys was interrupted".to_owned()),
    }
    RECHECK_INTERVAL
}

#[cfg(test)]
mod tests {
    use exequatur_keystore::aws_kms::KmsError;

    use super::*;

    const HOUR: Duration = Duration::from_secs(3_600);

    #[test]
    fn a_throttled_check_neither_makes_nor_clears_a_fault_and_is_repeated() {
        let throttled = || {
            let code = "ThrottlingException".to_owned();
            KeyStoreError::Kms(KmsError::Throttled { operation: "DescribeKey", code })
        };
        let mut fault = None;
        assert_eq!(note_check(Ok(Err(throttled())), &mut fault, HOUR), RECHECK_INTERVAL);
        assert_eq!(fault, None);
        let lost = Ok(Err(KeyStoreError::WrappingKeyLost));
        assert_eq!(note_check(lost, &mut fault, HOUR), RECHECK_INTERVAL);
        assert_eq!(note_check(Ok(Err(throttled())), &mut fault, HOUR), RECHECK_INTERVAL);
        assert_eq!(fault, Some(KeyStoreError::WrappingKeyLost.to_string()));
        assert_eq!(note_check(Ok(Ok(())), &mut fault, HOUR), HOUR);
        assert_eq!(fault, None);
    }
}
