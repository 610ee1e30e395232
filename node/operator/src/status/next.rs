//! Chooses the command that an operator should run next.

use exequatur_cluster::consensus::control::ClusterStatus;
use exequatur_policy::machine::{FigureGap, MachineNames};

use crate::model::{OpenAgreement, Overview, RegionOverview, Subject, TrialOverview};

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
    let names = overview.names();
    let mut serving = regions.iter().filter(|region| region.serves);
    if let Some(step) = serving.find_map(|region| for_machine_amiss(region, &own, &names)) {
        return Some(step);
    }
    let is_back = |region: &&RegionOverview| {
        // A region returns from a drill by itself.
        region.served_by.is_some()
            && region.drills.is_empty()
            && region.nodes.values().flatten().any(|node| node.failed.is_empty())
    };
    if let Some(back) = regions.iter().find(is_back) {
        return Some(format!(
            "exequatur region return {0}  (in another region than {0})",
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
    if let Some(trial) = configuration.trial.as_ref().filter(|trial| trial.withdrawn.is_none()) {
        return Some(during_trial(trial, &names));
    }
    if configuration.other_files.contains_key(&own) {
        return Some("exequatur plan".to_owned());
    }
    let other = names.label(configuration.other_files.keys().next()?);
    Some(format!("exequatur plan  (on {other})"))
}

/// Returns the step for another machine of a region that is silent, or fails a health check.
fn for_machine_amiss(region: &RegionOverview, own: &str, names: &MachineNames) -> Option<String> {
    let (node, answer) = region.nodes.iter().find(|(node, answer)| {
        let is_amiss = answer.as_ref().is_none_or(|summary| !summary.failed.is_empty());
        is_amiss && *node != own && !region.is_stopped_by_drill(node) && !region.is_replaced(node)
    })?;
    let mut place = names.label(node);
    if !place.contains('/') {
        place = format!("{place} in {}", region.region);
    }
    let start = if answer.is_none() { ": start its node if it does not run" } else { "" };
    Some(format!("exequatur status  (on {place}{start})"))
}

/// Returns the step while a candidate is being tried. Only figures that exist support an apply.
fn during_trial(trial: &TrialOverview, names: &MachineNames) -> String {
    // Only these machines can show more than they have given.
    let can_show = |gap| matches!(gap, FigureGap::OlderRelease | FigureGap::NotLoaded);
    if let Some((node, _)) = trial.gaps().find(|(_, gap)| can_show(*gap)) {
        let machine = names.label(node);
        return format!(
            "exequatur status  (on {machine}, whose figures of the candidate are missing)"
        );
    }
    if trial.comparison.compared == 0 {
        return "exequatur status  (again, when the candidate has decided requests)".to_owned();
    }
    "exequatur apply  (or, to withdraw the candidate: exequatur config rollback)".to_owned()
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

#[cfg(test)]
mod tests {
    use exequatur_exchange::comparison::Comparison;
    use exequatur_policy::{drill::Drill, machine::MachineName, revision::Fingerprint};

    use super::*;
    use crate::model::{DrillOverview, NodeSummary, TrialPart};

    fn names() -> MachineNames {
        let mut names = MachineNames::default();
        names.insert("b".to_owned(), "eu".to_owned(), MachineName::new("eu-2").unwrap());
        names
    }

    #[test]
    fn an_apply_is_advised_only_after_all_figures_were_shown() {
        let step = |compared, gap| {
            let trial = TrialOverview {
                operator: String::new(),
                share: 0,
                withdrawn: None,
                candidate: Fingerprint([0; 32]),
                comparison: Comparison { compared, ..Comparison::default() },
                machines: [("b".to_owned(), TrialPart { compared: 0, gap })].into(),
            };
            during_trial(&trial, &names())
        };
        assert!(step(63, None).starts_with("exequatur apply"));
        assert!(step(63, Some(FigureGap::Restarted)).starts_with("exequatur apply"));
        assert!(step(0, None).starts_with("exequatur status  (again"));
        assert!(step(63, Some(FigureGap::OlderRelease)).starts_with("exequatur status  (on eu-2,"));
    }

    #[test]
    fn a_silent_machine_is_named_unless_a_drill_has_stopped_it() {
        let nodes = [("a".to_owned(), Some(NodeSummary::default())), ("b".to_owned(), None)];
        let mut region =
            RegionOverview { region: "eu".to_owned(), nodes: nodes.into(), ..Default::default() };
        let step = for_machine_amiss(&region, "a", &names()).unwrap();
        assert_eq!(step, "exequatur status  (on eu-2 in eu: start its node if it does not run)");
        let unnamed = for_machine_amiss(&region, "a", &MachineNames::default()).unwrap();
        assert!(unnamed.contains("(on node b in eu:"), "{unnamed}");
        region.drills = vec![DrillOverview {
            drill: Drill::LeaderLoss.as_str().to_owned(),
            nodes: vec!["b".to_owned()],
            ..DrillOverview::default()
        }];
        assert_eq!(for_machine_amiss(&region, "a", &names()), None);
    }
}
