//! Tests that logs only grow, and that no head contradicts an earlier one.

use exequatur_core::fixed::{Digest, FixedBytes, List};
use exequatur_ledger::{
    AnchorCheckpoint, Command, Cosign, Cosignature, Cosigning, KeyPurpose, KeyThumbprint,
    LOGS_PER_REGION_MAX, LogName, Objection, Outcome, RevokeKey, TreeHead, checkpoint_body,
    cosignature_message, read_checkpoint, witness_verifier_key,
};
use exequatur_verify::jose::from_base64url;
use tlog_tiles::{Error, Hash, HashReader, prove_tree, record_hash, stored_hashes, tree_hash};

use super::world::{
    LEDGER, NOW, World, at, entries, founding, genesis, kid, ledger_key, pair, refused, region,
    sign,
};

/// A log with every node of its Merkle tree.
#[derive(Clone, Default)]
pub(crate) struct Log {
    nodes: Vec<Hash>,
    size: u64,
}

impl HashReader for Log {
    fn read_hashes(&self, indexes: &[u64]) -> Result<Vec<Hash>, Error> {
        Ok(indexes.iter().map(|i| self.nodes[usize::try_from(*i).unwrap()]).collect())
    }
}

impl Log {
    pub(crate) fn with_records(records: u64, seed: u8) -> Self {
        let mut log = Self::default();
        log.grow(records, seed);
        log
    }

    pub(crate) fn grow(&mut self, records: u64, seed: u8) {
        for _ in 0..records {
            let added = stored_hashes(self.size, &[seed], self).unwrap();
            self.nodes.extend(added);
            self.size += 1;
        }
    }

    pub(crate) fn head(&self) -> TreeHead {
        TreeHead { size: self.size, root: FixedBytes(tree_hash(self.size, self).unwrap().0) }
    }

    fn proof(&self, from: u64) -> Vec<Digest> {
        let proof = prove_tree(self.size, from, self).unwrap();
        proof.into_iter().map(|hash| FixedBytes(hash.0)).collect()
    }
}

pub(crate) fn name(number: u16, log: u64) -> LogName {
    LogName { region: region(number), log }
}

fn audit(number: u16) -> String {
    format!("audit key of region {number}")
}

fn audit_kid(number: u16) -> KeyThumbprint {
    kid(&ledger_key(&audit(number)))
}

fn witness(number: u16) -> String {
    format!("witness key of region {number}")
}

/// Returns the signed head of a log, with the consistency proof from an older size.
pub(crate) fn anchor(number: u16, log: u64, tree: &Log, from: u64) -> AnchorCheckpoint {
    let body = checkpoint_body(&LEDGER.cluster, name(number, log), &tree.head());
    let proof = if from == 0 { Vec::new() } else { tree.proof(from) };
    AnchorCheckpoint {
        log,
        head: tree.head(),
        kid: audit_kid(number),
        signature: sign(&pair(&audit(number)), &body),
        proof: List::new(proof).unwrap(),
    }
}

pub(crate) fn cosignature(by: u16, log: LogName, head: TreeHead) -> Cosignature {
    let message = cosignature_message(&LEDGER.cluster, log, &head, at(NOW));
    Cosignature { log, head, at: at(NOW), signature: sign(&pair(&witness(by)), &message) }
}

pub(crate) fn cosign(by: u16, cosignatures: Vec<Cosignature>) -> Command {
    let kid = kid(&ledger_key(&witness(by)));
    Command::Cosign(Cosign { kid, cosignatures: List::new(cosignatures).unwrap() })
}

/// Returns a federation whose regions have keys for checkpoints and for cosignatures.
pub(crate) fn with_audit_keys(regions: u16) -> World {
    with_keys(World::new(regions, 1), regions)
}

pub(crate) fn with_keys(mut world: World, regions: u16) -> World {
    for number in 1..=regions {
        world.activate(number, &audit(number), KeyPurpose::Audit);
        world.activate(number, &witness(number), KeyPurpose::Witness);
    }
    world
}

fn anchored(world: &mut World, number: u16, tree: &Log, from: u64) -> Outcome {
    world.propose(number, Command::AnchorCheckpoint(anchor(number, 1, tree, from)))
}

#[test]
fn checkpoint_signs_the_c2sp_text() {
    let head = TreeHead { size: 3, root: FixedBytes([0; 32]) };
    let body = checkpoint_body(&LEDGER.cluster, name(1, 7), &head);
    let text = "exequatur/c1c1c1c1c1c1c1c1c1c1c1c1c1c1c1c1/1/7\n3\n\
                AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=\n";
    assert_eq!(String::from_utf8(body).unwrap(), text);
    let message = cosignature_message(&LEDGER.cluster, name(1, 7), &head, at(NOW));
    assert_eq!(String::from_utf8(message).unwrap(), format!("cosignature/v1\ntime {NOW}\n{text}"));
}

