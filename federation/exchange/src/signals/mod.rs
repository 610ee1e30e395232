//! What a provider says about its users besides logout tokens: Security Event Tokens (RFC 8417,
//! OpenID Shared Signals Framework 1.0, CAEP 1.0, RISC 1.0), and requests for Global Token
//! Revocation (draft-parecki-oauth-global-token-revocation).
//!
//! A token passes three steps: [`streams`] finds the providers that it may be for,
//! [`Stream::verify`] checks its signature and audience, and [`Stream::read`] returns the
//! [`Signal`], from which the revocations follow.

mod contacts;
mod event;
mod fault;
mod subject;

use exequatur_core::{
    refusal,
    time::{Ttl, UnixTime},
};
use exequatur_ledger::Revoke;
use exequatur_policy::{
    region_policy::RegionPolicy,
    trust::{Provider, Transmitter, check_times},
};
use exequatur_verify::jose::{JwkSet, UnverifiedJws, parse_object};
use serde_json::{Map, Value, json};

use self::event::{Action, Reader, STREAM_UPDATED, StreamStatus, has_timestamp};
pub use self::{
    contacts::{Contacts, logout_providers, unlisted_client},
    fault::SignalFault,
};
use exequatur_ledger::revocation::{PERSON_CUTOFF_LIFETIME, RevocationView};

use crate::{
    revocation::{Present, RevocationMode, RevocationTarget, logout_reach, order},
    seal::SealKeys,
    single_use::{Replay, personal_replay_key, replay_key},
    verified::{LOGGED_OUT, VerifiedToken, has_audience, signed_by},
};

/// The maximum number of events in a token. Transmitters send one.
const EVENTS_MAX: usize = 16;
/// The longest lifetime of the token of a request for Global Token Revocation. Okta's have 5 min.
const REQUEST_LIFETIME_MAX: Ttl = Ttl::from_seconds(3_600);

/// The protocol in which a transmitter has sent a token. It has no `Debug`, because a body names a
/// user.
#[derive(Clone, Copy)]
pub enum Protocol<'a> {
    /// The token contains events.
    SecurityEvent,
    /// The token authenticates a request with this JSON body.
    GlobalRevocation(&'a str),
}

/// A provider with a transmitter.
#[derive(Clone, Copy, Debug)]
pub struct Stream<'policy> {
    policy: &'policy RegionPolicy,
    /// The provider whose users the events concern.
    pub provider: &'policy Provider,
    /// The transmitter.
    pub transmitter: &'policy Transmitter,
}

/// The content of a transmitter's token. It has no `Debug`, because it names users.
pub struct Signal<'policy> {
    stream: Stream<'policy>,
    /// The type of each event, from a fixed set of names.
    pub events: Vec<&'static str>,
    /// The time at which the transmitter has signed the token, if it states a believable one.
    pub sent_at: Option<UnixTime>,
    /// The status that the transmitter announces for its stream.
    status: Option<StreamStatus>,
    /// What must be done, with the type of the event that asks for it.
    actions: Vec<(&'static str, Action)>,
    /// What a repetition has in common with this signal, and until when that matters.
    identity: (Value, UnixTime),
    /// The identity of a release that the transmitter may send again under the `jti` of this signal.
    reused: Option<Value>,
    /// The use of a token that does not name its user, and so must not be sent with another one.
    pub credential: Option<Replay>,
}

/// Returns the streams of a region.
pub fn all_streams(policy: &RegionPolicy) -> impl Iterator<Item = Stream<'_>> {
    // An alias of an issuer has an entry of its own, which must not count as another stream.
    let providers = policy.providers.values().filter(|provider| provider.iss == provider.issuer);
    providers.filter_map(move |provider| {
        Some(Stream { policy, provider, transmitter: provider.transmitter.as_ref()? })
    })
}

/// Returns the streams that a token claims to belong to. Several providers can share one, as the
/// authorization servers of an Okta organisation do.
///
/// # Errors
/// No transmitter has the token's issuer.
pub fn streams<'policy>(
    policy: &'policy RegionPolicy,
    jws: &UnverifiedJws,
) -> Result<Vec<Stream<'policy>>, SignalFault> {
    let (addressed, others): (Vec<_>, Vec<_>) = all_streams(policy)
        .filter(|stream| jws.issuer() == Some(&stream.transmitter.issuer))
        .partition(|stream| has_audience(jws.payload(), &stream.transmitter.audience));
    // A wrong audience is reported only after the signature was checked.
    [addressed, others].into_iter().find(|all| !all.is_empty()).ok_or(SignalFault::Issuer)
}

