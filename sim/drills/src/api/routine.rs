//! The drill `routine`: the ordinary work and faults of a region must not evacuate it.

use std::time::Duration;

use exequatur_drill::{Control, Criterion};
use exequatur_lab::{LabError, built};
use tokio::{task::block_in_place, time::sleep};

use super::{
    AFTER, ApiStage, HOME, MACHINES, OTHER, Pace, THIRD, calls::Side, count_evacuation_records,
    loss::Way, wait_until_healthy,
};

/// Each of these periods has one apply: 100 in 30 minutes.
const APPLY_EVERY: Duration = Duration::from_secs(18);
/// The minimum number of applies: one of each kind.
const APPLIES_MIN: u32 = 4;
/// Each of these periods has all of [`ROUND`].
const ROUND_EVERY: Duration = Duration::from_secs(600);
/// The faults of a round. The database fails first: its failover soon after the crash of a machine
/// is a possible loss of records, which an operator would have to acknowledge.
const ROUND: [Step; 4] =
    [Step::DatabaseFailover, Step::RollingUpdate, Step::HomeLeaderLoss, Step::OtherLeaderLoss];
/// The time for which the machines reach no primary in a failover of the database.
const PROMOTION: Duration = Duration::from_secs(5);
/// The time for which a lost leader stays away. It exceeds [`AFTER`], so that a region which took
/// one silent machine for all would ask for an evacuation.
const LEADER_AWAY: Duration = AFTER.saturating_add(Duration::from_secs(5));

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Apply,
    DatabaseFailover,
    RollingUpdate,
    HomeLeaderLoss,
    OtherLeaderLoss,
}

/// Returns the steps of a drill of this length, each with the time at which it is due. A step waits
/// for the one before it, so a short drill takes longer than its length.
fn schedule(length: Duration) -> Vec<(Duration, Step)> {
    let times = |every: Duration| {
        u32::try_from(length.as_secs().div_ceil(every.as_secs())).unwrap_or(u32::MAX)
    };
    let applies = times(APPLY_EVERY).max(APPLIES_MIN);
    let faults: Vec<Step> = (0..times(ROUND_EVERY)).flat_map(|_| ROUND).collect();
    let between_faults = length.div_f64(faults.len() as f64);
    let faults = (0_u32..).map(|number| between_faults * number + between_faults / 2).zip(faults);
    let applies = (0..applies).map(|number| (length * number / applies, Step::Apply));
    let mut steps: Vec<_> = applies.chain(faults).collect();
    steps.sort_by_key(|(due, _)| *due);
    steps
}

impl ApiStage {
    pub(super) async fn routine(&mut self, pace: Pace) -> Result<(), LabError> {
        let length = pace.loss(120, 1_800);
        let from = self.now();
        let wall_from = self.wall_time();
        let mut others = [OTHER, THIRD].into_iter().cycle();
        let mut unconfirmed = 0;
        for (due, step) in schedule(length) {
            sleep((from + due).saturating_sub(self.now())).await;
            match step {
                Step::Apply => unconfirmed += usize::from(!self.apply_next_change()?.1),
                Step::DatabaseFailover => self.fail_over_database().await?,
                Step::RollingUpdate => self.update_machines().await?,
                Step::HomeLeaderLoss => self.lose_leader(HOME).await?,
                Step::OtherLeaderLoss => self.lose_leader(others.next().unwrap_or(OTHER)).await?,
            }
        }
        // An evacuation that the last step causes would come this much later.
        sleep((from + length).saturating_sub(self.now()).max(LEADER_AWAY)).await;
        let period = from..self.now();
        let wall_period = wall_from..self.wall_time();
        self.observed.begin(from, format!("{} applies", self.changes));
        let failures = self.users.calls().failures(&period);
        let failed: usize = failures.values().sum();
        let result = format!("{failed} calls fail in this time, by reason: {failures:?}");
        self.observed.end_with(period.end, &result);

        // Three witnesses, none of which can miss a short evacuation: the regions record it before
        // they act, it lasts until an operator ends it, and the users would follow it.
        let evacuations = count_evacuation_records(&self.audit_events()?, &wall_period);
        self.require_none("evacuation_records", evacuations);
        let is_in_service = self.is_home_in_service()?;
        let has_moved = self.users.calls().was_served_by(Side::StandIn, &period);
        self.observed.criteria.extend([
            Criterion::holds("in_service_at_the_end", is_in_service),
            Criterion::holds("users_stay_at_home", !has_moved),
        ]);
        self.require_none("applies_not_confirmed", unconfirmed);

        // Without this, a federation that never evacuates would pass, and so would a wrong count.
        let run = self.lose_home(Way::Machines, "control").await?;
        self.repair_home(Way::Machines).await?;
        self.return_home().await?;
        let is_counted = count_evacuation_records(&self.audit_events()?, &run.period) > 0;
        let name = "a real loss causes an evacuation, and the audit logs show it";
        self.observed.controls.push(Control::new(name, run.has_moved && is_counted));
        Ok(())
    }

