//! The owner of a federation's machines, their processes and their network.

#![expect(clippy::indexing_slicing, reason = "callers name the nodes that they have added")]

mod keys;
mod leader;

use std::{
    collections::BTreeSet,
    ffi::OsString,
    path::Path,
    time::{Duration, Instant},
};

use exequatur_dev::kit::{self, KitError, Node};
use tempfile::TempDir;

pub use self::{keys::copy_keys, leader::time_election};
use crate::{
    LabError,
    harness::{process::Process, site::Site},
    network::{Namespace, Network, Place},
};

/// The nodes of a federation. Their processes, network and files end when this value is dropped.
///
/// A node is named by its index, and methods panic if there is no such node. The first nodes are the
/// founders, one of each region, so the index of a founder is also that of its region.
///
/// Nodes are started and stopped through a layer, which dereferences to this type:
/// [`crate::cluster::TestLab`] or [`crate::federation::DrillLab`].
pub struct Laboratory {
    // Fields are dropped in their order: processes first, files last.
    machines: Vec<Machine>,
    /// The files and the command line of each node.
    pub sites: Vec<Site>,
    network: Option<Network>,
    directory: TempDir,
}

/// What a node has besides its files.
#[derive(Default)]
struct Machine {
    namespace: Namespace,
    /// The last process, and the time of its start.
    process: Option<(Process, Instant)>,
}

impl Laboratory {
    /// Creates a laboratory without nodes. Their directories belong below `directory`.
    pub(crate) const fn new(directory: TempDir) -> Self {
        Self { machines: Vec::new(), sites: Vec::new(), network: None, directory }
    }

    /// Adds a node that does not run, and returns its index.
    pub(crate) fn add(&mut self, site: Site) -> Result<usize, LabError> {
        let node = self.sites.len();
        self.sites.push(site);
        self.machines.push(Machine::default());
        self.plug_in(node)?;
        Ok(node)
    }

    /// Makes the nodes, one of each region, a federation. None of them runs afterwards.
    ///
    /// They move into the network only then, so that its distances do not slow the invites down.
    pub(crate) fn form(&mut self, network: Option<Network>) -> Result<(), LabError> {
        let ids = kit::form(&self.nodes())?;
        for (site, id) in self.sites.iter_mut().zip(ids) {
            site.id = Some(id);
        }
        self.network = network;
        (0..self.sites.len()).try_for_each(|node| self.plug_in(node))
    }

    /// Moves a node and its commands into the namespace of its region, if there is a network.
    fn plug_in(&mut self, node: usize) -> Result<(), LabError> {
        let region = (0..node).find(|first| self.name(*first) == self.name(node)).unwrap_or(node);
        let Some(network) = &mut self.network else { return Ok(()) };
        let Node { file, prefix, .. } = &mut self.sites[node].node;
        let namespace =
            network.add_peer(region, file.peer.ok_or("a lone machine has no links")?)?;
        prefix.extend(namespace.prefix().into_iter().map(OsString::from));
        self.machines[node].namespace = namespace;
        Ok(())
    }

    /// Replaces the process of a node by the one that `spawn` starts with its files.
    pub(crate) fn start(
        &mut self,
        node: usize,
        spawn: impl FnOnce(&Node) -> Result<kit::Process, KitError>,
    ) -> Result<(), KitError> {
        self.kill(node);
        let started = Instant::now();
        let process = spawn(&self.sites[node].node)?;
        self.machines[node].process = Some((process.into(), started));
        Ok(())
    }

    /// Kills the process of a node unless it has ended, and forgets it.
    pub(crate) fn kill(&mut self, node: usize) {
        self.machines[node].process = None;
    }

    /// Waits until all nodes follow one leader, and the votes are given out. Each region has one vote,
    /// or each machine of the only region.
    pub(crate) fn wait_for_votes(&self) -> Result<(), KitError> {
        let regions: BTreeSet<_> = self.sites.iter().map(|site| site.region().name).collect();
        let candidates = if regions.len() == 1 { self.sites.len() } else { regions.len() };
        // A second voter would only add a way to lose the quorum.
        let voters = if candidates == 2 { 1 } else { candidates };
        kit::wait_for_leader(&self.nodes(), voters).map(drop)
    }

    /// Waits for the votes of nodes that were just started, applies their files, and approves the
    /// agreements that the files ask for.
    pub(crate) fn put_in_service(&self) -> Result<(), KitError> {
        self.wait_for_votes()?;
        kit::apply_all(&self.nodes())?;
        kit::approve_all(&self.nodes())
    }

    /// Returns the last process of a node. It may have ended by itself.
    pub fn process(&self, node: usize) -> Result<&kit::Process, LabError> {
        let (process, _) = self.machines[node].process.as_ref().ok_or_else(|| not_running(node))?;
        let process: &kit::Process = process;
        Ok(process)
    }

    pub(crate) fn process_mut(&mut self, node: usize) -> Result<&mut Process, LabError> {
        let (process, _) = self.machines[node].process.as_mut().ok_or_else(|| not_running(node))?;
        Ok(process)
    }

    /// Returns the time since the last start of a node.
    pub(crate) fn uptime(&self, node: usize) -> Result<Duration, LabError> {
        let (_, started) = self.machines[node].process.as_ref().ok_or_else(|| not_running(node))?;
        Ok(started.elapsed())
    }

    /// Returns the nodes that have a [process](Self::process).
    pub fn running(&self) -> Vec<usize> {
        (0..self.sites.len()).filter(|node| self.machines[*node].process.is_some()).collect()
    }

    /// Returns the [running](Self::running) nodes, without this one.
    pub fn others(&self, node: usize) -> Vec<usize> {
        self.running().into_iter().filter(|other| *other != node).collect()
    }

    /// Returns the directory with the files of all nodes.
    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// Returns copies of all nodes, which can run commands on another thread.
    pub fn nodes(&self) -> Vec<Node> {
        self.sites.iter().map(|site| site.node.clone()).collect()
    }

    /// Returns the name of a node's region.
    pub fn name(&self, node: usize) -> &'static str {
        self.sites[node].region().name
    }

    /// Returns the place at which clients reach a node.
    pub fn public(&self, node: usize) -> Place {
        let namespace = self.machines[node].namespace.clone();
        Place { namespace, address: self.sites[node].node.file.public }
    }

    /// Returns the links between the regions. Fails if all nodes share the machine's loopback interface.
    pub fn network(&self) -> Result<&Network, LabError> {
        let missing =
            "the regions have no network between them: set `Plan::networks` or `Setup::links`";
        self.network.as_ref().ok_or_else(|| missing.into())
    }
}

fn not_running(node: usize) -> LabError {
    format!("node {node} is not running").into()
}
