//! Forms the federation of a world by the steps that operators take. The first region founds its
//! ledger alone, invites and admits the others, and gives each a stand-in. Then the other regions
//! and its further machines start, join, and get their votes from the leader.
//!
//! This is a simulation of its own, without faults and distances, which ends with a power failure
//! shortly before the world begins.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    convert::Infallible,
    error::Error,
    path::Path,
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use exequatur_cluster::consensus::{Consensus, SeededRuntime, control::NodeStatus};
use exequatur_ledger::membership::{
    RegionInvite,
    voters::{VOTER_REGIONS_MIN, all_voters},
};
use exequatur_membership::{
    FoundingGuard, InitialisedNode, InvitedRegion, PolicyActivation, examine_request, invite_region,
};
use exequatur_server::node::{Node, NodeFault};
use rand::{SeedableRng as _, rngs::SmallRng};

use super::{
    LOOK_EVERY, WorldError,
    machine::SimulatedHost,
    network::Wire,
    provider::Provider,
    region::{Layout, OnStale, Region, first_policy, machines},
    setup::simulation_with_tick,
    sites::neighbour,
    steps,
};
use crate::load::request::SecretClient;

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
    /// The nodes that run with their last files, by machine.
    nodes: RefCell<BTreeMap<usize, Member>>,
    /// The machines whose node has asked for a restart.
    restarts: RefCell<Vec<&'static str>>,
}

