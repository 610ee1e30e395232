//! Tests which proposals are admitted, and that each takes effect only once.

use aws_lc_rs::{
    rand::SystemRandom,
    signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair},
};
use exequatur_core::fixed::{FixedBytes, List};
use exequatur_ledger::{
    AnnounceConfig, Command, ConfigScope, Header, IdentityKey, LedgerId, Mode, Objection, Outcome,
    Proposal, RevokeRegion, Signature, StatusTarget, Target, Tick, with_low_s,
};
use exequatur_verify::status_list::ListId;

use super::world::{
    LEDGER, NOW, World, description, digest_of, entry, founding, genesis, header, identity_pair,
    node, policy, refused, region, revoke, sign, signed, signed_ticket,
};

fn announce(version: u64) -> Command {
    Command::AnnounceConfig(AnnounceConfig { policy: policy(version), scope: ConfigScope::Region })
}

#[test]
fn every_node_refuses_a_forged_proposal() {
    let mut world = World::new(3, 1);
    let before = world.ledger.clone();
    // Region 2 proposes in the name of region 1, and signs with its own key.
    let forged = signed(header(1, 1, NOW), announce(1), &identity_pair(2));
    assert_eq!(world.apply(&forged), refused(Objection::Signature));
    let honest = signed(header(1, 1, NOW), announce(1), &identity_pair(1));
    for bit in 0..512 {
        let mut flipped = honest.clone();
        flipped.signature.as_mut().unwrap().0[bit / 8] ^= 1 << (bit % 8);
        assert_eq!(world.ledger.check(&flipped), Err(Objection::Signature), "bit {bit}");
    }
    for change in 0..4 {
        let mut altered = honest.clone();
        match change {
            0 => altered.header.serial += 1,
            1 => altered.header.proposed_at = super::world::at(NOW + 1),
            2 => altered.command = announce(2),
            _ => altered.command = Command::RevokeRegion(RevokeRegion { region: region(1) }),
        }
        assert_eq!(world.ledger.check(&altered), Err(Objection::Signature), "change {change}");
    }
    // Only the digest over outcomes has changed.
    assert_eq!(world.ledger.time(), before.time());
    assert_eq!(world.ledger.config(region(1)), None);
    assert_eq!(world.apply(&honest), Outcome::Applied);
}

#[test]
fn signature_for_another_federation_or_epoch_is_refused() {
    let world = World::new(3, 1);
    for ledger in [
        LedgerId { cluster: FixedBytes([1; 16]), ..LEDGER },
        LedgerId { epoch: LEDGER.epoch + 1, ..LEDGER },
    ] {
        let header = header(1, 1, NOW);
        let message = Proposal::signing_bytes(ledger, &header, &announce(1));
        let signature = Some(sign(&identity_pair(1), &message));
        let foreign = Proposal { header, command: announce(1), signature };
        assert_eq!(world.ledger.check(&foreign), Err(Objection::Signature));
    }
}

#[test]
fn high_s_signature_is_refused() {
    let random = SystemRandom::new();
    let algorithm = &ECDSA_P256_SHA256_FIXED_SIGNING;
    let pkcs8 = EcdsaKeyPair::generate_pkcs8(algorithm, &random).unwrap();
    let pair = EcdsaKeyPair::from_pkcs8(algorithm, pkcs8.as_ref()).unwrap();
    let point = pair.public_key().as_ref();
    let mut compressed: [u8; 33] = point[..33].try_into().unwrap();
    compressed[0] = 0x02 | (point[64] & 1);
    let made = |message: &[u8]| -> Signature {
        FixedBytes(pair.sign(&random, message).unwrap().as_ref().try_into().unwrap())
    };
    let mut genesis = genesis(3, 1);
    let mut entries = genesis.regions.items().to_vec();
    entries[1] = entry(2, &[3]);
    entries[1].identity = IdentityKey::P256(FixedBytes(compressed));
    genesis.regions = List::new(entries).unwrap();
    let mut founders = genesis.founders.items().to_vec();
    founders[1] = signed_ticket(description(2, 0));
    founders[1].signature = with_low_s(&made(&description(2, 0).signing_bytes()));
    genesis.founders = List::new(founders).unwrap();
    let mut world = World::founded(&founding(genesis));
    let mut high = 0;
    let mut low = 0;
    for serial in 1..40 {
        let header = header(2, serial, NOW);
        let message = Proposal::signing_bytes(LEDGER, &header, &announce(serial));
        let signature = made(&message);
        let as_made = Proposal { header, command: announce(serial), signature: Some(signature) };
        if with_low_s(&signature) == signature {
            low += 1;
            assert_eq!(world.apply(&as_made), Outcome::Applied);
        } else {
            high += 1;
            assert_eq!(world.apply(&as_made), refused(Objection::Signature));
            let signature = Some(with_low_s(&signature));
            assert_eq!(world.apply(&Proposal { signature, ..as_made }), Outcome::Applied);
        }
    }
    assert!(high > 0 && low > 0);
}

