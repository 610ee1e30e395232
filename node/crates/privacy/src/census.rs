//! Counts the records and stored logins that a change of the configuration would affect.
//!
//! A log can have billions of records, and an operator waits for the plan. So a count ends after a
//! fixed time, and then is a lower bound.

use std::{collections::BTreeSet, ops::Range, time::Duration};

use exequatur_audit::{EventKind, RecordClass, RecordFacts, Retention, TILE_WIDTH};
use exequatur_core::time::{Ttl, UnixTime};
use exequatur_evidence::retention::RetentionError;
use exequatur_exchange::stored_login::StoredLogin;
use exequatur_issuance::stored_tokens::StoredContent;
use exequatur_policy::change::{AffectedData, Count};
use exequatur_store::StoreError;
use serde::{Deserialize, de::IgnoredAny};
use serde_json::{Map, Value};
use tokio::time::{Instant, timeout_at};

use crate::Custodian;

/// The time limit for reading records. Stored logins have a limit of the same length.
const COUNTING_MAX: Duration = Duration::from_secs(2);
/// The longest lifetime of an access token.
const TOKEN_LIFETIME_MAX: Ttl = Ttl::from_seconds(3_600);

/// The members of a record by which it is selected.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Members {
    event: String,
    resource: String,
    provider: Option<String>,
    tenant: Option<String>,
    border: Option<IgnoredAny>,
    claims: Vec<String>,
    expires: UnixTime,
}

impl Custodian {
    /// Returns the counts for each of `affected`, in the same order. Nothing is changed or recorded, and
    /// no personal part of a record is opened.
    ///
    /// # Errors
    /// The database fails.
    pub async fn count(
        &self,
        affected: &[&AffectedData],
    ) -> Result<Vec<Vec<Count>>, RetentionError> {
        let rules = self.rules(self.clock.now()).await?;
        let (records, are_all_records) = self.count_records(affected, &rules).await?;
        let (logins, are_all_logins) = self.count_logins(affected, rules.now).await?;
        let count =
            |what: &str, number, is_complete| Count { what: what.to_owned(), number, is_complete };
        let counts = affected.iter().zip(records).zip(logins).map(|((data, records), logins)| {
            let records = label(data).map(|what| count(what, records, are_all_records));
            let has_logins =
                matches!(data, AffectedData::Users { .. } | AffectedData::TokensOfClients(_));
            let logins = has_logins.then(|| count("stored logins", logins, are_all_logins));
            logins.into_iter().chain(records).collect()
        });
        Ok(counts.collect())
    }

    /// Returns the numbers, and whether all records were read.
    async fn count_records(
        &self,
        affected: &[&AffectedData],
        rules: &Retention,
    ) -> Result<(Vec<u64>, bool), RetentionError> {
        let mut numbers = vec![0; affected.len()];
        let periods: Vec<_> = affected.iter().map(|data| period(data, rules)).collect();
        let needed = periods.iter().filter(|period| !period.is_empty()).cloned();
        let Some(whole) = needed.reduce(|a, b| a.start.min(b.start)..a.end.max(b.end)) else {
            return Ok((numbers, true));
        };
        let deadline = Instant::now() + COUNTING_MAX;
        let mut is_complete = true;
        for stored in self.store.audit_logs().await? {
            let search = self.store.records_between(stored.log, whole.clone());
            let Ok(records) = timeout_at(deadline, search).await else {
                return Ok((numbers, false));
            };
            let records = records?;
            if records.is_empty() {
                continue;
            }
            for index in records.start / TILE_WIDTH..records.end.div_ceil(TILE_WIDTH) {
                if Instant::now() >= deadline {
                    return Ok((numbers, false));
                }
                let content = match self.store.tile(stored.log, index).await {
                    Ok(tile) => tile.content,
                    // A damaged tile must not prevent a plan. The count becomes a lower bound.
                    Err(StoreError::Altered { .. }) => {
                        is_complete = false;
                        continue;
                    }
                    Err(error) => return Err(error.into()),
                };
                for sealed in
                    content.entries().unwrap_or_default().iter().filter_map(|entry| entry.record())
                {
                    let facts = RecordFacts::read(&sealed.record, UnixTime::default());
                    let members = serde_json::from_slice(&sealed.record).unwrap_or_default();
                    for ((data, period), number) in affected.iter().zip(&periods).zip(&mut numbers)
                    {
                        *number += u64::from(
                            period.contains(&facts.at) && selects(data, &facts, &members, rules),
                        );
                    }
                }
            }
        }
        Ok((numbers, is_complete))
    }

