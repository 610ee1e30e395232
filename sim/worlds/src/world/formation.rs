//! Forms the federation of a world by the steps that operators take. The first region founds its
//! ledger alone, and invites and admits the others. Then these and its further machines start,
//! join, and get their votes from the leader, and operators approve borders and stand-ins.
//!
//! This is a simulation of its own, without faults and distances, which ends with a power failure
//! shortly before the world begins.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    error::Error,
    path::Path,
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use exequatur_consensus::consensus::{Consensus, SeededRuntime, control::NodeStatus};
use exequatur_core::region::RegionId;
use exequatur_lab::load::request::SecretClient;
use exequatur_ledger::membership::{
    JoinAnswer, RegionInvite,
    voters::{VOTER_REGIONS_MIN, all_voters},
};
use exequatur_membership::{FoundingGuard, InitialisedNode, Joining, MemberMachine};
use exequatur_server::{
    admin::agreements::{GetJoinProposal, ListAgreements},
    node::Node,
};
use rand::{SeedableRng as _, rngs::SmallRng};

use super::{
    LOOK_EVERY, WorldError,
    approvals::APPROVES_EVERY,
    machine::SimulatedHost,
    network::Wire,
    provider::Provider,
    region::{Layout, OnStale, Region, machines},
    setup::simulation_with_tick,
    steps,
};

/// Duration of one step of the simulation. Long steps cost less.
const TICK: Duration = Duration::from_millis(20);
/// The time limit of the formation, without that for the admissions.
const FORMED_WITHIN: Duration = Duration::from_secs(40);
/// The time limit for the admission of one region.
const ADMITTED_WITHIN: Duration = Duration::from_secs(3);
/// The greatest number of voters that a leader chooses.
const VOTERS_MAX: usize = 5;

/// The machines of a federation that is being formed.
struct Formation {
    regions: Vec<Arc<Region>>,
    layout: Layout,
    provider: Arc<Provider>,
    wire: Arc<Wire>,
    /// The seed of the next process.
    seed: Cell<u64>,
    /// The nodes that run, by machine. The first one appears when it has admitted all regions.
    nodes: RefCell<BTreeMap<usize, Member>>,
}

/// A running node.
struct Member {
    consensus: Arc<Consensus>,
    may_issue: Box<dyn Fn() -> bool>,
    /// True if no border and no stand-in waits.
    is_settled: Rc<Cell<bool>>,
}

/// Creates regions in `directory`, which must outlive them, and forms their federation. Returns
/// their machines, first one of each region.
pub(super) fn form(
    directory: &Path,
    seed: u64,
    layout: Layout,
    client: &SecretClient,
    on_stale: OnStale,
) -> Result<Vec<Arc<Region>>, WorldError> {
    let regions = machines(directory, seed, layout, client, on_stale)?;
    let limit = FORMED_WITHIN + ADMITTED_WITHIN * u32::try_from(layout.regions).unwrap_or_default();
    let behind_ms = i64::try_from(limit.as_millis()).unwrap_or_default();
    regions.iter().for_each(|region| region.clock.set(-behind_ms));
    steps::set_earlier_build(layout.updated)?;
    let formation = Rc::new(Formation {
        regions: regions.clone(),
        layout,
        provider: Arc::new(Provider::new().map_err(WorldError::prepared)?),
        wire: Arc::default(),
        // No process of the world has one of these seeds.
        seed: Cell::new(seed ^ (1 << 63)),
        nodes: RefCell::default(),
    });
    formation.run(seed, limit)?;
    steps::set_earlier_build(false)?;
    regions.iter().for_each(|region| region.clock.set(0));
    Ok(regions)
}

/// Does what `exequatur init` does after it has created the keys.
pub(super) async fn initialise(
    region: &Region,
    machine: &SimulatedHost,
    invite: Option<RegionInvite>,
) -> Result<InitialisedNode, WorldError> {
    let configured = region.configured()?;
    let beginning = FoundingGuard::new(&configured, machine, false).await;
    let mut beginning = beginning.map_err(WorldError::prepared)?;
    if let Some(invite) = invite {
        let invited =
            beginning.invited(&configured, invite, MemberMachine::seams(machine).clock.now());
        beginning = Box::pin(invited).await.map_err(WorldError::prepared)?;
    }
    let made = Box::pin(beginning.initialise_node(&configured, machine, region.keys.as_ref()));
    made.await.map_err(WorldError::prepared)
}

impl Formation {
    /// Runs the machines until the federation is complete, and then cuts their power.
    fn run(self: &Rc<Self>, seed: u64, limit: Duration) -> Result<(), WorldError> {
        let mut simulation = simulation_with_tick(seed, TICK);
        let early: Vec<(usize, &Arc<Region>)> =
            self.regions.iter().enumerate().filter(|(place, _)| self.takes_part(*place)).collect();
        for (place, region) in early.iter().map(|(place, region)| (*place, Arc::clone(region))) {
            let formation = Rc::clone(self);
            simulation.host(region.host, move || {
                let formation = Rc::clone(&formation);
                let region = Arc::clone(&region);
                let seed = formation.next_seed();
                SeededRuntime::scope(seed, async move { formation.operate(place, &region).await })
            });
        }
        while let Some(lack) = self.lack(early.len()) {
            if simulation.elapsed() > limit {
                let message = format!("the federation was not formed within {limit:?}: {lack}");
                return Err(WorldError::Prepared(message));
            }
            simulation.step().map_err(|error| WorldError::Simulation(error.to_string()))?;
        }
        self.nodes.take();
        let mut draws = SmallRng::seed_from_u64(self.next_seed());
        for (_, region) in early {
            region.lose_power(&mut draws, || simulation.crash(region.host));
        }
        Ok(())
    }

