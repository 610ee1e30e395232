//! Chooses the step that an operator should take next.
//!
//! An operator who takes only these steps must reach a healthy federation, so the advice has no circles.
//! [`Action::Status`] leads either to a machine with a fault of its own, or to the home region of a copy.
//! At both places an earlier rule applies, which names a command, a repair or a wait.

use exequatur_consensus::consensus::control::{ClusterStatus, NodeStatus, Stage};
use exequatur_core::shell::word;
use exequatur_ledger::{LossCause, RegionState};
use exequatur_platform::failpoint;
use exequatur_policy::{
    agreement::Awaited,
    machine::{FigureGap, MachineNames},
    stand_in::StandInFault,
};

use super::{
    Action, Degradation, Lockout, NextStep, Outlook, Place,
    lockout::known_id,
    outlook::{automatic_evacuation_in, due_evacuation, heard_by},
};
use crate::model::{
    CopyState, NodeSummary, OpenAgreement, Overview, RegionOverview, Subject, TrialOverview,
};

/// The time without a leader after which neither an election nor the leader's own move around a broken
/// link is still to be expected, in seconds.
const LEADERLESS_SECONDS_MAX: u64 = 45;
/// The age of a view of revocations which shows that its node has a leader, in milliseconds.
const LED_VIEW_MS_MAX: u64 = 10_000;

/// Returns the next step for the most urgent problem that has one.
pub(super) fn next_step(
    status: &ClusterStatus,
    overview: &Overview,
    degraded: &[Degradation],
) -> Option<NextStep> {
    let advisor =
        Advisor { status, overview, own: status.node.to_string(), names: overview.names() };
    let regions = || overview.regions.iter();
    // Users without tokens come first, then repairs, and last what only lowers the protection.
    advisor
        .in_silent_drill()
        .or_else(|| advisor.without_leader())
        .or_else(|| regions().find_map(|home| advisor.for_lost_region(home)))
        .or_else(|| regions().find_map(|home| advisor.for_failing_stand_in(home)))
        .or_else(|| advisor.for_own_fault())
        .or_else(|| Lockout::find_all(overview).next().map(|lockout| advisor.for_lockout(&lockout)))
        .or_else(|| advisor.for_own_approval())
        .or_else(|| {
            regions().filter(|home| home.serves).find_map(|home| advisor.for_machines(home))
        })
        .or_else(|| regions().find_map(|home| advisor.for_return(home)))
        .or_else(|| advisor.for_voters())
        .or_else(|| advisor.for_approval_elsewhere())
        .or_else(|| regions().find_map(|home| advisor.for_stand_ins(home)))
        .or_else(|| regions().find_map(|home| advisor.for_absent_region(home)))
        .or_else(|| regions().filter(|home| home.serves).find_map(|home| advisor.for_refusal(home)))
        .or_else(|| degraded.first().map(|degradation| wait(until_over(*degradation))))
        .or_else(|| advisor.for_configuration())
        .or_else(|| advisor.for_missing_quorum())
}

struct Advisor<'a> {
    status: &'a ClusterStatus,
    overview: &'a Overview,
    /// The id of the node that was asked.
    own: String,
    names: MachineNames,
}

