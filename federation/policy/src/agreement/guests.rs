//! Makes the stand-ins of a border's receiver a term of that border.
//!
//! Border grants, the tokens of guests and tokens for introspection go to the receiver's address, and in a
//! failover its stand-in answers there. That one refuses them, but it has seen them. So the sender approves
//! each stand-in of the receiver, together with its jurisdiction.
//!
//! Two rules enforce that. The receiver enters a new stand-in in the federation document only when all
//! senders have approved it, so no border is interrupted meanwhile. And a sender does not rely on the
//! receiver: it closes the border while the document has a stand-in that it has not approved.

use std::collections::{BTreeMap, BTreeSet};

use exequatur_core::region::{Jurisdiction, RegionId};
use serde::{Deserialize, Serialize};

use super::{Agreements, Approved, Awaited, Link};
use crate::{config::CompiledConfig, flows::FlowPath, terms::Terms};

/// Stand-ins of a receiver, each with its jurisdiction.
pub type StandIns = BTreeMap<RegionId, Jurisdiction>;

/// What operators of a border's sender have decided about the stand-ins of its receiver.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StandInDecisions {
    /// The approved ones.
    pub approved: StandIns,
    /// The rejected ones.
    pub rejected: StandIns,
}

impl StandInDecisions {
    pub(super) fn decide(&mut self, stand_ins: StandIns, approves: bool) {
        if approves {
            self.rejected.retain(|name, _| !stand_ins.contains_key(name));
            self.approved.extend(stand_ins);
        } else {
            self.rejected.extend(stand_ins);
        }
    }
}

/// Returns the entries of `stand_ins` that `known` lacks, or has with another jurisdiction.
pub(super) fn beyond(stand_ins: &StandIns, known: &StandIns) -> StandIns {
    let further = stand_ins.iter().filter(|(name, place)| known.get(*name) != Some(*place));
    further.map(|(name, place)| (name.clone(), place.clone())).collect()
}

/// Adds the jurisdictions of the document to `names`. The `sender` needs no approval to see its own tokens.
fn located<'a>(
    compiled: &CompiledConfig,
    sender: &RegionId,
    names: impl IntoIterator<Item = &'a RegionId>,
) -> StandIns {
    let entry = |name: &RegionId| {
        Some((name.clone(), compiled.federation.regions.get(name)?.profile.jurisdiction.clone()))
    };
    names.into_iter().filter(|name| *name != sender).filter_map(entry).collect()
}

fn in_document<'a>(
    compiled: &'a CompiledConfig,
    region: &RegionId,
) -> impl Iterator<Item = &'a RegionId> + use<'a> {
    compiled.federation.regions.get(region).into_iter().flat_map(|entry| &entry.roles.stand_ins)
}

/// Returns whether the file has a border to a region that no guarantee has closed.
fn has_border(compiled: &CompiledConfig, to: &RegionId) -> bool {
    let borders = [FlowPath::BorderGrant, FlowPath::Introspection];
    compiled.open_flows().any(|flow| borders.contains(&flow.path) && flow.goes_to(to))
}

/// Returns the stand-ins that the document gives a receiver of this region's tokens.
pub(super) fn declared(compiled: &CompiledConfig, receiver: &RegionId) -> StandIns {
    located(compiled, &compiled.policy.region, in_document(compiled, receiver))
}

/// Describes in a sentence each what it means that `receiver` has these stand-ins.
pub(super) fn describe(
    compiled: &CompiledConfig,
    receiver: &RegionId,
    stand_ins: &StandIns,
) -> Vec<String> {
    let here = &compiled.policy.region;
    let sentence = |(name, jurisdiction): (&RegionId, &Jurisdiction)| {
        format!(
            "in a failover of {receiver}, the tokens and border grants that {here} sends there reach its \
             stand-in {name} ({jurisdiction}), which refuses them but can read them"
        )
    };
    stand_ins.iter().map(sentence).collect()
}

impl Approved {
    /// Returns the borders that are open towards `receiver`: none while the document gives it a stand-in
    /// that this region has not approved.
    #[must_use]
    pub fn open_borders(&self, compiled: &CompiledConfig, receiver: &RegionId) -> Terms {
        let is_open = beyond(&declared(compiled, receiver), &self.stand_ins).is_empty();
        if is_open { self.sends.clone() } else { Terms::default() }
    }
}

impl Link {
    /// Returns the stand-ins that the other region has or wants, if this region's file has a border to it.
    fn their_stand_ins(&self, compiled: &CompiledConfig, other: &RegionId) -> StandIns {
        if !has_border(compiled, other) {
            return StandIns::new();
        }
        let wanted = self.theirs().into_iter().flat_map(|theirs| &theirs.stand_ins);
        located(compiled, &compiled.policy.region, in_document(compiled, other).chain(wanted))
    }

