//! Chooses the command that an operator should run next.

use exequatur_cluster::consensus::control::ClusterStatus;

use crate::manage::{OpenAgreement, Overview, RegionOverview, Subject};

/// Returns the next step for the most urgent problem that has one.
#[must_use]
pub fn next_command(status: &ClusterStatus, overview: &Overview) -> Option<String> {
    let (regions, own) = (&overview.regions, status.node.to_string());
    if let Some(silent) = regions.iter().find(|it| it.serves && it.silent_seconds.is_some()) {
        return Some(after_silence(status, overview, silent));
    }
    if overview.faults.iter().any(|fault| fault.name == "configuration" && !fault.is_met) {
        return Some("exequatur plan".to_owned());
    }
    let waits = |open: &&OpenAgreement| open.unapproved().is_some_and(|it| !it.is_rejected);
    if let Some(open) = overview.agreements.iter().find(waits) {
        if open.subject == Subject::Document && open.fault.is_some() {
            return Some("exequatur config check".to_owned());
        }
        return Some(format!("exequatur approve {}", open.region));
    }
    if let Some(open) = overview.agreements.iter().find(|open| open.subject == Subject::Request) {
        return Some(format!("exequatur approve {} --fingerprint FINGERPRINT", open.region));
    }
    let serving = regions.iter().filter(|region| region.serves);
    let mut nodes = serving
        .flat_map(|it| it.nodes.iter().map(move |(node, answer)| (&it.region, node, answer)));
    let amiss = nodes.find(|(_, node, answer)| {
        **node != own && answer.as_ref().is_none_or(|it| !it.failed.is_empty())
    });
    if let Some((region, node, _)) = amiss {
        return Some(format!("exequatur status  (on the machine of node {node} in {region})"));
    }
    let is_back = |region: &&RegionOverview| {
        region.served_by.is_some()
            && region.nodes.values().flatten().any(|node| node.failed.is_empty())
    };
    if let Some(back) = regions.iter().find(is_back).filter(|_| status.drill.is_none()) {
        return Some(format!(
            "exequatur region return {0}  (in another region than {0}, unless a drill runs there)",
            back.region
        ));
    }
    for home in regions {
        if let Some(other) = home
            .stand_ins
            .iter()
            .find(|it| overview.is_ready_to_stand_in(it, &home.region) == Some(false))
        {
            return Some(format!("exequatur status  (in {other})"));
        }
    }
    if let Some(lost) = regions.iter().find(|it| !it.serves && it.silent_seconds.is_some()) {
        return Some(format!(
            "exequatur status  (after you have started the nodes of {})",
            lost.region
        ));
    }
    let configuration = overview.configuration.as_ref()?;
    if configuration.trial.as_ref().is_some_and(|trial| trial.withdrawn.is_none()) {
        return Some(
            "exequatur apply  (or, to withdraw the candidate: exequatur config rollback)"
                .to_owned(),
        );
    }
    if configuration.other_files.contains_key(&own) {
        return Some("exequatur plan".to_owned());
    }
    let other = configuration.other_files.keys().next()?;
    Some(format!("exequatur plan  (on the machine of node {other})"))
}

fn after_silence(status: &ClusterStatus, overview: &Overview, silent: &RegionOverview) -> String {
    let home = &silent.region;
    // Without a leader, no region can be taken out of service.
    if status.leader.is_none() {
        return format!(
            "exequatur status  (in another region: this one may be cut off, or start the nodes of {home})"
        );
    }
    let is_ready = |other: &String| overview.is_ready_to_stand_in(other, home) == Some(true);
    let unless = if silent.stand_ins.iter().any(is_ready) {
        ""
    } else {
        "  (if its nodes cannot be started)"
    };
    format!("exequatur region evacuate {home}{unless}")
}
