//! Creates and destroys keys in steps, between which a process may crash.
//!
//! ```text
//! create:   CreateKey ─ checks and a signature ─ CreateAlias
//! destroy:  CreateAlias (marker) ─ DisableKey ─ ScheduleKeyDeletion ─ DeleteAlias (key's, then marker)
//! ```
//!
//! A key without its alias was never used, and no node finds it. `keys doctor` reports it by its
//! description. No node deletes it, because an administrator may have removed the alias of a key in use.
//!
//! The marker tells a destruction that was interrupted from a key that an administrator has disabled. Any
//! node finishes the former at its next look, and leaves the latter alone.

use std::{collections::BTreeSet, sync::Arc};

use exequatur_core::time::UnixTime;
use exequatur_platform::{entropy::draw, error_chain::with_causes, sync::lock};
use exequatur_verify::jose::Algorithm;

use super::{
    KmsError, KmsKeyStore,
    aliases::Listing,
    api::{Age, Alias},
    key::{KeyMetadata, KeyType},
};
use crate::{
    HeldKey, KeyStoreError, Purpose, Signer,
    remote::{KeyName, RemoteSigner},
};

/// The step that follows if KMS makes another kind of key than it was asked for.
pub(super) const CHECK_SETTINGS: &str = "check `keys.aws_kms.region` and `endpoint`";

/// The number of keys that may be left behind in a row. A node repeats a rotation that has failed, so under
/// a wrong policy it would otherwise leave thousands of keys a day, each of which costs money.
const LEFTOVERS_MAX: usize = 3;

impl KmsKeyStore {
    pub(super) fn create_signing_key(
        &self,
        purpose: Purpose,
        algorithm: Algorithm,
        now: UnixTime,
    ) -> Result<Arc<dyn Signer>, KeyStoreError> {
        // Ed25519 needs the whole message, and the audit key also signs reports of any length.
        if purpose == Purpose::Audit && algorithm == Algorithm::EdDsa {
            let detail = "KMS signs at most 4096 bytes with them, and reports can be longer";
            let algorithm = algorithm.as_str();
            return Err(KeyStoreError::Unsupported { algorithm, detail: detail.to_owned() });
        }
        let held = self.read(purpose, &self.list()?)?.held;
        // A region has one identity. Machines that create it at once ask for the same alias, and
        // KMS grants that only once. A surplus key of another purpose does no harm.
        let is_contended = purpose == Purpose::Identity && held.is_empty();
        let (made_at, random) = if is_contended {
            (UnixTime::from_seconds(0), 0)
        } else {
            (HeldKey::next_creation_time(&held, now), u32::from_be_bytes(draw(&*self.entropy)?))
        };
        let name = KeyName::new(self.config.region.as_str(), purpose, algorithm, made_at, random);
        let alias_name = self.names.signing(&name);
        // The key gets its alias only after it has passed all checks, because other nodes use a key
        // as soon as they find the alias.
        let (metadata, signer) = self.generate(&alias_name, algorithm)?;
        let alias = Alias { name: alias_name, key_id: metadata.key_id.clone() };
        match self.claim(&alias) {
            Ok(None) => {}
            Ok(Some(listing)) => {
                if let Err(error) = self.api.end_key(&alias.key_id) {
                    warn_of_unused_key(&alias.key_id, &error);
                }
                let winner = self.read(purpose, &listing)?.held.pop();
                return winner.map(|key| key.signer).ok_or_else(|| self.absent(&alias.name));
            }
            // The alias may exist although the answer was lost, and another machine may rely on it.
            Err(error) if is_contended => return Err(error.into()),
            Err(error) => {
                return Err(self.take_back(&alias.key_id, Some(&alias.name), error.into()));
            }
        }
        let key = self.known_key(&name, &metadata, signer);
        let _reading = lock(&self.reading);
        // Another thread may have found the alias already.
        let signer = Arc::clone(&lock(&self.known).entry(alias).or_insert(key).signer);
        Ok(signer)
    }

