//! What must stop if a legal basis falls, as when a court annuls an adequacy decision.

use std::collections::BTreeSet;

use exequatur_core::region::RegionId;

use super::{
    flow::{Exit, Flow, FlowPath},
    register::{FlowState, Register, RegisterEntry},
};
use crate::{
    calls::Callee,
    client::Client,
    residency::{BorderRule, LegalBasisCode},
};

/// What depends on one legal basis. A node cannot learn that a basis has fallen, so nothing stops by itself.
#[derive(Clone, Debug)]
pub struct BasisAnswer<'r> {
    /// The flows that have the basis, and those that follow from them.
    pub entries: Vec<&'r RegisterEntry>,
    /// The borders, stand-ins and archives that have it, unless they are closed or have expired.
    pub dependents: Vec<BasisDependent>,
}

/// A border, a stand-in or an archive that needs a legal basis.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BasisDependent {
    /// What it is, such as ``The border `support` to us-east (US)``.
    pub name: String,
    /// What no longer works without it, in whole sentences.
    pub effects: Vec<String>,
    /// The instruction that stops it.
    pub step: String,
}

impl Register<'_> {
    /// Returns what depends on a legal basis.
    #[must_use]
    pub fn for_basis(&self, code: LegalBasisCode) -> BasisAnswer<'_> {
        let has_code =
            |flow: &Flow| flow.basis.as_ref().is_some_and(|basis| basis.legal.code == code);
        let flows = self.entries.iter().map(|entry| &entry.flow);
        let direct = flows.filter(|flow| flow.receiver.via.is_none() && has_code(flow));
        let exits: BTreeSet<&Exit> = direct.map(|flow| &flow.exit).collect();
        let depends =
            |entry: &&RegisterEntry| has_code(&entry.flow) || exits.contains(&entry.flow.exit);
        let entries: Vec<&RegisterEntry> = self.entries.iter().filter(depends).collect();
        let mut dependents = Vec::new();
        let mut described = BTreeSet::new();
        let mut of_hosts = BTreeSet::new();
        for entry in entries.iter().filter(|entry| entry.state == FlowState::Open) {
            let flow = &entry.flow;
            match &flow.receiver.via {
                None if described.insert(&flow.exit) => {
                    dependents.extend(self.dependent(flow, &exits));
                }
                // The archive has this basis of its own, behind a border that stays open.
                Some(host) if !exits.contains(&flow.exit) && of_hosts.insert(&flow.receiver) => {
                    dependents.push(archive_of_host(flow, host));
                }
                None | Some(_) => {}
            }
        }
        BasisAnswer { entries, dependents }
    }

    /// Describes the exit of a flow. `stopped` are all exits with the same basis.
    fn dependent(&self, flow: &Flow, stopped: &BTreeSet<&Exit>) -> Option<BasisDependent> {
        match &flow.exit {
            Exit::Border(id) => Some(self.border(self.compiled.policy.borders.get(id)?, flow)),
            Exit::StandIn(_) => Some(self.stand_in(flow, stopped)),
            Exit::Archive(_) => Some(archive(flow)),
            // These have no key for a legal basis.
            Exit::Introspection { .. }
            | Exit::Forwarder(_)
            | Exit::Logouts { .. }
            | Exit::Stream(_)
            | Exit::Membership => None,
        }
    }

    fn border(&self, rule: &BorderRule, flow: &Flow) -> BasisDependent {
        let policy = &self.compiled.policy;
        let BorderRule { id, to, purposes, .. } = rule;
        let clients = policy.clients.values().filter(|client| client.borders.contains(id));
        let clients: Vec<&Client> = clients.collect();
        let names: Vec<&str> = clients.iter().map(|client| client.id.as_str()).collect();
        let mut effects = vec![format!(
            "These applications can no longer take users there for {}: {}.",
            quoted(purposes),
            quoted(&names)
        )];
        if let Some(region) = to.region() {
            for route in clients.iter().flat_map(|client| &client.routes) {
                let Some(border) = &route.requirements.border else { continue };
                if border.to == *region && purposes.contains(&border.purpose) {
                    effects.push(format!(
                        "The gateway refuses requests to `{}{}`.",
                        route.host, route.path
                    ));
                }
            }
            let callee = Callee::Region(region.clone());
            for service in policy.resources.values() {
                let is_admitted =
                    service.exchange_as.iter().any(|client| names.contains(&client.as_str()));
                if is_admitted && service.calls.iter().any(|call| call.to == callee) {
                    effects.push(format!(
                        "The service `{}` can no longer call {region} for these purposes.",
                        service.id
                    ));
                }
            }
        }
        let step = format!(
            "Run `exequatur revoke border {id}`, which suspends the border. To end it, remove the \
             `[[border]]` ({}) with its routes and calls, and run `exequatur apply`.",
            flow.place
        );
        BasisDependent { name: format!("The border `{id}` to {}", flow.receiver), effects, step }
    }

    fn stand_in(&self, flow: &Flow, stopped: &BTreeSet<&Exit>) -> BasisDependent {
        let home = &self.compiled.policy.region;
        let remaining = self.entries.iter().filter(|RegisterEntry { flow, state }| {
            flow.path == FlowPath::StandIn
                && *state == FlowState::Open
                && !stopped.contains(&flow.exit)
        });
        let remaining: BTreeSet<String> =
            remaining.map(|entry| entry.flow.receiver.to_string()).collect();
        let outage = if remaining.is_empty() {
            format!(
                "No other stand-in is left, so users get no tokens while {home} is out of service."
            )
        } else {
            format!("The files still name as a stand-in: {}.", Vec::from_iter(remaining).join(", "))
        };
        BasisDependent {
            name: format!("The stand-in {}", flow.receiver),
            effects: vec![
                outage,
                "It keeps the secrets and the records that it already has.".to_owned(),
            ],
            step: format!(
                "Remove it from `stand_ins` ({}), and run `exequatur apply`. Then install the file of \
                 `exequatur config export haproxy` at each balancer, and run `exequatur keys rotate digest`.",
                flow.place
            ),
        }
    }
}

fn archive(flow: &Flow) -> BasisDependent {
    BasisDependent {
        name: format!("The {}", flow.receiver),
        effects: vec!["It gets no further audit records, and keeps those that it has.".to_owned()],
        step: format!(
            "Remove the `[[audit.archive]]` ({}), and run `exequatur apply`.",
            flow.place
        ),
    }
}

fn archive_of_host(flow: &Flow, host: &RegionId) -> BasisDependent {
    BasisDependent {
        name: format!("The {}", flow.receiver),
        effects: vec![format!(
            "It gets no further records that {host} writes of this region's users."
        )],
        step: format!("Ask the operators of {host} to remove it, because their file names it."),
    }
}

fn quoted(names: &[impl AsRef<str>]) -> String {
    let names: Vec<String> = names.iter().map(|name| format!("`{}`", name.as_ref())).collect();
    names.join(", ")
}
