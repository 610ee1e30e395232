//! No period is "complete" while one of its tokens is missing.
#![expect(
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a failed setup step should fail the test"
)]

mod history;

use exequatur_archive::{Obstacle, PeriodVerdict};
use exequatur_audit::ORDER_MARGIN;
use exequatur_core::time::{Ttl, UnixTime};
use exequatur_policy::config::OnLoss;

use self::history::{
    BEAT, MARGIN,
    audit::{Choices, Omission, Pick},
    check, expect, machines, obstacles,
    region::{MARK_INTERVAL, Region, Setup, Step},
    tokens, with_region,
};

/// In place of the URL of a server.
const SQLITE: Option<&str> = None;

/// Heals a region, and checks that an honest export then has all tokens.
async fn expect_complete(region: &mut Region, tokens: usize) {
    region.heal().await;
    expect(region, &Choices::default(), (PeriodVerdict::Complete, tokens, 0)).await;
}

#[test]
fn no_period_with_a_missing_token_is_complete() {
    check(SQLITE, 24, 0);
}

#[test]
fn a_region_that_serves_while_it_is_cut_off_proves_no_period() {
    with_region(SQLITE, machines(1), async |region: &mut Region| {
        region.run(&[Step::Pass(BEAT), Step::CutRegion, tokens(0, 30), Step::Pass(65)]).await;
        expect(region, &Choices::default(), (PeriodVerdict::NotProven, 0, 30)).await;
        expect_complete(region, 30).await;
    });
}

#[test]
fn keys_of_a_region_that_is_cut_off_do_not_make_an_old_checkpoint_complete() {
    with_region(SQLITE, machines(1), async |region: &mut Region| {
        region.run(&[Step::Pass(BEAT), tokens(0, 20), Step::Pass(BEAT)]).await;
        let stale = Choices { stale_keys: Some(Pick(0)), ..Choices::default() };
        expect(region, &stale, (PeriodVerdict::Complete, 20, 0)).await;
        let old = Choices { checkpoints: vec![Some(Pick(0))], ..stale };
        let report = expect(region, &old, (PeriodVerdict::NotProven, 0, 20)).await;
        let log = &report.findings.logs[0];
        assert_eq!(log.anchored, log.size, "the keys show no later record");
    });
}

#[test]
fn a_late_cosignature_does_not_make_an_old_checkpoint_complete() {
    with_region(SQLITE, machines(1), async |region: &mut Region| {
        region.run(&[Step::Witnesses([true, false]), Step::Pass(BEAT)]).await;
        region.run(&[Step::CutRegion, tokens(0, 40), Step::Pass(100)]).await;
        region.run(&[Step::Witnesses([true, true]), Step::Pass(MARK_INTERVAL)]).await;
        expect_complete(region, 40).await;
        let old = Choices { checkpoints: vec![Some(Pick(0))], ..Choices::default() };
        let report = expect(region, &old, (PeriodVerdict::NotProven, 0, 40)).await;
        let cosigned_at: Option<UnixTime> =
            report.findings.logs[0].cosigners.values().copied().max();
        assert!(
            cosigned_at > Some(report.completeness.period.end.plus(ORDER_MARGIN)),
            "{report:?}"
        );
    });
}

#[test]
fn the_heartbeat_of_one_machine_does_not_finish_the_log_of_another() {
    with_region(SQLITE, machines(2), async |region: &mut Region| {
        region.run(&[Step::Pass(BEAT), Step::Cut(1), tokens(1, 5), Step::Pass(BEAT)]).await;
        let report = expect(region, &Choices::default(), (PeriodVerdict::NotProven, 0, 5)).await;
        assert!(matches!(obstacles(&report), [Obstacle::Unfinished { .. }]), "{report:?}");
        expect_complete(region, 5).await;
    });
}

#[test]
fn a_token_that_is_overtaken_by_a_heartbeat_is_not_left_out() {
    let setup = Setup { heartbeat: Ttl::from_seconds(MARK_INTERVAL), ..machines(2) };
    with_region(SQLITE, setup, async |region: &mut Region| {
        // The last anchored record of the second machine is 18 seconds younger than its next one.
        let late = Step::Tokens { machine: 1, count: 1, lag: MARGIN };
        region.run(&[Step::Pass(60), Step::Cut(1), late, Step::Pass(60)]).await;
        expect(region, &Choices::default(), (PeriodVerdict::NotProven, 0, 1)).await;
    });
}

#[test]
fn a_removed_machine_that_still_serves_is_shut_out_before_its_log_ends() {
    with_region(SQLITE, machines(2), async |region: &mut Region| {
        region.run(&[Step::Pass(BEAT), Step::Cut(1), tokens(1, 5), Step::Remove(1)]).await;
        region
            .run(&[tokens(1, 5), Step::Pass(BEAT), Step::Pass(MARK_INTERVAL), tokens(1, 5)])
            .await;
        expect_complete(region, 10).await;
    });
}

#[test]
fn deleted_tokens_are_excused_and_those_that_the_exporter_leaves_out_are_not() {
    with_region(SQLITE, machines(1), async |region: &mut Region| {
        region.run(&[tokens(0, 255), Step::Pass(30), Step::Pass(400), tokens(0, 600)]).await;
        region.run(&[Step::Pass(30), Step::Prune { machine: 0, keep: 200 }]).await;
        region.heal().await;
        expect(region, &Choices::default(), (PeriodVerdict::PartlyDeleted, 600, 255)).await;
        // The log has four tiles, and the first one has no record left.
        let omissions = vec![Omission::Tile(Pick(u16::MAX / 2))];
        let choices = Choices { omissions, ..Choices::default() };
        let report = expect(region, &choices, (PeriodVerdict::NotProven, 344, 511)).await;
        assert!(matches!(obstacles(&report), [Obstacle::Gap { .. }]), "{report:?}");
    });
}

#[test]
fn a_database_that_goes_back_without_a_trace_proves_no_period_of_the_lost_tokens() {
    for on_loss in [OnLoss::Continue, OnLoss::Halt] {
        let setup = Setup { on_loss, ..machines(1) };
        with_region(SQLITE, setup, async |region: &mut Region| {
            let rewind = Step::Rewind { machine: 0, count: 5 };
            region.run(&[Step::Pass(BEAT), Step::CutRegion, rewind]).await;
            // A halted node records its starts, which are long after the tokens.
            for _ in 0..2 {
                region.run(&[Step::Pass(BEAT), Step::Crash(0), Step::Start(0)]).await;
            }
            region.heal().await;
            let expected = (PeriodVerdict::NotProven, 0, 5);
            let report = expect(region, &Choices::default(), expected).await;
            assert!(matches!(obstacles(&report), [Obstacle::Lost { .. }, ..]), "{report:?}");
        });
    }
}

/// A thousand cases on SQLite in four tests, so that they share the cores.
mod long {
    use super::{SQLITE, check};

    #[test]
    #[ignore = "slow: make test-long"]
    fn first_250_cases() {
        check(SQLITE, 250, 2);
    }

    #[test]
    #[ignore = "slow: make test-long"]
    fn second_250_cases() {
        check(SQLITE, 250, 3);
    }

    #[test]
    #[ignore = "slow: make test-long"]
    fn third_250_cases() {
        check(SQLITE, 250, 4);
    }

    #[test]
    #[ignore = "slow: make test-long"]
    fn fourth_250_cases() {
        check(SQLITE, 250, 5);
    }
}
