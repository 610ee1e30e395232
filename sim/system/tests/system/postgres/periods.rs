//! No period is "complete" while one of its tokens is missing, also where a writer saves lost batches
//! again.

#[path = "../../../../../node/crates/evidence/tests/periods/history/mod.rs"]
mod history;

use exequatur_archive::{Obstacle, PeriodVerdict};
use exequatur_policy::config::OnLoss;

use self::history::{
    BEAT,
    audit::Choices,
    check, expect, machines, obstacles,
    region::{Region, Setup, Step},
    tokens, with_region,
};
use super::server_url;

#[test]
fn no_period_with_a_missing_token_is_complete_on_postgres() {
    check(Some(&server_url()), 6, 1);
}

/// The first machine saves its records again, so only the second one knows of the restore.
#[test]
fn a_machine_that_is_removed_while_it_is_halted_leaves_no_whole_log() {
    let setup = Setup { on_loss: OnLoss::Halt, ..machines(2) };
    with_region(Some(&server_url()), setup, async |region: &mut Region| {
        region.run(&[Step::Pass(BEAT), Step::Backup, tokens(1, 5), Step::Crash(1)]).await;
        region.run(&[Step::Start(1), Step::Restore { is_live: true }, Step::Remove(1)]).await;
        region.heal().await;
        let report = expect(region, &Choices::default(), (PeriodVerdict::NotProven, 0, 5)).await;
        assert!(matches!(obstacles(&report), [Obstacle::Lost { .. }, ..]), "{report:?}");
    });
}

mod long {
    use super::{check, server_url};

    #[test]
    fn a_hundred_cases_on_postgres() {
        check(Some(&server_url()), 100, 6);
    }
}
