//! Translates an operator's revocation order, or the logout of a provider, into the revocations
//! that carry it out.
//!
//! Personal values are arguments and become digests. Each region reads other digests of a user. An
//! operator's order also revokes those of the other regions, for as long as tokens live there.
//! There are millions of logouts a day, so each takes one revocation for the home region, and a
//! node ends the few tokens that crossed a border by their status list indexes.

use std::{fmt, time::Duration};

use exequatur_core::{
    region::RegionNumber,
    time::{Ttl, UnixTime},
};
use exequatur_ledger::{
    BlockId, KeyThumbprint, LOGOUT_HOURS_MAX, Mode, Revoke, StatusTarget, Target, logout_lifetime,
    revocation::{PERSON_CUTOFF_LIFETIME, Revocation},
};
use exequatur_policy::{
    client::{ClientId, REFRESH_FOR_MAX},
    region_policy::{RegionPolicy, TOKEN_LIFETIME_MAX},
    subject::Subject,
    trust::{Marker, Provider},
};
use exequatur_verify::status_list::{ListId, StatusReference};

use super::{NotRevocableError, logout_retention::hours};
use crate::{
    seal::{DigestKey, SealKeys},
    token::RegionalToken,
};

/// Longest block, which equals the longest retention time of the ledger. A block can be renewed.
pub const BLOCK_MAX: Ttl = Ttl::from_seconds(400 * 24 * 3_600);
/// Retention time of an operator's cut-off of a session, longer than providers keep a login alive.
pub const SESSION_CUTOFF_LIFETIME: Ttl = Ttl::from_seconds(60 * 24 * 3_600);
/// Retention time of the cut-off of a client or list, longer than the lifetime of any token of a
/// region.
pub const TOKENS_CUTOFF_LIFETIME: Ttl = Ttl::from_seconds(24 * 3_600);
/// The longest time for which the ledger keeps a logout.
const LOGOUT_LIFETIME_MAX: Ttl = logout_lifetime(LOGOUT_HOURS_MAX);
/// Minimum retention time of a lift. The cut-off that remains after it has its own retention time.
const LIFT_LIFETIME: Ttl = Ttl::from_seconds(3_600);
/// The number of hours for which a revocation is kept for another region. Its tokens for a user
/// live for an hour after a border grant, which lives for a minute.
const ABROAD_HOURS: u8 = 2;
const ABROAD_LIFETIME: Ttl = logout_lifetime(ABROAD_HOURS);

