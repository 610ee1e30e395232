//! Logout tokens of global providers (OpenID Connect Back-Channel Logout 1.0 section 2.6).

use std::fmt;

use exequatur_core::{
    refusal::{self, Refusal},
    time::{Ttl, UnixTime},
};
use exequatur_policy::{
    claims::Pointer,
    region_policy::RegionPolicy,
    trust::{TimeFault, Upstream, check_issue_time, check_times},
};
use exequatur_verify::jose::{JwsError, UnverifiedJws};
use serde_json::{Map, Value};

use super::{IssuerKeys, SUBJECT_BYTES_MAX, VerifiedToken, signed_by};
use crate::{
    authenticate::{Replay, replay_key},
    cause,
    revocation::{RevocationTarget, RevokedParty},
};

/// Accepted `typ` values of a logout token. Older providers use the generic `JWT`, or omit `typ`.
const TYPS: [&str; 2] = ["logout+jwt", "jwt"];
/// The member of `events` that identifies a logout.
const LOGGED_OUT: &str = "http://schemas.openid.net/event/backchannel-logout";
/// Lifetime of a logout token without `exp`, which some providers omit. The specification
/// recommends at most two minutes (section 4).
const LIFETIME: Ttl = Ttl::from_seconds(120);

/// A user who was logged out.
pub struct Logout<'policy> {
    upstream: &'policy Upstream,
    ended: Ended,
    /// The replay entry. The token is accepted once, so that it does not end later logins.
    pub replay: Replay,
}

enum Ended {
    /// One login session, and its user if the provider names them.
    Session(String, Option<String>),
    /// All login sessions of a user.
    Subject(String),
}

impl<'policy> Logout<'policy> {
    /// Returns the target to revoke.
    #[must_use]
    pub fn named(&self) -> RevocationTarget<'_> {
        let upstream = self.upstream;
        let party = |value| RevokedParty {
            upstream: &upstream.name,
            tenant: upstream.tenant.as_deref(),
            value,
            service: false,
        };
        match &self.ended {
            Ended::Session(session, person) => {
                RevocationTarget::LoggedOut(party(session), person.as_deref())
            }
            Ended::Subject(person) => RevocationTarget::LoggedOutPerson(party(person)),
        }
    }

    /// Returns whether the logout names a session, but not its user.
    #[must_use]
    pub const fn names_only_session(&self) -> bool {
        matches!(self.ended, Ended::Session(_, None))
    }

    /// Returns the provider.
    #[must_use]
    pub const fn upstream(&self) -> &'policy Upstream {
        self.upstream
    }
}

impl fmt::Debug for Logout<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Logout").field("upstream", &self.upstream.name).finish_non_exhaustive()
    }
}

/// Returns whether the region accepts logout tokens.
#[must_use]
pub fn takes_logouts(policy: &RegionPolicy) -> bool {
    policy.upstreams.values().any(|u| !u.logout_audience.is_empty())
}

/// A refused logout token.
#[derive(Debug)]
pub struct RefusedLogout<'policy> {
    /// The refusal.
    pub refusal: Refusal,
    /// The provider that has signed the logout token, and the fault of the token. `None` if the
    /// signature is invalid, or if the token is another token of the provider: its users have such
    /// tokens and could cause false alarms.
    pub fault: Option<(&'policy Upstream, LogoutFault)>,
}

impl From<Refusal> for RefusedLogout<'_> {
    fn from(refusal: Refusal) -> Self {
        Self { refusal, fault: None }
    }
}

/// The fault of a logout token that a provider has signed, with the remedy. The login continues.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum LogoutFault {
    #[error(
        "`aud` is not in `logout_audience` of the `[[upstream]]`: add the client's id at the \
         provider there"
    )]
    Audience,
    #[error(
        "`events` has no object `{LOGGED_OUT}`: configure the provider to send OpenID Connect \
         back-channel logouts"
    )]
    Event,
    #[error(
        "it has expired: compare the provider's clock with this node's, and check how long the \
         provider takes to send it"
    )]
    Expired,
    /// A time is not a number of seconds, or `exp` is not after `iat`.
    #[error("`iat`, `exp` or `nbf` is not a valid time: correct it at the provider")]
    Malformed,
    #[error("`{0}` is missing or is not valid: configure the provider to send it")]
    Missing(&'static str),
    #[error(
        "it has neither `sid` nor `sub` as `profile` of the `[[upstream]]` reads them from other \
         tokens: compare `session` and `subject` there with the provider's tokens"
    )]
    Nameless,
    #[error("it contains `nonce`, which a logout token must not have: correct it at the provider")]
    Nonce,
    #[error(
        "`iat` or `nbf` is in the future: correct the clock of the provider or of this node, or \
         raise `clock_slack` of the `[[upstream]]`"
    )]
    NotYetValid,
    /// The logout token is accepted, but it cannot end all tokens of its login.
    #[error(
        "it has `sid` but no `sub` that `profile` of the `[[upstream]]` reads, and other tokens of \
         the provider name no session: configure the provider to send `sub` in logout tokens, or \
         `sid` in access tokens"
    )]
    SessionOnly,
    #[error("it is valid for longer than `lifetime_max` of the `[[upstream]]`: raise it")]
    TooLong,
    #[error("`typ` of its header is not `logout+jwt`: correct it at the provider")]
    Type,
}

