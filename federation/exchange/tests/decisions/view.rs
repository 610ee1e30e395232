//! Tests the view of revocations: those in the ledger, of every region, and those that only this
//! node knows.

use std::sync::Arc;

use exequatur_core::{fixed::FixedBytes, time::Ttl};
use exequatur_ledger::{
    BlockId, Command, LedgerPosition, Mode, Outcome, Revoke, RevokeRegion, Target, login_key,
    revocation::{
        Login, PERSON_CUTOFF_LIFETIME, PendingRevocations, RevocableToken, RevocationDelta,
        RevocationStatus, RevocationView,
    },
    trailer::{Ancestor, ClientReference, LoginTime, reference_key},
};
use exequatur_verify::status_list::{ListId, StatusReference};
use proptest::prelude::*;

use super::ledger::{NOW, World, at, position_of, region, revoke, status};

const PERSON: FixedBytes<16> = FixedBytes([7; 16]);
const SESSION: FixedBytes<16> = FixedBytes([8; 16]);
const OTHER: FixedBytes<16> = FixedBytes([9; 16]);

fn view(world: &World, own: u16, local: &PendingRevocations) -> RevocationView {
    let local = Arc::new(local.clone());
    RevocationView::combine(region(own), &world.ledger, Arc::default(), local)
}

const fn reference(list: u64, index: u32) -> StatusReference {
    StatusReference { list: ListId::new(list), index }
}

/// Returns a token of region 1 with every attribute that a revocation can match.
fn token(position: u64, ancestors: &[Ancestor]) -> RevocableToken<'_> {
    RevocableToken {
        issuer: Some(region(1)),
        position: position_of(position),
        client: Some((region(1), 4)),
        subject: Some((region(2), PERSON)),
        session: Some((region(2), SESSION)),
        rule: Some((region(2), 6)),
        ancestors,
        ..RevocableToken::from_status(reference(5, 9))
    }
}

/// Returns all targets that cover this token, with the region that may revoke them.
fn reasons() -> Vec<(u16, Target)> {
    vec![
        (1, Target::Status(status(5, 9))),
        (1, Target::List(ListId::new(5))),
        (1, Target::Client(4)),
        (2, Target::Subject(PERSON)),
        (2, Target::Session(SESSION)),
        (2, Target::BorderRule(6)),
        (2, Target::Client(7)),
        (3, Target::Client(21)),
        (3, Target::Status(status(11, 2))),
        (3, Target::List(ListId::new(11))),
        (2, Target::Status(status(12, 4))),
        (2, Target::List(ListId::new(12))),
    ]
}

/// Returns similar targets that do not cover the token.
fn near_misses() -> Vec<(u16, Target)> {
    vec![
        (1, Target::Status(status(5, 8))),
        (2, Target::Status(status(6, 9))),
        (1, Target::List(ListId::new(6))),
        (2, Target::Client(4)),
        (1, Target::Client(5)),
        (1, Target::Client(7)),
        (2, Target::Client(21)),
        (1, Target::Subject(PERSON)),
        (2, Target::Subject(OTHER)),
        (2, Target::Session(OTHER)),
        (2, Target::Session(PERSON)),
        (1, Target::BorderRule(6)),
        (3, Target::BorderRule(6)),
        (3, Target::Status(status(11, 3))),
    ]
}

fn is_revoked(view: &RevocationView, position: u64) -> bool {
    // The token came from region 2 over region 3.
    let ancestor = |of, status, number| Ancestor {
        region: region(of),
        status,
        client: ClientReference { region: Some(region(of)), number },
    };
    let ancestors = [ancestor(3, reference(11, 2), 21), ancestor(2, reference(12, 4), 7)];
    let whole = view.is_revoked(&token(position, &ancestors), at(NOW));
    // With fewer known attributes, a valid token never counts as revoked.
    let reference_alone = RevocableToken {
        position: position_of(position),
        ..RevocableToken::from_status(reference(5, 9))
    };
    assert!(whole || !view.is_revoked(&reference_alone, at(NOW)));
    whole
}