/// The target of a revocation. It has no `Debug`, because it may contain personal data or a token.
#[derive(Clone, Copy)]
pub enum RevocationTarget<'a> {
    /// A client of the region, by its id.
    Client(&'a str),
    /// A person whose account the provider has disabled at this time since 1970.
    Disabled(RevokedParty<'a>, Duration),
    /// A person whose account the provider has enabled at this time since 1970. An operator who
    /// lifts the provider's block gives no time.
    Enabled(RevokedParty<'a>, Duration),
    /// A key of a region, by the region's name.
    Key(&'a str, KeyThumbprint),
    /// Every token of a list of the region.
    List(ListId),
    /// A stored login, by the revocation that ends it.
    Login(Revocation),
    /// A region, by its name.
    Region(&'a str),
    /// A border of the region, by its id, with all tokens that any region issued under it.
    Rule(&'a str),
    /// A login session at a provider.
    Session(RevokedParty<'a>),
    /// A login session whose end the provider has reported. The provider issues no more tokens for
    /// it except for offline access. If the provider also names the person by this subject, their
    /// logins without a named session end as well. Logins after this time do not.
    LoggedOut(RevokedParty<'a>, Option<&'a str>, UnixTime),
    /// A person whose every login session the provider has ended at this time.
    LoggedOutPerson(RevokedParty<'a>, UnixTime),
    /// A person or a service of a provider.
    Subject(RevokedParty<'a>),
    /// A token with the region's issuer, of either side of a failover.
    Token(&'a RegionalToken),
    /// A token or login of the region, as text. The region must find it before it can revoke it.
    TokenText(&'a str),
}

/// A subject or session of a provider. It is personal data, which is neither logged nor recorded.
#[derive(Clone, Copy)]
pub struct RevokedParty<'a> {
    /// Name of the `[[provider]]`.
    pub provider: &'a str,
    /// The provider's tenant, if it has several.
    pub tenant: Option<&'a str>,
    /// The value of the subject or session at the provider.
    pub value: &'a str,
    /// True if the subject is a service, not a person.
    pub service: bool,
}

/// The kind of revocation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RevocationMode {
    /// Revokes all earlier tokens and logins.
    Cutoff,
    /// Revokes like a cut-off, and prevents new tokens for this time.
    Block(Ttl),
    /// Ends a block.
    Lift,
}

/// The reason why a revocation order is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum OrderError {
    #[error("a block can last 1 s to {} days: renew it before it ends", BLOCK_MAX.seconds() / 86_400)]
    BlockLength,
    #[error(
        "the provider's tokens name no session (`session` of its profile): revoke the subject instead"
    )]
    NoSessions,
    #[error("the revocation of a token or a list is permanent: it cannot be blocked or lifted")]
    NotBlockable,
    #[error("the federation has no such region: `exequatur status` lists them")]
    UnknownRegion,
    #[error("the region has no such border: `[[border]]` of the region file lists them")]
    UnknownRule,
    #[error(
        "the region has no such client: `[[client]]` of the region file lists them. For a client of a \
         region that this one stands in for, add --home"
    )]
    UnknownClient,
    #[error(
        "the region has no such provider or tenant: `[[provider]]` of the region file lists them"
    )]
    UnknownProvider,
    #[error(transparent)]
    Unrevocable(#[from] NotRevocableError),
}

impl<'a> RevokedParty<'a> {
    /// Names a person of a provider, or the session of one.
    pub(crate) fn person(provider: &'a Provider, value: &'a str) -> Self {
        Self { provider: &provider.name, tenant: provider.tenant.as_deref(), value, service: false }
    }
}

impl fmt::Debug for RevokedParty<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Party").field("provider", &self.provider).finish_non_exhaustive()
    }
}

impl RevocationTarget<'_> {
    /// Returns the kind of target, for audit records.
    #[must_use]
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::Client(_) => "client",
            Self::Disabled(..) | Self::Enabled(..) => "account",
            Self::Key(..) => "key",
            Self::List(_) => "list",
            Self::Login(_) => "login",
            Self::Region(_) => "region",
            Self::Rule(_) => "rule",
            Self::LoggedOut(..) | Self::Session(_) => "session",
            Self::LoggedOutPerson(..) | Self::Subject(_) => "subject",
            Self::Token(_) | Self::TokenText(_) => "token",
        }
    }

    /// Returns the subject or session, if the target is one.
    #[must_use]
    pub const fn party(&self) -> Option<RevokedParty<'_>> {
        if let Self::Disabled(party, _)
        | Self::Enabled(party, _)
        | Self::LoggedOut(party, ..)
        | Self::LoggedOutPerson(party, _)
        | Self::Session(party)
        | Self::Subject(party) = self
        {
            Some(*party)
        } else {
            None
        }
    }

    /// Returns the name of the target, unless it is personal data or a secret.
    #[must_use]
    pub fn public_name(&self) -> Option<String> {
        match self {
            Self::Client(name) | Self::Region(name) | Self::Rule(name) => Some((*name).to_owned()),
            Self::Key(region, kid) => Some(format!("{region} {kid}")),
            Self::List(list) => Some(list.to_string()),
            Self::Token(token) => Some(token.token_id().to_owned()),
            Self::Disabled(..)
            | Self::Enabled(..)
            | Self::LoggedOut(..)
            | Self::LoggedOutPerson(..)
            | Self::Login(_)
            | Self::Session(_)
            | Self::Subject(_)
            | Self::TokenText(_) => None,
        }
    }
}

