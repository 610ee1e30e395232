//! Stored data of tokens: the data that a token does not contain itself. It is encrypted and saved
//! with the token's audit record, and decrypted for introspection and for refresh tokens. It never
//! leaves the region.
//!
//! The plaintext is the number of persons that the data is about, their names, and a JSON object.
//! The last name is a [`Stamp`], unless 0.2.0 has stored the data.

mod lookups;

use std::{sync::Arc, time::Duration};

use exequatur_audit::{AuditRecord, PersonName};
use exequatur_core::{region::RegionId, time::UnixTime};
use exequatur_exchange::{
    authorization::Authorization,
    seal::{SealError, SealKeys, UnsealError},
    stored_login::StoredLogin,
    stored_subject::StoredSubject,
    token::{OpaqueToken, UnsignedToken, presented_subject_id, stored_id, stored_subject_id},
};
use exequatur_platform::{
    clock::within,
    entropy::{Entropy, EntropyError, draw},
    telemetry::spans::{DatabaseOperation, Span},
};
use exequatur_store::{Store, StoreError, StoredToken};
use serde_json::{Map, Value};
use zeroize::Zeroizing;

use self::lookups::Lookups;

/// Encrypts, stores and finds the data of tokens.
pub struct StoredTokens {
    store: Arc<dyn Store>,
    keys: SealKeys,
    entropy: Arc<dyn Entropy>,
    /// Lookups for introspection. Attackers can make services introspect any tokens.
    strangers: Lookups,
    /// Lookups for clients that exchange, refresh or revoke tokens. They are separate, so that
    /// questions about arbitrary tokens do not delay them.
    clients: Lookups,
}

/// Says when the login of stored data began, and of which region its user is. An erasure spares later logins,
/// and another region may erase only its own users.
///
/// A stamp has the form of a name, so that 0.2.0 takes it for one that no person has:
///
/// ```text
/// 16 zero bytes | digest of the guest's home region or zeros, 8 bytes | seconds u64
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stamp {
    /// [`AuditRecord::began`] of the record that was saved with the data.
    pub at: UnixTime,
    home: [u8; 8],
}

impl Stamp {
    /// Creates a stamp. `home` is `None` for a user of this region.
    #[must_use]
    pub fn new(at: UnixTime, home: Option<&RegionId>) -> Self {
        let digest: Option<[u8; 8]> =
            home.and_then(|home| PersonName::of_guest(home, "").0.first_chunk().copied());
        Self { at, home: digest.unwrap_or_default() }
    }

    /// Returns the stamp among the names from [`split_stored`], if they have one.
    #[must_use]
    pub fn find(names: &[PersonName]) -> Option<Self> {
        let (home, at) = names.last()?.0.strip_prefix(&[0; 16])?.split_first_chunk()?;
        let at = UnixTime::from_seconds(u64::from_be_bytes(at.try_into().ok()?));
        Some(Self { at, home: *home })
    }

    /// Returns whether the data is of a guest from `home`, or with `None` of a user of this region.
    #[must_use]
    pub fn is_of(self, home: Option<&RegionId>) -> bool {
        self == Self::new(self.at, home)
    }

    fn to_name(self) -> PersonName {
        let mut name = [0; 32];
        let content = self.home.into_iter().chain(self.at.seconds().to_be_bytes());
        name.iter_mut().skip(16).zip(content).for_each(|(byte, value)| *byte = value);
        PersonName(name)
    }
}

/// The party whose text causes a lookup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LookupSender {
    /// An authenticated client that exchanges, refreshes or revokes a token.
    Client,
    /// Any party, whose text a service or a gateway passes on.
    Stranger,
}

/// The maximum time that a request waits for stored data. If the database hangs, requests that do
/// not need it continue.
const LOOK_MAX: Duration = Duration::from_secs(2);

