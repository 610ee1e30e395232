//! The layer of tests on the [`Laboratory`].
//!
//! An error fails the test. Every status is checked against the [`invariants`] of consensus, and a
//! [driven](Program::Driven) node proposes what the test tells it to.

#![expect(
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    reason = "a failed step should fail the test"
)]

pub mod backup;
pub mod balancer;
pub mod canary;
pub mod clients;
pub mod http;
pub mod invariants;
pub mod lines;
pub mod load;
mod machines;
mod program;
pub mod status;
mod waits;

use std::{
    collections::BTreeMap,
    ffi::OsString,
    fs,
    net::SocketAddr,
    ops::{Deref, DerefMut},
    path::PathBuf,
    process::Command,
    sync::Arc,
};

use exequatur_dev::kit;
use exequatur_platform::{error_chain::with_causes, failpoints::NEXT_RELEASE};
use exequatur_testkit::certificate::Authority;
pub use exequatur_testkit::wait::{pause, wait_for, wait_until};
use files::{NO_ISSUER, REGIONS};
use http::Addresses;
use invariants::History;
use lines::Lines;
use load::{AcknowledgedRevocations, Answer, Switchboard};
use site::Site;
use status::Status;

use crate::{
    LabError,
    harness::process::{Process, require},
    laboratory::{Laboratory, copy_keys},
    load::Threads,
    network::{Distance, Namespace, Network},
};

pub use crate::harness::{files, site};
pub use machines::UPDATE_PAGE;
pub use program::Program;

/// The regions of the plainest federation. Each has one node.
pub const FOUNDERS: usize = 3;

/// How a test's federation differs from the plainest.
#[derive(Clone, Copy)]
pub struct Plan {
    /// What the process of every node runs.
    pub program: Program,
    /// The number of founders, at most five.
    pub regions: usize,
    /// Whether nodes have networks of their own, which can be cut.
    pub networks: bool,
    /// Whether nodes serve clients over TLS, with issuers that lead to them.
    pub tls: bool,
    /// Whether the first region's issuer leads to [`TestLab::balancer_address`], where the test starts one.
    pub balancer: bool,
    /// True if each issuer is the address of its region's first node. With `tls`, it always is.
    pub reachable_issuers: bool,
    /// Whether the first region has its keys in SoftHSM.
    pub hsm: bool,
    /// A node whose directory is a small file system of its own, and its size.
    pub small_disk: Option<(usize, &'static str)>,
    /// `region.max_rtt_ms`, in place of the kit's value, with which elections are quick.
    pub max_rtt_ms: Option<u32>,
}

impl Plan {
    /// Three regions that run `exequatur`. This needs no privilege and no other program.
    pub const PRODUCT: Self = Self {
        program: Program::Exequatur,
        regions: FOUNDERS,
        networks: false,
        tls: false,
        balancer: false,
        reachable_issuers: false,
        hsm: false,
        small_disk: None,
        max_rtt_ms: None,
    };
    /// Three regions that serve their clients over TLS.
    pub const TLS: Self = Self { tls: true, ..Self::PRODUCT };
    /// The same with a place for [a balancer](TestLab::start_balancer) in front of the first one.
    pub const BALANCED: Self = Self { balancer: true, ..Self::TLS };
    /// Three regions whose nodes take proposals from the test.
    pub const DRIVEN: Self = Self { program: Program::Driven, ..Self::PRODUCT };
    /// Three driven nodes with a [`Network`] between them.
    pub const NETWORKS: Self = Self { networks: true, ..Self::DRIVEN };
}

/// A [`Laboratory`] for a test, as a [`Plan`] describes it. Every test ends with [`Self::finish`].
pub struct TestLab {
    laboratory: Laboratory,
    plan: Plan,
    /// A certificate authority for each founder. The first one also certifies all public listeners.
    pub authorities: Vec<Authority>,
    /// The connections to the driven nodes that run.
    pub switchboard: Arc<Switchboard>,
    /// The revocations that [`Self::finish`] requires in every snapshot.
    pub acknowledged: Arc<AcknowledgedRevocations>,
    history: History,
    /// How often each node has said that it took new certificates.
    reloads: BTreeMap<usize, usize>,
    /// What is in the environment of each node's process.
    environment: BTreeMap<usize, Vec<(String, String)>>,
    /// The size of the file system of each node that has one of its own.
    small_disks: BTreeMap<usize, &'static str>,
    /// The region file of each node at its last start.
    started_with: BTreeMap<usize, String>,
    /// The global issuer of the regions.
    issuer: String,
}

impl TestLab {
    /// A federation that has a leader, and in which the node of each region votes.
    pub fn form(plan: Plan) -> Self {
        let mut lab = Self::prepare(plan, NO_ISSUER, None);
        lab.start_all();
        lab
    }

