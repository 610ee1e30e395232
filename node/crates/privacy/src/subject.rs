//! Says what this region has of one person, for a report or an erasure. A search has steps of about a
//! second, so that no request lasts long, however large the logs are.

mod claims;

use exequatur_admin_api::RecordedAction;
use exequatur_audit::{
    Crossing, PersonName, PersonRole, RecordPeriods, Retention, StoredClaims, StoredKind,
    SubjectPage, SubjectQuery, SubjectRecord,
};
use exequatur_core::time::UnixTime;
use exequatur_evidence::retention::RetentionError;
use exequatur_issuance::stored_tokens::StoredContent;
use serde::Deserialize;
use serde_json::Map;

use crate::{
    Custodian,
    search::{FoundEntry, FoundRecord},
};

/// The number of stored entries that one statement reads.
const ENTRIES_AT_ONCE: usize = 64;

/// The members of the record of a token that concern the person.
#[derive(Deserialize)]
struct Members {
    at: UnixTime,
    token_id: String,
    /// Only a stand-in writes it.
    home: Option<String>,
    client: String,
    resource: String,
    scope: String,
    claims: Vec<String>,
    border: Option<Crossing>,
}

impl Custodian {
    /// Carries out one step of a report or an erasure. The page of an erasure has only
    /// [counts](SubjectPage::for_erasure).
    ///
    /// The action's records get no count, not even those of a report: a reader of the database could
    /// match it with the records that lack their personal part.
    ///
    /// # Errors
    /// The database fails, or an erasure needs the time while the clocks differ. The step can be repeated.
    pub async fn serve_subject(
        &self,
        _action: &RecordedAction,
        name: &PersonName,
        query: &SubjectQuery,
    ) -> Result<SubjectPage, RetentionError> {
        let rules = self.subject_rules(query.erases).await?;
        let found = self.search(&self.persons.digest(name), query.after).await?;
        let mut page = SubjectPage {
            periods: Some(self.periods()),
            unreadable: found.unreadable,
            next: found.next,
            ..SubjectPage::default()
        };
        for record in &found.records {
            match describe(record, &rules) {
                Some(record) => page.records.push(record),
                None => page.unreadable += 1,
            }
        }
        for entry in &found.stored {
            match claims::kind(&entry.members) {
                StoredKind::Login => page.refresh_tokens += 1,
                StoredKind::Call | StoredKind::Token | StoredKind::Session => {
                    page.stored_claims += 1;
                }
            }
        }
        if query.erases {
            self.erase_found(&found, &rules).await?;
            return Ok(page.for_erasure());
        }
        for entries in found.stored.chunks(ENTRIES_AT_ONCE) {
            self.copy_claims(name, query.is_guest, entries, &mut page).await?;
        }
        Ok(page)
    }

    /// Returns the periods of the records of tokens.
    #[must_use]
    pub const fn periods(&self) -> RecordPeriods {
        RecordPeriods {
            personal: self.settings.keep,
            public: self.settings.requests,
            minimum: self.settings.minimum,
        }
    }

    /// Adds the content of stored entries to a page. An entry is also found by the name of its actor, who
    /// must not get the claims of its subject. Only the row's list of names tells the two apart.
    async fn copy_claims(
        &self,
        name: &PersonName,
        is_guest: bool,
        entries: &[FoundEntry],
        page: &mut SubjectPage,
    ) -> Result<(), RetentionError> {
        let ids = entries.iter().map(|entry| entry.id).collect();
        // An entry that has expired is still data until it is deleted.
        let rows = self.store.stored_tokens(ids, UnixTime::from_seconds(0)).await?;
        for entry in entries {
            let sealed = rows.get(&entry.id);
            let content =
                sealed.and_then(|sealed| self.persons.keys.open_stored(&entry.id, sealed).ok());
            // The entry may have gone since the search. The page then shows that a content is missing.
            let Some(StoredContent { names, .. }) =
                content.as_ref().and_then(|content| StoredContent::read(content))
            else {
                continue;
            };
            let role = role_among(&names, name, is_guest);
            page.add_claims(StoredClaims {
                kind: claims::kind(&entry.members),
                role,
                entries: 1,
                until: entry.expires_at,
                claims: match role {
                    PersonRole::Subject => claims::copy(&entry.members),
                    PersonRole::Actor => Map::new(),
                },
            });
        }
        Ok(())
    }
}

/// Returns the role of a name among those of a stored entry. They are in the order of
/// [`exequatur_audit::PersonalData::names`]: the subject at its issuer, the subject as a guest if it is one,
/// and then the same of the actor.
fn role_among(names: &[PersonName], name: &PersonName, is_guest: bool) -> PersonRole {
    if names.get(usize::from(is_guest)) == Some(name) {
        PersonRole::Subject
    } else {
        PersonRole::Actor
    }
}

/// Returns `None` if the record is not that of a token.
fn describe(found: &FoundRecord, rules: &Retention) -> Option<SubjectRecord> {
    let FoundRecord { log, stored, personal, role } = found;
    let Members { at, token_id, home, client, resource, scope, claims, border } =
        serde_json::from_slice(&stored.sealed.record).ok()?;
    // The pseudonym, the claims and the crossing of an actor's record are another person's.
    let is_subject = *role == PersonRole::Subject;
    Some(SubjectRecord {
        log: log.to_string(),
        seq: stored.seq,
        home: personal.guest.as_ref().map(|guest| guest.home.clone()),
        role: *role,
        regional_subject: is_subject.then(|| personal.regional_subject.clone()),
        retained: rules.retains(&found.facts()),
        at,
        token_id,
        client,
        resource,
        scope,
        claims: if is_subject { claims } else { Vec::new() },
        border: border.filter(|_| is_subject),
        by_stand_in: home.is_some(),
        has_actor: is_subject && personal.actor.is_some(),
    })
}

#[cfg(test)]
mod tests {
    use exequatur_audit::{Guest, PersonalActor, PersonalData};
    use exequatur_core::region::RegionId;

    use super::*;

    #[test]
    fn the_names_of_a_stored_entry_tell_its_subject_from_its_actor() {
        let home = RegionId::new("eu").unwrap();
        for (has_actor, is_guest) in [(false, false), (false, true), (true, false), (true, true)] {
            let personal = PersonalData {
                issuer: "provider".to_owned(),
                subject: "ada".to_owned(),
                regional_subject: "sub".to_owned(),
                began: None,
                actor: has_actor.then(|| PersonalActor {
                    issuer: "provider".to_owned(),
                    subject: "bob".to_owned(),
                }),
                guest: is_guest.then(|| Guest {
                    home: home.clone(),
                    subject: "ada".to_owned(),
                    actor: has_actor.then(|| "bob".to_owned()),
                }),
            };
            let names: Vec<_> = personal.names().map(|(name, _)| name).collect();
            for (id, role) in [("ada", PersonRole::Subject), ("bob", PersonRole::Actor)] {
                let at_provider = PersonName::at_provider("provider", id);
                assert_eq!(role_among(&names, &at_provider, false), role);
                if is_guest {
                    assert_eq!(role_among(&names, &PersonName::of_guest(&home, id), true), role);
                }
            }
        }
    }
}
