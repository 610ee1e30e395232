//! Tests that the flows of a region are all that leaves it, and that its guarantees hold.
//!
//! A case [draws](draw) a federation, writes and compiles its [files], and changes it twice. After each step,
//! it [observes](observe) what every other party gets from real decisions about [users] with planted values,
//! and [judges](judge) that:
//!
//! 1. An open flow accounts for every observation.
//! 2. No guarantee is broken: neither a present one, nor one that the first file had.
//! 3. A request shows each claim that the flows let a rule send across a border.
//!
//! A failure names its seed. To repeat it alone, call [`run_case`] with that seed.

mod dice;
mod draw;
mod earlier_tokens;
mod files;
mod judge;
mod model;
mod mutants;
mod observe;
mod users;

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
};

use exequatur_policy::{
    flows::{Flow, FlowPath},
    guarantee::{new_breaches, weakenings},
};
use proptest::{prelude::*, test_runner::TestRunner};

use self::{
    dice::Dice,
    files::Stage,
    judge::{Promises, unlisted, unshown},
    model::Federation,
    observe::{Observer, Way},
};

/// What a case can meet. A run in which one of these is rare would pass without showing much.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    AcceptedEditUnderGuarantee,
    ClosedExit,
    DocumentChange,
    Exception,
    Path(FlowPath),
    RefusedEdit,
    Way(Way),
}

impl Event {
    fn all() -> Vec<Self> {
        let mut all = vec![
            Self::AcceptedEditUnderGuarantee,
            Self::ClosedExit,
            Self::DocumentChange,
            Self::Exception,
            Self::RefusedEdit,
        ];
        all.extend(FlowPath::ALL.map(Self::Path));
        all.extend([Way::Call, Way::CallWithEarlierToken, Way::Direct].map(Self::Way));
        all
    }
}

/// Checks the three properties for one stage, and returns what it has met.
fn check(
    observer: &Observer,
    stage: &Stage,
    earlier: Option<&Stage>,
    first: &Promises,
) -> Vec<Event> {
    let Stage { federation, compiled } = stage;
    let observed = observer.observe(stage, earlier);
    let flows: Vec<&Flow> = compiled.open_flows().collect();
    let situation = || {
        let before = earlier.map_or_else(String::new, |earlier| earlier.federation.home.file());
        let file = federation.home.file();
        format!("{:?}\n\nthe file:\n{file}\n\nbefore the edit:\n{before}", federation.regions)
    };
    let missed = unlisted(federation, &flows, &observed);
    assert!(missed.is_empty(), "no flow lists {missed:#?}\n{}", situation());
    let mut events = Vec::new();
    for promises in [first, &Promises::new(federation)] {
        let verdict = promises.judge(federation, &observed);
        let forbidden = verdict.forbidden;
        assert!(forbidden.is_empty(), "a guarantee forbids {forbidden:#?}\n{}", situation());
        events.extend(verdict.has_exception.then_some(Event::Exception));
    }
    let idle = unshown(federation, &flows, &observed);
    assert!(idle.is_empty(), "no request shows {idle:#?}\n{}", situation());
    events.extend((!compiled.breaches.is_empty()).then_some(Event::ClosedExit));
    events.extend(observed.all.iter().map(|seen| Event::Path(seen.path)));
    events.extend(observed.ways.iter().copied().map(Event::Way));
    events
}

fn run_case(observer: &Observer, seed: u64) -> BTreeSet<Event> {
    let dice = &mut Dice(seed);
    let mut stage = Stage::new(Federation::draw(dice));
    // No change has the consent of the role `privacy`, so these hold to the end.
    let first = Promises::new(&stage.federation);
    let mut events = BTreeSet::from_iter(check(observer, &stage, None, &first));
    for _ in 0..2 {
        let mut changed = stage.federation.clone();
        if dice.chance(25) {
            changed.change_document(dice);
            stage = Stage::new(changed);
            events.insert(Event::DocumentChange);
            events.extend(check(observer, &stage, None, &first));
            continue;
        }
        for _ in 0..=dice.below(2) {
            changed.edit(dice);
        }
        let next = Stage::new(changed);
        if !new_breaches(&stage.compiled, &next.compiled).is_empty()
            || !weakenings(&stage.compiled, &next.compiled).is_empty()
        {
            events.insert(Event::RefusedEdit);
            continue;
        }
        if !stage.compiled.guarantees.is_empty() {
            events.insert(Event::AcceptedEditUnderGuarantee);
        }
        events.extend(check(observer, &next, Some(&stage), &first));
        stage = next;
    }
    events
}

/// Runs so many cases. Runs with another `shard` draw other ones.
fn run(cases: u32, shard: u64) {
    let observer = Observer::new();
    let counts = RefCell::new(BTreeMap::<Event, u32>::new());
    let config = ProptestConfig { cases, failure_persistence: None, ..ProptestConfig::default() };
    // A smaller seed gives no simpler case.
    let seeds = any::<u64>().prop_map(move |seed| seed ^ shard).no_shrink();
    let result = TestRunner::new(config).run(&seeds, |seed| {
        for event in run_case(&observer, seed) {
            *counts.borrow_mut().entry(event).or_default() += 1;
        }
        Ok(())
    });
    result.unwrap_or_else(|failure| panic!("{failure}"));
    let counts = counts.into_inner();
    for event in Event::all() {
        let count = counts.get(&event).copied().unwrap_or_default();
        assert!(
            count >= cases / 100,
            "only {count} of {cases} cases have met {event:?}: {counts:#?}"
        );
    }
}

#[test]
fn only_what_the_flows_list_leaves_and_no_guarantee_breaks() {
    run(200, 0);
}

/// 10,000 federations, in four tests.
mod long {
    use super::run;

    #[test]
    #[ignore = "slow: make test-long"]
    fn guarantees_hold_in_the_first_2500_federations() {
        run(2_500, 1);
    }

    #[test]
    #[ignore = "slow: make test-long"]
    fn guarantees_hold_in_the_second_2500_federations() {
        run(2_500, 2);
    }

    #[test]
    #[ignore = "slow: make test-long"]
    fn guarantees_hold_in_the_third_2500_federations() {
        run(2_500, 3);
    }

    #[test]
    #[ignore = "slow: make test-long"]
    fn guarantees_hold_in_the_fourth_2500_federations() {
        run(2_500, 4);
    }
}
