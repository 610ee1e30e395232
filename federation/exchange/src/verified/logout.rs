//! Logout tokens of global providers (OpenID Connect Back-Channel Logout 1.0 section 2.6).
//!
//! A logout can only take away, and many providers send it once. So a token whose signature, audience
//! and event fit is accepted, and its other faults are reported. It ends only the logins up to its
//! `iat`, so neither a delay nor a repetition harms a later login.

use std::fmt;

use exequatur_core::{
    refusal::{self, Hint, Refusal},
    time::{Ttl, UnixTime},
};
use exequatur_ledger::{Revoke, revocation::PERSON_CUTOFF_LIFETIME};
use exequatur_policy::{
    claims::Pointer,
    region_policy::RegionPolicy,
    trust::{Provider, TimeFault, check_issue_time, check_times, issued_at},
};
use exequatur_verify::jose::{JwsError, UnverifiedJws};
use serde_json::{Map, Value, json};

use super::{IssuerKeys, Mismatch, VerifiedToken, signed_by};
use crate::{
    cause,
    revocation::{
        OrderError, Present, RevocationMode, RevocationTarget, RevokedParty, end_offline_access,
        logout_reach, order,
    },
    seal::SealKeys,
    single_use::{Replay, personal_replay_key},
};

/// The `typ` values of a logout token. Older providers use the generic `JWT`, or omit `typ`.
const TYPS: [&str; 2] = ["logout+jwt", "jwt"];
/// The member of `events` that identifies a logout.
pub(crate) const LOGGED_OUT: &str = "http://schemas.openid.net/event/backchannel-logout";
/// The member of `events` with which Keycloak says that offline access ends too.
const OFFLINE_ACCESS_ENDED: &str = "revoke_offline_access";
/// Lifetime of a logout token without `exp`, which some providers omit. The specification
/// recommends at most two minutes (section 4).
const LIFETIME: Ttl = Ttl::from_seconds(120);
/// The maximum time by which `iat` may be ahead. A later one is not believed, because the user could
/// not log in until then.
pub(crate) const AHEAD_MAX: Ttl = Ttl::from_seconds(300);

/// A user who was logged out.
pub struct Logout<'policy> {
    provider: &'policy Provider,
    ended: LogoutScope,
    /// True if the provider has also ended the offline access that was granted in the session.
    ends_offline_access: bool,
    /// The time up to which logins end.
    pub(crate) at: UnixTime,
    /// The values of `logout_audience` that the token is for.
    pub(crate) clients: Vec<&'policy str>,
    /// What a repetition has in common with this token, and until when that matters.
    identity: (Value, UnixTime),
    /// The faults despite which the token is accepted.
    pub faults: Vec<LogoutFault>,
}

enum LogoutScope {
    /// One login session, and its user if the provider names them.
    Session(String, Option<String>),
    /// All login sessions of a user.
    Subject(String),
}

impl<'policy> Logout<'policy> {
    /// Returns the target to revoke.
    #[must_use]
    pub fn named(&self) -> RevocationTarget<'_> {
        let party = |value| RevokedParty::person(self.provider, value);
        match &self.ended {
            LogoutScope::Session(session, person) => {
                RevocationTarget::LoggedOut(party(session), person.as_deref(), self.at)
            }
            LogoutScope::Subject(person) => {
                RevocationTarget::LoggedOutPerson(party(person), self.at)
            }
        }
    }

    /// Returns the revocations that carry the logout out.
    ///
    /// # Errors
    /// `policy` is not the one with which the logout was read.
    pub fn revocations(
        &self,
        policy: &RegionPolicy,
        keys: &SealKeys,
        now: UnixTime,
    ) -> Result<Vec<Revoke>, OrderError> {
        let target = self.named();
        let mut revocations = order(policy, keys, target, RevocationMode::Cutoff, now)?;
        if let RevocationTarget::LoggedOut(session, _, at) = target
            && self.ends_offline_access
        {
            revocations.extend(end_offline_access(policy, keys, session, at, now)?);
        }
        Ok(revocations)
    }

    /// Returns the replay entry, so that a repeated token causes no further record and no further
    /// revocation. It depends on the region's key, because the token names a user.
    #[must_use]
    pub fn replay(&self, keys: &SealKeys) -> Replay {
        let (identity, expires) = &self.identity;
        let key = personal_replay_key(keys, "logout", &self.provider.issuer, identity);
        Replay {
            key,
            made_at: None,
            expires: *expires,
            refusal: refusal::LOGOUT_TOKEN_UNACCEPTABLE,
        }
    }

    /// Returns whether the logout names a session, but not its user.
    #[must_use]
    pub const fn names_only_session(&self) -> bool {
        matches!(self.ended, LogoutScope::Session(_, None))
    }

    /// Returns the provider.
    #[must_use]
    pub const fn provider(&self) -> &'policy Provider {
        self.provider
    }
}