#[test]
fn every_matching_target_revokes_in_every_region() {
    for (owner, target) in reasons() {
        let mut world = World::new(3, 1);
        let expires = NOW + 300;
        assert_eq!(
            world.propose(owner, revoke(owner, target, Mode::Cutoff, expires)),
            Outcome::Applied
        );
        let made_at = world.index - 1;
        for own in 1..=3 {
            let view = view(&world, own, &PendingRevocations::default());
            assert!(is_revoked(&view, made_at - 1), "{target:?} seen from region {own}");
            let alone = matches!(target, Target::Status(_));
            assert_eq!(is_revoked(&view, made_at), alone, "{target:?} from region {own}");
        }
    }
}

#[test]
fn unrelated_revocations_leave_a_token_valid() {
    for (owner, target) in near_misses() {
        let mut world = World::new(3, 1);
        world.propose(owner, revoke(owner, target, Mode::Cutoff, NOW + 300));
        assert!(
            !is_revoked(&view(&world, 1, &PendingRevocations::default()), 0),
            "{owner} {target:?}"
        );
        let mut pending = PendingRevocations::default();
        pending.add(&Revoke {
            owner: region(owner),
            target,
            mode: Mode::Cutoff,
            expires_at: at(NOW),
        });
        assert!(!is_revoked(&view(&World::new(3, 1), 1, &pending), 0), "{owner} {target:?} marked");
    }
}

#[test]
fn block_revokes_tokens_regardless_of_issue_time() {
    let mut world = World::new(3, 1);
    let person = Target::Subject(PERSON);
    world.propose(2, revoke(2, person, Mode::Block(BlockId::default()), NOW + 300));
    assert!(is_revoked(&view(&world, 1, &PendingRevocations::default()), u64::MAX));
    world.propose(2, revoke(2, person, Mode::Lift(BlockId::default()), NOW + 300));
    let lifted = world.index - 1;
    assert!(is_revoked(&view(&world, 1, &PendingRevocations::default()), lifted - 1));
    assert!(!is_revoked(&view(&world, 1, &PendingRevocations::default()), lifted));
}

#[test]
fn region_revocation_covers_derived_tokens() {
    for gone in [1, 3] {
        let mut world = World::new(3, 1);
        let command = Command::RevokeRegion(RevokeRegion { region: region(gone) });
        assert_eq!(world.propose(gone, command), Outcome::Applied);
        let cut = world.index - 1;
        assert!(is_revoked(&view(&world, 2, &PendingRevocations::default()), cut - 1));
        assert!(
            !is_revoked(&view(&world, 2, &PendingRevocations::default()), cut),
            "later entries are valid"
        );
    }
    for gone in [1, 3] {
        let mut world = World::new(4, 1);
        for by in [2, 4] {
            let command = Command::RevokeRegion(RevokeRegion { region: region(gone) });
            world.propose(by, command);
        }
        assert!(
            is_revoked(&view(&world, 2, &PendingRevocations::default()), u64::MAX),
            "permanently"
        );
    }
    let stranger = RevocableToken { issuer: Some(region(9)), ..token(u64::MAX, &[]) };
    assert!(
        view(&World::new(3, 1), 1, &PendingRevocations::default()).is_revoked(&stranger, at(NOW))
    );
}

fn login(authenticated: u64) -> Login {
    Login {
        subject: Some((region(2), PERSON)),
        session: Some((region(2), SESSION)),
        names_session: true,
        authenticated: at(authenticated),
        clock_slack: Ttl::from_seconds(5),
        time: LoginTime { seconds: authenticated.try_into().unwrap(), dates_session: false },
    }
}

fn status_of(
    world: &World,
    pending: &PendingRevocations,
    authenticated: u64,
    now: u64,
) -> RevocationStatus {
    view(world, 2, pending).login(&login(authenticated), at(now))
}