#[test]
fn a_log_grows_by_proven_steps_of_every_size() {
    let mut world = with_audit_keys(3);
    let mut tree = Log::with_records(1, 1);
    assert_eq!(anchored(&mut world, 1, &tree, 0), Outcome::Applied);
    for step in 1..40 {
        let from = tree.size;
        tree.grow(step, 1);
        assert_eq!(anchored(&mut world, 1, &tree, from), Outcome::Applied, "{from} and {step}");
        assert_eq!(anchored(&mut world, 1, &tree, from), Outcome::Duplicate);
    }
    let row = world.ledger.log(name(1, 1)).unwrap();
    assert_eq!(row.anchor.head, tree.head());
}

#[test]
fn head_is_marked_every_ten_seconds_or_when_idle() {
    let mut world = with_audit_keys(3);
    let mut tree = Log::default();
    let applied = Outcome::Applied;
    let duplicate = Outcome::Duplicate;
    // The change of the clock and the number of new records; the outcome, and whether the newest
    // head is then the marked one.
    let steps = [
        (0, 3, applied, true),
        (2, 1, applied, false),
        (7, 1, applied, false),
        (1, 1, applied, true),
        (9, 1, applied, false),
        // The log rests, and anchors its newest head again.
        (0, 0, duplicate, false),
        (1, 0, applied, true),
        (30, 0, duplicate, true),
        (0, 1, applied, true),
        // The clock was an hour ahead, and is set back.
        (3_600, 1, applied, true),
        (-3_600, 1, applied, true),
        (0, 1, applied, false),
    ];
    for (step, (later, records, outcome, is_marked)) in steps.into_iter().enumerate() {
        world.now = world.now.checked_add_signed(later).unwrap();
        let from = tree.size;
        tree.grow(records, 1);
        assert_eq!(anchored(&mut world, 1, &tree, from), outcome, "step {step}");
        let row = world.ledger.log(name(1, 1)).unwrap();
        assert_eq!(row.anchor.head, tree.head(), "step {step}");
        assert_eq!(row.marked.anchor.head == tree.head(), is_marked, "step {step}");
    }
}

#[test]
fn shorter_forked_or_unproven_log_is_refused() {
    let mut world = with_audit_keys(3);
    let tree = Log::with_records(20, 1);
    assert_eq!(anchored(&mut world, 1, &tree, 0), Outcome::Applied);
    assert_eq!(anchored(&mut world, 1, &Log::with_records(20, 2), 0), refused(Objection::Fork));
    assert_eq!(anchored(&mut world, 1, &Log::with_records(19, 1), 0), refused(Objection::Fork));
    assert_eq!(anchored(&mut world, 1, &Log::with_records(19, 2), 0), refused(Objection::Fork));
    // A longer log with another history, once without a proof and once with its own proof.
    let rewritten = Log::with_records(30, 2);
    assert_eq!(anchored(&mut world, 1, &rewritten, 0), refused(Objection::Proof));
    assert_eq!(anchored(&mut world, 1, &rewritten, 20), refused(Objection::Proof));
    // A longer log with the same history, but with the proof from another size, or with one hash
    // too many or too few.
    let mut longer = tree;
    longer.grow(10, 1);
    assert_eq!(anchored(&mut world, 1, &longer, 19), refused(Objection::Proof));
    let good = anchor(1, 1, &longer, 20);
    let mut proof = good.proof.items().to_vec();
    proof.push(FixedBytes([0; 32]));
    let long = AnchorCheckpoint { proof: List::new(proof.clone()).unwrap(), ..good.clone() };
    assert_eq!(world.propose(1, Command::AnchorCheckpoint(long)), refused(Objection::Proof));
    proof.truncate(proof.len() - 2);
    let short = AnchorCheckpoint { proof: List::new(proof).unwrap(), ..good.clone() };
    assert_eq!(world.propose(1, Command::AnchorCheckpoint(short)), refused(Objection::Proof));
    assert_eq!(world.propose(1, Command::AnchorCheckpoint(good)), Outcome::Applied);
}