    /// A federation whose nodes do not run. Its regions take the tokens of a global issuer. With a
    /// `database` on PostgreSQL, the first region can get further machines.
    pub fn prepare(plan: Plan, issuer: &str, database: Option<&str>) -> Self {
        let network = plan.networks.then(|| or_fail(create_network(plan.regions)));
        let mut lab = Self::empty(plan, issuer);
        for region in 0..plan.regions {
            lab.add_site(region, database.filter(|_| region == 0));
        }
        or_fail(lab.laboratory.form(network));
        if plan.regions > 1 {
            lab.started_with = (0..plan.regions).map(|node| (node, String::new())).collect();
        }
        lab
    }

    /// Starts the node of every region, and waits until all follow one leader. All of them vote, except
    /// in a federation of two regions, where a second voter would only add a way to lose the quorum.
    pub fn start_all(&mut self) {
        for node in 0..self.sites.len() {
            self.launch(node);
        }
        require(self.put_in_service());
    }

    /// Gives a node that is refused another directory, as the refusal says, and starts it.
    pub fn rejoin(&mut self, node: usize) {
        self.sites[node].recover(&[]);
        self.start(node);
    }

    /// Lets a node play the next release from its next start on: it also supports the feature level that
    /// only tests have.
    pub fn install_next_release(&mut self, node: usize) {
        self.run_with(node, &[("FAILPOINTS", &format!("{NEXT_RELEASE}=return"))]);
    }

    /// Undoes [`Self::install_next_release`].
    pub fn install_this_release(&mut self, node: usize) {
        self.run_with(node, &[("FAILPOINTS", &format!("{NEXT_RELEASE}=off"))]);
    }

    /// Restarts a node with the next release.
    pub fn update(&mut self, node: usize) {
        self.install_next_release(node);
        self.restart_after_install(node);
    }

    /// Restarts a node with this release.
    pub fn downgrade(&mut self, node: usize) {
        self.install_this_release(node);
        self.restart_after_install(node);
    }

    fn restart_after_install(&mut self, node: usize) {
        self.stop(node);
        self.launch(node);
        self.status_when(node, "a leader", |status| status.leader.is_some());
    }

    /// Gives a machine the keys of another one of its region.
    pub fn copy_keys(&self, from: usize, to: usize) {
        require(copy_keys(&self.sites[from].node, &self.sites[to].node));
    }

    /// Lets an authority of each region certify its node, as in "An authority of your own". The nodes
    /// are running, and are restarted.
    pub fn use_own_authorities(&mut self) {
        for node in 0..self.sites.len() {
            fs::write(self.sites[node].path("nodes-ca.pem"), &self.authorities[node].pem).unwrap();
            self.edit(node, |text| text.replace("[region]\n", "[region]\nca = \"nodes-ca.pem\"\n"));
            self.apply(node);
        }
        self.wait_for_authorities(self.sites.len());
        for node in 0..self.sites.len() {
            self.stop(node);
            self.sites[node].certify(&self.authorities[node]);
            let tls = r#"tls = { certificate = "peer.pem", private_key = "peer.key" }"#;
            self.edit(node, |text| text.replace("[cluster]\n", &format!("[cluster]\n{tls}\n")));
        }
    }

    /// Waits until the document of every node has so many certificates of authorities.
    pub fn wait_for_authorities(&self, count: usize) {
        let has_all =
            |site: &Site| site.document().to_string().matches("BEGIN CERTIFICATE").count() == count;
        wait_until("the authorities in the document", || self.sites.iter().all(has_all));
    }

    /// A lab without nodes.
    fn empty(plan: Plan, issuer: &str) -> Self {
        let directory = tempfile::Builder::new().prefix("exq").tempdir().unwrap();
        Self {
            laboratory: Laboratory::new(directory),
            plan,
            authorities: REGIONS
                .iter()
                .take(plan.regions)
                .map(|region| Authority::new(region.name))
                .collect(),
            switchboard: Arc::default(),
            acknowledged: Arc::default(),
            history: History::default(),
            reloads: BTreeMap::new(),
            environment: BTreeMap::new(),
            small_disks: plan.small_disk.into_iter().collect(),
            started_with: BTreeMap::new(),
            issuer: issuer.to_owned(),
        }
    }

