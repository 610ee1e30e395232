//! The part of a record that names a person, and the requests for one person's data (GDPR Articles 15
//! and 17).

use std::{collections::BTreeSet, fmt};

use exequatur_core::{
    region::RegionId,
    time::{Ttl, UnixTime},
};
use exequatur_verify::jose::sha256;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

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
    /// The earliest time, by the clock of the person's home region, at which the exchange can have been
    /// from which the token derives. An erasure covers the record by this time, however late the token
    /// is. `None` for that exchange itself at home.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub began: Option<UnixTime>,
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
    /// True if what is found is erased and counted. Otherwise the answer has a copy of it.
    pub erases: bool,
    /// True if the name is that [of a guest](PersonName::of_guest). The region that searches sets it.
    #[serde(skip)]
    pub is_guest: bool,
}

/// The place at which a search goes on. It reads the audit logs, and then the stored data of tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum SearchCursor {
    /// The next tile of an audit log.
    Record {
        /// The log, as the signed number by which the database sorts logs.
        log: i64,
        /// The number of the tile's first record.
        seq: u64,
    },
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
    /// The number of other entries with claims: opaque and wrapped tokens, chains of calls, and sessions.
    pub stored_claims: u64,
    /// The content of the refresh tokens' entries and of the other ones.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stored: Vec<StoredClaims>,
    /// The region's periods. The answer to an erasure has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub periods: Option<RecordPeriods>,
    /// The number of rows and personal parts that could not be read, once for each issuer that was
    /// searched. They may be the person's.
    pub unreadable: u64,
    /// What an erasure has done. Its page has only this and `next`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub erased: Option<ErasureCounts>,
    /// The place at which the search continues, unless it has ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<SearchCursor>,
}

/// The times for which a region keeps the record of a token, in seconds, unless a hold extends them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RecordPeriods {
    /// The period of the personal part.
    pub personal: Ttl,
    /// The period of the public part.
    pub public: Ttl,
    /// The period in which no request erases the personal part.
    pub minimum: Option<Ttl>,
}

/// The claims that one or more stored entries have alike. They contain no token or other secret.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub struct StoredClaims {
    /// The reason why they are stored.
    pub kind: StoredKind,
    /// The role of the person. The claims of an actor's entry are another person's, and are left out.
    pub role: PersonRole,
    /// The number of entries.
    pub entries: u64,
    /// The time at which the last entry expires.
    pub until: UnixTime,
    /// The values, by the names of the claims.
    pub claims: Map<String, Value>,
}

/// The reason why a region stores claims.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum StoredKind {
    /// A refresh token continues a login. The claims are those of the provider's token.
    Login,
    /// A service may exchange its token for one of the next service.
    Call,
    /// A service gets the claims of an opaque or wrapped token by introspection.
    Token,
    /// A revocation or a refresh needs the start of a login session, or its newest claims.
    Session,
}

/// What an erasure has done in one region. It has no list of the records, which would tie them together
/// for any reader of the receipt.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ErasureCounts {
    /// The number of records whose personal part was erased.
    pub records: u64,
    /// The number of those records in which the person is the actor. A personal part is erased whole, so
    /// they no longer name their subjects either.
    pub as_actor: u64,
    /// The number of deleted refresh tokens, each with the claims of its login.
    pub refresh_tokens: u64,
    /// The number of other deleted entries with claims.
    pub stored_claims: u64,
    /// The number of records that a hold keeps.
    pub kept_by_hold: u64,
    /// The number of records that `audit.minimum` keeps.
    pub kept_by_minimum: u64,
    /// The number of rows and personal parts that could not be read, once for each issuer that was
    /// searched. They may be the person's.
    pub unreadable: u64,
    /// The services and the servers outside the federation that got tokens.
    pub services: BTreeSet<String>,
    /// The home regions of the person, if the records are those of a guest.
    pub homes: BTreeSet<RegionId>,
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
    /// The person's `sub` in the token. It is `None` for an actor.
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
    /// True if a stand-in has issued it.
    pub by_stand_in: bool,
    /// True if another party has acted for the person.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_actor: bool,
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
        let guest = self.guest.as_ref();
        let actor = self.actor.as_ref();
        let subject = [
            Some(PersonName::at_provider(&self.issuer, &self.subject)),
            guest.map(|guest| PersonName::of_guest(&guest.home, &guest.subject)),
        ];
        let actor = [
            actor.map(|actor| PersonName::at_provider(&actor.issuer, &actor.subject)),
            guest.and_then(|guest| Some(PersonName::of_guest(&guest.home, guest.actor.as_ref()?))),
        ];
        let subject = subject.into_iter().flatten().map(|name| (name, PersonRole::Subject));
        subject.chain(actor.into_iter().flatten().map(|name| (name, PersonRole::Actor)))
    }
}

impl PersonName {
    /// Returns the name of a person by their id at a provider. It needs no tenant, because the
    /// configuration gives each tenant an issuer of its own.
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
        // The length marks where the authority ends, so two persons never have the same input.
        Self(sha256(format!("{kind} {} {authority}{value}", authority.len()).as_bytes()))
    }
}

