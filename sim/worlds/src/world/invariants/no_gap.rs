//! No step of a recovery takes the stand-in from the users of the lost region.

use std::time::Duration;

use super::{
    super::operations::{Circumstances, Command, Deed, Exit, Round},
    Invariant,
};

pub(crate) static IS: Invariant = Invariant {
    id: "I-L2",
    holds: "a stand-in that serves goes on without a gap while its home region is recovered",
    source: "`node/docs/reference/backup.md`",
};

/// The time for which a fault, an election or a command can still be the cause of a gap.
const AFTERMATH: Duration = Duration::from_secs(15);

/// Returns the rounds from `since` on in which the users of `region` must get a token: the stand-in has served
/// in the two rounds before, and nothing but the recovery can have changed that.
pub(in super::super) fn binding_rounds(
    region: usize,
    since: Duration,
    world: &Circumstances<'_>,
) -> Vec<Round> {
    let rounds = world.journal.rounds.iter();
    let rounds: Vec<Round> =
        rounds.filter(|round| round.region == region && since <= round.asked).copied().collect();
    let binding = rounds.windows(3).filter_map(|rounds| {
        let [first, second, round] = rounds else { return None };
        (first.at_stand_in && second.at_stand_in && !is_excused(round, world)).then_some(*round)
    });
    binding.collect()
}

fn is_excused(round: &Round, world: &Circumstances<'_>) -> bool {
    let affects = |from: Duration, until: Duration| {
        from <= round.answered && round.asked <= until.saturating_add(AFTERMATH)
    };
    // An apply that has not confirmed may have announced a revision whose copy the stand-in lacks.
    let may_interrupt = |command: &&Command| {
        let is_open_apply = matches!(command.deed, Deed::Apply | Deed::Rollback)
            && !matches!(command.exit, Exit::Done | Exit::Refused);
        command.deed == Deed::RevokeKey
            || (command.region == round.region && (is_open_apply || command.deed == Deed::Return))
    };
    let mut faults = world.faults.iter().filter(|planned| !planned.fault.is_permanent());
    let mut commands = world.journal.commands.iter().filter(may_interrupt);
    faults.any(|planned| affects(planned.from, planned.until))
        || commands.any(|command| affects(command.began, command.ended))
        || world.journal.leaderless.iter().any(|at| affects(*at, *at))
}
