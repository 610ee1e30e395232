//! The times of security events, and what each asks for.

use std::time::Duration;

use exequatur_core::time::{Ttl, UnixTime};
use exequatur_ledger::revocation::PERSON_CUTOFF_LIFETIME;
use exequatur_policy::{
    events::{EVENT_TYPES, EventEffect as Effect},
    trust::{Provider, Transmitter},
};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::{SignalFault, subject::EventSubject};
use crate::{
    revocation::{Present, RevocationTarget, RevokedParty},
    verified::AHEAD_MAX,
};

const VERIFICATION: &str = "verification";
pub(super) const STREAM_UPDATED: &str = "stream-updated";
const UNKNOWN: &str = "unknown";

/// A greater time is in milliseconds. As seconds, it would be in the year 5138.
const SECONDS_MAX: u64 = 100_000_000_000;

/// Whether a transmitter sends events (Shared Signals Framework 1.0 section 8.1.2).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum StreamStatus {
    Enabled,
    Paused,
    Disabled,
    #[serde(other)]
    Unknown,
}

impl StreamStatus {
    /// Reads a `stream-updated` event. Keycloak 26.7 wraps the text in an object with the same member.
    pub(super) fn read(event: &Value) -> Self {
        let status = event.pointer("/status/status").or_else(|| event.get("status"));
        status.and_then(|status| Self::deserialize(status).ok()).unwrap_or(Self::Unknown)
    }
}

/// What an event asks for. See the variants of [`RevocationTarget`].
pub(super) enum Action {
    EndSession { session: String, user: Option<String>, at: UnixTime },
    EndLogins(String, UnixTime),
    Block(String, Duration),
    Release(String, Duration),
}

impl Action {
    /// Returns the user whose account the action blocks.
    pub(super) fn blocked_user(&self) -> Option<&str> {
        if let Self::Block(user, _) = self { Some(user) } else { None }
    }

    pub(super) fn target<'a>(&'a self, provider: &'a Provider) -> RevocationTarget<'a> {
        let party = |value| RevokedParty::person(provider, value);
        match self {
            Self::EndSession { session, user, at } => {
                RevocationTarget::LoggedOut(party(session), user.as_deref(), *at)
            }
            Self::EndLogins(user, at) => RevocationTarget::LoggedOutPerson(party(user), *at),
            Self::Block(user, at) => RevocationTarget::Disabled(party(user), *at),
            Self::Release(user, at) => RevocationTarget::Enabled(party(user), *at),
        }
    }
}

/// Returns whether an event has a time of its own, which distinguishes it from the next one of its type.
/// The time need not be believable.
pub(super) fn has_timestamp(event: &Value) -> bool {
    event.get("event_timestamp").and_then(Value::as_f64).is_some_and(|time| time > 0.0)
}

/// Reads the events of one token.
pub(super) struct Reader<'a> {
    pub(super) provider: &'a Provider,
    pub(super) transmitter: &'a Transmitter,
    pub(super) payload: &'a Map<String, Value>,
    /// The longest time by which anything outlives a logout.
    pub(super) reach: Ttl,
    pub(super) present: Present,
}

