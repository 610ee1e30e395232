//! The key store for production: keys in an HSM, accessed through PKCS#11 (OASIS PKCS#11 2.40).
//!
//! A missing key, a key that could leave the device, a missing slot or a wrong PIN prevents the
//! start, and the error names the label. The node never uses a software key instead. If the device
//! fails while the node runs, signing fails until the device is available again. The terms of
//! PKCS#11 (slot, session, mechanism, object, PIN) and the `cryptoki` crate are used only in this
//! folder and in `exequatur-pkcs11-calls`.

mod context;
pub(crate) mod device;
mod inspect;
mod keys;
mod libraries;
mod login;
mod mechanisms;
mod open_error;
mod probe;
mod records;
mod return_code;
mod revision;
mod signer;
mod slot;
mod speed;
mod store_key;
mod trial;
mod wrapper;

use std::{
    num::NonZeroU8,
    path::PathBuf,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use cryptoki::object::{Attribute, ObjectClass};
use exequatur_core::{region::RegionId, slot::SlotName, time::UnixTime};
use exequatur_platform::{clock::Clock, entropy::Entropy, sync::lock};
use exequatur_verify::jose::{Algorithm, KeyId, PublicKey, from_base64url};

use self::{
    context::{Access, EnteredSession, Module},
    device::{DeviceError, Failures},
    keys::FoundKey,
    records::SlotRecords,
    signer::SlotDevice,
    slot::OpenSlot,
};
use super::{
    Custody, HeldKey, KeyStore, KeyStoreError, KeyStoreHealth, PROOF, Purpose, Records,
    RemoteStore, Revision, SecretWrapper, Signer,
    remote::{Input, KeyReference, PoolSettings, RemoteSigner, SignerState},
};

pub use exequatur_pkcs11_calls::exit_without_handlers;
pub(super) use inspect::{check_reachable, mechanisms_checked};
pub use open_error::{PinRefusal, Pkcs11OpenError};
pub use probe::{ProbeStep, probe};
pub(super) use trial::{Trial, TrialKey};

/// The default number of sessions. A fast device needs four to be busy with one node. With SoftHSM,
/// more threads than cores are not faster.
pub const SESSIONS_DEFAULT: NonZeroU8 = NonZeroU8::MIN.saturating_add(3);

/// The number of attempts to read keys. A read takes many calls, and fails if another machine destroys
/// a key between two of them. A fault of the device or of a key fails every attempt.
const READ_ATTEMPTS: usize = 3;

/// The location and settings of the HSM.
#[derive(Clone, Debug)]
pub struct Pkcs11Config {
    /// The region that owns the keys.
    pub region: RegionId,
    /// The PKCS#11 library.
    pub module: PathBuf,
    /// The slot.
    pub slot: SlotName,
    /// The file with the PIN, readable by its owner only.
    pub pin_file: PathBuf,
    /// The number of sessions, and thus of concurrent calls.
    pub sessions: NonZeroU8,
    /// True if each session signs with its own copies of the keys.
    pub session_copies: bool,
    /// The maximum time of a call in the device, and the maximum time that it waits for a session.
    pub deadline: Duration,
}

/// A key store in a slot of an HSM.
pub struct Pkcs11KeyStore {
    slot: Arc<OpenSlot>,
    library: PathBuf,
    region: RegionId,
    entropy: Arc<dyn Entropy>,
    machinery: Arc<SignerState>,
    /// The signer of every key that was returned to a caller.
    signers: Mutex<Vec<Arc<RemoteSigner>>>,
    failures: Failures,
    keys_in_making: AtomicUsize,
}

impl Pkcs11KeyStore {
    /// Loads the library, finds the slot, logs in and starts the workers. This function creates no
    /// keys.
    pub fn open(
        config: Pkcs11Config,
        entropy: Arc<dyn Entropy>,
        clock: Arc<dyn Clock>,
    ) -> Result<Self, Pkcs11OpenError> {
        let module = Module::load(&config.module)?;
        let slot = OpenSlot::find(module, &config.slot, &config.pin_file, Arc::clone(&clock))?;
        slot.log_in(&config.pin_file)?;
        let slot = Arc::new(slot);
        refuse_foreign_keys(&slot, &config.region)?;
        let settings = PoolSettings {
            workers: usize::from(config.sessions.get()),
            batch: None,
            deadline: config.deadline,
        };
        let device =
            Arc::new(SlotDevice { slot: Arc::clone(&slot), copies: config.session_copies });
        let failures = Failures::default();
        let sessions = device::sessions(device, Arc::clone(&failures));
        let machinery =
            SignerState::start(sessions, clock, settings).map_err(Pkcs11OpenError::Thread)?;
        Ok(Self {
            slot,
            library: config.module,
            region: config.region,
            entropy,
            machinery,
            signers: Mutex::default(),
            failures,
            keys_in_making: AtomicUsize::new(0),
        })
    }

    fn family(&self, purpose: Purpose) -> String {
        keys::family(&self.region, purpose)
    }

    /// Runs `act` in its own session. Errors name the key with this label.
    fn in_session<T>(
        &self,
        label: &str,
        access: Access,
        act: impl FnOnce(&EnteredSession<'_>) -> Result<T, KeyStoreError>,
    ) -> Result<T, KeyStoreError> {
        let concerning = |error: DeviceError| error.into_key_store_error(label, self.slot.label());
        let session = self.slot.session(access).map_err(concerning)?;
        match act(&session.enter().map_err(concerning)?) {
            Err(KeyStoreError::Unavailable { detail }) => {
                Err(KeyStoreError::Unavailable { detail: self.slot.explained(detail) })
            }
            outcome => outcome,
        }
    }

    /// Runs `read` like [`Self::in_session`], and repeats it in a new session after a failure.
    fn read<T>(
        &self,
        label: &str,
        read: impl Fn(&EnteredSession<'_>) -> Result<T, KeyStoreError>,
    ) -> Result<T, KeyStoreError> {
        let attempt = || self.in_session(label, Access::Read, &read);
        match (1..READ_ATTEMPTS).fold(attempt(), |outcome, _| outcome.or_else(|_| attempt())) {
            Err(KeyStoreError::Unavailable { detail }) if self.slot.is_overload(&detail) => {
                Err(KeyStoreError::Busy { detail })
            }
            outcome => outcome,
        }
    }

    /// Checks a key that was returned to a caller.
    fn check_key(
        &self,
        session: &EnteredSession<'_>,
        key: &KeyReference,
    ) -> Result<(), KeyStoreError> {
        if let Some(public) = keys::reread(session, self.slot.label(), key)? {
            return self.prove(session, key, &public);
        }
        // The signer is removed if another node has destroyed the key, and stays if the slot is lost.
        self.held_in(session, keys::label_family(&key.label))?;
        if self.known(&key.id).is_none() {
            return Ok(());
        }
        Err(DeviceError::KeyAbsent.into_key_store_error(&key.label, self.slot.label()))
    }

    /// Returns whether the last key of a family was destroyed on purpose. Nodes do that only for an
    /// [optional](Purpose::is_optional) purpose, and the slot then still shows the region's other keys.
    fn has_ended(&self, session: &EnteredSession<'_>, family: &str) -> Result<bool, KeyStoreError> {
        let prefix = format!("{family} ");
        let is_optional =
            Purpose::ALL.into_iter().any(|of| of.is_optional() && self.family(of) == family);
        if !is_optional
            || !lock(&self.signers).iter().any(|known| known.key().label.starts_with(&prefix))
        {
            return Ok(false);
        }
        Ok(!keys::find(session, self.slot.label(), &self.family(Purpose::AccessToken))?.is_empty())
    }

    /// Returns each signer with the error of its last signature. A destroyed key is left out: it is no
    /// fault of the key store, and the next read of its family removes the signer.
    fn last_outcomes(&self) -> Vec<(Arc<RemoteSigner>, Option<DeviceError>)> {
        let signers = lock(&self.signers).clone();
        let failures = lock(&self.failures);
        let outcomes = signers.into_iter().map(|signer| {
            let failure = failures.get(&signer.key().id).cloned();
            (signer, failure)
        });
        outcomes.filter(|(_, failure)| *failure != Some(DeviceError::KeyDestroyed)).collect()
    }

    /// Checks with a signature that the private and the public key match.
    fn prove(
        &self,
        session: &EnteredSession<'_>,
        key: &KeyReference,
        public: &PublicKey,
    ) -> Result<(), KeyStoreError> {
        let label = &key.label;
        let algorithm = key.algorithm;
        let concerning = |error: DeviceError| error.into_key_store_error(label, self.slot.label());
        let handle = keys::find_again(session, key).map_err(concerning)?;
        let input = Input::new(algorithm, PROOF);
        let proof = mechanisms::sign(session, handle, algorithm, &input).map_err(concerning)?;
        let is_valid = public.verify(algorithm, PROOF, &proof);
        self.slot.wrong_signatures.record(is_valid);
        if is_valid {
            return Ok(());
        }
        let detail = "its public key does not verify its signature";
        Err(KeyStoreError::NotItself { key: label.clone(), detail })
    }

    /// Returns the keys of a family in the slot. Removes the signers of missing keys, because these
    /// keys were destroyed. If no key of the family is found, the slot may be unavailable for a
    /// moment, so all signers are kept, unless the family [has ended](Self::has_ended).
    fn held_in(
        &self,
        session: &EnteredSession<'_>,
        family: &str,
    ) -> Result<Vec<HeldKey>, KeyStoreError> {
        let found = keys::find(session, self.slot.label(), family)?;
        if !found.is_empty() || self.has_ended(session, family)? {
            lock(&self.signers).retain(|known| {
                let of_family = known.key().label.starts_with(&format!("{family} "));
                !of_family || found.iter().any(|found| found.key.id == known.key().id)
            });
        }
        let held = found.into_iter().map(|found| self.held_key(session, found));
        let mut held = held.collect::<Result<Vec<_>, _>>()?;
        HeldKey::sort(&mut held);
        Ok(held)
    }

    fn known(&self, id: &[u8; 32]) -> Option<Arc<dyn Signer>> {
        let signers = lock(&self.signers);
        let known = signers.iter().find(|known| known.key().id == *id)?;
        Some(Arc::clone(known) as Arc<dyn Signer>)
    }

    fn held_key(
        &self,
        session: &EnteredSession<'_>,
        found: FoundKey,
    ) -> Result<HeldKey, KeyStoreError> {
        let made_at = found.made_at;
        if let Some(signer) = self.known(&found.key.id) {
            return Ok(HeldKey { signer, made_at });
        }
        self.prove(session, &found.key, &found.public)?;
        Ok(HeldKey { signer: self.signer(found.key, found.public), made_at })
    }

    fn signer(&self, key: KeyReference, public: PublicKey) -> Arc<dyn Signer> {
        let signer = RemoteSigner::new(key, public, Arc::clone(&self.machinery));
        let signer = Arc::new(signer.reporting_to(Arc::clone(&self.slot.wrong_signatures)));
        lock(&self.signers).push(Arc::clone(&signer));
        signer
    }

    fn create_once(
        &self,
        purpose: Purpose,
        algorithm: Algorithm,
        now: UnixTime,
    ) -> Result<Arc<dyn Signer>, KeyStoreError> {
        let family = self.family(purpose);
        self.in_session(&family, Access::Write, |session| {
            self.refuse_unsupported(&family, algorithm)?;
            // The wrapping key is never destroyed, so it is made the first object of the slot.
            if libraries::needs_first_object(&self.library) {
                self.ensure_store_key(session)?;
            }
            let made_at = HeldKey::next_creation_time(&self.held_in(session, &family)?, now);
            let label = keys::label(&family, algorithm, made_at);
            let concerning =
                |error: DeviceError| error.into_key_store_error(&label, self.slot.label());
            // A device may list mechanisms that it refuses to use.
            let refused = |error: DeviceError| {
                if let DeviceError::MechanismRefused(detail) = error {
                    return KeyStoreError::Unsupported { algorithm: algorithm.as_str(), detail };
                }
                concerning(error)
            };
            self.keys_in_making.fetch_add(1, Ordering::Relaxed);
            let id = keys::create(session, &label, algorithm);
            self.keys_in_making.fetch_sub(1, Ordering::Relaxed);
            let id = id.map_err(refused)?;
            let held = self.held_in(session, &family);
            let made = held
                .and_then(|_| self.known(&id).ok_or_else(|| concerning(DeviceError::KeyAbsent)));
            if made.is_err() {
                // A key that does not sign would make the whole family unusable.
                keys::destroy(session, id).map_err(concerning)?;
            }
            match made {
                // The device has just generated this key, so the fault is in what its library
                // reports.
                Err(KeyStoreError::Exposed { key, attribute }) if key == label => {
                    let slot = self.slot.label().to_owned();
                    Err(KeyStoreError::OriginUnknown { slot, attribute })
                }
                made => made,
            }
        })
    }

    fn refuse_unsupported(&self, label: &str, algorithm: Algorithm) -> Result<(), KeyStoreError> {
        let known = self.slot.mechanisms();
        let known = known.map_err(|error| error.into_key_store_error(label, self.slot.label()))?;
        let mut needed = mechanisms::required_mechanisms(algorithm).into_iter();
        let Some(missing) = needed.find(|mechanism| !known.contains(mechanism)) else {
            return Ok(());
        };
        let detail = format!("slot `{}` does not list {missing}", self.slot.label());
        Err(KeyStoreError::Unsupported { algorithm: algorithm.as_str(), detail })
    }
}

impl KeyStore for Pkcs11KeyStore {
    fn held(&self, purpose: Purpose) -> Result<Vec<HeldKey>, KeyStoreError> {
        let family = self.family(purpose);
        self.read(&family, |session| self.held_in(session, &family))
    }

    fn revision(&self) -> Result<Option<Revision>, KeyStoreError> {
        let region = self.region.as_str();
        self.read(region, |session| {
            let names = revision::names(session);
            names.map_err(|error| error.into_key_store_error(region, self.slot.label()))
        })
        .map(|names| Some(Revision(names)))
    }

    fn create(
        &self,
        purpose: Purpose,
        algorithm: Algorithm,
        now: UnixTime,
    ) -> Result<Arc<dyn Signer>, KeyStoreError> {
        match self.create_once(purpose, algorithm, now) {
            Err(KeyStoreError::Unavailable { .. })
                if libraries::leaks_keys(&self.library) && self.slot.free_memory() =>
            {
                self.create_once(purpose, algorithm, now)
            }
            outcome => outcome,
        }
    }

    fn destroy(&self, key: &KeyId) -> Result<(), KeyStoreError> {
        let label = key.as_str();
        let concerning = |error: DeviceError| error.into_key_store_error(label, self.slot.label());
        let id = from_base64url(label).and_then(|id| id.try_into().ok());
        let id: [u8; 32] = id.ok_or_else(|| concerning(DeviceError::KeyAbsent))?;
        self.in_session(label, Access::Write, |session| {
            let with_id = Attribute::Id(id.into());
            let slot = self.slot.label();
            let found = keys::only(session, slot, label, ObjectClass::PRIVATE_KEY, with_id)?;
            found.ok_or_else(|| concerning(DeviceError::KeyAbsent))?;
            keys::destroy(session, id).map_err(concerning)
        })?;
        lock(&self.signers).retain(|known| known.key().id != id);
        Ok(())
    }

    fn wrapper(&self) -> &dyn SecretWrapper {
        self
    }

    fn check(&self) -> Result<(), KeyStoreError> {
        let signers: Vec<_> = lock(&self.signers).clone();
        for signer in signers {
            let key = signer.key();
            let checked = self.read(&key.label, |session| self.check_key(session, key));
            // A node that fails this check gets no requests, so no worker would notice the fault.
            if matches!(
                checked,
                Err(KeyStoreError::Busy { .. }
                    | KeyStoreError::Unavailable { .. }
                    | KeyStoreError::SlotClosed { .. })
            ) {
                self.slot.count_failed_session();
            }
            checked?;
        }
        Ok(())
    }

    fn custody(&self) -> Custody {
        let slot = self.slot.label();
        let library = self.library.display();
        Custody { kept_in: format!("slot `{slot}` of `{library}`"), attributes: &keys::ATTRIBUTES }
    }

    fn health(&self) -> KeyStoreHealth {
        let available = self.last_outcomes().iter().all(|(signer, _)| signer.is_available());
        let keys_in_making = self.keys_in_making.load(Ordering::Relaxed);
        KeyStoreHealth { keys_in_making, ..self.machinery.health(available) }
    }

    fn remote(&self) -> Option<&dyn RemoteStore> {
        Some(self)
    }
}

impl RemoteStore for Pkcs11KeyStore {
    fn failing(&self) -> Vec<Arc<dyn Signer>> {
        let outcomes = self.last_outcomes().into_iter();
        // A defect, such as a refused PIN, does not open the breaker.
        let failing = outcomes.filter(|(signer, failure)| {
            !signer.is_available() || failure.as_ref().is_some_and(|error| !error.may_pass())
        });
        failing.map(|(signer, _)| signer as Arc<dyn Signer>).collect()
    }

    fn failure(&self) -> Option<String> {
        self.last_outcomes()
            .into_iter()
            .find_map(|(signer, failure)| Some(format!("`{}`: {}", signer.key().label, failure?)))
    }

    fn retry_login(&self) {
        self.slot.retry_login();
    }

    fn records(&self) -> Option<Arc<dyn Records>> {
        Some(Arc::new(SlotRecords::new(&self.slot)))
    }
}

fn refuse_foreign_keys(slot: &OpenSlot, region: &RegionId) -> Result<(), Pkcs11OpenError> {
    let session = slot.session(Access::Read)?;
    match keys::foreign_region(&*session.enter()?, region)? {
        None => Ok(()),
        Some(found) => Err(Pkcs11OpenError::ForeignKeys {
            slot: slot.label().to_owned(),
            expected: region.to_string(),
            found,
        }),
    }
}
