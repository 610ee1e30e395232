//! The data of a token that revocations are matched against, and its bytes. Tokens carry it sealed,
//! and the database stores it. `node/docs/internals/token-exchange.md` defines the format.

use std::{collections::BTreeSet, fmt};

use exequatur_core::{
    fixed::{FixedBytes, List},
    region::RegionNumber,
    time::UnixTime,
};
use exequatur_verify::status_list::{LIST_SIZE, ListId, StatusReference};

use crate::{LedgerPosition, Target, login_key};

/// Maximum number of ancestors of a token: a stored login, a border grant, and the tokens of four
/// services that passed a request on. A token with more ancestors is refused before it is issued.
pub const ANCESTORS_MAX: usize = 6;
/// Length of every trailer in bytes. It is constant, so it reveals nothing about the content.
pub const TRAILER_BYTES: usize = FIXED_BYTES + ANCESTORS_MAX * ANCESTOR_BYTES;

/// Length of a truncated HMAC in bytes, as in the ledger's rows. Collisions among all people of a
/// federation are practically impossible.
pub const DIGEST_BYTES: usize = 16;

/// Length of the digests of one actor in bytes.
pub const ACTOR_BYTES: usize = 1 + 2 * DIGEST_BYTES + 4;

/// Length of all fields before the ancestors.
const FIXED_BYTES: usize = 64;
const ANCESTOR_BYTES: usize = 20;

const HAS_SUBJECT: u8 = 1;
const HAS_SESSION: u8 = 2;
const DATES_SESSION: u8 = 4;

/// The data that decides whether a token is revoked, readable by regions only. It is pseudonymous,
/// and is never logged, returned or printed.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Trailer {
    /// The ledger position that the node had applied when it issued the token.
    pub position: LedgerPosition,
    /// The home region of the subject, which made the digests and may revoke them; `None` in
    /// an empty trailer.
    pub home: Option<RegionNumber>,
    /// The digest of the subject for the reader.
    pub subject: Option<SubjectDigest>,
    /// The digest of the login session for the reader. If the global issuer names no session, it
    /// stands for all such logins of the person. `None` for a service without a session.
    pub session: Option<SessionDigest>,
    /// The time of the login. Only the issuing region gets it, and only for its own users.
    pub login: LoginTime,
    /// The client that got the token.
    pub client: ClientReference,
    /// The border under which the subject left its home region.
    pub rule: Option<RuleReference>,
    /// The tokens that this one was derived from, the latest first. If one of them or its client is
    /// revoked, so is this token.
    pub ancestors: List<Ancestor, ANCESTORS_MAX>,
    /// The people and services that act for the subject. If one of them is revoked, so is this token.
    /// They are not part of [the trailer's bytes](Self::to_bytes): a token carries them in a claim of
    /// their own, and the database has [a further trailer](Self::of_actors) for each.
    pub actors: Vec<ActorDigests>,
}

/// The digests by which a revocation matches an actor: a party that acts for the subject of a
/// token. The subject's home region makes them for the reader, and they are as pseudonymous as the
/// subject's.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct ActorDigests {
    /// The digest of the person or service.
    pub subject: SubjectDigest,
    /// The digest of its login session; `None` for a service without a session.
    pub session: Option<SessionDigest>,
    /// The time of its login. Only the issuing region gets it.
    pub login: LoginTime,
}

impl ActorDigests {
    /// Encodes flags, both digests and the time of the login, as a trailer does.
    #[must_use]
    pub fn to_bytes(&self) -> [u8; ACTOR_BYTES] {
        let mut writer = Writer { bytes: [0; ACTOR_BYTES], at: 0 };
        let flags = if self.login.dates_session { DATES_SESSION } else { 0 };
        writer.put([flags | self.session.map_or(0, |_| HAS_SESSION)]);
        writer.put(self.subject.fixed().0);
        writer.put(self.session.map_or([0; 16], |digest| digest.fixed().0));
        writer.put(self.login.seconds.to_be_bytes());
        writer.bytes
    }

    /// Decodes the digests. Returns `None` if encoding the result again would give other bytes.
    #[must_use]
    pub fn from_bytes(bytes: &[u8; ACTOR_BYTES]) -> Option<Self> {
        let mut reader = Reader(bytes);
        let [flags] = reader.take()?;
        let subject = SubjectDigest::from_fixed(FixedBytes(reader.take()?));
        let session = SessionDigest::from_fixed(FixedBytes(reader.take()?));
        let seconds = u32::from_be_bytes(reader.take()?);
        let read = Self {
            subject,
            session: (flags & HAS_SESSION != 0).then_some(session),
            login: LoginTime { seconds, dates_session: flags & DATES_SESSION != 0 },
        };
        (read.to_bytes() == *bytes).then_some(read)
    }
}

