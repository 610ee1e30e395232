//! Finds the signing keys of a purpose, and decides which of them a node may use.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use exequatur_core::time::UnixTime;
use exequatur_platform::sync::lock;
use exequatur_verify::jose::Algorithm;

use super::{
    KmsError, KmsKeyStore, KnownKey,
    aliases::Listing,
    api::{Age, Alias},
    key::{KeyMetadata, KeyType},
};
use crate::{
    HeldKey, KeyStoreError, PROOF, Purpose, Signer as _,
    remote::{Input, KeyName, KeyReference, RemoteSigner, one_line, public_key_from_der},
};

/// The keys of a purpose.
#[derive(Default)]
pub(super) struct Reading {
    pub(super) held: Vec<HeldKey>,
    /// The first key that cannot be used. A new one is left out of `held`, so it is never published. A
    /// known one stays, so that the node can still replace and destroy it.
    pub(super) fault: Option<KeyStoreError>,
}

/// The result of examining the key of an alias.
enum Finding {
    /// The key is held, although it may have a fault.
    Held(KnownKey, Option<KeyStoreError>),
    Refused(KeyStoreError),
    Gone,
}

impl KmsKeyStore {
    pub(super) fn read(
        &self,
        purpose: Purpose,
        listing: &Listing,
    ) -> Result<Reading, KeyStoreError> {
        let _reading = lock(&self.reading);
        let mut aliases = listing.0.clone();
        // A listing may lag, so the known keys are examined even if it lacks them.
        aliases.extend(lock(&self.known).keys().cloned());
        let mut reading = Reading::default();
        let mut gone = BTreeSet::new();
        for alias in aliases {
            let name = self.names.parse(&alias.name).filter(|name| {
                name.purpose == purpose && name.region == self.config.region.as_str()
            });
            let Some(name) = name else { continue };
            // No node destroys the identity key, so a marker on it was planted.
            let is_marked = purpose != Purpose::Identity
                && listing.0.contains(&self.names.marker(&alias.key_id));
            let is_destroyed = lock(&self.destroyed).contains(&alias.key_id);
            let known = lock(&self.known).get(&alias).cloned();
            let finding = match known {
                _ if is_destroyed => Finding::Gone,
                Some(known) => {
                    self.examine_known(&alias, known, listing.0.contains(&alias), is_marked)?
                }
                None if is_marked => Finding::Gone,
                None => self.examine_new(&alias, &name)?,
            };
            match finding {
                Finding::Held(key, fault) => {
                    let signer = Arc::clone(&key.signer);
                    reading.held.push(HeldKey { signer, made_at: key.made_at });
                    reading.fault = reading.fault.or(fault);
                    lock(&self.known).insert(alias, key);
                }
                // `init` would replace an identity key that is left out.
                Finding::Refused(refusal) if purpose == Purpose::Identity => return Err(refusal),
                Finding::Refused(refusal) => {
                    self.note_finding();
                    reading.fault.get_or_insert(refusal);
                }
                Finding::Gone => {
                    gone.insert(alias);
                }
            }
        }
        let mut known = lock(&self.known);
        if let Some(lost) = gone.iter().find(|alias| known.contains_key(*alias)) {
            self.note_finding();
            if reading.held.is_empty() && !purpose.is_optional() {
                reading.fault.get_or_insert_with(|| self.absent(&lost.name));
            } else {
                known.retain(|alias, _| !gone.contains(alias));
            }
        }
        HeldKey::sort(&mut reading.held);
        Ok(reading)
    }

    fn examine_known(
        &self,
        alias: &Alias,
        key: KnownKey,
        is_listed: bool,
        is_marked: bool,
    ) -> Result<Finding, KmsError> {
        let metadata = match self.api.describe(&alias.key_id, Age::Settled) {
            // KMS removes a key a week after it was disabled, and its aliases with it.
            Err(error) if error.is_not_found() => {
                let may_lag = is_listed || self.signing.clock.monotonic() < key.new_until;
                return Ok(if may_lag { Finding::Held(key, None) } else { Finding::Gone });
            }
            metadata => metadata?,
        };
        if let Some(reason) = metadata.breach(&self.config.aws_region) {
            key.signer.mark_exposed(reason);
        }
        // Callers record a key that is no longer held as destroyed, and a marker proves only the intent.
        if is_marked {
            let is_confirmed = metadata.is_pending_deletion();
            return Ok(if is_confirmed { Finding::Gone } else { Finding::Held(key, None) });
        }
        let revoke = if key.purpose == Purpose::Identity {
            NEW_PREFIX.to_owned()
        } else {
            format!("run `exequatur keys revoke -- {}`", key.signer.key_id())
        };
        let fault = if let Some(reason) = key.signer.exposure() {
            Some(custody_error(&alias.name, &metadata, reason, revoke))
        } else if metadata.is_pending_deletion() && key.purpose != Purpose::Identity {
            return Ok(Finding::Gone);
        } else {
            (!metadata.is_enabled()).then(|| state_error(&alias.name, &metadata, &revoke))
        };
        Ok(Finding::Held(key, fault.map(KeyStoreError::Kms)))
    }

