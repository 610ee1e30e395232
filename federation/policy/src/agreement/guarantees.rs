//! Keeps an approval from breaking a guarantee.
//!
//! The compilation judges what the files and the federation document let leave. Two things are in neither
//! when an operator approves them: a stand-in that a receiver wants, and a host's archives and streams.

use std::collections::BTreeSet;

use exequatur_core::region::{Jurisdiction, RegionId};

use super::StandIns;
use crate::{
    config::CompiledConfig,
    flows::{Exit, Flow},
    guarantee::{Breach, breaches, new_breaches},
    keeping::Keeping,
    terms::Terms,
};

impl CompiledConfig {
    fn first_breach(&self, flows: impl Iterator<Item = Flow>) -> Option<Breach> {
        if self.guarantees.is_empty() {
            return None;
        }
        breaches(&self.guarantees, &flows.collect::<Vec<_>>()).into_iter().next()
    }

    /// Returns a breach that would follow if `host` had this stand-in.
    pub(super) fn breach_by_stand_in(
        &self,
        host: &RegionId,
        stand_in: &RegionId,
        jurisdiction: &Jurisdiction,
    ) -> Option<Breach> {
        let onward = |flow: &Flow| flow.at_stand_in(host, stand_in, Some(jurisdiction.clone()));
        self.first_breach(self.open_flows().filter_map(onward))
    }

    /// Returns a breach that would follow if `host` kept its records on these terms. A closed path counts,
    /// because its records remain.
    pub(super) fn breach_by_keeping(&self, host: &RegionId, terms: &Keeping) -> Option<Breach> {
        self.first_breach(self.flows.iter().flat_map(|flow| flow.in_records_of(host, terms)))
    }

    /// Says why these stand-ins or terms of `host` cannot be approved, with the next step.
    pub(super) fn describe_breach_by(
        &self,
        host: &RegionId,
        stand_ins: &StandIns,
        keeping: Option<&Keeping>,
    ) -> Option<String> {
        let by_stand_in =
            stand_ins.iter().find_map(|(name, place)| self.breach_by_stand_in(host, name, place));
        let breach = by_stand_in.or_else(|| self.breach_by_keeping(host, keeping?))?;
        Some(format!(
            "{breach}. Run `exequatur approve {host} --reject`, after which any other part of the proposal \
             can be approved. Or else {}",
            breach.remedy()
        ))
    }

    /// Checks that terms for a region have no path that is closed.
    pub(super) fn check_offer(&self, to: &RegionId, terms: &Terms) -> Result<(), String> {
        let is_offered = |breach: &&Breach| match &breach.flow.exit {
            Exit::Border(id) => terms.borders.contains_key(id),
            Exit::Introspection { resource, region } => {
                region == to && terms.introspection.contains_key(resource)
            }
            Exit::StandIn(region) => region == to && terms.stand_in.is_some(),
            Exit::Archive(_)
            | Exit::Forwarder(_)
            | Exit::Logouts { .. }
            | Exit::Membership
            | Exit::Stream(_) => false,
        };
        let found = self.breaches.iter().find(is_offered);
        found.map_or(Ok(()), |breach| Err(format!("{breach}: {}", breach.remedy())))
    }

    /// Says why a path to a region is closed, with the next step, or returns `None` if none is.
    #[must_use]
    pub fn describe_closed_path(&self, to: &RegionId) -> Option<String> {
        let leads_there = |breach: &&Breach| {
            breach.flow.goes_to(to) || breach.flow.receiver.via.as_ref() == Some(to)
        };
        let breach = self.breaches.iter().find(leads_there)?;
        Some(format!("a path to {to} is closed, because {breach}: {}", breach.remedy()))
    }

    /// Describes each path that closes with a change of the federation document. `changed` is the same
    /// revision with that change. A guarantee of one region is no veto over the others.
    #[must_use]
    pub fn describe_closings(&self, changed: &Self) -> Vec<String> {
        let mut seen = BTreeSet::new();
        let mut found = new_breaches(self, changed);
        found.retain(|breach| {
            !self.is_closed(&breach.flow.exit) && seen.insert(breach.flow.exit.clone())
        });
        let here = &self.policy.region;
        found
            .iter()
            .map(|breach| format!("with it, a path of {here} CLOSES, because {breach}"))
            .collect()
    }
}
