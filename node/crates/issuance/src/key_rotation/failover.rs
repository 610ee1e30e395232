//! Keeps a failover key ready for each region that this one stands in for, and destroys those that
//! have ended.
//!
//! A key must count for one failover only, but the ledger forgets ended keys, and a backup of the key
//! store brings them back. So a process enters only a key that it has just created itself. A key that
//! no process has entered is destroyed some minutes later.

use std::{collections::BTreeMap, convert::Infallible, sync::Arc, time::Duration};

use exequatur_consensus::consensus::{Consensus, SharedLedger, control::ControlError};
use exequatur_core::region::RegionNumber;
use exequatur_keystore::{KeyStoreError, Purpose};
use exequatur_ledger::{Command, EnterFailoverKey, FAILOVER_KEY_ENTERED_WITHIN, LedgerKey};
use exequatur_platform::{error_chain::with_causes, sync::lock};
use exequatur_verify::jose::Algorithm;
use tokio::time::sleep;

use super::{GLANCE_INTERVAL, KeyRotationError, KeyRotator, MAKE_MAX, Progress, URGENT_PATIENCE};
use crate::keyring::thumbprint;

/// The age up to which a view of the ledger is good enough to create and destroy keys. It is far below
/// the time between the last attempt to enter a key and its destruction.
const VIEW_AGE_MAX: Duration = Duration::from_secs(30);
/// The time after which a node that holds the lease counts as gone, while no user waits for the key. The
/// stand-in is not ready meanwhile, which is worse than a second key.
const IDLE_PATIENCE: Duration = Duration::from_secs(15);
/// The pause while another node holds the lease.
const LEASE_PAUSE: Duration = Duration::from_millis(250);
/// The pause after a failure.
const FAILURE_PAUSE: Duration = Duration::from_secs(2);

/// A region and one of its algorithms.
type Need = (RegionNumber, Algorithm);

/// The keys that this process has created and the ledger lacks, each with the monotonic time of its
/// creation.
type Unentered = BTreeMap<Need, (EnterFailoverKey, Duration)>;