/// Returns the revocations that carry out the order, to be proposed together.
pub fn order(
    policy: &RegionPolicy,
    keys: &SealKeys,
    named: RevocationTarget<'_>,
    mode: RevocationMode,
    now: UnixTime,
) -> Result<Vec<Revoke>, OrderError> {
    let owner = policy.region_number;
    if let RevocationMode::Block(length) = mode
        && !(1..=BLOCK_MAX.seconds()).contains(&length.seconds())
    {
        return Err(OrderError::BlockLength);
    }
    let cutoff_only = matches!(
        named,
        RevocationTarget::Token(_)
            | RevocationTarget::List(_)
            | RevocationTarget::Login(_)
            | RevocationTarget::LoggedOut(..)
            | RevocationTarget::LoggedOutPerson(..)
    );
    if cutoff_only && mode != RevocationMode::Cutoff {
        return Err(OrderError::NotBlockable);
    }
    // A status list belongs to the region that issued the tokens. It may stand in for `owner`.
    let issuer = keys.region;
    let users = Users::new(policy, keys, now);
    let tokens =
        |owner, target| target_revocations(owner, target, mode, TOKENS_CUTOFF_LIFETIME, now);
    Ok(match named {
        RevocationTarget::Token(token) => {
            vec![by_index(token.signer().unwrap_or(issuer), token.status(), token.expires())]
        }
        RevocationTarget::Login(login) => vec![by_index(issuer, login.status, login.expires)],
        RevocationTarget::List(list) => tokens(issuer, Target::List(list)),
        RevocationTarget::Client(id) => {
            let id = ClientId::new(id);
            policy.clients.get(&id).ok_or(OrderError::UnknownClient)?;
            tokens(owner, Target::Client(id.number()))
        }
        RevocationTarget::Rule(id) => {
            let rule = policy.borders.get(id).ok_or(OrderError::UnknownRule)?;
            tokens(owner, Target::BorderRule(rule.number()))
        }
        RevocationTarget::Session(party) => {
            let session = session(policy, party)?;
            let of = |reader, key: &DigestKey| key.session(reader, &session).target();
            users.revoked(mode, SESSION_CUTOFF_LIFETIME, of)
        }
        RevocationTarget::Subject(party) => {
            let subject = subject(policy, party)?;
            let of = |reader, key: &DigestKey| {
                let digest = if party.service {
                    key.service(reader, &subject)
                } else {
                    key.subject(reader, &subject)
                };
                digest.target()
            };
            users.revoked(mode, PERSON_CUTOFF_LIFETIME, of)
        }
        RevocationTarget::LoggedOut(party, person, at) => users.session_ended(party, person, at)?,
        RevocationTarget::LoggedOutPerson(party, at) => users.person_logged_out(party, at)?,
        RevocationTarget::Disabled(party, at) => users.account(party, at, true)?,
        RevocationTarget::Enabled(party, at) => users.account(party, at, false)?,
        // These are revoked by other commands, which are signed.
        RevocationTarget::Key(..) | RevocationTarget::Region(_) => {
            return Err(OrderError::UnknownRegion);
        }
        RevocationTarget::TokenText(_) => return Err(NotRevocableError::Unknown.into()),
    })
}

/// Returns what a provider's logout or event needs besides [`order`] if the home region cannot look
/// up the tokens that have crossed a border: the revocations of the digests that other regions
/// read.
pub fn order_abroad(
    policy: &RegionPolicy,
    keys: &SealKeys,
    named: RevocationTarget<'_>,
    now: UnixTime,
) -> Result<Vec<Revoke>, OrderError> {
    let users = Users { names_abroad: true, ..Users::new(policy, keys, now) };
    let mut all = if let RevocationTarget::LoggedOut(party, person, at) = named {
        users.session_ended(party, person, at)?
    } else if let RevocationTarget::LoggedOutPerson(party, at) = named {
        users.person_logged_out(party, at)?
    } else if let RevocationTarget::Disabled(party, at) = named {
        users.account(party, at, true)?
    } else {
        return Ok(Vec::new());
    };
    let ordered = order(policy, keys, named, RevocationMode::Cutoff, now)?;
    all.retain(|revoke| !ordered.contains(revoke));
    Ok(all)
}

