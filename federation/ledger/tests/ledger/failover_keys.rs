//! Tests failover keys: who enters one, when its window opens and closes, and the key sets.

use std::collections::BTreeMap;

use exequatur_core::fixed::{FixedBytes, List};
use exequatur_ledger::{
    AnnounceConfig, Command, ConfigScope, EnterFailoverKey, FAILOVER_KEYS_ALIKE_MAX,
    FAILOVER_WINDOWS_MAX, FailoverKeyState, FailoverNeeds, Genesis, KeyAlgorithm, KeyPurpose,
    KeySet, KeyThumbprint, Ledger, NoTokenKey, Objection, Outcome, RegionEntry, RegionState,
    RevokeKey, RevokeRegion, SnapshotMetadata,
};
use exequatur_verify::jose::{Algorithm, JWK_SET_KEYS_MAX};
use proptest::prelude::*;

use super::{
    config::switch,
    regions::{ask_return, set},
    world::{
        NOW, World, at, entry, founding, genesis, identity, kid, ledger_key, policy, publish,
        refused, region,
    },
};

/// Region 1 has the stand-ins 2 and 3. Region 2 also stands in for 4.
fn regions() -> Vec<RegionEntry> {
    vec![entry(1, &[2, 3]), entry(2, &[]), entry(3, &[]), entry(4, &[2])]
}

/// Returns a federation in which region 1 signs with the key `home`, and the keys `a` and `b` of its
/// stand-ins wait.
fn world() -> World {
    let genesis = Genesis { regions: List::new(regions()).unwrap(), ..genesis(4, 1) };
    let mut world = World::founded(&founding(genesis));
    world.activate(1, "home", KeyPurpose::AccessToken);
    take(&mut world, 2, enter(1, "a"));
    take(&mut world, 3, enter(1, "b"));
    world
}

pub(crate) fn enter(home: u16, name: &str) -> Command {
    let key = ledger_key(name);
    let algorithm = KeyAlgorithm::EdDsa;
    Command::EnterFailoverKey(EnterFailoverKey {
        home: region(home),
        algorithm,
        kid: kid(&key),
        key,
    })
}

#[track_caller]
fn take(world: &mut World, by: u16, command: Command) {
    assert_eq!(world.propose(by, command), Outcome::Applied);
}

#[track_caller]
fn take_with_two(world: &mut World, [first, second]: [u16; 2], command: Command) {
    assert_eq!(world.propose(first, command.clone()), Outcome::Pending);
    take(world, second, command);
}

pub(crate) fn hand_over(world: &mut World, stand_in: u16) {
    take(world, 1, set(1, RegionState::Evacuated, Some(stand_in)));
}

pub(crate) fn bring_back(world: &mut World) {
    take_with_two(world, [2, 1], ask_return(1));
}

fn id(name: &str) -> KeyThumbprint {
    kid(&ledger_key(name))
}

fn revoke_key(owner: u16, name: &str) -> Command {
    Command::RevokeKey(RevokeKey { region: region(owner), kid: id(name) })
}

fn revoke_region(number: u16) -> Command {
    Command::RevokeRegion(RevokeRegion { region: region(number) })
}

fn withdraw(stand_in: u16) -> Command {
    let scope = ConfigScope::WithdrawnStandIns(List::new(vec![region(stand_in)]).unwrap());
    Command::AnnounceConfig(AnnounceConfig { policy: policy(1), scope })
}

fn key_set(world: &World, issuer: u16, set: KeySet) -> Vec<KeyThumbprint> {
    let keys = world.ledger.key_set(region(issuer), set, at(world.now));
    keys.into_iter().map(|key| key.kid).collect()
}

#[track_caller]
fn assert_listed(world: &World, names: &[&str]) {
    let expected: Vec<_> = names.iter().copied().map(id).collect();
    assert_eq!(key_set(world, 1, KeySet::Tokens), expected, "{names:?}");
}

/// Returns the owner of the key of a token with the issuer of region 1.
fn owner(world: &World, name: &str) -> Result<u16, NoTokenKey> {
    world.ledger.token_key(region(1), id(name), at(world.now)).map(|key| key.owner.number())
}

fn signs(world: &World, name: &str) -> bool {
    world.ledger.failover_key_of(region(1), id(name)).is_some_and(|key| key.signs(at(world.now)))
}

