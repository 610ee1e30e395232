//! The layer of drills and benchmarks on the [`Laboratory`].
//!
//! It returns errors, and waits for processes without blocking the load. Its files are on a real disk,
//! and its nodes can be far apart or bound to a core.

mod commands;

use std::{
    ffi::OsString,
    fs,
    ops::Deref,
    path::Path,
    process::Command,
    sync::Arc,
    time::{Duration, Instant},
};

use exequatur_dev::kit::{
    self, Authority, Node, PATIENCE, Process, REGIONS, Region, RegionFile, Slot,
};
use rustix::process::Signal;
use tempfile::TempDir;

use crate::{
    LabError,
    laboratory::{Laboratory, copy_keys},
    load::{self, request::SecretClient},
    network::{Distance, Namespace, Network, Place, Quality, RELAYS},
    provider::Provider,
    services::{Borders, service_tables, stand_in_table},
};

/// A region, and the region that stands in for it.
pub const STAND_IN: (usize, usize) = (2, 1);
/// The `max_rtt_ms` of the federation: its default.
pub const MAX_RTT_MS: u32 = 250;
/// The label of a region's slot.
pub const SLOT_LABEL: &str = "bench";
/// The directory of the slot of [`Keys::MainSoftHsm`], beside those of the machines.
const MAIN_SLOT: &str = "hsm";
/// The names of the machines of a region that has several.
const MACHINES: [&str; 3] = ["eu-central-1", "eu-central-2", "eu-central-3"];
/// Interval between two checks whether a process is ready, or has ended.
const LOOK_EVERY: Duration = Duration::from_millis(2);

/// The global provider, and the client that exchanges, introspects and revokes in every region.
/// Labs with the same parties accept the same requests.
#[derive(Clone)]
pub struct Parties {
    /// The issuer of the tokens that are exchanged.
    pub provider: Arc<Provider>,
    /// The id and secret with which requests authenticate.
    pub client: SecretClient,
}

/// The location of a region's keys.
#[derive(Clone, Default)]
pub enum Keys {
    /// A sealed file.
    #[default]
    Software,
    /// A new slot of SoftHSM2 for each region.
    SoftHsm,
    /// A new slot of SoftHSM2 for the [main region](Setup::main_region), which outlives the region's
    /// machines. The other regions have sealed files.
    MainSoftHsm,
    /// An existing slot without keys.
    Slot(Slot),
    /// Mounts of Vault: the lines of `[keys]` for each region.
    Transit(Vec<String>),
}

/// The way from one region to another.
#[derive(Clone, Copy, Default)]
pub enum Links {
    /// All nodes share the machine's network, and connect directly.
    #[default]
    Loopback,
    /// Each region has its own network, and relays with the round trips of real regions connect
    /// them. Without a quality, nothing is lost and the bandwidth is unlimited.
    Wan(Option<Quality>),
}

/// The description of a lab. The default is one region with software keys and SQLite.
#[derive(Clone)]
pub struct Setup {
    /// The number of regions, at most five. The others may introspect the first one's tokens.
    pub regions: usize,
    /// Their names and jurisdictions, in the order of their nodes.
    pub names: [Region; 5],
    /// `true` if the users of each region may enter the region before it, and those of the first one
    /// the last. No region then introspects another's tokens.
    pub borders: bool,
    /// Where each region keeps its keys.
    pub keys: Keys,
    /// How the nodes of different regions reach each other.
    pub links: Links,
    /// `true` if a region can [stand in](STAND_IN) for another.
    pub stand_in: bool,
    /// The time after which that happens without an operator.
    pub failover_after: Option<Duration>,
    /// The authority of the certificates with which nodes serve clients. Without one, they use plain HTTP.
    pub authority: Option<Arc<Authority>>,
    /// `true` if the regions accept logout tokens and security events.
    pub signals: bool,
    /// The URL of an empty PostgreSQL database for the [main region](Self::main_region). That region
    /// then runs in the machine's network, like the database.
    pub database: Option<String>,
    /// The issuer of the [main region](Self::main_region), if not `https://NAME.id.example`. Other people's
    /// programs need one whose host they can resolve.
    pub issuer: Option<String>,
    /// `true` if the only region can [get more machines](DrillLab::add_machines).
    pub grows: bool,
    /// The issuer of global tokens, in place of the provider of the [`Parties`].
    pub provider: Option<String>,
    /// The claims, resources and clients of a region, in place of the usual ones.
    pub tables: Option<String>,
    /// The value of `audit.heartbeat`, if it is not the default.
    pub heartbeat: Option<&'static str>,
    /// The only core on which nodes run.
    pub core: Option<usize>,
    /// `true` to keep the files when the lab ends.
    pub keep_files: bool,
}

