//! Tests of a node's directory: creating it, opening it, and rejecting invalid ones.

use std::os::unix::fs::{PermissionsExt as _, symlink};

use exequatur_core::{
    fixed::{Digest, List},
    region::RegionNumber,
    time::UnixTime,
};
use exequatur_ledger::{
    IdentityKey, LogId,
    membership::{
        Ballot, BallotContent, EpochStart, Invitation, LEVELS, NodeDescription, WitnessedProgress,
    },
};

use super::*;
use crate::identity::{EpochDocument, build};

struct Lab {
    _place: tempfile::TempDir,
    directory: ClusterDirectory,
}

impl Lab {
    fn new() -> Self {
        let place = tempfile::tempdir().unwrap();
        let directory = ClusterDirectory::new(place.path().join("cluster"));
        Self { _place: place, directory }
    }

    /// Creates a directory with a node. The signature of its ticket is not checked here.
    fn with_node() -> Self {
        let lab = Self::new();
        let key = lab.directory.make_key().unwrap();
        lab.directory.write_ticket(&ticket(key.public())).unwrap();
        lab
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }
}

fn ticket(key: IdentityKey) -> NodeTicket {
    let description = NodeDescription {
        federation: FixedBytes([1; 32]),
        region: RegionNumber::new(3).unwrap(),
        node: NodeId::new(7).unwrap(),
        key,
        levels: LEVELS,
        build: build(),
    };
    NodeTicket { description, signature: FixedBytes([9; 64]) }
}

fn invite(genesis: Digest) -> Invite {
    let invitation = Invitation {
        cluster: FixedBytes([4; 16]),
        epoch: 2,
        genesis,
        node: NodeId::new(7).unwrap(),
        region: RegionNumber::new(3).unwrap(),
        expires_at: UnixTime::from_seconds(1),
        members: List::empty(),
    };
    Invite { invitation, signature: FixedBytes([9; 64]) }
}

#[test]
fn a_directory_is_private_and_opens_as_the_node_that_was_made() {
    let lab = Lab::new();
    assert_eq!(lab.directory.contents().unwrap(), Contents::Missing);
    let key = lab.directory.make_key().unwrap();
    assert_eq!(lab.directory.contents().unwrap(), Contents::Empty);
    lab.directory.write_ticket(&ticket(key.public())).unwrap();
    assert_eq!(lab.directory.contents().unwrap(), Contents::Node);
    let node = lab.directory.open().unwrap();
    assert_eq!((node.key.public(), node.ticket), (key.public(), ticket(key.public())));
    let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
    assert_eq!((mode(lab.directory.path()), mode(&lab.path(KEY))), (0o700, 0o600));
    assert_eq!(lab.directory.pin().unwrap(), None);
}

#[test]
fn incomplete_initialisation_is_redone() {
    let lab = Lab::new();
    let first = lab.directory.make_key().unwrap();
    let second = lab.directory.make_key().unwrap();
    assert_ne!(first.public(), second.public());
    lab.directory.write_ticket(&ticket(second.public())).unwrap();
    assert_eq!(lab.directory.open().unwrap().key.public(), second.public());
    let again = lab.directory.make_key();
    assert!(
        matches!(again, Err(DirectoryError::File(PrivateFileError::AlreadyExists { .. }))),
        "{again:?}"
    );
}

#[test]
fn unrelated_directory_is_refused() {
    let lab = Lab::new();
    fs::write(lab.directory.path(), "").unwrap();
    assert!(matches!(lab.directory.make_key(), Err(DirectoryError::NoDirectory { .. })));
    let lab = Lab::new();
    DirBuilder::new().mode(0o750).create(lab.directory.path()).unwrap();
    let refused = lab.directory.make_key().unwrap_err();
    assert!(matches!(refused, DirectoryError::Exposed { mode: 0o750, .. }), "{refused}");
    assert!(refused.to_string().contains("run `chmod 700 "), "{refused}");
    let lab = Lab::new();
    DirBuilder::new().mode(0o700).create(lab.directory.path()).unwrap();
    fs::create_dir(lab.path("lost+found")).unwrap();
    assert_eq!(lab.directory.contents().unwrap(), Contents::Empty);
    fs::write(lab.path("photo"), "").unwrap();
    let refused = lab.directory.make_key().unwrap_err();
    assert!(
        matches!(&refused, DirectoryError::Occupied { found, .. } if found == "photo"),
        "{refused}"
    );
    let lab = Lab::new();
    let other = Lab::with_node();
    symlink(other.directory.path(), lab.directory.path()).unwrap();
    assert!(matches!(lab.directory.open(), Err(DirectoryError::Symlink { .. })));
}

