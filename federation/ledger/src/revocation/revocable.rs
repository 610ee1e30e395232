//! The attributes of a token or a login that a revocation can match.

use exequatur_core::{
    fixed::FixedBytes,
    region::RegionNumber,
    time::{Ttl, UnixTime},
};
use exequatur_verify::status_list::StatusReference;

use crate::{
    LedgerPosition, Mode, Target, logout_lifetime,
    trailer::{ActorDigests, Ancestor, ClientReference, LoginTime, Trailer},
};

/// Retention time of an operator's cut-off of a person, in which older logins are recognised. It is
/// the longest retention time of the ledger, less one hour by which the ledger's time may be behind.
///
/// A row of the ledger does not contain the time of its cut-off. Every cut-off of a person is
/// proposed with an expiry that is this far ahead, so that its time can be derived: see
/// [`ended_at`].
pub const PERSON_CUTOFF_LIFETIME: Ttl = Ttl::from_seconds(400 * 24 * 3_600 - 3_600);

/// The digest of a person or session, with the region that owns it.
pub type OwnedDigest = (RegionNumber, FixedBytes<16>);

/// One revoked token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Revocation {
    /// The status list index of the token.
    pub status: StatusReference,
    /// The expiry time of the token.
    pub expires: UnixTime,
}

/// All attributes of a token that a revocation can match. Unknown attributes are `None` or empty,
/// and an unknown `position` is the default one, which every cut-off covers.
#[derive(Clone, Copy, Debug)]
pub struct RevocableToken<'a> {
    /// The region that issued the token; `None` for this region.
    pub issuer: Option<RegionNumber>,
    /// The token's status list index.
    pub status: StatusReference,
    /// The ledger position that the node had applied when it issued the token.
    pub position: LedgerPosition,
    /// The client that received the token: the region that registered it, and its number there.
    pub client: Option<(RegionNumber, u32)>,
    /// The digest of the person that the home region made for this reader.
    pub subject: Option<OwnedDigest>,
    /// The digest of the login session that the home region made for this reader.
    pub session: Option<OwnedDigest>,
    /// The time of the login. An earlier logout does not cover the token.
    pub login: LoginTime,
    /// The border under which the token was issued: the region that made the rule, and its
    /// number.
    pub rule: Option<(RegionNumber, u32)>,
    /// The tokens from which this one was derived, with their clients.
    pub ancestors: &'a [Ancestor],
    /// The parties that act for the subject. The subject's home region made their digests.
    pub actors: &'a [ActorDigests],
}

impl<'a> RevocableToken<'a> {
    /// Describes a token of this region of which only the status list index is known.
    #[must_use]
    pub const fn from_status(status: StatusReference) -> Self {
        Self {
            issuer: None,
            status,
            position: LedgerPosition { epoch: 0, index: 0 },
            client: None,
            subject: None,
            session: None,
            login: LoginTime { seconds: 0, dates_session: false },
            rule: None,
            ancestors: &[],
            actors: &[],
        }
    }

    /// Describes a token of this region with its sealed data.
    #[must_use]
    pub fn from_trailer(status: StatusReference, trailer: &'a Trailer) -> Self {
        let owned = |digest: Option<FixedBytes<16>>| trailer.home.zip(digest);
        Self {
            issuer: None,
            status,
            position: trailer.position,
            client: client_registration(trailer.client),
            subject: owned(trailer.subject.map(|digest| digest.fixed())),
            session: owned(trailer.session.map(|digest| digest.fixed())),
            login: trailer.login,
            rule: trailer.rule.map(|rule| (rule.region, rule.number)),
            ancestors: trailer.ancestors.items(),
            actors: &trailer.actors,
        }
    }

    /// Returns the token once for its subject, and once for each actor in place of the subject.
    pub(super) fn for_each_party(&self) -> impl Iterator<Item = Self> {
        let home = self.subject.map(|(home, _)| home);
        let of_actors = self.actors.iter().map(move |actor| Self {
            subject: home.zip(Some(actor.subject.fixed())),
            session: home.zip(actor.session.map(|digest| digest.fixed())),
            login: actor.login,
            ..*self
        });
        std::iter::once(*self).chain(of_actors)
    }

