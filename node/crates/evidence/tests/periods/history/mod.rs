//! Draws histories of a region, and audits them. `sim/system` includes this folder for PostgreSQL.
//!
//! A case is the history of a region on a real database: tokens, cuts, outages, losses, deletions, and
//! machines that come and go. An exporter then chooses checkpoints and leaves out files, and the real
//! verifier judges the bundle. Each verdict is compared with the tokens that clients have got.
//!
//! The rule takes the clocks for right, so all machines share one. Time passes only when a case says so.
//! The real time that remains is the writer's pause after a fault of the database.

pub(crate) mod audit;
mod database;
mod ledger;
mod machine;
#[path = "../../../src/no_names.rs"]
mod no_names;
pub(crate) mod region;

use std::{cell::RefCell, ops::Range};

use exequatur_archive::{Obstacle, PeriodVerdict};
use exequatur_audit::{EventKind, HEARTBEAT_INTERVAL_MAX, ORDER_MARGIN};
use exequatur_core::time::Ttl;
use exequatur_policy::config::OnLoss;
use proptest::{
    collection::vec,
    option,
    prelude::{Just, Strategy, any},
    prop_oneof,
    sample::select,
    test_runner::{Config, RngSeed, TestRunner},
};

use self::{
    audit::{Choices, Omission, Pick, Report, Span, audit},
    region::{MARK_INTERVAL, Region, Setup, Step},
};

/// A time in which every node writes a heartbeat, in seconds.
pub(crate) const BEAT: u32 = HEARTBEAT_INTERVAL_MAX.seconds();
pub(crate) const MARGIN: u32 = ORDER_MARGIN.seconds();

#[derive(Clone, Debug)]
struct Case {
    setup: Setup,
    history: Vec<Event>,
    /// The audits after every fault has ended.
    last_audits: Vec<(Span, Choices)>,
    /// The period of an honest export at that time.
    honest: Span,
}

#[derive(Clone, Debug)]
enum Event {
    Steps(Vec<Step>),
    Audit(Span, Choices),
}

/// How often the cases have reached the situations that make the property worth something.
#[derive(Debug, Default)]
struct Tally {
    /// Drawn audits that have found a period with tokens complete.
    complete: u32,
    /// Audits that have excused missing tokens as deleted.
    partly_deleted: u32,
    /// Periods with a missing token that were judged in bundles with a verified log.
    with_missing_tokens: usize,
    /// Cases whose database has gone back.
    restored: u32,
}

impl Tally {
    fn note(&mut self, report: &Report, is_drawn: bool) {
        let verdict = report.completeness.verdict;
        self.complete +=
            u32::from(is_drawn && verdict == PeriodVerdict::Complete && report.proven > 0);
        self.partly_deleted +=
            u32::from(verdict == PeriodVerdict::PartlyDeleted && report.missing > 0);
        if !report.findings.logs.is_empty() {
            self.with_missing_tokens += report.probes;
        }
    }
}

fn pick() -> impl Strategy<Value = Pick> {
    prop_oneof![1 => Just(0_u16), 1 => Just(u16::MAX), 4 => any::<u16>()].prop_map(Pick)
}

/// Draws seconds, and often those at which the rule changes its answer.
fn around_margin() -> impl Strategy<Value = u32> {
    prop_oneof![select(vec![0, 1, MARGIN - 1, MARGIN, MARGIN + 1]), 0..3 * MARGIN]
}

fn span() -> impl Strategy<Value = Span> {
    (pick(), pick(), around_margin(), around_margin())
        .prop_map(|(one, other, before, after)| Span { tokens: [one, other], before, after })
}

fn choices() -> impl Strategy<Value = Choices> {
    let events = vec![EventKind::Heartbeat, EventKind::TokenAuthorized, EventKind::RecordsPruned];
    let omission = prop_oneof![
        pick().prop_map(Omission::Log),
        pick().prop_map(Omission::Tile),
        (pick(), select(events)).prop_map(|(log, event)| Omission::Records(log, event)),
    ];
    let checkpoints = option::weighted(0.5, vec(option::weighted(0.6, pick()), 5));
    let omissions = option::weighted(0.4, vec(omission, 1..3));
    (checkpoints, omissions, option::weighted(0.3, pick()), any::<bool>()).prop_map(
        |(checkpoints, omissions, stale_keys, needs_no_witness)| Choices {
            checkpoints: checkpoints.unwrap_or_default(),
            omissions: omissions.unwrap_or_default(),
            stale_keys,
            needs_no_witness,
        },
    )
}