    /// Returns the numbers, and whether all stored data was read.
    async fn count_logins(
        &self,
        affected: &[&AffectedData],
        now: UnixTime,
    ) -> Result<(Vec<u64>, bool), RetentionError> {
        // A login has a row for each refresh token that it has had.
        let mut logins = vec![BTreeSet::new(); affected.len()];
        let deadline = Instant::now() + COUNTING_MAX;
        let mut is_complete = true;
        let mut after = None;
        while affected.iter().any(|data| {
            matches!(data, AffectedData::Users { .. } | AffectedData::TokensOfClients(_))
        }) {
            let rows = self.store.retention().stored_after(after).await?;
            let Some(last) = rows.last() else { break };
            after = Some(last.id);
            for row in &rows {
                let content = self.persons.keys.open_stored(&row.id, &row.sealed);
                let Some(StoredContent { json, .. }) =
                    content.as_ref().ok().and_then(|content| StoredContent::read(content))
                else {
                    is_complete = false;
                    continue;
                };
                let members: Map<String, Value> = serde_json::from_slice(json).unwrap_or_default();
                let Some(login) =
                    StoredLogin::from_stored(&members).filter(|login| login.until() > now)
                else {
                    continue;
                };
                for (data, found) in affected.iter().zip(&mut logins) {
                    let is_affected = if let AffectedData::Users { issuers, .. } = data {
                        issuers.iter().any(|issuer| issuer == login.issuer())
                    } else {
                        matches!(data, AffectedData::TokensOfClients(clients) if clients.contains(login.client().as_str()))
                    };
                    found.extend(is_affected.then(|| login.revocation().status));
                }
            }
            if Instant::now() >= deadline {
                is_complete = false;
                break;
            }
        }
        Ok((logins.iter().map(|found| found.len() as u64).collect(), is_complete))
    }
}

const fn label(data: &AffectedData) -> Option<&'static str> {
    Some(match data {
        AffectedData::Users { .. } => "records of tokens of this provider",
        AffectedData::Tokens | AffectedData::TokensFor(_) | AffectedData::TokensWithClaim(_) => {
            "recorded tokens with the present names"
        }
        AffectedData::TokensOfClients(_) => "unexpired tokens",
        AffectedData::PersonalParts { .. } => "records of users' tokens of that age",
        AffectedData::RequestsOlderThan(_) | AffectedData::ChangesOlderThan(_) => {
            "records of that age"
        }
        AffectedData::Named => return None,
    })
}

/// Returns the times of the records that can be affected.
fn period(data: &AffectedData, rules: &Retention) -> Range<UnixTime> {
    let beginning = UnixTime::default();
    let end = rules.now.plus(Ttl::from_seconds(1));
    match data {
        AffectedData::Users { .. }
        | AffectedData::Tokens
        | AffectedData::TokensFor(_)
        | AffectedData::TokensWithClaim(_) => beginning..end,
        AffectedData::TokensOfClients(_) => rules.now.minus(TOKEN_LIFETIME_MAX)..end,
        AffectedData::PersonalParts { older_than, younger_than } => {
            rules.now.minus(*younger_than)..end.minus(*older_than)
        }
        AffectedData::RequestsOlderThan(age) | AffectedData::ChangesOlderThan(age) => {
            beginning..end.minus(*age)
        }
        AffectedData::Named => beginning..beginning,
    }
}

fn selects(data: &AffectedData, facts: &RecordFacts, members: &Members, rules: &Retention) -> bool {
    let is_token = members.event == EventKind::TokenAuthorized.as_str();
    // A client's token for itself has neither member, and no personal part.
    let is_of_user = is_token && (members.provider.is_some() || members.border.is_some());
    let is_free = || rules.holds.covering(facts).is_none();
    match data {
        AffectedData::Users { provider, tenant, .. } => {
            is_token && members.provider.as_ref() == Some(provider) && members.tenant == *tenant
        }
        AffectedData::Tokens => is_token,
        AffectedData::TokensFor(resource) => is_token && members.resource == *resource,
        AffectedData::TokensWithClaim(claim) => is_token && members.claims.contains(claim),
        AffectedData::TokensOfClients(clients) => {
            is_token
                && members.expires > rules.now
                && facts.client.as_ref().is_some_and(|client| clients.contains(client))
        }
        AffectedData::PersonalParts { .. } => is_of_user && is_free(),
        AffectedData::RequestsOlderThan(_) => facts.class == RecordClass::Request && is_free(),
        AffectedData::ChangesOlderThan(_) => facts.class == RecordClass::Change && is_free(),
        AffectedData::Named => false,
    }
}
