//! Says how far the regions are with erasures: with one, with those of a person, and with all.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    sync::Arc,
    time::Duration,
};

use exequatur_admin_api::{
    AdminError,
    model::{ErasureOverview, OpenErasures},
};
use exequatur_audit::PersonName;
use exequatur_core::{fixed::FixedBytes, region::RegionId, time::UnixTime};
use exequatur_ledger::ErasureId;
use exequatur_platform::{clock::every, telemetry::metrics::Metrics};
use exequatur_policy::subject::Subject;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::{Eraser, UnsentOrders};

/// The interval at which a waiting request polls the state of the erasure, which is in memory.
const LOOK_INTERVAL: Duration = Duration::from_millis(50);
/// The interval at which the metrics are set.
const METRICS_INTERVAL: Duration = Duration::from_secs(5);

/// How far an erasure is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ErasureState {
    /// Whether the other regions can know of it.
    pub stage: ErasureStage,
    /// Every region that keeps records, also this one.
    pub regions: BTreeMap<RegionId, RegionErasure>,
}

/// Where an order is kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ErasureStage {
    /// The ledger has it.
    InLedger,
    /// Only this region has it, and proposes it until the ledger accepts it.
    WaitsForLedger,
}

/// What one region has confirmed of an erasure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum RegionErasure {
    /// It has carried out the erasure, and holds nothing of it back.
    CarriedOut,
    /// It has carried out the erasure as far as it may. A legal hold, `audit.minimum` or unreadable
    /// data keeps this erasure open there, or both an earlier and a later one.
    CarriedOutAndSomeHeldBack,
    /// It has not confirmed the erasure.
    Waiting,
}

impl ErasureState {
    /// Returns whether a confirmation is missing.
    fn waits(&self) -> bool {
        self.regions.values().any(|done| *done == RegionErasure::Waiting)
    }
}

/// An erasure of a person that not every region has confirmed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct OpenErasure {
    /// Data up to this time is erased.
    pub at: UnixTime,
    /// The regions that have not confirmed it, or may hold something of it back.
    pub regions: BTreeSet<RegionId>,
}

impl Eraser {
    /// Lets an order take effect, and returns its state once no region is waiting, or after `wait`.
    /// `id` has 32 hexadecimal digits.
    ///
    /// # Errors
    /// The region has no such order, or the database fails.
    pub async fn release_and_wait(
        &self,
        id: &str,
        wait: Duration,
    ) -> Result<ErasureState, AdminError> {
        let unknown = || {
            AdminError::refused("this region has no erasure with this id: use the one of its order")
        };
        let id = ErasureId(FixedBytes::from_hex(id).ok_or_else(unknown)?);
        let deadline = Instant::now() + wait;
        let mut ordered_at = None;
        if self.state(id).stage != ErasureStage::InLedger {
            ordered_at = Some(self.release(id).await?.ok_or_else(unknown)?);
        }
        loop {
            let state = self.state(id);
            // The erasure covers its whole second, and must not take a token that follows the reply.
            let is_complete = !state.waits() && ordered_at != Some(self.parts.clock.now());
            if is_complete || Instant::now() >= deadline {
                return Ok(state);
            }
            sleep(LOOK_INTERVAL).await;
        }
    }

    /// Returns the open erasures that this region has ordered for a person, who has these names.
    ///
    /// # Errors
    /// The node lacks the revision in force.
    pub fn open_of<'a>(
        &self,
        users: impl Iterator<Item = Subject<'a>>,
    ) -> Result<Vec<OpenErasure>, AdminError> {
        let persons = (self.parts.custodian)()?.persons;
        let digests =
            users.map(|user| persons.digest(&PersonName::at_provider(user.issuer, user.value)));
        let all = digests.flat_map(|person| self.erasures_of(&person)).map(|(id, at)| {
            let regions = self.state(id).regions.into_iter();
            let open = regions.filter(|(_, done)| *done != RegionErasure::CarriedOut);
            OpenErasure { at, regions: open.map(|(region, _)| region).collect() }
        });
        Ok(all.filter(|erasure| !erasure.regions.is_empty()).collect())
    }

    fn state(&self, id: ErasureId) -> ErasureState {
        let ledger = self.parts.consensus.ledger();
        let own = self.region();
        let row = ledger.erasure(own, &id);
        let stage = match row {
            Some(_) => ErasureStage::InLedger,
            None => ErasureStage::WaitsForLedger,
        };
        let policy = (self.parts.policy)();
        let regions = policy.region_numbers.iter();
        let regions = regions.filter(|(_, number)| !self.parts.consensus.is_tiebreaker(**number));
        let regions = regions.map(|(name, number)| {
            let progress = ledger.erasure_progress(*number);
            let holds_back = match row {
                Some(row) => {
                    (progress.through >= row.number).then_some(!progress.has_settled(row.number))
                }
                None => self.holds_back(id).filter(|_| *number == own),
            };
            let done = match holds_back {
                Some(false) => RegionErasure::CarriedOut,
                Some(true) => RegionErasure::CarriedOutAndSomeHeldBack,
                None => RegionErasure::Waiting,
            };
            (name.clone(), done)
        });
        ErasureState { stage, regions: regions.collect() }
    }

    /// Sets the gauges of open erasures as long as the node runs.
    pub async fn keep_metrics(self: Arc<Self>, metrics: Arc<Metrics>) -> Infallible {
        let gauge = |count: u64| i64::try_from(count).unwrap_or(i64::MAX);
        let mut ticks = every(METRICS_INTERVAL);
        loop {
            ticks.tick().await;
            let open = self.overview();
            let unconfirmed = open.regions.iter().map(|region| region.unconfirmed).max();
            let own = (self.parts.policy)().region.to_string();
            let own = open.regions.iter().find(|region| region.region == own);
            metrics.erasures_open.set(gauge(open.unsent.saturating_add(unconfirmed.unwrap_or(0))));
            metrics.erasures_held_back.set(gauge(own.map_or(0, |own| own.held_back)));
        }
    }

    /// Returns the erasures that are not complete, as far as this node knows.
    #[must_use]
    pub fn overview(&self) -> ErasureOverview {
        let ledger = self.parts.consensus.ledger();
        let own = self.region();
        let policy = (self.parts.policy)();
        let regions = policy.region_numbers.iter().map(|(name, number)| {
            let progress = ledger.erasure_progress(*number);
            let rows =
                || ledger.erasures_after(progress.through).filter(|row| row.concerns(*number));
            let orders = if *number == own { self.orders_held_back() } else { 0 };
            OpenErasures {
                region: name.to_string(),
                unconfirmed: rows().count() as u64,
                since: rows().map(|row| row.erasure.at).min(),
                held_back: u64::from(progress.held_back) + orders,
            }
        });
        let UnsentOrders { count, since, fault } = self.unsent();
        ErasureOverview {
            unsent: count,
            unsent_since: since,
            fault: fault.filter(|_| count > 0),
            regions: regions.filter(|open| open.unconfirmed > 0 || open.held_back > 0).collect(),
        }
    }
}
