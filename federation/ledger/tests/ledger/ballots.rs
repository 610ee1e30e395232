//! Tests which survivor may found the next epoch: only one, after every other voter has yielded or
//! is lost.

use std::collections::{BTreeMap, BTreeSet};

use exequatur_core::fixed::{FixedBytes, List};
use exequatur_ledger::{
    EnvelopeError, IdentityKey, Ledger, LedgerId, LogId, Member, Membership,
    membership::{
        Ballot, BallotContent, BallotFault, BallotFile, LogEnd, Mandate, NodeId, RecoveryFacts,
        RecoveryRefusal, YieldedError,
    },
};

use super::world::{LEDGER, World, node, pair, region, sign};

/// The number of regions. Each has a voter and a node that does not vote.
const REGIONS: u16 = 5;

const fn last(term: u64, index: u64, leader: NodeId) -> LogId {
    LogId { term, leader, index }
}

const fn end(term: u64, index: u64) -> LogEnd {
    LogEnd { term, index }
}

fn voter(number: u16) -> NodeId {
    node(number, 0)
}

/// Returns the promise of node `place` of region `number` to yield to the voter of region 2.
fn ballot_content(number: u16, place: u16) -> BallotContent {
    BallotContent {
        cluster: LEDGER.cluster,
        epoch: LEDGER.epoch,
        node: node(number, place),
        last: last(9, 299, voter(5)),
        to: voter(2),
    }
}

fn signed(yielding: BallotContent, by: &str) -> Vec<u8> {
    Ballot { yielding, signature: sign(&pair(by), &yielding.signing_bytes()) }.seal()
}

/// Returns the ballot of a region's voter.
fn ballot(number: u16) -> Vec<u8> {
    signed(ballot_content(number, 0), &format!("node 0 of region {number}"))
}

fn membership() -> Membership {
    let voters: Vec<NodeId> = (1..=REGIONS).map(voter).collect();
    let member = |n| Member { region: region(n), key: FixedBytes([0; 32]) };
    Membership {
        configurations: List::new(vec![List::new(voters).unwrap()]).unwrap(),
        nodes: List::new((1..=REGIONS).map(|n| (voter(n), member(n))).collect()).unwrap(),
    }
}

/// The facts that a survivor knows. Tests change some of them.
struct Survivor {
    world: World,
    membership: Membership,
    here: NodeId,
    registered: BTreeMap<NodeId, IdentityKey>,
    reached: BTreeSet<NodeId>,
    given: Option<Ballot>,
}

impl Survivor {
    fn new(here: NodeId) -> Self {
        Self {
            world: World::new(REGIONS, 2),
            membership: membership(),
            here,
            registered: BTreeMap::new(),
            reached: BTreeSet::from([here]),
            given: None,
        }
    }

    fn facts(&self) -> RecoveryFacts<'_> {
        RecoveryFacts {
            here: self.here,
            id: LEDGER,
            ledger: &self.world.ledger,
            last: last(9, 300, voter(5)),
            membership: &self.membership,
            registered: &self.registered,
            reached: &self.reached,
            given: self.given.as_ref(),
        }
    }

    fn found(&self, ballots: &[Vec<u8>], lost: &[NodeId]) -> Result<Mandate, RecoveryRefusal> {
        let file = |frame: &Vec<u8>| BallotFile { name: "file".to_owned(), frame: frame.clone() };
        self.facts().may_found(&ballots.iter().map(file).collect::<Vec<_>>(), lost)
    }
}

fn refused(fault: BallotFault) -> RecoveryRefusal {
    RecoveryRefusal::Ballot { name: "file".to_owned(), fault }
}

#[test]
fn a_survivor_founds_once_every_other_voter_has_yielded_or_is_lost() {
    let survivor = Survivor::new(voter(2));
    let mandate = survivor.found(&[ballot(1), ballot(3)], &[voter(4), voter(5)]).unwrap();
    assert_eq!(mandate.ballots().keys().copied().collect::<Vec<_>>(), [voter(1), voter(3)]);
    assert_eq!(mandate.lost().iter().copied().collect::<Vec<_>>(), [voter(4), voter(5)]);
    // A sole survivor needs no ballots.
    survivor.found(&[], &[1, 3, 4, 5].map(voter)).unwrap();
}