#[test]
fn first_head_needs_a_size_and_no_proof() {
    let mut world = with_audit_keys(3);
    let mut first = anchor(1, 1, &Log::with_records(5, 1), 0);
    first.proof = List::new(vec![FixedBytes([0; 32])]).unwrap();
    assert_eq!(world.propose(1, Command::AnchorCheckpoint(first)), refused(Objection::Proof));
    for size in [0, 1 << 63, u64::MAX] {
        let mut sized = anchor(1, 1, &Log::with_records(5, 1), 0);
        sized.head.size = size;
        let body = checkpoint_body(&LEDGER.cluster, name(1, 1), &sized.head);
        sized.signature = sign(&pair(&audit(1)), &body);
        let outcome = world.propose(1, Command::AnchorCheckpoint(sized));
        assert_eq!(outcome, refused(Objection::Invalid), "{size}");
    }
}

#[test]
fn a_checkpoint_is_signed_by_an_audit_key_of_its_region() {
    let mut world = with_audit_keys(3);
    let tree = Log::with_records(5, 1);
    let good = anchor(1, 1, &tree, 0);
    let of = |change: &dyn Fn(&mut AnchorCheckpoint)| {
        let mut command = good.clone();
        change(&mut command);
        Command::AnchorCheckpoint(command)
    };
    // A checkpoint of another log, a signature by another region's key, the id of another region's
    // key, and another tree size.
    assert_eq!(world.propose(1, of(&|c| c.log = 2)), refused(Objection::Signature));
    assert_eq!(
        world.propose(1, of(&|c| c.signature = anchor(2, 1, &tree, 0).signature)),
        refused(Objection::Signature)
    );
    assert_eq!(world.propose(1, of(&|c| c.kid = audit_kid(2))), refused(Objection::Unknown));
    assert_eq!(world.propose(1, of(&|c| c.head.size = 6)), refused(Objection::Signature));
    world.activate(1, "access", KeyPurpose::AccessToken);
    let access = kid(&ledger_key("access"));
    assert_eq!(world.propose(1, of(&|c| c.kid = access)), refused(Objection::WrongState));
    let revoke = RevokeKey { region: region(1), kid: audit_kid(1) };
    world.propose(1, Command::RevokeKey(revoke));
    assert_eq!(world.propose(1, of(&|_| {})), refused(Objection::WrongState));
}

#[test]
fn a_head_is_final_when_most_other_witnesses_cosigned_it() {
    let mut world = with_audit_keys(4);
    let tree = Log::with_records(5, 1);
    anchored(&mut world, 1, &tree, 0);
    let settled = |world: &World| world.ledger.log(name(1, 1)).unwrap().settled;
    let by = |number| cosign(number, vec![cosignature(number, name(1, 1), tree.head())]);
    assert_eq!(world.propose(1, by(1)), refused(Objection::NotAuthorised), "its own log");
    assert_eq!(world.propose(2, by(2)), Outcome::Applied);
    assert_eq!(world.propose(2, by(2)), Outcome::Duplicate);
    assert_eq!(settled(&world), None, "one of three");
    assert_eq!(world.propose(3, by(3)), Outcome::Applied);
    assert_eq!(settled(&world), Some(tree.head()));
}

#[test]
fn a_final_head_is_a_signed_note_with_every_cosignature() {
    let mut world = with_audit_keys(4);
    let log = name(1, 1);
    let tree = Log::with_records(5, 1);
    anchored(&mut world, 1, &tree, 0);
    assert_eq!(world.ledger.final_head(log).unwrap().cosignatures(), 0);
    for (number, signatures) in [(2, Some(2)), (3, Some(3)), (4, Some(4))] {
        let cosigned = cosign(number, vec![cosignature(number, log, tree.head())]);
        assert_eq!(world.propose(number, cosigned), Outcome::Applied);
        let head = world.ledger.final_head(log);
        let counted = head.map(|head| head.note.matches("\n— ").count());
        assert_eq!(counted, signatures, "region {number}");
        let cosigners = usize::from(number) - 1;
        let expected = Cosigning { size: 5, witnesses: 3, cosigners, awaited: 3 - cosigners };
        assert_eq!(world.ledger.cosigning(log), Some(expected));
    }
    let head = world.ledger.final_head(log).unwrap();
    assert_eq!((head.size, head.anchored_at), (5, at(NOW)));
    assert_eq!(read_checkpoint(&head.note), Some((log, tree.head())));
    for other in ["", "example.com/log\n5\nAAAA\n", "exequatur/1/1\n5\n"] {
        assert_eq!(read_checkpoint(other), None, "{other:?}");
    }
    let (text, lines) = head.note.split_once("\n\n").unwrap();
    let body = checkpoint_body(&LEDGER.cluster, log, &tree.head());
    assert_eq!(format!("{text}\n").into_bytes(), body);
    let lines: Vec<&str> = lines.lines().collect();
    let key = ledger_key(&witness(2)).to_identity().unwrap();
    let verifier = witness_verifier_key(&LEDGER.cluster, region(2), &key);
    let (signer, rest) = verifier.split_once('+').unwrap();
    let encoded = lines[1].strip_prefix(&format!("— {signer} ")).unwrap();
    let encoded = encoded.replace('+', "-").replace('/', "_");
    let signature = from_base64url(encoded.trim_end_matches('=')).unwrap();
    let id = hex::encode(&signature[..4]);
    assert!(rest.starts_with(&format!("{id}+")), "{verifier}");
    assert_eq!(signature[4..12], NOW.to_be_bytes());
    assert_eq!(signature[12..], cosignature(2, log, tree.head()).signature.0);
    // The next marked head begins without cosignatures.
    world.now += 10;
    let mut newer = tree;
    newer.grow(1, 1);
    anchored(&mut world, 1, &newer, 5);
    let head = world.ledger.final_head(log).unwrap();
    assert_eq!((head.size, head.cosignatures()), (6, 0));
    assert_eq!(world.ledger.witnesses_of(region(1)), 3);
    assert_eq!(World::new(4, 1).ledger.witnesses_of(region(1)), 0, "no region has a key");
}

