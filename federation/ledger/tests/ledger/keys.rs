//! Tests the life cycle of keys: published, acknowledged, active, retired, revoked.

use exequatur_core::fixed::FixedBytes;
use exequatur_ledger::{
    ACTIVATION_WAIT, AcknowledgeKey, ActivateKey, Command, KEY_LIFETIME_MAX, KEYS_PER_REGION_MAX,
    KeyAlgorithm, KeyPurpose, KeyState, KeyThumbprint, LedgerKey, Objection, Outcome, PURGE_MARGIN,
    PublishKey, RetireKey, RevokeKey, RevokeRegion,
};

use super::{
    regions::evacuate,
    world::{World, at, kid, ledger_key, node, publish, refused, region},
};

const PURPOSE: KeyPurpose = KeyPurpose::AccessToken;

fn activate(kid: KeyThumbprint) -> Command {
    Command::ActivateKey(ActivateKey { kid })
}

fn acknowledge(number: u16, kid: KeyThumbprint, by: (u16, u16)) -> Command {
    let node = node(by.0, by.1);
    Command::AcknowledgeKey(AcknowledgeKey { region: region(number), kid, node })
}

fn retire(kid: KeyThumbprint, until: u64) -> Command {
    Command::RetireKey(RetireKey { kid, verifies_until: at(until) })
}

fn revoke(number: u16, kid: KeyThumbprint) -> Command {
    Command::RevokeKey(RevokeKey { region: region(number), kid })
}

fn state(world: &World, number: u16, kid: KeyThumbprint) -> KeyState {
    world.ledger.key(region(number), kid).unwrap().state
}

fn published(world: &mut World, number: u16, name: &str) -> KeyThumbprint {
    let command = publish(name, PURPOSE);
    let kid = command.kid;
    assert_eq!(world.propose(number, Command::PublishKey(command)), Outcome::Applied);
    kid
}

#[test]
fn key_signs_only_after_all_nodes_know_it() {
    let mut world = World::new(3, 2);
    let kid = published(&mut world, 1, "a");
    let nodes: Vec<(u16, u16)> = (1..=3).flat_map(|n| [(n, 0), (n, 1)]).collect();
    for by in nodes {
        assert_eq!(world.propose(1, activate(kid)), refused(Objection::NotReady));
        assert_eq!(world.propose(by.0, acknowledge(1, kid, by)), Outcome::Applied);
        assert_eq!(world.propose(by.0, acknowledge(1, kid, by)), Outcome::Duplicate);
    }
    assert_eq!(world.propose(1, activate(kid)), Outcome::Applied);
    assert_eq!(state(&world, 1, kid), KeyState::Active);
    assert_eq!(world.propose(1, activate(kid)), Outcome::Duplicate);
}

#[test]
fn activation_waits_for_new_nodes_but_not_evacuated_regions() {
    let mut world = World::new(3, 1);
    let kid = published(&mut world, 1, "a");
    world.propose(1, acknowledge(1, kid, (1, 0)));
    world.propose(2, acknowledge(1, kid, (2, 0)));
    assert_eq!(world.propose(1, activate(kid)), refused(Objection::NotReady));
    evacuate(&mut world, 3);
    let join = exequatur_ledger::Join { ticket: super::world::ticket(2, 1) };
    world.propose(2, Command::Join(join));
    assert_eq!(world.propose(1, activate(kid)), refused(Objection::NotReady));
    world.propose(2, acknowledge(1, kid, (2, 1)));
    assert_eq!(world.propose(1, activate(kid)), Outcome::Applied);
}

