//! A real federation on one machine: regions as processes, each in its own network, with the
//! round-trip times of real regions, and with links that can be cut.

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
    process::Command,
    sync::{Arc, Mutex},
    time::Duration,
};

use tempfile::TempDir;
use tokio::{task::block_in_place, time::Instant};

use super::{database::Servers, stage::GIVEN_UP_AFTER};
use crate::bench::{
    driven::Binaries,
    federation::{Federation, Parties},
    issuer::GlobalIssuer,
    network::Network,
    program::Program,
    request::SecretClient,
    wan::{Quality, Wan},
};

/// Between regions, one packet in this number is lost. `BYTES_PER_SECOND` is the bandwidth: 100
/// Mbit/s.
const LOST_ONE_IN: u32 = 500;
const BYTES_PER_SECOND: u32 = 12_500_000;
/// Maximum time in which a stopping node transfers leadership and finishes its requests.
const STOPS_WITHIN: Duration = Duration::from_secs(30);
/// Interval between two checks.
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// Interval between two requests for the status of a node.
const ASK_EVERY: Duration = Duration::from_millis(500);

/// The processes and networks of a drill. They end when this value is dropped.
pub(super) struct Lab {
    pub(super) federation: Arc<Federation>,
    pub(super) wan: Wan,
    pub(super) client: SecretClient,
    pub(super) issuer: Arc<GlobalIssuer>,
    /// The network of each region.
    pub(super) networks: Vec<Network>,
    /// The reason why regions share the machine's network, if they do.
    pub(super) shared: Option<String>,
    nodes: Vec<Option<Program>>,
    /// The servers of the database, if the nodes are machines of one region.
    pub(super) servers: Option<Arc<Mutex<Servers>>>,
    binaries: Binaries,
    /// The program that nodes run.
    program: PathBuf,
    /// The library that gives a node its own wall clock, by node.
    clocks: BTreeMap<usize, PathBuf>,
    _directory: TempDir,
}

/// The reason why a drill could not be run.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct LabError(pub(super) String);

impl LabError {
    pub(super) fn of(error: impl std::fmt::Display) -> Self {
        Self(error.to_string())
    }
}

impl Lab {
    /// Forms a federation and starts its nodes, from another build of the program if `program` is
    /// given. The packet loss between regions is derived from `seed`.
    pub(super) async fn form(
        regions: usize,
        program: Option<&Path>,
        seed: u64,
    ) -> Result<Self, LabError> {
        let binaries = Binaries::product().map_err(LabError::of)?;
        let program = program.unwrap_or(&binaries.exequatur).canonicalize();
        let program = program.map_err(|error| LabError(format!("the first build: {error}")))?;
        let directory = binaries.directory(false).map_err(LabError::of)?;
        let issuer = Arc::new(GlobalIssuer::start().map_err(LabError::of)?);
        let client = SecretClient::generate("drill").map_err(LabError::of)?;
        let upstream = issuer.issuer();
        let parties = Parties { upstream, client: &client, regions, hsm: true, stand_in: true };
        let federation = Federation::form(directory.path(), &program, parties);
        let federation = federation.map_err(LabError::of)?;
        let made: Result<Vec<_>, _> = (0..federation.len()).map(|_| Network::own()).collect();
        let (networks, shared) = match made {
            Ok(networks) => (networks, None),
            Err(error) => (vec![Network::default(); federation.len()], Some(error.to_string())),
        };
        let network = |node| networks.get(node).cloned().unwrap_or_default();
        let quality =
            Quality { lost_one_in: LOST_ONE_IN, bytes_per_second: BYTES_PER_SECOND, seed };
        let peer = |node| (network(node), federation.peer(node));
        let wan = Wan::start(regions, peer, Some(quality)).map_err(LabError::of)?;
        if shared.is_none() {
            for network in &networks {
                wan.lead_out(network, issuer.address()).map_err(LabError::of)?;
            }
        }
        federation.reroute(&wan.routes).map_err(LabError::of)?;
        let nodes = (0..federation.len()).map(|_| None).collect();
        let federation = Arc::new(federation);
        let (clocks, _directory) = (BTreeMap::new(), directory);
        let mut lab = Self {
            federation,
            wan,
            client,
            issuer,
            networks,
            shared,
            nodes,
            servers: None,
            binaries,
            program,
            clocks,
            _directory,
        };
        for node in 0..lab.federation.len() {
            lab.start(node)?;
        }
        for node in 0..lab.federation.len() {
            lab.ready(node).await?;
        }
        Ok(lab)
    }

