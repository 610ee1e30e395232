//! The part of a record that names a person, and the requests for one person's data (GDPR Articles 15
//! and 17).

use std::{collections::BTreeSet, fmt};

use exequatur_core::{region::RegionId, time::UnixTime};
use exequatur_verify::jose::sha256;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Retained;

/// The part of a record that names a person.
#[derive(Serialize, Deserialize)]
pub struct PersonalData {
    /// The provider or region that names the person.
    pub issuer: String,
    /// The person's id at that issuer.
    pub subject: String,
    /// `sub` of the token.
    pub regional_subject: String,
    /// The party that acted for the person.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub actor: Option<PersonalActor>,
    /// The names by which another region asks, if that is the person's home.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub guest: Option<Guest>,
}

/// The party of an actor token.
#[derive(Serialize, Deserialize)]
pub struct PersonalActor {
    /// The provider that names the actor.
    pub issuer: String,
    /// The actor's id at that provider.
    pub subject: String,
}

/// A user of another region, who has crossed a border or is served by a stand-in.
#[derive(Clone, Serialize, Deserialize)]
pub struct Guest {
    /// The home region.
    pub home: RegionId,
    /// The pseudonym that the home region has of the user for this region.
    pub subject: String,
    /// The same of the actor.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub actor: Option<String>,
}

/// The digest by which a region finds a person's data. It has no key, so it is personal data.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct PersonName(pub [u8; 32]);

/// The HMAC of a [`PersonName`] under a key that never leaves its region. The region finds a person's data by
/// it, and can keep it after an erasure: without the key, a guessed id cannot be tested against it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PersonDigest(pub [u8; 16]);

/// The role of a person in a token.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum PersonRole {
    /// The token is for the person.
    Subject,
    /// The person has acted for somebody else.
    Actor,
}

/// One step of a search for a person's data in one region.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SubjectQuery {
    /// The end of the last step.
    pub after: Option<SearchCursor>,
    /// True if what is found is erased.
    pub erases: bool,
    /// The regions to which the person's crossings are [not erased](Retained::Crossing).
    pub unfinished: BTreeSet<RegionId>,
}

/// The last row that a search has read. It reads the tables in this order, so that records which are
/// packed meanwhile are found in their tile.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum SearchCursor {
    /// A segment, by its log and its first record.
    Segment(i64, i64),
    /// A tile, in the same way.
    Tile(i64, i64),
    /// The stored data of a token, by its id, or the beginning of their table.
    StoredToken(Option<[u8; 32]>),
}

/// What a search has found.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct SubjectPage {
    /// The records whose personal part names the person.
    pub records: Vec<SubjectRecord>,
    /// The number of refresh tokens, used ones too. Each is stored with the claims of its login.
    pub refresh_tokens: u64,
    /// The number of other entries with claims: opaque and wrapped tokens, and chains of calls.
    pub stored_claims: u64,
    /// The number of rows and personal parts that could not be read. They may be the person's.
    pub unreadable: u64,
    /// The place at which the search continues, unless it has ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<SearchCursor>,
}

/// A token that names a person.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub struct SubjectRecord {
    /// The number of the log, in hexadecimal digits.
    pub log: String,
    /// The number of the record.
    pub seq: u64,
    /// The home region of the person, if it is another one.
    pub home: Option<RegionId>,
    /// The role of the person.
    pub role: PersonRole,
    /// The person's `sub` in the token. Other regions do not learn it.
    pub regional_subject: Option<String>,
    /// The reason why a request does not erase the personal part.
    pub retained: Option<Retained>,
    /// The time of the token.
    pub at: UnixTime,
    /// Its `jti`.
    pub token_id: String,
    /// The client that has requested it.
    pub client: String,
    /// The service, region or server that it is for.
    pub resource: String,
    /// Its scopes.
    pub scope: String,
    /// The names of its claims.
    pub claims: Vec<String>,
    /// The border that it crosses or has crossed.
    pub border: Option<Crossing>,
}

/// The part of a [`Border`](crate::Border) that concerns the person.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct Crossing {
    /// The region or the outside server to which the person went; `None` at the destination.
    pub to: Option<String>,
    /// The purpose.
    pub purpose: String,
    /// The code of the legal basis.
    pub legal_basis: String,
}

impl PersonalData {
    /// Returns every name by which the record is found.
    pub fn names(&self) -> impl Iterator<Item = (PersonName, PersonRole)> {
        let (guest, actor) = (self.guest.as_ref(), self.actor.as_ref());
        let subject = [
            Some(PersonName::at_provider(&self.issuer, &self.subject)),
            guest.map(|it| PersonName::of_guest(&it.home, &it.subject)),
        ];
        let actor = [
            actor.map(|it| PersonName::at_provider(&it.issuer, &it.subject)),
            guest.and_then(|it| Some(PersonName::of_guest(&it.home, it.actor.as_ref()?))),
        ];
        let subject = subject.into_iter().flatten().map(|name| (name, PersonRole::Subject));
        subject.chain(actor.into_iter().flatten().map(|name| (name, PersonRole::Actor)))
    }
}

impl PersonName {
    /// Returns the name of a person by their id at a provider.
    #[must_use]
    pub fn at_provider(issuer: &str, subject: &str) -> Self {
        Self::new("provider", issuer, subject)
    }

    /// Returns the name of a [`Guest`]. It equals no name at a provider and none of another home, so a
    /// region can ask only about its own users.
    #[must_use]
    pub fn of_guest(home: &RegionId, pseudonym: &str) -> Self {
        Self::new("guest", home.as_str(), pseudonym)
    }

    /// Returns the name under which the `sub` of one of the region's tokens leads to that token's record.
    #[must_use]
    pub fn of_pseudonym(sub: &str) -> Self {
        Self::new("pseudonym", "", sub)
    }

    fn new(kind: &str, authority: &str, value: &str) -> Self {
        Self(sha256(format!("{kind} {} {authority}{value}", authority.len()).as_bytes()))
    }
}

impl SearchCursor {
    /// The place before all rows.
    pub const START: Self = Self::Segment(i64::MIN, -1);
}

impl SubjectPage {
    /// Adds the next step of the search.
    pub fn extend(&mut self, later: Self) {
        self.records.extend(later.records);
        self.refresh_tokens = self.refresh_tokens.saturating_add(later.refresh_tokens);
        self.stored_claims = self.stored_claims.saturating_add(later.stored_claims);
        self.unreadable = self.unreadable.saturating_add(later.unreadable);
        self.next = later.next;
    }

    /// Returns whether nothing of the person was found.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.records.is_empty() && self.refresh_tokens == 0 && self.stored_claims == 0
    }

    /// Removes what the person's home region does not learn.
    #[must_use]
    pub fn for_home(mut self) -> Self {
        for record in &mut self.records {
            record.regional_subject = None;
            if let Some(Retained::Hold(name)) = &mut record.retained {
                *name = None;
            }
        }
        self
    }
}

impl Crossing {
    /// Returns the region to which the person went. The issuer of an outside server is no region.
    #[must_use]
    pub fn region(&self) -> Option<RegionId> {
        RegionId::new(self.to.as_ref()?).ok()
    }
}

impl fmt::Debug for PersonalData {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PersonalData(redacted)")
    }
}

impl fmt::Debug for PersonName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PersonName(redacted)")
    }
}

impl fmt::Debug for PersonDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PersonDigest(redacted)")
    }
}
