//! When a node takes part in the evacuation of region 1, whose stand-in is region 2, and in its return.

use std::{collections::BTreeSet, time::Duration};

use exequatur_core::time::Ttl;
use exequatur_ledger::{
    AnnounceConfig, Bearer, Command, ConfigScope, Contacts, FailoverFacts, FailoverRules, Ledger,
    LossCause, Objection, Outage, Outcome, PENDING_WAIT, RegionState, RequestPart,
    RequestRegionState, Round, SetRegionState, Tick,
};

use super::{
    regions::set,
    world::{World, at, node, policy, refused, region},
};

const AFTER: Ttl = Ttl::from_seconds(15);
const MINUTE: Ttl = Ttl::from_seconds(60);
const OPERATOR: RequestPart = RequestPart::Operator(MINUTE);
const AUTOMATIC: RequestPart = RequestPart::Automatic(MINUTE);
const CONFIRMATION: RequestPart = RequestPart::Confirmation;

/// The answers of a region's machines in one round.
type Answers = &'static [Option<Outage>];
const SERVES: Answers = &[None];
const SILENT: Answers = &[];
const NO_DATABASE: Answers = &[Some(Outage::Database)];

fn evacuation() -> SetRegionState {
    SetRegionState { region: region(1), state: RegionState::Evacuated, stand_in: Some(region(2)) }
}

fn back() -> SetRegionState {
    SetRegionState { region: region(1), state: RegionState::Active, stand_in: None }
}

fn part(world: &mut World, number: u16, change: SetRegionState, part: RequestPart) -> Outcome {
    world.propose(number, Command::RequestRegionState(RequestRegionState { change, part }))
}

/// Returns regions, of which the first has turned on automatic failover.
fn automatic(regions: u16) -> World {
    let mut world = World::new(regions, 1);
    let scope = ConfigScope::Failover(FailoverRules { minimum_revision: 1, after: Some(AFTER) });
    let announcement = Command::AnnounceConfig(AnnounceConfig { policy: policy(1), scope });
    assert_eq!(world.propose(1, announcement), Outcome::Applied);
    world
}

/// The node of a region, which asks all regions once a second.
struct Node {
    number: u16,
    contacts: Contacts,
    boottime: Duration,
    /// The `after` that the stand-in has approved, while it is ready.
    approved: Option<Ttl>,
    has_command: bool,
    can_issue: bool,
    is_heard_by_others: bool,
}

impl Node {
    fn new(number: u16) -> Self {
        Self {
            number,
            contacts: Contacts::default(),
            boottime: Duration::from_secs(1_000),
            approved: Some(AFTER),
            has_command: false,
            can_issue: true,
            is_heard_by_others: false,
        }
    }

    /// Gets these answers of the regions 1, 2 and so on, in rounds that take a second each.
    fn hears(&mut self, world: &World, seconds: u32, answers: &[Answers]) -> &mut Self {
        for _ in 0..seconds {
            let asked_at = self.boottime;
            self.boottime += Duration::from_secs(1);
            for (number, answers) in (1..).zip(answers) {
                let round = Round { asked_at, ended_at: self.boottime, answers: answers.to_vec() };
                self.contacts.record(&world.ledger, region(number), &round);
            }
        }
        self
    }

    fn misses_home(&mut self, world: &World, seconds: u32) -> &mut Self {
        self.hears(world, seconds, &[SILENT, SERVES, SERVES])
    }

    fn steps(&self, world: &World) -> Vec<RequestPart> {
        let home_if = |holds: bool| holds.then(|| region(1)).into_iter().collect::<BTreeSet<_>>();
        let ready = self.approved.map(|after| ((region(1), region(2)), after));
        let steps = world.ledger.failover_steps(&FailoverFacts {
            own: Bearer { region: region(self.number), node: node(self.number, 0) },
            now: at(world.now),
            boottime: self.boottime,
            contacts: &self.contacts,
            heard_by_others: home_if(self.is_heard_by_others),
            ready_stand_ins: ready.into_iter().collect(),
            commands: home_if(self.has_command),
            can_issue: self.can_issue,
        });
        steps.iter().map(|step| step.part).collect()
    }
}