#[test]
fn majority_activates_a_key_after_15_minutes() {
    let mut world = World::new(3, 1);
    let kid = published(&mut world, 1, "a");
    world.propose(1, acknowledge(1, kid, (1, 0)));
    world.pass(u64::from(ACTIVATION_WAIT.seconds()), 3);
    assert_eq!(world.propose(1, activate(kid)), refused(Objection::NotReady));
    world.propose(2, acknowledge(1, kid, (2, 0)));
    assert_eq!(world.propose(1, activate(kid)), Outcome::Applied);
    let mut world = World::new(3, 1);
    let kid = published(&mut world, 1, "a");
    world.propose(1, acknowledge(1, kid, (1, 0)));
    world.propose(2, acknowledge(1, kid, (2, 0)));
    world.pass(u64::from(ACTIVATION_WAIT.seconds()) - 1, 3);
    assert_eq!(world.propose(1, activate(kid)), refused(Objection::NotReady));
}

#[test]
fn replaced_machine_delays_a_key_15_minutes_at_most() {
    let mut world = World::new(1, 3);
    let kid = published(&mut world, 1, "a");
    world.propose(1, acknowledge(1, kid, (1, 0)));
    assert_eq!(world.propose(1, activate(kid)), refused(Objection::NotReady));
    world.pass(u64::from(ACTIVATION_WAIT.seconds()), 1);
    assert_eq!(world.propose(1, activate(kid)), Outcome::Applied);
}

#[test]
fn majority_activates_a_key_at_once_after_revocation() {
    let mut world = World::new(3, 1);
    world.activate(1, "first", PURPOSE);
    let first = kid(&ledger_key("first"));
    let second = published(&mut world, 1, "second");
    world.propose(1, acknowledge(1, second, (1, 0)));
    world.propose(2, acknowledge(1, second, (2, 0)));
    assert_eq!(world.propose(1, activate(second)), refused(Objection::NotReady));
    assert_eq!(world.propose(1, revoke(1, first)), Outcome::Applied);
    assert_eq!(world.propose(1, activate(second)), Outcome::Applied);
    // Another key signs again, so a majority is no longer enough.
    let third = published(&mut world, 1, "third");
    world.propose(1, acknowledge(1, third, (1, 0)));
    world.propose(2, acknowledge(1, third, (2, 0)));
    assert_eq!(world.propose(1, activate(third)), refused(Objection::NotReady));
    // A majority is not enough for a key of another purpose either.
    let other = publish("other", KeyPurpose::Response);
    world.propose(1, Command::PublishKey(other.clone()));
    world.propose(1, acknowledge(1, other.kid, (1, 0)));
    world.propose(2, acknowledge(1, other.kid, (2, 0)));
    assert_eq!(world.propose(1, activate(other.kid)), refused(Objection::NotReady));
}

#[test]
fn a_region_acknowledges_for_its_own_nodes_only() {
    let mut world = World::new(3, 1);
    let kid = published(&mut world, 1, "a");
    assert_eq!(world.propose(2, acknowledge(1, kid, (3, 0))), refused(Objection::NotAuthorised));
    assert_eq!(world.propose(2, acknowledge(1, kid, (2, 7))), refused(Objection::UnknownNode));
    assert_eq!(
        world.propose(2, acknowledge(2, kid, (2, 0))),
        refused(Objection::Unknown),
        "the key of another region"
    );
    world.propose(1, retire(kid, world_now(&world)));
    assert_eq!(world.propose(2, acknowledge(1, kid, (2, 0))), refused(Objection::WrongState));
}

fn world_now(world: &World) -> u64 {
    world.now
}

