//! Tests that a ledger has only one snapshot, and that no other bytes are accepted.

use exequatur_core::fixed::{Digest, FixedBytes, List};
use exequatur_ledger::{
    Command, EnvelopeError, KeyPurpose, Kind, Ledger, LogId, Member, Membership, Mode,
    SnapshotError, SnapshotMetadata, TABLE_BYTES_MAX, Target, envelope, membership::NodeId,
};

use super::{
    checkpoints::{Log, anchor, cosign, cosignature, name, with_audit_keys},
    failover_keys::enter,
    regions::evacuate,
    world::{DAY, NOW, World, node, publish, region, revoke, status},
};

/// Returns the tables of a snapshot, without the head that contains the digest over all outcomes.
pub(crate) fn tables(snapshot: &[u8], genesis: Digest) -> Vec<u8> {
    Ledger::restore(snapshot, genesis).unwrap();
    let (head, rest) = envelope::open(snapshot, TABLE_BYTES_MAX).unwrap();
    assert_eq!(head.kind, Kind::SnapshotMetadata);
    rest[..rest.len() - 32 - envelope::FRAME_BYTES].to_vec()
}

/// Returns a ledger with rows in its tables.
fn busy() -> World {
    let mut world = with_audit_keys(4);
    let tree = Log::with_records(9, 1);
    world.propose(1, Command::AnchorCheckpoint(anchor(1, 1, &tree, 0)));
    world.propose(2, cosign(2, vec![cosignature(2, name(1, 1), tree.head())]));
    world.propose(1, Command::PublishKey(publish("waiting", KeyPurpose::Response)));
    for (list, index) in [(1, 0), (1, 1), (1, 1 << 19), (u64::MAX, (1 << 20) - 1)] {
        let target = Target::Status(status(list, index));
        world.propose(1, revoke(1, target, Mode::Cutoff, NOW + DAY));
        world.propose(3, revoke(2, target, Mode::Cutoff, NOW + DAY));
    }
    for target in [
        Target::Session(FixedBytes([0xff; 16])),
        Target::Subject(FixedBytes([0; 16])),
        Target::Client(1),
        Target::BorderRule(300),
        Target::List(exequatur_verify::status_list::ListId::new(4)),
    ] {
        world.propose(1, revoke(1, target, Mode::Cutoff, NOW + DAY));
    }
    for (target, hours) in
        [(Target::Session(FixedBytes([5; 16])), 2), (Target::Subject(FixedBytes([6; 16])), 24)]
    {
        world.propose(1, revoke(1, target, Mode::Logout(hours), NOW + DAY));
    }
    let leave = exequatur_ledger::Leave { node: node(2, 0) };
    world.propose(1, Command::Leave(leave));
    world.propose(3, enter(2, "failover key"));
    evacuate(&mut world, 4);
    let policy = super::world::policy(7);
    world.propose(
        3,
        Command::AnnounceConfig(exequatur_ledger::AnnounceConfig {
            policy,
            scope: exequatur_ledger::ConfigScope::Federation(exequatur_ledger::DocumentOutline {
                regions: List::new(super::world::entries(4)).unwrap(),
                scope: exequatur_ledger::ApprovalScope::AllRegions,
            }),
        }),
    );
    let leave = exequatur_ledger::Leave { node: node(4, 0) };
    world.propose(4, Command::Leave(leave));
    world
}

fn head() -> SnapshotMetadata {
    let log_id = |index| Some(LogId { term: 3, leader: node(1, 0), index });
    let member = |n| Member { region: region(n), key: FixedBytes([7; 32]) };
    let nodes: Vec<(NodeId, Member)> = (1..=3).map(|n| (node(n, 0), member(n))).collect();
    let voters = List::new(nodes.iter().map(|(node, _)| *node).collect()).unwrap();
    SnapshotMetadata {
        last: log_id(900),
        membership_at: log_id(7),
        membership: Membership {
            configurations: List::new(vec![voters]).unwrap(),
            nodes: List::new(nodes).unwrap(),
        },
    }
}