#[test]
fn exposed_damaged_linked_or_foreign_key_is_refused() {
    let lab = Lab::with_node();
    let key = lab.path(KEY);
    let good = fs::read(&key).unwrap();
    fs::set_permissions(&key, fs::Permissions::from_mode(0o644)).unwrap();
    let refused = lab.directory.open().unwrap_err();
    assert!(matches!(refused, DirectoryError::File(PrivateFileError::Exposed { .. })), "{refused}");
    fs::set_permissions(&key, fs::Permissions::from_mode(0o600)).unwrap();
    fs::write(&key, &good[1..]).unwrap();
    assert!(matches!(lab.directory.open(), Err(DirectoryError::Key { .. })));
    let other = fs::read(Lab::with_node().path(KEY)).unwrap();
    fs::write(&key, other).unwrap();
    let refused = lab.directory.open().unwrap_err();
    assert!(matches!(refused, DirectoryError::Mismatch { .. }), "{refused}");
    assert!(refused.to_string().contains("rejoin as a new node"), "{refused}");
    fs::rename(&key, lab.path("node.key.old")).unwrap();
    let refused = lab.directory.open().unwrap_err();
    assert!(matches!(refused, DirectoryError::File(PrivateFileError::Missing { .. })), "{refused}");
    symlink(lab.path("node.key.old"), &key).unwrap();
    assert!(matches!(lab.directory.open(), Err(DirectoryError::Symlink { .. })));
}

#[test]
fn a_damaged_ticket_is_named() {
    let lab = Lab::with_node();
    let mut frame = fs::read(lab.directory.ticket_path()).unwrap();
    frame[20] ^= 1;
    fs::write(lab.directory.ticket_path(), frame).unwrap();
    let refused = lab.directory.open().unwrap_err();
    assert!(matches!(refused, DirectoryError::Damaged { .. }), "{refused}");
    assert!(refused.to_string().contains("node.ticket"), "{refused}");
    let empty = Lab::new().directory.open();
    assert!(matches!(empty, Err(DirectoryError::NoNode { .. })), "{empty:?}");
}

#[test]
fn an_invite_pins_once_and_permanently() {
    let lab = Lab::with_node();
    lab.directory.pin_invite(&invite(FixedBytes([5; 32]))).unwrap();
    let ledger = LedgerId { cluster: FixedBytes([4; 16]), epoch: 2 };
    let pin = Pin { ledger, genesis: FixedBytes([5; 32]) };
    assert_eq!(lab.directory.pin().unwrap(), Some(pin));
    for second in [
        lab.directory.pin_invite(&invite(FixedBytes([6; 32]))),
        lab.directory.pin_genesis(b"anything"),
    ] {
        let pinned = FixedBytes([5; 32]);
        assert!(
            matches!(second, Err(DirectoryError::AlreadyPinned { genesis }) if genesis == pinned),
            "{second:?}"
        );
    }
    assert_eq!(lab.directory.pin().unwrap(), Some(pin));
}

#[test]
fn ballot_persists_and_damage_is_an_error() {
    let lab = Lab::with_node();
    assert_eq!(lab.directory.ballot().unwrap(), None);
    let [node, to] = [7, 8].map(|id| NodeId::new(id).unwrap());
    let last = LogId { term: 2, leader: to, index: 9 };
    let yielding = BallotContent { cluster: FixedBytes([4; 16]), epoch: 2, node, last, to };
    let ballot = Ballot { yielding, signature: FixedBytes([9; 64]) };
    lab.directory.write_ballot(&ballot).unwrap();
    assert_eq!(lab.directory.ballot().unwrap(), Some(ballot));
    let mut frame = ballot.seal();
    frame[20] ^= 1;
    fs::write(lab.path("ballot"), frame).unwrap();
    assert!(matches!(lab.directory.ballot(), Err(DirectoryError::Damaged { .. })));
}