/// Returns the expiry of a person's cut-off that is made at this time.
fn end(cutoff: u64) -> u64 {
    at(cutoff).plus(PERSON_CUTOFF_LIFETIME).seconds()
}

#[test]
fn login_before_the_cut_off_is_revoked() {
    let mut world = World::new(3, 1);
    let none = PendingRevocations::default();
    assert_eq!(status_of(&world, &none, NOW, NOW), RevocationStatus::Free);
    world.propose(2, revoke(2, Target::Subject(PERSON), Mode::Cutoff, end(NOW)));
    assert_eq!(status_of(&world, &none, NOW - 900, NOW + 1), RevocationStatus::LoggedOut);
    assert_eq!(
        status_of(&world, &none, NOW + 5, NOW + 9),
        RevocationStatus::LoggedOut,
        "clock slack"
    );
    assert_eq!(status_of(&world, &none, NOW + 6, NOW + 9), RevocationStatus::Free);
    // A session that is cut off stays so, regardless of its login time.
    world.propose(2, revoke(2, Target::Session(SESSION), Mode::Cutoff, NOW + 9_000));
    assert_eq!(status_of(&world, &none, NOW + 600, NOW + 600), RevocationStatus::LoggedOut);
}

#[test]
fn a_logout_ends_earlier_logins_and_their_tokens() {
    let none = PendingRevocations::default();
    for target in [Target::Subject(PERSON), Target::Session(SESSION)] {
        let mut world = World::new(3, 1);
        world.propose(2, revoke(2, target, Mode::Logout(2), NOW + 7_200));
        let entry = world.index - 1;
        let view = view(&world, 2, &none);
        assert!(is_revoked(&view, entry - 1) && !is_revoked(&view, entry), "{target:?}");
        let status = |authenticated, names_session| {
            let mut login = Login { names_session, ..login(authenticated) };
            login.time.dates_session = !names_session;
            view.login(&login, at(NOW + 60))
        };
        assert_eq!(status(NOW - 900, false), RevocationStatus::LoggedOut);
        assert_eq!(status(NOW, false), RevocationStatus::LoggedOut);
        assert_eq!(status(NOW + 1, false), RevocationStatus::Free);
        // A named session without the time of its login has ended permanently.
        let named = matches!(target, Target::Session(_));
        let expected = if named { RevocationStatus::LoggedOut } else { RevocationStatus::Free };
        assert_eq!(status(NOW + 10, true), expected);
    }
}

/// Other regions do not read the digests that a logout revokes.
#[test]
fn revoked_subject_tokens_need_entries_for_other_regions() {
    let cases = [
        (2, Target::Subject(PERSON), true),
        (2, Target::Session(SESSION), true),
        (2, Target::Session(OTHER), false),
        (1, Target::Client(4), false),
    ];
    for ((owner, target, needs), mode) in
        cases.into_iter().flat_map(|case| [(case, Mode::Cutoff), (case, Mode::Logout(2))])
    {
        let mut world = World::new(3, 1);
        let lacks = |world: &World, position| {
            let view = view(world, 1, &PendingRevocations::default());
            view.lacks_entry(&token(position, &[]))
        };
        let entry = world.index;
        assert!(!lacks(&world, entry - 1));
        world.propose(owner, revoke(owner, target, mode, NOW + 7_200));
        assert_eq!(lacks(&world, entry - 1), needs, "{target:?} {mode:?}");
        assert!(!lacks(&world, entry), "a later token of {target:?}");
        world.propose(1, revoke(1, Target::Status(status(5, 9)), Mode::Cutoff, NOW + 300));
        assert!(!lacks(&world, entry - 1), "{target:?} {mode:?}");
    }
}