#[test]
fn published_key_needs_its_thumbprint_and_suitable_purpose() {
    let mut world = World::new(3, 1);
    let good = publish("a", PURPOSE);
    let wrong = PublishKey { kid: FixedBytes([1; 32]), ..good.clone() };
    assert_eq!(world.propose(1, Command::PublishKey(wrong)), refused(Objection::Invalid));
    let no_point = LedgerKey::P256(FixedBytes([2; 33]));
    let broken = PublishKey { key: no_point, ..good.clone() };
    assert_eq!(world.propose(1, Command::PublishKey(broken)), refused(Objection::Invalid));
    let unfit = PublishKey { algorithm: KeyAlgorithm::Es256, ..good.clone() };
    assert_eq!(world.propose(1, Command::PublishKey(unfit)), refused(Objection::Invalid));
    let mut modulus = [0xa5; 256];
    modulus[255] |= 1;
    let rsa = LedgerKey::Rsa2048(Box::new(FixedBytes(modulus)));
    let rsa = |purpose| PublishKey {
        purpose,
        algorithm: KeyAlgorithm::Ps256,
        kid: kid(&rsa),
        key: rsa.clone(),
    };
    let others = KeyPurpose::ALL.into_iter().filter(|of| !KeyPurpose::OF_TOKENS.contains(of));
    for purpose in others {
        assert_eq!(
            world.propose(1, Command::PublishKey(rsa(purpose))),
            refused(Objection::Invalid)
        );
    }
    assert_eq!(world.propose(1, Command::PublishKey(rsa(PURPOSE))), Outcome::Applied);
    assert_eq!(world.propose(1, Command::PublishKey(good.clone())), Outcome::Applied);
    assert_eq!(world.propose(1, Command::PublishKey(good.clone())), Outcome::Duplicate);
    let other = PublishKey { purpose: KeyPurpose::Audit, ..good };
    assert_eq!(world.propose(1, Command::PublishKey(other)), refused(Objection::Conflict));
}

#[test]
fn publishing_another_regions_key_does_not_affect_that_region() {
    let mut world = World::new(3, 1);
    let theirs = publish("a", PURPOSE);
    assert_eq!(world.propose(2, Command::PublishKey(theirs.clone())), Outcome::Applied);
    assert_eq!(world.propose(1, Command::PublishKey(theirs.clone())), Outcome::Applied);
    assert_eq!(world.propose(2, revoke(2, theirs.kid)), Outcome::Applied);
    assert_eq!(state(&world, 1, theirs.kid), KeyState::Published);
    assert_eq!(world.ledger.revoked_keys(region(2)).collect::<Vec<_>>(), [theirs.kid]);
    assert_eq!(world.ledger.revoked_keys(region(1)).count(), 0);
    // Keys that sign heads must be unique, because only its key shows which region made a
    // cosignature.
    let purposes = [KeyPurpose::Audit, KeyPurpose::Witness];
    for purpose in purposes {
        let name = format!("{purpose:?}");
        let first = Command::PublishKey(publish(&name, purpose));
        assert_eq!(world.propose(1, first), Outcome::Applied);
        for other in purposes {
            let second = Command::PublishKey(publish(&name, other));
            assert_eq!(world.propose(2, second), refused(Objection::Conflict));
        }
    }
}

#[test]
fn retired_key_verifies_until_its_extendable_end() {
    let mut world = World::new(3, 1);
    world.activate(1, "a", PURPOSE);
    let kid = kid(&ledger_key("a"));
    let now = world.now;
    assert_eq!(world.propose(1, retire(kid, now - 1)), refused(Objection::Expired));
    assert_eq!(world.propose(1, retire(kid, now + 600)), Outcome::Applied);
    assert_eq!(world.propose(1, retire(kid, now + 500)), Outcome::Duplicate);
    assert_eq!(world.propose(1, retire(kid, now + 700)), Outcome::Applied);
    assert_eq!(state(&world, 1, kid), KeyState::Retired(at(now + 700)));
    assert_eq!(world.propose(1, activate(kid)), refused(Objection::WrongState));
    let verifies = |world: &World, seconds| {
        world.ledger.verifying_keys(region(1), at(seconds)).any(|(other, _)| other == kid)
    };
    assert!(verifies(&world, now + 700) && !verifies(&world, now + 701));
    world.pass(700 + u64::from(PURGE_MARGIN.seconds()), 3);
    assert!(world.ledger.key(region(1), kid).is_some());
    world.pass(60, 3);
    assert!(world.ledger.key(region(1), kid).is_none(), "forgotten");
    // An end that is too far ahead is reduced to the maximum.
    let far = published(&mut world, 1, "far");
    world.propose(1, retire(far, u64::MAX));
    let end = world.now + u64::from(KEY_LIFETIME_MAX.seconds());
    assert_eq!(state(&world, 1, far), KeyState::Retired(at(end)));
}

