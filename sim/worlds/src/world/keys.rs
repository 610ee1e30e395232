//! The key store of a simulated region: ES256 keys that are derived from the world's seed, in a
//! device that may fail.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use aws_lc_rs::{
    rand::SystemRandom,
    signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _},
};
use exequatur_core::{region::RegionNumber, time::UnixTime};
use exequatur_issuance::secrets::SECRETS;
use exequatur_keystore::{
    Custody, DEADLINE_DEFAULT, Defect, HeldKey, KeyStore, KeyStoreError, KeyStoreHealth, Outage,
    Purpose, Records, RemoteStore, Revision, Secret32, SecretWrapper, Secrets, SignError,
    SignFuture, Signer,
};
use exequatur_verify::jose::{Algorithm, KeyId, PublicKey, sha256};

use super::{lock, time};

/// The bytes before and after the 32 bytes of a private key on P-256 (RFC 5915 section 3): version
/// and length, and the name of the curve.
const PREFIX: [u8; 7] = [0x30, 0x31, 0x02, 0x01, 0x01, 0x04, 0x20];
const CURVE: [u8; 12] = [0xa0, 0x0a, 0x06, 0x08, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x03, 0x01, 0x07];

/// The age of the keys at the start of a world. They are older than the federation.
const KEY_AGE: Duration = Duration::from_secs(600);

/// The key store of one region.
pub(crate) struct Keys {
    seed: u64,
    region: RegionNumber,
    device: Arc<Device>,
    /// `true` if the device is an HSM that also stores records.
    is_hsm: bool,
    /// The secrets that nodes get. After a loss, only a backup brings them back.
    stored: Mutex<Option<Secrets>>,
}

/// The device that contains the keys.
#[derive(Debug)]
pub(crate) struct Device {
    fails: AtomicBool,
    hangs: AtomicBool,
    is_lost: AtomicBool,
    made: Mutex<Vec<CreatedKey>>,
    records: Mutex<BTreeMap<String, Vec<u8>>>,
}

/// The keys that a key store had at some time.
pub(crate) struct KeyStoreCopy(Vec<CreatedKey>);

/// A key that was created.
#[derive(Clone, Copy, Debug)]
struct CreatedKey {
    purpose: Purpose,
    /// The number of keys of this purpose that were created before.
    number: usize,
    at: UnixTime,
    destroyed: bool,
}

/// Returns the keys that `init` creates if no service requests a particular algorithm, including spare keys.
/// Each is a purpose with the number of earlier keys for it.
fn initial_keys() -> impl Iterator<Item = (Purpose, usize)> {
    let purposes = Purpose::ALL
        .into_iter()
        .filter(|of| !of.is_optional() && *of != Purpose::AccessTokenDelegated);
    purposes.flat_map(|purpose| {
        (0..=usize::from(purpose.has_spare())).map(move |number| (purpose, number))
    })
}

impl Default for Device {
    /// Returns a device with the [`initial_keys`].
    fn default() -> Self {
        let at = UnixTime::from_seconds((time::EPOCH - KEY_AGE).as_secs());
        let made = initial_keys().map(|(purpose, number)| CreatedKey {
            purpose,
            number,
            at,
            destroyed: false,
        });
        Self {
            fails: AtomicBool::default(),
            hangs: AtomicBool::default(),
            is_lost: AtomicBool::default(),
            made: Mutex::new(made.collect()),
            records: Mutex::default(),
        }
    }
}

impl Device {
    fn created_keys(&self) -> MutexGuard<'_, Vec<CreatedKey>> {
        lock(&self.made)
    }

    /// Makes the device fail, or work again.
    pub(crate) fn set_failing(&self, fails: bool) {
        self.fails.store(fails, Ordering::Relaxed);
    }

    /// Lets the device answer no call, or answer again.
    pub(crate) fn set_hanging(&self, hangs: bool) {
        self.hangs.store(hangs, Ordering::Relaxed);
    }

    fn signs(&self) -> bool {
        !self.fails.load(Ordering::Relaxed) && !self.is_lost.load(Ordering::Relaxed)
    }

    /// Returns an error if the device does not answer.
    fn answers(&self) -> Result<(), KeyStoreError> {
        if self.hangs.load(Ordering::Relaxed) {
            return Err(KeyStoreError::Unavailable { detail: "no answer".to_owned() });
        }
        Ok(())
    }
}