impl fmt::Debug for Logout<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Logout").field("provider", &self.provider.name).finish_non_exhaustive()
    }
}

/// Returns whether the region accepts logout tokens.
#[must_use]
pub fn takes_logouts(policy: &RegionPolicy) -> bool {
    policy.providers.values().any(|u| !u.logout_audience.is_empty())
}

/// A refused logout token.
#[derive(Debug)]
pub struct RefusedLogout<'policy> {
    /// The refusal.
    pub refusal: Refusal,
    /// The provider that has signed the logout token, and the fault of the token. `None` if the
    /// signature is invalid, or if the token is another token of the provider: its users have such
    /// tokens and could cause false alarms.
    pub fault: Option<(&'policy Provider, LogoutFault)>,
    /// The value that has caused the fault.
    pub mismatch: Option<Box<Mismatch>>,
}

impl From<Refusal> for RefusedLogout<'_> {
    fn from(refusal: Refusal) -> Self {
        Self { refusal, fault: None, mismatch: None }
    }
}

/// The fault of a logout token that a provider has signed, with the remedy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum LogoutFault {
    #[error(
        "`aud` is not in `logout_audience` of the `[[provider]]`: add the client's id at the \
         provider there"
    )]
    Audience,
    #[error(
        "`events` has no member `{LOGGED_OUT}`: configure the provider to send OpenID Connect \
         back-channel logouts"
    )]
    Event,
    #[error("the event in `events` is not a JSON object: correct it at the provider")]
    EventValue,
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
        "it has neither `sid` nor `sub` as `profile` of the `[[provider]]` reads them from other \
         tokens: compare `session` and `subject` there with the provider's tokens"
    )]
    Nameless,
    /// The fault is not the token's.
    #[error(
        "providers have used up their share of a table of the ledger: end urgent logins with \
         `exequatur revoke`, and set `lifetime_max` of the `[[provider]]` to the real lifetime of \
         its tokens, at most 48 h"
    )]
    NoRoom,
    /// The provider can send the session, with this remedy.
    #[error("it has no `sid`, so it ends the user's logins on all devices. {0}")]
    NoSession(&'static str),
    #[error("it contains `nonce`, which a logout token must not have: correct it at the provider")]
    Nonce,
    #[error(
        "`iat` or `nbf` is in the future: correct the clock of the provider or of this node, or \
         raise `clock_slack` of the `[[provider]]`"
    )]
    NotYetValid,
    #[error(
        "it names no session, and `iat` is older than the longest lifetime of a token, so it was \
         not applied: compare the provider's clock with this node's, and if the user must still be \
         logged out, run `exequatur revoke subject`"
    )]
    Outdated,
    /// The logout token is accepted, but it cannot end all tokens of its login.
    #[error(
        "it has `sid` but no `sub` that `profile` of the `[[provider]]` reads, and other tokens of \
         the provider name no session: configure the provider to send `sub` in logout tokens, or \
         `sid` in access tokens. With Hydra, the consent application must copy `login_session_id` to \
         `session.access_token.sid`"
    )]
    SessionOnly,
    #[error("it is valid for longer than `lifetime_max` of the `[[provider]]`: raise it")]
    TooLong,
    #[error("`typ` of its header is not `logout+jwt`: correct it at the provider")]
    Type,
}

