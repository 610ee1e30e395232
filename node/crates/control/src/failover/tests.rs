//! Three regions on one ledger. The first has a stand-in, the second, and fails over after a second.

use std::sync::{
    Weak,
    atomic::{AtomicBool, AtomicUsize, Ordering},
};

use exequatur_consensus::consensus::control::RegionChange;
use exequatur_core::{fixed::FixedBytes, time::Ttl};
use exequatur_issuance::audit::faulty::Fault;
use exequatur_ledger::{
    AnnounceConfig, Bearer, ConfigScope, FailoverRules, Outage, Outcome, PolicyVersion,
};
use exequatur_platform::seams::Seams;
use exequatur_policy::stand_in::StandInFault;
use exequatur_store::StoreError;
use serde_json::Value;
use tokio::task::JoinSet;

use super::*;
use crate::bench::{Region, node_id, socket, until};

const HOME: usize = 0;
const STAND_IN: usize = 1;
const THIRD: usize = 2;

struct Federation {
    regions: [Arc<Region>; 3],
    /// The outage that the home region reports.
    outage: Mutex<Option<Outage>>,
    /// Whether the node of each region reaches the home region.
    reaches_home: [AtomicBool; 3],
    /// The number of each node's questions to the home region.
    questions: [AtomicUsize; 3],
    /// The fault that the stand-in reports.
    stand_in_fault: Mutex<Option<StandInFault>>,
}

/// The double of a region's node.
struct Node(Weak<Federation>, usize);

struct Bench {
    _tasks: JoinSet<Infallible>,
    nodes: [Arc<Failover>; 3],
    federation: Arc<Federation>,
}

impl Node {
    fn federation(&self) -> Arc<Federation> {
        self.0.upgrade().unwrap()
    }
}

impl LedgerReader for Node {
    fn own(&self) -> Bearer {
        let region = self.federation().regions[self.1].number;
        Bearer { region, node: node_id(region, 0) }
    }

    fn ledger(&self) -> Ledger {
        self.federation().regions[HOME].ledger()
    }

    fn has_quorum_without(&self, _: RegionNumber) -> bool {
        true
    }
}

impl FailoverNode for Node {
    fn region_name(&self, region: RegionNumber) -> String {
        self.federation().regions[usize::from(region.number()) - 1].name.to_string()
    }

    fn region_number(&self, name: &RegionId) -> Result<RegionNumber, ControlError> {
        let federation = self.federation();
        let found = federation.regions.iter().find(|region| region.name == *name);
        found.map(|region| region.number).ok_or_else(|| ControlError::UnknownRegion(name.clone()))
    }

    fn ask(&self, region: RegionNumber, _: NodeId) -> BoxFuture<'_, Option<NodeSummary>> {
        let federation = self.federation();
        let home = &federation.regions[HOME];
        let summary = if region == home.number {
            federation.questions[self.1].fetch_add(1, Ordering::SeqCst);
            let summary = NodeSummary { outage: *lock(&federation.outage), ..Default::default() };
            federation.reaches_home[self.1].load(Ordering::SeqCst).then_some(summary)
        } else {
            let fault = *lock(&federation.stand_in_fault);
            Some(NodeSummary {
                stand_in_faults: [(home.name.to_string(), fault.into_iter().collect())].into(),
                serves_for: [home.name.to_string()].into(),
                failover_after: [(home.name.to_string(), 1)].into(),
                ..NodeSummary::default()
            })
        };
        Box::pin(async { summary })
    }

    fn decide(&self, command: Command) -> BoxFuture<'_, Result<(), ControlError>> {
        Box::pin(async move {
            let federation = self.federation();
            match federation.regions[self.1].propose(command).await {
                Outcome::Applied | Outcome::Duplicate => Ok(()),
                Outcome::Pending => Err(ControlError::Pending),
                Outcome::Refused(objection) => Err(ControlError::Refused(objection)),
            }
        })
    }

    fn issuance_obstacle(&self) -> Option<String> {
        let outage = *lock(&self.federation().outage);
        outage.filter(|_| self.1 == HOME).map(|outage| format!("{outage:?}"))
    }
}