fn notice(genesis: u8) -> EpochNotice {
    let founder = NodeId::new(8).unwrap();
    let start = EpochStart {
        cluster: FixedBytes([4; 16]),
        epoch: 1,
        genesis: FixedBytes([genesis; 32]),
        previous: FixedBytes([1; 32]),
        last: LogId { term: 2, leader: founder, index: 9 },
        committed: 8,
        region: RegionNumber::new(3).unwrap(),
        founder,
        key: IdentityKey::Ed25519(FixedBytes([5; 32])),
    };
    EpochNotice { start, signature: FixedBytes([9; 64]) }
}

#[test]
fn next_epoch_directory_survives_an_interrupted_attempt() {
    let lab = Lab::with_node();
    Replacement::begin(&lab.path("federation.json")).unwrap().commit(b"kept").unwrap();
    let beside = |before: u8, notice: &EpochNotice| {
        let begins = EpochDocument::Notice(notice);
        lab.directory.create_for_epoch(FixedBytes([before; 32]), begins, 0, &["federation.json"])
    };
    let first = beside(1, &notice(2)).unwrap();
    fs::write(first.path().join("log"), "of the first attempt").unwrap();
    let next = beside(1, &notice(3)).unwrap();
    assert!(!next.path().join("log").exists());
    assert!(next.path().ends_with("cluster.before-epoch-1"));
    assert_eq!(fs::read(next.path().join("federation.json")).unwrap(), b"kept");
    assert_eq!(next.succeeds().unwrap(), Some(FixedBytes([1; 32])));

    lab.directory.exchange(&next).unwrap();
    assert_eq!(lab.directory.open().unwrap().ticket.description.node, NodeId::new(7).unwrap());
    let ledger = LedgerId { cluster: FixedBytes([4; 16]), epoch: 1 };
    let pin = Pin { ledger, genesis: FixedBytes([3; 32]) };
    assert_eq!(lab.directory.pin().unwrap(), Some(pin));
    assert_eq!((lab.directory.epoch().unwrap(), next.epoch().unwrap()), (Some(notice(3)), None));
    // The old directory is never replaced.
    assert!(matches!(beside(3, &notice(4)), Err(DirectoryError::InTheWay { .. })));
}

#[test]
fn next_epoch_directory_takes_over_a_large_file() {
    let lab = Lab::with_node();
    let note = vec![7; 3 * 1_024 * 1_024];
    Replacement::begin(&lab.path("evidence-keys")).unwrap().commit(&note).unwrap();
    let notice = notice(2);
    let begins = EpochDocument::Notice(&notice);
    let next = lab.directory.create_for_epoch(FixedBytes([1; 32]), begins, 0, &["evidence-keys"]);
    let copy = fs::read(next.unwrap().path().join("evidence-keys")).unwrap();
    assert_eq!(sha256(&copy), sha256(&note));
}

#[test]
fn decisions_and_losses_are_kept() {
    let lab = Lab::with_node();
    lab.directory.write_next_epoch(&notice(2)).unwrap();
    assert_eq!(lab.directory.next_epoch().unwrap(), Some(notice(2)));
    lab.directory.remove_next_epoch().unwrap();
    assert_eq!(lab.directory.next_epoch().unwrap(), None);

    let mut losses = Losses::default();
    assert_eq!(lab.directory.losses().unwrap(), losses);
    let had = WitnessedProgress { starts: 2, held: 9 };
    losses.note(NodeId::new(8).unwrap(), had, WitnessedProgress::default());
    lab.directory.write_losses(&losses).unwrap();
    assert_eq!(lab.directory.losses().unwrap(), losses);
}