/// The digest of a person or a service of a global issuer, for one region. It is pseudonymous: it
/// is compared, replicated when the user is revoked, and never logged.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SubjectDigest(FixedBytes<DIGEST_BYTES>);

/// The digest of a login session at a global issuer, for one region. It is as pseudonymous as a
/// [`SubjectDigest`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SessionDigest(FixedBytes<DIGEST_BYTES>);

impl SubjectDigest {
    /// Takes the bytes of an existing digest.
    #[must_use]
    pub const fn from_fixed(bytes: FixedBytes<DIGEST_BYTES>) -> Self {
        Self(bytes)
    }

    /// Returns the digest in the ledger's form.
    #[must_use]
    pub const fn fixed(self) -> FixedBytes<DIGEST_BYTES> {
        self.0
    }

    /// Returns the revocation target of this user or service at its reader.
    #[must_use]
    pub const fn target(self) -> Target {
        Target::Subject(self.0)
    }
}

impl SessionDigest {
    /// Takes the bytes of an existing digest.
    #[must_use]
    pub const fn from_fixed(bytes: FixedBytes<DIGEST_BYTES>) -> Self {
        Self(bytes)
    }

    /// Returns the digest in the ledger's form.
    #[must_use]
    pub const fn fixed(self) -> FixedBytes<DIGEST_BYTES> {
        self.0
    }

    /// Returns the revocation target of this session at its reader.
    #[must_use]
    pub const fn target(self) -> Target {
        Target::Session(self.0)
    }
}

/// The time of a login by its provider's clock. A logout ends only the logins up to its own time.
/// Every logout ends a login with the default value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LoginTime {
    /// `auth_time` of the global token, or else its `iat`, in seconds since 1970.
    pub seconds: u32,
    /// False if the global token names a session, but not the time of the login. The token may have
    /// been renewed since the login, so a logout of that session ends it whenever it was issued.
    pub dates_session: bool,
}

impl LoginTime {
    /// Returns whether the logout of a person or session at this time ends the login.
    #[must_use]
    pub fn is_logged_out(self, target: &Target, at: UnixTime) -> bool {
        u64::from(self.seconds) <= at.seconds()
            || (matches!(target, Target::Session(_)) && !self.dates_session)
    }
}

/// A client, by its number in the region where it is registered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClientReference {
    /// The region; `None` in an empty trailer.
    pub region: Option<RegionNumber>,
    /// The number of the client there.
    pub number: u32,
}

/// A border, by its number in the region that wrote it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RuleReference {
    /// The region.
    pub region: RegionNumber,
    /// The number of the rule there.
    pub number: u32,
}

/// A token from which another was derived, by its index in a status list of its issuer.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Ancestor {
    /// The region that issued the token.
    pub region: RegionNumber,
    /// The status list index of the token.
    pub status: StatusReference,
    /// The client that got the token. A stand-in issues tokens to clients of another region.
    pub client: ClientReference,
}

impl Trailer {
    /// Returns a trailer for each actor, with the actor in place of the subject. The database stores
    /// them under the token's index, so a node finds the token when an actor is revoked just as it
    /// does for the subject.
    pub fn of_actors(&self) -> impl Iterator<Item = Self> {
        self.actors.iter().map(|actor| Self {
            subject: Some(actor.subject),
            session: actor.session,
            login: actor.login,
            ancestors: self.ancestors.clone(),
            actors: Vec::new(),
            ..*self
        })
    }

    /// Encodes the trailer. The bytes depend only on its content: numbers are in network byte
    /// order, and absent values are 0. Apart from the token, only the region's own database may
    /// contain them.
    #[must_use]
    pub fn to_bytes(&self) -> [u8; TRAILER_BYTES] {
        let mut writer = Writer { bytes: [0; TRAILER_BYTES], at: 0 };
        let flags = self.subject.map_or(0, |_| HAS_SUBJECT);
        let flags = flags | if self.login.dates_session { DATES_SESSION } else { 0 };
        writer.put([flags | self.session.map_or(0, |_| HAS_SESSION)]);
        // The list's type limits the number.
        writer.put([u8::try_from(self.ancestors.items().len()).unwrap_or(u8::MAX)]);
        writer.put(self.position.epoch.to_be_bytes());
        writer.put(self.position.index.to_be_bytes());
        writer.put(number(self.home));
        writer.put(self.subject.map_or([0; 16], |digest| digest.fixed().0));
        writer.put(self.session.map_or([0; 16], |digest| digest.fixed().0));
        writer.reference(self.client.region, self.client.number);
        let rule = self.rule;
        writer.reference(rule.map(|rule| rule.region), rule.map_or(0, |rule| rule.number));
        writer.put(self.login.seconds.to_be_bytes());
        for Ancestor { region, status, client } in self.ancestors.items() {
            writer.put(region.number().to_be_bytes());
            writer.put(status.list.bits().to_be_bytes());
            writer.put(status.index.to_be_bytes());
            writer.reference(client.region, client.number);
        }
        writer.bytes
    }