/// A node looks only at the tokens that the news concern.
#[test]
fn delta_names_newly_revoked_tokens() {
    let person = Some(login_key(&PERSON));
    let session = Some(login_key(&SESSION));
    for (target, mode, key) in [
        (Target::Subject(PERSON), Mode::Logout(2), person),
        (Target::Subject(PERSON), Mode::Cutoff, person),
        (Target::Session(SESSION), Mode::Logout(24), session),
        (Target::Session(SESSION), Mode::Block(BlockId::default()), session),
        (Target::Status(status(5, 9)), Mode::Cutoff, Some(reference_key(reference(5, 9)))),
        (Target::List(ListId::new(5)), Mode::Cutoff, None),
        (Target::Client(4), Mode::Cutoff, None),
        (Target::BorderRule(6), Mode::Block(BlockId::default()), None),
    ] {
        let one = |key| RevocationDelta { everything: false, keys: [key].into() };
        let expected = key.map_or_else(RevocationDelta::all_tokens, one);
        let mut world = World::new(3, 1);
        let mut pending = PendingRevocations::default();
        for target in [Target::Subject(OTHER), Target::Status(status(5, 8))] {
            let before =
                Revoke { owner: region(2), target, mode: Mode::Cutoff, expires_at: at(NOW) };
            pending.add(&before);
            world.propose(2, Command::Revoke(before));
        }
        let before = view(&world, 1, &pending);
        assert!(view(&world, 1, &pending).delta_since(&before).is_empty());
        let made = Revoke { owner: region(2), target, mode, expires_at: at(NOW + 7_200) };
        let mut more = pending.clone();
        more.add(&made);
        assert_eq!(view(&world, 1, &more).delta_since(&before), expected, "{made:?} proposed");
        assert_eq!(world.propose(2, Command::Revoke(made)), Outcome::Applied);
        assert_eq!(view(&world, 1, &pending).delta_since(&before), expected, "{made:?} committed");
    }
    let mut world = World::new(3, 1);
    let before = view(&world, 1, &PendingRevocations::default());
    world.propose(3, Command::RevokeRegion(RevokeRegion { region: region(3) }));
    let after = view(&world, 1, &PendingRevocations::default());
    assert_eq!(after.delta_since(&before), RevocationDelta::all_tokens());
}

#[test]
fn a_block_stops_all_tokens_and_the_cut_off_outlasts_it() {
    let mut world = World::new(3, 1);
    let none = PendingRevocations::default();
    let person = Target::Subject(PERSON);
    world.propose(2, revoke(2, person, Mode::Cutoff, end(NOW)));
    world.propose(2, revoke(2, person, Mode::Block(BlockId::default()), NOW + 86_400));
    assert_eq!(status_of(&world, &none, NOW + 600, NOW + 600), RevocationStatus::Blocked);
    assert_eq!(status_of(&world, &none, NOW + 600, NOW + 86_399), RevocationStatus::Blocked);
    assert_eq!(status_of(&world, &none, NOW + 600, NOW + 86_400), RevocationStatus::Free);
    world.propose(2, revoke(2, person, Mode::Lift(BlockId::default()), NOW + 3_600));
    assert_eq!(status_of(&world, &none, NOW + 600, NOW + 600), RevocationStatus::Free);
    assert_eq!(status_of(&world, &none, NOW, NOW + 600), RevocationStatus::LoggedOut);
}

#[test]
fn pending_cut_off_leaves_issuance_undecided() {
    let world = World::new(3, 1);
    let revoke = |target, mode, end| Revoke { owner: region(2), target, mode, expires_at: at(end) };
    for target in [Target::Subject(PERSON), Target::Session(SESSION)] {
        let proposed = revoke(target, Mode::Cutoff, end(NOW));
        let mut pending = PendingRevocations::default();
        pending.add(&proposed);
        assert_eq!(status_of(&world, &pending, NOW + 99, NOW + 99), RevocationStatus::Undecided);
        assert!(is_revoked(&view(&world, 1, &pending), u64::MAX), "every token is covered");
        // Another request for the same revocation stays undecided when the first one is settled.
        pending.add(&proposed);
        pending.settle(&proposed);
        assert_eq!(status_of(&world, &pending, NOW + 99, NOW + 99), RevocationStatus::Undecided);
        // After a refusal, the revocation covers only what was issued before.
        pending.refuse(&proposed, position_of(50));
        let session = matches!(target, Target::Session(_));
        let later = if session { RevocationStatus::LoggedOut } else { RevocationStatus::Free };
        assert_eq!(status_of(&world, &pending, NOW + 99, NOW + 99), later);
        assert_eq!(status_of(&world, &pending, NOW - 99, NOW + 99), RevocationStatus::LoggedOut);
        assert!(is_revoked(&view(&world, 1, &pending), 49));
        assert!(!is_revoked(&view(&world, 1, &pending), 50));
        pending.purge(at(end(NOW) + 1));
        assert!(pending.is_empty());
    }
    let mut pending = PendingRevocations::default();
    pending.add(&revoke(Target::Subject(PERSON), Mode::Lift(BlockId::default()), NOW + 99));
    assert_eq!(
        status_of(&world, &pending, NOW, NOW),
        RevocationStatus::Free,
        "it has no effect yet"
    );
}