    /// Adds the directory of one more node of a region, and returns its number. Its database is at
    /// `store`, or an SQLite file.
    fn add_site(&mut self, region: usize, store: Option<&str>) -> usize {
        let number = self.sites.len();
        let host = files::loopback_host(number);
        let mut file = files::region_file(REGIONS[region], host, &self.issuer);
        file.store = store.map_or(file.store, str::to_owned);
        file.max_rtt_ms = self.plan.max_rtt_ms.unwrap_or(file.max_rtt_ms);
        if self.plan.reachable_issuers {
            file.issuer = format!("http://{}", file.public);
        }
        if self.plan.tls {
            file.tls = true;
            file.issuer = format!("https://{}", file.public);
        }
        if self.plan.balancer && region == 0 {
            let scheme = if self.plan.tls { "https" } else { "http" };
            file.issuer = format!("{scheme}://{}", self.balancer_address());
        }
        let directory = self.directory().join(number.to_string());
        if self.plan.hsm && region == 0 {
            file.slot = Some(require(kit::Slot::create(&directory, REGIONS[region].name)));
        }
        let site = Site::new(&directory, file);
        if self.plan.tls {
            site.certify_listener(&self.authorities[0]);
        }
        or_fail(self.laboratory.add(site));
        self.switchboard.add(u16::try_from(region + 1).unwrap());
        number
    }

    /// Returns the address of the first region's issuer with [`Plan::balancer`]. It has the host of the
    /// first node, so that node's certificate fits.
    pub fn balancer_address(&self) -> SocketAddr {
        (files::loopback_host(0), 8440).into()
    }

    /// Changes the region file of a node.
    pub fn edit(&self, node: usize, change: impl FnOnce(&str) -> String) {
        let file = self.sites[node].path("region.toml");
        let text = fs::read_to_string(&file).unwrap();
        let changed = change(&text);
        assert_ne!(changed, text);
        fs::write(file, changed).unwrap();
    }

    /// Names a stand-in in the region file of a node. `stand_in` is an index in [`REGIONS`].
    pub fn name_stand_in(&self, node: usize, stand_in: usize) {
        let line = self.sites[node].region().stand_in_line(REGIONS[stand_in]);
        self.edit(node, |text| text.replacen("\n[listen]", &format!("{line}\n[listen]"), 1));
    }

    /// Puts the files of a running node in force in its region.
    pub fn apply(&self, node: usize) {
        wait_for("a node that applies its files", || {
            let said = self.sites[node].exequatur(&["apply", "--yes", "--overwrite"]);
            assert!(matches!(said.code, Some(0 | 2 | 4)), "{}{}", said.out, said.err);
            (said.code != Some(2)).then_some(())
        });
    }

    /// Forms a federation of regions whose files end with these settings, and returns where their
    /// nodes listen. `done` is called before they start.
    pub fn form_serving(settings: &str, done: impl FnOnce(&mut Self)) -> (Self, Vec<Addresses>) {
        let mut lab = Self::prepare(Plan::PRODUCT, NO_ISSUER, None);
        (0..FOUNDERS).for_each(|node| lab.edit(node, |text| format!("{text}{settings}")));
        done(&mut lab);
        lab.start_all();
        let addresses: Vec<Addresses> = lab.running().iter().map(|n| lab.addresses(*n)).collect();
        for node in &addresses {
            wait_until("a fresh view", || node.introspect().status == 200);
        }
        (lab, addresses)
    }

    /// The file that the federation's members pin.
    pub fn genesis_file(&self) -> PathBuf {
        // A node that was invited later has only the digest of the file.
        let files = self.sites.iter().map(|site| site.path("cluster/genesis"));
        files.clone().find(|file| file.exists()).unwrap()
    }

    /// The network, which only [`Plan::NETWORKS`] has.
    pub fn network(&self) -> &Network {
        or_fail(self.laboratory.network())
    }

    /// The running node.
    #[track_caller]
    pub fn node(&mut self, node: usize) -> &mut Process {
        or_fail(self.laboratory.process_mut(node))
    }

    /// Starts a node. Returns at once, unless its file has changed since its last start: that is applied.
    pub fn start(&mut self, node: usize) {
        if self.launch(node) {
            self.apply(node);
        }
    }

    /// Starts a node, and returns whether its file has changed since its last start.
    pub fn launch(&mut self, node: usize) -> bool {
        assert!(self.process(node).is_err(), "the node runs already");
        let mut command = self.run_command(node);
        let log = self.sites[node].path("run.log");
        let program = self.plan.program;
        require(self.laboratory.start(node, |_| program.start(&mut command, &log)));
        let child = &mut self.node(node).child;
        let streams = child.stdin.take().zip(child.stdout.take());
        self.switchboard.connect(node, streams.map(|(input, output)| Lines::new(input, output)));
        self.history.started(node);
        let file = fs::read_to_string(self.sites[node].path("region.toml")).unwrap();
        self.started_with.insert(node, file.clone()).is_some_and(|before| before != file)
    }

    /// Runs a node where it must end by itself with exit code 1, and returns what it said.
    pub fn start_expecting_failure(&mut self, node: usize) -> String {
        let mut command = self.run_command(node);
        let log = self.sites[node].path("refused.log");
        fs::remove_file(&log).ok();
        let mut started = Process::from(require(self.plan.program.start(&mut command, &log)));
        let status = started.ended();
        assert_eq!(status.code(), Some(1), "{}", started.log());
        started.log()
    }