impl SearchCursor {
    /// The place before all rows.
    pub const START: Self = Self::Record { log: i64::MIN, seq: 0 };
}

impl SubjectPage {
    /// Adds the next step of the search.
    pub fn extend(&mut self, later: Self) {
        // A record counts once, even if two steps have found it.
        let known: BTreeSet<_> = self.records.iter().map(SubjectRecord::id).collect();
        let is_new = |record: &SubjectRecord| !known.contains(&record.id());
        let records: Vec<_> = later.records.into_iter().filter(is_new).collect();
        self.records.extend(records);
        for stored in later.stored {
            self.add_claims(stored);
        }
        self.periods = later.periods.or(self.periods);
        self.refresh_tokens = self.refresh_tokens.saturating_add(later.refresh_tokens);
        self.stored_claims = self.stored_claims.saturating_add(later.stored_claims);
        self.unreadable = self.unreadable.saturating_add(later.unreadable);
        if let Some(erased) = later.erased {
            self.erased.get_or_insert_default().extend(erased);
        }
        self.next = later.next;
    }

    /// Adds the content of stored entries, to an equal content if there is one.
    pub fn add_claims(&mut self, stored: StoredClaims) {
        let equal = self.stored.iter_mut().find(|known| {
            known.kind == stored.kind && known.role == stored.role && known.claims == stored.claims
        });
        match equal {
            Some(known) => {
                known.entries = known.entries.saturating_add(stored.entries);
                known.until = known.until.max(stored.until);
            }
            None => self.stored.push(stored),
        }
    }

    /// Returns the number of stored entries whose content the region has not sent.
    #[must_use]
    pub fn entries_without_claims(&self) -> u64 {
        let entries = self.refresh_tokens.saturating_add(self.stored_claims);
        self.stored.iter().fold(entries, |rest, stored| rest.saturating_sub(stored.entries))
    }

    /// Returns whether nothing of the person was found.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.records.is_empty() && self.refresh_tokens == 0 && self.stored_claims == 0
    }

    /// Removes the names of legal holds, which the person's home region does not learn.
    ///
    /// The names at this region's services are the person's data, so a copy has them. They give home no
    /// new power: it can already get a token in the name of each of its users.
    #[must_use]
    pub fn for_home(mut self) -> Self {
        for record in &mut self.records {
            if let Some(Retained::Hold(name)) = &mut record.retained {
                *name = None;
            }
        }
        self
    }

    /// Reduces the page to its counts, so that nothing in it leads to an erased record.
    #[must_use]
    pub fn for_erasure(&self) -> Self {
        Self { erased: Some(ErasureCounts::of_page(self)), next: self.next, ..Self::default() }
    }
}

impl SubjectRecord {
    fn id(&self) -> (&str, u64) {
        (&self.log, self.seq)
    }

    /// Returns the region to which the person went with this token, if it is a border grant.
    #[must_use]
    pub fn visited(&self) -> Option<RegionId> {
        self.border.as_ref()?.region()
    }
}

impl ErasureCounts {
    /// Counts what a step of an erasure has found.
    fn of_page(page: &SubjectPage) -> Self {
        let mut counts = Self {
            refresh_tokens: page.refresh_tokens,
            stored_claims: page.stored_claims,
            unreadable: page.unreadable,
            ..Self::default()
        };
        for record in &page.records {
            match record.retained {
                None => {
                    counts.records += 1;
                    counts.as_actor += u64::from(record.role == PersonRole::Actor);
                }
                Some(Retained::Hold(_)) => counts.kept_by_hold += 1,
                Some(Retained::Minimum(_)) => counts.kept_by_minimum += 1,
            }
            counts.homes.extend(record.home.clone());
            if record.visited().is_none() {
                counts.services.insert(record.resource.clone());
            }
        }
        counts
    }

    /// Adds the next step of the erasure.
    pub fn extend(&mut self, later: Self) {
        self.records = self.records.saturating_add(later.records);
        self.as_actor = self.as_actor.saturating_add(later.as_actor);
        self.refresh_tokens = self.refresh_tokens.saturating_add(later.refresh_tokens);
        self.stored_claims = self.stored_claims.saturating_add(later.stored_claims);
        self.kept_by_hold = self.kept_by_hold.saturating_add(later.kept_by_hold);
        self.kept_by_minimum = self.kept_by_minimum.saturating_add(later.kept_by_minimum);
        self.unreadable = self.unreadable.saturating_add(later.unreadable);
        self.services.extend(later.services);
        self.homes.extend(later.homes);
    }

    /// Returns whether a hold or `audit.minimum` has kept a record.
    #[must_use]
    pub const fn has_kept(&self) -> bool {
        self.kept_by_hold > 0 || self.kept_by_minimum > 0
    }

    /// Returns whether nothing of the person was found.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.records == 0 && self.refresh_tokens == 0 && self.stored_claims == 0 && !self.has_kept()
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