#[test]
fn block_stops_issuance_but_cut_off_does_not() {
    let mut world = World::new(3, 1);
    let ask = |world: &World, pending: &PendingRevocations| {
        let view = view(world, 2, pending);
        [view.client(region(1), 4, at(NOW)), view.rule(region(2), 6, at(NOW))]
    };
    let none = PendingRevocations::default();
    for (owner, target) in [(1, Target::Client(4)), (2, Target::BorderRule(6))] {
        world.propose(owner, revoke(owner, target, Mode::Cutoff, NOW + 300));
    }
    assert_eq!(ask(&world, &none), [RevocationStatus::Free; 2]);
    for (owner, target) in [(1, Target::Client(4)), (2, Target::BorderRule(6))] {
        world.propose(owner, revoke(owner, target, Mode::Block(BlockId::default()), NOW + 300));
    }
    assert_eq!(ask(&world, &none), [RevocationStatus::Blocked; 2]);
}

#[test]
fn list_stamps_change_with_their_marks() {
    let mut world = World::new(3, 1);
    for (list, index) in [(5, 9), (5, 3), (7, 1)] {
        let token = Target::Status(status(list, index));
        world.propose(1, revoke(1, token, Mode::Cutoff, NOW + 300));
    }
    world.propose(2, revoke(2, Target::Status(status(6, 1)), Mode::Cutoff, NOW + 300));
    let mut pending = PendingRevocations::default();
    let marked = Revoke {
        owner: region(1),
        target: Target::Status(status(5, 4)),
        mode: Mode::Cutoff,
        expires_at: at(NOW + 300),
    };
    pending.add(&marked);
    let lists = |view: &RevocationView| -> Vec<(u64, Vec<u32>)> {
        view.own_lists().map(|list| (list.list().bits(), list.indexes().collect())).collect()
    };
    let before = view(&world, 1, &pending);
    assert_eq!(lists(&before), [(5, vec![3, 4, 9]), (7, vec![1])]);
    let stamps =
        |view: &RevocationView| [5, 7].map(|list| view.own_list(ListId::new(list)).stamp());
    assert_eq!(stamps(&before), stamps(&view(&world, 1, &pending)), "nothing changed");
    // One index moves from the pending revocations to the ledger.
    world.propose(1, Command::Revoke(marked));
    pending.settle(&marked);
    let after = view(&world, 1, &pending);
    assert_eq!(lists(&after), lists(&before));
    let [five, seven] = stamps(&before);
    let [five_after, seven_after] = stamps(&after);
    assert_ne!(five, five_after);
    assert_eq!(seven, seven_after);
    world.propose(1, revoke(1, Target::List(ListId::new(7)), Mode::Cutoff, NOW + 300));
    let cut = view(&world, 1, &pending);
    assert_eq!(cut.own_list(ListId::new(7)).cutoff(), Some(position_of(world.index - 1)));
    assert_ne!(cut.own_list(ListId::new(7)).stamp(), seven);
    assert_eq!(cut.own_list(ListId::new(99)).indexes().count(), 0);
}

