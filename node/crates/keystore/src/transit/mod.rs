//! Keys in the Transit secrets engine of Vault or OpenBao.
//!
//! A region has a mount of its own. Each signing key is one Transit key, of which only version 1 signs,
//! because Transit cannot destroy a single version. Transit is no HSM: an administrator can make a key
//! exportable. This store can only notice that afterwards, and then signs nothing more with the key.

mod engine;
mod error;
mod key;
mod login;
mod servers;
mod session;
mod trial;

use std::{
    collections::{BTreeMap, BTreeSet},
    num::NonZeroU8,
    path::PathBuf,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use exequatur_core::{region::RegionId, time::UnixTime};
use exequatur_platform::{
    clock::Clock,
    entropy::{Entropy, draw},
    error_chain::with_causes,
    sync::lock,
};
use exequatur_verify::jose::{Algorithm, KeyId};

use self::{
    engine::Engine,
    key::{ATTRIBUTES, KeyInfo, key_type},
    session::TransitSession,
};
use crate::{
    Custody, HeldKey, Intervals, KeyStore, KeyStoreError, KeyStoreHealth, PROOF, Purpose,
    RemoteStore, Revision, Secret32, SecretWrapper, Signer,
    remote::{
        Input, KeyName, KeyReference, PoolSettings, RemoteSigner, SignerState, lag, throttling,
    },
};

pub use error::TransitError;
pub use login::AuthMethod;

/// The default number of requests for signatures at the same time. While they are on their way, the next
/// batch grows.
pub const CONNECTIONS_DEFAULT: NonZeroU8 = NonZeroU8::MIN.saturating_add(1);
/// The default for the maximum number of signatures in a request.
pub const BATCH_DEFAULT: NonZeroU8 = NonZeroU8::MIN.saturating_add(127);
/// The time between two checks. In an HSM, no attribute can become weaker. Here, that takes one request.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// The pause of a check for each key that it has read. A burst could exceed a quota, and Vault would then
/// refuse signatures too.
const CHECK_PAUSE: Duration = Duration::from_millis(250);
/// The name and the type of the key that wraps secrets.
const WRAPPING_KEY: &str = "wrapping";
const WRAPPING_TYPE: &str = "aes256-gcm96";

/// The location of a mount, and the connection settings.
#[derive(Clone, Debug)]
pub struct TransitConfig {
    /// The region that owns the keys.
    pub region: RegionId,
    /// The URLs of servers of one cluster, without a path.
    pub addresses: Vec<String>,
    /// The path of the mount, without a slash at its ends.
    pub mount: String,
    /// The namespace of the mount and of the auth method.
    pub namespace: Option<String>,
    /// The PEM file with the only CAs that are trusted, or `None` for those of the system.
    pub ca_file: Option<PathBuf>,
    /// The method of authenticating to Vault.
    pub auth: AuthMethod,
    /// The number of requests for signatures at the same time.
    pub connections: NonZeroU8,
    /// The maximum number of signatures in a request.
    pub batch: NonZeroU8,
    /// The maximum time of a request, and the maximum time that a signature waits for one.
    pub deadline: Duration,
}

/// A key store in a mount of Transit.
pub struct TransitKeyStore {
    config: TransitConfig,
    engine: Arc<Engine>,
    session: TransitSession,
    entropy: Arc<dyn Entropy>,
    signing: Arc<SignerState>,
    /// Every key that was returned to a caller, by name.
    known: Mutex<BTreeMap<String, (Purpose, Arc<RemoteSigner>)>>,
    /// Locked while keys are added to `known` or leave it, so that no key gets two signers.
    reading: Mutex<()>,
    /// The number of times that a listed key was not found. It is part of the revision, so that callers
    /// look again for a key that a server lacked for too long.
    misses: AtomicU64,
    /// The names of the signing keys that were soft-deleted when they were last read. No listing shows
    /// that state, so they are part of the revision.
    soft_deleted: Mutex<BTreeSet<String>>,
}

/// The keys of a purpose.
#[derive(Default)]
struct Reading {
    held: Vec<HeldKey>,
    /// The first key that cannot be trusted. A new one is left out of `held`, so it is never published. A
    /// known one stays and makes no valid signature, so that the node can still replace and destroy it.
    fault: Option<KeyStoreError>,
}

impl TransitKeyStore {
    /// Logs in, lists the mount and starts the workers. This function creates no keys.
    ///
    /// # Errors
    /// Vault is not available or refuses a request, or the mount has keys of another region.
    pub fn open(
        config: TransitConfig,
        entropy: Arc<dyn Entropy>,
        clock: Arc<dyn Clock>,
    ) -> Result<Self, KeyStoreError> {
        let engine = Arc::new(Engine::start(&config, Arc::clone(&clock))?);
        let mut names = engine.list()?.into_iter().filter_map(|text| KeyName::parse(&text));
        if let Some(other) = names.find(|name| name.region != config.region.as_str()) {
            return Err(KeyStoreError::Transit(TransitError::ForeignKeys {
                mount: config.mount,
                expected: config.region.to_string(),
                found: other.region,
            }));
        }
        let session = TransitSession { engine: Arc::clone(&engine), failures: Arc::default() };
        let settings = PoolSettings {
            workers: config.connections.get().into(),
            batch: Some(config.batch),
            deadline: config.deadline,
        };
        let shared = session.clone();
        let signing =
            SignerState::start(Box::new(move || Box::new(shared.clone())), clock, settings)
                .map_err(|error| TransitError::Setup(error.to_string()))?;
        Ok(Self {
            config,
            engine,
            session,
            entropy,
            signing,
            known: Mutex::default(),
            reading: Mutex::default(),
            misses: AtomicU64::new(0),
            soft_deleted: Mutex::default(),
        })
    }

    /// Reads the keys of a purpose that are `listed` or known. Callers record a key that is no longer held
    /// as destroyed, so a listing that lacks a known key does not suffice.
    fn read(&self, purpose: Purpose, listed: &[String]) -> Result<Reading, KeyStoreError> {
        let _reading = lock(&self.reading);
        let mut reading = Reading::default();
        let mut found = Vec::new();
        let names: BTreeSet<_> = lock(&self.known).keys().chain(listed).cloned().collect();
        let names = names.iter().filter_map(|text| KeyName::parse(text));
        for name in names
            .filter(|name| name.purpose == purpose && name.region == self.config.region.as_str())
        {
            let is_listed = listed.contains(&name.text);
            let read = if is_listed { Engine::read_expected } else { Engine::read };
            let Some(info) = read(&self.engine, &name.text)? else {
                self.misses.fetch_add(is_listed.into(), Ordering::Relaxed);
                continue;
            };
            self.note_soft_deletion(&name.text, info.soft_deleted);
            if info.soft_deleted {
                // `init` would replace an identity key that is left out.
                if purpose == Purpose::Identity {
                    return Err(self.soft_deletion(&name.text));
                }
                continue;
            }
            let known = lock(&self.known).get(&name.text).map(|(_, signer)| Arc::clone(signer));
            let signer =
                match known.map_or_else(|| self.prove(&name.text, name.algorithm, &info), Ok) {
                    // `init` would replace an identity key that is left out.
                    Err(
                        refusal @ (KeyStoreError::NotItself { .. }
                        | KeyStoreError::Transit(TransitError::Exposed { .. })),
                    ) if purpose != Purpose::Identity => {
                        reading.fault.get_or_insert(refusal);
                        continue;
                    }
                    // Another node has destroyed the key since it was read.
                    Err(KeyStoreError::Transit(error))
                        if error.is_unknown_key() && purpose != Purpose::Identity =>
                    {
                        self.misses.fetch_add(1, Ordering::Relaxed);
                        continue;
                    }
                    signer => signer?,
                };
            if let Some(attribute) = info.exposure() {
                signer.mark_exposed(attribute);
            }
            // An administrator can delete a key and create another one with the same name.
            let is_replaced = info.public_key(name.algorithm).as_ref() != Some(signer.public_key());
            reading.fault = reading.fault.or_else(|| self.fault(purpose, &signer, is_replaced));
            lock(&self.known).insert(name.text.clone(), (purpose, Arc::clone(&signer)));
            reading.held.push(HeldKey { signer, made_at: name.made_at });
            found.push(name.text);
        }
        let mut known = lock(&self.known);
        if found.is_empty() && !purpose.is_optional() {
            let lost = known.iter().find(|(_, (of, _))| *of == purpose);
            reading.fault = reading.fault.or(lost.map(|(name, _)| {
                let is_soft = lock(&self.soft_deleted).contains(name);
                if is_soft { self.soft_deletion(name) } else { self.absent(name) }
            }));
        } else {
            known.retain(|name, (of, _)| *of != purpose || found.contains(name));
        }
        HeldKey::sort(&mut reading.held);
        Ok(reading)
    }

    /// Remembers whether a key is soft-deleted, and logs when it becomes so.
    fn note_soft_deletion(&self, name: &str, is_soft_deleted: bool) {
        let mut names = lock(&self.soft_deleted);
        if !is_soft_deleted {
            names.remove(name);
        } else if names.insert(name.to_owned()) {
            tracing::warn!(error = %self.soft_deletion(name), "a key counts as lost");
        }
    }

    fn soft_deletion(&self, name: &str) -> KeyStoreError {
        let key = self.path(name);
        let rotating = KeyName::parse(name).filter(|name| name.purpose != Purpose::Identity);
        let rotate = rotating.map(|name| format!(", or `exequatur keys rotate {}`", name.purpose));
        let remedy = format!(
            "run `bao write -force {key}/soft-delete-restore`{}",
            rotate.unwrap_or_default()
        );
        TransitError::SoftDeleted { key, remedy }.into()
    }

    /// Returns the signer of a key that cannot leave Vault, and whose public key verifies its signature.
    fn prove(
        &self,
        name: &str,
        algorithm: Algorithm,
        info: &KeyInfo,
    ) -> Result<Arc<RemoteSigner>, KeyStoreError> {
        let invalid = |detail| KeyStoreError::NotItself { key: self.path(name), detail };
        let unreadable = || invalid("it has no version 1 of the type in its name");
        let public = info.public_key(algorithm).ok_or_else(unreadable)?;
        let kid = public.thumbprint();
        if let Some(attribute) = info.exposure() {
            let purpose = KeyName::parse(name).map(|name| name.purpose);
            let remedy =
                format!("delete it in Vault. If the region has used it, {}", remedy(purpose, &kid));
            return Err(TransitError::Exposed { key: self.path(name), attribute, remedy }.into());
        }
        let key = KeyReference::new(name, &public, algorithm).ok_or_else(unreadable)?;
        let input = Input::new(algorithm, PROOF);
        let proof = lag::repeat(
            || self.engine.sign_patiently(&key, &input),
            |signed| signed.as_ref().is_err_and(TransitError::is_unknown_key),
        )?;
        if !proof.is_some_and(|proof| public.verify(algorithm, PROOF, &proof)) {
            return Err(invalid("its public key does not verify its signature"));
        }
        Ok(Arc::new(RemoteSigner::new(key, public, Arc::clone(&self.signing))))
    }

    /// Creates a key, and reads it back.
    fn generate(
        &self,
        name: &str,
        algorithm: Algorithm,
    ) -> Result<Arc<RemoteSigner>, KeyStoreError> {
        self.engine.create(name, key_type(algorithm))?;
        let info = self.engine.read_expected(name)?.ok_or_else(|| self.absent(name))?;
        self.prove(name, algorithm, &info)
    }

    /// Deletes a key whose creation has failed, and returns the error to report. Nodes would
    /// otherwise publish a key whose creation was reported as failed.
    fn take_back(&self, name: &str, cause: KeyStoreError) -> KeyStoreError {
        let Err(deletion) = self.engine.delete(name) else { return cause };
        KeyStoreError::Transit(TransitError::KeyRemains {
            key: self.path(name),
            cause: with_causes(&cause),
            deletion: with_causes(&deletion),
        })
    }

    /// Reads the wrapping key, which should exist. One that could leave Vault is an error. So is one
    /// that can be restored, because callers treat `None` as the loss of the secrets.
    fn wrapping_key(&self) -> Result<Option<KeyInfo>, KeyStoreError> {
        let Some(info) = self.engine.read_expected(WRAPPING_KEY)? else { return Ok(None) };
        if info.soft_deleted {
            return Err(self.soft_deletion(WRAPPING_KEY));
        }
        let key = self.path(WRAPPING_KEY);
        if let Some(attribute) = info.exposure() {
            let remedy = "if you have a backup, delete the key and run `exequatur recover FILE --shares \
                          FIRST SECOND`. Otherwise restore an earlier snapshot of Vault";
            return Err(TransitError::Exposed { key, attribute, remedy: remedy.to_owned() }.into());
        }
        if info.key_type != WRAPPING_TYPE {
            return Err(KeyStoreError::NotItself { key, detail: "its type is not aes256-gcm96" });
        }
        Ok(Some(info))
    }

    fn fault(
        &self,
        purpose: Purpose,
        signer: &RemoteSigner,
        is_replaced: bool,
    ) -> Option<KeyStoreError> {
        let key = self.path(&signer.key().label);
        let remedy = remedy(Some(purpose), signer.key_id());
        match signer.exposure() {
            Some(attribute) => Some(TransitError::Exposed { key, attribute, remedy }.into()),
            None => is_replaced.then(|| TransitError::Replaced { key, remedy }.into()),
        }
    }

    fn absent(&self, key: &str) -> KeyStoreError {
        KeyStoreError::KeyAbsent {
            key: key.to_owned(),
            place: format!("the mount `{}`", self.config.mount),
        }
    }

    fn path(&self, name: &str) -> String {
        format!("{}/keys/{name}", self.config.mount)
    }

    fn known_name(&self, key: &KeyId) -> Option<String> {
        lock(&self.known)
            .iter()
            .find(|(_, (_, signer))| signer.key_id() == key)
            .map(|(name, _)| name.clone())
    }
}

impl KeyStore for TransitKeyStore {
    fn held(&self, purpose: Purpose) -> Result<Vec<HeldKey>, KeyStoreError> {
        Ok(self.read(purpose, &self.engine.list()?)?.held)
    }

    fn revision(&self) -> Result<Option<Revision>, KeyStoreError> {
        let mut parts: Vec<_> = self.engine.list()?.into_iter().map(String::into_bytes).collect();
        // A key that stops signing may have been soft-deleted.
        parts.extend(self.failing().iter().map(|signer| signer.key_id().to_string().into_bytes()));
        parts.extend(lock(&self.soft_deleted).iter().map(|name| name.clone().into_bytes()));
        parts.push(self.misses.load(Ordering::Relaxed).to_be_bytes().to_vec());
        Ok(Some(Revision(parts)))
    }

    fn create(
        &self,
        purpose: Purpose,
        algorithm: Algorithm,
        now: UnixTime,
    ) -> Result<Arc<dyn Signer>, KeyStoreError> {
        let made_at = HeldKey::next_creation_time(&self.held(purpose)?, now);
        let random = u32::from_be_bytes(draw(&*self.entropy)?);
        let name = KeyName::new(self.config.region.as_str(), purpose, algorithm, made_at, random);
        let _reading = lock(&self.reading);
        let signer = self
            .generate(&name.text, algorithm)
            .map_err(|cause| self.take_back(&name.text, cause))?;
        lock(&self.known).insert(name.text, (purpose, Arc::clone(&signer)));
        Ok(signer)
    }

    fn destroy(&self, key: &KeyId) -> Result<(), KeyStoreError> {
        if self.known_name(key).is_none() {
            let listed = self.engine.list()?;
            Purpose::ALL
                .into_iter()
                .try_for_each(|purpose| self.read(purpose, &listed).map(drop))?;
        }
        let _reading = lock(&self.reading);
        let name = self.known_name(key).ok_or_else(|| self.absent(key.as_str()))?;
        self.engine.delete(&name)?;
        lock(&self.known).remove(&name);
        Ok(())
    }

    fn check(&self) -> Result<(), KeyStoreError> {
        // One fault must not hide that a key of another purpose is exposed.
        let mut first = None;
        let listed = self.engine.list()?;
        for purpose in Purpose::ALL {
            let fault = match self.read(purpose, &listed) {
                Err(error) if error.is_throttled() => return Err(first.unwrap_or(error)),
                Err(
                    error @ KeyStoreError::Transit(
                        TransitError::Unavailable(_) | TransitError::Untrusted(_),
                    ),
                ) => {
                    return Err(error);
                }
                Err(error) => Some(error),
                Ok(reading) => {
                    reading.held.iter().for_each(|_| throttling::pause(CHECK_PAUSE));
                    reading.fault
                }
            };
            first = first.or(fault);
        }
        first.map_or(Ok(()), Err)
    }

    fn health(&self) -> KeyStoreHealth {
        // A request ends at its deadline, so no thread stays stuck.
        KeyStoreHealth { workers_hung: 0, ..self.signing.health(self.failing().is_empty()) }
    }

    fn custody(&self) -> Custody {
        let TransitConfig { addresses, mount, namespace, .. } = &self.config;
        let namespace = namespace.as_ref().map(|name| format!("{name}/")).unwrap_or_default();
        let kept_in = format!("Transit mount `{namespace}{mount}` of {}", addresses.join(", "));
        Custody { kept_in, attributes: &ATTRIBUTES }
    }

    fn wrapper(&self) -> &dyn SecretWrapper {
        self
    }

    fn remote(&self) -> Option<&dyn RemoteStore> {
        Some(self)
    }
}

impl RemoteStore for TransitKeyStore {
    fn failing(&self) -> Vec<Arc<dyn Signer>> {
        let known = lock(&self.known);
        let failing = known.values().filter(|(_, signer)| !signer.is_available());
        failing.map(|(_, signer)| Arc::clone(signer) as Arc<dyn Signer>).collect()
    }

    fn failure(&self) -> Option<String> {
        let known = lock(&self.known);
        let (name, (purpose, signer)) =
            known.iter().find(|(_, (_, signer))| !signer.is_available())?;
        let fault =
            || self.fault(*purpose, signer, signer.was_rejected()).map(|fault| fault.to_string());
        self.session.failures.get(name).or_else(fault)
    }

    fn retry_login(&self) {
        self.engine.retry_login();
    }

    fn pace(&self) -> Intervals {
        Intervals { check: CHECK_INTERVAL, ..Intervals::DEFAULT }
    }
}

impl SecretWrapper for TransitKeyStore {
    fn wrap_secret(&self, secret: &Secret32) -> Result<Vec<u8>, KeyStoreError> {
        if self.engine.read(WRAPPING_KEY)?.is_none() {
            self.engine.create(WRAPPING_KEY, WRAPPING_TYPE)?;
        }
        // If the first answer came from a server that lags, the key is not new and needs the check.
        if self.wrapping_key()?.is_none() {
            return Err(self.absent(WRAPPING_KEY));
        }
        Ok(self.engine.encrypt(WRAPPING_KEY, secret)?.into_bytes())
    }

    fn unwrap_secret(&self, wrapped: &[u8]) -> Result<Option<Secret32>, KeyStoreError> {
        let Ok(text) = str::from_utf8(wrapped) else { return Ok(None) };
        // Vault's refusal is the same for a version that is trimmed, and so lost, as for one that a setting
        // only forbids.
        if self.wrapping_key()?.is_none_or(|key| key.has_trimmed(text)) {
            return Ok(None);
        }
        Ok(self.engine.decrypt(WRAPPING_KEY, text)?)
    }
}

/// Returns the next step for a key that can no longer be trusted.
fn remedy(purpose: Option<Purpose>, kid: &KeyId) -> String {
    if purpose == Some(Purpose::Identity) {
        return "move the region to a new mount with `exequatur recover FILE --shares \
                FIRST SECOND`"
            .to_owned();
    }
    format!("run `exequatur keys revoke -- {kid}`")
}