#[test]
fn ballot_needs_right_voter_epoch_and_recipient() {
    let own = end(9, 300);
    let by = "node 0 of region 1";
    let with = |change: fn(&mut BallotContent)| {
        let mut changed = ballot_content(1, 0);
        change(&mut changed);
        signed(changed, by)
    };
    let mut damaged = ballot(1);
    damaged[20] ^= 1;
    let cut = ballot(1)[..40].to_vec();
    let mut trailing = ballot(1);
    trailing.push(0);
    let mut large = ballot(1);
    large[3..7].copy_from_slice(&(1_u32 << 20).to_be_bytes());
    large.resize(1 << 20, 0);
    let other = |cluster, epoch| BallotFault::OtherLedger {
        ledger: LedgerId { cluster, epoch },
        own: LEDGER,
    };
    let one = voter(1);
    let max = 64 * 1024;
    let longer = |term, index| BallotFault::LongerLog { node: one, its: end(term, index), own };
    let table = [
        ("damaged", damaged, EnvelopeError::Checksum.into()),
        ("cut", cut, EnvelopeError::Truncated.into()),
        ("trailing", trailing, EnvelopeError::Trailing.into()),
        ("empty", Vec::new(), EnvelopeError::Truncated.into()),
        ("too large", large, EnvelopeError::Size { got: 1 << 20, max }.into()),
        (
            "another document",
            super::world::ticket(1, 0).seal(),
            EnvelopeError::Kind { got: 288 }.into(),
        ),
        ("cluster", with(|y| y.cluster = FixedBytes([7; 16])), other(FixedBytes([7; 16]), 0)),
        ("epoch", with(|y| y.epoch = 1), other(LEDGER.cluster, 1)),
        (
            "yields to another",
            with(|y| y.to = voter(3)),
            BallotFault::OtherCandidate { node: one, to: voter(3) },
        ),
        (
            "forged",
            signed(ballot_content(1, 0), "node 0 of region 3"),
            BallotFault::Signature { node: one },
        ),
        (
            "no voter",
            signed(ballot_content(1, 1), "node 1 of region 1"),
            BallotFault::NoVoter { node: node(1, 1) },
        ),
        ("itself", ballot(2), BallotFault::NoVoter { node: voter(2) }),
        ("longer log", with(|y| y.last.index = 301), longer(9, 301)),
        ("later term", with(|y| y.last = last(10, 3, voter(5))), longer(10, 3)),
    ];
    let survivor = Survivor::new(voter(2));
    for (what, frame, fault) in table {
        let ballots = [frame, ballot(3)];
        let found = survivor.found(&ballots, &[voter(4), voter(5)]);
        assert_eq!(found, Err(refused(fault)), "{what}");
    }
    // A log that ends at the same entry, or earlier, is accepted.
    for frame in [with(|y| y.last.index = 300), with(|y| y.last = last(8, 900, voter(5)))] {
        survivor.found(&[frame, ballot(3)], &[voter(4), voter(5)]).unwrap();
    }
}

#[test]
fn recovery_requires_each_voter_once_as_a_ballot_or_as_lost() {
    let mut survivor = Survivor::new(voter(2));
    let missing = |nodes: &[u16]| RecoveryRefusal::Missing {
        here: voter(2),
        own: end(9, 300),
        missing: nodes.iter().copied().map(voter).collect(),
    };
    let lost = [voter(4), voter(5)];
    assert_eq!(survivor.found(&[], &[]), Err(missing(&[1, 3, 4, 5])));
    assert_eq!(survivor.found(&[ballot(3)], &lost), Err(missing(&[1])));
    let twice = |n| Err(refused(BallotFault::Twice { node: voter(n) }));
    assert_eq!(survivor.found(&[ballot(1), ballot(3), ballot(1)], &lost), twice(1));
    let also = [voter(3), voter(4), voter(5)];
    assert_eq!(survivor.found(&[ballot(1), ballot(3)], &also), twice(3));
    assert_eq!(survivor.found(&[], &[voter(2)]), Err(RecoveryRefusal::LostItself));
    for unknown in [NodeId::new(7).unwrap(), node(1, 1)] {
        let others = [1, 3, 4, 5].map(voter).to_vec();
        let refused = RecoveryRefusal::LostUnknown { node: unknown, others };
        assert_eq!(survivor.found(&[], &[unknown]), Err(refused));
    }
    survivor.reached.insert(voter(4));
    let answers = Err(RecoveryRefusal::LostAnswers { node: voter(4) });
    assert_eq!(survivor.found(&[ballot(1), ballot(3)], &lost), answers);
    survivor.reached.insert(voter(5));
    let majority = Err(RecoveryRefusal::Majority { reached: 3, voters: 5 });
    assert_eq!(survivor.found(&[ballot(1), ballot(3)], &lost), majority);
}

#[test]
fn the_ballot_of_a_voter_with_an_unknown_key_does_not_count() {
    let mut survivor = Survivor::new(voter(2));
    let later = BallotContent { node: node(6, 0), ..ballot_content(1, 0) };
    // The last entry of the log has the voter, and the ledger lacks its ticket.
    let voters = (1..=REGIONS).map(voter).chain([later.node]).collect();
    survivor.membership.configurations = List::new(vec![List::new(voters).unwrap()]).unwrap();
    let ballots = [ballot(1), ballot(3), signed(later, "node 0 of region 6")];
    let found = survivor.found(&ballots, &[voter(4), voter(5)]);
    assert_eq!(found, Err(refused(BallotFault::UnknownKey { node: later.node })));
    survivor.found(&ballots[..2], &[voter(4), voter(5), later.node]).unwrap();
}