impl Protocol<'_> {
    /// Returns whether a token is meant for this protocol. Users have other tokens that the same
    /// keys have signed, and must not cause alarms with them.
    fn is_claimed_by(self, jws: &UnverifiedJws) -> bool {
        match self {
            Self::SecurityEvent => {
                let events = jws.payload().get("events").and_then(Value::as_object);
                // Events have no `sub` (Shared Signals Framework 1.0 section 4.1), and other tokens do.
                let is_typed = jws.short_typ().as_deref() == Some("secevent+jwt");
                events.is_some_and(|all| !all.is_empty() && !all.contains_key(LOGGED_OUT))
                    && (is_typed || !jws.payload().contains_key("sub"))
            }
            Self::GlobalRevocation(_) => {
                jws.short_typ().as_deref() == Some("global-token-revocation+jwt")
            }
        }
    }
}

impl<'policy> Stream<'policy> {
    /// Checks that the transmitter has signed a token of this protocol for this region.
    ///
    /// # Errors
    /// The first check that fails.
    pub fn verify(
        &self,
        protocol: Protocol<'_>,
        jws: UnverifiedJws,
        keys: &JwkSet,
    ) -> Result<VerifiedToken, SignalFault> {
        let is_claimed = protocol.is_claimed_by(&jws);
        let token = signed_by(jws, self.provider, keys).map_err(|_| SignalFault::Signature)?;
        let is_typed = match (protocol, token.typ()) {
            (Protocol::GlobalRevocation(_), _) | (_, Some("secevent+jwt")) => true,
            (_, None | Some("jwt")) => self.transmitter.typ_optional,
            (_, Some(_)) => false,
        };
        if !is_claimed {
            Err(SignalFault::OtherToken)
        } else if !is_typed {
            Err(SignalFault::Type)
        } else if !has_audience(token.claims().members(), &self.transmitter.audience) {
            Err(SignalFault::Audience)
        } else {
            Ok(token)
        }
    }

    /// Reads the payload of a token that [`Self::verify`] has accepted.
    ///
    /// # Errors
    /// An event of a known type cannot be carried out. Then none of the token is.
    pub fn read(
        &self,
        protocol: Protocol<'_>,
        payload: &Map<String, Value>,
        present: Present,
    ) -> Result<Signal<'policy>, SignalFault> {
        let Self { policy, provider, transmitter } = *self;
        let reach = logout_reach(policy, provider);
        let reader = Reader { provider, transmitter, payload, reach, present };
        match protocol {
            Protocol::SecurityEvent => self.read_events(&reader),
            Protocol::GlobalRevocation(body) => self.read_request(&reader, body),
        }
    }

    fn read_events(&self, reader: &Reader<'_>) -> Result<Signal<'policy>, SignalFault> {
        let Reader { payload, reach, present, .. } = *reader;
        let all = payload.get("events").and_then(Value::as_object);
        let all = all.filter(|all| all.len() <= EVENTS_MAX).ok_or(SignalFault::TooMany)?;
        let mut events = Vec::new();
        let mut actions = Vec::new();
        let mut status = None;
        for (uri, event) in all {
            let (name, asked) = reader.event(uri, event)?;
            events.push(name);
            if name == STREAM_UPDATED {
                status = Some(StreamStatus::read(event));
            }
            actions.extend(asked.into_iter().map(|action| (name, action)));
        }
        // Without a time of its own, a repetition would count from its arrival.
        let is_dated =
            all.values().all(|event| reader.stated_time(event, reader.latest()).is_some());
        let until = reader.latest().plus(reach);
        let until = if is_dated { until } else { present.latest.plus(PERSON_CUTOFF_LIFETIME) };
        let id = payload.get("jti").filter(|id| !id.is_null()).or_else(|| payload.get("iat"));
        let id = id.ok_or(SignalFault::Id)?;
        // A transmitter may sign a repetition anew, and may use a `jti` for another event. Only a time
        // in the event tells the two apart. Without one, the guess must be the safe one: what takes
        // access away counts as a new event, and a release counts as a repetition, unless a block with
        // the same `jti` has shown since that the transmitter uses it again.
        let release = |user: &str| json!([id, "release", user]);
        let identity = match actions.as_slice() {
            _ if all.values().all(has_timestamp) => json!([id, payload.get("sub_id"), all]),
            [(_, Action::Release(user, _))] => release(user),
            _ => json!([id, payload.get("sub_id"), all, payload.get("iat")]),
        };
        let reused = actions.iter().find_map(|(_, action)| action.blocked_user()).map(release);
        let identity = (identity, until);
        Ok(Signal {
            stream: *self,
            events,
            sent_at: reader.sent_at(),
            status,
            actions,
            identity,
            reused,
            credential: None,
        })
    }

    fn read_request(
        &self,
        reader: &Reader<'_>,
        body: &str,
    ) -> Result<Signal<'policy>, SignalFault> {
        const NAME: &str = "global-token-revocation";
        let Reader { provider, transmitter, payload, present, .. } = *reader;
        let text = |name: &str| payload.get(name).and_then(Value::as_str);
        if !transmitter.revocation_clients.iter().any(|client| text("sub") == Some(client)) {
            return Err(SignalFault::Client);
        }
        let valid_at = |now| check_times(payload, now, provider.clock_slack, REQUEST_LIFETIME_MAX);
        // Either bound of the present may be the right one, and the request only takes access away.
        let expires = valid_at(present.latest).or_else(|_| valid_at(present.earliest));
        let expires = expires.map_err(|_| SignalFault::Expired)?.plus(REQUEST_LIFETIME_MAX);
        let id = text("jti").filter(|id| !id.is_empty()).ok_or(SignalFault::Id)?;
        let body = parse_object(body.as_bytes()).map_err(|_| SignalFault::Body)?;
        // Early drafts call it `subject`.
        let subjects = [body.get("sub_id"), body.get("subject")];
        let key = replay_key(NAME, &provider.issuer, &format!("{} {id}", self.policy.region));
        Ok(Signal {
            stream: *self,
            events: vec![NAME],
            sent_at: reader.sent_at(),
            status: None,
            actions: vec![(NAME, reader.global_revocation(subjects)?)],
            // Another token with the same `jti` is no repetition. It is refused as a used credential.
            identity: (json!([id, subjects, payload.get("iat")]), expires),
            reused: None,
            credential: Some(Replay {
                key,
                // The credential is not bound to the body, so it grants the logout of any user.
                made_at: exequatur_policy::trust::issued_at(payload),
                expires,
                refusal: refusal::TRANSMITTER_UNAUTHENTICATED,
            }),
        })
    }
}

