//! Rotates the region's signing keys: detects keys that were created or destroyed outside the node,
//! replaces old keys, and destroys keys that are no longer needed. [`KeyRing`] decides what is due.

mod failover;

use std::{
    collections::BTreeMap,
    convert::Infallible,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use exequatur_audit::{AuditRecord, Event};
use exequatur_consensus::consensus::{Consensus, SharedLedger};
use exequatur_core::time::Ttl;
use exequatur_keystore::{KeyStore, KeyStoreError, KeyStoreExt as _, Purpose, Revision};
use exequatur_ledger::{ActivateKey, Command, KeyPurpose, KeyState, KeyThumbprint};
use exequatur_platform::{
    blocking::{self, JobError},
    clock::every,
    error_chain::with_causes,
    failpoint,
    seams::Seams,
    sync::lock,
};
use exequatur_policy::config::{Keys, NodeSettings};
use exequatur_store::{Store, StoreError};
use exequatur_verify::jose::{Algorithm, KeyId};
use tokio::{
    sync::{Mutex, mpsc, oneshot, watch},
    time::timeout,
};

use crate::{
    audit::AuditLog,
    key_lease::{HeldLease, KeyLease},
    key_plan::running_plan,
    keyring::{DueKey, HeldKeys, KeyChange, KeyRing, RotationPlan, thumbprint},
    look_schedule::LookSchedule,
    revoked_keys::RevokedKeys,
};

/// The interval at which the ledger is checked for keys that another node of the region has
/// created. Such a check is a "glance": it reads only memory.
const GLANCE_INTERVAL: Duration = Duration::from_secs(1);
/// The number of glances after which the key store is read. A key that an operator has created is
/// published after this time, unless the store asks for [longer intervals](LookSchedule).
const GLANCES: u32 = 5;
/// The maximum time for a key store to respond.
const ANSWER_MAX: Duration = Duration::from_secs(30);
/// The maximum time to create a key. Some HSMs need minutes for an RSA key.
pub const MAKE_MAX: Duration = Duration::from_secs(300);
/// The time after which a node that holds the lease counts as gone: by then it has read the key store and
/// created its key, or given up.
const ROUTINE_PATIENCE: Duration = ANSWER_MAX.saturating_add(MAKE_MAX);
/// The same for a key that replaces a revoked one. If the key store needs longer, two nodes may
/// each create a key.
const URGENT_PATIENCE: Duration = Duration::from_secs(3);
/// The maximum number of unanswered calls, each of which blocks a thread. Above it, the key store
/// is not called.
const UNANSWERED_MAX: usize = 8;
/// The maximum number of keys that are ended simultaneously: at most one of each purpose.
const REPLACEMENTS_MAX: usize = KeyPurpose::ALL.len();
/// The maximum time that the end of a key waits for its successor. Publishing and acknowledging a
/// key takes about three seconds.
const ROLLOUT_MAX: Duration = Duration::from_secs(10);
/// The maximum time of a request between its decision and its signature.
const IN_FLIGHT_GRACE: Duration = Duration::from_millis(500);

/// The interval at which an operator's rotation looks whether the ledger has a key.
const PUBLICATION_INTERVAL: Duration = Duration::from_millis(50);

/// An operator's turn to create a key. Give it to [`KeyRotator::end_turn`].
#[must_use]
pub struct RotationTurn {
    held: HeldLease,
    purpose: KeyPurpose,
}

/// The reason why an operator cannot create a key now.
#[derive(Debug, thiserror::Error)]
pub enum TurnError {
    /// Another rotation has the lease.
    #[error(
        "no key was created, because the region creates another one right now: `exequatur keys list` shows \
         it in some seconds. Run the command again if you still need one. If a machine has failed \
         meanwhile, that works in six minutes"
    )]
    Busy,
    /// The ledger lacks the newest key, which a further one would displace.
    #[error(
        "no key was created, because the ledger does not have the last one yet, {0}: run the command again \
         when `exequatur keys list` shows it. `exequatur status` says whether the ledger has a quorum"
    )]
    Unpublished(String),
    /// The database or the key store fails.
    #[error("no key was created: {0}")]
    Failed(String),
}