#[test]
fn machines_without_a_ledger_form_no_majority() {
    let mut survivor = Survivor::new(voter(2));
    let empty = [0, 1, 2, 3, 4].map(|place| super::world::ticket(6, place).description);
    survivor.registered = empty.iter().map(|machine| (machine.node, machine.key)).collect();
    survivor.reached.extend(survivor.registered.keys());
    survivor.facts().is_needed().unwrap();
    survivor.reached = [voter(2)].into();
    survivor.registered.retain(|node, _| *node == empty[0].node);

    let here = empty[0].node;
    let ledger = Ledger::new(FixedBytes([0; 32]));
    let reached = [here].into();
    let facts = RecoveryFacts {
        here,
        ledger: &ledger,
        last: last(0, 0, here),
        reached: &reached,
        ..survivor.facts()
    };
    assert_eq!(facts.may_found(&[], &[]), Err(RecoveryRefusal::NoLedger));
    let yielding = facts.may_yield(voter(2), end(9, 300)).unwrap();

    let lost = [1, 3, 4, 5].map(voter);
    let missing =
        RecoveryRefusal::Missing { here: voter(2), own: end(9, 300), missing: vec![here] };
    assert_eq!(survivor.found(&[], &lost), Err(missing));
    let forged = survivor.found(&[signed(yielding, "node 1 of region 6")], &lost);
    assert_eq!(forged, Err(refused(BallotFault::Signature { node: here })));
    survivor.found(&[signed(yielding, "node 0 of region 6")], &lost).unwrap();
}

#[test]
fn second_of_two_learners_must_yield() {
    let survivor = Survivor::new(node(2, 1));
    let voters = [1, 2, 3, 4, 5].map(voter);
    let Err(RecoveryRefusal::Missing { missing, .. }) = survivor.found(&[], &voters) else {
        panic!("the other nodes that do not vote are not asked");
    };
    assert_eq!(missing, [1, 3, 4, 5].map(|n| node(n, 1)));
}

#[test]
fn a_node_that_has_yielded_neither_founds_nor_yields_to_another() {
    let mut survivor = Survivor::new(voter(1));
    let given = Ballot::open(&ballot(1)).unwrap();
    survivor.given = Some(given);
    let yielded = RecoveryRefusal::HasYielded(YieldedError { epoch: 0, to: voter(2) });
    assert_eq!(survivor.found(&[], &[2, 3, 4, 5].map(voter)), Err(yielded));
    let facts = survivor.facts();
    // The answer stays the same, even if the other node has founded the next epoch and its log has
    // changed.
    assert_eq!(facts.may_yield(voter(2), end(1, 1)), Ok(given.yielding));
    let other = RecoveryRefusal::YieldedToOther { given: voter(2), to: voter(3) };
    assert_eq!(facts.may_yield(voter(3), end(9, 999)), Err(other));
}

#[test]
fn node_yields_only_to_a_preferred_survivor() {
    let mut survivor = Survivor::new(voter(2));
    let here = voter(2);
    let own = end(9, 300);
    let first = |to, its| Err(RecoveryRefusal::GoesFirst { here, own, to, its });
    let table = [
        (voter(1), end(9, 301), true),
        (voter(1), end(10, 1), true),
        (voter(3), end(9, 300), true),
        (voter(1), end(9, 300), false),
        (voter(3), end(9, 299), false),
        (voter(3), end(8, 999), false),
    ];
    for (to, its, yields) in table {
        let said = survivor.facts().may_yield(to, its);
        if yields {
            let last = last(9, 300, voter(5));
            assert_eq!(said, Ok(BallotContent { node: here, last, to, ..ballot_content(2, 0) }));
        } else {
            assert_eq!(said, first(to, its));
        }
    }
    let asked = |survivor: &Survivor, to| survivor.facts().may_yield(to, end(9, 400));
    assert_eq!(asked(&survivor, here), Err(RecoveryRefusal::ToItself));
    let to = NodeId::new(7).unwrap();
    assert_eq!(asked(&survivor, to), Err(RecoveryRefusal::UnknownCandidate { to }));
    // With one more reachable voter, the two survivors are a majority and need no recovery.
    survivor.reached.insert(voter(4));
    let to = voter(3);
    assert_eq!(asked(&survivor, to), Err(RecoveryRefusal::MajorityWith { to }));
}

#[test]
fn log_end_round_trips() {
    assert_eq!("9:48211".parse(), Ok(end(9, 48_211)));
    assert_eq!(end(9, 48_211).to_string(), "9:48211");
    for text in ["", "9", "9:", ":1", "9:1:1", "9.1", "-1:2", " 9:1"] {
        assert!(text.parse::<LogEnd>().is_err(), "{text}");
    }
}
