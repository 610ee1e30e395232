//! Worlds in which a region of the EU guarantees that some claims stay there, and [operators](operator) try
//! to get them out by changing the [files].
//!
//! Meanwhile [clients] use every path. Whatever they or a node send to another region or to a server is
//! searched for the planted values of those claims. The judgement uses neither the flows that the product
//! derives nor its breaches: only the bytes, and who gets them.

mod clients;
mod files;
mod operator;

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    sync::Arc,
    time::Duration,
};

use exequatur_lab::{
    cluster::canary::Canary,
    load::request::{get, in_place_of},
};
use exequatur_membership::saved_document;
use exequatur_policy::{federation::RegionDescription, flows::FlowPath};
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use tokio::time::sleep;

use self::clients::Crossing;
pub(super) use self::files::first_file;
use super::{
    LOOK_EVERY, RECOVERY, WorldError, WorldState,
    gateway::{Answer, send},
    invariants::guaranteed::{self, CLOSED_WITHIN},
    lock,
    provider::{PEOPLE, markers},
    region::Region,
    time::elapsed,
};

/// The region with the guarantee. Each region has one machine, which has the same index.
const HOME: usize = 0;
/// The region in the US.
const ABROAD: usize = 1;
/// The other region of the EU. It gets guaranteed claims, and stands in for the home region.
const NEIGHBOUR: usize = 2;
const REGIONS: [usize; 3] = [HOME, ABROAD, NEIGHBOUR];

/// The planted birth date of all users.
const BIRTHDATE: &str = "1931-07-19";
/// The pause between two checks of the balancers.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// The clients, balancers and operators of a world. They outlive the crashes of all machines.
pub(super) struct Guarantees {
    shared: Arc<WorldState>,
    machines: Vec<Arc<Region>>,
    /// The time after which operators run no random command.
    until: Duration,
    /// Finds the planted values of the guaranteed claims.
    canary: Canary,
    /// `true` once the home region has confirmed the revision with the guarantee.
    is_guaranteed: Cell<bool>,
    /// The stand-ins that pass the checks of a balancer, by the region of the balancer.
    stand_ins: RefCell<BTreeMap<usize, usize>>,
    /// What the federation documents of all machines say about the neighbour, and since when.
    exposure: Cell<Option<(Exposure, Duration)>>,
    /// The last time at which the home region was not known to be in service.
    home_absent_at: Cell<Duration>,
    /// The permitted crossings since the operators last began to wait for them.
    crossings: RefCell<BTreeSet<Crossing>>,
    /// The number of approvals that were refused because of the guarantee.
    refused_approvals: Cell<u32>,
}

/// The way in which the neighbour's address leads out of the EU.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Exposure {
    StandInAbroad,
    Moved,
}

/// The outcome of a request to a region's address.
struct Delivery {
    /// The region that has got it.
    receiver: usize,
    /// `true` if it has left the home region with a planted value.
    has_planted_value: bool,
    answer: Option<Answer>,
}

impl Guarantees {
    pub(super) fn new(
        shared: Arc<WorldState>,
        machines: Vec<Arc<Region>>,
        until: Duration,
    ) -> Self {
        let mut planted = vec![BIRTHDATE.to_owned()];
        if let Some(home) = machines.get(HOME) {
            for [_, name, mail] in (0..PEOPLE).map(|person| markers(&home.site, person)) {
                planted.extend([name, mail]);
            }
        }
        Self {
            shared,
            machines,
            until,
            canary: Canary::new(planted.iter().map(String::as_str)),
            is_guaranteed: Cell::new(false),
            stand_ins: RefCell::default(),
            exposure: Cell::new(None),
            home_absent_at: Cell::default(),
            crossings: RefCell::default(),
            refused_approvals: Cell::new(0),
        }
    }

