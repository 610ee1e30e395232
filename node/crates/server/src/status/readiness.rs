//! Gives the answers of all nodes to the [decision](exequatur_policy::stand_in) whether each stand-in is
//! ready.

use std::collections::{BTreeMap, BTreeSet};

use exequatur_admin_api::model::NodeSummary;
use exequatur_consensus::consensus::LedgerView;
use exequatur_core::region::RegionNumber;
use exequatur_ledger::membership::NodeId;
use exequatur_platform::failpoint;
use exequatur_policy::stand_in::{Abilities, StandInFacts, StandInFault, Survivors};

use super::summary::Answer;

/// The ledger, and the nodes that have just answered.
pub(super) struct Readiness<'v> {
    view: &'v LedgerView,
    summaries: Vec<(RegionNumber, NodeSummary)>,
    answered: BTreeMap<NodeId, Abilities>,
}

impl<'v> Readiness<'v> {
    /// Collects the answers of the ledger's members. `answers` has the nodes of each region by id.
    pub(super) fn new(
        view: &'v LedgerView,
        answers: &BTreeMap<RegionNumber, BTreeMap<String, Option<Answer>>>,
    ) -> Self {
        let mut readiness = Self { view, summaries: Vec::new(), answered: BTreeMap::new() };
        for (node, member) in view.ledger.members() {
            let answer = answers.get(&member.region).and_then(|nodes| nodes.get(&node.to_string()));
            if let Some(Some(Answer { summary, .. })) = answer {
                readiness.answered.insert(node, summary.abilities());
                readiness.summaries.push((member.region, summary.clone()));
            }
        }
        readiness
    }

    /// Returns what would remain of the federation without a region.
    pub(super) fn survivors(&self, home: RegionNumber) -> Survivors {
        Survivors::without(home, &self.view.ledger, &self.view.membership, &self.answered)
    }

    /// Returns the faults of each stand-in of a region, by the `name` of the stand-in.
    pub(super) fn faults(
        &self,
        home: RegionNumber,
        name: impl Fn(RegionNumber) -> String,
    ) -> BTreeMap<String, BTreeSet<StandInFault>> {
        let ledger = &self.view.ledger;
        let judge = |stand_in| {
            failpoint!("stand-in-always-ready", (name(stand_in), BTreeSet::new()));
            let summaries = self.summaries.iter().filter(|(region, _)| *region == stand_in);
            let machines = summaries.map(|(_, summary)| summary.as_stand_in(&name(home))).collect();
            let facts =
                StandInFacts::gather((home, stand_in), ledger, self.survivors(home), machines);
            (name(stand_in), facts.faults())
        };
        ledger.stand_ins(home).map(judge).collect()
    }
}
