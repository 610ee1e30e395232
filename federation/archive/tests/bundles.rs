//! Bundles of a log with witnesses: what they prove, and that no change of them passes.

#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "a failed step fails the test")]

use std::{collections::BTreeMap, ops::Range, sync::LazyLock};

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _};
use exequatur_archive::{
    FilePart, Findings, KeyList, KeyRow, Keys, KeysError, Tile, Verifier, VerifyError,
};
use exequatur_audit::{Entry, Frontier, LogTile, Salts, SealedRecord, TileContent, seal};
use exequatur_core::time::UnixTime;
use exequatur_verify::jose::{base64_padded, sha256};
use proptest::prelude::*;

type Files = BTreeMap<String, Vec<u8>>;

const LOG: &str = "eu/0000000000000007";
const ORIGIN: &str = "exequatur/0/1/7";
const WITNESSES: [&str; 4] = ["eu", "us", "ap", "sa"];
const LOSS: &str = r#"{"at":700,"event":"records_lost","of_log":"0000000000000008",
    "cause":"failover","lost_records":2,"lost_from":1,"lost_until":2}"#;
const PRUNED: &str = r#"{"at":590,"event":"records_pruned","of_log":"0000000000000007",
    "records":[{"start":270,"end":280}],"requests_before":280,"changes_before":0}"#;

/// The records of a log, whose times are their numbers, and the tree before each tile.
struct Log {
    records: Vec<SealedRecord>,
    bases: Vec<Frontier>,
}

static SHORT: LazyLock<Log> = LazyLock::new(|| Log::new(1_000));

