//! The sentences that `exequatur status` and the status page share.

use std::io::{self, Write};

use exequatur_consensus::consensus::control::{ClusterStatus, NodeStatus, Stage, VoterCheck};
use exequatur_core::{region::RegionId, shell::word, time::UnixTime};
use exequatur_ledger::{LossCause, RegionState, drill::Drill, membership::NodeId};
use exequatur_platform::{clock::rfc3339, text::count_with_noun};
use exequatur_policy::{
    agreement::{Awaited, Proposal},
    machine::MachineNames,
    provider_subjects::migration_warning,
    residency::expiry_notice,
    stand_in::{StandInFault, would_help},
};
use jiff::Timestamp;

use super::{Lockout, Outlook, lockout::known_id, outlook::explain};
use crate::model::{
    DrillOverview, ErasureOverview, OpenAgreement, OpenErasures, Overview, RegionOverview, Subject,
    TrialOverview, WaitingRequest,
};

/// Explains why a stand-in would have no quorum without its home region. `regions` is the number of
/// regions in service. A third one brings the missing vote, so no tiebreaker is needed then.
#[must_use]
pub fn explain_missing_quorum(home: &str, stand_in: &str, regions: usize) -> String {
    if regions < 3 {
        return StandInFault::NoQuorum.explain(home, stand_in);
    }
    let reason = StandInFault::NoQuorum.reason(home, stand_in);
    format!("{reason}: a third region is admitted, and gets its vote once its node has joined")
}

/// Describes whether a region serves, which of its nodes answer, and its stand-ins.
#[must_use]
pub fn describe_region(region: &RegionOverview, overview: &Overview) -> String {
    let answers = region.nodes.values().flatten();
    let answered = answers.clone().count();
    let sound = answers.clone().filter(|summary| summary.is_sound()).count();
    let fails = answers.clone().any(|summary| !summary.failed.is_empty());
    let lockout = Lockout::find(region, overview);
    let state = match region.serves {
        false => Some(match Outlook::of(region, overview) {
            Outlook::Served { by, .. } if lockout.is_some() => {
                format!("out of service, {by} stands in and REFUSES USERS")
            }
            Outlook::Served { by, .. } => format!("out of service, {by} stands in"),
            Outlook::NotReached { by, .. } => {
                format!("out of service, {by} stands in and gets NO REQUESTS")
            }
            Outlook::NotServed { .. }
            | Outlook::WouldBeServed { .. }
            | Outlook::WouldNotBeServed { .. } => "out of service".to_owned(),
        }),
        true if region.nodes.is_empty() => Some("has no node yet".to_owned()),
        true if sound > 0 && region.is_tiebreaker => Some("is a tiebreaker".to_owned()),
        true if sound > 0 && lockout.is_some() => Some("REFUSES USERS".to_owned()),
        true if sound > 0 => Some("serves".to_owned()),
        true if fails => Some("FAILS".to_owned()),
        true if answered > 0 => Some("REFUSES EXCHANGES".to_owned()),
        true => None,
    };
    let mut parts: Vec<String> = state.into_iter().collect();
    parts.extend(region.is_revoked.then(|| "REVOKED".to_owned()));
    match region.silent_seconds {
        Some(seconds) => parts.push(format!("silent for {}", format_duration(seconds))),
        None if region.nodes.is_empty() => {}
        None => {
            parts.push(format!(
                "answers from {answered} of {}",
                count_with_noun(region.nodes.len(), "node")
            ));
            parts.extend(region.revision.map(|number| format!("revision {number}")));
        }
    }
    if let Some(loss) = region.loss.filter(|loss| loss.cause != LossCause::Silent) {
        parts.push(format!("{} for {}", loss.cause.describe(), format_duration(loss.seconds)));
    }
    for stand_in in &region.stand_ins {
        let is_serving = region.served_by.as_ref() == Some(stand_in);
        parts.extend(match overview.is_ready_to_stand_in(stand_in, &region.region) {
            Some(true) if is_serving => None,
            Some(true) if region.is_revoked => Some(format!(
                "{stand_in} has a copy of its files, which an attacker may have written"
            )),
            Some(true) => Some(format!("{stand_in} is ready to stand in")),
            Some(false)
                if is_serving
                    && would_help(&overview.stand_in_faults(stand_in, &region.region)) =>
            {
                Some(format!("{stand_in} stands in, but NOT FOR ALL of its users"))
            }
            Some(false) => Some(format!("{stand_in} is NOT READY to stand in")),
            None => Some(format!("its stand-in {stand_in} does not answer")),
        });
    }
    parts.extend(region.drills.iter().map(|drill| format!("in the drill {}", drill.drill)));
    printable(&parts.join("; "))
}