    /// Returns the stand-ins of the other region that wait for an operator of this one.
    pub(super) fn unapproved_stand_ins(
        &self,
        compiled: &CompiledConfig,
        other: &RegionId,
    ) -> StandIns {
        let StandInDecisions { approved, rejected } = &self.stand_in_decisions;
        let mut waiting = beyond(&self.their_stand_ins(compiled, other), approved);
        // What can only be rejected must not hold up the rest of a proposal afterwards.
        waiting.retain(|name, place| {
            rejected.get(name) != Some(&*place)
                || compiled.breach_by_stand_in(other, name, place).is_none()
        });
        waiting
    }

    /// Drops the decisions about stand-ins that have gone or moved, so that they need a new one.
    pub(super) fn settle_stand_ins(&mut self, compiled: &CompiledConfig, other: &RegionId) {
        // A guarantee or a wider border can follow the approval. The receiver then keeps the stand-in out
        // of the document, and the border stays open.
        let approved = &mut self.stand_in_decisions.approved;
        approved.retain(|name, place| compiled.breach_by_stand_in(other, name, place).is_none());
        // After a renewal, the other region has yet to say which stand-ins it wants.
        if self.received.is_none() && has_border(compiled, other) {
            return;
        }
        let present = self.their_stand_ins(compiled, other);
        let StandInDecisions { approved, rejected } = &mut self.stand_in_decisions;
        for decided in [approved, rejected] {
            decided.retain(|name, place| present.get(name) == Some(&*place));
        }
    }

    /// Returns the stand-ins in this region's file that `sender`, the other region, has yet to approve for
    /// its border to here.
    #[must_use]
    pub fn awaited_stand_ins(&self, compiled: &CompiledConfig, sender: &RegionId) -> StandIns {
        // After a renewal, the other region has yet to repeat its approvals.
        let Some(theirs) = self.theirs().filter(|_| self.accepts().has_border()) else {
            return StandIns::new();
        };
        let own = located(compiled, sender, &compiled.policy.stand_ins);
        beyond(&own, &theirs.stand_in_decisions.approved)
    }

    /// Returns whether the [awaited stand-ins](Self::awaited_stand_ins) lack a decision or are rejected.
    #[must_use]
    pub fn awaited_for_stand_ins(
        &self,
        compiled: &CompiledConfig,
        sender: &RegionId,
    ) -> Option<Awaited> {
        let awaited = self.awaited_stand_ins(compiled, sender);
        let is_rejected = beyond(&awaited, &self.theirs()?.stand_in_decisions.rejected).is_empty();
        (!awaited.is_empty()).then_some(if is_rejected {
            Awaited::Rejected
        } else {
            Awaited::Approval
        })
    }
}

impl Agreements {
    /// Returns the stand-ins of this region's file that must stay out of the document, because the sender of
    /// a border has not approved them. One that is there already stays: its senders close their borders.
    pub(super) fn withheld_stand_ins(&self, compiled: &CompiledConfig) -> BTreeSet<RegionId> {
        let awaited = self.links.keys().filter_map(|sender| {
            Some(self.link(compiled, sender)?.awaited_stand_ins(compiled, sender).into_keys())
        });
        let mut withheld: BTreeSet<RegionId> = awaited.flatten().collect();
        for known in in_document(compiled, &compiled.policy.region) {
            withheld.remove(known);
        }
        withheld
    }
}

impl CompiledConfig {
    /// Says for a plan what follows from the stand-ins that this configuration has more or fewer than
    /// `before`, with the next steps.
    #[must_use]
    pub fn stand_in_steps(&self, before: &Self) -> Vec<String> {
        let here = &self.policy.region;
        let [own, earlier] = [self, before].map(|compiled| &compiled.policy.stand_ins);
        let added = own.difference(earlier).map(|stand_in| {
            let senders = self.policy.inbound_borders.keys().filter(|sender| *sender != stand_in);
            let senders: Vec<&str> = senders.map(RegionId::as_str).collect();
            let borders = if senders.is_empty() {
                String::new()
            } else {
                format!(
                    ", and in each region with a border to here ({}), because the tokens of guests would \
                     reach {stand_in} too. These borders stay open meanwhile",
                    senders.join(", ")
                )
            };
            format!(
                "{stand_in} becomes a stand-in once `exequatur approve {here}` has run there{borders}. It \
                 gets requests only from this region's balancer: after that, run `exequatur config export \
                 haproxy`, install the file, and run a drill `region-loss`"
            )
        });
        let removed = earlier.difference(own).map(|stand_in| {
            format!(
                "{stand_in} is no longer a stand-in, but the balancer can still send it requests, and it \
                 keeps the secret that opens this region's trailers: after the apply, run `exequatur config \
                 export haproxy` and install the file, and run `exequatur keys rotate digest`"
            )
        });
        added.chain(removed).collect()
    }
}