impl Log {
    fn new(size: u64) -> Self {
        let mut tree = Frontier::empty();
        let mut log = Self { records: vec![], bases: vec![] };
        for at in 0..size {
            log.bases.extend(at.is_multiple_of(256).then(|| tree.clone()));
            let json = match at {
                590 => PRUNED.into(),
                700 => LOSS.into(),
                _ => format!(r#"{{"at":{at},"event":"e"}}"#),
            };
            log.records.push(seal(
                json.into(),
                None,
                &Salts { record: [1; 32], personal: [2; 32] },
            ));
            tree.push(log.records.last().unwrap().leaf);
        }
        log
    }

    fn source(&self, index: u64) -> (Frontier, &[SealedRecord]) {
        let index = usize::try_from(index).unwrap();
        (self.bases[index].clone(), self.records.chunks(256).nth(index).unwrap())
    }

    fn checkpoint(&self, size: u64, cosigners: &[&str]) -> String {
        let (mut tree, records) = self.source((size - 1) / 256);
        records.iter().zip(tree.size()..size).for_each(|(record, _)| tree.push(record.leaf));
        let body = format!("{ORIGIN}\n{size}\n{}\n", base64_padded(&tree.root()));
        let line = |name: &str, time: &[u8], message: &str| {
            let (pair, id, _) = key(name);
            let signature = [&id, time, pair.sign(message.as_bytes()).as_ref()].concat();
            format!("— {name} {}\n", base64_padded(&signature))
        };
        let timed = format!("cosignature/v1\ntime 9\n{body}");
        let cosigned = cosigners.iter().map(|name| line(name, &9_u64.to_be_bytes(), &timed));
        format!("{body}\n{}{}", line(ORIGIN, &[], &body), cosigned.collect::<String>())
    }

    fn bundle(&self, records: Range<u64>, size: u64) -> Files {
        let file = |tile: Tile| {
            let parts = tile.sources().map(|index| self.source(index));
            let bytes = parts.flat_map(|(base, records)| {
                match tile.part(&LogTile::new(base, records.to_vec())).unwrap() {
                    FilePart::Bytes(_, bytes) => bytes,
                    FilePart::Deleted => Vec::new(),
                }
            });
            (format!("{LOG}/{tile}"), bytes.collect())
        };
        let checkpoint = (format!("{LOG}/checkpoint"), self.checkpoint(size, &["us", "ap"]).into());
        Tile::proving(records, size, true).map(file).chain([checkpoint]).collect()
    }
}

/// Returns the key of the log or of a witness, its id, and its verifier key.
fn key(name: &str) -> (Ed25519KeyPair, Vec<u8>, String) {
    let pair = Ed25519KeyPair::from_seed_unchecked(&sha256(name.as_bytes())).unwrap();
    let data = [&[if name == ORIGIN { 1 } else { 4 }], pair.public_key().as_ref()].concat();
    let id = sha256(&[name.as_bytes(), b"\n", &data].concat())[..4].to_vec();
    let digits: String = id.iter().map(|byte| format!("{byte:02x}")).collect();
    (pair, id, format!("{name}+{digits}+{}", base64_padded(&data)))
}

fn row(region: &str, log: Option<&str>, name: &str) -> KeyRow {
    KeyRow {
        region: region.to_owned(),
        log: log.map(str::to_owned),
        key: key(name).2,
        anchored: None,
        began_after: None,
    }
}

fn rows() -> Vec<KeyRow> {
    let witnesses = WITNESSES.map(|name| row(name, None, name));
    witnesses.into_iter().chain([row("eu", LOG.strip_prefix("eu/"), ORIGIN)]).collect()
}

fn verify_with(files: &Files, rows: Vec<KeyRow>, earlier: &[String]) -> Result<Findings, String> {
    let keys = Keys::new(rows).unwrap();
    let verifier = Verifier { keys: Some(&keys), quorum: None, earlier };
    let found = verifier.verify(files, &mut |record| assert_eq!(record.at.seconds(), record.seq));
    found.map_err(|error| match error {
        VerifyError::Log { fault, .. } => fault.to_string(),
        VerifyError::Empty | VerifyError::NoSuchOrigin { .. } => error.to_string(),
    })
}

fn verify(files: &Files) -> Result<Findings, String> {
    verify_with(files, rows(), &[])
}

const fn at(seconds: u64) -> UnixTime {
    UnixTime::from_seconds(seconds)
}

fn pairs(ranges: &[Range<u64>]) -> Vec<(u64, u64)> {
    ranges.iter().map(|range| (range.start, range.end)).collect()
}

#[test]
fn any_part_of_a_log_is_proven_at_the_borders_of_tiles_and_levels() {
    let log = Log::new(70_000);
    for (records, size, proven) in [
        (0..1, 1, (0, 1)),
        (0..256, 256, (0, 256)),
        (256..257, 257, (256, 257)),
        (300..301, 65_536, (256, 512)),
        (65_535..65_537, 65_537, (65_280, 65_537)),
        (300..301, 70_000, (256, 512)),
    ] {
        let found = verify(&log.bundle(records, size)).unwrap();
        assert_eq!(pairs(&found.logs[0].proven), [proven], "{size}");
        assert!(!found.has_gaps() && found.unverified_files == 0);
    }
}

#[test]
fn what_is_lost_or_not_in_the_file_is_named() {
    let mut files = SHORT.bundle(256..600, 1_000);
    let log = verify(&files).unwrap().logs.remove(0);
    assert_eq!(pairs(&log.absent), [(0, 256), (768, 1_000)]);
    assert_eq!((log.losses[0].record, log.losses[0].gap.lost_records), (700, 2));

    files = SHORT.bundle(0..1_000, 1_000);
    files.remove(&format!("{LOG}/tile/entries/002"));
    files.insert(format!("{LOG}/tile/entries/004"), vec![]);
    let found = verify(&files).unwrap();
    assert_eq!(pairs(&found.logs[0].proven), [(0, 512), (768, 1_000)]);
    assert!(found.has_gaps() && found.unverified_files == 1);

    let other = [rows(), vec![row("eu", Some("0000000000000008"), ORIGIN)]].concat();
    assert!(verify_with(&SHORT.bundle(0..9, 9), other, &[]).unwrap().has_gaps());
}

#[test]
fn a_checkpoint_needs_its_log_and_a_majority_of_the_other_regions() {
    let with = |note: String| {
        let mut files = SHORT.bundle(0..9, 9);
        files.insert(format!("{LOG}/checkpoint"), note.into());
        files
    };
    for cosigners in [["us", "us"], ["us", "eu"], ["us", "unknown"]] {
        let error = verify(&with(SHORT.checkpoint(9, &cosigners))).unwrap_err();
        assert!(error.contains("has 1 of the 2 cosignatures"), "{error}");
    }
    let all = SHORT.checkpoint(9, &["us", "ap", "sa"]);
    let (first, last) = all.rsplit_once("AAAAAAA").unwrap();
    let wrong = verify(&with(format!("{first}AAAAAAB{last}"))).unwrap_err();
    assert_eq!(wrong, "its checkpoint has a wrong signature");
    let alone = with(SHORT.checkpoint(9, &[]));
    assert!(verify_with(&alone, rows().split_off(4), &[]).is_ok(), "no region is a witness");
    let moved = alone.into_iter().map(|(path, file)| (path.replace("eu/", "us/"), file));
    assert!(verify(&moved.collect()).unwrap_err().contains("no such log"));

    let twice = Keys::new([row("us", None, "us"), row("ap", None, "us")]);
    assert!(matches!(twice, Err(KeysError::Shared { .. })));
    assert!(matches!(Keys::new([row("us", None, ORIGIN)]), Err(KeysError::Malformed { .. })));
}

#[test]
fn a_log_must_continue_an_earlier_checkpoint() {
    let files = SHORT.bundle(256..600, 600);
    let since = |note: String| verify_with(&files, rows(), &[note]);
    let log = since(SHORT.checkpoint(520, &[])).unwrap().logs.remove(0);
    assert_eq!((log.continues, pairs(&log.proven), log.absent.len()), (520, vec![(256, 600)], 1));
    let later = verify_with(&SHORT.bundle(512..600, 600), rows(), &[SHORT.checkpoint(256, &[])]);
    assert!(later.unwrap().has_gaps());
    for (note, expected) in [
        (SHORT.checkpoint(601, &[]), "has 600 records, but the earlier checkpoint has 601"),
        (SHORT.checkpoint(300, &[]).replace("\n300\n", "\n301\n"), "first 301 records are not"),
        (SHORT.checkpoint(5, &[]), "`tile/0/000` is missing"),
        (SHORT.checkpoint(300, &[]).replace("/1/7", "/1/8"), "no log with the origin"),
    ] {
        assert!(since(note).unwrap_err().contains(expected), "{expected}");
    }
}

#[test]
fn an_older_checkpoint_does_not_hide_the_later_head_of_an_archive() {
    let mut files = SHORT.bundle(0..300, 300);
    files.insert(format!("{LOG}/heads/300"), files[&format!("{LOG}/checkpoint")].clone());
    files.extend(SHORT.bundle(0..9, 9));
    assert_eq!(verify(&files).unwrap().logs[0].size, 300);
    files.insert(format!("{LOG}/heads/301"), files[&format!("{LOG}/checkpoint")].clone());
    assert_eq!(verify(&files).unwrap_err(), "`heads/301` is malformed");
}

#[test]
fn a_log_is_not_missing_if_it_began_after_the_end_of_the_bundle() {
    let counts = |files: &Files, mut rows: Vec<KeyRow>, times: &[Option<u64>]| {
        let next = row("eu", Some("0000000000000008"), ORIGIN);
        rows.extend(times.iter().map(|time| KeyRow { began_after: time.map(at), ..next.clone() }));
        let found = verify_with(files, rows, &[]).unwrap();
        (found.later_logs.len(), found.missing_logs.len(), found.has_gaps())
    };
    let later = (1, 0, false);
    let missing = (0, 1, true);
    // The witnesses have cosigned at 9.
    let files = SHORT.bundle(0..5, 5);
    assert_eq!(counts(&files, rows(), &[Some(10)]), later);
    for times in [&[Some(9)][..], &[None], &[Some(10), None], &[Some(3), Some(10)]] {
        assert_eq!(counts(&files, rows(), times), missing, "{times:?}");
    }
    let alone = || vec![row("eu", LOG.strip_prefix("eu/"), ORIGIN)];
    assert_eq!(counts(&SHORT.bundle(0..300, 300), alone(), &[Some(300)]), later);
    let mut shortened = SHORT.bundle(0..300, 300);
    shortened.retain(|path, _| !path.contains("entries/001"));
    assert_eq!(counts(&shortened, alone(), &[Some(280)]), missing);
}

#[test]
fn an_archive_may_have_an_unfinished_log_but_no_hole_in_its_hashes() {
    let mut files = SHORT.bundle(0..600, 600);
    files.retain(|path, _| !path.contains("entries"));
    files.insert(format!("{LOG}/heads/600"), files[&format!("{LOG}/checkpoint")].clone());
    files.insert("us/0000000000000001/tile/0/000".to_owned(), vec![]);
    let found = verify(&files).unwrap();
    assert_eq!((found.logs.len(), found.missing_logs.len(), found.has_gaps()), (1, 1, true));
    files.remove(&format!("{LOG}/tile/0/001"));
    assert_eq!(verify(&files).unwrap().logs[0].without_leaves, 256);
    files.insert(format!("{LOG}/heads/511"), SHORT.checkpoint(511, &[]).into());
    assert_eq!(verify(&files).unwrap_err(), "`tile/0/001` is missing");
}

#[test]
fn a_record_that_is_left_out_is_a_gap_unless_a_proven_one_names_it() {
    for (left_out, has_gaps) in [(270..280, false), (270..281, true), (256..512, true)] {
        let mut files = SHORT.bundle(0..600, 600);
        let (base, records) = SHORT.source(1);
        let entries = (256..).zip(records).map(|(seq, record)| match left_out.contains(&seq) {
            true => Entry::Deleted(record.leaf),
            false => Entry::Record(record.clone()),
        });
        let thinned = LogTile { base, content: TileContent::Entries(entries.collect()) };
        let tile = Tile::proving(256..257, 600, true).next().unwrap();
        if let Some(FilePart::Bytes(kept, file)) = tile.part(&thinned) {
            files.insert(format!("{LOG}/{kept}"), file.clone());
            assert_eq!(verify(&files).unwrap().unverified_files, 1);
            files.insert(format!("{LOG}/{tile}"), file);
            assert_eq!(verify(&files).unwrap_err(), "`tile/entries/001` is malformed");
        }
        files.remove(&format!("{LOG}/{tile}"));
        let found = verify(&files).unwrap();
        assert_eq!(
            (found.has_gaps(), found.logs[0].deleted.first()),
            (has_gaps, Some(&(270..280)))
        );
    }
}

#[test]
fn a_changed_record_is_named() {
    let mut forged = Log::new(300);
    let mut files = forged.bundle(0..300, 300);
    forged.records[270].record = br#"{"at":270,"event":"f"}"#.into();
    files.extend(forged.bundle(0..300, 300));
    assert_eq!(verify(&files).unwrap_err(), "record 270 was changed");
    let covered = verify_with(&files, rows(), &[forged.checkpoint(300, &[])]);
    assert_eq!(covered.unwrap_err(), "record 270 was changed");
}

proptest! {
    #[test]
    fn no_change_of_a_file_changes_what_is_proven(file: prop::sample::Index, at: prop::sample::Index, bit in 0..9_u8) {
        static TRUE: LazyLock<Files> = LazyLock::new(|| SHORT.bundle(256..300, 600));
        let mut files = TRUE.clone();
        let (path, bytes) = files.iter_mut().nth(file.index(TRUE.len())).unwrap();
        let path = path.clone();
        let at = at.index(bytes.len());
        if bit < 8 { bytes[at] ^= 1 << bit } else { bytes.truncate(at) }
        if let Ok(found) = verify(&files) {
            // The header of gzip has bytes that mean nothing.
            prop_assert!(path.contains("entries"), "{path} {at}");
            prop_assert_eq!(pairs(&found.logs[0].proven), [(256, 512)]);
        }
    }
}

/// Verifies a short bundle with these cosigners, and returns the number that counted.
fn count_cosigners(
    lists: &[KeyList],
    cosigners: &[&str],
    quorum: Option<usize>,
) -> Result<usize, String> {
    let mut files = SHORT.bundle(0..10, 10);
    files.insert(format!("{LOG}/checkpoint"), SHORT.checkpoint(10, cosigners).into());
    let keys = Keys::from_lists(lists).unwrap();
    match (Verifier { keys: Some(&keys), quorum, earlier: &[] }).verify(&files, &mut |_| {}) {
        Ok(found) => Ok(found.logs[0].cosigners.len()),
        Err(VerifyError::Log { fault, .. }) => Err(fault.to_string()),
        Err(error) => Err(error.to_string()),
    }
}

#[test]
fn one_of_two_witnesses_is_enough_unless_the_auditor_demands_more() {
    let keys = rows().into_iter().filter(|row| row.region != "sa").collect();
    let lists = [KeyList { keys, ..KeyList::default() }];
    assert_eq!(count_cosigners(&lists, &["us"], None), Ok(1));
    let refused = count_cosigners(&lists, &["us"], Some(2)).unwrap_err();
    assert!(refused.contains("1 of the 2") && refused.contains("`--quorum 1`"), "{refused}");
    let refused = count_cosigners(&lists, &[], None).unwrap_err();
    assert!(refused.contains("0 of the 1") && refused.contains("`--quorum 0`"), "{refused}");
    assert_eq!(count_cosigners(&lists, &[], Some(0)), Ok(0));
    let refused = count_cosigners(&lists, &["us", "ap"], Some(3)).unwrap_err();
    assert!(refused.contains("which is 2") && !refused.contains("later export"), "{refused}");
}

#[test]
fn former_witnesses_are_not_needed_and_count_only_for_a_chosen_quorum() {
    let (former_witnesses, keys): (Vec<_>, Vec<_>) =
        rows().into_iter().partition(|row| matches!(row.region.as_str(), "ap" | "sa"));
    let lists = [KeyList { keys, former_witnesses, ..KeyList::default() }];
    assert_eq!(count_cosigners(&lists, &["us"], None), Ok(1));
    assert!(count_cosigners(&lists, &["ap", "sa"], None).unwrap_err().contains("0 of the 1"));
    assert_eq!(count_cosigners(&lists, &["ap", "sa"], Some(2)), Ok(2));
}

#[test]
fn a_revoked_key_verifies_nothing_although_an_earlier_list_has_it() {
    let verify_without = |revoked: KeyRow| {
        let earlier = KeyList { keys: rows(), ..KeyList::default() };
        let later = KeyList { revoked: vec![revoked], ..KeyList::default() };
        count_cosigners(&[earlier, later], &["us", "ap"], None).unwrap_err()
    };
    assert!(verify_without(row("eu", LOG.strip_prefix("eu/"), ORIGIN)).contains("is revoked"));
    let both = [row("us", None, "us"), row("ap", None, "ap")].to_vec();
    let lists = [KeyList { keys: rows(), revoked: both, ..KeyList::default() }];
    assert!(count_cosigners(&lists, &["us", "ap"], None).unwrap_err().contains("0 of the 1"));
    let earlier = KeyList { keys: rows(), ..KeyList::default() };
    let later = KeyList { revoked: vec![row("us", None, "us")], ..KeyList::default() };
    let refused = count_cosigners(&[earlier, later], &["us", "ap"], Some(2)).unwrap_err();
    assert!(refused.contains("1 of the 2"), "{refused}");
}