/// Returns what needs attention although no line of a region shows it: requests that wait, further
/// stand-ins that are not ready, borders that expire, and caches that are too small.
#[must_use]
pub fn warnings(overview: &Overview, now: UnixTime) -> Vec<String> {
    let mut found = Vec::new();
    for home in &overview.regions {
        let name = &home.region;
        found.extend(home.requests.iter().map(|request| describe_request(name, request, now)));
        // The outlook explains the faults only if no stand-in is ready.
        if matches!(Outlook::of(home, overview), Outlook::WouldBeServed { .. }) {
            found.extend(home.stand_ins.iter().filter_map(|other| {
                let fault = overview.stand_in_faults(other, name).pop_first()?;
                let why = explain(fault, name, other, overview);
                Some(format!("{other} could not stand in for {name}, because {why}"))
            }));
        }
    }
    found.extend(overview.borders.iter().filter_map(|border| {
        let notice = expiry_notice(border.expires, now)?;
        Some(format!(
            "the border `{}` from {from} to {} {notice}: to keep it open, apply a later `limits.expires` in \
             {from}, which a region at its other end must approve",
            border.rule, border.to, from = border.from
        ))
    }));
    found.extend(overview.stand_in_ends.iter().filter_map(|end| {
        let notice = expiry_notice(end.expires, now)?;
        Some(format!(
            "the stand-in {stand_in} of {home} {notice}: to keep it, apply a later `expires` in `stand_ins` of \
             {home}, which {stand_in} must approve",
            stand_in = end.stand_in,
            home = end.home
        ))
    }));
    found.extend(overview.configuration.iter().flat_map(|own| own.objections.clone()));
    let migrations = overview.provider_subjects_until.iter();
    found.extend(
        migrations.filter_map(|(resource, until)| migration_warning(resource, *until, now)),
    );
    found.extend(overview.regions.iter().filter_map(|home| describe_small_caches(home, overview)));
    found.iter().map(|warning| printable(warning)).collect()
}

/// Names the machines of a region whose cache of tokens is too small, with the next step.
fn describe_small_caches(region: &RegionOverview, overview: &Overview) -> Option<String> {
    let small = region.nodes.iter().filter_map(|(node, summary)| {
        summary.as_ref().filter(|summary| summary.is_cache_too_small).map(|_| node)
    });
    let small: Vec<&String> = small.collect();
    (!small.is_empty()).then(|| {
        format!(
            "the cache of tokens is too small on {}, so it keeps evicting valid tokens: raise \
             `limits.cache_mib` and the memory limit there and restart the node, or add machines to {}",
            labels(small, &overview.names()),
            region.region
        )
    })
}