#[test]
fn witnesses_cosign_only_consistent_marked_heads() {
    let mut world = with_audit_keys(3);
    let tree = Log::with_records(5, 1);
    anchored(&mut world, 1, &tree, 0);
    let mut newer = tree.clone();
    newer.grow(5, 1);
    anchored(&mut world, 1, &newer, 5);
    let unmarked = vec![cosignature(2, name(1, 1), newer.head())];
    assert_eq!(world.propose(2, cosign(2, unmarked)), refused(Objection::WrongState));
    for size in [5, 10] {
        let fork = vec![
            cosignature(2, name(1, 1), tree.head()),
            cosignature(2, name(1, 1), Log::with_records(size, 2).head()),
        ];
        assert_eq!(world.propose(2, cosign(2, fork)), refused(Objection::Fork), "{size}");
    }
    let unknown = vec![cosignature(2, name(1, 1), Log::with_records(7, 1).head())];
    assert_eq!(world.propose(2, cosign(2, unknown.clone())), refused(Objection::WrongState));
    let no_log = vec![cosignature(2, name(3, 1), tree.head())];
    assert_eq!(world.propose(2, cosign(2, no_log)), refused(Objection::WrongState));
    let mut forged = cosignature(2, name(1, 1), tree.head());
    forged.at = at(NOW + 1);
    let batch = vec![cosignature(2, name(1, 1), tree.head()), forged];
    assert_eq!(world.propose(2, cosign(2, batch)), refused(Objection::Proof));
    // A head that is skipped does not affect the rest of the batch.
    let mut mixed = unknown;
    mixed.push(cosignature(2, name(1, 1), tree.head()));
    assert_eq!(world.propose(2, cosign(2, mixed)), Outcome::Applied);
    assert_eq!(world.propose(2, cosign(2, vec![])), refused(Objection::WrongState));
}

#[test]
fn only_witnesses_cosign() {
    let mut genesis = genesis(3, 1);
    let mut regions = entries(3);
    regions[1].witness = false;
    genesis.regions = List::new(regions).unwrap();
    let mut world = with_keys(World::founded(&founding(genesis)), 3);
    let tree = Log::with_records(5, 1);
    anchored(&mut world, 1, &tree, 0);
    let by = |number| cosign(number, vec![cosignature(number, name(1, 1), tree.head())]);
    assert_eq!(world.propose(2, by(2)), refused(Objection::NotAuthorised));
    assert_eq!(world.propose(3, by(3)), Outcome::Applied);
    assert_eq!(world.ledger.log(name(1, 1)).unwrap().settled, Some(tree.head()));
}

#[test]
fn logs_per_region_are_limited() {
    let mut world = with_audit_keys(3);
    let tree = Log::with_records(1, 1);
    for log in 0..LOGS_PER_REGION_MAX as u64 {
        let command = Command::AnchorCheckpoint(anchor(1, log, &tree, 0));
        assert_eq!(world.propose(1, command), Outcome::Applied);
    }
    let more = Command::AnchorCheckpoint(anchor(1, u64::MAX, &tree, 0));
    assert_eq!(world.propose(1, more), refused(Objection::TableFull));
}

#[test]
fn a_leaf_is_hashed_as_rfc_6962_says() {
    let tree = Log::with_records(1, 9);
    assert_eq!(tree.head().root, FixedBytes(record_hash(&[9]).0));
}