impl LogoutFault {
    /// Returns whether a wrong clock of this node can be the cause.
    #[must_use]
    pub const fn depends_on_clock(self) -> bool {
        matches!(self, Self::Expired | Self::NotYetValid | Self::Outdated)
    }

    /// Returns whether a token with this fault is refused, so that the login continues.
    #[must_use]
    pub const fn is_refused(self) -> bool {
        matches!(
            self,
            Self::Audience | Self::Event | Self::Nameless | Self::NoRoom | Self::Outdated
        )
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
/// Signature, audience or event do not fit, or the token names nothing that can end.
pub fn logged_out<'policy>(
    policy: &'policy RegionPolicy,
    read: Result<UnverifiedJws, JwsError>,
    keys: Option<&IssuerKeys>,
    present: Present,
) -> Result<Logout<'policy>, RefusedLogout<'policy>> {
    let untrusted = refusal::LOGOUT_TOKEN_UNTRUSTED;
    let jws = read.map_err(|fault| cause::refuse_unread(untrusted, fault))?;
    let provider = policy.providers.get(jws.issuer().unwrap_or_default());
    let provider = provider.ok_or_else(|| untrusted.because(cause::for_unknown_issuer(policy)))?;
    let Some(IssuerKeys::Available(keys)) = keys else {
        return Err(Refusal::from(refusal::ISSUER_KEYS_UNAVAILABLE).into());
    };
    let token = signed_by(jws, provider, keys);
    let token = token.map_err(|(_, cause)| untrusted.because(cause))?;
    // Users hold other tokens of the provider, and must not be able to cause alarms with them.
    let is_event = token.claims().members().contains_key("events");
    accept(policy, provider, &token, present).map_err(|fault| {
        let audience = token.claims().members().get("aud");
        let mismatch = (fault == LogoutFault::Audience)
            .then(|| Mismatch::new(audience, &provider.logout_audience));
        let hint = is_event.then(|| Hint::Fault(Mismatch::for_sender(mismatch.as_ref(), fault)));
        RefusedLogout {
            refusal: Refusal {
                hint,
                ..refusal::LOGOUT_TOKEN_UNACCEPTABLE.because(fault.to_string())
            },
            fault: is_event.then_some((provider, fault)),
            mismatch: mismatch.map(Box::new),
        }
    })
}

/// Checks a logout token whose signature is valid.
fn accept<'policy>(
    policy: &RegionPolicy,
    provider: &'policy Provider,
    token: &VerifiedToken,
    present: Present,
) -> Result<Logout<'policy>, LogoutFault> {
    let now = present.latest;
    let payload = token.claims().members();
    let reach = logout_reach(policy, provider);
    let text = |name: &str| payload.get(name).and_then(Value::as_str).filter(|t| !t.is_empty());
    let events = payload.get("events").ok_or(LogoutFault::Event)?;
    let is_listed =
        events.as_array().is_some_and(|all| all.iter().any(|event| event == LOGGED_OUT));
    if events.get(LOGGED_OUT).is_none() && !is_listed {
        return Err(LogoutFault::Event);
    }
    let is_addressed = |client: &&String| has_audience(payload, std::slice::from_ref(client));
    let clients: Vec<&str> =
        provider.logout_audience.iter().filter(is_addressed).map(String::as_str).collect();
    if clients.is_empty() {
        return Err(LogoutFault::Audience);
    }
    let issued = issued_at(payload).filter(|at| *at <= now.plus(AHEAD_MAX));
    // The replay entry of such a token is gone, so it must not affect other sessions again.
    let is_outdated = issued.is_some_and(|at| at.plus(reach) <= present.earliest);
    // `sid` and `sub` count only if the region reads the same claims from the provider's other
    // tokens. Otherwise the logout would match no token and revoke nothing, without an error.
    let named = |name: &str| text(name).map(str::to_owned);
    let reads = |pointers: &[Pointer], at: &str| pointers.iter().any(|p| p.as_str() == at);
    let session = named("sid").filter(|_| reads(&provider.profile.session, "/sid"));
    let subject = named("sub").filter(|_| reads(&provider.profile.subject, "/sub"));
    let ended = match (session, subject) {
        (Some(session), person) => LogoutScope::Session(session, person.filter(|_| !is_outdated)),
        (None, Some(_)) if is_outdated => return Err(LogoutFault::Outdated),
        (None, Some(person)) => LogoutScope::Subject(person),
        (None, None) => return Err(LogoutFault::Nameless),
    };
    let remedy = provider.remedies.session;
    // These faults are only reported, because a refusal would leave the user logged in.
    let faults = [
        (text("sid").is_none() && !remedy.is_empty()).then_some(LogoutFault::NoSession(remedy)),
        token.typ().is_some_and(|typ| !TYPS.contains(&typ)).then_some(LogoutFault::Type),
        (!events.get(LOGGED_OUT).is_some_and(Value::is_object)).then_some(LogoutFault::EventValue),
        payload.contains_key("nonce").then_some(LogoutFault::Nonce),
        text("jti").is_none().then_some(LogoutFault::Missing("jti")),
        expiry(provider, payload, now).err(),
    ];
    Ok(Logout {
        provider,
        ended,
        ends_offline_access: events.get(OFFLINE_ACCESS_ENDED).is_some_and(|value| *value != false),
        at: issued.unwrap_or(now.plus(provider.clock_slack)),
        clients,
        identity: identity(policy, provider, payload, issued.map(|_| reach), now),
        faults: faults.into_iter().flatten().collect(),
    })
}

