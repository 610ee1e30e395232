//! What a region has heard from its providers, and what that says about the logouts that it misses.
//!
//! A channel that has stopped causes no error, so only these times show it. A balancer sends each token
//! to any machine. The machines therefore exchange what they know, and [merge](Contacts::merge) it in
//! any order with the same result. Nothing here is about a user.

use std::{cmp, collections::BTreeMap};

use exequatur_core::{
    remote_text::sanitise,
    time::{Ttl, UnixTime},
};
use exequatur_policy::{region_policy::RegionPolicy, remedies::with_remedy, trust::Provider};
use serde::{Deserialize, Serialize};

use super::{Signal, Stream, all_streams, event::StreamStatus};
use crate::{
    authorization::ExchangeOrigin,
    cause::format_names,
    verified::{Logout, Party},
};

/// The time for which an unlisted client is reported after its last exchange.
const UNLISTED_FOR: Ttl = Ttl::from_seconds(24 * 3_600);
/// The number of unlisted clients that are remembered. With dynamic client registration, their
/// number has no bound.
const UNLISTED_MAX: usize = 32;

/// The contacts of a region's machines with providers. Each key begins with the region whose users are
/// concerned, because a stand-in hears of several.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Contacts {
    /// The time of the latest token of each stream.
    transmitters: BTreeMap<String, UnixTime>,
    /// The time at which each stream was first configured.
    streams_expected: BTreeMap<String, UnixTime>,
    stream_reports: BTreeMap<String, StreamReport>,
    /// The time of the latest logout token for each value of `logout_audience`.
    logout_clients: BTreeMap<String, UnixTime>,
    /// The hour of the latest exchange for each client that is not in `logout_audience`.
    unlisted_clients: BTreeMap<String, UnixTime>,
}

/// The status of a stream. Of two reports, the greater one is the later.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct StreamReport {
    at: UnixTime,
    /// The order in which the announcements of one second have arrived.
    arrival: u32,
    status: StreamStatus,
}

/// Returns the providers whose logout tokens the region accepts, once for all their tenants, by name.
#[must_use]
pub fn logout_providers(policy: &RegionPolicy) -> BTreeMap<&str, &Provider> {
    let listening =
        policy.providers.values().filter(|provider| !provider.logout_audience.is_empty());
    listening.map(|provider| (provider.name.as_str(), provider)).collect()
}

/// Returns the client of a person's exchanged token, if the region accepts logout tokens of its provider,
/// but none for that client.
#[must_use]
pub fn unlisted_client<'a>(
    policy: &RegionPolicy,
    exchanged: &'a ExchangeOrigin,
) -> Option<&'a str> {
    let provider = policy.providers.get(exchanged.subject_token.issuer())?;
    if provider.logout_audience.is_empty() || matches!(exchanged.party, Party::Service(_)) {
        return None;
    }
    let client = exchanged.subject_token.claims().first_text(&provider.profile.client)?;
    provider.logout_audience.iter().all(|listed| listed != client).then_some(client)
}

impl Contacts {
    /// Notes the token of a transmitter. Its own time counts, because a captured token can be sent
    /// again.
    pub fn note_signal(&mut self, signal: &Signal<'_>, now: UnixTime) {
        let key = stream_key(signal.stream);
        // A time that is ahead would outweigh the announcements that follow it.
        let sent_at = signal.sent_at.map(|at| at.min(now));
        merge(&mut self.transmitters, sent_at.map(|at| (key.clone(), at)), cmp::max);
        let report = match (signal.status, sent_at) {
            (Some(StreamStatus::Enabled) | None, None) => return,
            (Some(status), sent_at) => {
                let at = sent_at.unwrap_or(now);
                let tied = self.stream_reports.get(&key).filter(|known| known.at == at);
                StreamReport {
                    at,
                    arrival: tied.map_or(0, |known| known.arrival).saturating_add(1),
                    status,
                }
            }
            // Keycloak sends verifications also while a stream is stopped, and requests for Global
            // Token Revocation use no stream.
            (None, Some(_)) if signal.actions.is_empty() || signal.credential.is_some() => return,
            (None, Some(at)) => StreamReport { at, arrival: 0, status: StreamStatus::Enabled },
        };
        merge(&mut self.stream_reports, [(key, report)], cmp::max);
    }

    /// Notes a logout token that is not a repetition.
    pub fn note_logout(&mut self, policy: &RegionPolicy, logout: &Logout<'_>, now: UnixTime) {
        let contact =
            |client: &&str| (key(policy, &logout.provider().name, client), logout.at.min(now));
        merge(&mut self.logout_clients, logout.clients.iter().map(contact), cmp::max);
    }

    /// Notes a result of [`unlisted_client`] for the provider with this name.
    pub fn note_unlisted(
        &mut self,
        policy: &RegionPolicy,
        provider: &str,
        client: &str,
        now: UnixTime,
    ) {
        let key = key(policy, provider, &sanitise(client));
        if self.unlisted_clients.len() < UNLISTED_MAX || self.unlisted_clients.contains_key(&key) {
            // Whole hours, so that not every exchange makes the machine save its contacts.
            self.unlisted_clients
                .insert(key, UnixTime::from_seconds(now.seconds() / 3_600 * 3_600));
        }
    }

