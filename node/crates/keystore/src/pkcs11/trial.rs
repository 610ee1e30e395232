//! Tries in a slot what a node will do there: makes a key pair, signs, seals a secret and stores a
//! record. All objects have a label that no node uses, and are destroyed again.

use std::{fmt::Display, sync::Arc, time::Duration};

use cryptoki::object::Attribute;
use exequatur_core::region::RegionId;
use exequatur_platform::{
    clock::Clock,
    entropy::{Entropy, draw},
};
use exequatur_verify::jose::{Algorithm, from_base64url};

use super::{
    super::{Records as _, Secret32},
    PROOF, Pkcs11KeyStore, SlotRecords,
    context::{Access, EnteredSession},
    device::DeviceError,
    keys, mechanisms,
    signer::{self, SlotDevice},
    slot::OpenSlot,
    speed,
    store_key::StoreKey,
};
use crate::remote::{Input, KeyReference};

/// The objects of an examination.
pub(in super::super) struct Trial {
    slot: Arc<OpenSlot>,
    region: RegionId,
    entropy: Arc<dyn Entropy>,
    clock: Arc<dyn Clock>,
    /// The beginning of each label. It is random, because other examinations may run at the same
    /// time.
    label: String,
}

/// A key pair that exists until [`Trial::destroy`].
pub(in super::super) struct TrialKey(KeyReference);

impl Trial {
    /// Prepares trials in the slot of a key store.
    pub(in super::super) fn new(store: &Pkcs11KeyStore) -> Self {
        let entropy = Arc::clone(&store.entropy);
        // Without randomness, the trial of a secret reports the failure.
        let random = draw(&*entropy).map(u32::from_be_bytes).unwrap_or_default();
        Self {
            slot: Arc::clone(&store.slot),
            region: store.region.clone(),
            entropy,
            clock: Arc::clone(&store.machinery.clock),
            label: format!("exequatur-doctor-{random:08x}"),
        }
    }

    /// Returns the time of a clock that never jumps.
    pub(in super::super) fn monotonic(&self) -> Duration {
        self.clock.monotonic()
    }

    /// Makes a key pair, checks it and signs with it.
    pub(in super::super) fn key(&self, algorithm: Algorithm) -> Result<TrialKey, String> {
        let label = format!("{} {}", self.label, algorithm.as_str());
        match self.in_session(|session| usable_key(session, &label, algorithm)) {
            Ok(id) => Ok(TrialKey(KeyReference { label, id, algorithm })),
            Err(error) => self.without_objects(&label, Err(error)),
        }
    }

    /// Destroys a key pair.
    pub(in super::super) fn destroy(&self, key: &TrialKey) -> Result<(), String> {
        self.without_objects(&key.0.label, Ok(()))
    }

    /// Seals and opens a secret, with the region's key or, if there is none yet, with a new one.
    pub(in super::super) fn secret(&self) -> Result<(), String> {
        let label = format!("{} secret", self.label);
        let tried = self.in_session(|session| {
            let own = StoreKey::find(session, self.slot.label(), &keys::store_label(&self.region));
            let key = match step("read the key that seals the region's secrets", own)? {
                Some(key) => key,
                None => {
                    let listed = step("list the mechanisms", self.slot.mechanisms())?;
                    let made = StoreKey::create(session, &listed, &label);
                    step("make a key that seals secrets", made)?
                }
            };
            let iv = step("get randomness", draw(&*self.entropy))?;
            step("seal and open a secret", key.try_out(session, iv))?;
            let secret = Secret32::from_bytes(step("get randomness", draw(&*self.entropy))?);
            let name = label.as_bytes();
            let iv = step("get randomness", draw(&*self.entropy))?;
            let sealed = step("seal a secret", key.seal(session, name, iv, &secret))?;
            let opened = step("open a secret", key.unseal(session, name, iv, &sealed))?;
            match opened {
                Some(opened) if opened.as_slice() == secret.expose().as_slice() => Ok(()),
                Some(_) | None => Err("cannot open a secret that was just sealed".to_owned()),
            }
        });
        self.without_objects(&label, tried)
    }