#[test]
fn a_failover_key_counts_from_the_evacuation_until_three_minutes_after_the_return() {
    let mut world = world();
    assert_listed(&world, &["home"]);
    assert_eq!(owner(&world, "a"), Err(NoTokenKey::Waiting));
    assert!(!signs(&world, "a"));

    hand_over(&mut world, 2);
    world.pass(86_400, 4);
    assert_listed(&world, &["a", "home"]);
    assert_eq!([owner(&world, "a"), owner(&world, "home")], [Ok(2), Ok(1)]);
    assert_eq!(owner(&world, "b"), Err(NoTokenKey::Waiting));
    assert!(signs(&world, "a"));

    bring_back(&mut world);
    // No further entry is needed to end the overlap and the window.
    for (seconds, is_in_overlap) in [(10, true), (1, false), (169, false)] {
        world.now += seconds;
        assert_eq!(signs(&world, "a"), is_in_overlap);
        assert_eq!(world.ledger.is_in_overlap(region(2), region(1), at(world.now)), is_in_overlap);
        assert!(!world.ledger.is_in_overlap(region(3), region(1), at(world.now)));
        assert_listed(&world, &["home", "a"]);
    }
    world.now += 1;
    assert_listed(&world, &["home"]);
    assert_eq!(owner(&world, "a"), Err(NoTokenKey::Ended));
}

#[test]
fn a_failover_key_is_in_no_other_set_and_verifies_for_no_other_issuer() {
    let mut world = world();
    hand_over(&mut world, 2);
    assert_eq!(key_set(&world, 1, KeySet::Home), [id("home")]);
    for (issuer, set) in [
        (1, KeySet::StatusLists),
        (1, KeySet::BorderGrants),
        (2, KeySet::Tokens),
        (4, KeySet::Tokens),
    ] {
        assert!(key_set(&world, issuer, set).is_empty(), "{issuer} {set:?}");
    }
    for issuer in [2, 4] {
        let found = world.ledger.token_key(region(issuer), id("a"), at(world.now));
        assert_eq!(found, Err(NoTokenKey::Unknown));
    }
}

#[test]
fn only_a_declared_stand_in_enters_a_key_and_only_one_that_is_new() {
    let mut world = world();
    world.activate(2, "own", KeyPurpose::AccessToken);
    let changed = |change: fn(&mut EnterFailoverKey)| {
        let Command::EnterFailoverKey(mut command) = enter(1, "c") else { panic!("an entry") };
        change(&mut command);
        Command::EnterFailoverKey(command)
    };
    for (by, command, objection) in [
        (4, enter(1, "c"), Objection::NotAuthorised),
        (1, enter(1, "c"), Objection::NotAuthorised),
        (2, changed(|command| command.kid = FixedBytes([1; 32])), Objection::Invalid),
        (2, changed(|command| command.algorithm = KeyAlgorithm::Rs256), Objection::Invalid),
        (2, enter(1, "b"), Objection::Conflict),
        (2, enter(1, "home"), Objection::Conflict),
        (2, enter(1, "own"), Objection::Conflict),
        (2, enter(4, "a"), Objection::Conflict),
        (2, Command::PublishKey(publish("a", KeyPurpose::AccessToken)), Objection::Conflict),
    ] {
        assert_eq!(world.propose(by, command.clone()), refused(objection), "{command:?}");
    }
    assert_eq!(world.propose(2, enter(1, "a")), Outcome::Duplicate);
    take(&mut world, 1, withdraw(2));
    assert_eq!(owner(&world, "a"), Err(NoTokenKey::Unknown));
    assert_eq!(world.propose(2, enter(1, "c")), refused(Objection::NotAuthorised));
}

#[test]
fn a_second_evacuation_takes_the_next_key() {
    let mut world = world();
    hand_over(&mut world, 2);
    bring_back(&mut world);
    assert_eq!(world.propose(2, enter(1, "a")), refused(Objection::Conflict));
    hand_over(&mut world, 2);
    assert!(!signs(&world, "a"));
    assert_eq!(world.propose(2, enter(1, "a")), refused(Objection::Conflict));
    take(&mut world, 2, enter(1, "c"));
    assert!(signs(&world, "c"));
    assert_listed(&world, &["c", "home", "a"]);
    world.pass(181, 4);
    assert_listed(&world, &["c", "home"]);
}

#[test]
fn a_duty_that_ends_without_a_return_has_no_overlap() {
    let ends: [&dyn Fn(&mut World); 2] = [&|world| hand_over(world, 3), &|world| {
        take(world, 1, set(1, RegionState::Evacuated, None));
    }];
    for end in ends {
        let mut world = world();
        // A recovery in the past is no reason to distrust this stand-in.
        take(&mut world, 1, revoke_region(1));
        hand_over(&mut world, 2);
        end(&mut world);
        assert!(!signs(&world, "a"));
        assert!(!world.ledger.is_in_overlap(region(2), region(1), at(world.now)));
        world.pass(180, 4);
        assert_eq!(owner(&world, "a"), Ok(2));
        world.pass(1, 4);
        assert_eq!(owner(&world, "a"), Err(NoTokenKey::Ended));
    }
}