    fn run_command(&self, node: usize) -> Command {
        let mut machine = self.sites[node].node.clone();
        if let Some(size) = self.small_disks.get(&node) {
            require_root("a file system of its own");
            machine.prefix.extend(on_a_small_disk(size));
        }
        let mut command = self.plan.program.command(&machine);
        let environment = self.environment.get(&node).into_iter().flatten();
        command.envs(environment.map(|(name, value)| (name, value)));
        command
    }

    /// Gives a node's process these variables from its next start on.
    pub fn run_with(&mut self, node: usize, variables: &[(&str, &str)]) {
        let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        self.environment.insert(node, variables.iter().map(owned).collect());
    }

    /// Gives a node a small file system of its own at its first start.
    pub fn run_on_small_disk(&mut self, node: usize, size: &'static str) {
        self.small_disks.insert(node, size);
    }

    /// Ends a node at once.
    pub fn kill(&mut self, node: usize) {
        self.switchboard.connect(node, None);
        assert!(self.process(node).is_ok(), "node {node} is not running");
        self.laboratory.kill(node);
    }

    /// Ends a node by SIGTERM and waits for it.
    pub fn stop(&mut self, node: usize) {
        self.switchboard.connect(node, None);
        let stopped = self.node(node);
        let status = stopped.terminate();
        assert!(status.success(), "{status}\n{}", stopped.log());
        self.laboratory.kill(node);
    }

    /// What a node says of itself, checked against what it said before.
    pub fn status(&mut self, node: usize) -> Option<Status> {
        let status = self.sites[node].status()?;
        self.history.note(node, &status).unwrap();
        Some(status)
    }

    /// Which node has this id.
    pub fn number_of(&self, id: &str) -> usize {
        let number = self.sites.iter().position(|site| site.id() == Some(id));
        number.unwrap_or_else(|| panic!("no node has the id {id}"))
    }

    /// Proposes at every node at once until the load is stopped.
    pub fn load(&self) -> Threads {
        self.load_at(&(0..self.sites.len()).collect::<Vec<_>>())
    }

    /// Proposes at these nodes at once until the load is stopped.
    pub fn load_at(&self, nodes: &[usize]) -> Threads {
        load::start(nodes, &self.switchboard, &self.acknowledged)
    }

    /// Proposes one revocation at a node.
    pub fn revoke(&self, node: usize) -> Answer {
        self.switchboard.revoke(node, &self.acknowledged)
    }

    /// Proposes at a node until it is acknowledged.
    pub fn revoke_until_acknowledged(&self, node: usize) -> u64 {
        wait_for("an acknowledged revocation", || match self.revoke(node) {
            Answer::Decided(index) => Some(index),
            Answer::Failed(_) | Answer::Unknown => None,
        })
    }

    /// Heals what can be healed, waits until everything has arrived, and checks what consensus
    /// promises. Every test ends with it.
    pub fn finish(mut self) {
        if self.plan.networks {
            self.network().heal().unwrap();
        }
        invariants::check(&mut self);
    }
}

impl Deref for TestLab {
    type Target = Laboratory;

    fn deref(&self) -> &Laboratory {
        &self.laboratory
    }
}

impl DerefMut for TestLab {
    fn deref_mut(&mut self) -> &mut Laboratory {
        &mut self.laboratory
    }
}

/// Returns the value, or fails the test with the laboratory's message.
#[track_caller]
fn or_fail<T>(result: Result<T, LabError>) -> T {
    match result {
        Ok(value) => value,
        Err(error) => panic!("{}", with_causes(&*error)),
    }
}

/// Creates a network without delays, in which each region has a namespace of its own.
fn create_network(regions: usize) -> Result<Network, LabError> {
    let namespaces = (0..regions).map(|_| Namespace::create()).collect::<Result<Vec<_>, _>>()?;
    Ok(Network::new(namespaces, Distance::Near)?)
}

/// The words before a program that put its directories `cluster` and `guard` on one disk of limited
/// size, with what was in them. The file system is in a namespace that goes with the process.
fn on_a_small_disk(size: &str) -> [OsString; 7] {
    let script = r#"
        set -e
        mkdir -p disk
        mount -t tmpfs -o "mode=0700,size=$1" tmpfs disk
        cp -a cluster guard disk
        mount --bind disk/cluster cluster
        mount --bind disk/guard guard
        shift
        exec "$@"
    "#;
    ["unshare", "--mount", "sh", "-c", script, "sh", size].map(OsString::from)
}

/// Fails with the way out when this process may not do what only root may.
fn require_root(what: &str) {
    let root = rustix::process::geteuid().is_root();
    assert!(root, "{what} needs root: run the tests as root, or in a container as root");
}
