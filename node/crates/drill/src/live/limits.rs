//! What a drill with real clients does not show.

use super::{ClientFigures, Figures, MachineFigures, NODE_LOST, SWITCH_WITHIN};

/// The maximum number of clients that a sentence names.
const NAMED_MAX: usize = 10;

/// Returns the ids of some clients for a sentence, or `None` if there are none.
pub(super) fn name_clients<'f>(clients: impl Iterator<Item = &'f ClientFigures>) -> Option<String> {
    let ids: Vec<String> = clients.map(|client| format!("`{}`", client.client)).collect();
    let named = ids.chunks(NAMED_MAX).next()?.join(", ");
    let more = ids.len().checked_sub(NAMED_MAX).filter(|more| *more > 0);
    let more = more.map(|more| format!(", and {more} others")).unwrap_or_default();
    Some(format!("{named}{more}"))
}

/// Returns a sentence for each thing that the drill did not test.
pub(super) fn not_tested(figures: &Figures) -> Vec<String> {
    if figures.why == NODE_LOST {
        return vec!["Everything, because the drill has no figures. Repeat it.".to_owned()];
    }
    let mut found: Vec<String> =
        figures.machines.iter().filter_map(|machine| left_out(figures, machine)).collect();
    let has_stand_in = figures.stand_in.is_some();
    if figures.probe.is_some() {
        found.push("Other services and gateways than the one that was called.".to_owned());
        found.push("Other balancers than the one that the operator's command reached.".to_owned());
    } else {
        found.push("Whether any service stayed available: the drill called none.".to_owned());
    }
    if has_stand_in && figures.gateways.is_empty() {
        found.push("Gateways: none asked at `/verify` during the drill.".to_owned());
    }
    let idle = name_clients(figures.clients.iter().filter(|client| !client.has_asked()));
    if let Some(idle) = idle.filter(|_| has_stand_in) {
        found.push(format!("Clients that asked for no token: {idle}."));
    }
    for unused in figures.requests.iter().filter(|requests| requests.answered == 0) {
        found.push(format!(
            "{} at {}: there were none during the drill.",
            unused.class.plural(),
            unused.region
        ));
    }
    if figures.is_leader_lost() {
        found.push("Requests of clients: the stopped node could not count them.".to_owned());
    } else if figures.silence.is_some() {
        found.push(
            "The loss of machines or networks: they kept running. Clients got status 503 at once, and \
             waited for no timeout."
                .to_owned(),
        );
    } else {
        found.push(
            "The loss of machines or networks, and whether it is noticed: they kept running, and \
             the region left service by itself."
                .to_owned(),
        );
    }
    found
}

/// Returns a sentence if the figures lack requests to a machine, or if it served during the drill.
fn left_out(figures: &Figures, machine: &MachineFigures) -> Option<String> {
    let name = &machine.machine;
    if let Some(gap) = machine.gap {
        let why = gap.as_str();
        return Some(format!(
            "Some or all requests to {name}: it {why}, so the figures lack them."
        ));
    }
    if machine.stayed_in_service() {
        return figures.has_several_machines().then(|| format!("{name}: it was not in the drill."));
    }
    let out = machine.out_s.filter(|out| out + SWITCH_WITHIN.as_secs_f64() < figures.seconds)?;
    Some(format!("{name} for the whole time: it was in the drill for {out:.0} s."))
}

/// Says where the figures come from.
pub(super) fn limits(figures: &Figures) -> String {
    let requests = if figures.machines.is_empty() {
        "Requests to the region are those to this node."
    } else {
        "That node asked every machine of the region for its counters each second."
    };
    let mut text = format!(
        "The figures come from the audit log of the node that ran the drill. {requests} Requests that \
         reached no node are not counted."
    );
    if figures.probe.is_some() {
        text +=
            " The operator's command made the calls of the service, and reported each to the node.";
    }
    let observed = figures.clients.iter().filter(|client| client.observed_s.is_some());
    let observed: Vec<String> = observed.map(|client| format!("`{}`", client.client)).collect();
    if !observed.is_empty() {
        text +=
            &format!(" The operator has added the logs of the clients {}.", observed.join(", "));
    }
    text + " A revocation is lost if the region stored it between the beginning of the drill and the \
        return, and the federation refused it or still lacked it after 10 s. Revocations in other \
        regions, including the stand-in, are not counted."
}