/// An error while saving or reading the stored data of a token.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum StoredTokenError {
    #[error(transparent)]
    Entropy(#[from] EntropyError),
    #[error("the region's database does not answer within {} s", LOOK_MAX.as_secs())]
    Late,
    #[error("a machine has not saved its tokens again since a failover of the database")]
    Restoring,
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("cannot decrypt the stored data of a token: {0}")]
    Open(#[from] UnsealError),
    #[error(transparent)]
    Seal(#[from] SealError),
    #[error("the stored data of a token is not valid JSON")]
    Json(#[from] serde_json::Error),
}

impl StoredTokens {
    /// Creates a store whose data is encrypted with the region's keys.
    #[must_use]
    pub const fn new(store: Arc<dyn Store>, keys: SealKeys, entropy: Arc<dyn Entropy>) -> Self {
        Self { store, keys, entropy, strangers: Lookups::new(), clients: Lookups::new() }
    }

    /// Makes all lookups for strangers wait, as a slow database does.
    #[cfg(any(test, feature = "testing"))]
    pub fn block_strangers(&self) {
        self.strangers.block();
    }

    /// Encrypts the data to save with a token's record. Returns `None` if the token contains
    /// everything itself.
    pub fn seal(
        &self,
        token: &UnsignedToken,
        opaque: Option<&OpaqueToken>,
        record: &AuditRecord,
    ) -> Result<Option<StoredToken>, StoredTokenError> {
        let Some(content) = token.to_stored() else { return Ok(None) };
        let id = stored_id(token, opaque);
        Ok(Some(self.sealed(id, token.expires, &content, record)?))
    }

    /// Encrypts the data of a login, to save under its next refresh token.
    pub fn seal_login(
        &self,
        login: &StoredLogin,
        refresh_token: &OpaqueToken,
        record: &AuditRecord,
    ) -> Result<StoredToken, StoredTokenError> {
        self.sealed(refresh_token.stored_id(), login.until(), &login.to_stored(), record)
    }

    /// Encrypts the data about the subject of a token, which the service that receives the token
    /// needs to exchange it. Returns `None` if the service calls no other.
    pub fn seal_subject(
        &self,
        authorization: &Authorization,
        opaque: Option<&OpaqueToken>,
        record: &AuditRecord,
    ) -> Result<Option<StoredToken>, StoredTokenError> {
        let Some(subject) = &authorization.stored else { return Ok(None) };
        let id = stored_subject_id(&authorization.signing_input, opaque);
        Ok(Some(self.sealed(id, authorization.token.expires, &subject.to_stored(), record)?))
    }

    fn sealed(
        &self,
        id: [u8; 32],
        expires_at: UnixTime,
        members: &Map<String, Value>,
        record: &AuditRecord,
    ) -> Result<StoredToken, StoredTokenError> {
        // The names are encrypted with the data, so that an erasure can find a person's rows, but a
        // reader of the database cannot.
        let mut persons = record.persons();
        persons.push(Stamp::new(record.began(), record.guest_home()).to_name());
        let mut content =
            Zeroizing::new(vec![u8::try_from(persons.len()).map_err(|_| SealError::Failed)?]);
        content.extend(persons.iter().flat_map(|name| name.0));
        serde_json::to_writer(&mut *content, members)?;
        // The id is bound to the ciphertext, so a writer of the database cannot move one token's
        // data to another token.
        let sealed = self.keys.own.seal_stored(&id, draw(self.entropy.as_ref())?, &content)?;
        Ok(StoredToken { id, expires_at, sealed })
    }

    /// Returns the data stored under `id`, or `None` if there is none or it was deleted.
    pub async fn find(
        &self,
        id: [u8; 32],
        now: UnixTime,
        sender: LookupSender,
    ) -> Result<Option<Map<String, Value>>, StoredTokenError> {
        let lookups = match sender {
            LookupSender::Client => &self.clients,
            LookupSender::Stranger => &self.strangers,
        };
        self.look_up(lookups, id, now).await
    }

    /// Returns the data about the subject of a token, or `None` if there is none.
    pub async fn find_subject(
        &self,
        token: &str,
        now: UnixTime,
    ) -> Result<Option<StoredSubject>, StoredTokenError> {
        let stored = self.look_up(&self.clients, presented_subject_id(token), now).await?;
        Ok(stored.as_ref().and_then(StoredSubject::from_stored))
    }

    async fn look_up(
        &self,
        lookups: &Lookups,
        id: [u8; 32],
        now: UnixTime,
    ) -> Result<Option<Map<String, Value>>, StoredTokenError> {
        let span = Span::database(DatabaseOperation::FindStoredToken);
        let found = within(LOOK_MAX, lookups.find(self.store.as_ref(), id, now)).await;
        span.end_within(&found);
        let Some(sealed) = found.map_err(|_| StoredTokenError::Late)?? else {
            return Ok(None);
        };
        let content = self.keys.own.open_stored(&id, &sealed).inspect_err(|error| {
            // Another node may have a newer key.
            if !matches!(error, UnsealError::KeyUnknown { .. }) {
                self.store.report_row("stored_token");
            }
        })?;
        let (_, json) = split_stored(&content).ok_or(UnsealError::Malformed)?;
        Ok(Some(serde_json::from_slice(json)?))
    }
}

/// Splits the plaintext of stored data into the persons that it is about, and its JSON.
#[must_use]
pub fn split_stored(content: &[u8]) -> Option<(Vec<PersonName>, &[u8])> {
    let (count, rest) = content.split_first()?;
    let (names, json) = rest.split_at_checked(usize::from(*count) * size_of::<PersonName>())?;
    Some((names.as_chunks().0.iter().copied().map(PersonName).collect(), json))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stamp_is_found_among_names_and_no_name_is_taken_for_one() {
        let home = RegionId::new("us").unwrap();
        let name = PersonName::of_guest(&home, "visitor");
        let stamp = Stamp::new(UnixTime::from_seconds(1_800_000_000), Some(&home));
        assert_eq!(Stamp::find(&[name, stamp.to_name()]), Some(stamp));
        assert_eq!(Stamp::find(&[name]), None);
        assert!(stamp.is_of(Some(&home)) && !stamp.is_of(None));
    }
}
