//! Requests about erasures that every region carries out by itself, also later and again.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use exequatur_admin_api::{
    AdminError, AdminRequest, Api, Authorized, PersonalText, Recorded, RecordedRequest, Route,
};
use exequatur_audit::{Action, PersonDigest, PersonName};
use exequatur_consensus::consensus::Consensus;
use exequatur_core::{fixed::FixedBytes, region::RegionId, time::UnixTime};
use exequatur_exchange::guest;
use exequatur_ledger::{ErasureId, Feature};
use exequatur_platform::clock::Clock;
use exequatur_policy::{operator::Permission, subject::Subject};
use exequatur_privacy::Eraser;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::parts::AdminParts;
use crate::facade::ActiveFacade;

/// The longest time for which a request waits, in seconds.
const WAIT_SECONDS_MAX: u32 = 10;
/// The interval at which a waiting request polls the state of the erasure, which is in memory.
const LOOK_INTERVAL: Duration = Duration::from_millis(50);

pub(super) fn routes(api: &mut Api<AdminParts>) {
    api.with(|parts| parts.erasures.clone()).record(order_erasure).read(show_erasure);
}

/// The parts of a node that the handlers of erasures use.
#[derive(Clone)]
pub(crate) struct Erasures {
    pub(crate) eraser: Arc<Eraser>,
    pub(crate) facade: ActiveFacade,
    pub(crate) consensus: Arc<Consensus>,
    pub(crate) clock: Arc<dyn Clock>,
}

/// Orders every region to erase what it has of a user of this region up to now. A region that is away does
/// so when it returns, and each does so again if its database goes back. The order takes effect when its
/// state is first requested, or after a minute. It cannot be withdrawn.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct OrderErasure {
    /// The issuer that the user belongs or belonged to.
    pub issuer: String,
    /// The provider's tenant, if it has several.
    pub tenant: Option<String>,
    /// The user's id at the provider. It is neither logged nor recorded, and stays in the region.
    pub value: PersonalText,
}

impl AdminRequest for OrderErasure {
    type Reply = OrderedErasure;
    const ROUTE: Route = Route::post("/v1/erasures");
    const PERMISSION: Permission = Permission::Privacy;
}

impl RecordedRequest for OrderErasure {
    const ACTION: Action = Action::EraseSubject;
    const EXAMPLE: &'static str = r#"{"issuer": "https://login.example", "value": "248289761001"}"#;

    /// The id would lead from the record to the person's digest.
    fn audit_target(&self) -> Option<String> {
        Some("order".to_owned())
    }
}

/// An order that the region has saved.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct OrderedErasure {
    /// Its random id: 32 hexadecimal digits.
    pub id: String,
}

async fn order_erasure(
    erasures: Erasures,
    request: Recorded<OrderErasure>,
) -> Result<OrderedErasure, AdminError> {
    let (OrderErasure { issuer, tenant, value }, action) = request.into_parts();
    let facade = erasures.facade.load();
    let policy = facade.policy();
    let user = Subject { issuer: &issuer, tenant: tenant.as_deref(), value: value.expose() };
    // The order has a pseudonym for every region, so that the ledger does not show which regions
    // the user has visited.
    let hosts = policy.region_numbers.iter().filter(|(host, number)| {
        **host != policy.region && !erasures.consensus.is_tiebreaker(**number)
    });
    let guests = hosts
        .map(|(host, number)| {
            let pseudonym = guest::pseudonym(facade.pairwise(), host, &user);
            (*number, FixedBytes(PersonName::of_guest(&policy.region, &pseudonym).0))
        })
        .collect();
    let name = PersonName::at_provider(user.issuer, user.value);
    let id = erasures.eraser.order(&action, &name, guests).await?;
    Ok(OrderedErasure { id: id.to_string() })
}

/// Returns how far the regions are with an erasure that this region has ordered.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ShowErasure {
    /// The id of the order.
    pub id: String,
    /// The longest time to wait until no region is `waiting`: at most 10 seconds. Below feature level 2, it
    /// waits only for this region.
    #[serde(default)]
    pub wait_seconds: u32,
}

impl AdminRequest for ShowErasure {
    type Reply = ErasureState;
    const ROUTE: Route = Route::get("/v1/erasures/state");
    const PERMISSION: Permission = Permission::Privacy;

    fn check(&self) -> Result<(), AdminError> {
        if self.wait_seconds > WAIT_SECONDS_MAX {
            return Err(AdminError::malformed(format_args!(
                "`wait_seconds` is {}, but may be at most {WAIT_SECONDS_MAX}",
                self.wait_seconds
            )));
        }
        Ok(())
    }
}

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
    /// Only this region has it, and proposes it once the feature level is 2.
    WaitsForFeatureLevel,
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

async fn show_erasure(
    erasures: Erasures,
    request: Authorized<ShowErasure>,
) -> Result<ErasureState, AdminError> {
    let unknown =
        || AdminError::refused("this region has no erasure with this id: use the one of its order");
    let id = ErasureId(FixedBytes::from_hex(&request.id).ok_or_else(unknown)?);
    let deadline = Instant::now() + Duration::from_secs(request.wait_seconds.into());
    let mut ordered_at = None;
    if erasures.state(id).stage != ErasureStage::InLedger {
        ordered_at = Some(erasures.eraser.release(id).await?.ok_or_else(unknown)?);
    }
    let own = erasures.facade.load().policy().region.clone();
    loop {
        let state = erasures.state(id);
        // The erasure covers its whole second, and must not take a token that follows the reply.
        let is_complete = !state.waits(&own) && ordered_at != Some(erasures.clock.now());
        if is_complete || Instant::now() >= deadline {
            return Ok(state);
        }
        sleep(LOOK_INTERVAL).await;
    }
}

impl ErasureState {
    /// Returns whether a confirmation is missing that can arrive soon. Other regions cannot confirm
    /// an order that waits for the feature level.
    fn waits(&self, own: &RegionId) -> bool {
        let is_sent = self.stage != ErasureStage::WaitsForFeatureLevel;
        self.regions
            .iter()
            .any(|(region, done)| *done == RegionErasure::Waiting && (is_sent || region == own))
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

impl Erasures {
    /// Returns the erasures that this region has ordered for a person, and that are still open.
    pub(super) fn open_of(&self, person: &PersonDigest) -> Vec<OpenErasure> {
        let all = self.eraser.erasures_of(person).into_iter().map(|(id, at)| {
            let regions = self.state(id).regions.into_iter();
            let open = regions.filter(|(_, done)| *done != RegionErasure::CarriedOut);
            OpenErasure { at, regions: open.map(|(region, _)| region).collect() }
        });
        all.filter(|erasure| !erasure.regions.is_empty()).collect()
    }

    fn state(&self, id: ErasureId) -> ErasureState {
        let ledger = self.consensus.ledger();
        let own = self.consensus.own().region;
        let row = ledger.erasure(own, &id);
        let stage = match row {
            Some(_) => ErasureStage::InLedger,
            None if ledger.has_feature(Feature::Erasures) => ErasureStage::WaitsForLedger,
            None => ErasureStage::WaitsForFeatureLevel,
        };
        let facade = self.facade.load();
        let regions = facade.policy().region_numbers.iter();
        let regions = regions.filter(|(_, number)| !self.consensus.is_tiebreaker(**number));
        let regions = regions.map(|(name, number)| {
            let progress = ledger.erasure_progress(*number);
            let holds_back = match row {
                Some(row) => {
                    (progress.through >= row.number).then_some(!progress.has_settled(row.number))
                }
                None => self.eraser.holds_back(id).filter(|_| *number == own),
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
}