impl Signal<'_> {
    /// Returns what the signal ends, blocks or releases, each with the type of its event.
    pub fn targets(&self) -> impl Iterator<Item = (&'static str, RevocationTarget<'_>)> {
        self.actions.iter().map(|(event, action)| (*event, action.target(self.stream.provider)))
    }

    /// Returns the target for the audit record: an account, if there is one.
    #[must_use]
    pub fn main_target(&self) -> Option<(&'static str, RevocationTarget<'_>)> {
        self.targets().min_by_key(|(_, target)| target.kind() != "account")
    }

    /// Returns the replay entry by which a repetition is recognised. It depends on the region's
    /// key, so a reader of the database cannot confirm a guess of the user.
    #[must_use]
    pub fn replay(&self, keys: &SealKeys) -> Replay {
        let (identity, expires) = &self.identity;
        let key = self.replay_key(keys, identity);
        Replay { key, made_at: None, expires: *expires, refusal: refusal::EVENT_UNACCEPTABLE }
    }

    /// Returns the key of a replay entry that must be deleted with the record of this signal, so that
    /// the next release of a blocked account is not taken for a repetition.
    #[must_use]
    pub fn outdated_replay(&self, keys: &SealKeys) -> Option<[u8; 32]> {
        self.reused.as_ref().map(|identity| self.replay_key(keys, identity))
    }

    fn replay_key(&self, keys: &SealKeys, identity: &Value) -> [u8; 32] {
        personal_replay_key(keys, "security event", &self.stream.provider.issuer, identity)
    }

    /// Returns the revocations that carry the signal out. A block that `view` knows to be outdated
    /// is left out, because it would end later tokens while it is on its way to the ledger.
    ///
    /// # Errors
    /// An account is enabled at the time at which it was disabled.
    pub fn revocations(
        &self,
        keys: &SealKeys,
        view: &RevocationView,
        now: UnixTime,
    ) -> Result<Vec<Revoke>, SignalFault> {
        let mut revocations = Vec::new();
        for (_, target) in self.targets() {
            let rows = order(self.stream.policy, keys, target, RevocationMode::Cutoff, now);
            let rows = rows.map_err(|_| SignalFault::Unmapped)?;
            if rows.iter().any(|row| view.is_tied(row)) {
                return Err(SignalFault::Simultaneous);
            }
            if !rows.iter().any(|row| !row.is_lift() && view.has_reached(row)) {
                // A logout token has often reported the session already. A second revocation would
                // end only the tokens that its offline access has got since.
                revocations.extend(rows.into_iter().filter(|row| !view.has_ended_session(row)));
            }
        }
        Ok(revocations)
    }
}