/// Says for each stand-in of the region `own` when a drill last proved that the balancer reaches it. No node
/// sees the balancer, so a ready stand-in alone does not show that a failover works. Other regions do not
/// know of these drills' results.
#[must_use]
pub fn describe_balancer(own: &str, overview: &Overview, now: UnixTime) -> Vec<String> {
    let describe = |stand_in: &String| {
        let proof = overview.balancer_proofs.get(stand_in).map(|at| {
            let age = format_duration(now.since(*at));
            let later = overview.last_drill.as_ref().filter(|last| {
                last.drill == "region-loss" && last.verdict != "pass" && last.ended_at > *at
            });
            let later = later.map(|last| format!("; a LATER drill ended with `{}`", last.verdict));
            format!(
                "a drill last proved that the balancer reaches {stand_in} at {} ({age} ago){}",
                rfc3339(*at),
                later.unwrap_or_default()
            )
        });
        let is_unchecked = overview.is_ready_to_stand_in(stand_in, own) == Some(true)
            && !overview.arrivals(stand_in, own).has_checks();
        let export = "install the file of `exequatur config export haproxy`";
        let drill = format!(
            "run `exequatur drill start region-loss --stand-in {}` with `--probe`",
            word(stand_in)
        );
        let none = format!("no drill has proved that the balancer reaches {stand_in}");
        printable(&match (proof, is_unchecked) {
            (Some(proof), false) => proof,
            (Some(proof), true) => {
                format!(
                    "{proof}, but no check of a balancer arrives there now: start it, or {export}"
                )
            }
            (None, false) => format!("{none}: {drill}"),
            (None, true) => {
                format!("{none}, and no check of a balancer arrives there: {export}, and {drill}")
            }
        })
    };
    overview.region(own).into_iter().flat_map(|home| &home.stand_ins).map(describe).collect()
}

/// Returns a line for each kind of erasure that is not complete, with the next step.
#[must_use]
pub fn describe_erasures(erasures: &ErasureOverview) -> Vec<String> {
    let count = |count: u64| format!("{count} erasure{}", if count == 1 { "" } else { "s" });
    let ordered = |since: Option<UnixTime>| {
        let since = since.and_then(|at| Timestamp::from_second(at.seconds().try_into().ok()?).ok());
        since.map(|at| format!(" (the oldest is of {at})")).unwrap_or_default()
    };
    let mut lines = Vec::new();
    if erasures.unsent > 0 {
        let step = match &erasures.fault {
            Some(fault) => format!("{fault}. The node tries again by itself"),
            None => "the node sends an erasure within a minute".to_owned(),
        };
        let what = count(erasures.unsent);
        let since = ordered(erasures.unsent_since);
        lines.push(format!("the ledger lacks {what} of this region{since}: {step}"));
    }
    for OpenErasures { region, unconfirmed, since, held_back } in &erasures.regions {
        if *unconfirmed > 0 {
            lines.push(format!(
                "{region} has not confirmed {}{}: it erases by itself once it runs; if it does run, \
                 see `exequatur status` there",
                count(*unconfirmed),
                ordered(*since)
            ));
        }
        if *held_back > 0 {
            lines.push(format!(
                "{region} holds back {} for a legal hold, `audit.minimum` or unreadable data, and \
                 tries again by itself: see `exequatur audit hold list` and `exequatur audit verify` there",
                count(*held_back)
            ));
        }
    }
    lines.iter().map(|line| printable(line)).collect()
}

fn describe_request(home: &str, request: &WaitingRequest, now: UnixTime) -> String {
    let WaitingRequest { by, state, stand_in, is_automatic, until } = request;
    let who = if *is_automatic { "a node" } else { "an operator" };
    let left = format_duration(until.since(now));
    if *state == RegionState::Active {
        return format!(
            "{who} of {by} has asked for the return of {home}, which waits for up to {left}"
        );
    }
    let to = stand_in
        .as_ref()
        .map_or_else(|| "without a stand-in".to_owned(), |other| format!("to {other}"));
    format!(
        "{who} of {by} has asked to evacuate {home} {to}: that happens if a second region agrees within \
         {left}"
    )
}