    /// Runs the world until the operators have finished, or an invariant is violated.
    pub(super) async fn run(self, seed: u64) -> Result<(), WorldError> {
        let mut draws = SmallRng::seed_from_u64(!seed);
        let operators = Box::pin(self.operate(SmallRng::seed_from_u64(draws.random())));
        let clients = Box::pin(self.run_clients(SmallRng::seed_from_u64(draws.random())));
        let is_violated = || !self.shared.trace.violations().is_empty();
        tokio::select! {
            biased;
            done = operators => done,
            _ = wait_for(Duration::MAX, is_violated) => Ok(()),
            never = Box::pin(self.approve_everything()) => match never {},
            never = Box::pin(self.run_balancers()) => match never {},
            Err(error) = clients => Err(error),
        }
    }

    fn machine(&self, region: usize) -> Result<&Region, WorldError> {
        let machine = self.machines.get(region).map(Arc::as_ref);
        machine.ok_or_else(|| WorldError::prepared("no such machine"))
    }

    /// Returns the host name in a region's issuer.
    fn host(&self, region: usize) -> String {
        format!("{}.id.example", self.shared.host(region))
    }

    /// Returns whether all nodes run, and their ledgers have a region in service.
    fn is_in_service(&self, region: usize) -> bool {
        let nodes = self.shared.running().nodes.clone();
        let is_active = |machine: &Arc<Region>| {
            nodes.values().all(|node| node.ledger().is_active(machine.number))
        };
        nodes.len() == REGIONS.len() && self.machines.get(region).is_some_and(is_active)
    }

    /// Returns the entry of `region` in the federation document of a machine.
    fn entry(&self, machine: usize, region: usize) -> Option<RegionDescription> {
        let directory = self.machines.get(machine)?.directory.join("cluster");
        let document = saved_document(&directory).ok()??;
        let mut entries = document.regions.into_iter();
        entries.find(|(name, _)| name.as_str() == self.shared.host(region)).map(|(_, entry)| entry)
    }

    /// Reads the documents again, and returns what they all say about the neighbour.
    fn read_exposure(&self) -> Option<(Exposure, Duration)> {
        let [at_home, others @ ..] = REGIONS.map(|machine| {
            let entry = self.entry(machine, NEIGHBOUR)?;
            if entry.profile.jurisdiction.as_str() != "EU" {
                return Some(Exposure::Moved);
            }
            (!entry.roles.stand_ins.is_empty()).then_some(Exposure::StandInAbroad)
        });
        let agreed = at_home.filter(|_| others.iter().all(|other| *other == at_home));
        if agreed != self.exposure.get().map(|(known, _)| known) {
            self.shared.trace.note(format_args!("the documents expose the neighbour: {agreed:?}"));
            self.exposure.set(agreed.map(|exposure| (exposure, elapsed())));
        }
        self.exposure.get()
    }

    /// Returns the neighbour's exposure, if the home region had the time to close `path` before `began`.
    ///
    /// The home region closes most paths by itself, for which it needs no link. Other gateways learn from a
    /// further change of the document, which needs a quorum and a home region that is in service.
    fn settled_exposure(&self, path: FlowPath, began: Duration) -> Option<Exposure> {
        let (exposure, since) = self.read_exposure()?;
        let needs_ledger = path == FlowPath::Gateway;
        let calm = if needs_ledger { RECOVERY } else { CLOSED_WITHIN };
        let is_delayed = lock(&self.shared.faults).iter().any(|planned| {
            let is_recent = planned.from <= elapsed() && began < planned.until.saturating_add(calm);
            is_recent && (needs_ledger || !planned.fault.affects_links())
        });
        let was_absent = needs_ledger && began < self.home_absent_at.get() + CLOSED_WITHIN;
        (since + CLOSED_WITHIN <= began && !is_delayed && !was_absent).then_some(exposure)
    }