/// Rotates the region's signing keys.
pub struct KeyRotator {
    /// The keys that the node signs with.
    pub keys: Arc<KeyRing>,
    /// Those that must never sign again.
    pub revoked: RevokedKeys,
    audit: AuditLog,
    lease: KeyLease,
    /// The key store that has them.
    pub store: Arc<dyn KeyStore>,
    settings: watch::Receiver<Arc<NodeSettings>>,
    /// The queue of requests for a successor. Only [`Self::run`] reads it.
    replacements: (mpsc::Sender<Replacement>, Mutex<mpsc::Receiver<Replacement>>),
    /// The revision of the key store whose keys are known. It is locked while they are read, so that an
    /// older state never replaces a newer one.
    known: Mutex<Option<Revision>>,
    unanswered: Arc<AtomicUsize>,
    /// The reason and the next step for each purpose whose last key could not be created.
    uncreated: std::sync::Mutex<BTreeMap<KeyPurpose, String>>,
    /// The same for a failover key.
    failover_fault: std::sync::Mutex<Option<String>>,
    seams: Seams,
}

/// A request for the successor of a key that is about to be ended.
struct Replacement {
    purpose: KeyPurpose,
    ended: KeyThumbprint,
    granted: oneshot::Sender<Result<KeyThumbprint, KeyRotationError>>,
}

/// The result of one round of rotation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Progress {
    Done,
    /// A key is due, and another node holds the lease.
    Waiting,
}