/// Describes until when a drill runs and on which machines, after its name.
#[must_use]
pub fn describe_drill(
    drill: &DrillOverview,
    region: &RegionOverview,
    names: &MachineNames,
) -> String {
    if drill.is_overdue {
        return "it is OVERDUE: the region has not returned after its end, and may be lost"
            .to_owned();
    }
    let Some((left, until)) = drill.seconds_left.zip(drill.until) else {
        return "its end is unknown: the region is returning, or the drill's machine is silent or runs an \
                older release"
            .to_owned();
    };
    let until = Timestamp::from_second(until.seconds().try_into().unwrap_or(i64::MAX));
    let until = until.unwrap_or(Timestamp::MAX);
    let mut parts =
        vec![format!("{left} s left, until {until}, on {}", labels(&drill.nodes, names))];
    let others = region.nodes.keys().filter(|node| {
        !drill.nodes.contains(node) && !drill.uncounted.contains(node) && !region.is_replaced(node)
    });
    if drill.is_silent {
        parts.push("the region is silent on purpose".to_owned());
    }
    if drill.drill == Drill::Evacuation.as_str() && others.clone().next().is_some() {
        parts.push(format!("not started on {}", labels(others, names)));
    }
    // Only the machine that runs the drill counts, and the drill may have stopped or silenced it.
    if drill.drill != Drill::LeaderLoss.as_str()
        && drill.nodes.iter().all(|node| !drill.uncounted.contains(node))
    {
        let uncounted = labels(&drill.uncounted, names);
        let without = if uncounted.is_empty() {
            String::new()
        } else {
            format!(", not counting {uncounted}")
        };
        let failed = count_with_noun(drill.failed, "request");
        parts.push(format!("{failed} failed for other reasons{without}"));
    }
    parts.join("; ")
}

/// Says how many requests the revision in force and the candidate have both decided, and whose are
/// missing, in a line each. It names no client and no request.
#[must_use]
pub fn describe_compared(trial: &TrialOverview, names: &MachineNames) -> Vec<String> {
    let requests = count_with_noun(trial.comparison.compared, "request");
    let is_total = trial.gaps().next().is_none();
    let mut sum = if is_total {
        format!("in the region, both have decided {requests}")
    } else {
        format!("both have decided at least {requests}")
    };
    let counted = trial.machines.iter().filter(|(_, part)| part.compared > 0 || part.gap.is_none());
    let mut counted: Vec<_> =
        counted.map(|(node, part)| (names.label(node), part.compared)).collect();
    counted.sort();
    if trial.machines.len() > 1 && !counted.is_empty() {
        let parts = counted.iter().map(|(machine, compared)| format!("{compared} on {machine}"));
        sum = format!("{sum}: {}", Vec::from_iter(parts).join(", "));
    }
    let gaps = trial
        .gaps()
        .map(|(node, gap)| format!("figures are missing: {} {}", names.label(node), gap.as_str()));
    std::iter::once(sum).chain(gaps).collect()
}

/// Lists machines by the ids of their nodes, in the order of their labels.
#[must_use]
pub fn labels<'n>(nodes: impl IntoIterator<Item = &'n String>, names: &MachineNames) -> String {
    let mut labels: Vec<String> = nodes.into_iter().map(|node| names.label(node)).collect();
    labels.sort();
    labels.join(", ")
}

/// Describes a node that does not answer, fails a health check, refuses, or has an earlier revision.
#[must_use]
pub fn describe_node(node: &str, region: &RegionOverview) -> Option<String> {
    let Some(Some(summary)) = region.nodes.get(node) else {
        if !region.is_replaced(node) {
            return Some("does not answer".to_owned());
        }
        let node = word(node);
        return Some(format!(
            "does not answer, and another machine has joined since: if it will never return, run \
             `exequatur node remove {node} --yes-permanently {node}` in {}",
            region.region
        ));
    };
    let failed = summary.failed.iter();
    let failed =
        failed.map(|(name, seconds)| format!("fails `{name}` for {}", format_duration(*seconds)));
    let behind = summary.revision.filter(|number| Some(*number) < region.revision);
    // A health check that fails says more than the refusal.
    let refusal = summary.unintended_refusal().filter(|_| summary.failed.is_empty());
    let refusal = refusal.map(|id| format!("refuses every exchange with `{}`", known_id(id)));
    let users = summary.refused_users.get(&region.region).filter(|_| region.serves);
    let users = users.map(|users| format!("refuses users with `{}`", known_id(&users.error_id)));
    let behind = behind.map(|number| format!("has revision {number}"));
    let parts: Vec<String> = failed.chain(refusal).chain(users).chain(behind).collect();
    (!parts.is_empty()).then(|| parts.join("; "))
}

