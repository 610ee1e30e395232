//! Decides for how long a region has been lost, from one node's own probes of its machines.
//!
//! The ledger is no evidence: its leader decides which reports of a region it contains, and any
//! region can choose to lead. All times here are those since the boot of the node's machine, so
//! that a suspension shows as a gap between two rounds of probes.

use std::{collections::BTreeMap, time::Duration};

use exequatur_core::region::RegionNumber;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Ledger, RegionState};

/// The timeout of a probe.
pub const ANSWER_MAX: Duration = Duration::from_secs(3);
/// The longest interval between two rounds of probes of a region.
pub const ASK_EVERY_MAX: Duration = Duration::from_secs(3);
/// A round, or a gap between two, that lasts longer shows that the node was paused.
const PAUSE_MIN: Duration = Duration::from_millis(4_500);

/// A part of a region without which a machine issues no tokens. Overload, a halt and a missing revision
/// are none, because a client or a deployer could cause them in order to send users abroad.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Outage {
    /// The machine cannot write to the region's database.
    Database,
    /// The machine gets no signatures from the region's key store.
    KeyStore,
}

/// The reason why a region counts as lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum LossCause {
    /// None of its machines answers.
    Silent,
    /// Each machine that answers cannot issue, at least one because of the database.
    Database,
    /// Each machine that answers cannot issue because of the key store.
    KeyStore,
}

/// An ongoing loss of a region.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Loss {
    /// The cause in the last round of probes.
    pub cause: LossCause,
    /// The time since the first round that found any cause.
    pub length: Duration,
}

/// One probe of each machine of a region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Round {
    /// The time at which the probes were sent.
    pub asked_at: Duration,
    /// The time at which the last probe was answered or timed out.
    pub ended_at: Duration,
    /// What each machine that answered has said: its outage, if it has one.
    pub answers: Vec<Option<Outage>>,
}

/// What a node has found out about each region, including its own. A new node knows nothing.
#[derive(Clone, Debug, Default)]
pub struct Contacts(BTreeMap<RegionNumber, Contact>);

#[derive(Clone, Copy, Debug)]
struct Contact {
    /// The end of the last round.
    ended_at: Duration,
    /// What that round has found.
    cause: Option<LossCause>,
    /// The time since which all rounds have found a loss, or all have found none.
    lost_or_not_since: Duration,
    /// The time since which all rounds have had an answer, or all have had none.
    silent_or_not_since: Duration,
    /// The region's state in the ledger, and the time since which it has that state.
    state: Option<ServiceState>,
    state_since: Duration,
}

type ServiceState = (RegionState, Option<RegionNumber>);

impl LossCause {
    /// Returns the cause as the predicate of a sentence about the region.
    #[must_use]
    pub const fn describe(self) -> &'static str {
        match self {
            Self::Silent => "has not answered",
            Self::Database => "has been without its database",
            Self::KeyStore => "has been without its key store",
        }
    }
}

impl Round {
    fn cause(&self) -> Option<LossCause> {
        if self.answers.is_empty() {
            Some(LossCause::Silent)
        } else if self.answers.contains(&None) {
            None
        } else if self.answers.contains(&Some(Outage::Database)) {
            Some(LossCause::Database)
        } else {
            Some(LossCause::KeyStore)
        }
    }
}

impl Contact {
    fn is_silent(&self) -> bool {
        self.cause == Some(LossCause::Silent)
    }
}

impl Contacts {
    /// Records a round of probes of a region.
    pub fn record(&mut self, ledger: &Ledger, region: RegionNumber, round: &Round) {
        let cause = round.cause();
        let state = service_state(ledger, region);
        let is_silent = round.answers.is_empty();
        let is_whole = round.ended_at.saturating_sub(round.asked_at) < PAUSE_MIN;
        // Silence covers the whole round, unless this node was paused in it. An answer proves only
        // the moment at which it arrived.
        let began = if is_silent && is_whole { round.asked_at } else { round.ended_at };
        let mut next = Contact {
            ended_at: round.ended_at,
            cause,
            lost_or_not_since: began,
            silent_or_not_since: began,
            state,
            state_since: began,
        };
        // The region may have served while this node was paused.
        let continues =
            |last: &&Contact| is_whole && round.asked_at.saturating_sub(last.ended_at) < PAUSE_MIN;
        if let Some(last) = self.0.get(&region).filter(continues) {
            if last.cause.is_some() == cause.is_some() {
                next.lost_or_not_since = last.lost_or_not_since;
            }
            if last.is_silent() == is_silent {
                next.silent_or_not_since = last.silent_or_not_since;
            }
            next.state_since = if last.state == state { last.state_since } else { round.ended_at };
        }
        self.0.insert(region, next);
        self.0.retain(|region, _| ledger.region(*region).is_some());
    }

    /// Returns the loss of a region as this node sees it, for operators. It may be this node that is cut
    /// off.
    #[must_use]
    pub fn loss(&self, region: RegionNumber) -> Option<Loss> {
        let contact = self.0.get(&region)?;
        let length = contact.ended_at.saturating_sub(contact.lost_or_not_since);
        Some(Loss { cause: contact.cause?, length })
    }

    /// Returns the time for which no machine of a region has answered.
    #[must_use]
    pub fn silence(&self, region: RegionNumber) -> Option<Duration> {
        let contact = self.0.get(&region).filter(|contact| contact.is_silent())?;
        Some(contact.ended_at.saturating_sub(contact.silent_or_not_since))
    }

    /// Returns the regions in which a machine without an outage has answered lately.
    pub fn heard(&self, now: Duration) -> impl Iterator<Item = RegionNumber> {
        let is_heard = move |contact: &Contact| {
            contact.cause.is_none() && now.saturating_sub(contact.ended_at) < 2 * PAUSE_MIN
        };
        self.0.iter().filter(move |(_, contact)| is_heard(contact)).map(|(region, _)| *region)
    }

    /// Returns the part of the loss of `home` that a node of region `own` can vouch for at `now`:
    ///
    /// - It has heard a third region all that time, so it was not cut off itself.
    /// - The state of `home` in the ledger has not changed. Otherwise the silence before a return would
    ///   count against the region after it.
    /// - The `stand_in`, if one is given, has had no outage. A fault that both share does not end in both
    ///   at the same moment.
    #[must_use]
    pub fn evidence(
        &self,
        ledger: &Ledger,
        [own, home]: [RegionNumber; 2],
        stand_in: Option<RegionNumber>,
        now: Duration,
    ) -> Option<Loss> {
        let is_recent = |contact: &&Contact| now.saturating_sub(contact.ended_at) < PAUSE_MIN;
        let lost = self.0.get(&home).filter(is_recent)?;
        let cause = lost.cause.filter(|_| lost.state == service_state(ledger, home))?;
        let third = self.0.iter().filter(|(region, _)| ![own, home].contains(region));
        let third = third.map(|(_, contact)| contact).filter(is_recent);
        let answering = third.filter(|contact| !contact.is_silent());
        let connected_since = answering.map(|contact| contact.silent_or_not_since).min()?;
        let mut since = lost.lost_or_not_since.max(lost.state_since).max(connected_since);
        if let Some(stand_in) = stand_in {
            let contact = self.0.get(&stand_in).filter(|contact| contact.cause.is_none())?;
            since = since.max(contact.lost_or_not_since);
        }
        Some(Loss { cause, length: lost.ended_at.saturating_sub(since) })
    }
}

fn service_state(ledger: &Ledger, region: RegionNumber) -> Option<ServiceState> {
    ledger.region(region).map(|row| (row.state, row.stand_in))
}