    /// Returns whether the ledger has the home region in service, as the stand-in knows it.
    fn is_home_in_service(&self) -> Result<bool, LabError> {
        let status = block_in_place(|| self.lab.node(OTHER).status())?;
        let regions = status.get("regions").and_then(|regions| regions.as_array());
        let is_home = |region: &&serde_json::Value| {
            region.get("region").is_some_and(|name| name == self.lab.name(HOME))
        };
        let home = regions.into_iter().flatten().find(is_home);
        let serves = home.and_then(|home| home.get("serves")?.as_bool());
        Ok(serves.ok_or("`exequatur status` does not say whether the home region serves")?)
    }

    async fn fail_over_database(&mut self) -> Result<(), LabError> {
        block_in_place(|| self.servers.start_standby(Duration::ZERO))?;
        self.begins("the primary of the database crashes, and its standby takes over".to_owned());
        let from = self.now();
        block_in_place(|| self.servers.fail_over())?;
        sleep((from + PROMOTION).saturating_sub(self.now())).await;
        self.servers.move_name();
        self.ends();
        let period = from..self.now();
        wait_until_healthy(&self.lab, &MACHINES).await?;
        let had_effect = !self.users.calls().failures(&period).is_empty();
        self.observed.controls.push(Control::new("calls fail without the database", had_effect));
        Ok(())
    }

    /// Restarts every machine of the federation, one after the other, as `operate/update.md` says.
    async fn update_machines(&mut self) -> Result<(), LabError> {
        self.begins("all machines are updated, one after the other".to_owned());
        let newest = built::program("exequatur")?;
        for machine in MACHINES.into_iter().chain([OTHER, THIRD]) {
            self.lab.stop(machine).await?;
            self.lab.node_mut(machine).program.clone_from(&newest);
            self.lab.start(machine)?;
            self.lab.ready(machine).await?;
            wait_until_healthy(&self.lab, &[machine]).await?;
        }
        self.ends();
        Ok(())
    }

    async fn lose_leader(&mut self, region: usize) -> Result<(), LabError> {
        let leader = self.move_leader_to(region).await?;
        self.begins(format!("the leader, a machine of {}, is killed", self.lab.name(leader)));
        self.lab.kill(leader);
        sleep(LEADER_AWAY).await;
        let is_replaced = block_in_place(|| self.lab.leader(Some(leader))).is_ok();
        self.observed.controls.push(Control::new("another machine leads", is_replaced));
        self.lab.start(leader)?;
        self.lab.ready(leader).await?;
        self.ends();
        wait_until_healthy(&self.lab, &[leader, HOME]).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_schedule_has_every_fault_and_100_applies_in_30_minutes() {
        for (seconds, applies, rounds) in [(1_800, 100, 3), (120, 7, 1), (10, 4, 1)] {
            let length = Duration::from_secs(seconds);
            let steps = schedule(length);
            let count = |wanted: Step| steps.iter().filter(|(_, step)| *step == wanted).count();
            assert_eq!(count(Step::Apply), applies);
            assert_eq!(ROUND.map(count), [rounds; 4]);
            assert!(steps.iter().all(|(due, _)| *due < length));
        }
    }
}