    /// Starts one region with three machines and a PostgreSQL server, in this machine's network.
    pub(super) async fn form_region() -> Result<Self, LabError> {
        let binaries = Binaries::product().map_err(LabError::of)?;
        let program = binaries.exequatur.clone();
        let directory = binaries.directory(false).map_err(LabError::of)?;
        let issuer = Arc::new(GlobalIssuer::start().map_err(LabError::of)?);
        let client = SecretClient::generate("drill").map_err(LabError::of)?;
        let servers = Servers::start().map_err(LabError::of)?;
        let upstream = issuer.issuer();
        let parties =
            Parties { upstream, client: &client, regions: 1, hsm: false, stand_in: false };
        let federation =
            Federation::write_machines(directory.path(), &program, parties, &servers.url());
        let federation = Arc::new(federation.map_err(LabError::of)?);
        let wan = Wan::start(1, |node| (Network::default(), federation.peer(node)), None);
        let mut lab = Self {
            wan: wan.map_err(LabError::of)?,
            networks: vec![Network::default(); federation.len()],
            nodes: (0..federation.len()).map(|_| None).collect(),
            federation,
            client,
            issuer,
            shared: None,
            servers: Some(Arc::new(Mutex::new(servers))),
            binaries,
            program,
            clocks: BTreeMap::new(),
            _directory: directory,
        };
        for machine in 0..lab.federation.len() {
            lab.federation.init_machine(machine).map_err(LabError::of)?;
            lab.start(machine)?;
            lab.ready(machine).await?;
        }
        let started = Instant::now();
        while !block_in_place(|| lab.federation.all_vote()) {
            if started.elapsed() > GIVEN_UP_AFTER {
                return Err(LabError::of("not every machine of the region has got a vote"));
            }
            tokio::time::sleep(ASK_EVERY).await;
        }
        Ok(lab)
    }

    /// Returns a command that runs a program in a node's network, and no longer than this process.
    pub(super) fn inside(&self, node: usize, program: &Path) -> Command {
        let inside = self.network(node).command(program);
        let mut command = Command::new("setpriv");
        // The kernel kills the program when this process ends, for whatever reason.
        command.args(["--pdeathsig", "KILL"]).arg(inside.get_program()).args(inside.get_args());
        command
    }

    pub(super) fn start(&mut self, node: usize) -> Result<(), LabError> {
        let mut command = self.inside(node, &self.program);
        command.arg("run");
        if let Some(clock) = self.clocks.get(&node) {
            command.env("LD_PRELOAD", clock).env("FAKETIME_TIMESTAMP_FILE", self.clock_file(node));
            command.env("FAKETIME_NO_CACHE", "1").env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
        }
        self.federation.complete(node, &mut command);
        let log = self.federation.directory(node).join("run.log");
        let program = Program::start("a node", &mut command, &log).map_err(LabError::of)?;
        if let Some(place) = self.nodes.get_mut(node) {
            *place = Some(program);
        }
        Ok(())
    }

    /// Waits until a node is ready. Returns the time since its start.
    pub(super) async fn ready(&mut self, node: usize) -> Result<Duration, LabError> {
        let (network, address) = (self.network(node), self.federation.operations(node));
        match self.nodes.get_mut(node) {
            Some(Some(program)) => program.ready_in(&network, address).await.map_err(LabError::of),
            _ => Err(LabError(format!("node {node} is not running"))),
        }
    }

    pub(super) fn network(&self, node: usize) -> Network {
        self.networks.get(node).cloned().unwrap_or_default()
    }

    /// Makes nodes run the newest build from their next start on.
    pub(super) fn upgrade(&mut self) {
        self.program.clone_from(&self.binaries.exequatur);
    }