    fn examine_new(&self, alias: &Alias, name: &KeyName) -> Result<Finding, KeyStoreError> {
        match self.adopt(alias, name) {
            Ok(key) => Ok(key.map_or(Finding::Gone, |key| Finding::Held(key, None))),
            // One key that the node must not use, or may not read, does not hide the others.
            Err(error) if concerns_one_key(&error) => Ok(Finding::Refused(error)),
            Err(error) => Err(error),
        }
    }

    /// Returns the key of an alias after all checks, or `None` if it is being deleted.
    fn adopt(&self, alias: &Alias, name: &KeyName) -> Result<Option<KnownKey>, KeyStoreError> {
        let metadata = self.api.describe(&alias.key_id, Age::Listed)?;
        let is_identity = name.purpose == Purpose::Identity;
        if metadata.is_pending_deletion() && !is_identity {
            return Ok(None);
        }
        let remedy = if is_identity {
            NEW_PREFIX.to_owned()
        } else {
            format!("run `aws kms delete-alias --alias-name {}`", alias.name)
        };
        self.accept(&alias.name, &metadata, KeyType::signing(name.algorithm), &remedy)?;
        // Otherwise a second alias could give a key another purpose.
        if metadata.description.as_ref() != Some(&alias.name) {
            let reason =
                "its description is not this alias, so no node has made it for this purpose";
            return Err(custody_error(&alias.name, &metadata, reason, remedy).into());
        }
        let signer = self.prove(&alias.name, &metadata, name.algorithm, Age::Listed)?;
        Ok(Some(self.known_key(name, &metadata, signer)))
    }

    pub(super) fn known_key(
        &self,
        name: &KeyName,
        metadata: &KeyMetadata,
        signer: Arc<RemoteSigner>,
    ) -> KnownKey {
        if name.purpose == Purpose::Identity {
            lock(&self.session.identities).insert(metadata.arn.clone());
        }
        // The alias of the first identity key has no time, so that it is the same on every machine.
        let made_at = if name.purpose == Purpose::Identity && name.made_at.seconds() == 0 {
            let since_1970 = Duration::try_from_secs_f64(metadata.creation_date);
            UnixTime::from_seconds(since_1970.unwrap_or_default().as_secs())
        } else {
            name.made_at
        };
        KnownKey { purpose: name.purpose, made_at, signer, new_until: self.new_until() }
    }

    /// Checks that a key cannot exist elsewhere, has the expected type, and is enabled. `remedy` is the
    /// step that gives the key up.
    pub(super) fn accept(
        &self,
        alias: &str,
        metadata: &KeyMetadata,
        expected: KeyType,
        remedy: &str,
    ) -> Result<(), KmsError> {
        let other_type = "its `KeySpec` or `KeyUsage` does not fit the alias";
        let breach = metadata.breach(&self.config.aws_region);
        if let Some(reason) = breach.or((!metadata.has_type(expected)).then_some(other_type)) {
            return Err(custody_error(alias, metadata, reason, remedy.to_owned()));
        }
        if metadata.is_enabled() { Ok(()) } else { Err(state_error(alias, metadata, remedy)) }
    }

    /// Returns the signer of a key whose public key verifies its signature.
    pub(super) fn prove(
        &self,
        alias: &str,
        metadata: &KeyMetadata,
        algorithm: Algorithm,
        age: Age,
    ) -> Result<Arc<RemoteSigner>, KeyStoreError> {
        let invalid = |detail| KeyStoreError::NotItself { key: alias.to_owned(), detail };
        let unreadable = || invalid("its public key is not one of the algorithm in its alias");
        let arn = metadata.arn.as_str();
        let public = public_key_from_der(algorithm, &self.api.public_key(arn, age)?);
        let public = public.ok_or_else(unreadable)?;
        let key = KeyReference::new(arn, &public, algorithm).ok_or_else(unreadable)?;
        let input = Input::new(algorithm, PROOF);
        let proof = self.api.patiently(age, || self.api.sign(arn, algorithm, &input))?;
        if !public.verify(algorithm, PROOF, &proof) {
            return Err(invalid("its public key does not verify its signature"));
        }
        Ok(Arc::new(RemoteSigner::new(key, public, Arc::clone(&self.signing))))
    }
}

/// The step that gives up an identity key.
const NEW_PREFIX: &str = "move the region to a new `keys.aws_kms.alias_prefix` with `exequatur recover \
                          FILE --shares FIRST SECOND`";

fn concerns_one_key(error: &KeyStoreError) -> bool {
    if let KeyStoreError::Kms(error) = error {
        return matches!(error, KmsError::Custody { .. } | KmsError::State { .. })
            || error.is_denied()
            || error.is_wrong_state();
    }
    matches!(error, KeyStoreError::NotItself { .. })
}

fn custody_error(alias: &str, key: &KeyMetadata, reason: &'static str, remedy: String) -> KmsError {
    KmsError::Custody { key: format!("`{alias}` ({})", key.arn), reason, remedy }
}

fn state_error(alias: &str, key: &KeyMetadata, otherwise: &str) -> KmsError {
    let id = &key.key_id;
    let cancel = if key.is_pending_deletion() {
        format!("`aws kms cancel-key-deletion --key-id {id}` and ")
    } else {
        String::new()
    };
    KmsError::State {
        key: format!("`{alias}` ({})", key.arn),
        state: one_line(&key.key_state),
        remedy: format!(
            "run {cancel}`aws kms enable-key --key-id {id}`. To give the key up, {otherwise}"
        ),
    }
}