impl Records for Device {
    fn slot(&self) -> &str {
        "simulated"
    }

    fn read(&self, label: &str) -> Result<Vec<Vec<u8>>, KeyStoreError> {
        self.answers()?;
        Ok(lock(&self.records).get(label).cloned().into_iter().collect())
    }

    fn write(&self, label: &str, bytes: &[u8]) -> Result<(), KeyStoreError> {
        self.answers()?;
        lock(&self.records).insert(label.to_owned(), bytes.to_vec());
        Ok(())
    }
}

impl Keys {
    pub(crate) fn new(seed: u64, region: RegionNumber, is_hsm: bool) -> Self {
        let keys = Self { seed, region, device: Arc::default(), is_hsm, stored: Mutex::default() };
        keys.store_secrets(Some(keys.secrets()));
        keys
    }

    /// Lets the device sign no more, until it is replaced.
    pub(crate) fn lose(&self) {
        self.device.is_lost.store(true, Ordering::Relaxed);
    }

    /// Puts an empty device in its place, which opens no secrets. Its keys will differ from all earlier ones.
    pub(crate) fn replace(&self) {
        self.device.created_keys().iter_mut().for_each(|made| made.destroyed = true);
        lock(&self.device.records).clear();
        self.device.is_lost.store(false, Ordering::Relaxed);
        self.store_secrets(None);
    }

    pub(crate) fn copy(&self) -> KeyStoreCopy {
        KeyStoreCopy(self.device.created_keys().clone())
    }

    /// Replaces all keys by those of a copy. Returns the ids of those that had been destroyed.
    pub(crate) fn restore(&self, copy: &KeyStoreCopy) -> Vec<String> {
        let mut returned = Vec::new();
        for (place, made) in self.device.created_keys().iter_mut().enumerate() {
            let is_in_copy = copy.0.get(place).is_some_and(|then| !then.destroyed);
            if is_in_copy && made.destroyed {
                returned
                    .extend(self.signer(made).map(|signer| signer.key_id().as_str().to_owned()));
            }
            made.destroyed = !is_in_copy;
        }
        returned
    }

    /// Returns every key of a purpose that the store has created, as someone who has copied them all would have.
    pub(crate) fn ever_made(&self, purpose: Purpose) -> Vec<Arc<dyn Signer>> {
        let all = self.device.created_keys();
        all.iter()
            .filter(|made| made.purpose == purpose)
            .filter_map(|made| self.signer(made).ok())
            .collect()
    }

    /// Returns the purpose and the time of creation of a key, if this store has ever had it.
    pub(crate) fn origin_of(&self, kid: &str) -> Option<(Purpose, UnixTime)> {
        let is_named =
            |made: &&CreatedKey| self.signer(made).is_ok_and(|key| key.key_id().as_str() == kid);
        self.device.created_keys().iter().find(is_named).map(|made| (made.purpose, made.at))
    }

    /// Creates those of the [`initial_keys`] that the device lacks.
    pub(crate) fn create_missing(&self, now: UnixTime) -> Result<(), KeyStoreError> {
        for (purpose, earlier) in initial_keys() {
            if self.held(purpose)?.len() <= earlier {
                self.create(purpose, Algorithm::Es256, now)?;
            }
        }
        Ok(())
    }

    /// Returns the secrets that a node or a command finds.
    pub(crate) fn stored_secrets(&self) -> Option<Secrets> {
        lock(&self.stored).clone()
    }

    pub(crate) fn store_secrets(&self, secrets: Option<Secrets>) {
        *lock(&self.stored) = secrets;
    }

    pub(crate) fn device(&self) -> &Device {
        &self.device
    }

    /// Returns the secrets with which the region was founded, also if it has lost them.
    pub(crate) fn secrets(&self) -> Secrets {
        let mut secrets = Secrets::default();
        for name in SECRETS {
            let label = format!("{name} of region {}", self.region);
            secrets.add(name, Secret32::from_bytes(self.bytes(&label)));
        }
        secrets
    }

    fn bytes(&self, label: &str) -> [u8; 32] {
        sha256(format!("{} {label}", self.seed).as_bytes())
    }

