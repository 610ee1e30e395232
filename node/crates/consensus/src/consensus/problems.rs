//! Problems that Raft's own state does not show, for `status` and `/readyz`.

use std::{collections::BTreeMap, sync::Mutex};

use exequatur_ledger::{TableUsage, membership::NodeId};
use exequatur_platform::sync::lock;

use super::Consensus;

/// Problems that other parts of the node report, by part.
#[derive(Debug, Default)]
pub(super) struct ReportedProblems(Mutex<BTreeMap<&'static str, String>>);

impl Consensus {
    /// Records the present problem of a part of the node, or that it has none.
    pub fn report(&self, part: &'static str, problem: Option<String>) {
        let mut reported = lock(&self.reported.0);
        match problem {
            Some(problem) => reported.insert(part, problem),
            None => reported.remove(part),
        };
    }

    /// Returns a sentence for each problem that an operator should solve.
    #[must_use]
    pub fn problems(&self) -> Vec<String> {
        let reported = lock(&self.reported.0).clone();
        let mut problems: Vec<String> = reported.into_values().collect();
        problems.extend(self.observations.losses().reports());
        let usage = self.ledger().table_usage();
        problems.extend(usage.iter().filter(|usage| usage.is_high()).map(|u| self.filling(u)));
        if self.present_leader().is_none() {
            let voters = self.members.voters().unwrap_or_default();
            problems.extend(voters.into_iter().filter_map(|node| {
                let failure = self.observations.failure(node)?;
                Some(format!("the last call to voter {node} failed: {failure}"))
            }));
        }
        problems
    }

    /// Returns a sentence if the disk has no space for entries.
    #[must_use]
    pub fn disk_shortage(&self) -> Option<String> {
        self.log.space().shortage()
    }

    fn filling(&self, usage: &TableUsage) -> String {
        let TableUsage { table, region, rows, limit, remedy } = usage;
        let of = region.map(|region| format!(" of {}", self.region_name(region)));
        format!(
            "the table of {table}{} is {} % full ({rows} of {limit}), and the ledger refuses \
             rows beyond that: {remedy}",
            of.unwrap_or_default(),
            usage.percent()
        )
    }

    /// Returns the reason why a node does not follow this leader, as far as it is known.
    pub(super) fn follower_problem(&self, node: NodeId) -> Option<String> {
        if !self.leads() {
            return None;
        }
        self.observations.failure(node).or_else(|| self.followers.lag(node))
    }

    /// Stops the reports about a node that lost data. Returns false if this node knows of no loss.
    pub fn acknowledge_loss(&self, node: NodeId) -> bool {
        self.observations.acknowledge_loss(node)
    }
}