/// A [`Laboratory`] for a drill or a benchmark, as a [`Setup`] describes it.
pub struct DrillLab {
    laboratory: Laboratory,
    /// The first node of the [main region](Setup::main_region).
    main: usize,
    /// The provider and the client that all regions trust.
    pub parties: Parties,
}

impl Parties {
    /// Starts a provider, and creates a client with this id.
    pub fn new(client: &'static str) -> Result<Self, LabError> {
        Ok(Self { provider: Arc::new(Provider::start()?), client: SecretClient::generate(client)? })
    }
}

impl Default for Setup {
    fn default() -> Self {
        Self {
            regions: 1,
            names: REGIONS,
            borders: false,
            keys: Keys::default(),
            links: Links::default(),
            stand_in: false,
            failover_after: None,
            authority: None,
            signals: false,
            database: None,
            issuer: None,
            grows: false,
            provider: None,
            tables: None,
            heartbeat: None,
            core: None,
            keep_files: false,
        }
    }
}

impl Setup {
    /// Returns the region that may have PostgreSQL and several machines: the one with a stand-in, or
    /// else the first.
    pub const fn main_region(&self) -> usize {
        if self.stand_in { STAND_IN.0 } else { 0 }
    }

    /// Creates the network between the regions, and from each of them to the provider.
    fn create_network(&self, provider: &Provider) -> Result<Option<Network>, LabError> {
        let Links::Wan(quality) = self.links else { return Ok(None) };
        let namespace = |region| match self.database_of(region) {
            Some(_) => Ok(Namespace::default()),
            None => Namespace::create(),
        };
        let namespaces = (0..self.regions).map(namespace).collect::<Result<Vec<_>, _>>()?;
        let network = Network::new(namespaces, Distance::Far(quality))?;
        network.lead_out(provider.address())?;
        Ok(Some(network))
    }

    /// Returns the URL of a region's PostgreSQL database.
    fn database_of(&self, region: usize) -> Option<&String> {
        self.database.as_ref().filter(|_| region == self.main_region())
    }
}

#[expect(clippy::indexing_slicing, reason = "callers name the nodes of their own setup")]
impl DrillLab {
    /// Forms a federation with a build of `exequatur`. Its nodes are not started.
    pub fn form(program: &Path, setup: &Setup, parties: &Parties) -> Result<Self, LabError> {
        // The network comes first, so that missing privileges are reported at once.
        let network = setup.create_network(&parties.provider)?;
        let mut laboratory = Laboratory::new(create_directory(setup.keep_files)?);
        let nodes = create_nodes(laboratory.directory(), program, setup, parties)?;
        for node in nodes {
            laboratory.add(Node { prefix: confinement(setup.core), ..node }.into())?;
        }
        laboratory.form(network)?;
        Ok(Self { laboratory, main: setup.main_region(), parties: parties.clone() })
    }

    /// Starts all nodes, waits until they are ready and have votes, and applies their files.
    pub async fn start_all(&mut self) -> Result<(), LabError> {
        (0..self.len()).try_for_each(|node| self.start(node))?;
        for node in 0..self.len() {
            self.ready(node).await?;
        }
        self.put_in_service()?;
        self.learn_ids()
    }