    /// Returns the targets by which a cut-off covers the token, except lists.
    pub(super) fn targets(&self) -> impl Iterator<Item = (RegionNumber, Target)> {
        let ancestors = self.ancestors.iter().map(|ancestor| client_registration(ancestor.client));
        let clients = std::iter::once(self.client).chain(ancestors).flatten();
        let clients = clients.map(|(owner, number)| (owner, Target::Client(number)));
        let rule = self.rule.map(|(owner, number)| (owner, Target::BorderRule(number)));
        login_targets(self.subject, self.session).chain(clients).chain(rule)
    }
}

/// Returns the targets by which a login ends.
pub(super) fn login_targets(
    subject: Option<OwnedDigest>,
    session: Option<OwnedDigest>,
) -> impl Iterator<Item = (RegionNumber, Target)> {
    let person = subject.map(|(owner, digest)| (owner, Target::Subject(digest)));
    let account = subject.map(|(owner, digest)| (owner, Target::Account(digest)));
    let session = session.map(|(owner, digest)| (owner, Target::Session(digest)));
    [person, account, session].into_iter().flatten()
}

/// Returns the region that registered a client, and the client's number there; `None` in an empty
/// trailer.
fn client_registration(client: ClientReference) -> Option<(RegionNumber, u32)> {
    client.region.map(|region| (region, client.number))
}

/// The attributes of a login at a global provider that a revocation can match.
#[derive(Clone, Copy, Debug)]
pub struct Login {
    /// The digest of the person that the home region made for this reader.
    pub subject: Option<OwnedDigest>,
    /// The digest of the session. If the provider names no session, it stands for all such logins
    /// of the person.
    pub session: Option<OwnedDigest>,
    /// True if the provider names the session.
    pub names_session: bool,
    /// The time of the login (`auth_time`), or the issue time of the global token if the provider
    /// does not send `auth_time`.
    pub authenticated: UnixTime,
    /// Maximum time that the provider's clock may be ahead of the federation's.
    pub clock_slack: Ttl,
    /// The time of the login for logouts. The provider dates them too, so they need no slack.
    pub time: LoginTime,
}

/// The effect of revocations on a requested token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RevocationStatus {
    /// No revocation applies.
    Free,
    /// A cut-off covers the login. The user must log in again.
    LoggedOut,
    /// A block applies. No token is issued until it is lifted or ends.
    Blocked,
    /// A revocation is proposed and not yet applied here: a token issued now might be revoked at
    /// once, or stay valid although its revocation was confirmed.
    Undecided,
}

/// Returns the time at which a revocation ended logins, by the clock of the node that proposed it.
/// It follows from the expiry, because each mode has its own retention time.
#[must_use]
pub const fn ended_at(mode: Mode, expires_at: UnixTime) -> UnixTime {
    match mode {
        Mode::Logout(hours) => expires_at.minus(logout_lifetime(hours)),
        Mode::Cutoff | Mode::Block(_) | Mode::Lift(_) => expires_at.minus(PERSON_CUTOFF_LIFETIME),
    }
}

impl Login {
    /// Returns the person, the account and the session.
    pub(super) fn targets(&self) -> impl Iterator<Item = (RegionNumber, Target)> {
        login_targets(self.subject, self.session)
    }

    /// Returns whether a revocation of one of the [targets](Self::targets) at this time ends the
    /// login. The cut-off of a named session is permanent. Without a name, only the time
    /// distinguishes an old login from a new one.
    pub(super) fn is_over(&self, target: &Target, mode: Mode, ended_at: UnixTime) -> bool {
        // A logout accompanies the block of an account, and its release ends nothing.
        if matches!(target, Target::Account(_)) {
            return false;
        }
        match mode {
            Mode::Logout(_) => self.time.is_logged_out(target, ended_at),
            Mode::Cutoff | Mode::Block(_) | Mode::Lift(_) => {
                (self.names_session && matches!(target, Target::Session(_)))
                    || self.authenticated <= ended_at.plus(self.clock_slack)
            }
        }
    }
}