impl Advisor<'_> {
    /// Returns the step during a silent drill of this region. It comes first, because such a region
    /// finds all others lost and has no leader.
    fn in_silent_drill(&self) -> Option<NextStep> {
        let is_silent = self.overview.region(&self.status.region)?.is_silent_by_drill();
        is_silent.then(|| wait("when the drill has ended, or end it: exequatur drill stop"))
    }

    /// Returns the step if this node knows no leader. Without one, no region can be taken out of
    /// service or brought back.
    fn without_leader(&self) -> Option<NextStep> {
        if self.status.leader.is_some() {
            return None;
        }
        let silent = self.voters().find(|voter| self.answer(voter).is_none());
        if let Some(voter) = silent.filter(|_| self.overview.lacks_voters(self.status)) {
            let place = self.machine(&voter.node.to_string(), &voter.region);
            let step = NextStep::new(Action::StartNodes, place);
            return Some(step.noting("or repair the network: this machine may be cut off"));
        }
        let mut faults = self.overview.faults.iter();
        if !faults.any(|fault| fault.name == "consensus" && fault.seconds > LEADERLESS_SECONDS_MAX)
        {
            return Some(wait("when the voters have chosen a leader that this node reaches"));
        }
        // A voter with a fresh view follows a leader that this node does not reach, so it reaches both.
        let is_led = |voter: &&NodeStatus| {
            let age = self.answer(voter).and_then(|answer| answer.view_age_ms);
            voter.node != self.status.node && age.is_some_and(|age| age < LED_VIEW_MS_MAX)
        };
        Some(match self.voters().find(is_led).filter(|_| silent.is_some()) {
            Some(voter) => {
                let to = voter.node.to_string();
                let place = self.machine(&to, &voter.region);
                NextStep::new(Action::TransferLeadership { to }, place)
                    .noting("because this node does not reach the leader")
            }
            None => repair("consensus", Place::Here),
        })
    }

    /// Returns the step for a region that is in service, but issues no tokens. If it answers and no
    /// stand-in can help, its machines are repaired like any others.
    fn for_lost_region(&self, home: &RegionOverview) -> Option<NextStep> {
        home.lost_seconds().filter(|_| home.serves)?;
        let name = &home.region;
        if let Some(other) = heard_by(home, self.overview) {
            let note = format!("which is the network to {name}: a machine of {other} hears it");
            return Some(repair("regions", Place::Here).noting(note));
        }
        if let Some(stand_in) = due_evacuation(home, self.overview) {
            return Some(self.evacuate(home, stand_in));
        }
        if let Some(by) = self.overview.helpful_stand_in(name) {
            let left = automatic_evacuation_in(home, self.overview)?;
            return Some(wait(format!("in {left} s: {by} takes over from {name} by itself")));
        }
        if home.is_silent_by_drill() && ends_drill_by_itself(home) {
            return Some(wait(format!("when the drill of {name} has ended")));
        }
        self.older_copy(home).or_else(|| self.return_for_evacuation(home)).or_else(|| {
            home.silent_seconds?;
            let name = word(name);
            let note = if home.nodes.is_empty() {
                "but first run there, because the ledger has none of them: exequatur recover \
                 --new-node"
                    .to_owned()
            } else if self.can_be_evacuated(home) {
                let place = self.hint_of_place();
                format!("or, if they cannot be started: exequatur region evacuate {name}{place}")
            } else {
                "or, if they are lost, run there: exequatur recover".to_owned()
            };
            Some(start(home).noting(note))
        })
    }

    /// Returns the step if the evacuation of a lost region needs a region that is out of service itself: a
    /// stand-in, or the second region that must confirm the loss.
    fn return_for_evacuation(&self, home: &RegionOverview) -> Option<NextStep> {
        let stand_ins = home.stand_ins.iter().filter_map(|other| self.overview.region(other));
        let second_regions = self.others(home).filter(|_| self.lacks_second_region(home));
        stand_ins
            .chain(second_regions)
            .filter(|needed| self.deciding_region(needed).is_some())
            .find_map(|needed| self.for_return(needed))
    }

    /// Returns whether too few regions can confirm an evacuation to the stand-in that the command chooses.
    fn lacks_second_region(&self, home: &RegionOverview) -> bool {
        self.overview.preferred_stand_in(&home.region).is_some_and(|stand_in| {
            let faults = self.overview.stand_in_faults(stand_in.as_str(), &home.region);
            faults.contains(&StandInFault::NoSecondRegion)
        })
    }

    /// Returns whether `region evacuate` accepts a region: another one is in service, so is the
    /// stand-in that the command chooses, and a second region can confirm the loss.
    fn can_be_evacuated(&self, home: &RegionOverview) -> bool {
        let stand_in = self.overview.preferred_stand_in(&home.region);
        self.others(home).any(|other| other.serves)
            && stand_in.is_none_or(|stand_in| self.overview.is_in_service(stand_in.as_str()))
            && !self.lacks_second_region(home)
    }

    /// Returns the words after a command about another region, which a region out of service refuses.
    fn hint_of_place(&self) -> &'static str {
        if self.overview.is_in_service(&self.status.region) {
            ""
        } else {
            ", in a region that is in service"
        }
    }

    fn others(&self, home: &RegionOverview) -> impl Iterator<Item = &RegionOverview> {
        self.overview.regions.iter().filter(move |other| other.region != home.region)
    }

    /// Returns another region that can record and make a request about `home`.
    fn deciding_region(&self, home: &RegionOverview) -> Option<&RegionOverview> {
        self.others(home).filter(|other| can_decide(other)).min_by_key(|other| other.is_tiebreaker)
    }

    /// Returns the evacuation of a lost region, at a place where one operator is enough.
    fn evacuate(&self, home: &RegionOverview, stand_in: String) -> NextStep {
        let name = &home.region;
        let here = self.overview.region(&self.status.region);
        // The region's own command needs its identity key, but not its database.
        let can_sign = home.loss.is_some_and(|loss| loss.cause == LossCause::Database)
            && !home.nodes.values().flatten().any(|node| node.failed.contains_key("key_store"));
        // A node of any other region must record the request.
        let can_ask = here.is_some_and(|here| {
            let own = here.nodes.get(&self.own).and_then(Option::as_ref);
            here.serves && own.is_some_and(|own| own.abilities().issues)
        });
        let limit = if self.overview.stand_in_faults(&stand_in, name).is_empty() {
            String::new()
        } else {
            format!("; {stand_in} cannot serve all clients")
        };
        let is_home = self.status.region == *name;
        let place = match (is_home, can_sign, can_ask) {
            (true, true, _) | (false, _, true) => Place::Here,
            (true, false, _) | (false, _, false) => Place::Region { region: stand_in },
        };
        let who = if can_sign {
            "one operator of any region in service is enough".to_owned()
        } else {
            format!("one operator of any region in service but {name} is enough")
        };
        NextStep::new(Action::Evacuate { region: name.clone() }, place)
            .noting(format!("{who}{limit}"))
    }

    /// Returns the step to accept an outdated copy, if nothing else keeps the stand-in from
    /// serving. The lost home region cannot send the next copy.
    fn older_copy(&self, home: &RegionOverview) -> Option<NextStep> {
        let name = &home.region;
        let (Outlook::WouldNotBeServed { faults } | Outlook::NotServed { faults }) =
            Outlook::of(home, self.overview)
        else {
            return None;
        };
        let (stand_in, _) = faults.into_iter().find(|(stand_in, found)| {
            let is_of_copy = |fault: &StandInFault| {
                matches!(fault, StandInFault::OutdatedCopy | StandInFault::SomeClientsFail)
            };
            // Only a labelled copy can be accepted.
            found.iter().all(is_of_copy)
                && self.overview.copy(stand_in, name, CopyState::Outdated).is_some()
        })?;
        let step =
            NextStep::new(Action::AcceptOlderCopy { region: name.clone() }, self.region(&stand_in));
        Some(step.noting(format!(
            "only if {name} cannot be repaired soon: {stand_in} then serves what {name} has withdrawn"
        )))
    }

    /// Returns the step if the users of an evacuated region get no tokens from its stand-in.
    fn for_failing_stand_in(&self, home: &RegionOverview) -> Option<NextStep> {
        match Outlook::of(home, self.overview) {
            Outlook::NotServed { faults } if !faults.is_empty() && can_issue(home) => {
                self.for_return(home)
            }
            Outlook::NotServed { .. } => self.older_copy(home),
            Outlook::WouldBeServed { .. }
            | Outlook::WouldNotBeServed { .. }
            | Outlook::Served { .. }
            | Outlook::NotReached { .. } => None,
        }
    }

    /// Returns the step for a fault of this machine, which comes before those of all others.
    /// Otherwise machines with a common fault would name each other.
    fn for_own_fault(&self) -> Option<NextStep> {
        let unmet = || self.overview.faults.iter().filter(|fault| !fault.is_met);
        // Without its database a node cannot load a revision, so that fault is the cause of the other.
        let fault = unmet().find(|fault| fault.name == "audit_log").or_else(|| {
            unmet().find(|fault| fault.name == "configuration").or_else(|| unmet().next())
        })?;
        Some(match fault.name.as_str() {
            "configuration" => NextStep::here(Action::Plan),
            "audit_log" if fault.reason.contains("`exequatur audit new-origin`") => {
                NextStep::here(Action::NewAuditOrigin)
                    .noting("when you know why the log has halted")
            }
            name => {
                // No node can tell an outage from a loss, so the repair stays the step.
                let part = unmet().find_map(|fault| match fault.name.as_str() {
                    "audit_log" => Some("database"),
                    "key_store" => Some("key store"),
                    _ => None,
                });
                let note = part.map(|part| {
                    format!("or, if the {part} is permanently lost: exequatur recover")
                });
                NextStep { note, ..repair(name, Place::Here) }
            }
        })
    }

    /// Returns the step for users who are refused. Only an operator knows whether the last change is the
    /// cause, and a rollback of another one would be a second fault.
    fn for_lockout(&self, lockout: &Lockout) -> NextStep {
        let action = Action::Explain { error_id: lockout.error_id.to_owned() };
        NextStep::new(action, self.region(&lockout.region)).noting(format!(
            "or, if the last change of {} is the cause, run there: exequatur config rollback",
            lockout.home
        ))
    }

    /// Returns the step for a machine that would refuse every exchange, although no health check says why.
    fn for_refusal(&self, region: &RegionOverview) -> Option<NextStep> {
        region.nodes.iter().find_map(|(node, answer)| {
            let error_id = known_id(answer.as_ref()?.unintended_refusal()?).to_owned();
            Some(NextStep::new(Action::Explain { error_id }, self.machine(node, &region.region)))
        })
    }

    /// Returns the agreements whose approval may be advised. One that would end a serving stand-in
    /// is advised only when the home region is back.
    fn harmless_agreements(&self) -> impl Iterator<Item = &OpenAgreement> {
        self.overview.agreements.iter().filter(|open| open.ends_service_of.is_empty())
    }

    fn for_own_approval(&self) -> Option<NextStep> {
        let agreements = || self.harmless_agreements();
        let waits =
            |open: &&OpenAgreement| open.unapproved().is_some_and(|found| !found.is_rejected);
        let action = match agreements().find(waits) {
            Some(open) if open.subject == Subject::Document && open.fault.is_some() => {
                Action::CheckConfig
            }
            Some(open) => Action::Approve { region: open.region.to_string() },
            None => {
                let open = agreements().find(|open| open.subject == Subject::Request)?;
                Action::ApproveRequest { region: open.region.to_string() }
            }
        };
        Some(NextStep::here(action))
    }

    fn for_approval_elsewhere(&self) -> Option<NextStep> {
        let mut awaited =
            self.harmless_agreements().filter(|open| open.awaited == Some(Awaited::Approval));
        awaited.find_map(|open| {
            // A border has the name of the region at its other end.
            let is_border = open.subject == Subject::Border;
            let region =
                if is_border { self.status.region.clone() } else { open.region.to_string() };
            let answers = |other: &&str| {
                self.overview
                    .region(other)
                    .is_some_and(|other| other.nodes.values().any(Option::is_some))
            };
            let there = open.waits_for.iter().map(|other| other.as_str()).find(answers)?;
            Some(NextStep::new(Action::Approve { region }, self.region(there)))
        })
    }

    /// Returns the step if another machine of a region is silent, or fails a health check.
    fn for_machines(&self, region: &RegionOverview) -> Option<NextStep> {
        let (node, answer) = region.nodes.iter().find(|(node, answer)| {
            let is_amiss = answer.as_ref().is_none_or(|summary| !summary.failed.is_empty());
            let is_expected = region.is_stopped_by_drill(node) || region.is_silent_by_drill();
            is_amiss && **node != self.own && !is_expected && !region.is_replaced(node)
        })?;
        let place = self.machine(node, &region.region);
        Some(match answer {
            Some(_) => NextStep::new(Action::Status, place),
            None => NextStep::new(Action::StartNodes, place)
                .noting("or, if its directory is lost: exequatur recover"),
        })
    }

    /// Returns the step for a region that is out of service, but could issue tokens again.
    fn for_return(&self, home: &RegionOverview) -> Option<NextStep> {
        failpoint!("return-not-advised", None);
        // A region returns from a drill by itself, and the ledger refuses a revoked one.
        if home.serves || home.is_revoked || !home.drills.is_empty() || !can_issue(home) {
            return None;
        }
        let region = home.region.clone();
        let mut requests = home.requests.iter();
        let is_asked =
            requests.any(|request| request.state == RegionState::Active && request.by != region);
        let is_anywhere = self.others(home).all(|other| other.is_tiebreaker || can_decide(other));
        if is_asked {
            return Some(wait(format!("when {region} has agreed to its return")));
        }
        let place = self.deciding_region(home).filter(|_| !is_anywhere).map_or_else(
            || Place::AnyRegionBut { region: region.clone() },
            |other| self.region(&other.region),
        );
        Some(NextStep::new(Action::Return { region }, place))
    }

    /// Returns the step for a region that is out of service, and cannot return yet.
    fn for_absent_region(&self, home: &RegionOverview) -> Option<NextStep> {
        let name = &home.region;
        if home.serves {
            return None;
        }
        let quoted = word(name);
        let is_invited =
            self.overview.agreements.iter().any(|open| {
                open.subject == Subject::Invite && open.region.as_str() == name.as_str()
            });
        if is_invited {
            let step = NextStep::new(Action::RecoverByInvite, self.region(name));
            return Some(
                step.noting(format!("or end the invite: exequatur approve {quoted} --reject")),
            );
        }
        if home.is_revoked {
            let place = Place::AnyRegionBut { region: name.clone() };
            let step = NextStep::new(Action::InviteAgain { region: name.clone() }, place);
            // A removal would end the stand-in.
            return Some(if home.served_by.is_some() {
                step.noting("because it is revoked")
            } else {
                step.noting(format!("because it is revoked, or: exequatur region remove {quoted}"))
            });
        }
        if ends_drill_by_itself(home) {
            return Some(wait(format!("when the drill of {name} has ended")));
        }
        let Some((node, _)) = home.nodes.iter().find(|(_, answer)| answer.is_some()) else {
            let is_ready = |other: &&String| self.overview.stand_in_faults(other, name).is_empty();
            // Other regions cannot give a stand-in to a region that is in a drill.
            let is_open = home.served_by.is_none() && home.drills.is_empty();
            let unasked = home.stand_ins.iter().find(is_ready).filter(|_| is_open);
            let place = self.hint_of_place();
            let note = unasked.map(|other| {
                format!("or let {other} serve its users: exequatur region evacuate {quoted}{place}")
            });
            if home.nodes.is_empty() {
                // An admission of a new identity key and `node remove` both leave a region without nodes.
                let other = note.map(|note| format!(", {note}")).unwrap_or_default();
                return Some(start(home).noting(format!(
                    "but only if it is new or recovered{other}. If its nodes were declared lost, first \
                     run there: exequatur recover --new-node. If they were removed so that it \
                     can leave: exequatur region remove {quoted}{place}"
                )));
            }
            return Some(start(home).noting(note.unwrap_or_else(|| {
                format!(
                    "or, if they are lost, run there: exequatur recover. If its key store is lost too, \
                     first: exequatur region invite {quoted}"
                )
            })));
        };
        Some(if can_issue(home) {
            wait(format!("when {name} has returned from its drill"))
        } else if self.status.region == *name {
            // This node's answer to itself is a moment older than its list of faults.
            wait("when this node can issue tokens")
        } else {
            NextStep::new(Action::Status, self.machine(node, name))
        })
    }

    /// Returns the step for a voter that answers, but does not follow the leader.
    fn for_voters(&self) -> Option<NextStep> {
        let amiss = || {
            self.voters().filter(|voter| voter.problem.is_some() && self.answer(voter).is_some())
        };
        if amiss().any(|voter| voter.node == self.status.node) {
            return Some(repair("consensus", Place::Here));
        }
        let voter = amiss().next()?;
        Some(NextStep::new(Action::Status, self.machine(&voter.node.to_string(), &voter.region)))
    }

    /// Returns the step for a fault of a stand-in that no earlier rule has explained.
    fn for_stand_ins(&self, home: &RegionOverview) -> Option<NextStep> {
        let name = &home.region;
        let concerned = home.stand_ins.iter();
        let mut concerned =
            concerned.filter(|other| home.serves || home.served_by.as_ref() == Some(*other));
        concerned.find_map(|other| {
            let stand_in = self.overview.region(other)?;
            let faults = self.overview.stand_in_faults(other, name);
            let fault = *faults.iter().find(|fault| **fault != StandInFault::NoQuorum)?;
            match fault {
                StandInFault::NoCopy | StandInFault::OutdatedCopy => self.for_copy(home, other),
                StandInFault::CannotIssue if !stand_in.drills.is_empty() => {
                    Some(wait(format!("when the drill of {other} has ended")))
                }
                // The step for the absent region removes these too.
                StandInFault::OutOfService | StandInFault::Silent => None,
                StandInFault::VotersDown | StandInFault::NoSecondRegion
                    if self
                        .overview
                        .regions
                        .iter()
                        .any(|region| !region.serves || !region.drills.is_empty()) =>
                {
                    None
                }
                StandInFault::NoQuorum
                | StandInFault::CannotIssue
                | StandInFault::NoFailoverKey
                | StandInFault::NoProvider
                | StandInFault::SomeClientsFail
                | StandInFault::VotersDown
                | StandInFault::NoSecondRegion
                | StandInFault::Unknown => {
                    let reports = |answer: &Option<NodeSummary>| {
                        answer
                            .as_ref()
                            .is_some_and(|node| node.as_stand_in(name).faults.contains(&fault))
                    };
                    let (node, _) = stand_in.nodes.iter().find(|(_, answer)| reports(answer))?;
                    Some(repair("stand_ins", self.machine(node, other)))
                }
            }
        })
    }

    /// Returns the step for a missing or outdated copy. Only the home region knows why its copy has
    /// not arrived, so all other regions refer to it.
    fn for_copy(&self, home: &RegionOverview, stand_in: &str) -> Option<NextStep> {
        if self.status.region != home.region {
            // A region that cannot issue is repaired first, which another rule says.
            return can_issue(home)
                .then(|| NextStep::new(Action::Status, self.region(&home.region)));
        }
        let is_on_its_way = self.overview.agreements.iter().any(|open| {
            open.region.as_str() == stand_in && open.awaited == Some(Awaited::Delivery)
        });
        Some(if is_on_its_way {
            wait(format!("when {stand_in} has confirmed its copy"))
        } else {
            repair("stand_ins", self.region(stand_in))
        })
    }

    fn for_configuration(&self) -> Option<NextStep> {
        let configuration = self.overview.configuration.as_ref()?;
        if let Some(trial) = configuration.trial.as_ref().filter(|trial| trial.withdrawn.is_none())
        {
            return Some(self.during_trial(trial));
        }
        let files = &configuration.other_files;
        let node = if files.contains_key(&self.own) { &self.own } else { files.keys().next()? };
        Some(NextStep::new(Action::Plan, self.machine(node, &self.status.region)))
    }

    /// Returns the step while a candidate is being tried. Only figures that exist support an apply.
    fn during_trial(&self, trial: &TrialOverview) -> NextStep {
        // Only these machines can show more than they have given.
        if let Some((node, _)) =
            trial.gaps().find(|(node, gap)| *gap == FigureGap::NotLoaded && *node != self.own)
        {
            return NextStep::new(Action::Status, self.machine(node, &self.status.region))
                .noting("whose figures of the candidate are missing");
        }
        if trial.comparison.compared == 0 {
            return wait("when the candidate has decided requests");
        }
        NextStep::here(Action::Apply)
            .noting("or, to withdraw the candidate: exequatur config rollback")
    }

    /// Returns the step if a stand-in could not take over, because the ledger has no quorum without
    /// the home region.
    fn for_missing_quorum(&self) -> Option<NextStep> {
        let regions = &self.overview.regions;
        let mut faults = regions.iter().flat_map(|home| home.stand_in_faults.values());
        faults.find(|faults| faults.contains(&StandInFault::NoQuorum))?;
        if let Some(invited) = regions.iter().find(|region| region.nodes.is_empty()) {
            return Some(start(invited));
        }
        if !matches!(self.status.stage(), Some(Stage::TwoRegions(_))) {
            return Some(wait("when the leader has given a vote to each region"));
        }
        Some(NextStep::here(Action::InviteTiebreaker).noting("so that the stand-in can take over"))
    }

    fn voters(&self) -> impl Iterator<Item = &NodeStatus> {
        self.status.nodes.iter().filter(|node| node.voter)
    }

    fn answer(&self, node: &NodeStatus) -> Option<&NodeSummary> {
        self.overview.answer(node)
    }

    fn machine(&self, node: &str, region: &str) -> Place {
        if node == self.own {
            return Place::Here;
        }
        let label = self.names.label(node);
        Place::Machine { node: node.to_owned(), region: region.to_owned(), label }
    }

    fn region(&self, region: &str) -> Place {
        if region == self.status.region {
            Place::Here
        } else {
            Place::Region { region: region.to_owned() }
        }
    }
}