    /// Notes the streams of a policy, so that one that never begins counts as silent too.
    pub fn expect_streams(&mut self, policy: &RegionPolicy, now: UnixTime) {
        let streams = all_streams(policy).map(|stream| (stream_key(stream), now));
        merge(&mut self.streams_expected, streams, cmp::min);
    }

    /// Adds what another machine knows, and forgets the unlisted clients that have not been seen lately.
    pub fn merge(&mut self, other: Self, now: UnixTime) {
        merge(&mut self.transmitters, other.transmitters, cmp::max);
        merge(&mut self.streams_expected, other.streams_expected, cmp::min);
        merge(&mut self.stream_reports, other.stream_reports, cmp::max);
        merge(&mut self.logout_clients, other.logout_clients, cmp::max);
        merge(&mut self.unlisted_clients, other.unlisted_clients, cmp::max);
        self.unlisted_clients.retain(|_, seen| now < seen.plus(UNLISTED_FOR));
    }

    /// Returns whether a channel was first heard, or a stream has stopped or continued, since `saved`.
    /// That happens only once, so a machine must save it without delay.
    #[must_use]
    pub fn has_news_since(&self, saved: &Self) -> bool {
        let is_stopped =
            |(_, report): &(&String, &StreamReport)| report.status != StreamStatus::Enabled;
        let stopped = self.stream_reports.iter().filter(is_stopped);
        stopped.ne(saved.stream_reports.iter().filter(is_stopped))
            || self.transmitters.keys().ne(saved.transmitters.keys())
            || self.logout_clients.keys().ne(saved.logout_clients.keys())
    }

    /// Returns the time of the latest token of a stream.
    #[must_use]
    pub fn last_event(&self, stream: Stream<'_>) -> Option<UnixTime> {
        self.transmitters.get(&stream_key(stream)).copied()
    }

    /// Returns the time of the latest logout token for a client of the provider with this name.
    #[must_use]
    pub fn last_logout(
        &self,
        policy: &RegionPolicy,
        provider: &str,
        client: &str,
    ) -> Option<UnixTime> {
        self.logout_clients.get(&key(policy, provider, client)).copied()
    }

    /// Returns the reasons why logouts may not reach the region, each with the next step. A text does not
    /// change while its reason remains.
    #[must_use]
    pub fn warnings(&self, policy: &RegionPolicy, now: UnixTime) -> Vec<String> {
        let of_streams = all_streams(policy).filter_map(|stream| self.stream_warning(stream, now));
        let of_clients = logout_providers(policy)
            .into_values()
            .filter_map(|provider| self.client_warning(policy, provider));
        of_streams.chain(of_clients).collect()
    }

    fn stream_warning(&self, stream: Stream<'_>, now: UnixTime) -> Option<String> {
        let key = stream_key(stream);
        let name =
            format!("the stream of `{}` from {}", stream.provider.name, stream.transmitter.issuer);
        let status = match self.stream_reports.get(&key).map(|report| report.status) {
            Some(StreamStatus::Paused) => "is paused, so its events wait",
            Some(StreamStatus::Disabled) => "is disabled, so its events are lost",
            Some(StreamStatus::Unknown) => "has an unknown status, so its events may be lost",
            Some(StreamStatus::Enabled) | None => {
                let since = self.transmitters.get(&key).max(self.streams_expected.get(&key))?;
                let limit = stream.transmitter.silence_max;
                return (since.plus(limit) < now).then(|| format!(
                    "{name} has been silent for more than {limit}: request a verification event at \
                     the transmitter, and if it arrives, raise `security_events.silence_max`"
                ));
            }
        };
        Some(format!(
            "{name} {status}: set it to `enabled` at the transmitter, or if a new stream has replaced \
             it, end the session of a test user"
        ))
    }

    fn client_warning(&self, policy: &RegionPolicy, provider: &Provider) -> Option<String> {
        let prefix = key(policy, &provider.name, "");
        let is_unlisted = |client: &&str| {
            provider.logout_audience.iter().all(|listed| sanitise(listed) != *client)
        };
        let seen = self.unlisted_clients.keys().filter_map(|key| key.strip_prefix(&prefix));
        let mut clients = seen.filter(is_unlisted).peekable();
        clients.peek()?;
        let text = format!(
            "logouts at the client {} of `{}` cannot reach this region, which exchanges its tokens: add \
             the client to `logout_audience`, and register `/logout` for it at the provider",
            format_names(clients),
            provider.name
        );
        Some(with_remedy(&text, provider.remedies.logout))
    }
}

fn merge<T: Copy>(
    known: &mut BTreeMap<String, T>,
    others: impl IntoIterator<Item = (String, T)>,
    choose: fn(T, T) -> T,
) {
    for (key, other) in others {
        known.entry(key).and_modify(|own| *own = choose(*own, other)).or_insert(other);
    }
}

fn stream_key(stream: Stream<'_>) -> String {
    key(stream.policy, &stream.provider.name, &stream.transmitter.issuer)
}

fn key(policy: &RegionPolicy, provider: &str, sender: &str) -> String {
    format!("{} {provider} {sender}", policy.region)
}