impl Bench {
    async fn start() -> Self {
        let regions: [_; 3] = Box::pin(Region::with_stand_in()).await;
        let rules = FailoverRules { minimum_revision: 1, after: Some(Ttl::from_seconds(1)) };
        let policy = PolicyVersion { digest: FixedBytes([1; 32]), version: 1 };
        let announcement = AnnounceConfig { policy, scope: ConfigScope::Failover(rules) };
        let announced = regions[HOME].propose(Command::AnnounceConfig(announcement)).await;
        assert_eq!(announced, Outcome::Applied);
        let federation = Arc::new(Federation {
            regions,
            outage: Mutex::default(),
            reaches_home: [true; 3].map(AtomicBool::new),
            questions: Default::default(),
            stand_in_fault: Mutex::default(),
        });
        let mut tasks = JoinSet::new();
        let nodes = [HOME, STAND_IN, THIRD].map(|place| {
            let clock = Seams::system().clock;
            let node = Arc::new(Node(Arc::downgrade(&federation), place));
            let contacts = RegionContacts::new(Arc::clone(&clock));
            let failover =
                Failover::new(node, contacts, federation.regions[place].recorder(), clock);
            tasks.spawn(Arc::clone(&failover).run());
            failover
        });
        Self { _tasks: tasks, nodes, federation }
    }

    fn set_link(&self, node: usize, is_up: bool) {
        self.federation.reaches_home[node].store(is_up, Ordering::SeqCst);
    }

    fn home_serves(&self) -> bool {
        self.federation.regions[HOME].ledger().serves(self.federation.regions[HOME].number)
    }

    fn requests(&self) -> usize {
        self.federation.regions[HOME].ledger().requests(self.federation.regions[HOME].number).len()
    }

    /// Waits until every node has asked the home region for three times as long as a failover takes.
    async fn pass_rounds(&self) {
        let counts = self.federation.questions.each_ref();
        for (count, before) in counts.map(|count| (count, count.load(Ordering::SeqCst))) {
            until("further questions", || count.load(Ordering::SeqCst) > before + 3).await;
        }
    }

    /// Sends an operator's request about the home region, which waits for an hour.
    async fn request(&self, at: usize, state: RegionState) -> Result<(), AdminError> {
        self.request_with(at, state, state == RegionState::Evacuated).await
    }

    async fn request_with(
        &self,
        at: usize,
        state: RegionState,
        has_stand_in: bool,
    ) -> Result<(), AdminError> {
        let [home, other, _] = &self.federation.regions;
        let stand_in = has_stand_in.then(|| other.name.clone());
        let change = RegionChange { region: home.name.clone(), state, stand_in };
        let request =
            RegionRequest { change, wait: Some(Ttl::from_seconds(3_600)), is_attended: true };
        let send = |action| async move { self.nodes[at].request(&action, &request).await };
        self.federation.regions[at].act(&socket(), Action::SetRegion, send).await
    }

    /// Returns the records of the steps that a region's node has begun.
    async fn steps(&self, at: usize) -> Vec<Value> {
        let members = [("event", "operator_acting"), ("operator", FAILOVER)];
        self.federation.regions[at].records(&members).await
    }
}

#[tokio::test]
async fn a_region_without_its_database_is_evacuated_and_returns_only_when_it_can_issue() {
    let bench = Bench::start().await;
    *lock(&bench.federation.stand_in_fault) = Some(StandInFault::Unknown);
    *lock(&bench.federation.outage) = Some(Outage::Database);
    bench.pass_rounds().await;
    assert!(bench.home_serves() && bench.requests() == 0, "the stand-in is not ready");

    *lock(&bench.federation.stand_in_fault) = None;
    until("the evacuation", || !bench.home_serves()).await;
    for at in [STAND_IN, THIRD] {
        let step = bench.steps(at).await.remove(0);
        assert_eq!(step["target"], "eu-central evacuated, stand-in us-east");
        let reason = step["reason"].as_str().unwrap();
        assert!(reason.starts_with("eu-central has been without its database for "), "{step}");
    }

    let refusal = bench.request(HOME, RegionState::Active).await.unwrap_err();
    assert!(refusal.message.contains("would issue no tokens"), "{refusal}");
    assert_eq!(bench.request(THIRD, RegionState::Active).await.unwrap_err().cause, Cause::Pending);
    bench.pass_rounds().await;
    assert!(!bench.home_serves());
    *lock(&bench.federation.outage) = None;
    // The first request may have ended meanwhile.
    let _ = bench.request(THIRD, RegionState::Active).await;
    until("the return", || bench.home_serves()).await;
    assert_eq!(bench.steps(HOME).await[0]["action"], "confirm_return");
}

