//! Finds the leader of a federation, as its nodes report it.

use std::time::{Duration, Instant};

use exequatur_dev::kit::{KitError, Node};
use serde_json::Value;

use super::Laboratory;
use crate::LabError;

/// Interval between two queries.
const LOOK_EVERY: Duration = Duration::from_millis(200);
/// Maximum time until a leader is elected on a loaded machine.
const LEADER_WITHIN: Duration = Duration::from_secs(30);

impl Laboratory {
    /// Waits until a node leads, and returns its index. Ignores the node `deposed`, which may still
    /// believe that it leads.
    pub fn leader(&self, deposed: Option<usize>) -> Result<usize, LabError> {
        let nodes = self.nodes();
        poll(|| statuses(&nodes, deposed).find(|(_, status)| leads(status)).map(|(node, _)| node))
    }

    /// Returns the leader if it is in the region of `node`. Otherwise asks it to hand over to that
    /// region's voter, and fails: the caller asks again.
    pub fn move_leader_to(&self, node: usize) -> Result<usize, LabError> {
        let region = self.name(node);
        let leader = self.leader(None)?;
        if self.name(leader) == region {
            return Ok(leader);
        }
        let status = self.sites[leader].node.status()?;
        let votes_there = |member: &&Value| {
            member.get("region").is_some_and(|name| name == region)
                && member.get("voter") == Some(&Value::Bool(true))
        };
        let mut members = status.get("nodes").and_then(Value::as_array).into_iter().flatten();
        let voter = members.find(votes_there).and_then(|voter| voter.get("node")?.as_str());
        let voter = voter.ok_or_else(|| format!("{region} has no voter"))?;
        self.ask_to_hand_over(leader, voter)?;
        Err(format!("{} was still the leader", self.name(leader)).into())
    }

    /// Asks at a node that the voter with this id shall lead. The leader refuses soon after an
    /// election, and while that voter lags.
    pub(crate) fn ask_to_hand_over(&self, at: usize, id: &str) -> Result<(), KitError> {
        self.sites[at].node.run(&["node", "drain", "--leadership-only", "--to", id]).map(drop)
    }
}

/// Returns the time until another node has detected the loss of the leader `gone`, whose id is
/// `id`, and the time until another node leads.
pub fn time_election(nodes: &[Node], gone: usize, id: &str) -> Result<[Duration; 2], LabError> {
    let started = Instant::now();
    let mut noticed = None;
    poll(|| {
        statuses(nodes, Some(gone)).find_map(|(_, status)| {
            if status.get("leader").and_then(Value::as_str) != Some(id) {
                noticed.get_or_insert(started.elapsed());
            }
            noticed.filter(|_| leads(&status)).map(|noticed| [noticed, started.elapsed()])
        })
    })
}

fn poll<T>(mut look: impl FnMut() -> Option<T>) -> Result<T, LabError> {
    let started = Instant::now();
    while started.elapsed() < LEADER_WITHIN {
        if let Some(found) = look() {
            return Ok(found);
        }
        std::thread::park_timeout(LOOK_EVERY);
    }
    Err(format!("the nodes elected no leader within {} s", LEADER_WITHIN.as_secs()).into())
}

/// Returns the status of all nodes that answer, except `but`.
fn statuses(nodes: &[Node], but: Option<usize>) -> impl Iterator<Item = (usize, Value)> {
    let others = nodes.iter().enumerate().filter(move |(index, _)| Some(*index) != but);
    others.filter_map(|(index, node)| Some((index, node.status().ok()?)))
}

fn leads(status: &Value) -> bool {
    status.get("state").and_then(Value::as_str) == Some("leader")
}