#[test]
fn a_revoked_key_verifies_nothing_and_never_returns() {
    let mut world = World::new(3, 1);
    world.activate(1, "a", PURPOSE);
    let kid = kid(&ledger_key("a"));
    assert_eq!(world.propose(1, revoke(1, kid)), Outcome::Applied);
    assert_eq!(world.propose(1, revoke(1, kid)), Outcome::Duplicate);
    assert_eq!(world.ledger.verifying_keys(region(1), at(world.now)).count(), 0);
    let again = Command::PublishKey(publish("a", PURPOSE));
    assert_eq!(world.propose(1, again), refused(Objection::Conflict));
    assert_eq!(world.propose(1, retire(kid, world.now)), refused(Objection::WrongState));
    world.pass(1_000 * 86_400, 3);
    world.pass(60, 3);
    assert!(matches!(state(&world, 1, kid), KeyState::Revoked(_)));
}

#[test]
fn revoking_a_foreign_key_takes_two_regions() {
    let mut world = World::new(3, 1);
    world.activate(1, "a", PURPOSE);
    let kid = kid(&ledger_key("a"));
    assert_eq!(world.propose(2, revoke(1, kid)), Outcome::Pending);
    assert_eq!(world.propose(2, revoke(1, kid)), Outcome::Duplicate);
    assert_eq!(state(&world, 1, kid), KeyState::Active);
    assert_eq!(world.propose(3, revoke(1, kid)), Outcome::Applied);
    assert!(matches!(state(&world, 1, kid), KeyState::Revoked(_)));
    assert_eq!(world.propose(2, revoke(1, FixedBytes([0; 32]))), refused(Objection::Unknown));
}

#[test]
fn the_keys_of_a_revoked_region_verify_nothing() {
    let mut world = World::new(3, 1);
    world.activate(1, "a", PURPOSE);
    for number in [2, 3] {
        world.propose(number, Command::RevokeRegion(RevokeRegion { region: region(1) }));
    }
    assert_eq!(world.ledger.verifying_keys(region(1), at(world.now)).count(), 0);
}

#[test]
fn keys_per_region_are_limited() {
    let mut world = World::new(3, 1);
    for n in 0..KEYS_PER_REGION_MAX {
        let command = publish(&format!("key {n}"), PURPOSE);
        assert_eq!(world.propose(1, Command::PublishKey(command)), Outcome::Applied);
    }
    let one_more = || Command::PublishKey(publish("one more", PURPOSE));
    assert_eq!(world.propose(1, one_more()), refused(Objection::TableFull));
    assert_eq!(world.propose(2, one_more()), Outcome::Applied);
}

#[test]
fn audit_keys_are_remembered_for_over_a_year() {
    let mut world = World::new(1, 1);
    let keys = [
        ("token", KeyPurpose::AccessToken),
        ("audit", KeyPurpose::Audit),
        ("witness", KeyPurpose::Witness),
    ];
    for (name, purpose) in keys {
        world.activate(1, name, purpose);
        let until = world.ledger.time().seconds() + 100;
        assert_eq!(world.propose(1, retire(kid(&ledger_key(name)), until)), Outcome::Applied);
    }
    let known = |world: &World| {
        keys.map(|(name, _)| world.ledger.key(region(1), kid(&ledger_key(name))).is_some())
    };
    assert_eq!(known(&world), [true; 3]);
    world.pass(366 * 86_400, 1);
    assert_eq!(known(&world), [false, true, true]);
    world.pass(40 * 86_400, 1);
    assert_eq!(known(&world), [false; 3]);
}
