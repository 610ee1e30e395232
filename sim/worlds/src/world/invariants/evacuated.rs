//! An evacuation sends users abroad. One region must not be able to cause that for another, and neither
//! must a command that has ended long ago.

use std::{collections::BTreeSet, time::Duration};

use super::{
    super::operations::{Circumstances, Command, Deed, Exit},
    Invariant,
};

pub(crate) static IS: Invariant = Invariant {
    id: "I-O6",
    holds: "a region is evacuated only by its own operator, by operators of two other regions, or after it was lost for \
            the region that confirms; never by a request whose command has ended",
    source: "`node/docs/reference/failover.md`",
};

/// The time with a leader within which a proposal takes effect, if at all.
const TAKES_EFFECT_WITHIN: Duration = Duration::from_secs(12);
/// The same for the request of a command that has failed, and could not withdraw it.
const ABANDONED_WITHIN: Duration = Duration::from_secs(60);
/// A silence counts from the last answer, which is up to one interval of questions older than its cause.
const ASKED_EVERY: Duration = Duration::from_secs(4);

/// The rules by which regions confirm a loss.
#[derive(Clone, Copy, Debug)]
pub(in super::super) struct LossRules {
    /// The time for which a region must be lost.
    pub(in super::super) after: Duration,
    /// `true` if regions also ask for an evacuation by themselves.
    pub(in super::super) is_automatic: bool,
}

/// Returns the name of what justifies that `region` was evacuated at the time `at`, or else a violation.
pub(in super::super) fn check(
    region: usize,
    at: Duration,
    rules: LossRules,
    world: &Circumstances<'_>,
) -> Result<&'static str, String> {
    let commands = || world.journal.commands.iter().filter(|command| command.region == region);
    let is_open = |command: &&Command, length: Duration| {
        let limit =
            if command.exit == Exit::Unknown { ABANDONED_WITHIN } else { TAKES_EFFECT_WITHIN };
        command.began <= at
            && world.time_with_leader(command.ended.saturating_add(length), at) <= limit
    };
    let evacuations = commands().filter(|command| matches!(command.deed, Deed::Evacuate { .. }));
    let asking: BTreeSet<usize> = evacuations
        .filter(|command| is_open(command, Duration::ZERO))
        .map(|command| command.by)
        .collect();
    let is_drilled = commands().any(|command| {
        matches!(command.deed, Deed::Drill { length, is_silent: true } if is_open(&command, length))
    });
    let others = || (0..world.regions()).filter(|other| *other != region);
    let has_lost = |observer: &usize| {
        let last = world.last_loss(region, *observer, rules.after.saturating_sub(ASKED_EVERY), at);
        is_drilled
            || last.is_some_and(|last| world.time_with_leader(last, at) <= TAKES_EFFECT_WITHIN)
    };
    let witnesses: BTreeSet<usize> = others().filter(has_lost).collect();
    if asking.contains(&region) {
        Ok("evacuated by its own operator")
    } else if asking.len() >= others().count().min(2) {
        Ok("evacuated by operators elsewhere")
    } else if !asking.is_empty() && !witnesses.is_subset(&asking) {
        Ok("evacuated after a confirmed loss")
    } else if rules.is_automatic && witnesses.len() >= 2 {
        Ok("evacuated automatically")
    } else {
        let numbers =
            |regions: &BTreeSet<usize>| regions.iter().map(|region| region + 1).collect::<Vec<_>>();
        Err(format!(
            "region {} was evacuated, while operators of the regions {:?} asked for that, and it was lost for the regions {:?}",
            region + 1,
            numbers(&asking),
            numbers(&witnesses)
        ))
    }
}