/// The reason why a failover key is not ready.
#[derive(Debug, thiserror::Error)]
enum FailoverKeyError {
    #[error(transparent)]
    Rotation(#[from] KeyRotationError),
    #[error("the ledger has not taken it")]
    Ledger(#[from] ControlError),
    #[error("the key store has created a key of a size that the ledger does not accept")]
    Size,
}

impl FailoverKeyError {
    /// Returns the fault for operators, with a next step.
    fn describe(&self, algorithm: Algorithm) -> String {
        let step = match self {
            Self::Rotation(KeyRotationError::Store(KeyStoreError::Unsupported { .. })) => {
                "A stand-in signs with the algorithms of the other region, so that region must choose \
                 another algorithm, or another stand-in"
            }
            Self::Rotation(_) | Self::Size => {
                "The node tries again by itself; `exequatur keys doctor` tests the key store"
            }
            Self::Ledger(_) => {
                "The node tries again by itself; `exequatur status` says whether the ledger has a quorum"
            }
        };
        let algorithm = algorithm.as_str();
        format!(
            "a failover key for {algorithm} is due, but is not ready: {}. {step}",
            with_causes(self)
        )
    }
}

impl KeyRotator {
    /// Creates, enters and destroys failover keys. `view_age` returns the age of this node's view of
    /// the ledger, if that is known. Never returns.
    pub async fn keep_failover_keys(
        &self,
        consensus: &Consensus,
        view_age: &(dyn Fn() -> Option<Duration> + Sync),
    ) -> Infallible {
        let mut needs = self.keys.failover_needs();
        let mut applied = consensus.shared().applied();
        let mut unentered = Unentered::new();
        let mut is_logged = false;
        loop {
            let is_stand_in = !needs.borrow_and_update().is_empty();
            let is_fresh = view_age().is_some_and(|age| age <= VIEW_AGE_MAX);
            // New keys go first, because users may wait for them.
            let provided = self.provide_failover_keys(consensus, is_fresh, &mut unentered).await;
            let is_fresh = view_age().is_some_and(|age| age <= VIEW_AGE_MAX);
            let destroyed = self.destroy_failover_keys(is_fresh).await;
            *lock(&self.failover_fault) = provided.as_ref().err().cloned();
            let pause = match destroyed.map_err(|error| with_causes(&error)).and(provided) {
                Ok(Progress::Done) => {
                    is_logged = false;
                    None
                }
                Ok(Progress::Waiting) => Some(LEASE_PAUSE),
                Err(error) => {
                    if !std::mem::replace(&mut is_logged, true) {
                        tracing::warn!(error, "cannot create or destroy a failover key");
                    }
                    Some(FAILURE_PAUSE)
                }
            };
            tokio::select! {
                biased;
                () = sleep(pause.unwrap_or(GLANCE_INTERVAL)) => {}
                // The sender lives as long as `self`.
                _ = needs.changed() => {}
                () = SharedLedger::follow(&mut applied), if is_stand_in && pause.is_none() => {}
            }
        }
    }

    /// Provides each missing key. An algorithm that the key store lacks does not stop the others.
    async fn provide_failover_keys(
        &self,
        consensus: &Consensus,
        is_fresh: bool,
        unentered: &mut Unentered,
    ) -> Result<Progress, String> {
        let missing = self.keys.missing_failover_keys();
        let now = self.seams.clock.monotonic();
        let limit = Duration::from_secs(FAILOVER_KEY_ENTERED_WITHIN.seconds().into());
        let region = consensus.own().region;
        unentered.retain(|need, (command, made_at)| {
            missing.contains(need)
                && now.saturating_sub(*made_at) < limit
                && consensus.ledger().failover_key(region, command.kid).is_none()
        });
        let mut outcome = Ok(Progress::Done);
        // An old view may lack a key that was entered, and a node without a quorum can enter none.
        for need in missing.into_iter().filter(|_| is_fresh) {
            match self.provide_under_lease(consensus, need, unentered).await {
                Ok(Progress::Done) => {}
                Ok(Progress::Waiting) => outcome = outcome.and(Ok(Progress::Waiting)),
                Err(error) => outcome = Err(error.describe(need.1)),
            }
        }
        outcome
    }

    /// The lease is held until the ledger has the key, because only then does the key count for other
    /// nodes with the same key store.
    async fn provide_under_lease(
        &self,
        consensus: &Consensus,
        need: Need,
        unentered: &mut Unentered,
    ) -> Result<Progress, FailoverKeyError> {
        if !self.lacks_failover_key(need).await? {
            return Ok(Progress::Done);
        }
        if self.keys.is_only_node() {
            return self.provide(consensus, need, unentered).await.map(|()| Progress::Done);
        }
        let is_on_duty =
            consensus.ledger().serving_stand_in(need.0) == Some(consensus.own().region);
        let patience = if is_on_duty { URGENT_PATIENCE } else { IDLE_PATIENCE };
        let held = self.lease.acquire(patience).await.map_err(KeyRotationError::Lease)?;
        let Some(held) = held else { return Ok(Progress::Waiting) };
        let provided = match self.lacks_failover_key(need).await {
            Ok(true) => self.provide(consensus, need, unentered).await,
            other => other.map(drop).map_err(Into::into),
        };
        self.lease.release(held).await;
        provided.map(|()| Progress::Done)
    }

    /// Reads the key store, in which another node may have created the key.
    async fn lacks_failover_key(&self, need: Need) -> Result<bool, KeyRotationError> {
        self.read().await?;
        Ok(self.keys.missing_failover_keys().contains(&need))
    }

    /// Enters a key, and creates it first unless an earlier attempt has left one.
    async fn provide(
        &self,
        consensus: &Consensus,
        need: Need,
        unentered: &mut Unentered,
    ) -> Result<(), FailoverKeyError> {
        let command = if let Some((command, _)) = unentered.get(&need) {
            command.clone()
        } else {
            let began = self.seams.clock.monotonic();
            let command = self.make_failover_key(need).await?;
            unentered.insert(need, (command.clone(), began));
            command
        };
        // This records the new key in the audit log before the key can sign.
        self.read().await?;
        consensus.decide(Command::EnterFailoverKey(command)).await?;
        unentered.remove(&need);
        Ok(())
    }

    async fn make_failover_key(
        &self,
        (home, algorithm): Need,
    ) -> Result<EnterFailoverKey, FailoverKeyError> {
        let store = Arc::clone(&self.store);
        let now = self.seams.clock.now();
        let make = move || store.create(Purpose::Failover, algorithm, now);
        let signer = self.blocking(MAKE_MAX, make).await?;
        let key = LedgerKey::from_public(signer.public_key());
        let (key, kid) =
            key.zip(thumbprint(signer.key_id().as_str())).ok_or(FailoverKeyError::Size)?;
        Ok(EnterFailoverKey { home, algorithm: algorithm.into(), key, kid })
    }

    async fn destroy_failover_keys(&self, is_fresh: bool) -> Result<(), KeyRotationError> {
        let ended = self.keys.ended_failover_keys(is_fresh);
        if ended.is_empty() {
            return Ok(());
        }
        let mut outcome = Ok(());
        for kid in ended {
            outcome = outcome.and(self.destroy(kid).await);
        }
        outcome.and(self.read().await)
    }
}
