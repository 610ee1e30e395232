//! All flows of a region at one time, each with its state.

use std::collections::BTreeSet;

use exequatur_core::{region::RegionId, time::UnixTime};

use super::flow::{Exit, Flow, FlowPath};
use crate::{config::CompiledConfig, guarantee::Breach, keeping::Keeping};

/// All flows of a region at one time: those of its files, and those that follow from its agreements.
#[derive(Clone, Debug)]
pub struct Register<'c> {
    /// The region's configuration.
    pub compiled: &'c CompiledConfig,
    /// The flows. Those to other or unknown jurisdictions come first.
    pub entries: Vec<RegisterEntry>,
    /// The reasons why flows are [closed](FlowState::Closed).
    pub breaches: Vec<&'c Breach>,
    /// The time for which the states hold.
    pub now: UnixTime,
}

/// A flow with its state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegisterEntry {
    /// The flow.
    pub flow: Flow,
    /// Whether the region still permits it.
    pub state: FlowState,
}

/// Whether a region still permits a flow that its files name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FlowState {
    /// It is permitted. It may still wait for the approval of the receiver.
    Open,
    /// Its exit breaks a guarantee.
    Closed,
    /// Its last day has passed.
    Expired,
}

impl FlowState {
    /// Returns the name in registers.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Open => "open",
            Self::Closed => "closed",
            Self::Expired => "expired",
        }
    }
}

impl<'c> Register<'c> {
    /// Lists the flows at `now`. `hosts` are the terms on which other regions keep records of this region's
    /// users. `has_document` is false if the files were compiled without a federation document.
    #[must_use]
    pub fn new(
        compiled: &'c CompiledConfig,
        has_document: bool,
        hosts: &[(&RegionId, &Keeping)],
        now: UnixTime,
    ) -> Self {
        // Without the document, a region of unknown jurisdiction breaks every guarantee. A node has the
        // document and may well use that exit, so the register must not call it closed.
        let is_certain = |breach: &&Breach| {
            let Flow { receiver, path, .. } = &breach.flow;
            has_document || receiver.jurisdiction.is_some() || *path == FlowPath::IdentityAssertion
        };
        let breaches: Vec<&Breach> = compiled.breaches.iter().filter(is_certain).collect();
        let closed: BTreeSet<&Exit> = breaches.iter().map(|breach| &breach.flow.exit).collect();
        let mut flows = compiled.flows.to_vec();
        for (host, terms) in hosts {
            flows.extend(compiled.flows.iter().flat_map(|flow| flow.in_records_of(host, terms)));
        }
        let own = Some(&compiled.policy.jurisdiction);
        flows.sort_by_cached_key(|Flow { receiver, path, .. }| {
            let place = receiver.jurisdiction.as_ref();
            (place == own, place.cloned(), *path, receiver.clone())
        });
        let with_state = |flow: Flow| {
            let expires = flow.basis.as_ref().and_then(|basis| basis.expires);
            let state = if closed.contains(&flow.exit) {
                FlowState::Closed
            } else if expires.is_some_and(|expires| expires <= now) {
                FlowState::Expired
            } else {
                FlowState::Open
            };
            RegisterEntry { flow, state }
        };
        let entries = flows.into_iter().map(with_state).collect();
        Self { compiled, entries, breaches, now }
    }

    /// Returns whether the receiver of a flow is not known to be in the region's jurisdiction.
    #[must_use]
    pub fn is_abroad(&self, flow: &Flow) -> bool {
        flow.receiver.jurisdiction.as_ref() != Some(&self.compiled.policy.jurisdiction)
    }
}