    /// Restarts a node with its own wall clock, which is correct until it is set.
    pub(super) async fn give_clock(&mut self, node: usize) -> Result<(), LabError> {
        self.clocks.insert(node, wall_clock()?);
        self.set_clock(node, "+0s")?;
        self.stop(node).await?;
        self.start(node)?;
        self.ready(node).await.map(drop)
    }

    /// Sets a node's own wall clock. `offset` is its difference from the machine's clock, such as
    /// `+300s`.
    pub(super) fn set_clock(&self, node: usize, offset: &str) -> Result<(), LabError> {
        let file = self.clock_file(node);
        // Replace the file atomically, because the node reads it continuously.
        let aside = file.with_extension("aside");
        fs::write(&aside, offset).and_then(|()| fs::rename(aside, file)).map_err(LabError::of)
    }

    fn clock_file(&self, node: usize) -> PathBuf {
        self.federation.directory(node).join("clock")
    }

    /// Stops a node, and waits until it has ended.
    pub(super) async fn stop(&mut self, node: usize) -> Result<(), LabError> {
        if let Some(Some(program)) = self.nodes.get(node) {
            program.stop();
        }
        let ended = self.ended(node, STOPS_WITHIN).await;
        ended.map(drop).ok_or_else(|| LabError(format!("node {node} does not stop")))
    }

    /// Kills a node immediately, like a power failure.
    pub(super) fn kill(&mut self, node: usize) {
        if let Some(place) = self.nodes.get_mut(node) {
            // Dropping the program kills its process and waits for it.
            *place = None;
        }
    }

    /// Runs a command of the program on a node's files, and returns its output. `operand` is the
    /// last argument.
    pub(super) fn command(
        &self,
        node: usize,
        words: &[&str],
        operand: Option<&str>,
    ) -> Result<String, LabError> {
        let mut command = self.network(node).command(&self.program);
        command.args(words);
        self.federation.complete(node, &mut command);
        // The operand may start with a hyphen.
        command.args(operand.into_iter().flat_map(|operand| ["--", operand]));
        let output = command.output().map_err(LabError::of)?;
        if output.status.success() {
            return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
        }
        let said = String::from_utf8_lossy(&output.stderr);
        Err(LabError(format!("`exequatur {}`: {said}", words.join(" "))))
    }

    /// Waits until a node has ended by itself. Returns its output, or `None` if the node still runs
    /// after `within`.
    pub(super) async fn ended(&mut self, node: usize, within: Duration) -> Option<String> {
        let started = Instant::now();
        while started.elapsed() < within {
            if let Some(Some(program)) = self.nodes.get_mut(node)
                && program.has_ended()
            {
                return Some(program.said());
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
        None
    }

    /// Cuts all links between a region and the others, or restores them.
    pub(super) fn isolate(&self, region: usize, cut: bool) {
        for other in (0..self.federation.len()).filter(|other| *other != region) {
            self.wan.set(region, other, !cut);
            self.wan.set(other, region, !cut);
        }
    }

    /// Returns the directory with the ledger and identity of a node.
    pub(super) fn cluster_directory(&self, node: usize) -> PathBuf {
        self.federation.directory(node).join("cluster")
    }
}

/// Finds the library that gives a process another wall clock, and does not change its other clocks.
fn wall_clock() -> Result<PathBuf, LabError> {
    let folders = fs::read_dir("/usr/lib").map_err(LabError::of)?.flatten();
    let files = folders.map(|folder| folder.path().join("faketime/libfaketimeMT.so.1"));
    let missing =
        || LabError::of("cannot change a node's clock: install the package `libfaketime`");
    files.into_iter().find(|file| file.exists()).ok_or_else(missing)
}

/// Copies a folder and its contents.
pub(super) fn copy(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    fs::set_permissions(to, fs::metadata(from)?.permissions())?;
    for item in fs::read_dir(from)? {
        let item = item?;
        let target = to.join(item.file_name());
        if item.file_type()?.is_dir() {
            copy(&item.path(), &target)?;
        } else {
            fs::copy(item.path(), target)?;
        }
    }
    Ok(())
}