#[test]
fn two_regions_that_miss_a_region_for_its_time_evacuate_it() {
    let world = &mut automatic(3);
    let [mut second, mut third] = [2, 3].map(Node::new);
    second.hears(world, 30, &[SERVES; 3]);
    assert_eq!(second.misses_home(world, 14).steps(world), []);
    assert_eq!(second.misses_home(world, 1).steps(world), [AUTOMATIC]);
    assert_eq!(part(world, 2, evacuation(), AUTOMATIC), Outcome::Pending);
    assert_eq!(second.steps(world), [], "it has asked, and cannot confirm itself");
    assert_eq!(part(world, 2, evacuation(), CONFIRMATION), refused(Objection::Expired));

    third.hears(world, 30, &[SERVES; 3]);
    assert_eq!(third.misses_home(world, 14).steps(world), [], "it judges by itself");
    assert_eq!(third.misses_home(world, 1).steps(world), [CONFIRMATION]);
    assert_eq!(part(world, 3, evacuation(), CONFIRMATION), Outcome::Applied);
    assert_eq!(world.ledger.serving_stand_in(region(1)), Some(region(2)));
    assert_eq!(world.ledger.requests(region(1)), []);
    assert_eq!(third.misses_home(world, 60).steps(world), []);

    for _ in 0..3 * 60 {
        world.now += 60;
        for number in [2, 3] {
            world.propose(number, Command::Tick(Tick {}));
        }
    }
    assert!(world.ledger.is_evacuated_automatically(region(1)), "the mark does not expire");
    let (_, restored) = Ledger::restore(&world.snapshot(), world.ledger.genesis()).unwrap();
    assert_eq!(restored, world.ledger);
}

#[test]
fn a_region_counts_as_lost_only_while_no_machine_can_issue() {
    let world = &automatic(3);
    let cases: [(Answers, Option<LossCause>); 5] = [
        (SILENT, Some(LossCause::Silent)),
        (NO_DATABASE, Some(LossCause::Database)),
        (&[Some(Outage::KeyStore); 2], Some(LossCause::KeyStore)),
        (&[Some(Outage::KeyStore), Some(Outage::Database)], Some(LossCause::Database)),
        (&[Some(Outage::Database), None], None),
    ];
    for (answers, cause) in cases {
        let mut node = Node::new(3);
        node.hears(world, 20, &[answers, SERVES, SERVES]);
        assert_eq!(node.contacts.loss(region(1)).map(|loss| loss.cause), cause);
        assert_eq!(node.steps(world).len(), usize::from(cause.is_some()), "{answers:?}");
    }
    let mut node = Node::new(3);
    for _ in 0..5 {
        node.hears(world, 14, &[NO_DATABASE, SERVES, SERVES]);
        assert_eq!(node.steps(world), [], "short faults do not add up");
        node.hears(world, 1, &[SERVES; 3]);
    }
    node.hears(world, 10, &[NO_DATABASE, SERVES, SERVES]).misses_home(world, 6);
    assert_eq!(node.steps(world), [AUTOMATIC], "machines without a database may end");
    assert_eq!(node.contacts.silence(region(1)), Some(Duration::from_secs(6)));
}

#[test]
fn a_region_that_answers_is_not_lost_whatever_the_ledger_says() {
    let world = &mut World::new(3, 1);
    // The leader leaves out the reports of region 1.
    world.now += 120;
    for number in [2, 3] {
        world.propose(number, Command::Tick(Tick {}));
    }
    let request =
        Command::RequestRegionState(RequestRegionState { change: evacuation(), part: OPERATOR });
    assert_eq!(world.propose(3, request), Outcome::Pending);
    let mut node = Node::new(2);
    assert_eq!(node.hears(world, 120, &[SERVES; 3]).steps(world), []);
    assert_eq!(node.misses_home(world, 19).steps(world), []);
    assert_eq!(node.misses_home(world, 1).steps(world), [CONFIRMATION]);
    let confirmation = Command::RequestRegionState(RequestRegionState {
        change: evacuation(),
        part: CONFIRMATION,
    });
    assert_eq!(world.propose(2, confirmation), Outcome::Applied);
    assert!(!world.ledger.is_evacuated_automatically(region(1)), "an operator has asked");
}

