//! The loss of the home region, as the users of the API see it, and its repair.

use std::{ops::Range, time::Duration};

use exequatur_core::time::UnixTime;
use exequatur_lab::LabError;
use tokio::{task::block_in_place, time::sleep};

use super::{ApiStage, HOME, MACHINES, calls::Side};

/// Maximum time from the fault until the API answers again.
pub(super) const ANSWERS_WITHIN: Duration = Duration::from_secs(25);
/// The API answers again only if every call succeeds for this time.
pub(super) const LASTING: Duration = Duration::from_secs(10);
/// A run ends after this time, and counts with it, if the API does not answer again.
pub(super) const GIVEN_UP_AFTER: Duration = Duration::from_secs(90);
/// Interval between two looks at the calls. The measured time does not depend on it.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// The way in which the home region is lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Way {
    Machines,
    Database,
}

/// One loss of the home region.
pub(super) struct Loss {
    /// The time just before the fault.
    pub(super) fault: Duration,
    /// The time until the API answered again, or `None` if it did not.
    pub(super) outage: Option<Duration>,
    /// True if a call failed.
    pub(super) had_effect: bool,
    /// True if the API accepted a token of the stand-in.
    pub(super) has_moved: bool,
    /// From the fault until the end of the observation, by the clock of the audit logs.
    pub(super) period: Range<UnixTime>,
}

impl ApiStage {
    /// Loses the home region, and watches the API until it answers again.
    pub(super) async fn lose_home(&mut self, way: Way, title: &str) -> Result<Loss, LabError> {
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
        let outage = self.watch(fault, || self.users.calls().answered_again(fault, LASTING)).await;
        let watched = fault..self.now();
        let failures = self.users.calls().failures(&watched);
        let has_moved = self.users.calls().was_served_by(Side::StandIn, &watched);
        let result = match outage {
            Some(took) => format!("the API answers again after {:.1} s", took.as_secs_f64()),
            None => format!("the API does not answer again: {failures:?}"),
        };
        self.observed.end_with(outage.map_or(watched.end, |took| fault + took), &result);
        let period = from..self.wall_time();
        Ok(Loss { fault, outage, had_effect: !failures.is_empty(), has_moved, period })
    }

    /// Looks at calls until they show the length of an outage. Returns `None` if it does not end.
    pub(super) async fn watch(
        &self,
        fault: Duration,
        look: impl Fn() -> Option<Duration>,
    ) -> Option<Duration> {
        loop {
            let outage = look();
            if outage.is_some() || self.now() - fault >= GIVEN_UP_AFTER + LASTING {
                return outage;
            }
            sleep(LOOK_EVERY).await;
        }
    }

    /// Undoes the fault. The home region stays evacuated.
    pub(super) async fn repair_home(&mut self, way: Way) -> Result<(), LabError> {
        if way == Way::Database {
            block_in_place(|| self.servers.restart())?;
        }
        self.restart_home().await
    }
}