/// Returns the revocations after a provider has ended the offline access of a session. They refuse
/// further global tokens. The logout of the session ends what the region has issued.
pub(crate) fn end_offline_access(
    policy: &RegionPolicy,
    keys: &SealKeys,
    party: RevokedParty<'_>,
    at: UnixTime,
    now: UnixTime,
) -> Result<Vec<Revoke>, OrderError> {
    let users = Users::new(policy, keys, now);
    let provider = provider(policy, party).ok_or(OrderError::UnknownProvider)?;
    let ended = session(policy, party)?;
    let of = |reader, key: &DigestKey| key.offline_access(reader, &ended).target();
    Ok(users.logged_out(at, users.login_lifetime(provider), of))
}

/// Returns the revocations of one target. A block also needs a cut-off with its own expiry, from
/// which the time of the cut-off is derived. The ids of blocks and lifts follow from the view: see
/// [`RevocationView::block`](exequatur_ledger::revocation::RevocationView::block).
fn target_revocations(
    owner: RegionNumber,
    target: Target,
    mode: RevocationMode,
    kept: Ttl,
    now: UnixTime,
) -> Vec<Revoke> {
    let made = cutoff(owner, target, now.plus(kept));
    let with = |mode, length| Revoke { mode, expires_at: now.plus(length), ..made };
    match mode {
        RevocationMode::Cutoff => vec![made],
        // A block that outlives the cut-off would change the time that is derived from the expiry.
        RevocationMode::Block(length) => {
            let length = length.min(PERSON_CUTOFF_LIFETIME);
            vec![made, with(Mode::Block(BlockId::default()), length)]
        }
        RevocationMode::Lift => vec![with(Mode::Lift(BlockId::default()), LIFT_LIFETIME)],
    }
}

/// Returns the revocation of one token or stored login.
pub(super) const fn by_index(
    issuer: RegionNumber,
    status: StatusReference,
    expires_at: UnixTime,
) -> Revoke {
    let StatusReference { list, index } = status;
    cutoff(issuer, Target::Status(StatusTarget { list, index }), expires_at)
}

const fn cutoff(owner: RegionNumber, target: Target, expires_at: UnixTime) -> Revoke {
    Revoke { owner, target, mode: Mode::Cutoff, expires_at }
}

/// The facts from which the revocations of a session or person follow.
struct Users<'a> {
    policy: &'a RegionPolicy,
    keys: &'a SealKeys,
    /// The home region.
    owner: RegionNumber,
    now: UnixTime,
    /// True if a provider's logout or event also revokes the digests that other regions read,
    /// because the tokens that have crossed a border cannot be looked up. A stand-in never has that
    /// database.
    names_abroad: bool,
}

impl<'a> Users<'a> {
    fn new(policy: &'a RegionPolicy, keys: &'a SealKeys, now: UnixTime) -> Self {
        let owner = policy.region_number;
        Self { policy, keys, owner, now, names_abroad: keys.region != owner }
    }

    /// Returns the revocations that an operator requests. `target` returns the digest for a reader.
    /// A region for which no new tokens are sealed may still have older ones. A block may have been
    /// made under any earlier key.
    fn revoked(
        &self,
        mode: RevocationMode,
        kept: Ttl,
        target: impl Fn(RegionNumber, &DigestKey) -> Target,
    ) -> Vec<Revoke> {
        let Self { keys, owner, now, .. } = *self;
        let own = keys.digest.all().map(|key| target(owner, key));
        let mut revocations: Vec<Revoke> =
            own.flat_map(|target| target_revocations(owner, target, mode, kept, now)).collect();
        if mode != RevocationMode::Lift {
            revocations.extend(self.remote_revocations(now, target));
        }
        revocations
    }