#[test]
fn only_members_may_propose_for_their_region() {
    let world = World::new(3, 1);
    let cases = [
        (Header { region: region(4), ..header(1, 1, NOW) }, Objection::UnknownRegion),
        (Header { node: node(1, 1), ..header(1, 1, NOW) }, Objection::UnknownNode),
        (Header { node: node(2, 0), ..header(1, 1, NOW) }, Objection::UnknownNode),
        (Header { level: 2, ..header(1, 1, NOW) }, Objection::Level),
        (Header { level: 0, ..header(1, 1, NOW) }, Objection::Level),
    ];
    for (header, objection) in cases {
        for command in [Command::Tick(Tick {}), announce(1)] {
            let proposal = super::world::proposal(header, command);
            assert_eq!(world.ledger.check(&proposal), Err(objection), "{header:?}");
        }
    }
}

#[test]
fn an_unsigned_command_with_a_signature_is_refused() {
    let world = World::new(3, 1);
    let header = header(1, 1, NOW);
    let command = Command::Tick(Tick {});
    let odd = signed(header, command, &identity_pair(1));
    assert_eq!(world.ledger.check(&odd), Err(Objection::Signature));
}

#[test]
fn repeated_proposal_is_applied_once() {
    let mut world = World::new(3, 1);
    let first = world.make(1, announce(1));
    assert_eq!(world.apply(&first), Outcome::Applied);
    let second = world.make(1, announce(2));
    assert_eq!(world.apply(&second), Outcome::Applied);
    let settled = world.snapshot();
    assert_eq!(world.apply(&first), Outcome::Duplicate);
    assert_eq!(world.apply(&second), Outcome::Duplicate);
    assert_eq!(without_digest(&world), without_digest_of(&settled, &world));
}

#[test]
fn serials_are_accepted_only_within_the_window() {
    let mut world = World::new(3, 1);
    let of = |serial| super::world::proposal(header(1, serial, NOW), announce(serial));
    assert_eq!(world.apply(&of(100)), Outcome::Applied);
    assert_eq!(world.apply(&of(36)), refused(Objection::SerialTooOld));
    // Serial 37 is in the window. The command is refused for its content, and stays refused.
    assert_eq!(world.apply(&of(37)), refused(Objection::WrongState));
    assert_eq!(world.apply(&of(37)), refused(Objection::SerialTooOld));
    assert_eq!(world.apply(&of(100)), Outcome::Duplicate);
    assert_eq!(world.apply(&of(101)), Outcome::Applied);
}

#[test]
fn a_refused_proposal_cannot_take_effect_later() {
    let mut world = World::new(3, 1);
    let command = super::world::publish("key", exequatur_ledger::KeyPurpose::Response);
    let kid = command.kid;
    world.propose(1, Command::PublishKey(command));
    let activate = exequatur_ledger::ActivateKey { kid };
    let early = world.make(1, Command::ActivateKey(activate));
    assert_eq!(world.apply(&early), refused(Objection::NotReady));
    world.acknowledge_all(1, kid);
    assert_eq!(world.apply(&early), refused(Objection::SerialTooOld));
    assert_eq!(world.propose(1, Command::ActivateKey(activate)), Outcome::Applied);
}

#[test]
fn revoked_and_evacuated_regions_have_limited_proposals() {
    let mut world = World::new(4, 1);
    let gone = Command::RevokeRegion(RevokeRegion { region: region(4) });
    assert_eq!(world.propose(1, gone.clone()), Outcome::Pending);
    assert_eq!(world.propose(2, gone), Outcome::Applied);
    let status = Target::Status(StatusTarget { list: ListId::new(7), index: 7 });
    for command in [Command::Tick(Tick {}), announce(1), revoke(4, status, Mode::Cutoff, NOW + 300)]
    {
        assert_eq!(world.propose(4, command), refused(Objection::NotAuthorised));
    }
    super::regions::evacuate(&mut world, 3);
    let outcome = world.propose(3, revoke(3, status, Mode::Cutoff, NOW + 300));
    assert_eq!(outcome, Outcome::Applied);
    assert_eq!(world.propose(3, announce(1)), Outcome::Applied);
    let other = Command::RevokeRegion(RevokeRegion { region: region(1) });
    assert_eq!(world.propose(3, other), refused(Objection::NotAuthorised));
}

/// Returns the tables without the running digest, which changes with every proposal, even one
/// without effect.
fn without_digest(world: &World) -> Vec<u8> {
    without_digest_of(&world.snapshot(), world)
}

fn without_digest_of(snapshot: &[u8], world: &World) -> Vec<u8> {
    super::snapshot::tables(snapshot, world.ledger.genesis())
}

#[test]
fn genesis_digest_must_match_the_ledger() {
    let founding = founding(genesis(3, 1));
    assert_eq!(World::founded(&founding).ledger.genesis(), digest_of(&founding));
}