#[test]
fn the_key_of_a_removed_stand_in_ends_at_once() {
    let removal = |world: &mut World| {
        let mut regions = regions();
        regions[0] = entry(1, &[3]);
        let active = [1, 2, 3, 4].into_iter().filter(|number| world.ledger.serves(region(*number)));
        let active: Vec<u16> = active.collect();
        switch(world, &active, 2, &regions);
    };
    let ends: [&dyn Fn(&mut World); 2] = [&|world| take(world, 1, withdraw(2)), &removal];
    for end in ends {
        for has_returned in [false, true] {
            let mut world = world();
            hand_over(&mut world, 2);
            if has_returned {
                bring_back(&mut world);
            }
            end(&mut world);
            assert_listed(&world, &["home"]);
            assert_eq!(owner(&world, "a"), Err(NoTokenKey::Ended));
            assert!(!signs(&world, "a"));
            assert!(!world.ledger.is_in_overlap(region(2), region(1), at(world.now)));
        }
    }
}

#[test]
fn ending_the_stand_in_of_a_revoked_region_closes_every_window_at_once() {
    for is_by_others in [false, true] {
        let mut world = world();
        let decide = |world: &mut World, command| {
            if is_by_others {
                take_with_two(world, [3, 4], command);
            } else {
                take(world, 1, command);
            }
        };
        hand_over(&mut world, 3);
        hand_over(&mut world, 2);
        decide(&mut world, revoke_region(1));
        assert_eq!([owner(&world, "a"), owner(&world, "b")], [Ok(2), Ok(3)]);
        assert_eq!(owner(&world, "home").is_err(), is_by_others);
        decide(&mut world, set(1, RegionState::Evacuated, None));
        assert_eq!([owner(&world, "a"), owner(&world, "b")], [Err(NoTokenKey::Ended); 2]);
    }
}

#[test]
fn a_stand_in_that_is_revoked_or_gets_another_identity_loses_its_keys_at_once() {
    let readmission = |world: &mut World| {
        let mut regions = regions();
        regions[1].identity = identity(9);
        switch(world, &[3, 4, 1, 2], 2, &regions);
    };
    let ends: [&dyn Fn(&mut World); 2] =
        [&|world| take_with_two(world, [3, 4], revoke_region(2)), &readmission];
    for end in ends {
        let mut world = world();
        take(&mut world, 2, enter(4, "c"));
        hand_over(&mut world, 2);
        end(&mut world);
        assert_listed(&world, &["home"]);
        assert_eq!(world.ledger.failover_key(region(2), id("c")), None);
    }
}

#[test]
fn the_stand_in_its_home_or_two_others_revoke_a_failover_key() {
    for by in [[2].as_slice(), &[1], &[3, 4]] {
        let mut world = world();
        hand_over(&mut world, 2);
        for number in by {
            assert_eq!(owner(&world, "a"), Ok(2));
            world.propose(*number, revoke_key(2, "a"));
        }
        assert_eq!(owner(&world, "a"), Err(NoTokenKey::Ended));
        assert_eq!(world.propose(2, revoke_key(2, "a")), Outcome::Duplicate);
        assert_eq!(world.propose(2, revoke_key(2, "b")), refused(Objection::Unknown));
        assert_eq!(world.propose(2, enter(1, "a")), refused(Objection::Conflict));
        take(&mut world, 2, enter(1, "c"));
        assert_listed(&world, &["c", "home"]);
    }
}

#[test]
fn a_window_ends_by_the_signed_time_while_replicated_time_stands_still() {
    let mut world = world();
    hand_over(&mut world, 2);
    world.now += 3_600;
    bring_back(&mut world);
    assert_eq!(world.ledger.time(), at(NOW));
    assert!(signs(&world, "a"));
}

