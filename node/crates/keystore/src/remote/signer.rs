//! Signs through the session pool and a circuit breaker. Verifies every signature before it returns it.

use std::{
    io,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering},
    },
};

use exequatur_platform::clock::{Clock, RunningClock};
use exequatur_verify::jose::{Algorithm, KeyId, PublicKey};

use super::{
    breaker::Breaker,
    session::{Input, KeyReference, OpenSession},
    session_pool::{PoolSettings, SessionPool},
};
use crate::{Defect, KeyStoreHealth, Outage, SignError, SignFuture, Signer};

/// The state that all signers of a key store share.
pub(crate) struct SignerState {
    pub(super) pool: SessionPool,
    pub(crate) clock: Arc<dyn Clock>,
    pub(super) made: AtomicU64,
    pub(super) rejected: AtomicU64,
}

impl SignerState {
    /// Starts the workers.
    pub(crate) fn start(
        open: OpenSession,
        clock: Arc<dyn Clock>,
        settings: PoolSettings,
    ) -> io::Result<Arc<Self>> {
        // A pause of the whole machine is not time that a call spent in the device.
        let running = Arc::new(RunningClock::new(Arc::clone(&clock), settings.deadline / 4));
        let pool = SessionPool::start(open, running, settings)?;
        Ok(Arc::new(Self { pool, clock, made: AtomicU64::new(0), rejected: AtomicU64::new(0) }))
    }

    /// Returns the health of the key store. `available` is false if the breaker of a key is open.
    pub(crate) fn health(&self, available: bool) -> KeyStoreHealth {
        KeyStoreHealth {
            available,
            workers_hung: self.pool.workers_hung(),
            deadlines_passed: self.pool.deadlines_passed(),
            signatures_rejected: self.rejected.load(Ordering::Relaxed),
            signatures_made: self.made.load(Ordering::Relaxed),
            keys_in_making: 0,
        }
    }
}

/// The number of a device's signatures in a row that did not verify, with any key.
#[derive(Default)]
pub(crate) struct WrongSignatures(AtomicU32);

impl WrongSignatures {
    pub(crate) fn record(&self, is_valid: bool) {
        if is_valid {
            self.reset();
        } else {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    pub(crate) fn reset(&self) {
        self.0.store(0, Ordering::Relaxed);
    }

    pub(crate) fn count(&self) -> u32 {
        self.0.load(Ordering::Relaxed)
    }
}

/// A private key in a device, with the public key that was read when the key was found.
pub(crate) struct RemoteSigner {
    key: Arc<KeyReference>,
    key_id: KeyId,
    public_key: PublicKey,
    breaker: Breaker,
    exposure: OnceLock<&'static str>,
    was_rejected: AtomicBool,
    wrong_signatures: Arc<WrongSignatures>,
    machinery: Arc<SignerState>,
}

impl RemoteSigner {
    pub(crate) fn new(
        key: KeyReference,
        public_key: PublicKey,
        machinery: Arc<SignerState>,
    ) -> Self {
        let key_id = public_key.thumbprint();
        Self {
            key: Arc::new(key),
            key_id,
            public_key,
            breaker: Breaker::default(),
            exposure: OnceLock::new(),
            was_rejected: AtomicBool::new(false),
            wrong_signatures: Arc::default(),
            machinery,
        }
    }

    /// Returns a signer that tells its device whether its signatures verify.
    pub(crate) fn reporting_to(self, wrong_signatures: Arc<WrongSignatures>) -> Self {
        Self { wrong_signatures, ..self }
    }

    /// Returns the label, id and algorithm of the key.
    pub(crate) fn key(&self) -> &KeyReference {
        &self.key
    }

    /// Returns whether calls are allowed.
    pub(crate) fn is_available(&self) -> bool {
        self.breaker.is_closed() && self.exposure().is_none()
    }

    /// Ends all signing with the key, because this attribute lets it leave the device.
    pub(crate) fn mark_exposed(&self, attribute: &'static str) {
        self.exposure.get_or_init(|| attribute);
    }

    pub(crate) fn exposure(&self) -> Option<&'static str> {
        self.exposure.get().copied()
    }

    /// Returns whether the last signature of the device was that of another key.
    pub(crate) fn was_rejected(&self) -> bool {
        self.was_rejected.load(Ordering::Relaxed)
    }

    async fn sign_guarded(&self, message: &[u8]) -> Result<Vec<u8>, SignError> {
        let SignerState { pool, clock, made, .. } = &*self.machinery;
        if self.exposure().is_some() {
            return Err(SignError::Unusable(Defect::KeyExposed));
        }
        if !self.breaker.admits(clock.monotonic()) {
            return Err(SignError::Unavailable(Outage::BreakerOpen));
        }
        let input = Input::new(self.key.algorithm, message);
        let outcome = match pool.sign(Arc::clone(&self.key), input).await {
            Ok(signature) => {
                made.fetch_add(1, Ordering::Relaxed);
                self.verified(message, signature)
            }
            Err(error) => Err(error),
        };
        match outcome {
            Ok(_) => self.breaker.succeeded(),
            // Waiting is caused by load and not by the device, and a defect is not an outage.
            Err(SignError::Unavailable(Outage::Overloaded) | SignError::Unusable(_)) => {}
            Err(SignError::Unavailable(_) | SignError::Rejected) => {
                self.breaker.failed(clock.monotonic());
            }
        }
        outcome
    }

    fn verified(&self, message: &[u8], signature: Vec<u8>) -> Result<Vec<u8>, SignError> {
        let is_valid = self.public_key.verify(self.key.algorithm, message, &signature);
        self.was_rejected.store(!is_valid, Ordering::Relaxed);
        self.wrong_signatures.record(is_valid);
        if is_valid {
            return Ok(signature);
        }
        self.machinery.rejected.fetch_add(1, Ordering::Relaxed);
        tracing::error!(
            key = %self.key.label,
            kid = %self.key_id,
            "a signature does not verify and was discarded: the key store signs with another key"
        );
        Err(SignError::Rejected)
    }
}

impl Signer for RemoteSigner {
    fn key_id(&self) -> &KeyId {
        &self.key_id
    }

    fn algorithm(&self) -> Algorithm {
        self.key.algorithm
    }

    fn public_key(&self) -> &PublicKey {
        &self.public_key
    }

    fn sign<'a>(&'a self, message: &'a [u8]) -> SignFuture<'a> {
        Box::pin(self.sign_guarded(message))
    }

    fn is_overloaded(&self) -> bool {
        self.machinery.pool.is_overloaded()
    }
}
