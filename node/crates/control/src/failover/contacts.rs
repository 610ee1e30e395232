//! Probes every machine of every region for its summary. The answers are the only evidence of a
//! loss, for the decision to evacuate as well as for the status and the metrics.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    sync::{Arc, Mutex},
    time::Duration,
};

use exequatur_admin_api::model::NodeSummary;
use exequatur_core::{region::RegionNumber, time::Ttl};
use exequatur_ledger::{
    ANSWER_MAX, ASK_EVERY_MAX, Contacts, Ledger, Loss, Round, membership::NodeId,
};
use exequatur_platform::{
    clock::{Clock, next_tick, within},
    sync::lock,
};
use exequatur_policy::stand_in::{Quorum, StandInFacts, StandInFault, Survivors, would_help};
use futures_util::{StreamExt as _, future::join_all, stream::FuturesUnordered};
use tokio::time::{sleep, sleep_until};

use super::Failover;

/// The interval between two rounds when the delay matters: for a region with automatic failover,
/// whose loss must be noticed, and for all regions while one that is in service is lost.
const ASK_EVERY_MIN: Duration = Duration::from_secs(1);

/// The results of this node's probes of all regions.
pub struct RegionContacts {
    clock: Arc<dyn Clock>,
    found: Mutex<Found>,
}

#[derive(Default)]
pub(super) struct Found {
    pub(super) contacts: Contacts,
    /// The answers in the last round of each region.
    pub(super) summaries: BTreeMap<RegionNumber, Vec<NodeSummary>>,
}

impl RegionContacts {
    /// Creates the findings of a node that has asked nothing yet.
    #[must_use]
    pub fn new(clock: Arc<dyn Clock>) -> Arc<Self> {
        Arc::new(Self { clock, found: Mutex::default() })
    }

    /// See [`Contacts::loss`].
    #[must_use]
    pub fn loss(&self, region: RegionNumber) -> Option<Loss> {
        lock(&self.found).contacts.loss(region)
    }

    /// See [`Contacts::silence`].
    #[must_use]
    pub fn silence(&self, region: RegionNumber) -> Option<Duration> {
        lock(&self.found).contacts.silence(region)
    }

    /// See [`Contacts::heard`].
    #[must_use]
    pub fn heard(&self) -> Vec<RegionNumber> {
        lock(&self.found).contacts.heard(self.boottime()).collect()
    }

    pub(super) fn boottime(&self) -> Duration {
        self.clock.moment().boottime
    }

    pub(super) fn read<T>(&self, read: impl FnOnce(&Found) -> T) -> T {
        read(&lock(&self.found))
    }
}

impl Failover {
    /// Asks each region in rounds of its own, so that a silent one delays no other. Never returns.
    pub(super) async fn keep_asking(&self) -> Infallible {
        let mut asked = BTreeSet::new();
        let mut rounds = FuturesUnordered::new();
        loop {
            let regions: Vec<_> = self.node.ledger().regions().map(|(region, _)| region).collect();
            let idle = regions.into_iter().filter(|region| asked.insert(*region));
            rounds.extend(idle.map(|region| self.round(region)));
            match rounds.next().await {
                Some(region) => _ = asked.remove(&region),
                // The ledger has no genesis yet.
                None => sleep(ASK_EVERY_MIN).await,
            }
        }
    }

    /// Asks a region once, and returns it when its next round is due.
    async fn round(&self, region: RegionNumber) -> RegionNumber {
        let soon = next_tick(ASK_EVERY_MIN);
        let later = next_tick(ASK_EVERY_MAX);
        let asked_at = self.contacts.boottime();
        let summaries = self.ask_region(region).await;
        let answers = summaries.iter().map(|summary| summary.outage).collect();
        let round = Round { asked_at, ended_at: self.contacts.boottime(), answers };
        let is_urgent = self.record(region, &round, summaries);
        if self.contacts.loss(region).is_some() {
            self.changed.notify_one();
        }
        sleep_until(if is_urgent { soon } else { later }).await;
        region
    }