#[test]
fn a_wrong_clock_in_the_deciding_region_does_not_move_the_end() {
    let right = NOW + 1_000;
    for [asks, decides] in [[1, 2], [2, 1]] {
        for wrong in [right - 600, right + 61, right + 600] {
            let mut world = world();
            hand_over(&mut world, 2);
            world.pass(1_000, 4);
            assert_eq!(world.propose(asks, ask_return(1)), Outcome::Pending);
            world.now = wrong;
            take(&mut world, decides, ask_return(1));
            world.now = right;
            for (seconds, may_sign) in [(10, true), (1, false), (169, false)] {
                world.now += seconds;
                assert_eq!(signs(&world, "a"), may_sign, "{decides} {wrong}");
                assert_listed(&world, &["home", "a"]);
            }
            world.now += 1;
            assert_listed(&world, &["home"]);
            assert_eq!(
                world.ledger.failover_windows(region(1))[0].end.unwrap().until,
                at(right + 180)
            );
        }
    }
}

#[test]
fn a_leader_that_forges_the_reports_of_the_time_does_not_keep_its_key_listed() {
    let mut world = world();
    hand_over(&mut world, 2);
    assert_eq!(world.propose(1, ask_return(1)), Outcome::Pending);
    world.pass(600, 4);
    take(&mut world, 2, ask_return(1));
    world.now = NOW;
    assert!(!signs(&world, "a"));
    assert_listed(&world, &["home"]);
}

#[test]
fn a_rotation_follows_the_end_of_a_window_also_after_its_key_is_purged() {
    let mut world = world();
    let to_follow =
        |world: &World| world.ledger.revocation_to_follow(region(1), KeyPurpose::AccessToken);
    hand_over(&mut world, 2);
    bring_back(&mut world);
    world.pass(180, 4);
    assert_eq!(to_follow(&world), None);
    world.pass(1, 4);
    assert_eq!(to_follow(&world), Some(at(NOW + 181)));
    hand_over(&mut world, 3);
    world.pass(2 * 3_600, 4);
    assert_eq!(owner(&world, "a"), Err(NoTokenKey::Unknown));
    assert_eq!(to_follow(&world), Some(at(NOW + 181)));
    assert_eq!(world.ledger.revocation_to_follow(region(2), KeyPurpose::AccessToken), None);
}

#[test]
fn windows_leave_the_last_rows_for_delegated_keys_to_restarts() {
    let purpose = KeyPurpose::AccessTokenDelegated;
    let mut world = world();
    hand_over(&mut world, 2);
    bring_back(&mut world);
    world.pass(181, 4);
    for number in 0..26 {
        assert!(world.ledger.revocation_to_follow(region(1), purpose).is_some());
        take(&mut world, 1, Command::PublishKey(publish(&format!("{number}"), purpose)));
    }
    assert_eq!(world.ledger.revocation_to_follow(region(1), purpose), None);
    assert!(world.ledger.revocation_to_follow(region(1), KeyPurpose::AccessToken).is_some());
}

#[test]
fn a_machine_needs_its_own_current_key_for_each_algorithm() {
    let mut world = world();
    let both = [Algorithm::EdDsa, Algorithm::Rs256];
    let needs = FailoverNeeds::from([(region(1), both.into()), (region(3), both.into())]);
    let missing = |world: &World, held: &str| {
        let missing = world.ledger.missing_failover_keys(region(2), &needs, |kid| kid == id(held));
        assert!(missing.iter().all(|(home, _)| *home == region(1)));
        missing.into_iter().map(|(_, algorithm)| algorithm).collect::<Vec<_>>()
    };
    assert_eq!(missing(&world, "a"), [Algorithm::Rs256]);
    assert_eq!(missing(&world, "b"), both);
    hand_over(&mut world, 2);
    assert_eq!(missing(&world, "a"), [Algorithm::Rs256]);
    bring_back(&mut world);
    assert_eq!(missing(&world, "a"), both);
}

#[test]
fn a_key_is_destroyed_after_its_window_and_an_unknown_one_only_on_a_fresh_view() {
    let mut world = world();
    let is_over = |world: &World, name: &str, age: u64, is_fresh| {
        world.ledger.is_failover_key_over(region(2), (id(name), at(NOW)), at(NOW + age), is_fresh)
    };
    assert!(!is_over(&world, "a", 86_400, true));
    assert!(!is_over(&world, "restored", 600, true));
    assert!(!is_over(&world, "restored", 601, false));
    assert!(is_over(&world, "restored", 601, true));
    hand_over(&mut world, 2);
    assert!(!is_over(&world, "a", 86_400, true));
    bring_back(&mut world);
    assert!(!is_over(&world, "a", 180, true));
    assert!(is_over(&world, "a", 181, false));
}

