//! Finds the sessions that end with a person's logins, for operators and for providers.

use std::time::Duration;

use exequatur_exchange::{
    revocation::RevocationTarget,
    sessions::{EndedPerson, SESSIONS_LEVEL},
};
use exequatur_issuance::stored_tokens::StoredTokenError;
use exequatur_ledger::{Revoke, revocation::PendingRevocations, trailer::Trailer};
use exequatur_platform::clock::within;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::state::Facade;

/// The sessions of a person that have ended with a revocation, so that a renewed token without `auth_time`
/// is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum EndedSessions {
    /// All that this region remembers.
    Remembered,
    /// Those with a token of the last minutes. The region remembers others from feature level 2 on.
    Recent,
    /// Not all, because they are too many, or a row of the database cannot be decrypted.
    Partly,
    /// None, because the database did not answer in time.
    Unread,
}

impl Facade {
    /// Returns the revocations of the sessions of a person whose logins end with `revocations`, or `None` if
    /// `named` is no such person. Waits for the database for `wait` at most.
    pub(super) async fn end_sessions(
        &self,
        named: &RevocationTarget<'_>,
        revocations: &[Revoke],
        wait: Duration,
    ) -> Option<(Vec<Revoke>, EndedSessions)> {
        let person = EndedPerson::new(&self.policy, &self.seal, named, revocations)?;
        match within(wait, self.find_sessions(&person, revocations)).await {
            Ok(Ok(ended)) => return Some(ended),
            Ok(Err(error)) => tracing::warn!(%error, "cannot look up the sessions of a person"),
            Err(_late) => tracing::warn!("cannot look up the sessions of a person in time"),
        }
        // The person's revocation must not fail with the database.
        Some((Vec::new(), EndedSessions::Unread))
    }

    async fn find_sessions(
        &self,
        person: &EndedPerson<'_>,
        revocations: &[Revoke],
    ) -> Result<(Vec<Revoke>, EndedSessions), StoredTokenError> {
        let shared = &self.shared;
        let past = shared.revocations.past(shared.clock.now());
        let keys = revocations.iter().copied().collect::<PendingRevocations>().delta().keys;
        let keys: Vec<u64> = keys.into_iter().collect();
        let mut tokens = Vec::new();
        let mut last = None;
        loop {
            let page = shared.store.issued_with(keys.clone(), last, past).await?;
            let Some(end) = page.last() else { break };
            last = Some(*end);
            tokens.extend(page.iter().filter_map(|token| Trailer::from_bytes(&token.trailer)));
        }
        let remembers = shared.revocations.ledger().load().ledger.level() >= SESSIONS_LEVEL;
        let (starts, are_all) = if remembers {
            shared.stored_tokens.find_starts(person, past).await?
        } else {
            (Vec::new(), true)
        };
        let (ended, is_whole) = person.end_sessions(starts, &tokens);
        let reach = match (are_all && is_whole, remembers) {
            (false, _) => EndedSessions::Partly,
            (true, true) => EndedSessions::Remembered,
            (true, false) => EndedSessions::Recent,
        };
        Ok((ended, reach))
    }
}