fn machine() -> Range<usize> {
    0..6
}

fn traffic() -> impl Strategy<Value = Step> {
    // A tile has 256 records, and only full tiles are thinned or deleted.
    let count = prop_oneof![4 => 1..8_u32, 1 => 200..330_u32];
    let lag = prop_oneof![Just(0_u32), Just(MARGIN), 0..=MARGIN];
    let tokens = (machine(), count, lag).prop_map(|(machine, count, lag)| Step::Tokens {
        machine,
        count,
        lag,
    });
    let seconds = prop_oneof![3 => MARK_INTERVAL..70, 2 => BEAT..BEAT + 100, 1 => 1_000..8_000_u32];
    prop_oneof![tokens, seconds.prop_map(Step::Pass)].boxed()
}

fn fault() -> impl Strategy<Value = Step> {
    let of_machine = prop_oneof![
        2 => Just(Step::Join),
        3 => machine().prop_map(Step::Start),
        1 => machine().prop_map(Step::Stop),
        1 => machine().prop_map(Step::Crash),
        2 => machine().prop_map(Step::Remove),
    ];
    let of_ledger = prop_oneof![
        2 => machine().prop_map(Step::Cut),
        1 => Just(Step::CutRegion),
        3 => Just(Step::Reconnect),
        2 => any::<[bool; 2]>().prop_map(Step::Witnesses),
    ];
    let of_database = prop_oneof![(1..600_u32).prop_map(Step::Outage), Just(Step::AcceptLosses)];
    prop_oneof![5 => of_machine, 5 => of_ledger, 1 => of_database].boxed()
}

/// Draws single steps, and the sequences that single steps would seldom give.
fn event() -> impl Strategy<Value = Event> {
    let some = || vec(prop_oneof![3 => traffic(), 1 => fault()], 1..5);
    let removal = (machine(), some(), some()).prop_map(|(machine, before, after)| {
        let tokens = Step::Tokens { machine, count: 3, lag: MARGIN };
        let removed = vec![tokens, Step::Remove(machine)];
        [vec![Step::Cut(machine)], before, removed, after, vec![tokens]].concat()
    });
    let loss = (some(), any::<bool>(), machine()).prop_map(|(lost, is_live, machine)| {
        [vec![Step::Backup], lost, vec![Step::Restore { is_live }, Step::Start(machine)]].concat()
    });
    let deletion = (machine(), machine(), 30..400_u32).prop_map(|(writer, machine, keep)| {
        let tokens = Step::Tokens { machine: writer, count: 260, lag: 0 };
        vec![tokens, Step::Pass(30), Step::Pass(400), Step::Prune { machine, keep }]
    });
    let rewind =
        (machine(), 1..8_u32).prop_map(|(machine, count)| vec![Step::Rewind { machine, count }]);
    let steps = prop_oneof![
        20 => traffic().prop_map(|step| vec![step]),
        12 => fault().prop_map(|step| vec![step]),
        1 => removal,
        1 => loss,
        1 => rewind,
        1 => deletion,
    ];
    prop_oneof![
        12 => steps.prop_map(Event::Steps).boxed(),
        1 => (span(), choices()).prop_map(|(span, choices)| Event::Audit(span, choices)),
    ]
}

fn case() -> impl Strategy<Value = Case> {
    let on_loss = select(vec![OnLoss::Continue, OnLoss::Continue, OnLoss::Halt]);
    let setup = (1..=3_usize, select(vec![MARK_INTERVAL, 60, BEAT]), on_loss).prop_map(
        |(machines, seconds, on_loss)| Setup {
            machines,
            heartbeat: Ttl::from_seconds(seconds),
            on_loss,
        },
    );
    (setup, vec(event(), 6..20), vec((span(), choices()), 3), span()).prop_map(
        |(setup, history, last_audits, honest)| Case { setup, history, last_audits, honest },
    )
}