    /// Creates a key without an alias, checks it, and signs with it.
    pub(super) fn generate(
        &self,
        alias: &str,
        algorithm: Algorithm,
    ) -> Result<(KeyMetadata, Arc<RemoteSigner>), KeyStoreError> {
        self.dispose_of_leftovers()?;
        let kind = KeyType::signing(algorithm);
        let metadata = match self.api.create_key(alias, kind) {
            // Only Ed25519 is missing in some places. Otherwise these codes have another cause.
            Err(error)
                if algorithm == Algorithm::EdDsa
                    && error
                        .has_code(&["UnsupportedOperationException", "ValidationException"]) =>
            {
                let algorithm = algorithm.as_str();
                return Err(KeyStoreError::Unsupported { algorithm, detail: error.to_string() });
            }
            metadata => metadata?,
        };
        let proved = self
            .accept(alias, &metadata, kind, CHECK_SETTINGS)
            .map_err(KeyStoreError::Kms)
            .and_then(|()| self.prove(alias, &metadata, algorithm, Age::New));
        match proved {
            Ok(signer) => {
                lock(&self.leftovers).clear();
                Ok((metadata, signer))
            }
            Err(cause) => Err(self.take_back(&metadata.key_id, None, cause)),
        }
    }

    /// Tries again to delete the keys that failed creations have left, and fails if too many remain.
    fn dispose_of_leftovers(&self) -> Result<(), KmsError> {
        let leftovers = lock(&self.leftovers).clone();
        let mut remaining = Vec::new();
        let mut deletion = String::new();
        for key_id in leftovers {
            if let Err(error) = self.dispose(&key_id, None) {
                deletion = with_causes(&error);
                remaining.push(key_id);
            }
        }
        if remaining.len() < LEFTOVERS_MAX {
            return Ok(());
        }
        Err(KmsError::Leftovers { key_ids: remaining.join(", "), deletion })
    }

    /// Gives a new key its alias. If another key has that alias, returns a listing which shows it.
    pub(super) fn claim(&self, alias: &Alias) -> Result<Option<Listing>, KmsError> {
        let is_taken = match self.api.create_alias(alias, Age::New) {
            Ok(()) => false,
            Err(error) if error.has_code(&["AlreadyExistsException"]) => true,
            Err(error) => return Err(error),
        };
        let lags = |listing: &Result<Listing, KmsError>| {
            listing.as_ref().is_ok_and(|listing| listing.target(&alias.name).is_none())
        };
        // The record of a ceremony and the next command find a key only by a listing. So this also waits
        // for an alias that was granted, although that is valid whatever the listing shows.
        let listing = self.api.repeat(Age::New, || self.list(), lags);
        if !is_taken {
            return Ok(None);
        }
        let listing = listing?;
        if listing.target(&alias.name).is_none() {
            return Err(KmsError::WinnerUnlisted { alias: alias.name.clone() });
        }
        // The alias is this key's own if the answer to a first attempt was lost.
        Ok((!listing.0.contains(alias)).then_some(listing))
    }

    /// Destroys a key whose creation has failed, and returns the error to report.
    fn take_back(&self, key_id: &str, alias: Option<&str>, cause: KeyStoreError) -> KeyStoreError {
        let Err(deletion) = self.dispose(key_id, alias) else { return cause };
        // A key that may have its alias may come into use, so its deletion is not repeated.
        if alias.is_none() {
            lock(&self.leftovers).insert(key_id.to_owned());
        }
        KeyStoreError::Kms(KmsError::KeyRemains {
            key_id: key_id.to_owned(),
            cause: with_causes(&cause),
            deletion: with_causes(&deletion),
        })
    }

    /// Destroys a signing key. Each step may have been done before.
    pub(super) fn dispose(&self, key_id: &str, alias: Option<&str>) -> Result<(), KmsError> {
        lock(&self.begun).insert(key_id.to_owned());
        let marker = self.names.marker(key_id);
        // The marker may exist already. Without one, the key must be disabled all the same.
        let _ = self.api.create_alias(&marker, Age::Settled);
        self.end(&marker, alias)
    }