impl Reader<'_> {
    /// Returns the name of an event's type, or `unknown`, and what the event asks for.
    pub(super) fn event(
        &self,
        uri: &str,
        event: &Value,
    ) -> Result<(&'static str, Vec<Action>), SignalFault> {
        let parts = uri.strip_prefix("https://schemas.openid.net/secevent/");
        let parts = parts.and_then(|rest| rest.split_once("/event-type/"));
        if let Some(("ssf" | "sse" | "risc", VERIFICATION)) = parts {
            return Ok((VERIFICATION, Vec::new()));
        }
        if let Some(("ssf" | "sse", STREAM_UPDATED)) = parts {
            return Ok((STREAM_UPDATED, Vec::new()));
        }
        let known =
            EVENT_TYPES.into_iter().find(|(profile, name, _)| parts == Some((profile, name)));
        let Some((_, name, default)) = known else { return Ok((UNKNOWN, Vec::new())) };
        let rule = self.transmitter.effects.iter().find(|rule| rule.matches(name, event));
        let effect = rule.map_or(default, |rule| rule.effect);
        // An event without an effect need not name a subject that the region can read.
        let actions =
            if effect == Effect::None { Vec::new() } else { self.actions(effect, event)? };
        Ok((name, actions))
    }

    fn actions(&self, effect: Effect, event: &Value) -> Result<Vec<Action>, SignalFault> {
        let subjects = [self.payload.get("sub_id"), event.get("subject")];
        let subject = EventSubject::read(subjects, self.provider, self.transmitter)?;
        let user = || subject.user.map(str::to_owned).ok_or(SignalFault::Unmapped);
        let (exact, at) = self.time(event);
        // `iat` says when the event was sent, and so identifies no login.
        let spares_second = effect == Effect::EndEarlierLogins && has_timestamp(event);
        let at = at.minus(Ttl::from_seconds(spares_second.into()));
        // The replay entry of an older event is gone, and it must not affect later logins again.
        let recent_user = user().ok().filter(|_| self.present.earliest < at.plus(self.reach));
        let logins = recent_user.clone().map(|user| Action::EndLogins(user, at));
        let lasts = self.present.earliest < at.plus(PERSON_CUTOFF_LIFETIME);
        let actions = match (effect, subject.session) {
            (Effect::EndSession, Some(session)) => [
                Some(Action::EndSession { session: session.to_owned(), user: recent_user, at }),
                logins.filter(|_| subject.is_ambiguous),
            ],
            (Effect::None, _) => return Ok(Vec::new()),
            (Effect::EndSession | Effect::EndEarlierLogins | Effect::EndLogins, _) => {
                user().map(|_| [logins, None])?
            }
            (Effect::Block, _) => [lasts.then_some(Action::Block(user()?, exact)), logins],
            // It grants access, so a guess must not place it after a block.
            (Effect::Release, _) => {
                let user = user()?;
                let stated = self.stated_time(event, self.latest()).ok_or(SignalFault::Undated)?;
                [lasts.then_some(Action::Release(user, stated)), None]
            }
        };
        let actions: Vec<Action> = actions.into_iter().flatten().collect();
        if actions.is_empty() { Err(SignalFault::Outdated) } else { Ok(actions) }
    }

    /// Returns what a request for Global Token Revocation asks for.
    pub(super) fn global_revocation(
        &self,
        subjects: [Option<&Value>; 2],
    ) -> Result<Action, SignalFault> {
        let user = EventSubject::read(subjects, self.provider, self.transmitter)?.user;
        let (_, at) = self.time(&Value::Null);
        Ok(Action::EndLogins(user.ok_or(SignalFault::Unmapped)?.to_owned(), at))
    }

    /// Returns `iat` of the token, if it is believable.
    pub(super) fn sent_at(&self) -> Option<UnixTime> {
        let time = self.stated_time(&Value::Null, self.present.latest.plus(AHEAD_MAX))?;
        Some(UnixTime::from_seconds(time.as_secs()))
    }

    /// Returns the latest time that the provider's clock may show now.
    pub(super) const fn latest(&self) -> UnixTime {
        self.present.latest.plus(self.provider.clock_slack)
    }

    /// Returns the time that places a block among other events, and the time up to which logins end.
    /// The first may be ahead, so that a fast clock does not let an earlier release follow the block.
    fn time(&self, event: &Value) -> (Duration, UnixTime) {
        let latest = Duration::from_secs(self.latest().seconds()) + Duration::from_millis(999);
        let time = self.stated_time(event, self.present.latest.plus(AHEAD_MAX)).unwrap_or(latest);
        (time, UnixTime::from_seconds(time.min(latest).as_secs()))
    }

    /// Returns `event_timestamp`, or without it `iat`, in whole milliseconds since 1970. Returns
    /// `None` for a time that is unreadable or after `latest`.
    pub(super) fn stated_time(&self, event: &Value, latest: UnixTime) -> Option<Duration> {
        let stated = event.get("event_timestamp").filter(|time| !time.is_null() && **time != 0);
        let number = stated.or_else(|| self.payload.get("iat"))?.as_f64()?;
        let time = Duration::try_from_secs_f64(number).ok()?;
        let is_seconds = time.as_secs() <= SECONDS_MAX;
        let millis = if is_seconds { time.as_millis().try_into().ok()? } else { time.as_secs() };
        Some(Duration::from_millis(millis)).filter(|time| time.as_secs() <= latest.seconds())
    }
}