/// Returns what a repetition has in common with a logout token, and until when that matters. `reach`
/// is `None` if its `iat` is not believed.
fn identity(
    policy: &RegionPolicy,
    provider: &Provider,
    payload: &Map<String, Value>,
    reach: Option<Ttl>,
    now: UnixTime,
) -> (Value, UnixTime) {
    let member = |name: &str| payload.get(name).filter(|value| !value.is_null());
    // Some providers send no `jti`, or the same one for several logouts. A stand-in uses a token once
    // for each region that it serves.
    let marks = [member("jti").or_else(|| member("exp")), member("iat")];
    let id = json!([policy.region, marks, member("sub"), member("sid")]);
    let kept = match reach {
        Some(reach) => Ttl::from_seconds(reach.seconds().saturating_add(AHEAD_MAX.seconds())),
        // The next logout of the same user looks the same, and must not be taken for a repetition.
        None if marks.iter().all(Option::is_none) => provider.clock_slack,
        // A repetition would end the logins up to its arrival.
        None => PERSON_CUTOFF_LIFETIME,
    };
    (id, now.plus(kept))
}

/// Returns whether `aud` has one of the accepted values.
pub(crate) fn has_audience(payload: &Map<String, Value>, accepted: &[String]) -> bool {
    let is_ours =
        |value: &Value| value.as_str().is_some_and(|value| accepted.iter().any(|o| o == value));
    match payload.get("aud") {
        Some(Value::Array(many)) => many.iter().any(is_ours),
        Some(one) => is_ours(one),
        None => false,
    }
}

fn expiry(
    provider: &Provider,
    payload: &Map<String, Value>,
    now: UnixTime,
) -> Result<UnixTime, LogoutFault> {
    if !payload.contains_key("iat") {
        return Err(LogoutFault::Missing("iat"));
    }
    let slack = provider.clock_slack;
    Ok(if payload.contains_key("exp") {
        check_times(payload, now, slack, provider.lifetime_max)?
    } else {
        check_issue_time(payload, now, slack, LIFETIME)?
    })
}