    /// Grows the main region, which runs, to three machines. The new nodes follow all others.
    pub async fn add_machines(&mut self) -> Result<(), LabError> {
        for number in 2..=MACHINES.len() {
            let first = self.node(self.main);
            let ports = RegionFile::new(first.file.region, self.parties.provider.issuer())?;
            let RegionFile { public, operations, peer, .. } = ports;
            let file = RegionFile { public, operations, peer, ..first.file.clone() };
            let directory = self.directory().join(format!("{}-{number}", self.name(self.main)));
            let node = Node::new(directory, &first.program, file)?;
            if first.file.tls {
                for name in ["tls.pem", "tls.key"] {
                    node.write(name, &first.read(name)?)?;
                }
            }
            copy_keys(first, &node)?;
            node.init()?;
            let added = self.laboratory.add(Node { prefix: confinement(None), ..node }.into())?;
            self.start(added)?;
            self.ready(added).await?;
        }
        self.wait_for_votes()?;
        self.learn_ids()
    }

    /// Asks each node for its id.
    fn learn_ids(&mut self) -> Result<(), LabError> {
        for site in &mut self.laboratory.sites {
            let status = site.node.status()?;
            let id = status.get("node").and_then(|id| id.as_str());
            site.id = Some(id.ok_or("`exequatur status` names no node")?.to_owned());
        }
        Ok(())
    }

    /// Returns the number of nodes.
    #[expect(clippy::len_without_is_empty, reason = "a federation has at least one node")]
    pub fn len(&self) -> usize {
        self.sites.len()
    }

    /// Returns the files of a node, with which commands run on its machine.
    pub fn node(&self, node: usize) -> &Node {
        &self.sites[node].node
    }

    /// Returns a node whose program and environment can be changed for its next start.
    pub fn node_mut(&mut self, node: usize) -> &mut Node {
        &mut self.laboratory.sites[node].node
    }

    /// Returns the id of a node in the ledger. It is empty after [`Self::destroy`].
    pub fn id(&self, node: usize) -> &str {
        self.sites[node].id().unwrap_or_default()
    }