    /// Keeps the result of a round, and returns whether the next one is urgent.
    fn record(&self, region: RegionNumber, round: &Round, summaries: Vec<NodeSummary>) -> bool {
        let ledger = self.node.ledger();
        let mut found = lock(&self.contacts.found);
        found.contacts.record(&ledger, region, round);
        found.summaries.insert(region, summaries);
        found.summaries.retain(|region, _| ledger.region(*region).is_some());
        let is_lost = |other| ledger.is_active(other) && found.contacts.loss(other).is_some();
        ledger.failover_after(region).is_some() || ledger.regions().any(|(other, _)| is_lost(other))
    }

    /// Asks every machine of a region, and returns the answers that arrive in time.
    pub(super) async fn ask_region(&self, region: RegionNumber) -> Vec<NodeSummary> {
        let nodes: Vec<NodeId> = {
            let ledger = self.node.ledger();
            ledger.members().filter(|(_, row)| row.region == region).map(|(node, _)| node).collect()
        };
        let asked = nodes.into_iter().map(|node| within(ANSWER_MAX, self.node.ask(region, node)));
        join_all(asked).await.into_iter().filter_map(|answer| answer.ok().flatten()).collect()
    }

    /// Returns why a stand-in would not serve the users of `home`, by the answers of its machines.
    pub(super) fn stand_in_faults(
        &self,
        ledger: &Ledger,
        (home, stand_in): (RegionNumber, RegionNumber),
        summaries: &[NodeSummary],
    ) -> BTreeSet<StandInFault> {
        let name = self.node.region_name(home);
        let machines = summaries.iter().map(|summary| summary.as_stand_in(&name)).collect();
        // The machines say what they know of the quorum and of a second region. Without these, the ledger
        // changes nothing anyway.
        let survivors = Survivors { quorum: Quorum::Remains, regions: 2, able: 2 };
        StandInFacts::gather((home, stand_in), ledger, survivors, machines).faults()
    }

    /// Returns the stand-ins that may take over from lost regions, each with the `after` that it has
    /// approved. One that serves only some users counts if its home region has none that is ready.
    pub(super) fn helpful_stand_ins(
        &self,
        ledger: &Ledger,
        found: &Found,
    ) -> BTreeMap<(RegionNumber, RegionNumber), Ttl> {
        let regions = ledger.regions().map(|(region, _)| region);
        let lost = regions.filter(|region| found.contacts.loss(*region).is_some());
        let pairs = lost.flat_map(|home| ledger.stand_ins(home).map(move |other| (home, other)));
        let helpful = pairs.filter_map(|(home, stand_in)| {
            let summaries = found.summaries.get(&stand_in)?;
            let name = self.node.region_name(home);
            let approved = summaries.iter().filter_map(|summary| summary.failover_after.get(&name));
            let after = Ttl::from_seconds(*approved.max()?);
            let faults = self.stand_in_faults(ledger, (home, stand_in), summaries);
            would_help(&faults).then_some(((home, stand_in), after, faults.is_empty()))
        });
        let helpful: Vec<_> = helpful.collect();
        let ready = helpful.iter().filter(|(_, _, is_ready)| *is_ready);
        let fully_served: BTreeSet<_> = ready.map(|((home, _), _, _)| *home).collect();
        helpful
            .into_iter()
            .filter(|((home, _), _, is_ready)| *is_ready || !fully_served.contains(home))
            .map(|(pair, after, _)| (pair, after))
            .collect()
    }

    /// Returns the regions that a machine of this region can reach. This node is among the
    /// machines.
    pub(super) fn heard_in_region(&self, found: &Found) -> BTreeSet<RegionNumber> {
        let summaries = found.summaries.get(&self.node.own().region).into_iter().flatten();
        let heard: BTreeSet<&String> = summaries.flat_map(|summary| &summary.hears).collect();
        let regions = found.summaries.keys().copied();
        regions.filter(|region| heard.contains(&self.node.region_name(*region))).collect()
    }
}