    /// Returns the revocations of a session or person for the other regions, which read other
    /// digests. They end the logins up to `at`, so that a late logout spares the next login.
    fn remote_revocations(
        &self,
        at: UnixTime,
        target: impl Fn(RegionNumber, &DigestKey) -> Target,
    ) -> Vec<Revoke> {
        let Self { policy, keys, owner, now, .. } = *self;
        // The ledger cannot keep an earlier time for long enough.
        let at = at.max(now.plus(ABROAD_LIFETIME).minus(LOGOUT_LIFETIME_MAX));
        let hours = hours(at, now, ABROAD_LIFETIME).unwrap_or(LOGOUT_HOURS_MAX);
        let others =
            policy.issuing_regions().map(|(_, reader)| reader).filter(|reader| *reader != owner);
        let of = |reader: RegionNumber| {
            let targets = keys.digest.in_use().map(|key| target(reader, key));
            targets.map(|target| self.ended(target, at, hours)).collect::<Vec<_>>()
        };
        others.flat_map(of).collect()
    }

    /// Returns the revocations after the provider has ended a session.
    fn session_ended(
        &self,
        party: RevokedParty<'_>,
        person: Option<&str>,
        at: UnixTime,
    ) -> Result<Vec<Revoke>, OrderError> {
        let provider = provider(self.policy, party).ok_or(OrderError::UnknownProvider)?;
        let ended = session(self.policy, party)?;
        let of = |reader, key: &DigestKey| key.session(reader, &ended).target();
        let kept = self.login_lifetime(provider);
        // If the ledger cannot keep so early a time, a later one affects only the same session.
        let earliest = self.now.plus(kept).minus(LOGOUT_LIFETIME_MAX);
        let mut revocations = self.logged_out(at.max(earliest.min(self.now)), kept, of);
        let Some(value) = person.filter(|_| !names_every_session(provider)) else {
            return Ok(revocations);
        };
        let person = subject(self.policy, RevokedParty { value, ..party })?;
        // Logins are stored only if they name a session, so this need only outlive tokens.
        let kept = provider.lifetime_max.max(TOKEN_LIFETIME_MAX);
        if hours(at, self.now, kept).is_some() {
            let of = |reader, key: &DigestKey| key.unnamed_session(reader, &person).target();
            revocations.extend(self.logged_out(at, kept, of));
        } else {
            revocations.extend(self.person_logged_out(RevokedParty { value, ..party }, at)?);
        }
        Ok(revocations)
    }

    /// Returns the revocations after the provider has ended all sessions of a person.
    fn person_logged_out(
        &self,
        party: RevokedParty<'_>,
        at: UnixTime,
    ) -> Result<Vec<Revoke>, OrderError> {
        let provider = provider(self.policy, party).ok_or(OrderError::UnknownProvider)?;
        let person = subject(self.policy, party)?;
        let kept = self.login_lifetime(provider);
        let of = |reader, key: &DigestKey| key.subject(reader, &person).target();
        if kept > LOGOUT_LIFETIME_MAX {
            // The time of a cut-off follows from its retention time.
            return Ok(self.logged_out(at, PERSON_CUTOFF_LIFETIME, of));
        }
        // A late logout has a part of its retention time behind it. If the rest is too short for what
        // the last token from before it may have begun, it counts as later, and ends some more logins.
        let reach = at.plus(provider.lifetime_max).plus(self.issued_lifetime());
        let needed_until = reach.min(self.now.plus(kept));
        Ok(self.logged_out(at.max(needed_until.minus(LOGOUT_LIFETIME_MAX)), kept, of))
    }

    /// Returns the blocks or lifts after the provider has disabled or enabled an account. Their
    /// expiry follows from the time of the event, so a lift outlives every earlier block.
    fn account(
        &self,
        party: RevokedParty<'_>,
        at: Duration,
        is_disabled: bool,
    ) -> Result<Vec<Revoke>, OrderError> {
        let owner = self.owner;
        let person = subject(self.policy, party)?;
        // Events are dated in whole milliseconds. Of two from the same time, the block is the later.
        let number = u64::try_from(at.as_micros()).unwrap_or_default() + u64::from(is_disabled);
        let id = BlockId { number };
        let mode = if is_disabled { Mode::Block(id) } else { Mode::Lift(id) };
        let expires_at = UnixTime::from_seconds(at.as_secs()).plus(PERSON_CUTOFF_LIFETIME);
        let digests = self.keys.digest.all().map(|key| key.subject(owner, &person).fixed());
        let revoke = |digest| Revoke { owner, target: Target::Account(digest), mode, expires_at };
        let mut revocations: Vec<Revoke> = digests.map(revoke).collect();
        if is_disabled && self.names_abroad {
            let of = |reader, key: &DigestKey| key.subject(reader, &person).target();
            revocations.extend(self.remote_revocations(self.now, of));
        }
        Ok(revocations)
    }

