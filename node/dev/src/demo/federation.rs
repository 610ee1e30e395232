//! The three regions together: electing a leader, replicating the log, and losing the leader. All
//! facts come from real processes, through the operator's commands.

use std::{os::unix::process::CommandExt as _, time::Duration};

use exequatur_platform::clock::Clock;
use rustix::process::Signal;
use serde_json::Value;

use super::{
    DemoError,
    program::{Program, Report},
};
use crate::kit::{KitError, Node, PATIENCE, Process, apply_all, approve_all, wait_for_leader};

/// Interval between two checks of the log, and of the processes.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// Maximum number of entries that follow a revocation in the log. They contain keys that nodes
/// acknowledge.
const LOOK_BACK: usize = 64;
/// The part of a command in the output of `exequatur node debug entry` that names a revoked user.
const REVOKED_USER: &str = "target: Subject(";

/// The regions' nodes, and their processes in the same order.
pub(crate) struct Regions<'n> {
    nodes: &'n [Node],
    processes: Vec<Process>,
}

/// The leader and the log position that all regions report.
#[derive(Clone, Debug)]
pub(crate) struct AgreedState {
    /// The name of the leader's region.
    pub(crate) leader: String,
    pub(crate) voters: usize,
    /// The last entry that the leader has applied.
    pub(crate) applied_index: u64,
}

/// A leader that was killed.
#[derive(Clone, Debug)]
pub(crate) struct Failover {
    /// The killed leader's region.
    pub(crate) killed: String,
    /// The new leader's region.
    pub(crate) new_leader: String,
    /// The time from the kill until every other region knew the new leader.
    pub(crate) took: Duration,
}

/// The log entry that logs a user out.
#[derive(Clone, Debug)]
pub(crate) struct LogoutEntry {
    pub(crate) index: u64,
    /// All bytes of the entry, in hexadecimal digits.
    pub(crate) frame: String,
}

impl<'n> Regions<'n> {
    pub(crate) fn start(nodes: &'n [Node]) -> Result<Self, KitError> {
        Ok(Self { nodes, processes: nodes.iter().map(start).collect::<Result<_, _>>()? })
    }

    /// Blocks until every region is ready and votes, and all report the same leader.
    pub(crate) fn wait_until_agreed(&mut self) -> Result<AgreedState, DemoError> {
        for (node, process) in self.nodes.iter().zip(&mut self.processes) {
            node.wait_until_ready(process)?;
        }
        apply_all(self.nodes)?;
        approve_all(self.nodes)?;
        agreed(self.nodes, self.nodes.len())
    }

    /// Waits until the last region has a log entry that logs a user out, and returns the latest
    /// one.
    pub(crate) async fn last_logout(&self, clock: &dyn Clock) -> Result<LogoutEntry, DemoError> {
        let program = Program(self.nodes.last().ok_or(DemoError::NoRegion)?.clone());
        let started = clock.monotonic();
        while clock.monotonic().saturating_sub(started) < PATIENCE {
            let mut entry = program.report(&["node", "debug", "entry"]).await?;
            for _ in 0..LOOK_BACK {
                let index = entry.count("index")?;
                if revokes_user(&entry) {
                    return Ok(LogoutEntry { index, frame: entry.text("frame")?.to_owned() });
                }
                let Some(before) = index.checked_sub(1) else { break };
                let before = before.to_string();
                entry = program.report(&["node", "debug", "entry", &before]).await?;
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
        Err(DemoError::NoRevocation)
    }

    /// Kills the leader, blocks until there is another one, and starts the killed region again.
    pub(crate) fn lose_leader(
        &mut self,
        leader: &str,
        clock: &dyn Clock,
    ) -> Result<Failover, DemoError> {
        let leads = |node: &Node| node.file.region.name == leader;
        let mut regions = self.nodes.iter().zip(&mut self.processes);
        let (node, process) = regions.find(|(node, _)| leads(node)).ok_or(DemoError::NoRegion)?;
        let others: Vec<Node> = self.nodes.iter().filter(|node| !leads(node)).cloned().collect();
        let started = clock.monotonic();
        process.kill();
        let next = agreed(&others, self.nodes.len())?;
        let took = clock.monotonic().saturating_sub(started);
        *process = start(node)?;
        self.wait_until_agreed()?;
        Ok(Failover { killed: leader.to_owned(), new_leader: next.leader, took })
    }

    /// Kills the first region, and starts it again after `meanwhile`.
    pub(crate) async fn without_first<T>(
        &mut self,
        meanwhile: impl Future<Output = Result<T, DemoError>>,
    ) -> Result<T, DemoError> {
        let first = self.nodes.first().zip(self.processes.first_mut());
        let (node, process) = first.ok_or(DemoError::NoRegion)?;
        process.kill();
        let outcome = meanwhile.await?;
        *process = start(node)?;
        tokio::task::block_in_place(|| agreed(self.nodes, self.nodes.len()))?;
        Ok(outcome)
    }

    /// Resolves when a region ends by itself, which is an error.
    pub(crate) async fn ended(&mut self) -> KitError {
        loop {
            if let Err(error) = self.processes.iter_mut().try_for_each(Process::check_running) {
                return error;
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    /// Stops all regions at the same time, and blocks until they have ended.
    pub(crate) fn stop(mut self) -> Result<(), KitError> {
        self.processes.iter_mut().try_for_each(|process| process.signal(Signal::TERM))?;
        self.processes.iter_mut().try_for_each(|process| process.wait().map(drop))
    }
}

/// Starts a node in a process group of its own, so that Ctrl-C reaches only the demo.
fn start(node: &Node) -> Result<Process, KitError> {
    Process::start(node.command(&["run"]).process_group(0), &node.path("run.log"))
}

fn agreed(nodes: &[Node], voters: usize) -> Result<AgreedState, DemoError> {
    let leader = wait_for_leader(nodes, voters)?;
    let region = nodes.get(leader.node).ok_or(DemoError::NoRegion)?.file.region;
    Ok(AgreedState { leader: region.name.to_owned(), voters, applied_index: leader.applied_index })
}

/// Returns whether a log entry revokes the tokens of a user.
fn revokes_user(entry: &Report) -> bool {
    let text = |command: &Value| command.get("command")?.as_str().map(str::to_owned);
    // Entries without commands do not have this member.
    let commands = entry.list("commands").unwrap_or_default();
    commands.iter().filter_map(text).any(|command| command.contains(REVOKED_USER))
}