    /// Takes the steps after the marker.
    fn end(&self, marker: &Alias, alias: Option<&str>) -> Result<(), KmsError> {
        self.api
            .end_key(&marker.key_id)
            .inspect_err(|error| self.note_failure(marker, alias, error))?;
        lock(&self.undestroyed).remove(&marker.key_id);
        {
            let _reading = lock(&self.reading);
            let is_news = lock(&self.destroyed).insert(marker.key_id.clone());
            if is_news {
                tracing::info!(
                    key_id = marker.key_id.as_str(),
                    alias = alias.unwrap_or(marker.name.as_str()),
                    "KMS has disabled a key and scheduled its deletion"
                );
            }
            lock(&self.known).retain(|alias, _| alias.key_id != marker.key_id);
        }
        lock(&self.leftovers).remove(&marker.key_id);
        self.note_finding();
        // The marker is deleted last, so that another node finishes the work after a crash.
        let mut names = alias.into_iter().chain([marker.name.as_str()]);
        names.try_for_each(|name| self.api.delete_alias(name))
    }

    /// Finishes the destructions that any process has begun. One failure does not stop the others.
    pub(super) fn finish_destructions(&self, listing: &Listing) -> Result<(), KmsError> {
        let mut outcome = Ok(());
        // A destruction that this process has begun may have no marker. It is open while its key is known.
        let mut open: BTreeSet<String> =
            lock(&self.known).keys().map(|alias| alias.key_id.clone()).collect();
        {
            let mut begun = lock(&self.begun);
            begun.retain(|key_id| open.contains(key_id));
            open.clone_from(&begun);
        }
        for marker in listing.0.iter().filter(|alias| **alias == self.names.marker(&alias.key_id)) {
            let alias =
                listing.0.iter().find(|alias| alias.key_id == marker.key_id && *alias != marker);
            outcome = outcome.and(self.finish(marker, alias.map(|alias| alias.name.as_str())));
            open.insert(marker.key_id.clone());
        }
        lock(&self.undestroyed).retain(|key_id, _| open.contains(key_id));
        outcome
    }

    /// Destroys the key of a marker, if a node of this region could have set that marker.
    fn finish(&self, marker: &Alias, alias: Option<&str>) -> Result<(), KmsError> {
        let described = self.api.describe(&marker.key_id, Age::Listed);
        let metadata = described.inspect_err(|error| self.note_failure(marker, alias, error))?;
        // A principal that may only create aliases can plant a marker. It must not make a node delete
        // the keys of others, or those that no rotation replaces: the wrapping key and the identity key.
        let description = metadata.description.as_deref().unwrap_or_default();
        let rotates = self.names.parse(description).is_some_and(|name| {
            name.region == self.config.region.as_str() && name.purpose != Purpose::Identity
        });
        let is_identity = alias
            .and_then(|alias| self.names.parse(alias))
            .is_some_and(|name| name.purpose == Purpose::Identity);
        if metadata.signs() && !is_identity && (rotates || description == self.names.trial()) {
            return self.end(marker, alias);
        }
        let name = &marker.name;
        let warning = format!(
            "no node destroys the key of `{name}`, because its description is not the alias of a key that \
             this region rotates: find out who has created that alias, and run `aws kms delete-alias \
             --alias-name {name}`"
        );
        self.note_undestroyed(&marker.key_id, &warning);
        Ok(())
    }

    fn note_failure(&self, marker: &Alias, alias: Option<&str>, error: &KmsError) {
        let name = alias.unwrap_or(marker.name.as_str());
        let cause = with_causes(error);
        let warning =
            format!("the key of `{name}` is not destroyed yet, and may be enabled: {cause}");
        self.note_undestroyed(&marker.key_id, &warning);
    }

    /// Keeps a warning for `status`, and logs it once.
    fn note_undestroyed(&self, key_id: &str, warning: &str) {
        let earlier = lock(&self.undestroyed).insert(key_id.to_owned(), warning.to_owned());
        if earlier.is_none() {
            tracing::warn!(key_id, warning, "a key in KMS is not destroyed");
        }
    }
}

/// Logs that a new key remains although this machine has lost the race for its alias.
pub(super) fn warn_of_unused_key(key_id: &str, error: &KmsError) {
    tracing::warn!(
        key_id,
        error = with_causes(error),
        "a new key in KMS is not needed and cannot be deleted: `exequatur keys doctor` lists it"
    );
}