    fn signer(&self, made: &CreatedKey) -> Result<Arc<dyn Signer>, KeyStoreError> {
        let CreatedKey { purpose, number, .. } = made;
        let key = format!("{purpose} {number} of region {}", self.region);
        let der = [&PREFIX[..], &self.bytes(&key), &CURVE].concat();
        let absent = KeyStoreError::KeyAbsent { key, place: "the simulated device".to_owned() };
        let pair = EcdsaKeyPair::from_private_key_der(&ECDSA_P256_SHA256_FIXED_SIGNING, &der);
        let Ok(pair) = pair else { return Err(absent) };
        let Ok(public) = PublicKey::p256_from_point(pair.public_key().as_ref()) else {
            return Err(absent);
        };
        let id = public.thumbprint();
        let device = Arc::clone(&self.device);
        Ok(Arc::new(SimulatedSigner { pair, public, id, device }))
    }
}

impl KeyStore for Keys {
    fn held(&self, purpose: Purpose) -> Result<Vec<HeldKey>, KeyStoreError> {
        let made = self.device.created_keys();
        let there = made.iter().filter(|made| made.purpose == purpose && !made.destroyed);
        there.map(|made| Ok(HeldKey { signer: self.signer(made)?, made_at: made.at })).collect()
    }

    fn revision(&self) -> Result<Option<Revision>, KeyStoreError> {
        Ok(None)
    }

    fn create(
        &self,
        purpose: Purpose,
        _: Algorithm,
        now: UnixTime,
    ) -> Result<Arc<dyn Signer>, KeyStoreError> {
        let mut all = self.device.created_keys();
        let number = all.iter().filter(|made| made.purpose == purpose).count();
        let made = CreatedKey { purpose, number, at: now, destroyed: false };
        all.push(made);
        self.signer(&made)
    }

    fn destroy(&self, key: &KeyId) -> Result<(), KeyStoreError> {
        for made in self.device.created_keys().iter_mut() {
            made.destroyed |= self.signer(made)?.key_id() == key;
        }
        Ok(())
    }

    fn wrapper(&self) -> &dyn SecretWrapper {
        self
    }

    fn check(&self) -> Result<(), KeyStoreError> {
        Ok(())
    }

    fn health(&self) -> KeyStoreHealth {
        KeyStoreHealth { available: self.device.signs(), ..KeyStoreHealth::default() }
    }

    fn custody(&self) -> Custody {
        Custody { kept_in: "the world's memory".to_owned(), attributes: &[] }
    }

    fn remote(&self) -> Option<&dyn RemoteStore> {
        Some(self)
    }
}

impl RemoteStore for Keys {
    fn failing(&self) -> Vec<Arc<dyn Signer>> {
        Vec::new()
    }

    fn failure(&self) -> Option<String> {
        None
    }

    fn records(&self) -> Option<Arc<dyn Records>> {
        self.is_hsm.then(|| -> Arc<dyn Records> { Arc::<Device>::clone(&self.device) })
    }
}

impl SecretWrapper for Keys {
    fn wrap_secret(&self, _: &Secret32) -> Result<Vec<u8>, KeyStoreError> {
        Err(KeyStoreError::Unavailable { detail: "a world stores no secrets".to_owned() })
    }

    fn unwrap_secret(&self, _: &[u8]) -> Result<Option<Secret32>, KeyStoreError> {
        Ok(None)
    }
}

struct SimulatedSigner {
    pair: EcdsaKeyPair,
    public: PublicKey,
    id: KeyId,
    device: Arc<Device>,
}

impl Signer for SimulatedSigner {
    fn key_id(&self) -> &KeyId {
        &self.id
    }

    fn algorithm(&self) -> Algorithm {
        Algorithm::Es256
    }

    fn public_key(&self) -> &PublicKey {
        &self.public
    }

    fn sign<'a>(&'a self, message: &'a [u8]) -> SignFuture<'a> {
        Box::pin(async move {
            if !self.device.signs() {
                return Err(SignError::Unavailable(Outage::DeviceFailed));
            }
            if self.device.hangs.load(Ordering::Relaxed) {
                tokio::time::sleep(DEADLINE_DEFAULT).await;
                return Err(SignError::Unavailable(Outage::DeadlinePassed));
            }
            // Signatures differ between runs, but nothing depends on their bytes.
            let signature = self.pair.sign(&SystemRandom::new(), message);
            let signature = signature.map_err(|_| SignError::Unusable(Defect::MechanismRefused))?;
            Ok(signature.as_ref().to_vec())
        })
    }
}