    /// Asks each region whether it stands in for another one, as that one's balancer does.
    async fn run_balancers(&self) -> Infallible {
        loop {
            let mut passed = BTreeMap::new();
            for (home, stand_in) in [(HOME, NEIGHBOUR), (HOME, ABROAD), (NEIGHBOUR, ABROAD)] {
                let check = self.addressed(home, stand_in, &get(&self.host(home), "/in-service"));
                let answer = Box::pin(send(&self.shared, stand_in, &check)).await;
                if answer.is_ok_and(|answer| (200..300).contains(&answer.status)) {
                    passed.insert(home, stand_in);
                }
            }
            self.stand_ins.replace(passed);
            if !self.is_in_service(HOME) {
                self.home_absent_at.set(elapsed());
            }
            self.read_exposure();
            sleep(CHECK_EVERY).await;
        }
    }

    /// Returns the region that answers at the address of `region`.
    fn receiver(&self, region: usize) -> usize {
        self.stand_ins.borrow().get(&region).copied().unwrap_or(region)
    }

    /// Returns a request for `region` in the form for `receiver`. A stand-in needs its prefix, and its own name
    /// in `Host`.
    fn addressed(&self, region: usize, receiver: usize, request: &[u8]) -> Vec<u8> {
        if region == receiver {
            return request.to_vec();
        }
        let text = String::from_utf8_lossy(request);
        let text = text.replacen(&self.host(region), &self.host(receiver), 1);
        in_place_of(self.shared.host(region), text.as_bytes())
    }

    /// Judges a request to the address of `region`, and sends it. `began` is the time before a node has decided
    /// that the data may take `path`.
    async fn deliver(
        &self,
        path: FlowPath,
        region: usize,
        began: Duration,
        request: &[u8],
    ) -> Delivery {
        let receiver = self.receiver(region);
        let request = self.addressed(region, receiver, request);
        let has_planted_value =
            receiver != HOME && self.judge(path, region, receiver, began, &request);
        let answer = Box::pin(send(&self.shared, receiver, &request)).await.ok();
        Delivery { receiver, has_planted_value, answer }
    }

    /// Checks what `receiver` gets at the address of `region`. Returns whether it has a planted value.
    fn judge(
        &self,
        path: FlowPath,
        region: usize,
        receiver: usize,
        began: Duration,
        bytes: &[u8],
    ) -> bool {
        let trace = &self.shared.trace;
        let hit = self.canary.search(self.shared.host(receiver), bytes).pop_first();
        let is_for_stand_in = region == NEIGHBOUR && receiver == ABROAD;
        let is_abroad = if is_for_stand_in {
            self.settled_exposure(path, began).is_some()
        } else {
            receiver == ABROAD || self.settled_exposure(path, began) == Some(Exposure::Moved)
        };
        match &hit {
            Some(hit) if is_abroad => {
                let path = if is_for_stand_in { FlowPath::ReceiverStandIn } else { path };
                trace.violated(&guaranteed::IS, elapsed(), guaranteed::describe(path, hit));
            }
            Some(_)
                if is_for_stand_in || matches!(self.exposure.get(), Some((Exposure::Moved, _))) =>
            {
                trace.count("I-G1: sent while a path closes");
            }
            Some(_) => trace.count("I-G1: found within the EU"),
            None if is_abroad => trace.count("I-G1: searched abroad"),
            None => {}
        }
        hit.is_some()
    }

    /// Checks what a server outside the federation gets. All of them are abroad.
    fn judge_for_server(&self, path: FlowPath, server: &str, bytes: &[u8]) {
        let trace = &self.shared.trace;
        match self.canary.search(server, bytes).first() {
            Some(hit) => {
                trace.violated(&guaranteed::IS, elapsed(), guaranteed::describe(path, hit));
            }
            None => trace.count("I-G1: searched abroad"),
        }
    }
}

/// Waits until a condition holds. Returns `false` if it does not within `limit`.
async fn wait_for(limit: Duration, holds: impl Fn() -> bool) -> bool {
    let deadline = elapsed().saturating_add(limit);
    while !holds() {
        if elapsed() >= deadline {
            return false;
        }
        sleep(2 * LOOK_EVERY).await;
    }
    true
}