/// A running node.
struct Member {
    consensus: Arc<Consensus>,
    may_issue: Box<dyn Fn() -> bool>,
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
        restarts: RefCell::default(),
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
    others_lost: bool,
) -> Result<InitialisedNode, WorldError> {
    let configured = region.configured()?;
    let beginning = FoundingGuard::new(&configured, machine, others_lost).await;
    let mut beginning = beginning.map_err(WorldError::prepared)?;
    if let Some(invite) = invite {
        beginning = beginning.invited(invite);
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
                let (formation, region) = (Rc::clone(&formation), Arc::clone(&region));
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
            self.restarts.take().into_iter().for_each(|host| simulation.bounce(host));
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
        let (nodes, joined) = (self.nodes.borrow(), self.layout.joined);
        if nodes.len() < count {
            return Some("a node lacks the last policy");
        }
        let able = if joined >= VOTER_REGIONS_MIN { joined } else { count + 1 - joined };
        let voters = (able.min(VOTERS_MAX) - 1) | 1;
        nodes.values().find_map(|Member { consensus, may_issue }| {
            let (own, membership) = (consensus.own().node, &consensus.view().membership);
            let is_unknown = |node: &NodeStatus| node.node != own && node.address.is_none();
            if membership.nodes.items().len() != count {
                Some("a node lacks a member")
            } else if membership.configurations.items().len() != 1
                || all_voters(membership).len() != voters
            {
                Some("the leader has not chosen the voters")
            } else if self.layout.waits_for_keys && !may_issue() {
                Some("a node may not issue tokens")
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

    /// Initialises a machine if it needs that, and runs its node until it must be restarted.
    async fn operate(&self, place: usize, region: &Arc<Region>) -> turmoil::Result {
        while place > 0 && !self.nodes.borrow().contains_key(&0) {
            tokio::time::sleep(LOOK_EVERY).await;
        }
        if !region.directory.join("cluster").exists() {
            if self.layout.regions == 1 {
                region.last_policy.get_or_init(|| first_policy(&region.site));
            }
            match region.last_policy.get() {
                Some(_) => region.write_last_files()?,
                None => region.write_first_files(None)?,
            }
            initialise(region, &self.machine(region), None, false).await?;
        }
        region.update_files()?;
        let machine = Arc::new(self.machine(region));
        let node = Box::pin(Node::start_on(region.configured()?, machine)).await?;
        let (consensus, activation) = (node.consensus(), node.policy_activation());
        if region.has_last_files() {
            let may_issue = Box::new(node.may_issue());
            let member = Member { consensus: Arc::clone(&consensus), may_issue };
            self.nodes.borrow_mut().insert(place, member);
        }
        let changes_policy = place == 0 && !region.has_last_files();
        tokio::select! {
            ended = Box::pin(node.serve_on(std::future::pending())) => match ended {
                Ok(()) | Err(NodeFault::Restart(_)) => self.restarts.borrow_mut().push(region.host),
                Err(fault) => return Err(fault.into()),
            },
            Err(error) = Box::pin(self.change_policy(region, &consensus, &activation)), if changes_policy => {
                return Err(error);
            }
        }
        std::future::pending().await
    }

    /// Activates the next policy in the first region, whose node then restarts. No other region has
    /// to agree, because none has a node yet.
    async fn change_policy(
        &self,
        first: &Arc<Region>,
        consensus: &Consensus,
        activation: &PolicyActivation,
    ) -> Result<Infallible, Box<dyn Error>> {
        let configured = first.configured()?;
        let federation = &configured.compiled.federation;
        while consensus.present_leader().is_none()
            || consensus.ledger().policy() != federation.policy
        {
            tokio::time::sleep(LOOK_EVERY).await;
        }
        let (version, admitted) = (federation.policy.version, federation.regions.len());
        let text = match self.regions.get(admitted).filter(|_| admitted < self.layout.regions) {
            Some(next) => Box::pin(self.admit(first, next)).await?,
            None => self.with_stand_ins(&configured.federation_text, version),
        };
        if admitted + usize::from(self.layout.ends_with_admission) == self.layout.regions {
            first.last_policy.get_or_init(|| text.clone());
        }
        first.policies().accept(&text)?;
        activation.activate(version + 1).await?;
        first.write_policy(&text)?;
        std::future::pending().await
    }

    /// Invites a region, initialises it, and examines its request. Returns the policy that admits it.
    async fn admit(
        &self,
        first: &Arc<Region>,
        next: &Arc<Region>,
    ) -> Result<String, Box<dyn Error>> {
        let (configured, keys, machine) =
            (first.configured()?, first.keys.as_ref(), self.machine(first));
        let invited = InvitedRegion {
            name: next.site.name.to_owned(),
            number: None,
            jurisdiction: next.site.jurisdiction.to_owned(),
            issuer: next.site.issuer(),
            users: next.site.name.to_owned(),
        };
        let invite = invite_region(&configured, keys, &machine, invited).await?;
        next.write_first_files(Some(&invite.invitation.federation))?;
        let made = initialise(next, &self.machine(next), Some(invite), false).await?;
        let (request, policy) = made.request.ok_or("an invited region wrote no request")?;
        next.write_policy(&policy)?;
        Ok(examine_request(&configured, keys, &machine, request).await?.after.text)
    }

    /// Returns the next version of a policy, in which each region may stand in for the one before it.
    fn with_stand_ins(&self, policy: &str, version: u64) -> String {
        let [present, next] = [version, version + 1].map(|it| format!("version    = {it}\n"));
        let mut policy = policy.replace(&present, &next);
        for region in self.regions.iter().take(self.layout.regions) {
            let Some(other) = self.regions.get(neighbour(region.home, self.layout.regions)) else {
                continue;
            };
            let issuer = format!("\"{}\"\n", region.site.issuer());
            let stand_ins = format!("{issuer}stand_ins    = [\"{}\"]\n", other.site.name);
            policy = policy.replace(&issuer, &stand_ins);
        }
        policy
    }
}

#[cfg(test)]
mod tests {
    use exequatur_issuance::secrets::{stand_in_digest, stand_in_pairwise};
    use exequatur_keystore::KeyStore as _;

    use super::*;

    #[test]
    fn each_region_can_serve_the_users_of_the_one_before_it() {
        let client = SecretClient::generate("gateway").unwrap();
        let directory = super::super::directory().unwrap();
        let layout = Layout { stand_ins: true, ..Layout::new(3, 3) };
        let regions = form(directory.path(), 1, layout, &client, OnStale::Refuse).unwrap();
        for (place, region) in regions.iter().enumerate() {
            let home = &regions[(place + 2) % 3];
            let compiled = region.configured().unwrap().compiled;
            let served: Vec<_> = compiled.stand_ins.iter().map(|it| it.region.as_str()).collect();
            assert_eq!(served, [home.site.name]);
            for name in [stand_in_pairwise(home.number), stand_in_digest(home.number)] {
                assert!(region.keys.secret(&format!("{name}1")).unwrap().is_some(), "{name}");
            }
        }
    }
}