#[test]
fn restored_ledger_behaves_like_the_original() {
    let mut world = busy();
    let bytes = world.ledger.snapshot(&head());
    let (read, restored) = Ledger::restore(&bytes, world.ledger.genesis()).unwrap();
    assert_eq!(read, head());
    assert_eq!(restored, world.ledger);
    assert_eq!(restored.snapshot(&head()), bytes);
    let mut other = world.clone();
    other.ledger = restored;
    let target = Target::Status(status(9, 9));
    for command in [
        revoke(1, target, Mode::Cutoff, NOW + DAY),
        Command::PublishKey(publish("more", KeyPurpose::Response)),
    ] {
        assert_eq!(world.propose(1, command.clone()), other.propose(1, command));
    }
    assert_eq!(world.snapshot(), other.snapshot());
}

#[test]
fn a_snapshot_is_written_and_read_one_table_at_a_time() {
    let ledger = busy().ledger;
    let mut parts: Vec<Vec<u8>> = Vec::new();
    let written = ledger.snapshot_in_parts(&head(), |part| {
        parts.push(part.to_vec());
        Ok::<(), SnapshotError>(())
    });
    written.unwrap();
    let bytes = parts.concat();
    assert_eq!(parts.len(), frames(&bytes).len() + 1);

    let mut largest = 0;
    let read = |offset: u64, size: usize| {
        largest = size.max(largest);
        let offset = usize::try_from(offset).unwrap();
        Ok::<_, SnapshotError>(bytes[offset..offset + size].to_vec())
    };
    let restored = Ledger::restore_in_parts(bytes.len() as u64, read, ledger.genesis());
    assert_eq!(restored.unwrap(), (head(), ledger));
    assert_eq!(Some(largest), parts.iter().map(Vec::len).max());
}

#[test]
fn clone_is_unaffected_by_later_entries() {
    let mut world = busy();
    let copy = world.ledger.clone();
    let bytes = copy.snapshot(&head());
    for index in 0..50 {
        let target = Target::Status(status(1, index));
        world.propose(1, revoke(1, target, Mode::Cutoff, NOW + DAY));
    }
    evacuate(&mut world, 3);
    assert_eq!(copy.snapshot(&head()), bytes);
    assert_ne!(world.ledger.snapshot(&head()), bytes);
}

#[test]
fn an_empty_ledger_has_a_snapshot_too() {
    let empty = Ledger::new(FixedBytes([1; 32]));
    let bytes = empty.snapshot(&SnapshotMetadata::default());
    let (_, restored) = Ledger::restore(&bytes, FixedBytes([1; 32])).unwrap();
    assert_eq!(restored, empty);
}

#[test]
fn a_snapshot_that_is_cut_at_any_byte_is_refused() {
    let world = busy();
    let bytes = world.ledger.snapshot(&head());
    for length in 0..bytes.len() {
        assert!(Ledger::restore(&bytes[..length], world.ledger.genesis()).is_err(), "{length}");
    }
    let mut longer = bytes;
    longer.push(0);
    assert!(Ledger::restore(&longer, world.ledger.genesis()).is_err());
}

#[test]
fn a_snapshot_with_any_byte_changed_is_refused() {
    let world = busy();
    let bytes = world.ledger.snapshot(&head());
    for at in 0..bytes.len() {
        let mut flipped = bytes.clone();
        flipped[at] ^= 1 << (at % 8);
        assert!(Ledger::restore(&flipped, world.ledger.genesis()).is_err(), "byte {at}");
    }
}

/// Returns a snapshot as a forger would write it, with valid checksums and a valid digest.
fn forged(frames: &[(Kind, Vec<u8>)]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for (kind, body) in frames {
        envelope::seal_into(&mut bytes, *kind, body);
    }
    let digest = exequatur_verify::jose::sha256(&bytes);
    envelope::seal_into(&mut bytes, Kind::SnapshotEnd, &digest);
    bytes
}

