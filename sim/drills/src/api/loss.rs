//! The drill `region-loss`: the home region fails again and again, and no operator acts.

use std::{collections::BTreeSet, ops::Range, time::Duration};

use exequatur_core::time::UnixTime;
use exequatur_drill::{Control, Criterion};
use exequatur_lab::LabError;
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use tokio::{task::block_in_place, time::sleep};

use super::{ApiStage, AuditEvent, HOME, MACHINES, OTHER, THIRD, calls::Side};

/// Maximum time from the fault until the API answers again.
pub(super) const ANSWERS_WITHIN: Duration = Duration::from_secs(25);
/// The API answers again only if every call succeeds for this time.
const LASTING: Duration = Duration::from_secs(10);
/// A run ends after this time, and counts with it, if the API does not answer again.
const GIVEN_UP_AFTER: Duration = Duration::from_secs(90);
/// Interval between two looks at the calls. The measured time does not depend on it.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// The longest random pause before a fault, in milliseconds. Regions question each other at fixed
/// intervals, and the fault must not always come at the same point of one.
const PHASE_MAX_MS: u64 = 5_000;
/// The regions that lead at the fault, in turn. The loss of the leader costs an election.
const LEADERS: [usize; 4] = [HOME, OTHER, HOME, THIRD];

/// The way in which the home region is lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Way {
    Machines,
    Database,
}

/// One loss of the home region.
pub(super) struct Run {
    way: Way,
    /// The time until the API answered again, or `None` if it did not.
    outage: Option<Duration>,
    /// True if a call failed.
    had_effect: bool,
    /// True if the API accepted a token of the stand-in.
    pub(super) has_moved: bool,
    /// From the fault until the end of the observation, by the clock of the audit logs.
    pub(super) period: Range<UnixTime>,
}

impl ApiStage {
    /// Loses the home region `count` times in each way.
    pub(super) async fn region_loss(&mut self, count: u16, seed: u64) -> Result<(), LabError> {
        let mut phases = SmallRng::seed_from_u64(seed);
        let mut runs = Vec::new();
        for (number, leader) in (1..=count).zip(LEADERS.into_iter().cycle()) {
            for way in [Way::Machines, Way::Database] {
                self.move_leader_to(leader).await?;
                self.wait_until_served_by(Side::Home).await?;
                sleep(Duration::from_millis(phases.random_range(0..PHASE_MAX_MS))).await;
                let run = self.lose_home(way, &format!("run {number}")).await?;
                self.observed.recovery.push(run.outage.unwrap_or(GIVEN_UP_AFTER));
                runs.push(run);
            }
        }
        self.judge_runs(&runs)
    }

    /// Loses the home region, and watches the API. Then repairs the region, and returns it to service.
    pub(super) async fn lose_home(&mut self, way: Way, title: &str) -> Result<Run, LabError> {
        let leader = self.lab.name(block_in_place(|| self.lab.leader(None))?);
        let home = self.lab.name(HOME);
        let what = match way {
            Way::Machines => format!("all machines of {home} are killed"),
            Way::Database => format!("the database of {home} stops"),
        };
        self.begins(format!("{title}: {what}, while {leader} leads"));
        let from = self.wall_time();
        let fault = self.now();
        match way {
            Way::Machines => MACHINES.into_iter().for_each(|machine| self.lab.kill(machine)),
            Way::Database => block_in_place(|| self.servers.stop())?,
        }
        let mut outage = None;
        while outage.is_none() && self.now() - fault < GIVEN_UP_AFTER + LASTING {
            sleep(LOOK_EVERY).await;
            outage = self.users.calls().answered_again(fault, LASTING);
        }
        let watched = fault..self.now();
        let failures = self.users.calls().failures(&watched);
        let has_moved = self.users.calls().was_served_by(Side::StandIn, &watched);
        let had_effect = !failures.is_empty();
        let run = Run { way, outage, had_effect, has_moved, period: from..self.wall_time() };
        let result = match outage {
            Some(took) => format!("the API answers again after {:.1} s", took.as_secs_f64()),
            None => format!("the API does not answer again: {failures:?}"),
        };
        self.observed.end_with(outage.map_or(watched.end, |took| fault + took), &result);

        if way == Way::Database {
            block_in_place(|| self.servers.restart())?;
        }
        self.restart_home().await?;
        self.return_home().await?;
        Ok(run)
    }

    fn judge_runs(&mut self, runs: &[Run]) -> Result<(), LabError> {
        let longest = |way: Way| {
            let own = runs.iter().filter(|run| run.way == way);
            own.map(|run| run.outage.unwrap_or(GIVEN_UP_AFTER)).max().unwrap_or(GIVEN_UP_AFTER)
        };
        let has_one_name = self.users.calls().names_of_returning_user() == 1;
        self.observed.criteria.extend([
            Criterion::at_most("after_loss_of_machines_s", longest(Way::Machines), ANSWERS_WITHIN),
            Criterion::at_most("after_loss_of_database_s", longest(Way::Database), ANSWERS_WITHIN),
            Criterion::holds("people_keep_their_names", has_one_name),
        ]);
        let stayed = runs.iter().filter(|run| run.outage.is_none() || !run.has_moved);
        self.require_none("runs_without_failover", stayed.count());

        let events = self.audit_events()?;
        let times = command_times(&events);
        let is_in_run = |at: &&UnixTime| runs.iter().any(|run| run.period.contains(*at));
        self.require_none("operator_commands", times.iter().filter(is_in_run).count());
        let returns_are_found = runs.iter().all(|run| times.iter().any(|at| *at >= run.period.end));
        self.observed.controls.extend([
            Control::new("calls fail after each fault", runs.iter().all(|run| run.had_effect)),
            Control::new("the audit logs show the commands between runs", returns_are_found),
        ]);
        Ok(())
    }
}

/// Returns the times of all commands of the drill's operator, who is known by the applies of the
/// set-up. Nodes record some of their own actions in the same form, under other names.
fn command_times(events: &[AuditEvent]) -> Vec<UnixTime> {
    let actions = events.iter().filter(|event| event.event == "operator_acting");
    let applies = actions.clone().filter(|event| event.action.as_deref() == Some("apply"));
    let operators: BTreeSet<_> = applies.map(|event| &event.operator).collect();
    actions.filter(|event| operators.contains(&event.operator)).map(|event| event.at).collect()
}
