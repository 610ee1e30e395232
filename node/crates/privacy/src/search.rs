//! Finds what this region has of one person. A search has steps of about a second, so that no request lasts
//! long, however large the logs are.

use std::time::Duration;

use exequatur_audit::{PersonDigest, PersonRole, PersonalData, RecordFacts, SearchCursor};
use exequatur_core::time::UnixTime;
use exequatur_evidence::retention::RetentionError;
use exequatur_issuance::stored_tokens::StoredContent;
use exequatur_store::{LogId, StoredRecord};
use serde_json::{Map, Value};
use tokio::time::Instant;

use crate::{Custodian, persons::names_in};

/// The time after which a step reads no more rows.
const STEP: Duration = Duration::from_secs(1);
/// The number of records or stored entries after which a step reads no more rows.
const FOUND_MAX: usize = 256;

/// A record whose personal part matches its digest, and names the person.
pub struct FoundRecord {
    /// The log of the record.
    pub log: LogId,
    /// The record. It was not compared with a trusted head.
    pub stored: StoredRecord,
    /// The content of its personal part.
    pub personal: PersonalData,
    /// The role of the person. The `sub` of a token is a name of its subject.
    pub role: PersonRole,
}

impl FoundRecord {
    /// Returns the facts by which the rules of retention judge the record.
    pub(crate) fn facts(&self) -> RecordFacts {
        RecordFacts::read(&self.stored.sealed.record, self.stored.recorded_at)
    }
}

/// A row of `stored_token` that names the person.
pub struct FoundEntry {
    /// The id of the row.
    pub id: [u8; 32],
    /// The last second for which the row is kept. It may have passed.
    pub expires_at: UnixTime,
    /// The decrypted content.
    pub members: Map<String, Value>,
}

/// What one step of a search has found.
#[derive(Default)]
pub struct Findings {
    /// The records, by log and number.
    pub records: Vec<FoundRecord>,
    /// The stored data of tokens and logins.
    pub stored: Vec<FoundEntry>,
    /// The number of rows and personal parts that could not be read. They may be the person's.
    pub unreadable: u64,
    /// The place at which the search continues, or `None` at its end.
    pub next: Option<SearchCursor>,
}

/// What a search reads.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scope {
    Records,
    RecordsAndEntries,
}

impl Custodian {
    /// Carries out one step of a search: about a second, with at most some hundred findings. Records come
    /// first, and stored entries last. `after` is `None` for the first step.
    ///
    /// # Errors
    /// The database fails. The step can be repeated.
    pub async fn search(
        &self,
        person: &PersonDigest,
        after: Option<SearchCursor>,
    ) -> Result<Findings, RetentionError> {
        self.search_step(person, after, Scope::RecordsAndEntries).await
    }

    /// Searches like [`Self::search`], but ends after the last record. Stored entries have no
    /// index, so reading them takes far longer in a region with many opaque tokens.
    ///
    /// # Errors
    /// The database fails. The step can be repeated.
    pub async fn search_records(
        &self,
        person: &PersonDigest,
        after: Option<SearchCursor>,
    ) -> Result<Findings, RetentionError> {
        self.search_step(person, after, Scope::Records).await
    }

    async fn search_step(
        &self,
        person: &PersonDigest,
        after: Option<SearchCursor>,
        scope: Scope,
    ) -> Result<Findings, RetentionError> {
        let is_in_scope = |cursor: &SearchCursor| {
            scope == Scope::RecordsAndEntries || !matches!(cursor, SearchCursor::StoredToken(_))
        };
        let began = Instant::now();
        let mut found = Findings {
            next: after.or(Some(SearchCursor::START)).filter(is_in_scope),
            ..Findings::default()
        };
        while let Some(after) = found.next {
            if let SearchCursor::StoredToken(id) = after {
                self.find_entries(person, id, &mut found).await?;
            } else {
                let step = self.store.retention().find_person(person, after, &self.persons).await?;
                found.unreadable += step.unreadable;
                found.next = Some(step.next).filter(is_in_scope);
                for (log, stored) in step.records {
                    match self.open_found(person, log, stored) {
                        Some(record) => found.records.push(record),
                        None => found.unreadable += 1,
                    }
                }
            }
            if began.elapsed() >= STEP || found.records.len().max(found.stored.len()) >= FOUND_MAX {
                break;
            }
        }
        Ok(found)
    }

    /// Returns `None` if the personal part does not match its digest.
    fn open_found(
        &self,
        person: &PersonDigest,
        log: LogId,
        stored: StoredRecord,
    ) -> Option<FoundRecord> {
        // The key of a part depends only on the salt, which can be copied to another record with it.
        stored.sealed.verify().ok()?;
        let personal = self.persons.open(&stored.sealed)?;
        let (_, role) =
            names_in(&personal).find(|(name, _)| self.persons.digest(name) == *person)?;
        Some(FoundRecord { log, stored, personal, role })
    }

    async fn find_entries(
        &self,
        person: &PersonDigest,
        after: Option<[u8; 32]>,
        found: &mut Findings,
    ) -> Result<(), RetentionError> {
        let tokens = self.store.retention().stored_after(after).await?;
        found.next = tokens.last().map(|token| SearchCursor::StoredToken(Some(token.id)));
        for token in tokens {
            let content = self.persons.keys.open_stored(&token.id, &token.sealed);
            match content.as_ref().ok().and_then(|content| StoredContent::read(content)) {
                None => found.unreadable += 1,
                Some(StoredContent { names, json, .. })
                    if names.iter().any(|name| self.persons.digest(name) == *person) =>
                {
                    // An entry that names the person must be erased, whatever else it has.
                    let members = serde_json::from_slice(json).unwrap_or_default();
                    found.stored.push(FoundEntry {
                        id: token.id,
                        expires_at: token.expires_at,
                        members,
                    });
                }
                Some(_) => {}
            }
        }
        Ok(())
    }
}