fn frames(snapshot: &[u8]) -> Vec<(Kind, Vec<u8>)> {
    let mut rest = snapshot;
    let mut frames = Vec::new();
    while !rest.is_empty() {
        let (frame, after) = envelope::open(rest, TABLE_BYTES_MAX).unwrap();
        frames.push((frame.kind, frame.body.to_vec()));
        rest = after;
    }
    assert_eq!(frames.pop().unwrap().0, Kind::SnapshotEnd);
    frames
}

#[test]
fn forged_snapshot_never_panics_or_restores_equal() {
    let world = busy();
    let bytes = world.ledger.snapshot(&head());
    let frames = frames(&bytes);
    assert_eq!(forged(&frames), bytes);
    let genesis = world.ledger.genesis();
    let mut taken = 0;
    let mut refused = 0;
    for at in 0..frames.len() {
        for byte in 0..frames[at].1.len() {
            for change in [1, 0x80, 0xff] {
                let mut other = frames.clone();
                other[at].1[byte] ^= change;
                let bytes = forged(&other);
                match Ledger::restore(&bytes, genesis) {
                    // A snapshot that is accepted is at least in canonical form.
                    Ok((head, ledger)) => {
                        assert_eq!(ledger.snapshot(&head), bytes);
                        taken += 1;
                    }
                    Err(_) => refused += 1,
                }
            }
        }
        let without: Vec<_> =
            frames.iter().enumerate().filter(|(n, _)| *n != at).map(|(_, f)| f.clone()).collect();
        // Only the revocations of a region may be missing.
        let last_tables = at > 14;
        assert_eq!(Ledger::restore(&forged(&without), genesis).is_ok(), last_tables, "frame {at}");
        let mut twice = frames.clone();
        twice.insert(at, frames[at].clone());
        assert!(Ledger::restore(&forged(&twice), genesis).is_err(), "frame {at} twice");
        let mut cut = frames.clone();
        cut[at].1.pop();
        assert!(Ledger::restore(&forged(&cut), genesis).is_err(), "frame {at} cut");
    }
    assert!(taken > 100 && refused > 100, "{taken} taken, {refused} refused");
}

#[test]
fn a_snapshot_of_another_federation_or_level_is_refused_by_name() {
    let world = busy();
    let bytes = world.ledger.snapshot(&head());
    let other = FixedBytes([9; 32]);
    assert_eq!(
        Ledger::restore(&bytes, other).unwrap_err(),
        SnapshotError::Genesis { expected: other, got: world.ledger.genesis() }
    );
    assert_eq!(
        Ledger::restore(b"", other).unwrap_err(),
        SnapshotError::Envelope(EnvelopeError::Truncated)
    );
    let mut raised = World::new(1, 1);
    let unknown = exequatur_ledger::membership::TEST_LEVEL + 1;
    let levels = exequatur_ledger::membership::LevelRange { lowest: 1, highest: unknown };
    let knows =
        exequatur_ledger::membership::NodeDescription { levels, ..super::world::description(1, 0) };
    let ticket = super::world::signed_ticket(knows);
    raised.propose(1, Command::Join(exequatur_ledger::Join { ticket }));
    for level in 1..unknown {
        let raise = exequatur_ledger::RaiseLevel { level: level + 1 };
        let proposal = raised.make_at_level(1, level, Command::RaiseLevel(raise));
        raised.apply(&proposal);
    }
    let error = Ledger::restore(&raised.snapshot(), raised.ledger.genesis()).unwrap_err();
    assert_eq!(error, SnapshotError::Level { got: unknown });
    assert!(error.to_string().contains("upgrade"));
}

#[test]
fn snapshot_contains_every_table() {
    let frames = frames(&busy().ledger.snapshot(&head()));
    let numbers: Vec<u8> = frames[1..].iter().map(|(_, body)| body[1]).collect();
    assert_eq!(numbers, [1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 12, 13, 16, 14, 11, 11]);
    // Every table has rows, so that the tests cover them, except those of removed regions and of later
    // epochs. The tests of copies and of erasures restore the tables 13 and 14.
    for (number, (_, body)) in
        numbers.iter().zip(&frames[1..]).filter(|(number, _)| !matches!(number, 13 | 14))
    {
        assert_eq!(body.len() > 3, !matches!(number, 3 | 12), "table {number}");
    }
}