/// Describes the losses through which the ledger keeps its quorum. That says nothing about the users of a
/// lost region: see [`Outlook`].
#[must_use]
pub fn quorum(status: &ClusterStatus, names: &MachineNames) -> String {
    match status.stage() {
        Some(Stage::OneMachine) => {
            return "one machine: keep a backup of its database and its keys".to_owned();
        }
        Some(Stage::OneVoter(_) | Stage::TwoRegions(_))
            if status.voter_check != VoterCheck::Done =>
        {
            return format!(
                "the ledger keeps its quorum without a machine that has no vote: {}",
                claim(false, status)
            );
        }
        Some(Stage::OneVoter(node)) => {
            let machine = names.label(&node.to_string());
            return format!(
                "{machine} decides: its loss stops revocations, and any other machine may be lost. \
                 With three machines, any one may be lost"
            );
        }
        Some(Stage::TwoVoters) => {
            return "two voting machines: the loss of either stops revocations".to_owned();
        }
        Some(Stage::OneRegion) => {
            let survives = status.survives_machine();
            return format!(
                "the ledger keeps its quorum without any one machine: {}",
                claim(survives, status)
            );
        }
        Some(Stage::TwoRegions(region)) => {
            let region = printable(region);
            let machines = if status.survives_machine() {
                format!(", or any one machine of {region}")
            } else {
                String::new()
            };
            return format!(
                "{region} decides: the ledger keeps its quorum only without the other region{machines}"
            );
        }
        Some(Stage::Regions) | None => {}
    }
    format!(
        "the ledger keeps its quorum without any one region: {}",
        claim(status.survives_region(), status)
    )
}

/// Returns the answer to whether the ledger keeps its quorum through a loss.
const fn claim(survives: bool, status: &ClusterStatus) -> &'static str {
    match (survives, status.leader, status.voter_check) {
        (true, ..) => "yes",
        (false, Some(_), VoterCheck::NotDone) => "not checked",
        (false, Some(_), VoterCheck::Changing) => "not checked, because the voters change",
        (false, None, _) | (false, Some(_), VoterCheck::Done) => "NO",
    }
}

/// Names what a proposal about a border or a stand-in with `region` is for.
fn name_proposal(region: &RegionId, proposal: Option<&Proposal>) -> String {
    match proposal.filter(|found| found.incoming.is_none() && found.outgoing.is_none()) {
        Some(Proposal { stand_ins, .. }) if !stand_ins.is_empty() => {
            let names = Vec::from_iter(stand_ins.keys().map(RegionId::as_str)).join(", ");
            format!("the stand-in {names} of {region} as a term of the border to {region}")
        }
        Some(Proposal { keeping: Some(_), .. }) => format!(
            "a proposal of wider terms for the records that {region} has of this region's users"
        ),
        Some(_) | None => format!("a border or a stand-in with {region}"),
    }
}

/// Says that the sender of a border has not approved this region's stand-ins, with the next step.
fn describe_awaited_stand_ins(open: &OpenAgreement) -> String {
    let sender = &open.region;
    let names = Vec::from_iter(open.awaited_stand_ins.iter().map(RegionId::as_str)).join(", ");
    if open.awaited == Some(Awaited::Rejected) {
        return format!(
            "{sender} has rejected the stand-in {names} for its border to here: remove either the stand-in \
             or the `[[inbound_border]]` of {sender}, and run `exequatur apply`"
        );
    }
    format!(
        "the stand-in {names} waits for {sender}, whose border to here would reach it in a failover: run \
         `exequatur approve` there"
    )
}