/// The reason why a rotation step failed.
#[derive(Debug, thiserror::Error)]
enum KeyRotationError {
    #[error(transparent)]
    Store(#[from] KeyStoreError),
    #[error("the operation on the key store was interrupted")]
    BrokeOff(#[from] JobError),
    #[error("the key store does not answer")]
    Silent,
    #[error("cannot agree in the database which node creates the next key")]
    Lease(#[source] StoreError),
}

impl KeyRotator {
    /// Creates the task that rotates the keys in the settings.
    pub fn new(
        keys: Arc<KeyRing>,
        audit: AuditLog,
        database: Arc<dyn Store>,
        store: Arc<dyn KeyStore>,
        settings: watch::Receiver<Arc<NodeSettings>>,
        seams: &Seams,
    ) -> Self {
        let (sender, receiver) = mpsc::channel(REPLACEMENTS_MAX);
        Self {
            lease: KeyLease::new(Arc::clone(&database), Arc::clone(&seams.clock)),
            revoked: RevokedKeys::new(Arc::clone(&keys), database),
            keys,
            audit,
            store,
            settings,
            replacements: (sender, Mutex::new(receiver)),
            known: Mutex::default(),
            unanswered: Arc::default(),
            uncreated: std::sync::Mutex::default(),
            failover_fault: std::sync::Mutex::default(),
            seams: seams.clone(),
        }
    }

    /// Returns the age at which a key is replaced, and the time for which it then still verifies.
    #[must_use]
    pub fn periods(&self) -> (Ttl, Ttl) {
        let Keys { rotate_every, overlap, .. } = self.settings.borrow().keys;
        (rotate_every, overlap)
    }

    /// Returns why a key that is due cannot be created, with a next step for operators. The fault ends when
    /// the key is no longer due, also if another node has created it or the settings have changed.
    #[must_use]
    pub fn creation_fault(&self) -> Option<String> {
        self.rotation_fault().or_else(|| lock(&self.failover_fault).clone())
    }

    fn rotation_fault(&self) -> Option<String> {
        if lock(&self.uncreated).is_empty() {
            return None;
        }
        let due = self.rotation_plan().due;
        let mut uncreated = lock(&self.uncreated);
        uncreated.retain(|purpose, _| due.iter().any(|key| key.purpose == *purpose));
        // Urgent keys come first in the plan.
        due.iter().find_map(|key| uncreated.get(&key.purpose).cloned())
    }

    fn note_uncreated(&self, purpose: KeyPurpose, error: &KeyRotationError) {
        let step = if matches!(error, KeyRotationError::Store(KeyStoreError::Unsupported { .. })) {
            "Choose an algorithm that the key store supports in the region file, and run `exequatur apply`"
        } else {
            "The node tries again by itself; `exequatur keys doctor` tests the key store"
        };
        let name = purpose.as_str();
        let cause = with_causes(error);
        let fault = format!("a new `{name}` key is due, but cannot be created: {cause}. {step}");
        lock(&self.uncreated).insert(purpose, fault);
    }

    /// Returns the purposes for which keys must exist, with the algorithm for each.
    fn plan(&self) -> Vec<(Purpose, Algorithm)> {
        running_plan(&self.settings.borrow())
    }

    /// Rotates keys periodically, and notes revoked ones in the database. Never returns.
    pub async fn run(&self) -> Infallible {
        // A database that is away must not delay the replacement of a revoked key.
        let noting = async {
            let mut ticks = every(GLANCE_INTERVAL);
            loop {
                ticks.tick().await;
                if let Err(error) = self.revoked.synchronise().await {
                    tracing::debug!(%error, "the database does not have all revoked keys yet");
                }
            }
        };
        tokio::select! {
            biased;
            never = noting => never,
            never = self.rotate() => never,
        }
    }

    async fn rotate(&self) -> Infallible {
        let mut ticks = every(GLANCE_INTERVAL);
        let mut logged = false;
        let mut glances = GLANCES;
        let mut looked_for = BTreeMap::new();
        let mut settings = self.settings.clone();
        let mut schedule = LookSchedule::new(self.store.intervals().look);
        let mut replacements = self.replacements.1.lock().await;
        loop {
            tokio::select! {
                _ = ticks.tick() => {}
                // A resource may need a key for another purpose.
                Ok(()) = settings.changed() => {
                    *self.known.lock().await = None;
                    glances = GLANCES;
                    schedule.look_soon();
                }
                Some(Replacement { purpose, ended, granted }) = replacements.recv() => {
                    let successor = self.successor(purpose, ended).await;
                    // The caller no longer waits, but the key exists.
                    let _ = granted.send(successor);
                    continue;
                }
            }
            glances = glances.saturating_add(1);
            let missing = self.keys.missing();
            // The node cannot sign with another node's new key until it has read the key store, so
            // it does not wait for the next routine reading.
            let is_new = missing.keys().any(|kid| !looked_for.contains_key(kid));
            if glances < GLANCES && !is_new {
                continue;
            }
            glances = 0;
            looked_for = missing;
            let now = self.seams.clock.monotonic();
            if is_new {
                schedule.expect_key(now);
            }
            if !schedule.begin_look(now, !looked_for.is_empty()) && !self.has_work() {
                continue;
            }
            let outcome = self.poll().await;
            if outcome.is_err() {
                schedule.look_soon();
            }
            match outcome {
                Ok(Progress::Done) => logged = false,
                // The lease is usually free again at the next glance.
                Ok(Progress::Waiting) => glances = GLANCES,
                // Log each fault only once. Signing continues with the known keys.
                Err(error) if !logged => {
                    tracing::warn!(
                        error = with_causes(&error),
                        "cannot check or rotate the region's keys: signing continues with the \
                         known keys"
                    );
                    logged = true;
                }
                Err(_) => {}
            }
        }
    }

    /// Replaces a key that is about to be ended, if the region signs with it now. Afterwards the
    /// region signs with the new key, so no request fails. This waits for a few seconds only,
    /// because the end of a stolen key must not depend on a node that is down.
    pub async fn succeed(&self, consensus: &Consensus, ended: KeyThumbprint) {
        let keys = &self.keys;
        let row = consensus.ledger().key(consensus.own().region, ended).map(|row| row.purpose);
        let signs = |purpose: &KeyPurpose| {
            // The key store's key signs some tokens even while a delegated key signs the others.
            let signing = keys.signing_kept(*purpose);
            signing.is_some_and(|(kid, _)| thumbprint(kid.as_str()) == Some(ended))
        };
        // A key in memory needs no successor, because the key store signs in its place.
        let kept = row.filter(|purpose| *purpose != KeyPurpose::AccessTokenDelegated);
        let Some(purpose) = kept.filter(signs) else { return };
        let replacement = async {
            let (granted, successor) = oneshot::channel();
            let sent = self.replacements.0.send(Replacement { purpose, ended, granted }).await;
            sent.map_err(|_| JobError)?;
            let successor = successor.await.map_err(|_| JobError)??;
            // The successor is activated before the old key ends, so that the region always has a
            // key that may sign.
            self.activate(consensus, successor).await;
            // Wait until requests that were decided earlier have been signed.
            tokio::time::sleep(IN_FLIGHT_GRACE).await;
            Ok::<(), KeyRotationError>(())
        };
        match timeout(ROLLOUT_MAX, replacement).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => {
                let error = with_causes(&error);
                tracing::error!(error, "a key is being retired without a successor");
            }
            Err(_) => tracing::warn!("a key is being retired before all nodes have its successor"),
        }
    }

    /// Takes the lease for an operator's rotation. Nodes publish only the newest keys of a purpose, so this
    /// also waits up to `patience` until the ledger has the last one.
    ///
    /// # Errors
    /// Another rotation is not finished, or the database or the key store fails.
    pub async fn begin_turn(
        &self,
        purpose: KeyPurpose,
        patience: Duration,
    ) -> Result<RotationTurn, TurnError> {
        let held = self.lease.acquire(ROUTINE_PATIENCE).await;
        let held = held.map_err(|error| TurnError::Failed(with_causes(&error)))?;
        let held = held.ok_or(TurnError::Busy)?;
        match self.await_publication(purpose, patience).await {
            Ok(()) => Ok(RotationTurn { held, purpose }),
            Err(error) => {
                self.lease.release(held).await;
                Err(error)
            }
        }
    }

    /// Frees the lease once the ledger has the new key, or after `patience`. Until then, operators on other
    /// machines learn that a key is being created.
    pub async fn end_turn(&self, turn: RotationTurn, patience: Duration) {
        if let Err(error) = self.await_publication(turn.purpose, patience).await {
            tracing::debug!(%error, "a further rotation would be refused");
        }
        self.lease.release(turn.held).await;
    }

    async fn await_publication(
        &self,
        purpose: KeyPurpose,
        patience: Duration,
    ) -> Result<(), TurnError> {
        self.read().await.map_err(|error| TurnError::Failed(with_causes(&error)))?;
        let began = tokio::time::Instant::now();
        loop {
            let newest = self.keys.list().into_iter().rfind(|(of, _, _)| *of == purpose);
            let Some((_, kid, None)) = newest else { return Ok(()) };
            if began.elapsed() >= patience {
                return Err(TurnError::Unpublished(kid.to_string()));
            }
            tokio::time::sleep(PUBLICATION_INTERVAL).await;
        }
    }

    /// Returns the key that already waits as the successor, or creates a new one.
    async fn successor(
        &self,
        purpose: KeyPurpose,
        ended: KeyThumbprint,
    ) -> Result<KeyThumbprint, KeyRotationError> {
        let keys = &self.keys;
        if let Some(waiting) = keys.successor(purpose, ended) {
            return Ok(waiting);
        }
        self.make(purpose).await?;
        self.read().await?;
        keys.successor(purpose, ended).ok_or_else(|| key_absent_error(purpose).into())
    }

    /// Activates a key as soon as every node has acknowledged it. Other tasks publish and
    /// acknowledge the key.
    async fn activate(&self, consensus: &Consensus, kid: KeyThumbprint) {
        let region = consensus.own().region;
        let mut applied = consensus.shared().applied();
        loop {
            if consensus.ledger().may_activate(region, kid) {
                failpoint!("key-activate");
                if let Err(error) =
                    consensus.propose(Command::ActivateKey(ActivateKey { kid })).await
                {
                    tracing::debug!(%error, "the new key is not active yet");
                }
            }
            let state = consensus.ledger().key(region, kid).map(|row| row.state);
            if state == Some(KeyState::Active) {
                return;
            }
            SharedLedger::follow(&mut applied).await;
        }
    }

    /// Reads the key store, and takes the steps that are due.
    async fn poll(&self) -> Result<Progress, KeyRotationError> {
        if let Err(error) = self.read().await {
            // A key that is due cannot be created either, which the health check must say.
            for key in self.rotation_plan().due {
                self.note_uncreated(key.purpose, &error);
            }
            return Err(error);
        }
        let RotationPlan { due, over } = self.rotation_plan();
        if due.is_empty() && over.is_empty() {
            return Ok(Progress::Done);
        }
        // Expired keys go first, and one error does not stop the remaining steps.
        let mut outcome = Ok(());
        for kid in over {
            outcome = outcome.and(self.destroy(kid).await);
        }
        let made = self.make_due(due).await;
        // The key store is read even after an error, because some of the steps may have changed it.
        outcome.and(self.read().await).and(made)
    }

    /// Returns whether the known keys call for a step.
    fn has_work(&self) -> bool {
        let RotationPlan { due, over } = self.rotation_plan();
        !due.is_empty() || !over.is_empty()
    }

    fn rotation_plan(&self) -> RotationPlan {
        let (rotate_every, overlap) = self.periods();
        self.keys.rotation_plan(&self.plan(), rotate_every, overlap)
    }

    /// Creates those of the keys that no other node creates in the same key store.
    async fn make_due(&self, due: Vec<DueKey>) -> Result<Progress, KeyRotationError> {
        let mut outcome = Ok(());
        let mut progress = Progress::Done;
        let mut has_database = true;
        for DueKey { purpose, is_urgent } in due {
            // No other node can create a key in this node's memory.
            if purpose == KeyPurpose::AccessTokenDelegated || self.keys.is_only_node() {
                outcome = outcome.and(self.make(purpose).await);
                continue;
            }
            if has_database {
                let patience = if is_urgent { URGENT_PATIENCE } else { ROUTINE_PATIENCE };
                match self.lease.acquire(patience).await {
                    Ok(Some(held)) => {
                        outcome = outcome.and(self.make_if_still_due(purpose).await);
                        self.lease.release(held).await;
                    }
                    Ok(None) => progress = Progress::Waiting,
                    Err(error) => {
                        // Each further attempt could take as long as the time limit.
                        has_database = false;
                        outcome = outcome.and(Err(KeyRotationError::Lease(error)));
                    }
                }
            }
            // One key too many is better than none. Other keys can wait for the database.
            if !has_database && is_urgent {
                outcome = outcome.and(self.make_if_still_due(purpose).await);
            }
        }
        outcome.map(|()| progress)
    }

    /// Creates a key unless another node has just done so in the same key store.
    async fn make_if_still_due(&self, purpose: KeyPurpose) -> Result<(), KeyRotationError> {
        self.read().await?;
        if self.rotation_plan().due.iter().any(|key| key.purpose == purpose) {
            self.make(purpose).await?;
        }
        Ok(())
    }

    async fn destroy(&self, kid: KeyId) -> Result<(), KeyRotationError> {
        failpoint!("key-destroy");
        let store = Arc::clone(&self.store);
        match self.blocking(ANSWER_MAX, move || store.destroy(&kid)).await {
            // Another node has already destroyed the key.
            Err(KeyRotationError::Store(KeyStoreError::KeyAbsent { .. })) => Ok(()),
            outcome => outcome,
        }
    }

    /// Reads the keys in the key store if they have changed, and records every change, whether or
    /// not this node made it.
    async fn read(&self) -> Result<(), KeyRotationError> {
        let mut known = self.known.lock().await;
        let store = Arc::clone(&self.store);
        let before = known.clone();
        let purposes: Vec<_> = self.plan().into_iter().map(|(purpose, _)| purpose).collect();
        let read = self.blocking(ANSWER_MAX, move || {
            // A change after this line has another revision, so the next look finds it.
            let revision = store.revision()?;
            if revision.is_some() && revision == before {
                return Ok(None);
            }
            Ok(Some((revision, HeldKeys::read(store.as_ref(), purposes)?)))
        });
        let Some((revision, held)) = read.await? else { return Ok(()) };
        *known = revision;
        for change in self.keys.replace(held) {
            let event = match change {
                KeyChange::Made(purpose, kid) => {
                    tracing::info!(purpose = purpose.as_str(), %kid, "created a key");
                    Event::KeyMade { purpose: purpose.as_str(), kid }
                }
                KeyChange::MadeFailover(kid) => {
                    let purpose = Purpose::Failover.as_str();
                    tracing::info!(purpose, %kid, "created a key");
                    Event::KeyMade { purpose, kid }
                }
                KeyChange::Destroyed(kid) => {
                    tracing::info!(%kid, "a key was destroyed");
                    Event::KeyDestroyed { kid }
                }
            };
            self.record(event).await;
        }
        Ok(())
    }

    async fn make(&self, purpose: KeyPurpose) -> Result<(), KeyRotationError> {
        let store = Arc::clone(&self.store);
        let now = self.seams.clock.now();
        let wanted = self.plan().into_iter().find(|(of, _)| of.in_ledger() == Some(purpose));
        let (stored, algorithm) = wanted.ok_or_else(|| key_absent_error(purpose))?;
        failpoint!("key-make");
        let make = move || store.create_preferring(stored, algorithm, now).map(drop);
        let made = self.blocking(MAKE_MAX, make).await;
        if let Err(error) = &made {
            self.note_uncreated(purpose, error);
        } else {
            lock(&self.uncreated).remove(&purpose);
        }
        made
    }

    /// Runs a call of the key store on a thread for blocking work, with a time limit.
    async fn blocking<T: Send + 'static>(
        &self,
        limit: Duration,
        work: impl FnOnce() -> Result<T, KeyStoreError> + Send + 'static,
    ) -> Result<T, KeyRotationError> {
        let unanswered = Arc::clone(&self.unanswered);
        if unanswered.fetch_add(1, Ordering::Relaxed) >= UNANSWERED_MAX {
            unanswered.fetch_sub(1, Ordering::Relaxed);
            return Err(KeyRotationError::Silent);
        }
        let answer = blocking::run(Arc::clone(&self.seams.blocking), move || {
            let answer = work();
            // The thread counts until the call returns, because a timeout does not end it.
            unanswered.fetch_sub(1, Ordering::Relaxed);
            answer
        });
        timeout(limit, answer).await.map_err(|_| KeyRotationError::Silent)??.map_err(Into::into)
    }

    /// Records a change of the keys. If that fails, the change remains in force.
    async fn record(&self, event: Event) {
        let record = AuditRecord::new(self.seams.clock.now(), None, event);
        if self.audit.record_only(&record).await.is_err() {
            tracing::error!("cannot record a change of the region's keys in the audit log");
        }
    }
}

fn key_absent_error(purpose: KeyPurpose) -> KeyStoreError {
    KeyStoreError::KeyAbsent { key: purpose.as_str().to_owned(), place: "the key store".to_owned() }
}

#[cfg(test)]
#[path = "key_rotation_test.rs"]
mod tests;