#[tokio::test]
async fn a_broken_link_and_a_confirmation_without_its_record_evacuate_nothing() {
    let bench = Bench::start().await;
    bench.set_link(THIRD, false);
    until("a request", || bench.requests() == 1).await;
    bench.pass_rounds().await;
    assert!(bench.home_serves() && bench.steps(STAND_IN).await.is_empty());
    bench.set_link(THIRD, true);
    until("its withdrawal", || bench.requests() == 0).await;

    let full = std::iter::repeat_n(Fault::Fails(StoreError::Full), 10_000);
    bench.federation.regions[STAND_IN].store.expect(full);
    bench.set_link(STAND_IN, false);
    bench.set_link(THIRD, false);
    until("a request", || bench.requests() == 1).await;
    bench.pass_rounds().await;
    assert!(bench.home_serves(), "the stand-in has proposed what it could not record");
}

#[tokio::test]
async fn an_operators_request_ends_when_its_command_goes_or_the_region_is_returned() {
    let bench = Bench::start().await;
    let home = &bench.federation.regions[HOME].name;
    let evacuate = async |at| bench.request(at, RegionState::Evacuated).await;
    assert_eq!(evacuate(THIRD).await.unwrap_err().cause, Cause::Pending);
    let elsewhere = bench.nodes[STAND_IN].progress(home).await.unwrap();
    assert_eq!((elsewhere.is_waiting, elsewhere.requests[0].by.as_str()), (false, "ap-south"));
    for _ in 0..10 {
        bench.nodes[THIRD].end_commands();
        assert!(bench.nodes[THIRD].progress(home).await.unwrap().is_waiting);
        assert_eq!(bench.nodes[THIRD].steps(), []);
    }
    until("the withdrawal", || bench.requests() == 0).await;
    assert_eq!(bench.steps(THIRD).await[0]["action"], "withdraw_request");

    evacuate(THIRD).await.unwrap_err();
    bench.request(THIRD, RegionState::Active).await.unwrap();
    assert_eq!(bench.requests(), 0);

    evacuate(THIRD).await.unwrap_err();
    evacuate(STAND_IN).await.unwrap();
    assert!(!bench.home_serves());
}

#[tokio::test]
async fn a_stand_in_takes_over_for_some_users_but_not_for_none() {
    let bench = Bench::start().await;
    *lock(&bench.federation.stand_in_fault) = Some(StandInFault::NoProvider);
    *lock(&bench.federation.outage) = Some(Outage::Database);
    bench.pass_rounds().await;
    assert!(bench.home_serves() && bench.requests() == 0, "no user would be served");

    *lock(&bench.federation.stand_in_fault) = Some(StandInFault::SomeClientsFail);
    until("the evacuation", || !bench.home_serves()).await;
    let progress = bench.nodes[THIRD].progress(&bench.federation.regions[HOME].name).await;
    let unserved = progress.unwrap().unserved.unwrap();
    assert!(unserved.starts_with("some clients would get no token"), "{unserved}");
}

#[tokio::test]
async fn the_advice_for_a_region_that_is_lost_in_a_drill_needs_only_the_others() {
    let bench = Bench::start().await;
    let [home, other, _] = &bench.federation.regions;
    let evacuated = RegionState::Evacuated;
    bench.request_with(HOME, RegionState::Draining, true).await.unwrap();
    let refusal = bench.request(THIRD, evacuated).await.unwrap_err();
    assert!(refusal.message.contains("run this command in `eu-central`"), "{refusal}");

    bench.set_link(STAND_IN, false);
    bench.set_link(THIRD, false);
    until("the loss", || bench.nodes[THIRD].contacts.loss(home.number).is_some()).await;
    let refusal = bench.request(THIRD, evacuated).await.unwrap_err();
    assert_eq!(refusal.cause, Cause::Refused);
    assert!(!refusal.message.contains("in `eu-central`"), "{refusal}");
    assert!(refusal.message.contains("evacuate eu-central --no-stand-in --wait"), "{refusal}");

    for has_stand_in in [false, true] {
        let first = bench.request_with(THIRD, evacuated, has_stand_in).await;
        assert_eq!(first.unwrap_err().cause, Cause::Pending);
        bench.request_with(STAND_IN, evacuated, has_stand_in).await.unwrap();
    }
    let ledger = home.ledger();
    assert_eq!(ledger.drill(home.number), None);
    assert_eq!(ledger.serving_stand_in(home.number), Some(other.number));
}