impl LogoutFault {
    /// Returns whether a wrong clock of this node can be the cause.
    #[must_use]
    pub const fn depends_on_clock(self) -> bool {
        matches!(self, Self::Expired | Self::NotYetValid)
    }
}

impl From<TimeFault> for LogoutFault {
    fn from(fault: TimeFault) -> Self {
        match fault {
            TimeFault::Expired => Self::Expired,
            TimeFault::Malformed(_) | TimeFault::Reversed => Self::Malformed,
            TimeFault::Missing(name) => Self::Missing(name),
            TimeFault::NotYetValid => Self::NotYetValid,
            TimeFault::TooLong => Self::TooLong,
        }
    }
}

/// Reads a logout token.
///
/// # Errors
/// The provider's logout tokens are not accepted, or the token is invalid or names neither a
/// subject nor a session that the provider's other tokens name.
pub fn logged_out<'policy>(
    policy: &'policy RegionPolicy,
    read: Result<UnverifiedJws, JwsError>,
    keys: Option<&IssuerKeys>,
    now: UnixTime,
) -> Result<Logout<'policy>, RefusedLogout<'policy>> {
    let untrusted = refusal::LOGOUT_TOKEN_UNTRUSTED;
    let jws = read.map_err(|fault| untrusted.because(fault.to_string()))?;
    let upstream = policy.upstreams.get(jws.issuer().unwrap_or_default());
    let upstream = upstream.ok_or_else(|| untrusted.because(cause::of_issuer(policy)))?;
    let Some(IssuerKeys::Available(keys)) = keys else {
        return Err(Refusal::from(refusal::ISSUER_KEYS_UNAVAILABLE).into());
    };
    let token = signed_by(jws, upstream, keys);
    let token = token.map_err(|(_, cause)| untrusted.because(cause))?;
    let is_event = token.claims().members().contains_key("events");
    accept(upstream, &token, now).map_err(|fault| RefusedLogout {
        refusal: refusal::LOGOUT_TOKEN_UNACCEPTABLE.because(fault.to_string()),
        fault: is_event.then_some((upstream, fault)),
    })
}

/// Checks a logout token whose signature is valid.
fn accept<'policy>(
    upstream: &'policy Upstream,
    token: &VerifiedToken,
    now: UnixTime,
) -> Result<Logout<'policy>, LogoutFault> {
    let payload = token.claims().members();
    let text = |name: &str| payload.get(name).and_then(Value::as_str).filter(|t| !t.is_empty());
    if token.typ().is_some_and(|typ| !TYPS.contains(&typ)) {
        return Err(LogoutFault::Type);
    }
    let happened = payload.get("events").and_then(|events| events.get(LOGGED_OUT));
    if !happened.is_some_and(Value::is_object) {
        return Err(LogoutFault::Event);
    }
    if !is_for_region(upstream, payload) {
        return Err(LogoutFault::Audience);
    }
    if payload.contains_key("nonce") {
        return Err(LogoutFault::Nonce);
    }
    let expires = expiry(upstream, payload, now)?;
    let id = text("jti").ok_or(LogoutFault::Missing("jti"))?;
    let replay = Replay {
        key: replay_key("logout", &upstream.issuer, id),
        expires,
        refusal: refusal::LOGOUT_TOKEN_UNACCEPTABLE,
    };
    // `sid` and `sub` count only if the region reads the same claims from the provider's other
    // tokens. Otherwise the logout would match no token and revoke nothing, without an error.
    let named = |name: &str| text(name).filter(|t| t.len() <= SUBJECT_BYTES_MAX).map(str::to_owned);
    let reads = |pointers: &[Pointer], at: &str| pointers.iter().any(|p| p.as_str() == at);
    let session = named("sid").filter(|_| reads(&upstream.profile.session, "/sid"));
    let subject = named("sub").filter(|_| reads(&upstream.profile.subject, "/sub"));
    let ended = match (session, subject) {
        (Some(session), person) => Ended::Session(session, person),
        (None, Some(person)) => Ended::Subject(person),
        (None, None) => return Err(LogoutFault::Nameless),
    };
    Ok(Logout { upstream, ended, replay })
}

/// Returns whether `aud` names one of the region's clients at the provider.
fn is_for_region(upstream: &Upstream, payload: &Map<String, Value>) -> bool {
    let is_ours = |value: &Value| {
        value.as_str().is_some_and(|value| upstream.logout_audience.iter().any(|o| o == value))
    };
    match payload.get("aud") {
        Some(Value::Array(many)) => many.iter().any(is_ours),
        Some(one) => is_ours(one),
        None => false,
    }
}

fn expiry(
    upstream: &Upstream,
    payload: &Map<String, Value>,
    now: UnixTime,
) -> Result<UnixTime, LogoutFault> {
    if !payload.contains_key("iat") {
        return Err(LogoutFault::Missing("iat"));
    }
    let slack = upstream.clock_slack;
    Ok(if payload.contains_key("exp") {
        check_times(payload, now, slack, upstream.lifetime_max)?
    } else {
        check_issue_time(payload, now, slack, LIFETIME)?
    })
}