    /// Stores a record and reads it.
    pub(in super::super) fn record(&self) -> Result<(), String> {
        let records = SlotRecords::new(&self.slot);
        let label = format!("{} record", self.label);
        let written = step("store a data object", records.write(&label, PROOF));
        let found = written.and_then(|()| step("read a data object", records.read(&label)));
        let tried = found.and_then(|found| match found.as_slice() {
            [one] if one == PROOF => Ok(()),
            _ => Err("cannot read the data object that was just stored".to_owned()),
        });
        self.without_objects(&label, tried)
    }

    /// Returns whether a session can copy a key inside the device.
    pub(in super::super) fn copies(&self, key: &TrialKey) -> bool {
        let copy = self.in_session(|session| {
            let found = step("find a key", keys::find_again(session, &key.0))?;
            Ok(signer::copy_key_to_session(session, found, &key.0))
        });
        matches!(copy, Ok(Some(_)))
    }

    /// Measures the signatures per second of this number of sessions: on their own, and as a node's
    /// session pool.
    pub(in super::super) fn speed(
        &self,
        key: &TrialKey,
        sessions: u8,
        copies: bool,
    ) -> Result<[f64; 2], String> {
        let device = Arc::new(SlotDevice { slot: Arc::clone(&self.slot), copies });
        let bare = speed::measure_sessions(&device, &key.0, sessions, &*self.clock);
        let bare = bare.map_err(|error| error.to_string())?;
        Ok([bare, speed::measure_pool(device, &key.0, sessions, &self.clock)?])
    }

    fn in_session<T>(
        &self,
        act: impl FnOnce(&EnteredSession<'_>) -> Result<T, String>,
    ) -> Result<T, String> {
        let live = step("open a session", self.slot.session(Access::Write))?;
        let session = step("use a session", live.enter())?;
        act(&session)
    }

    /// Destroys the objects with this label after a trial. Returns the outcome of the trial, and
    /// names the label if an object remains.
    fn without_objects<T>(&self, label: &str, tried: Result<T, String>) -> Result<T, String> {
        // tpm2-pkcs11 1.9 refuses while it counts an operation with the key, which a restart ends.
        let again =
            |error| if self.slot.free_memory() { self.destroy_all(label) } else { Err(error) };
        let Err(error) = self.destroy_all(label).or_else(again) else { return tried };
        let left = format!(
            "cannot destroy the objects labelled `{label}`: {error}. Delete them with the vendor's \
             tool"
        );
        Err(tried.err().map_or_else(|| left.clone(), |error| format!("{error}. Also, {left}")))
    }

    fn destroy_all(&self, label: &str) -> Result<(), DeviceError> {
        let live = self.slot.session(Access::Write)?;
        let session = live.enter()?;
        let mut outcome = Ok(());
        for object in session.find_objects(&[Attribute::Label(label.into())])? {
            outcome = outcome.and(session.destroy_object(object).map_err(DeviceError::from));
        }
        outcome
    }
}

/// Makes a key pair with this label, and checks everything that a node needs of it. Returns its id.
fn usable_key(
    session: &EnteredSession<'_>,
    label: &str,
    algorithm: Algorithm,
) -> Result<[u8; 32], String> {
    let made = mechanisms::generate(session, label, algorithm);
    let (public, private) = step("make a key pair", made)?;
    let key = step("read a public key", keys::public_key(session, public, algorithm))?;
    let key = key.ok_or("the public key that was just made has another type")?;
    let id = from_base64url(key.thumbprint().as_str()).and_then(|id| id.try_into().ok());
    let id: [u8; 32] = id.ok_or("the thumbprint of the public key has another length")?;
    for half in [public, private] {
        let name = [Attribute::Id(id.into()), Attribute::Label(label.into())];
        let named = session.update_attributes(half, &name).map_err(DeviceError::from);
        step("set the id and the label of a key", named)?;
    }
    step("use a key that was just made", keys::check_attributes(session, private))?;
    let input = Input::new(algorithm, PROOF);
    let signature = step("sign", mechanisms::sign(session, private, algorithm, &input))?;
    if !key.verify(algorithm, PROOF, &signature) {
        return Err("the public key does not verify a signature of its private key".to_owned());
    }
    Ok(id)
}

fn step<T>(action: &str, outcome: Result<T, impl Display>) -> Result<T, String> {
    outcome.map_err(|error| format!("cannot {action}: {error}"))
}
