//! Chooses the command that an operator should run next.

use exequatur_cluster::consensus::control::ClusterStatus;
use exequatur_policy::machine::{FigureGap, MachineNames};

use super::{Action, NextStep, Place};
use crate::model::{OpenAgreement, Overview, RegionOverview, Subject, TrialOverview};

/// Returns the next step for the most urgent problem that has one.
pub(super) fn next_step(status: &ClusterStatus, overview: &Overview) -> Option<NextStep> {
    let (regions, own) = (&overview.regions, status.node.to_string());
    if let Some(silent) = regions.iter().find(|it| it.serves && it.silent_seconds.is_some()) {
        return Some(after_silence(status, overview, silent));
    }
    if overview.faults.iter().any(|fault| fault.name == "configuration" && !fault.is_met) {
        return Some(NextStep::here(Action::Plan));
    }
    let waits = |open: &&OpenAgreement| open.unapproved().is_some_and(|it| !it.is_rejected);
    if let Some(open) = overview.agreements.iter().find(waits) {
        if open.subject == Subject::Document && open.fault.is_some() {
            return Some(NextStep::here(Action::CheckConfig));
        }
        return Some(NextStep::here(Action::Approve { region: open.region.to_string() }));
    }
    if let Some(open) = overview.agreements.iter().find(|open| open.subject == Subject::Request) {
        return Some(NextStep::here(Action::ApproveRequest { region: open.region.to_string() }));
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
        let region = back.region.clone();
        return Some(NextStep::new(
            Action::Return { region: region.clone() },
            Place::AnyRegionBut { region },
        ));
    }
    for home in regions {
        if let Some(other) = home
            .stand_ins
            .iter()
            .find(|it| overview.is_ready_to_stand_in(it, &home.region) == Some(false))
        {
            return Some(NextStep::new(Action::Status, Place::Region { region: other.clone() }));
        }
    }
    if let Some(lost) = regions.iter().find(|it| !it.serves && it.silent_seconds.is_some()) {
        return Some(NextStep::new(
            Action::StartNodes,
            Place::Region { region: lost.region.clone() },
        ));
    }
    let configuration = overview.configuration.as_ref()?;
    if let Some(trial) = configuration.trial.as_ref().filter(|trial| trial.withdrawn.is_none()) {
        return Some(during_trial(trial, &status.region, &names));
    }
    if configuration.other_files.contains_key(&own) {
        return Some(NextStep::here(Action::Plan));
    }
    let other = configuration.other_files.keys().next()?;
    Some(NextStep::new(Action::Plan, machine(other, &status.region, &names)))
}

fn machine(node: &str, region: &str, names: &MachineNames) -> Place {
    Place::Machine { node: node.to_owned(), region: region.to_owned(), label: names.label(node) }
}

/// Returns the step for another machine of a region that is silent, or fails a health check.
fn for_machine_amiss(region: &RegionOverview, own: &str, names: &MachineNames) -> Option<NextStep> {
    let (node, answer) = region.nodes.iter().find(|(node, answer)| {
        let is_amiss = answer.as_ref().is_none_or(|summary| !summary.failed.is_empty());
        is_amiss && *node != own && !region.is_stopped_by_drill(node) && !region.is_replaced(node)
    })?;
    let action = if answer.is_none() { Action::StartNodes } else { Action::Status };
    Some(NextStep::new(action, machine(node, &region.region, names)))
}

/// Returns the step while a candidate is being tried. Only figures that exist support an apply.
fn during_trial(trial: &TrialOverview, region: &str, names: &MachineNames) -> NextStep {
    // Only these machines can show more than they have given.
    let can_show = |gap| matches!(gap, FigureGap::OlderRelease | FigureGap::NotLoaded);
    if let Some((node, _)) = trial.gaps().find(|(_, gap)| can_show(*gap)) {
        return NextStep::new(Action::Status, machine(node, region, names))
            .noting("whose figures of the candidate are missing");
    }
    if trial.comparison.compared == 0 {
        return NextStep::here(Action::Wait).noting("when the candidate has decided requests");
    }
    NextStep::here(Action::Apply).noting("or, to withdraw the candidate: exequatur config rollback")
}

fn after_silence(status: &ClusterStatus, overview: &Overview, silent: &RegionOverview) -> NextStep {
    let home = &silent.region;
    // Without a leader, no region can be taken out of service.
    if status.leader.is_none() {
        return NextStep::new(Action::StartNodes, Place::Region { region: home.clone() })
            .noting("or ask in another region: this one may be cut off");
    }
    let is_ready = |other: &String| overview.is_ready_to_stand_in(other, home) == Some(true);
    let step = NextStep::here(Action::Evacuate { region: home.clone() });
    if silent.stand_ins.iter().any(is_ready) {
        step
    } else {
        step.noting("if its nodes cannot be started")
    }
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
            during_trial(&trial, "eu", &names()).to_string()
        };
        assert!(step(63, None).starts_with("exequatur apply"));
        assert!(step(63, Some(FigureGap::Restarted)).starts_with("exequatur apply"));
        assert!(step(0, None).starts_with("exequatur status  (again"));
        assert!(
            step(63, Some(FigureGap::OlderRelease))
                .starts_with("exequatur status  (on eu-2 in eu,")
        );
    }

    #[test]
    fn a_silent_machine_is_named_unless_a_drill_has_stopped_it() {
        let nodes = [("a".to_owned(), Some(NodeSummary::default())), ("b".to_owned(), None)];
        let mut region =
            RegionOverview { region: "eu".to_owned(), nodes: nodes.into(), ..Default::default() };
        let step = for_machine_amiss(&region, "a", &names()).unwrap().to_string();
        assert_eq!(step, "exequatur status  (on eu-2 in eu: start its node if it does not run)");
        let unnamed =
            for_machine_amiss(&region, "a", &MachineNames::default()).unwrap().to_string();
        assert!(unnamed.contains("(on node b in eu:"), "{unnamed}");
        region.drills = vec![DrillOverview {
            drill: Drill::LeaderLoss.as_str().to_owned(),
            nodes: vec!["b".to_owned()],
            ..DrillOverview::default()
        }];
        assert_eq!(for_machine_amiss(&region, "a", &names()), None);
    }
}