fn can_issue(region: &RegionOverview) -> bool {
    region.nodes.values().flatten().any(|node| node.abilities().issues)
}

/// Returns whether a region accepts a command about another one.
fn can_decide(region: &RegionOverview) -> bool {
    region.serves && can_issue(region)
}

/// Returns whether a region is in a drill whose end is worth waiting for. Only its own nodes can end the
/// drill, so they must answer, unless they are silent on purpose and the planned end is still ahead.
fn ends_drill_by_itself(region: &RegionOverview) -> bool {
    let answers = region.nodes.values().any(Option::is_some);
    let mut in_time = region.drills.iter().filter(|drill| !drill.is_overdue);
    in_time.any(|drill| answers || drill.is_silent && drill.seconds_left.is_some())
}

fn wait(until: impl Into<String>) -> NextStep {
    NextStep::here(Action::Wait).noting(until)
}

fn repair(check: &str, place: Place) -> NextStep {
    NextStep::new(Action::Repair { check: check.to_owned() }, place)
}

fn start(region: &RegionOverview) -> NextStep {
    NextStep::new(Action::StartNodes, Place::Region { region: region.region.clone() })
}

/// Says what ends a degradation for which no rule has a step.
const fn until_over(degradation: Degradation) -> &'static str {
    match degradation {
        Degradation::ReducedSurvival | Degradation::VotersChange | Degradation::VoterProblem => {
            "when the leader has chosen voters that run"
        }
        Degradation::Stale | Degradation::SilentRegion => {
            "when this node has caught up: if that does not happen, compare the clocks of all machines"
        }
        Degradation::NoLeader | Degradation::Unchecked | Degradation::StaleView => {
            "when this node has heard from the leader"
        }
        Degradation::StandIn
        | Degradation::StandInFails
        | Degradation::UsersRefused
        | Degradation::RegionLost
        | Degradation::NodeFails
        | Degradation::MachineSilent => {
            "in a few seconds, when all nodes have noticed the last change"
        }
    }
}