#[test]
fn a_node_has_no_evidence_for_a_time_in_which_it_could_not_ask() {
    let world = &automatic(3);
    let mut paused = Node::new(2);
    paused.hears(world, 5, &[SERVES; 3]).misses_home(world, 15);
    assert_eq!(paused.steps(world), [AUTOMATIC]);
    paused.boottime += Duration::from_secs(30);
    assert_eq!(paused.steps(world), [], "its evidence is old");
    assert_eq!(paused.misses_home(world, 14).steps(world), []);
    assert_eq!(paused.misses_home(world, 2).steps(world), [AUTOMATIC]);

    let mut paused_in_a_round = Node::new(2);
    let asked_at = paused_in_a_round.hears(world, 5, &[SERVES; 3]).boottime;
    paused_in_a_round.boottime += Duration::from_secs(30);
    let round = Round { asked_at, ended_at: paused_in_a_round.boottime, answers: Vec::new() };
    paused_in_a_round.contacts.record(&world.ledger, region(1), &round);
    assert_eq!(paused_in_a_round.contacts.silence(region(1)), Some(Duration::ZERO));

    let mut cut_off = Node::new(2);
    assert_eq!(cut_off.hears(world, 60, &[SILENT, SERVES, SILENT]).steps(world), []);
    assert_eq!(cut_off.misses_home(world, 15).steps(world), [], "it hears region 3 first");
    assert_eq!(cut_off.misses_home(world, 1).steps(world), [AUTOMATIC]);
    cut_off.is_heard_by_others = true;
    assert_eq!(cut_off.steps(world), [], "only this machine misses the region");
}

#[test]
fn only_a_stand_in_that_is_ready_and_has_approved_it_takes_over() {
    let world = &mut automatic(3);
    let mut node = Node::new(3);
    node.hears(world, 60, &[NO_DATABASE, NO_DATABASE, SERVES]);
    node.hears(world, 15, &[NO_DATABASE, SERVES, SERVES]);
    assert_eq!(node.steps(world), [], "the stand-in has shared the fault");
    assert_eq!(node.hears(world, 1, &[NO_DATABASE, SERVES, SERVES]).steps(world), [AUTOMATIC]);
    node.approved = Some(MINUTE);
    assert_eq!(node.steps(world), [], "it has approved only a longer time");
    node.approved = None;
    part(world, 2, evacuation(), AUTOMATIC);
    assert_eq!(node.steps(world), [], "the word of the region that asks does not count");
    part(world, 2, evacuation(), OPERATOR);
    assert_eq!(node.steps(world), [CONFIRMATION], "an operator may choose it");

    let without = SetRegionState { stand_in: None, ..evacuation() };
    part(world, 2, without, OPERATOR);
    assert_eq!(node.steps(world), [], "without a stand-in it needs a second operator");
    assert_eq!(part(world, 3, without, OPERATOR), Outcome::Applied);
    node.approved = Some(AFTER);
    assert_eq!(node.misses_home(world, 60).steps(world), [], "operators have decided");
    assert_eq!(part(world, 3, evacuation(), AUTOMATIC), refused(Objection::WrongState));
}

#[test]
fn no_node_asks_without_the_setting_or_without_a_third_region() {
    let world = &mut World::new(3, 1);
    assert_eq!(Node::new(2).misses_home(world, 600).steps(world), []);
    assert_eq!(part(world, 2, evacuation(), AUTOMATIC), refused(Objection::NotAuthorised));

    let two = &mut automatic(2);
    assert_eq!(Node::new(2).hears(two, 600, &[SILENT, SERVES]).steps(two), []);
    assert_eq!(part(two, 2, evacuation(), AUTOMATIC), Outcome::Pending);
    assert_eq!(part(two, 2, evacuation(), CONFIRMATION), refused(Objection::Expired));
    assert_eq!(part(two, 2, evacuation(), OPERATOR), Outcome::Applied, "an operator decides alone");
}