    /// Returns the name of a node in reports: that of its region, unless the region has several.
    pub fn label(&self, node: usize) -> &'static str {
        let is_one_region = self.len() > 1 && self.name(0) == self.name(1);
        if is_one_region { MACHINES[node] } else { self.name(node) }
    }

    /// Returns the `Host` of requests to a node.
    pub fn host(&self, node: usize) -> &str {
        self.node(node).file.issuer.trim_start_matches("https://")
    }

    /// Returns the place at which probes reach a node.
    pub fn operations(&self, node: usize) -> Place {
        Place { address: self.node(node).file.operations, ..self.public(node) }
    }

    /// Returns a command that runs a program on a node's machine.
    pub fn command_on(&self, node: usize, program: &Path) -> Command {
        confined_command(&self.public(node).namespace, None, program)
    }

    /// Starts a node, and returns at once. A process that it still has is killed.
    pub fn start(&mut self, node: usize) -> Result<(), LabError> {
        Ok(self.laboratory.start(node, Node::start)?)
    }

    /// Waits until a node is ready. Returns the time since its start.
    pub async fn ready(&mut self, node: usize) -> Result<Duration, LabError> {
        let place = self.operations(node);
        let process = self.laboratory.process_mut(node)?;
        wait_until_ready(process, &place).await?;
        self.uptime(node)
    }

    /// Stops a node like an operator, and waits until it has ended.
    pub async fn stop(&mut self, node: usize) -> Result<(), LabError> {
        let process = self.laboratory.process_mut(node)?;
        Process::signal(process, Signal::TERM)?;
        let ended = self.wait_for_exit(node, PATIENCE).await;
        ended.map(drop).ok_or_else(|| format!("node {node} does not stop").into())
    }

    /// Kills a node. Unlike a power failure, this loses no data that the system has not written.
    pub fn kill(&mut self, node: usize) {
        self.laboratory.kill(node);
    }

    /// Kills a node, and deletes all its files. A new machine with the same addresses takes its place,
    /// and has only a region file.
    pub fn destroy(&mut self, node: usize) -> Result<(), LabError> {
        self.kill(node);
        self.laboratory.sites[node].id = None;
        let Node { directory, program, file, .. } = self.node(node);
        fs::remove_dir_all(directory)?;
        Node::new(directory, program, file.clone())?;
        Ok(())
    }

    /// Deletes the slot of [`Keys::MainSoftHsm`], and creates an empty one with the same paths.
    pub fn destroy_slot(&self) -> Result<(), LabError> {
        let directory = self.directory().join(MAIN_SLOT);
        fs::remove_dir_all(&directory)?;
        Slot::create(&directory, SLOT_LABEL)?;
        Ok(())
    }

    /// Waits until a node has ended by itself. Returns the end of its output, or `None` if the node
    /// still runs after `within`.
    pub async fn wait_for_exit(&mut self, node: usize, within: Duration) -> Option<String> {
        let process = self.laboratory.process_mut(node).ok()?;
        let started = Instant::now();
        while process.check_running().is_ok() {
            if started.elapsed() >= within {
                return None;
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
        Some(process.log_end())
    }
}

impl Deref for DrillLab {
    type Target = Laboratory;

    fn deref(&self) -> &Laboratory {
        &self.laboratory
    }
}

/// Writes the files of one node for each region.
fn create_nodes(
    directory: &Path,
    program: &Path,
    setup: &Setup,
    parties: &Parties,
) -> Result<Vec<Node>, LabError> {
    let regions = setup.names.get(..setup.regions).ok_or("a lab has at most five regions")?;
    let others: Vec<&str> = regions.iter().skip(1).map(|region| region.name).collect();
    let region = |index: usize| setup.names.get(index).ok_or("a stand-in names an unknown region");
    let home = region(STAND_IN.0)?;
    let stand_in = region(STAND_IN.1)?;
    let mut nodes = Vec::new();
    for (number, region) in regions.iter().enumerate() {
        let provider = setup.provider.as_deref().unwrap_or(parties.provider.issuer());
        let mut file = RegionFile::new(*region, provider)?;
        let readers = if number == 0 && !setup.borders { others.as_slice() } else { &[] };
        let after = |steps: usize| regions.get((number + steps) % regions.len()).unwrap_or(region);
        let borders = Borders { from: after(1).name, to: after(regions.len() - 1).name };
        file.max_rtt_ms = MAX_RTT_MS;
        let usual = || service_tables(&parties.client, readers, setup.borders.then_some(borders));
        file.tables = setup.tables.clone().unwrap_or_else(usual);
        if setup.signals {
            let audience = kit::AUDIENCE;
            let tables = &file.tables;
            // The benchmark measures what a node can do, and not its default limit.
            let rate = "{ per_second = 1000000, burst = 1000000 }";
            file.tables = format!(
                "security_events = {{ audience = [\"{audience}\"], typ_optional = true, rate = {rate} }}\n{tables}"
            );
            file.logout_audience = Some(audience.to_owned());
        }
        if setup.stand_in && number == STAND_IN.0 {
            file.stand_ins = vec![*stand_in];
            file.failover_after = setup.failover_after;
        }
        if setup.stand_in && number == STAND_IN.1 {
            file.tables += &stand_in_table(home.name);
        }
        if let Some(every) = setup.heartbeat {
            file.tables += &format!("\n[audit]\nheartbeat = \"{every}\"\n");
        }
        if let Some(url) = setup.database_of(number) {
            file.store.clone_from(url);
        }
        if let Some(issuer) = setup.issuer.as_ref().filter(|_| number == setup.main_region()) {
            file.issuer.clone_from(issuer);
        }
        if regions.len() == 1 && !setup.grows {
            file.peer = None;
        }
        if let Keys::Transit(tables) = &setup.keys {
            file.transit = tables.get(nodes.len()).cloned();
        }
        let mut node = Node::new(directory.join(region.name), program, file)?;
        node.file.slot = match &setup.keys {
            Keys::Software | Keys::Transit(_) => None,
            Keys::SoftHsm => Some(Slot::create(&node.directory, SLOT_LABEL)?),
            Keys::MainSoftHsm if number == setup.main_region() => {
                Some(Slot::create(&directory.join(MAIN_SLOT), SLOT_LABEL)?)
            }
            Keys::MainSoftHsm => None,
            Keys::Slot(slot) => Some(slot.clone()),
        };
        if let Some(authority) = &setup.authority {
            certify(authority, node.file.issuer.trim_start_matches("https://"), &node.directory)?;
            node.file.tls = true;
        }
        node.write_region_file()?;
        nodes.push(node);
    }
    Ok(nodes)
}

/// Writes `tls.pem` and `tls.key` for a host, which may have a port. They name the addresses of listeners and relays too,
/// because no DNS has the host.
pub fn certify(authority: &Authority, host: &str, directory: &Path) -> Result<(), LabError> {
    let host = host.split_once(':').map_or(host, |(name, _)| name);
    Ok(authority.issue(&[host, "127.0.0.1", &RELAYS.to_string()])?.write(directory, "tls")?)
}

/// Returns the words before a program that run it on a core. The kernel kills the
/// program when the thread that has started it ends, for whatever reason.
fn confinement(core: Option<usize>) -> Vec<OsString> {
    let mut words: Vec<String> = ["setpriv", "--pdeathsig", "KILL"].map(str::to_owned).into();
    if let Some(core) = core {
        words.extend(["taskset".to_owned(), "--cpu-list".to_owned(), core.to_string()]);
    }
    words.into_iter().map(OsString::from).collect()
}

/// Returns a command that runs a program in a namespace and on a core, and no longer than its caller.
pub fn confined_command(namespace: &Namespace, core: Option<usize>, program: &Path) -> Command {
    let mut words = confinement(core).into_iter();
    let mut command = Command::new(words.next().unwrap_or_default());
    command.args(words).args(namespace.prefix()).arg(program);
    command
}

/// Waits until a process answers `/readyz` with 200.
pub async fn wait_until_ready(process: &mut Process, place: &Place) -> Result<(), LabError> {
    let request = load::request::get("localhost", "/readyz");
    let started = Instant::now();
    while let Err(cause) = load::ask(place, &request).await {
        process.check_running()?;
        if started.elapsed() > PATIENCE {
            let seconds = PATIENCE.as_secs();
            let log = process.log_end();
            return Err(format!("a server is not ready after {seconds} s ({cause}):\n{log}").into());
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
    Ok(())
}

/// Creates a directory below `target/bench`, which is deleted with the returned value unless `keep`
/// is set. A temporary directory may be in memory, where a durable write costs nothing.
#[expect(clippy::print_stderr, reason = "whoever keeps the files needs their path")]
pub fn create_directory(keep: bool) -> Result<TempDir, LabError> {
    let parent = crate::built::directory()?.with_file_name("bench");
    // The name is short, because the path of a socket must not be long.
    let mut builder = tempfile::Builder::new();
    builder.prefix("run-").disable_cleanup(keep);
    let directory = fs::create_dir_all(&parent).and_then(|()| builder.tempdir_in(&parent));
    let directory = directory
        .map_err(|error| format!("cannot create a directory in `{}`: {error}", parent.display()))?;
    if keep {
        eprintln!("files are kept in {}", directory.path().display());
    }
    Ok(directory)
}
