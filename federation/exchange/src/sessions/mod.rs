//! What a region remembers of the login sessions at its providers.
//!
//! | row | kept for | lets |
//! |---|---|---|
//! | [`SessionStart`] | sessions whose tokens lack `auth_time` | the end of a person's logins reach renewed tokens |
//! | [`NewestClaims`] | all sessions of a region that stores logins | a refresh follow what the provider has said since |
//!
//! Both are encrypted like the stored data of tokens, and name their person, so that an erasure finds
//! them. Several machines write one row without a lock: the database keeps the version that expires last,
//! and each change moves the expiry.

mod claim_sets;
mod ending;
mod newest;
mod start;

use std::sync::Arc;

use exequatur_audit::PersonName;
use exequatur_core::{oauth::TokenType, region::RegionId, time::UnixTime};
use exequatur_ledger::CLOCK_SECONDS_APART_MAX;
use exequatur_policy::{
    region_policy::RegionPolicy,
    subject::{PairwiseKey, Subject},
    trust::issued_at,
};
use exequatur_verify::jose::{base64url, sha256};
use serde_json::{Map, Value};

pub use self::{
    ending::EndedPerson,
    newest::{NewestClaims, Said},
    start::{SESSION_MEMORY, SessionStart},
};
use crate::{
    binding::KeyBinding,
    guest::pseudonym,
    party::token_subject,
    seal::{DigestKey, SealKeys},
    single_use::replay_key,
    verified::{AdmittedToken, Party, VerifiedToken},
};

/// The feature level from which a region stores these rows.
pub const SESSIONS_LEVEL: u16 = 2;

/// The first bytes of the ids of a person's [starts](SessionStart), by which a cut-off finds them. They
/// are few, so that many persons share them.
pub type Bucket = [u8; 2];

/// A person's token that names its session. Its signature was verified.
pub struct SessionToken<'p> {
    policy: &'p RegionPolicy,
    token: AdmittedToken<'p>,
    session: String,
    issued: UnixTime,
    now: UnixTime,
}

/// A row to save. It is personal data for the region's own database only.
pub struct SessionRow {
    /// The id of the row.
    pub id: [u8; 32],
    /// The expiry. It is later than that of the row from which this one was made.
    pub until: UnixTime,
    /// The time at which the row was first saved, by which an erasure covers it.
    pub began: UnixTime,
    /// The person's home region, if it is another one.
    pub home: Option<RegionId>,
    /// The names of the person.
    pub names: Vec<PersonName>,
    /// The data.
    pub members: Map<String, Value>,
}

impl<'p> SessionToken<'p> {
    /// Returns `None` if the token names no person, no session, or no time that has come.
    #[must_use]
    pub fn new(
        policy: &'p RegionPolicy,
        token: &Arc<VerifiedToken>,
        kind: TokenType,
        now: UnixTime,
    ) -> Option<Self> {
        let provider = policy.providers.get(token.issuer())?;
        let members = token.claims().members();
        let issued = issued_at(members).filter(|at| *at <= now.plus(provider.clock_slack))?;
        let person = token.claims().first_text(&provider.profile.subject)?;
        let token = AdmittedToken {
            provider,
            token: Arc::clone(token),
            expires: members.get("exp").and_then(exequatur_verify::jose::numeric_date)?,
            party: Party::Person(person.to_owned()),
            kind,
            bound: KeyBinding::No,
        };
        let session = token.session()?.to_owned();
        Some(Self { policy, token, session, issued, now })
    }

    fn name(&self) -> PersonName {
        person_name(&token_subject(&self.token))
    }

    fn id(&self, keys: &SealKeys, kind: &str) -> [u8; 32] {
        keyed(&keys.own.person_key(), kind, &self.name(), &self.session)
    }

    fn row(
        &self,
        pairwise: &PairwiseKey,
        id: [u8; 32],
        (saved, until): (UnixTime, UnixTime),
        members: Map<String, Value>,
    ) -> SessionRow {
        let host = self.policy.serving_stand_in.as_ref().map(|host| &host.region);
        let as_guest = host.map(|host| {
            let pseudonym = pseudonym(pairwise, host, &token_subject(&self.token));
            PersonName::of_guest(&self.policy.region, &pseudonym)
        });
        // The clock of a stand-in may be ahead of that of the home region, which dates an erasure.
        let ahead = host.map_or(0, |_| CLOCK_SECONDS_APART_MAX);
        SessionRow {
            id,
            until,
            began: UnixTime::from_seconds(saved.seconds().saturating_sub(ahead)),
            home: host.map(|_| self.policy.region.clone()),
            names: std::iter::once(self.name()).chain(as_guest).collect(),
            members,
        }
    }
}

/// Returns whether a token lacks the time of its login, so that a renewal looks like a new login.
#[must_use]
pub fn is_undated(token: &VerifiedToken) -> bool {
    token.claims().members().get("auth_time").is_none_or(Value::is_null)
}

fn person_name(person: &Subject<'_>) -> PersonName {
    PersonName::at_provider(person.issuer, person.value)
}

/// Returns an id that only the region can compute. A reader of the database could otherwise confirm a guess
/// of the person.
fn keyed(key: &DigestKey, kind: &str, person: &PersonName, session: &str) -> [u8; 32] {
    sha256(&key.person(&PersonName(replay_key(kind, &base64url(&person.0), session))).0)
}

fn bucket(keys: &SealKeys, person: &PersonName) -> Bucket {
    let [first, second, ..] = keyed(&keys.own.person_key(), "sessions of a person", person, "");
    [first, second]
}

fn time(stored: &Map<String, Value>, name: &str) -> Option<UnixTime> {
    stored.get(name)?.as_u64().map(UnixTime::from_seconds)
}

fn object(value: Value) -> Map<String, Value> {
    if let Value::Object(members) = value { members } else { Map::new() }
}