/// Writes who has to do what, in a line each.
pub fn write_open(open: &OpenAgreement, out: &mut dyn Write) -> io::Result<()> {
    let OpenAgreement { region, subject, awaited, waits_for, fault, .. } = open;
    let approve = format!("exequatur approve {}", word(region.as_str()));
    let what = match subject {
        Subject::Border => name_proposal(region, open.unapproved()),
        Subject::Document => format!("a change of {region} in the federation document"),
        Subject::Invite => {
            return writeln!(
                out,
                "{region} is invited to return with a new identity key, and has not answered yet"
            );
        }
        Subject::Request => {
            return writeln!(
                out,
                "{region} asks to join: run `{approve} --fingerprint FINGERPRINT`"
            );
        }
    };
    let is_invalid = *subject == Subject::Document
        && open.unapproved().is_some_and(|proposal| !proposal.is_rejected);
    if let Some(fault) = fault.as_ref().filter(|_| is_invalid) {
        return writeln!(
            out,
            "{what} cannot be approved until the file of {region} changes: {fault}"
        );
    }
    let fault = fault.as_ref().map(|fault| format!(" ({fault})")).unwrap_or_default();
    let waits_here = open.unapproved().is_some_and(|proposal| !proposal.is_rejected);
    let waits_elsewhere = open.unapproved().is_none() && *awaited == Some(Awaited::Approval);
    if !open.ends_service_of.is_empty() && (waits_here || waits_elsewhere) {
        let join = |regions: Vec<&str>| regions.join(", ");
        let homes = join(open.ends_service_of.iter().map(RegionId::as_str).collect());
        let who = if waits_here {
            "this region".to_owned()
        } else {
            join(waits_for.iter().map(RegionId::as_str).collect())
        };
        return writeln!(
            out,
            "{what} waits for {who}, but ends the stand-in that serves the users of {homes}: do not \
             approve it while they need tokens from there{fault}"
        );
    }
    match open.unapproved() {
        Some(Proposal { is_rejected: true, .. }) => {
            writeln!(out, "this region has rejected {what}")?;
        }
        Some(Proposal { breach: Some(_), .. }) => writeln!(
            out,
            "{what} would break a guarantee of this region: run `{approve} --reject`{fault}"
        )?,
        Some(_) => {
            writeln!(out, "{what} waits for this region: run `{approve}`{fault}")?;
        }
        None => {}
    }
    if !open.awaited_stand_ins.is_empty() {
        return writeln!(out, "{}{fault}", describe_awaited_stand_ins(open));
    }
    let others = waits_for.iter().map(RegionId::as_str).collect::<Vec<_>>().join(", ");
    let what = if open.awaits_only_keeping {
        "a proposal of wider terms for this region's records of that region's users"
    } else if *subject == Subject::Border {
        "a border or a stand-in"
    } else {
        &what
    };
    match awaited {
        Some(Awaited::Approval) if *subject == Subject::Document => {
            writeln!(out, "{what} waits for {others}: run `{approve}` there{fault}")?;
            open.describe_absent().try_for_each(|line| writeln!(out, "{line}"))
        }
        Some(Awaited::Renewal) => writeln!(
            out,
            "the agreements with {region} are renewed here, and hold once a node of {region} has answered"
        ),
        Some(Awaited::Approval) => {
            writeln!(out, "{what} waits for {others}: run `exequatur approve` there{fault}")
        }
        Some(Awaited::Rejected) => writeln!(out, "{others} has rejected {what}"),
        Some(Awaited::Delivery) if others.is_empty() => {
            writeln!(out, "{what} is not in force yet{fault}")
        }
        Some(Awaited::Delivery) => {
            writeln!(out, "approvals, keys or a copy are not confirmed with {others}{fault}")
        }
        None => Ok(()),
    }
}

/// Returns `leader`, `voter` or `learner`.
#[must_use]
pub fn role(leader: Option<NodeId>, node: &NodeStatus) -> &'static str {
    match (node.voter, leader == Some(node.node)) {
        (_, true) => "leader",
        (true, false) => "voter",
        (false, false) => "learner",
    }
}

/// Formats milliseconds as seconds with one decimal.
#[must_use]
pub fn format_seconds(milliseconds: u64) -> String {
    format!("{}.{} s", milliseconds / 1_000, milliseconds % 1_000 / 100)
}

/// Replaces control characters, so that another node's text cannot control the terminal.
#[must_use]
pub fn printable(text: &str) -> String {
    text.chars().map(|c| if c.is_control() { '\u{fffd}' } else { c }).collect()
}

/// Returns a time in the largest unit that has at least two whole ones: `90 s`, `3 days`.
#[must_use]
pub fn format_duration(seconds: u64) -> String {
    let mut units = [(86_400, "days"), (3_600, "h"), (60, "min")].into_iter();
    let (size, unit) = units.find(|(size, _)| seconds >= 2 * size).unwrap_or((1, "s"));
    format!("{} {unit}", seconds / size)
}