    fn logged_out(
        &self,
        at: UnixTime,
        kept: Ttl,
        target: impl Fn(RegionNumber, &DigestKey) -> Target,
    ) -> Vec<Revoke> {
        let Self { keys, owner, now, .. } = *self;
        let own = keys.digest.in_use().map(|key| target(owner, key));
        let revocation = |target| match hours(at, now, kept) {
            Some(hours) => self.ended(target, at, hours),
            None if kept <= LOGOUT_LIFETIME_MAX => self.ended(target, at, LOGOUT_HOURS_MAX),
            // Only the operators' tables keep a row for so long: see `check_room_for_provider`.
            None => cutoff(owner, target, at.plus(kept)),
        };
        let mut revocations: Vec<Revoke> = own.map(revocation).collect();
        if self.names_abroad {
            revocations.extend(self.remote_revocations(at, target));
        }
        revocations
    }

    fn ended(&self, target: Target, at: UnixTime, hours: u8) -> Revoke {
        let expires_at = at.plus(logout_lifetime(hours));
        Revoke { owner: self.owner, target, mode: Mode::Logout(hours), expires_at }
    }

    /// Returns the longest time for which anything of a login is accepted after its end: tokens of
    /// the provider, and what the region has issued.
    fn login_lifetime(&self, provider: &Provider) -> Ttl {
        provider.lifetime_max.max(self.issued_lifetime())
    }

    /// Returns the longest lifetime of a token or stored login of the region. A stand-in stores no
    /// logins, but those of the home region continue when it returns.
    fn issued_lifetime(&self) -> Ttl {
        let at_home = self.is_stand_in().then_some(REFRESH_FOR_MAX);
        at_home.into_iter().fold(self.policy.issued_lifetime(), Ttl::max)
    }

    /// Returns whether this region stands in for the home region.
    fn is_stand_in(&self) -> bool {
        self.keys.region != self.owner
    }
}

/// Returns whether the region accepts only tokens of the provider that name their session.
fn names_every_session(provider: &Provider) -> bool {
    let session = &provider.profile.session;
    let names = |marker: &Marker| matches!(marker, Marker::Present(at) if session.contains(at));
    provider.required_claims.iter().any(names)
}

/// Returns a session of a provider whose tokens name sessions.
fn session<'a>(
    policy: &'a RegionPolicy,
    party: RevokedParty<'a>,
) -> Result<Subject<'a>, OrderError> {
    let session = subject(policy, party)?;
    if provider(policy, party).is_some_and(|provider| provider.profile.session.is_empty()) {
        return Err(OrderError::NoSessions);
    }
    Ok(session)
}

/// Returns a person or a service of a provider.
///
/// # Errors
/// The region has no such provider or tenant.
pub fn subject<'a>(
    policy: &'a RegionPolicy,
    party: RevokedParty<'a>,
) -> Result<Subject<'a>, OrderError> {
    let provider = provider(policy, party).ok_or(OrderError::UnknownProvider)?;
    let tenant = provider.tenant.as_deref();
    Ok(Subject { issuer: &provider.issuer, tenant, value: party.value })
}

pub(super) fn provider<'a>(
    policy: &'a RegionPolicy,
    party: RevokedParty<'_>,
) -> Option<&'a Provider> {
    let is = |provider: &&Provider| {
        provider.name == party.provider && provider.tenant.as_deref() == party.tenant
    };
    policy.providers.values().find(is)
}