#[test]
fn a_request_ends_with_its_command_or_its_time() {
    let world = &mut World::new(4, 1);
    let withdrawal = RequestPart::Withdrawal(node(2, 0));
    let mut asking = Node { has_command: true, ..Node::new(2) };
    assert_eq!(part(world, 2, evacuation(), OPERATOR), Outcome::Pending);
    assert_eq!(asking.steps(world), []);
    asking.has_command = false;
    assert_eq!(asking.steps(world), [withdrawal]);
    assert_eq!(part(world, 1, evacuation(), withdrawal), Outcome::Duplicate, "it is another's");
    assert_eq!(part(world, 2, evacuation(), withdrawal), Outcome::Applied);
    for number in [3, 4] {
        assert_eq!(part(world, number, evacuation(), CONFIRMATION), refused(Objection::Expired));
    }

    // The node that has asked is lost, and withdraws nothing.
    part(world, 2, evacuation(), OPERATOR);
    world.now += 61;
    for number in [3, 4] {
        world.propose(number, Command::Tick(Tick {}));
    }
    assert_eq!(Node::new(3).hears(world, 60, &[SILENT, SILENT, SERVES, SERVES]).steps(world), []);
    let at_once = RequestPart::Operator(Ttl::from_seconds(0));
    assert_eq!(part(world, 3, evacuation(), at_once), Outcome::Pending);
    assert_eq!(part(world, 4, evacuation(), at_once), Outcome::Pending, "the last has not waited");

    let too_long = RequestPart::Operator(Ttl::from_seconds(PENDING_WAIT.seconds() + 1));
    assert_eq!(part(world, 3, evacuation(), too_long), refused(Objection::Invalid));
    part(world, 3, evacuation(), OPERATOR);
    assert_eq!(part(world, 4, evacuation(), at_once), Outcome::Applied, "two operators meet");
}

#[test]
fn a_node_withdraws_its_request_when_the_region_answers_again() {
    let world = &mut automatic(3);
    let mut asking = Node::new(2);
    asking.misses_home(world, 20);
    part(world, 2, evacuation(), AUTOMATIC);
    let withdrawal = RequestPart::Withdrawal(node(2, 0));
    assert_eq!(asking.hears(world, 1, &[SERVES; 3]).steps(world), [withdrawal]);

    part(world, 2, evacuation(), OPERATOR);
    part(world, 2, evacuation(), AUTOMATIC);
    let kinds: Vec<_> =
        world.ledger.requests(region(1)).iter().map(|request| request.is_automatic).collect();
    assert_eq!(kinds, [false], "a node does not replace an operator's request");
}

#[test]
fn a_region_returns_when_it_is_asked_and_can_issue_and_then_stays() {
    let world = &mut automatic(3);
    let mut other = Node::new(2);
    let mut home = Node { can_issue: false, ..Node::new(1) };
    part(world, 2, evacuation(), AUTOMATIC);
    assert_eq!(part(world, 3, evacuation(), AUTOMATIC), Outcome::Applied);
    other.misses_home(world, 60);
    assert_eq!(part(world, 1, back(), CONFIRMATION), refused(Objection::Expired));
    assert_eq!(part(world, 2, back(), AUTOMATIC), refused(Objection::NotAuthorised));

    part(world, 2, back(), OPERATOR);
    assert_eq!(part(world, 3, back(), OPERATOR), Outcome::Pending, "the region must agree");
    assert_eq!(home.steps(world), []);
    home.can_issue = true;
    assert_eq!(home.steps(world), [CONFIRMATION]);
    assert_eq!(part(world, 1, back(), CONFIRMATION), Outcome::Applied);
    assert!(!world.ledger.is_evacuated_automatically(region(1)));
    assert_eq!(other.steps(world), [], "the silence before the return does not count");
    assert_eq!(other.misses_home(world, 15).steps(world), []);
    assert_eq!(other.misses_home(world, 1).steps(world), [AUTOMATIC]);

    assert_eq!(world.propose(1, set(1, RegionState::Evacuated, None)), Outcome::Applied);
    assert_eq!(home.steps(world), [], "the second request for the return has gone with the first");
    part(world, 3, back(), OPERATOR);
    assert_eq!(home.steps(world), [CONFIRMATION], "it needs no stand-in for that");
}