#[test]
fn the_keys_of_lost_key_stores_make_room_unless_they_may_have_signed() {
    let mut world = world();
    world.pass(1, 4);
    for number in 0..FAILOVER_KEYS_ALIKE_MAX {
        assert_eq!(owner(&world, "a"), Err(NoTokenKey::Waiting));
        take(&mut world, 2, enter(1, &number.to_string()));
    }
    assert_eq!(owner(&world, "a"), Err(NoTokenKey::Unknown));
    assert_eq!(owner(&world, "b"), Err(NoTokenKey::Waiting));
    hand_over(&mut world, 2);
    assert_eq!(world.propose(2, enter(1, "c")), refused(Objection::TableFull));
    take(&mut world, 2, revoke_key(2, "7"));
    take(&mut world, 2, enter(1, "c"));
}

#[test]
fn drills_in_a_row_fill_neither_the_table_nor_the_key_set() {
    let mut world = world();
    for number in 0..FAILOVER_WINDOWS_MAX + 2 {
        for machine in 0..2 {
            take(&mut world, 2, enter(1, &format!("{number} {machine}")));
        }
        hand_over(&mut world, 2);
        bring_back(&mut world);
    }
    take(&mut world, 2, enter(1, "last"));
    hand_over(&mut world, 2);
    assert_eq!(world.ledger.failover_windows(region(1)).len(), FAILOVER_WINDOWS_MAX);
    assert_eq!(world.ledger.failover_keys().count(), 2 * FAILOVER_WINDOWS_MAX);
    let listed = key_set(&world, 1, KeySet::Tokens);
    assert_eq!(listed.len(), JWK_SET_KEYS_MAX);
    assert_eq!(listed[..2], [id("last"), id("home")]);
}

#[test]
fn the_key_that_has_begun_to_sign_last_is_the_first_of_the_set() {
    for names in [["x", "y"], ["y", "x"]] {
        let mut world = World::new(1, 1);
        world.activate(1, "response", KeyPurpose::Response);
        for name in names {
            world.pass(1, 1);
            world.activate(1, name, KeyPurpose::AccessToken);
        }
        take(&mut world, 1, Command::PublishKey(publish("spare", KeyPurpose::AccessToken)));
        assert_listed(&world, &[names[1], names[0], "spare", "response"]);
        assert_eq!(owner(&world, "response"), Err(NoTokenKey::OtherPurpose));
    }
}

/// Returns the proposers of a command, and the command.
fn step() -> impl Strategy<Value = (Vec<u16>, Command)> {
    let name = || (0_u8..6).prop_map(|number| number.to_string());
    let state = prop_oneof![Just(RegionState::Draining), Just(RegionState::Evacuated)];
    prop_oneof![
        5 => (2_u16..4, name()).prop_map(|(by, name)| (vec![by], enter(1, &name))),
        4 => (state, prop::option::of(2_u16..4)).prop_map(|(state, to)| (vec![1], set(1, state, to))),
        3 => Just((vec![4, 1], ask_return(1))),
        1 => (2_u16..4, name()).prop_map(|(of, name)| (vec![of], revoke_key(of, &name))),
        1 => (2_u16..4).prop_map(|stand_in| (vec![1], withdraw(stand_in))),
        1 => (1_u16..4).prop_map(|of| (vec![of], revoke_region(of))),
        1 => Just((vec![3, 4], revoke_region(2))),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, ..ProptestConfig::default() })]

    /// The steps take less time than the ledger keeps an ended key.
    #[test]
    fn a_key_is_open_exactly_in_one_duty_and_listed_for_three_minutes_more(
        steps in prop::collection::vec((step(), 0_u64..100), 1..30)
    ) {
        let mut world = world();
        // The time at which each key was first seen after its duty.
        let mut ended = BTreeMap::new();
        for ((proposers, command), later) in steps {
            world.pass(later, 4);
            for by in proposers {
                world.propose(by, command.clone());
            }
            let ledger = &world.ledger;
            let on_duty = ledger.serving_stand_in(region(1));
            for key in ledger.failover_keys() {
                if key.is_current() {
                    prop_assert!(!ended.contains_key(&key.kid), "{key:?}");
                    let is_open = key.state == FailoverKeyState::Open;
                    prop_assert_eq!(is_open, on_duty == Some(key.stand_in));
                    prop_assert_eq!(key.is_listed(at(world.now)), is_open);
                } else if key.is_listed(at(world.now)) {
                    prop_assert!(world.now <= *ended.entry(key.kid).or_insert(world.now) + 180);
                    prop_assert!(!key.signs(at(world.now)) || ledger.serves(region(1)));
                }
            }
            let bytes = ledger.snapshot(&SnapshotMetadata::default());
            prop_assert_eq!(&Ledger::restore(&bytes, ledger.genesis()).unwrap().1, ledger);
        }
    }
}
