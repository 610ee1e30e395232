//! Stored data of tokens: the data that a token does not contain itself. It is encrypted and saved
//! with the token's audit record, and decrypted for introspection and for refresh tokens. It never
//! leaves the region. The [rows of sessions](exequatur_exchange::sessions) have the same form.
//!
//! The plaintext has a [`Stamp`], the persons that the data is about, and the data:
//!
//! ```text
//! seconds u64 | digest of a guest's home region or zeros, 8 bytes | number of names u8
//! | each name, 32 bytes | JSON object
//! ```

mod lookups;
mod replacements;

use std::{sync::Arc, time::Duration};

use exequatur_audit::{AuditRecord, PersonName};
use exequatur_core::{region::RegionId, time::UnixTime};
use exequatur_exchange::{
    authorization::Authorization,
    seal::{SealError, SealKeys, UnsealError},
    sessions::{EndedPerson, SessionRow, SessionStart},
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

use self::{lookups::Lookups, replacements::Replacements};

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
    sessions: Replacements,
}

/// Says when the login of stored data began, and of which region its user is. An erasure spares later logins,
/// and another region may erase only its own users.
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

    /// Returns whether the data is of a guest from `home`, or with `None` of a user of this region.
    #[must_use]
    pub fn is_of(self, home: Option<&RegionId>) -> bool {
        self == Self::new(self.at, home)
    }
}

/// The plaintext of stored data.
pub struct StoredContent<'a> {
    /// The beginning of the login, and the user's region.
    pub stamp: Stamp,
    /// The persons that the data is about, as in [`AuditRecord::persons`].
    pub names: Vec<PersonName>,
    /// The data, as a JSON object. It is not parsed yet.
    pub json: &'a [u8],
}

impl<'a> StoredContent<'a> {
    /// Splits a plaintext into its fields. Returns `None` if it ends before its last name.
    #[must_use]
    pub fn read(content: &'a [u8]) -> Option<Self> {
        let (at, rest) = content.split_first_chunk()?;
        let (home, rest) = rest.split_first_chunk()?;
        let (count, rest) = rest.split_first()?;
        let (names, json) = rest.split_at_checked(usize::from(*count) * size_of::<PersonName>())?;
        Some(Self {
            stamp: Stamp { at: UnixTime::from_seconds(u64::from_be_bytes(*at)), home: *home },
            names: names.as_chunks().0.iter().copied().map(PersonName).collect(),
            json,
        })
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
/// The number of rows among which the sessions of a person are looked for. It is the share of one bucket in
/// 250 million rows.
const BUCKET_ROWS_MAX: u16 = 4_096;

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
        Self {
            store,
            keys,
            entropy,
            strangers: Lookups::new(),
            clients: Lookups::new(),
            sessions: Replacements::new(),
        }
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
        let stamp = Stamp::new(record.began(), record.guest_home());
        self.row(id, expires_at, &write_content(stamp, &record.persons(), members)?)
    }

    fn row(
        &self,
        id: [u8; 32],
        expires_at: UnixTime,
        content: &[u8],
    ) -> Result<StoredToken, StoredTokenError> {
        // The id is bound to the ciphertext, so a writer of the database cannot move one token's
        // data to another token.
        let sealed = self.keys.own.seal_stored(&id, draw(self.entropy.as_ref())?, content)?;
        Ok(StoredToken { id, expires_at, sealed })
    }

    /// Saves the row of a session, unless another request has saved a later one.
    ///
    /// # Errors
    /// The row cannot be encrypted, or the database fails or is late.
    pub async fn save_session(&self, row: SessionRow) -> Result<(), StoredTokenError> {
        let SessionRow { id, until, began, home, names, members } = row;
        let stamp = Stamp::new(began, home.as_ref());
        let row = self.row(id, until, &write_content(stamp, &names, &members)?)?;
        let saved = within(LOOK_MAX, self.sessions.save(self.store.as_ref(), row)).await;
        Ok(saved.map_err(|_| StoredTokenError::Late)??)
    }

    /// Returns the starts of a person's sessions, and whether these are all of them.
    ///
    /// # Errors
    /// The database fails.
    pub async fn find_starts(
        &self,
        person: &EndedPerson<'_>,
        now: UnixTime,
    ) -> Result<(Vec<SessionStart>, bool), StoredTokenError> {
        let rows =
            self.store.retention().stored_under(person.bucket(), now, BUCKET_ROWS_MAX).await?;
        let name = person.name();
        let mut are_all = rows.len() < usize::from(BUCKET_ROWS_MAX);
        let mut starts = Vec::new();
        for row in &rows {
            let content = self.keys.own.open_stored(&row.id, &row.sealed);
            match content.as_ref().ok().and_then(|content| StoredContent::read(content)) {
                Some(StoredContent { names, json, .. }) if names.contains(&name) => {
                    starts.extend(SessionStart::from_stored(&serde_json::from_slice(json)?));
                }
                Some(_) => {}
                // It may be the person's, and must not hide the others.
                None => are_all = false,
            }
        }
        Ok((starts, are_all))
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
        let StoredContent { json, .. } =
            StoredContent::read(&content).ok_or(UnsealError::Malformed)?;
        Ok(Some(serde_json::from_slice(json)?))
    }
}

/// Returns the plaintext that [`StoredContent::read`] reads.
fn write_content(
    stamp: Stamp,
    names: &[PersonName],
    members: &Map<String, Value>,
) -> Result<Zeroizing<Vec<u8>>, StoredTokenError> {
    let mut content = Zeroizing::new([stamp.at.seconds().to_be_bytes(), stamp.home].concat());
    content.push(u8::try_from(names.len()).map_err(|_| SealError::Failed)?);
    content.extend(names.iter().flat_map(|name| name.0));
    serde_json::to_writer(&mut *content, members)?;
    Ok(content)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn content_is_read_as_written_unless_it_is_cut() {
        let home = RegionId::new("us").unwrap();
        let name = PersonName::of_guest(&home, "visitor");
        let stamp = Stamp::new(UnixTime::from_seconds(1_800_000_000), Some(&home));
        let written = write_content(stamp, &[name], &Map::new()).unwrap();
        let read = StoredContent::read(&written).unwrap();
        assert_eq!((read.stamp, read.json), (stamp, b"{}".as_slice()));
        assert!(read.names.iter().eq([&name]));
        assert!((0..written.len() - 2).all(|end| StoredContent::read(&written[..end]).is_none()));
        assert!(stamp.is_of(Some(&home)) && !stamp.is_of(None));
    }
}