    /// Decodes a trailer. Returns `None` if encoding the result again would give other bytes.
    #[must_use]
    pub fn from_bytes(bytes: &[u8; TRAILER_BYTES]) -> Option<Self> {
        let mut reader = Reader(bytes);
        let [flags] = reader.take()?;
        let [count] = reader.take()?;
        let position = LedgerPosition {
            epoch: u32::from_be_bytes(reader.take()?),
            index: u64::from_be_bytes(reader.take()?),
        };
        let home = region(&mut reader)?;
        let subject = SubjectDigest::from_fixed(FixedBytes(reader.take()?));
        let session = SessionDigest::from_fixed(FixedBytes(reader.take()?));
        let client = client(&mut reader)?;
        let rule = rule(&mut reader)?;
        let seconds = u32::from_be_bytes(reader.take()?);
        let mut ancestors = Vec::new();
        for _ in 0..count {
            ancestors.push(ancestor(&mut reader)?);
        }
        let read = Self {
            position,
            home,
            subject: (flags & HAS_SUBJECT != 0).then_some(subject),
            session: (flags & HAS_SESSION != 0).then_some(session),
            login: LoginTime { seconds, dates_session: flags & DATES_SESSION != 0 },
            client,
            rule,
            ancestors: List::new(ancestors).ok()?,
            actors: Vec::new(),
        };
        // This rejects unknown flags, and data in unused fields.
        (read.to_bytes() == *bytes).then_some(read)
    }
}

/// Returns the search key under which a database stores the tokens that were derived from the token
/// with this status list index. List ids are random, so two tokens practically never share a key.
#[must_use]
pub fn reference_key(status: StatusReference) -> u64 {
    status.list.bits().wrapping_add(status.index.into())
}

/// Returns the search keys of a token, by which a database finds it when its subject, its session
/// or one of its ancestors is revoked.
#[must_use]
pub fn search_keys(trailer: &Trailer) -> BTreeSet<u64> {
    let subject = trailer.subject.map(|digest| login_key(&digest.fixed()));
    let session = trailer.session.map(|digest| login_key(&digest.fixed()));
    let ancestors = trailer.ancestors.items().iter().map(|ancestor| reference_key(ancestor.status));
    subject.into_iter().chain(session).chain(ancestors).collect()
}

impl fmt::Debug for SubjectDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SubjectDigest(redacted)")
    }
}

impl fmt::Debug for SessionDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SessionDigest(redacted)")
    }
}

impl fmt::Debug for ActorDigests {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ActorDigests(redacted)")
    }
}

impl fmt::Debug for Trailer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Trailer(redacted)")
    }
}

impl fmt::Debug for Ancestor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Ancestor(redacted)")
    }
}

/// Returns the number of a region, or 0 for none.
fn number(region: Option<RegionNumber>) -> [u8; 2] {
    region.map_or(0, RegionNumber::number).to_be_bytes()
}

fn region(reader: &mut Reader<'_>) -> Option<Option<RegionNumber>> {
    reader.take().map(|bytes| RegionNumber::new(u16::from_be_bytes(bytes)))
}

fn client(reader: &mut Reader<'_>) -> Option<ClientReference> {
    let region = region(reader)?;
    Some(ClientReference { region, number: u32::from_be_bytes(reader.take()?) })
}

fn rule(reader: &mut Reader<'_>) -> Option<Option<RuleReference>> {
    let region = region(reader)?;
    let number = u32::from_be_bytes(reader.take()?);
    Some(region.map(|region| RuleReference { region, number }))
}

fn ancestor(reader: &mut Reader<'_>) -> Option<Ancestor> {
    let region = region(reader)??;
    let list = ListId::new(u64::from_be_bytes(reader.take()?));
    let index = u32::from_be_bytes(reader.take()?);
    let client = client(reader)?;
    let status = StatusReference { list, index };
    (index < LIST_SIZE).then_some(Ancestor { region, status, client })
}

struct Writer<const BYTES: usize> {
    bytes: [u8; BYTES],
    at: usize,
}

impl<const BYTES: usize> Writer<BYTES> {
    /// Writes a part. All parts together have at most `BYTES`, so none is truncated.
    fn put<const N: usize>(&mut self, part: [u8; N]) {
        for (to, byte) in self.bytes.iter_mut().skip(self.at).zip(part) {
            *to = byte;
        }
        self.at += N;
    }

    /// Writes the number of a client or rule, after that of its region.
    fn reference(&mut self, region: Option<RegionNumber>, number_there: u32) {
        self.put(number(region));
        self.put(number_there.to_be_bytes());
    }
}

struct Reader<'a>(&'a [u8]);

impl Reader<'_> {
    fn take<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (part, rest) = self.0.split_first_chunk::<N>()?;
        self.0 = rest;
        Some(*part)
    }
}
