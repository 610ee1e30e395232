//! Finds the leader of a federation, as its nodes report it.

use std::time::{Duration, Instant};

use serde_json::Value;

use super::federation::{Federation, FederationError, LEADER_WITHIN, word};

/// Interval between two queries.
const LOOK_EVERY: Duration = Duration::from_millis(200);

impl Federation {
    /// Waits until a node leads, and returns its index.
    pub(crate) fn leader(&self) -> Result<usize, FederationError> {
        self.leader_other_than(None)
    }

    /// Like [`leader`](Self::leader), but ignores the node `deposed`, which may still believe that
    /// it leads.
    pub(crate) fn leader_other_than(
        &self,
        deposed: Option<usize>,
    ) -> Result<usize, FederationError> {
        let started = Instant::now();
        while started.elapsed() < LEADER_WITHIN {
            if let Some((node, _)) = self.statuses(deposed).find(|(_, status)| leads(status)) {
                return Ok(node);
            }
            std::thread::park_timeout(LOOK_EVERY);
        }
        Err(FederationError::NoLeader)
    }

    /// Returns the time until another node has detected the loss of the leader `gone`, and the time
    /// until another node leads.
    pub(crate) fn elected_after(&self, gone: usize) -> Result<[Duration; 2], FederationError> {
        let started = Instant::now();
        let mut noticed = None;
        while started.elapsed() < LEADER_WITHIN {
            for (_, status) in self.statuses(Some(gone)) {
                if word(&status, "leader") != Some(self.id(gone)) {
                    noticed.get_or_insert(started.elapsed());
                }
                if let (Some(noticed), true) = (noticed, leads(&status)) {
                    return Ok([noticed, started.elapsed()]);
                }
            }
            std::thread::park_timeout(LOOK_EVERY);
        }
        Err(FederationError::NoLeader)
    }

    /// Returns whether each node knows that all nodes vote.
    pub(crate) fn all_vote(&self) -> bool {
        let voters = |(_, status): (usize, Value)| {
            let nodes = status.get("nodes")?.as_array()?.iter();
            Some(nodes.filter(|node| node.get("voter") == Some(&Value::Bool(true))).count())
        };
        let sizes = self.statuses(None).filter_map(voters);
        sizes.filter(|voters| *voters == self.len()).count() == self.len()
    }

    /// Returns the status of all nodes except `but`.
    fn statuses(&self, but: Option<usize>) -> impl Iterator<Item = (usize, Value)> {
        (0..self.len()).filter(move |node| Some(*node) != but).filter_map(|node| {
            let mut command = self.command(node, &["--output", "json", "cluster", "status"]);
            let said = command.output().ok()?;
            Some((node, serde_json::from_slice(&said.stdout).ok()?))
        })
    }
}

fn leads(status: &Value) -> bool {
    word(status, "state") == Some("leader")
}