fn target() -> impl Strategy<Value = (u16, Target)> {
    let all: Vec<_> = reasons().into_iter().chain(near_misses()).collect();
    proptest::sample::select(all)
}

#[test]
fn block_ids_increase_and_lift_names_the_latest() {
    let mut world = World::new(3, 1);
    let mut pending = PendingRevocations::default();
    let target = Target::Subject(PERSON);
    let id = |number| BlockId { number };
    let of = |mode| Revoke { owner: region(2), target, mode, expires_at: at(NOW + 300) };
    let next = |view: &RevocationView, micros| {
        view.block(of(Mode::Block(id(0))), std::time::Duration::from_micros(micros)).mode
    };
    let lift = |view: &RevocationView| Some(view.lift(of(Mode::Lift(id(0))), at(NOW))?.mode);
    assert_eq!(next(&view(&world, 2, &pending), 7), Mode::Block(id(7)));
    world.propose(2, Command::Revoke(of(Mode::Block(id(7)))));
    assert_eq!(lift(&view(&world, 2, &pending)), Some(Mode::Lift(id(7))));
    world.propose(2, Command::Revoke(of(Mode::Lift(id(7)))));
    // The clock stands still, or was set back.
    for micros in [7, 3] {
        assert_eq!(next(&view(&world, 2, &pending), micros), Mode::Block(id(8)));
    }
    pending.add(&of(Mode::Block(id(8))));
    assert_eq!(next(&view(&world, 2, &pending), 3), Mode::Block(id(9)));
    assert_eq!(lift(&view(&world, 2, &pending)), Some(Mode::Lift(id(8))));
}

fn mode() -> impl Strategy<Value = Mode> {
    prop_oneof![
        Just(Mode::Cutoff),
        Just(Mode::Block(BlockId::default())),
        Just(Mode::Lift(BlockId::default())),
        Just(Mode::Logout(2))
    ]
}

proptest! {
    /// At every moment, a revocation covers what it covers in the end: first by its mark, then by
    /// the ledger.
    #[test]
    fn revocation_holds_from_local_mark_to_ledger(
        asked in proptest::collection::vec((target(), mode()), 1..12),
        position in 0_u64..20,
    ) {
        let mut world = World::new(3, 1);
        let mut pending = PendingRevocations::default();
        let mut dead = false;
        for ((owner, target), mode) in asked {
            let revoke = Revoke { owner: region(owner), target, mode, expires_at: at(NOW + 300) };
            pending.add(&revoke);
            let marked = is_revoked(&view(&world, 2, &pending), position);
            prop_assert!(marked || !dead, "a mark revived a token");
            let outcome = world.propose(owner, Command::Revoke(revoke));
            let both = is_revoked(&view(&world, 2, &pending), position);
            // A lifted block does not cover later tokens.
            prop_assert!(both || !marked || position >= world.index - 1);
            if let Outcome::Refused(_) = outcome {
                pending.refuse(&revoke, LedgerPosition { epoch: 0, index: world.index });
            } else {
                pending.settle(&revoke);
            }
            let settled = is_revoked(&view(&world, 2, &pending), position);
            // Only a token from after the entry becomes valid again, because the mark covers every
            // token.
            prop_assert!(settled || !both || position >= world.index - 1);
            dead = settled && position < world.index - 1;
        }
    }

    /// A later view never accepts a token that an earlier view revoked. The exception is a lifted
    /// block, which leaves a cut-off.
    #[test]
    fn more_revocations_never_revive_a_token(
        asked in proptest::collection::vec((target(), mode()), 1..12),
        position in 0_u64..20,
    ) {
        let mut world = World::new(3, 1);
        let mut dead = false;
        for ((owner, target), mode) in asked {
            world.propose(owner, revoke(owner, target, mode, NOW + 300));
            let now = is_revoked(&view(&world, 3, &PendingRevocations::default()), position);
            prop_assert!(now || !dead || position >= world.index - 1);
            dead = now;
        }
    }
}