/// Runs a test on a new region. `server` is the URL of a PostgreSQL server, or `None` for SQLite.
pub(crate) fn with_region(server: Option<&str>, setup: Setup, test: impl AsyncFnOnce(&mut Region)) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    // A test that fails drops the connections outside of `block_on`.
    let _entered = runtime.enter();
    let mut region = runtime.block_on(Box::pin(Region::new(server, setup)));
    runtime.block_on(Box::pin(test(&mut region)));
    runtime.block_on(Box::pin(region.close()));
}

async fn play(region: &mut Region, case: &Case, tally: &RefCell<Tally>) {
    for event in &case.history {
        match event {
            Event::Steps(steps) => region.run(steps).await,
            Event::Audit(span, choices) => {
                let report = audit(region, &span.period(region), choices).await;
                tally.borrow_mut().note(&report, true);
            }
        }
    }
    region.heal().await;
    for (span, choices) in &case.last_audits {
        let report = audit(region, &span.period(region), choices).await;
        tally.borrow_mut().note(&report, true);
    }

    let period = case.honest.period(region);
    let report = audit(region, &period, &Choices::default()).await;
    let may_be_deleted = period.start < region.due_before;
    let worst = if may_be_deleted { PeriodVerdict::PartlyDeleted } else { PeriodVerdict::Complete };
    assert!(region.was_restored || report.completeness.verdict <= worst, "{report:?}");
    tally.borrow_mut().note(&report, false);
    tally.borrow_mut().restored += u32::from(region.was_restored);

    // No loss reaches into a later period.
    region.run(&[Step::Pass(3 * MARGIN)]).await;
    let start = region.now().minus(ORDER_MARGIN);
    region.run(&[0, 1, 2].map(|machine| Step::Tokens { machine, count: 2, lag: MARGIN })).await;
    let period = start..region.now().plus(Ttl::from_seconds(1));
    region.run(&[Step::Pass(BEAT)]).await;
    // A log that has lost its end keeps the checkpoint of the backup, which may have no cosignature.
    let report = audit(region, &period, &Choices::default()).await;
    assert_eq!(report.completeness.verdict, PeriodVerdict::Complete, "{report:?}");
}

/// Plays drawn cases. Each `series` has other ones.
pub(crate) fn check(server: Option<&str>, cases: u32, series: u64) {
    let mut config = Config::with_cases(cases);
    config.failure_persistence = None;
    config.max_shrink_iters = 100;
    if let RngSeed::Fixed(seed) = &mut config.rng_seed {
        *seed = seed.wrapping_add(series << 32);
    }
    let seed = config.rng_seed;
    let tally = RefCell::new(Tally::default());
    let outcome = TestRunner::new(config).run(&case(), |case| {
        with_region(server, case.setup, async |region: &mut Region| {
            Box::pin(play(region, &case, &tally)).await;
        });
        Ok(())
    });
    if let Err(failure) = outcome {
        panic!("with the seed {seed:?}: {failure}");
    }
    let tally = tally.into_inner();
    assert!(tally.complete >= cases / 3, "{tally:?}");
    assert!(tally.with_missing_tokens >= usize::try_from(cases).unwrap(), "{tally:?}");
    assert!(tally.partly_deleted >= cases / 50 && tally.restored >= cases / 10, "{tally:?}");
}

pub(crate) const fn machines(machines: usize) -> Setup {
    Setup { machines, heartbeat: HEARTBEAT_INTERVAL_MAX, on_loss: OnLoss::Continue }
}

pub(crate) const fn tokens(machine: usize, count: u32) -> Step {
    Step::Tokens { machine, count, lag: 0 }
}

/// Audits the period of all tokens, and checks the verdict and the numbers of proven and missing tokens.
pub(crate) async fn expect(
    region: &Region,
    choices: &Choices,
    expected: (PeriodVerdict, usize, usize),
) -> Report {
    let report = audit(region, &Span::ALL.period(region), choices).await;
    let found = (report.completeness.verdict, report.proven, report.missing);
    assert_eq!(found, expected, "{report:?}");
    assert!(!report.findings.logs.is_empty() && report.findings.refused.is_empty(), "{report:?}");
    report
}

pub(crate) fn obstacles(report: &Report) -> &[Obstacle] {
    &report.completeness.regions[0].obstacles
}
