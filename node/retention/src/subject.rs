//! Finds and erases what this region has of one person. A search has steps of about a second, so that no
//! request lasts long, however large the logs are.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use exequatur_audit::{
    Crossing, PersonName, PersonRole, RecordFacts, Retained, Retention, SearchCursor, SubjectPage,
    SubjectQuery, SubjectRecord,
};
use exequatur_core::time::UnixTime;
use exequatur_exchange::stored_login::StoredLogin;
use exequatur_issuance::stored_tokens::split_stored;
use exequatur_operator::RecordedAction;
use exequatur_store::{LogId, StoredRecord};
use serde::Deserialize;
use tokio::time::Instant;

use crate::{Custodian, RetentionError};

/// The time after which a step reads no more rows.
const STEP: Duration = Duration::from_secs(1);
/// The number of records or stored entries after which a step reads no more rows.
const FOUND_MAX: usize = 256;

/// What a step has found.
#[derive(Default)]
struct Findings {
    page: SubjectPage,
    /// The records whose personal part may be erased.
    erasable: BTreeMap<LogId, BTreeSet<u64>>,
    /// The ids of the stored data.
    stored: Vec<[u8; 32]>,
}

/// The members of the record of a token that concern the person.
#[derive(Deserialize)]
struct Members {
    at: UnixTime,
    token_id: String,
    client: String,
    resource: String,
    scope: String,
    claims: Vec<String>,
    border: Option<Crossing>,
}

impl Custodian {
    /// Carries out one step of a report or an erasure, whose outcome is recorded without the
    /// person's name.
    ///
    /// # Errors
    /// The database fails. The step can be repeated.
    pub async fn serve_subject(
        &self,
        action: &RecordedAction,
        name: &PersonName,
        query: &SubjectQuery,
    ) -> Result<SubjectPage, RetentionError> {
        let needs_time = query.erases && self.settings.minimum.is_some();
        let now = self.past.or_else(|| (!needs_time).then(|| self.clock.now()));
        let rules = self.rules(now.ok_or(RetentionError::Clock)?).await?;
        let Findings { page, erasable, stored } = self.search(name, query, &rules).await?;
        let found = page.records.len();
        let entries = stored.len();
        if !query.erases {
            action.set_target(format!("personal parts: {found}, stored entries: {entries}"));
            return Ok(page);
        }
        let erased: usize = erasable.values().map(BTreeSet::len).sum();
        action
            .set_target(format!("personal parts: {erased} of {found}, stored entries: {entries}"));
        if !page.is_empty() {
            let rows = self.store.retention();
            for (log, records) in &erasable {
                rows.erase_parts(*log, records, &rules, &self.persons).await?;
            }
            rows.delete_stored(&stored).await?;
        }
        Ok(page)
    }

    async fn search(
        &self,
        name: &PersonName,
        query: &SubjectQuery,
        rules: &Retention,
    ) -> Result<Findings, RetentionError> {
        let (mut found, began) = (Findings::default(), Instant::now());
        found.page.next = query.after.or(Some(SearchCursor::START));
        while let Some(after) = found.page.next {
            if let SearchCursor::StoredToken(id) = after {
                self.search_stored(name, id, &mut found).await?;
            } else {
                let step = self.store.retention().find_person(name, after, &self.persons).await?;
                found.page.unreadable += step.unreadable;
                found.page.next = Some(step.next);
                for (log, stored) in &step.records {
                    found.add(*log, self.describe(name, *log, stored, query, rules));
                }
            }
            if began.elapsed() >= STEP
                || found.page.records.len().max(found.stored.len()) >= FOUND_MAX
            {
                break;
            }
        }
        Ok(found)
    }

    async fn search_stored(
        &self,
        name: &PersonName,
        after: Option<[u8; 32]>,
        found: &mut Findings,
    ) -> Result<(), RetentionError> {
        let tokens = self.store.retention().stored_after(after).await?;
        found.page.next = tokens.last().map(|token| SearchCursor::StoredToken(Some(token.id)));
        for token in tokens {
            let content = self.persons.keys.open_stored(&token.id, &token.sealed);
            match content.as_ref().ok().and_then(|content| split_stored(content)) {
                None => found.page.unreadable += 1,
                Some((names, json)) if names.contains(name) => {
                    let members = serde_json::from_slice(json).unwrap_or_default();
                    match StoredLogin::from_stored(&members) {
                        Some(_) => found.page.refresh_tokens += 1,
                        None => found.page.stored_claims += 1,
                    }
                    found.stored.push(token.id);
                }
                Some(_) => {}
            }
        }
        Ok(())
    }

    /// Returns `None` if the record is not that of a token, or its personal part does not match its digest.
    fn describe(
        &self,
        name: &PersonName,
        log: LogId,
        stored: &StoredRecord,
        query: &SubjectQuery,
        rules: &Retention,
    ) -> Option<SubjectRecord> {
        let Members { at, token_id, client, resource, scope, claims, border } =
            serde_json::from_slice(&stored.sealed.record).ok()?;
        // The key of a part depends only on the salt, which can be copied to another record with it.
        stored.sealed.verify().ok()?;
        let personal = self.persons.open(&stored.sealed)?;
        let (_, role) = personal.names().find(|(named, _)| named == name)?;
        // The pseudonym, the claims and the crossing of an actor's record are another person's.
        let is_subject = role == PersonRole::Subject;
        let border = border.filter(|_| is_subject);
        let visited = border.as_ref().and_then(Crossing::region);
        let is_trace = visited.is_some_and(|region| query.unfinished.contains(&region));
        let retained = rules.retains(&RecordFacts::read(&stored.sealed.record, stored.recorded_at));
        Some(SubjectRecord {
            log: log.to_string(),
            seq: stored.seq,
            home: personal.guest.map(|guest| guest.home),
            role,
            regional_subject: is_subject.then_some(personal.regional_subject),
            retained: retained.or(is_trace.then_some(Retained::Crossing)),
            at,
            token_id,
            client,
            resource,
            scope,
            claims: if is_subject { claims } else { Vec::new() },
            border,
        })
    }
}

impl Findings {
    fn add(&mut self, log: LogId, record: Option<SubjectRecord>) {
        let Some(record) = record else {
            self.page.unreadable += 1;
            return;
        };
        if record.retained.is_none() {
            self.erasable.entry(log).or_default().insert(record.seq);
        }
        self.page.records.push(record);
    }
}