    /// Returns whether a machine runs before the world begins.
    const fn takes_part(&self, place: usize) -> bool {
        place < self.layout.joined || (place >= self.layout.regions && !self.layout.spares)
    }

    /// Returns what is missing until `count` nodes have their votes, know each other, and issue tokens.
    fn lack(&self, count: usize) -> Option<&'static str> {
        let nodes = self.nodes.borrow();
        let joined = self.layout.joined;
        if nodes.len() < count {
            return Some("a node does not run");
        }
        let joined = joined + usize::from(self.layout.has_tiebreaker);
        // Of three regions or more, each has one voter. Otherwise the machines of the first one vote.
        let first = count + 2 - joined - self.layout.stand_in_machines;
        let able = if joined >= VOTER_REGIONS_MIN { joined } else { first };
        let voters = (able.min(VOTERS_MAX) - 1) | 1;
        nodes.values().find_map(|Member { consensus, may_issue, is_settled }| {
            let own = consensus.own().node;
            let membership = &consensus.view().membership;
            let is_unknown = |node: &NodeStatus| node.node != own && node.address.is_none();
            if membership.nodes.items().len() != count {
                Some("a node lacks a member")
            } else if membership.configurations.items().len() != 1
                || all_voters(membership).len() != voters
            {
                Some("the leader has not chosen the voters")
            } else if self.layout.waits_for_keys && !may_issue() {
                Some("a node may not issue tokens")
            } else if !is_settled.get() {
                Some("a border or a stand-in is not approved")
            } else {
                consensus.status().nodes.iter().any(is_unknown).then_some("a node lacks an address")
            }
        })
    }

    fn next_seed(&self) -> u64 {
        self.seed.replace(self.seed.get().wrapping_add(1 << 32))
    }

    fn machine(&self, region: &Arc<Region>) -> SimulatedHost {
        SimulatedHost::new(region, &self.provider, &self.wire, self.next_seed())
    }

    /// Initialises a machine if it needs that, and runs its node.
    async fn operate(&self, place: usize, region: &Arc<Region>) -> turmoil::Result {
        // A further machine joins the first of its region, and that one joins the first region.
        let first = if place == region.home { 0 } else { region.home };
        while place > 0 && !self.nodes.borrow().contains_key(&first) {
            tokio::time::sleep(LOOK_EVERY).await;
        }
        if !region.directory.join("cluster").exists() {
            initialise(region, &self.machine(region), None).await?;
        }
        let node =
            Box::pin(Node::start_on(region.configured()?, Arc::new(self.machine(region)))).await?;
        let is_settled = Rc::<Cell<bool>>::default();
        let member = Member {
            consensus: node.consensus(),
            may_issue: if region.is_tiebreaker {
                Box::new(|| true)
            } else {
                Box::new(node.may_issue())
            },
            is_settled: Rc::clone(&is_settled),
        };
        let late: Vec<&str> = self
            .regions
            .iter()
            .filter(|machine| (self.layout.joined..self.layout.regions).contains(&machine.home))
            .map(|machine| machine.site.name)
            .collect();
        let operator = async {
            if place == 0 {
                Box::pin(self.admit_all(region, &member.consensus)).await?;
            }
            self.nodes.borrow_mut().insert(place, member);
            loop {
                tokio::time::sleep(APPROVES_EVERY).await;
                let open = region.send(&ListAgreements {}).await?;
                is_settled.set(open.iter().all(|agreement| {
                    late.contains(&agreement.region.as_str()) && agreement.unapproved().is_none()
                }));
                for open in &open {
                    if let Some(proposal) = open.unapproved() {
                        // After a failure, the next round finds the proposal again.
                        let _ = region.approve(&open.region, proposal).await;
                    }
                }
            }
        };
        tokio::select! {
            ended = Box::pin(node.serve_on(std::future::pending())) => Ok(ended?),
            failed = operator => failed,
        }
    }

    /// Admits the other regions one by one. No other region has to agree, because none has a node yet.
    async fn admit_all(
        &self,
        host: &Region,
        consensus: &Arc<Consensus>,
    ) -> Result<(), Box<dyn Error>> {
        // An applicant needs TLS to reach the peer port, so its request begins behind that.
        let ask =
            |joining: &Joining| Arc::clone(consensus).answer_applicant(joining.request().clone());
        let mut applicants = Vec::new();
        for next in self.regions.iter().take(self.layout.all_regions()).skip(1) {
            let joining = Box::pin(self.invite(host, next)).await?;
            let region = RegionId::new(next.site.name)?;
            while ask(&joining).await != JoinAnswer::Pending {
                tokio::time::sleep(LOOK_EVERY).await;
            }
            let request = GetJoinProposal {
                region,
                fingerprint: joining.fingerprint(),
                without_renewal: false,
            };
            host.approve(&request.region, &host.send(&request).await?).await?;
            while !matches!(ask(&joining).await, JoinAnswer::Admitted { .. }) {
                tokio::time::sleep(LOOK_EVERY).await;
            }
            applicants.push((next, joining));
        }
        for (region, joining) in applicants {
            let JoinAnswer::Admitted { document, nodes } = ask(&joining).await else {
                return Err("a region is no longer admitted".into());
            };
            Box::pin(joining.complete(&self.machine(region), &document, &nodes)).await?;
        }
        Ok(())
    }

    async fn invite(&self, host: &Region, next: &Arc<Region>) -> Result<Joining, Box<dyn Error>> {
        let invite = host.invite(next).await?;
        let made = initialise(next, &self.machine(next), Some(invite)).await?;
        Ok(made.joining.ok_or("an invited region has no request")?)
    }
}
