//! Tests the outcome of a revocation that a region sends again in a new epoch.

use std::sync::Arc;

use exequatur_core::fixed::FixedBytes;
use exequatur_exchange::revocation::DeliveryOutcome::{self, Again, Committed, Refused};
use exequatur_ledger::{
    BlockId, Ledger, Mode,
    Objection::{self, NotAuthorised, WrongState},
    Rejection, Revoke, Target,
    revocation::RevocationView,
};

use super::ledger::{BLOCK, DAY, LIFT, NOW, World, at, recovered, region, revoke};

const CLIENT: Target = Target::Client(4);
const LATER_BLOCK: Mode = Mode::Block(BlockId { number: 2 });
/// The time at which [`recovered`] founds the next epoch.
const FOUNDED_AT: u64 = NOW + 60;

/// Returns a federation whose ledger has these revocations of one client.
fn world(modes: &[Mode]) -> World {
    let mut world = World::new(3, 1);
    for mode in modes {
        world.propose(1, revoke(1, CLIENT, *mode, NOW + DAY));
    }
    world
}

fn row(mode: Mode) -> Revoke {
    Revoke { owner: region(1), target: CLIENT, mode, expires_at: at(NOW + DAY) }
}

fn outcome(ledger: &Ledger, row: Revoke, requested_at: u64, why: Objection) -> DeliveryOutcome {
    let view = RevocationView::combine(region(2), ledger, Arc::default(), Arc::default());
    Refused(why).of_saved_row(&row, at(requested_at), ledger, &view)
}

#[test]
fn only_a_lift_from_before_the_epoch_is_expected_to_meet_a_later_block() {
    let world = world(&[BLOCK, LIFT]);
    let next = recovered(&world);
    assert_eq!(outcome(&next, row(LIFT), FOUNDED_AT, WrongState), Committed);
    assert_eq!(outcome(&next, row(LIFT), FOUNDED_AT + 1, WrongState), Refused(WrongState));
    assert_eq!(outcome(&world.ledger, row(LIFT), NOW, WrongState), Refused(WrongState));
}

#[test]
fn a_former_stand_in_is_told_only_of_what_the_new_epoch_lacks() {
    let longer = Revoke { expires_at: at(NOW + 2 * DAY), ..row(BLOCK) };
    let cases: [(&[Mode], Revoke, bool); 9] = [
        (&[], row(BLOCK), false),
        (&[BLOCK], row(BLOCK), true),
        (&[BLOCK], row(LATER_BLOCK), false),
        (&[BLOCK], row(LIFT), false),
        (&[BLOCK], row(Mode::Cutoff), false),
        (&[BLOCK, LIFT], row(BLOCK), true),
        (&[BLOCK, LIFT], row(LIFT), true),
        (&[LATER_BLOCK], row(LIFT), true),
        (&[LATER_BLOCK], longer, false),
    ];
    for (modes, row, is_known) in cases {
        let expected = if is_known { Committed } else { Refused(NotAuthorised) };
        let found = outcome(&recovered(&world(modes)), row, NOW, NotAuthorised);
        assert_eq!(found, expected, "{row:?} after {modes:?}");
    }
}

#[test]
fn a_node_without_a_ledger_sends_a_refused_row_again() {
    let found = outcome(&Ledger::new(FixedBytes([0; 32])), row(LIFT), NOW, WrongState);
    assert_eq!(found, Again(Rejection::Objection(Objection::Genesis)));
}
