//! The rule for a period, against an exporter who chooses checkpoints and records.

#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "a failed step fails the test")]

use std::{collections::BTreeMap, ops::Range};

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _};
use exequatur_archive::{
    ClaimedPeriod, Completeness, FilePart, Findings, GuaranteeCheck, GuaranteeObstacle, KeyList,
    Keys, Obstacle, PartialGuarantee, PeriodCheck,
    PeriodVerdict::{Complete, NotProven, PartlyDeleted},
    RegionGuarantees, Scope, Tile, Verifier, VerifyError, claimed_period,
};
use exequatur_audit::{Entry, Frontier, LogTile, Salts, TileContent, seal};
use exequatur_core::time::UnixTime;
use exequatur_verify::jose::{base64_padded, sha256};
use proptest::prelude::*;
use serde_json::{Value, json};

type Files = BTreeMap<String, Vec<u8>>;

const A: &str = "0000000000000001";
const B: &str = "0000000000000002";
const PERIOD: Range<u64> = 1_000..2_000;
/// The time of every cosignature and of the keys: long after the period.
const LATE: u64 = 9_000;

/// A bundle, and the keys of an auditor.
#[derive(Default)]
struct Scene {
    files: Files,
    rows: Vec<Value>,
}

impl Scene {
    /// Returns a bundle with a whole log `A`.
    fn of(records: &[Value]) -> Self {
        Self::default().with("eu", A, records, |_| true)
    }

    /// Adds a log whose checkpoint covers `records`. Only a full tile can lack some of its records.
    fn with(
        mut self,
        region: &str,
        log: &str,
        records: &[Value],
        is_kept: impl Fn(u64) -> bool,
    ) -> Self {
        let salts = Salts { record: [1; 32], personal: [2; 32] };
        let mut tree = Frontier::empty();
        let mut sources = Vec::new();
        for chunk in records.chunks(256) {
            let base = tree.clone();
            let mut entries = Vec::new();
            for record in chunk {
                let sealed = seal(record.to_string().into_bytes(), None, &salts);
                let leaf = sealed.leaf;
                let kept = is_kept(tree.size());
                entries.push(if kept { Entry::Record(sealed) } else { Entry::Deleted(leaf) });
                tree.push(leaf);
            }
            sources.push(LogTile { base, content: TileContent::Entries(entries) });
        }
        for tile in Tile::proving(0..tree.size(), tree.size(), true) {
            for index in tile.sources() {
                let part = tile.part(&sources[usize::try_from(index).unwrap()]).unwrap();
                if let FilePart::Bytes(tile, bytes) = part {
                    self.files.entry(format!("{region}/{log}/{tile}")).or_default().extend(bytes);
                }
            }
        }
        let origin = origin(region, log);
        let body = format!("{origin}\n{}\n{}\n", tree.size(), base64_padded(&tree.root()));
        let line = |name: &str, time: &[u8], message: &str| {
            let (pair, id, _) = key(name);
            let signature = [&id, time, pair.sign(message.as_bytes()).as_ref()].concat();
            format!("— {name} {}\n", base64_padded(&signature))
        };
        let timed = format!("cosignature/v1\ntime {LATE}\n{body}");
        let signed = line(&origin, &[], &body) + &line("ap", &LATE.to_be_bytes(), &timed);
        self.files.insert(format!("{region}/{log}/checkpoint"), format!("{body}\n{signed}").into());
        self.listing(region, log, tree.size(), None)
    }

    /// Adds a log to the keys.
    fn listing(mut self, region: &str, log: &str, records: u64, began_after: Option<u64>) -> Self {
        self.rows.push(json!({
            "region": region, "log": log, "key": key(&origin(region, log)).2,
            "anchored": { "records": records, "at": LATE }, "began_after": began_after,
        }));
        self
    }

    /// Turns the bundle into an archive from which files may have expired.
    fn archived(mut self, log: &str, size: u64) -> Self {
        let head = self.files[&format!("eu/{log}/checkpoint")].clone();
        self.files.insert(format!("eu/{log}/heads/{size}"), head);
        self
    }

    fn verify(&self, period: Range<u64>) -> Result<Completeness, VerifyError> {
        Ok(self.judge(period)?.1)
    }

    fn judge(&self, period: Range<u64>) -> Result<(Findings, Completeness), VerifyError> {
        let mut rows = self.rows.clone();
        rows.push(json!({ "region": "ap", "log": null, "key": key("ap").2 }));
        let list: KeyList = serde_json::from_value(json!({ "keys": rows })).unwrap();
        let keys = Keys::from_lists(&[list]).unwrap();
        let mut check = PeriodCheck::new(at(period.start)..at(period.end));
        let verifier = Verifier { keys: Some(&keys), ..Verifier::default() };
        let findings = verifier.verify_each(&self.files, &mut |record| check.note(record))?;
        let completeness = check.decide(&findings, Some(&keys));
        Ok((findings, completeness))
    }

    /// Returns the guarantees of the first region in [`PERIOD`].
    fn guarantees(&self) -> RegionGuarantees {
        let (findings, completeness) = self.judge(PERIOD).unwrap();
        let mut check = GuaranteeCheck::default();
        Verifier::default().verify_each(&self.files, &mut |record| check.note(record)).unwrap();
        check.decide(&completeness, &findings).remove(0)
    }

    /// Returns the reasons against [`PERIOD`] in the first region.
    fn reasons(&self) -> Vec<String> {
        let region = self.verify(PERIOD).unwrap().regions.remove(0);
        assert_eq!(region.verdict == NotProven, !region.obstacles.is_empty());
        let reason = |obstacle: &Obstacle| json!(obstacle)["reason"].as_str().unwrap().to_owned();
        region.obstacles.iter().map(reason).collect()
    }

    fn is_complete(&self) -> bool {
        self.verify(PERIOD).unwrap().verdict == Complete
    }
}

fn origin(region: &str, log: &str) -> String {
    format!("exequatur/{region}/1/{}", log.trim_start_matches('0'))
}

/// Returns the key of a log or of the witness, its id, and its verifier key.
fn key(name: &str) -> (Ed25519KeyPair, Vec<u8>, String) {
    let pair = Ed25519KeyPair::from_seed_unchecked(&sha256(name.as_bytes())).unwrap();
    let data = [&[if name == "ap" { 4 } else { 1 }], pair.public_key().as_ref()].concat();
    let id = sha256(&[name.as_bytes(), b"\n", &data].concat())[..4].to_vec();
    let digits: String = id.iter().map(|byte| format!("{byte:02x}")).collect();
    (pair, id, format!("{name}+{digits}+{}", base64_padded(&data)))
}

const fn at(seconds: u64) -> UnixTime {
    UnixTime::from_seconds(seconds)
}

fn token(at: u64) -> Value {
    json!({ "at": at, "event": "token_authorized" })
}

/// Returns a heartbeat that names logs which have not ended.
fn beat(at: u64, logs: &[&str]) -> Value {
    let logs: Vec<Value> = logs.iter().map(|log| json!({ "log": log })).collect();
    json!({ "at": at, "event": "heartbeat", "known_at": at, "logs": logs })
}

/// Returns a heartbeat that names `A`, and the end of `B`.
fn beat_with_end(at: u64, records: u64, until: u64, lost_from: Option<u64>) -> Value {
    let mut record = beat(at, &[A, B]);
    record["logs"][1]["ended"] =
        json!({ "records": records, "until": until, "lost_from": lost_from });
    record
}

fn pruning(at: u64, of_log: &str, records: Range<u64>, cutoff: u64) -> Value {
    json!({
        "at": at, "event": "records_pruned", "of_log": of_log, "records": [records],
        "requests_before": cutoff, "changes_before": 0,
    })
}

/// Returns a full tile with a token every 10 seconds from the time 0, and further records.
fn busy(more: &[Value]) -> Vec<Value> {
    (0..256).map(|seq| token(seq * 10)).chain(more.iter().cloned()).collect()
}

/// Returns a record of a node that serves these guarantees. A heartbeat names the log `A`.
fn serving(event: &str, at: u64, guarantees: &[&str]) -> Value {
    let mut record = beat(at, &[A]);
    record["event"] = json!(event);
    if !guarantees.is_empty() {
        record["guarantees"] = json!(guarantees);
    }
    record
}

fn partly(guarantee: &str, times: &[(u64, u64)]) -> PartialGuarantee {
    let in_force = times.iter().map(|(start, end)| at(*start)..at(*end)).collect();
    PartialGuarantee { guarantee: guarantee.to_owned(), in_force }
}

#[test]
fn a_guarantee_is_in_force_throughout_only_if_no_revision_of_the_period_lacks_it() {
    let found = Scene::of(&[
        serving("node_started", 100, &["earlier"]),
        serving("revision_applied", 500, &["kept", "paused"]),
        serving("revision_applied", 1_200, &["kept"]),
        serving("revision_applied", 1_200, &["kept", "paused"]),
        serving("revision_applied", 1_500, &["added", "kept", "paused"]),
        serving("revision_applied", 2_010, &["later"]),
        serving("heartbeat", 2_100, &["later"]),
    ])
    .guarantees();
    assert_eq!(found.cannot_be_said, None);
    assert_eq!(found.throughout, ["kept"]);
    assert_eq!(
        found.partly,
        [partly("added", &[(1_501, 2_000)]), partly("paused", &[(1_000, 1_200), (1_201, 2_000)])]
    );
}

#[test]
fn every_machine_that_serves_must_have_a_guarantee() {
    let with_other = |records: &[Value]| {
        let own = [serving("heartbeat", 900, &["g"]), serving("heartbeat", 2_100, &["g"])];
        Scene::of(&own).with("eu", B, records, |_| true).guarantees()
    };
    let last = serving("heartbeat", 2_100, &["g"]);
    let before = serving("heartbeat", 900, &[]);
    let late =
        with_other(&[before.clone(), serving("revision_applied", 1_300, &["g"]), last.clone()]);
    assert!(late.throughout.is_empty());
    assert_eq!(late.partly, [partly("g", &[(1_301, 2_000)])]);

    let start = serving("node_started", 1_300, &["g"]);
    let stopped = with_other(&[before.clone(), start.clone(), last.clone()]);
    assert_eq!(stopped.throughout, ["g"]);
    let issuing = with_other(&[before, token(1_100), start, last]);
    assert_eq!(issuing.partly, [partly("g", &[(1_101, 2_000)])]);
}

#[test]
fn a_change_without_its_record_counts_against_both_guarantees() {
    let found = Scene::of(&[
        serving("heartbeat", 900, &["old"]),
        serving("heartbeat", 1_200, &["old"]),
        serving("heartbeat", 1_400, &["new"]),
        serving("heartbeat", 2_100, &["new"]),
    ])
    .guarantees();
    assert_eq!(found.partly, [partly("new", &[(1_401, 2_000)]), partly("old", &[(1_000, 1_200)])]);
}

#[test]
fn a_heartbeat_covers_the_beginning_of_a_period_but_a_revision_does_not() {
    let beginning_with = |event: &str| {
        let mut log = vec![serving("node_started", 0, &["g"])];
        log.extend((1..255).map(|seq| token(seq * 4)));
        log.extend([serving(event, 1_100, &["g"]), serving("heartbeat", 2_100, &["g"])]);
        Scene::default().with("eu", A, &log, |seq| !(1..200).contains(&seq)).guarantees()
    };
    assert_eq!(beginning_with("heartbeat").throughout, ["g"]);
    let found = beginning_with("revision_applied");
    assert_eq!(found.cannot_be_said, Some(GuaranteeObstacle::NoRecord));
    assert!(found.throughout.is_empty() && found.partly.is_empty());
}

#[test]
fn no_guarantee_is_named_for_a_period_that_is_not_complete() {
    let found = Scene::of(&[serving("node_started", 900, &["g"]), token(2_100)]).guarantees();
    assert_eq!(found.cannot_be_said, Some(GuaranteeObstacle::Incomplete));
    assert!(found.throughout.is_empty());
}

#[test]
fn the_weakenings_of_a_period_are_listed_unless_they_have_failed() {
    let request = |at: u64, id: &str, outcome: Option<&str>| {
        let event = if outcome.is_some() { "operator_acted" } else { "operator_acting" };
        json!({
            "at": at, "event": event, "request_id": id, "operator": id,
            "action": "weaken_guarantee", "outcome": outcome,
        })
    };
    let found = Scene::of(&[
        request(900, "earlier", None),
        request(1_100, "done", None),
        request(1_100, "done", Some("done")),
        request(1_200, "crashed", None),
        request(1_300, "failed", None),
        request(1_300, "failed", Some("refused")),
        beat(2_100, &[A]),
    ])
    .guarantees();
    let operators: Vec<&str> = found.weakenings.iter().map(|one| one.operator.as_str()).collect();
    assert_eq!(operators, ["done", "crashed"]);
}

#[test]
fn a_period_needs_a_heartbeat_from_the_margin_after_it() {
    assert!(Scene::of(&[token(1_500), beat(2_020, &[A])]).is_complete());
    assert_eq!(Scene::of(&[beat(2_019, &[A]), token(2_020)]).reasons(), ["no_roster"]);
    for (at, known_at) in [(3_000, 2_019), (2_019, 3_000)] {
        let mut heartbeat = beat(at, &[A]);
        heartbeat["known_at"] = json!(known_at);
        assert_eq!(Scene::of(&[heartbeat, token(3_000)]).reasons(), ["no_roster"]);
    }
    // A much later heartbeat proves a period too.
    assert_eq!(Scene::of(&busy(&[])).reasons(), ["no_roster"]);
    let updated = busy(&[beat(8_000, &[A])]);
    assert!(
        Scene::default().with("eu", A, &updated, |seq| !(210..256).contains(&seq)).is_complete()
    );
}

/// The region is cut off, and serves. Its checkpoint stays, whatever the keys and the witnesses say later.
#[test]
fn late_keys_and_cosignatures_do_not_show_that_a_log_was_idle() {
    let log = [beat(900, &[A]), token(1_500), beat(2_100, &[A])];
    let cut_off = Scene::of(&log[..1]);
    assert_eq!(cut_off.reasons(), ["no_roster", "unfinished"]);
    // After the cut has healed, the keys have the new size, and the exporter takes the old checkpoint.
    assert_eq!(cut_off.listing("eu", A, 3, None).reasons(), ["no_roster", "unfinished"]);
    // The region that prints the keys is cut off, and knows only the old size.
    let other = [beat(2_100, &[A, B])];
    let stale = Scene::of(&log[..1]).with("eu", B, &other, |_| true);
    assert_eq!(stale.reasons(), ["unfinished"]);
    assert!(Scene::of(&log).with("eu", B, &other, |_| true).is_complete());
}

#[test]
fn the_run_reaches_one_margin_beyond_each_end() {
    let log = busy(&[beat(3_000, &[A])]);
    for (left_out, is_complete) in [(0..97, true), (0..98, false), (150..151, false)]
        .into_iter()
        .chain([(202..256, false), (203..256, true)])
    {
        let scene = Scene::default().with("eu", A, &log, |seq| !left_out.contains(&seq));
        assert_eq!(scene.is_complete(), is_complete, "{left_out:?}");
    }
}

#[test]
fn a_log_cannot_be_hidden() {
    assert_eq!(Scene::of(&[beat(2_100, &[A, B])]).reasons(), ["missing_log"]);
    assert_eq!(Scene::of(&[beat(500, &[A, B]), beat(2_100, &[A])]).reasons(), ["missing_log"]);
    assert!(Scene::of(&[beat(2_100, &[A]), beat(2_200, &[A, B])]).is_complete());
    for (began_after, is_complete) in [(None, false), (Some(1_999), false), (Some(2_000), true)] {
        let scene = Scene::of(&[beat(2_100, &[A])]).listing("eu", B, 1, began_after);
        assert_eq!(scene.is_complete(), is_complete, "{began_after:?}");
    }
    let late_anchor = Scene::of(&[beat(2_100, &[A, B])]).listing("eu", B, 1, Some(2_050));
    assert_eq!(late_anchor.reasons(), ["missing_log"]);
}

#[test]
fn a_log_that_has_ended_needs_its_last_record_unless_it_ended_before() {
    let ended = |records, until| Scene::of(&[beat_with_end(3_000, records, until, None)]);
    let log = [token(900), token(1_500)];
    assert!(ended(2, 999).is_complete() && ended(0, 1_600).is_complete());
    assert_eq!(ended(2, 1_000).reasons(), ["missing_log"]);
    assert!(ended(2, 1_600).with("eu", B, &log, |_| true).is_complete());
    assert_eq!(ended(2, 1_600).with("eu", B, &log[..1], |_| true).reasons(), ["unfinished"]);
}

#[test]
fn the_end_of_a_log_does_not_count_without_the_log_that_continues_it() {
    let mut later = beat_with_end(3_000, 2, 950, Some(900));
    later["logs"].as_array_mut().unwrap().push(json!({ "log": "0000000000000003" }));
    assert_eq!(Scene::of(&[beat(2_100, &[A, B]), later]).reasons(), ["missing_log"]);
}

#[test]
fn an_end_counts_only_as_far_as_nothing_contradicts_it() {
    let log = [token(900), token(1_500)];
    let with = |heartbeats: &[Value]| Scene::of(heartbeats).with("eu", B, &log, |_| true).reasons();
    assert_eq!(with(&[beat_with_end(3_000, 1, 950, None)]), ["false_end"]);
    assert_eq!(with(&[beat_with_end(3_000, 3, 950, None)]), ["unfinished"]);
    let both = [beat_with_end(3_000, 3, 1_600, None), beat_with_end(3_100, 2, 1_600, None)];
    assert_eq!(with(&both), ["unfinished"]);
    let hidden = Scene::of(&[beat_with_end(3_000, 1, 950, None)]).listing("eu", B, 2, None);
    assert_eq!(hidden.reasons(), ["missing_log"]);
}

#[test]
fn only_a_loss_within_the_period_counts() {
    for (from, until, is_lost) in
        [(500, 999, false), (500, 1_000, true), (1_999, 2_500, true), (2_000, 2_500, false)]
    {
        let by_heartbeat = Scene::of(&[beat_with_end(3_000, 0, until, Some(from))]);
        let loss = json!({
            "at": 2_600, "event": "log_continued", "predecessor": B,
            "cause": "failover", "lost_records": 0, "lost_from": from, "lost_until": until,
        });
        for scene in [by_heartbeat, Scene::of(&[loss, beat(3_000, &[A])])] {
            assert_eq!(
                scene.reasons(),
                Vec::from_iter(is_lost.then_some("lost")),
                "{from} {until}"
            );
        }
    }
}

#[test]
fn a_period_that_was_partly_deleted_on_time_says_so() {
    let log = busy(&[
        pruning(5_000, A, 0..50, 500),
        pruning(5_100, A, 50..150, 1_500),
        beat(5_200, &[A]),
    ]);
    let scene = Scene::default().with("eu", A, &log, |seq| seq >= 150);
    for (period, verdict, deleted) in [
        (PERIOD, PartlyDeleted, 100),
        (100..200, PartlyDeleted, 150),
        (1_499..2_000, PartlyDeleted, 100),
        (1_500..2_000, Complete, 0),
    ] {
        let region = scene.verify(period.clone()).unwrap().regions.remove(0);
        assert_eq!((region.verdict, region.deleted), (verdict, deleted), "{period:?}");
    }
    assert_eq!(Scene::default().with("eu", A, &log, |seq| seq > 150).reasons(), ["gap"]);
}

#[test]
fn an_invalid_deletion_refuses_a_log_but_not_for_its_writer() {
    for (record, expected) in [
        (pruning(5_000, A, 100..150, 5_001), "but it is itself from 5000"),
        (pruning(5_000, A, 100..1_000_000_000, 1_500), "can name only earlier ones"),
        (pruning(5_000, A, 100..150, 970), "the record before it is from 990"),
    ] {
        let log = busy(&[record, beat(5_200, &[A, B])]);
        let scene = Scene::default().with("eu", A, &log, |seq| !(100..150).contains(&seq));
        let scene = scene.with("eu", B, &[token(3_000)], |_| true);
        let (findings, completeness) = scene.judge(PERIOD).unwrap();
        assert_eq!((findings.refused.len(), findings.logs.len()), (1, 1));
        assert!(findings.refused[0].reason.contains(expected), "{:?}", findings.refused);
        assert_eq!(completeness.verdict, NotProven);
        let written = Verifier::default().verify(&scene.files, &mut |_| {}).unwrap();
        assert!(written.logs.iter().any(|log| log.invalid_deletion.is_some()));
        assert!(written.logs[0].deleted.is_empty());
    }
}

#[test]
fn a_deletion_beyond_the_checkpoint_of_another_log_excuses_nothing_and_shows_no_change() {
    let with = |end, left_out: Range<u64>| {
        let scene = Scene::of(&[pruning(5_000, B, 100..end, 3_000), beat(5_100, &[A, B])]);
        scene.with("eu", B, &busy(&[]), |seq| !left_out.contains(&seq))
    };
    assert_eq!(with(256, 100..150).verify(PERIOD).unwrap().verdict, PartlyDeleted);
    assert_eq!(with(257, 100..150).reasons(), ["gap"]);
    let (findings, completeness) = with(257, 0..0).judge(PERIOD).unwrap();
    assert_eq!((completeness.verdict, findings.logs[1].named_until), (Complete, Some(257)));
    let written = Verifier::default().verify(&with(257, 100..150).files, &mut |_| {}).unwrap();
    assert!(written.logs.iter().all(|log| log.invalid_deletion.is_none()));
}

#[test]
fn a_refused_log_gives_no_heartbeat_and_excuses_no_record() {
    let with = |last: Value| {
        let log = busy(&[pruning(5_000, B, 100..150, 1_500), beat(5_100, &[A, B]), last]);
        let scene = Scene::default().with("eu", A, &log, |seq| !(10..20).contains(&seq));
        scene.with("eu", B, &busy(&[]), |seq| !(100..150).contains(&seq))
    };
    assert_eq!(with(pruning(5_200, A, 10..20, 200)).verify(PERIOD).unwrap().verdict, PartlyDeleted);
    // The first fault shows in the record itself, and the second only when all logs have been read.
    for cutoff in [5_201, 50] {
        let scene = with(pruning(5_200, A, 10..20, cutoff));
        assert_eq!(scene.reasons(), ["refused", "no_roster", "gap"], "{cutoff}");
        assert!(scene.judge(PERIOD).unwrap().0.logs[0].deleted.is_empty());
    }
}

#[test]
fn a_region_whose_only_log_is_refused_is_not_proven() {
    let log = [beat(3_000, &[A])];
    let mut scene = Scene::of(&log).with("us", A, &log, |_| true);
    scene.files.remove(&format!("us/{A}/tile/0/000.p/1"));
    let found = scene.verify(PERIOD).unwrap();
    assert_eq!((found.verdict, found.regions[0].verdict), (NotProven, Complete));
    assert_eq!(found.regions[1].obstacles[0], Obstacle::Refused { log: A.to_owned() });
}

#[test]
fn expired_records_count_only_against_a_period_that_needs_them() {
    let mut scene =
        Scene::of(&busy(&[token(2_600), token(2_700), beat(3_000, &[A])])).archived(A, 259);
    scene.files.retain(|path, _| !path.ends_with("/000"));
    assert!(!scene.judge(PERIOD).unwrap().0.has_gaps());
    assert_eq!(scene.reasons(), ["expired"]);
    assert_eq!(scene.verify(2_650..2_900).unwrap().verdict, Complete);
}

#[test]
fn an_expired_log_counts_only_against_a_period_that_needs_it() {
    let ended = |until| {
        Scene::of(&[beat_with_end(3_000, 2, until, None)]).archived(A, 1).listing("eu", B, 2, None)
    };
    assert_eq!(ended(1_000).reasons(), ["expired_log"]);
    assert!(ended(999).is_complete());
}

#[test]
fn a_deletion_may_name_records_that_only_a_head_without_cosignatures_covers() {
    let log = [token(900), token(950)];
    let newer = Scene::default().with("eu", B, &log, |_| true).files;
    let note = std::str::from_utf8(&newer[&format!("eu/{B}/checkpoint")]).unwrap();
    let (unwitnessed, _) = note.rsplit_once("— ").unwrap();
    let scene = Scene::of(&[pruning(5_000, B, 0..2, 1_000)]);
    let mut scene = scene.with("eu", B, &log[..1], |_| true).archived(B, 1);
    assert_eq!(scene.judge(PERIOD).unwrap().0.logs[1].named_until, Some(2));
    scene.files.insert(format!("eu/{B}/heads/2"), unwitnessed.into());
    assert_eq!(scene.judge(PERIOD).unwrap().0.logs[1].named_until, None);
}

#[test]
fn too_few_cosignatures_count_only_against_a_period_that_needs_the_log() {
    let checkpoint = format!("eu/{B}/checkpoint");
    let ended = |until| {
        let scene = Scene::of(&[beat_with_end(3_000, 1, until, Some(900))]);
        let mut scene = scene.with("eu", B, &[token(900)], |_| true);
        let note = String::from_utf8(scene.files[&checkpoint].clone()).unwrap();
        scene.files.insert(checkpoint.clone(), note.rsplit_once("— ").unwrap().0.into());
        scene
    };
    let counts = |scene: &Scene| {
        let (mut findings, completeness) = scene.judge(PERIOD).unwrap();
        findings.set_aside_unneeded(&completeness);
        (completeness.verdict, findings.refused.len(), findings.unwitnessed_logs.len())
    };
    assert_eq!(counts(&ended(999)), (Complete, 0, 1));
    assert_eq!(counts(&ended(999).archived(B, 1)), (Complete, 0, 1));
    assert_eq!(counts(&ended(1_000)), (NotProven, 1, 0));
    assert_eq!(ended(1_000).reasons(), ["lost", "refused"]);
    // Any other fault may be an attack, which no period hides.
    let mut changed = ended(999);
    changed.files.insert(checkpoint.clone(), b"other\n".into());
    assert_eq!(counts(&changed), (NotProven, 1, 0));
}

#[test]
fn a_record_from_a_wrong_clock_is_no_border() {
    // The exporter keeps a record with a wrong time, and leaves out the period next to it.
    for (seq, wrong_at, left_out) in [(120, 8_000, 121..256), (180, 5, 50..180)] {
        let mut log = busy(&[beat(3_000, &[A])]);
        log[seq] = token(wrong_at);
        assert!(Scene::of(&log).is_complete());
        let scene = Scene::default().with("eu", A, &log, |seq| !left_out.contains(&seq));
        assert_eq!(scene.reasons(), ["gap"], "{wrong_at}");
    }
}

#[test]
fn each_region_needs_its_own_heartbeat_and_deletions() {
    let eu = [beat(3_000, &[A]), pruning(5_000, A, 0..1, 4_000)];
    let scene = Scene::of(&eu).with("us", A, &busy(&[]), |seq| seq > 0);
    let found = scene.verify(0..2_000).unwrap();
    assert_eq!((found.verdict, found.regions[0].verdict), (NotProven, Complete));
    let gap = Obstacle::Gap { log: A.to_owned(), records: 0..1 };
    assert_eq!(found.regions[1].obstacles, [Obstacle::NoRoster { known_at: None }, gap]);
}

#[test]
fn the_period_of_a_folder_is_what_all_its_regions_claim() {
    let mut files = Scene::of(&[token(1)]).with("us", A, &[token(1)], |_| true).files;
    files.insert("eu/period".to_owned(), br#"{"start":10,"end":50}"#.to_vec());
    assert_eq!(claimed_period(&files).unwrap().period, None);
    files.insert("us/period".to_owned(), br#"{"start":20,"end":60}"#.to_vec());
    assert_eq!(claimed_period(&files).unwrap().period, Some(at(20)..at(50)));
    assert_eq!(Verifier::default().verify(&files, &mut |_| {}).unwrap().unverified_files, 0);
    let too_long = format!("{:1025}", r#"{"start":20,"end":60}"#);
    for malformed in [r#"{"start":20,"end":20}"#, "[20,60]", too_long.as_str()] {
        files.insert("us/period".to_owned(), malformed.into());
        let claimed = claimed_period(&files).unwrap();
        assert_eq!(claimed.period, Some(at(10)..at(50)), "{malformed}");
        assert_eq!(Vec::from_iter(claimed.malformed), ["us"], "{malformed}");
    }
    files.insert("eu/period".to_owned(), b"junk".to_vec());
    assert!(claimed_period(&files).is_err());
    // An archive has no period.
    files.extend(["eu/begun", "us/begun"].map(|path| (path.to_owned(), Vec::new())));
    assert_eq!(claimed_period(&files).unwrap(), ClaimedPeriod::default());
}

#[test]
fn a_region_with_files_but_no_log_is_not_proven() {
    for (names, has_gaps) in [
        (&["begun", "keys/1-a.json"][..], true),
        (&["keys/1-a.json"][..], false),
        (&["period"][..], true),
        (&["other"][..], true),
    ] {
        let mut scene = Scene::of(&[beat(3_000, &[A])]).listing("us", A, 1, None);
        assert!(scene.is_complete());
        scene.files.extend(names.iter().map(|name| (format!("us/{name}"), Vec::new())));
        let (findings, found) = scene.judge(PERIOD).unwrap();
        let verdicts: Vec<_> = found.regions.iter().map(|region| region.verdict).collect();
        assert_eq!(verdicts, [Complete, NotProven], "{names:?}");
        assert_eq!(findings.has_gaps(), has_gaps, "{names:?}");
    }
}

#[test]
fn a_link_or_a_malformed_period_refuses_only_its_log_or_region() {
    let log = [token(1)];
    let files = Scene::of(&log).with("eu", B, &log, |_| true).with("us", A, &log, |_| true).files;
    let one = |name: &str| [name.to_owned()].into();
    for (scope, expected) in [
        (Scope { links: one(&format!("eu/{A}/tile/x")), ..Scope::default() }, (2, 1, 0)),
        (Scope { links: one("eu/keys/x"), ..Scope::default() }, (1, 2, 0)),
        (Scope { links: one(&format!("us/{B}")), ..Scope::default() }, (3, 1, 0)),
        (Scope { links: one("ap"), ..Scope::default() }, (3, 0, 1)),
        (Scope { malformed_periods: one("us"), ..Scope::default() }, (2, 1, 0)),
        (Scope { demanded: one("ap"), ..Scope::default() }, (3, 0, 1)),
    ] {
        let found = Verifier::default().verify_within(&files, &scope, &mut |_| {}).unwrap();
        let counts = (found.logs.len(), found.refused.len(), found.missing_regions.len());
        assert_eq!(counts, expected, "{scope:?}");
        assert!(found.has_gaps());
    }
}

#[test]
fn an_array_is_no_record() {
    assert!(Scene::of(&[json!([1_500, "token_authorized"])]).verify(PERIOD).is_err());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// Requests overtake each other by up to the margin.
    #[test]
    fn no_choice_of_checkpoint_and_records_hides_a_token(
        delays in prop::collection::vec(0..=20_u64, 300),
        size in 240..=300_usize,
        hole in (0..256_u64, 1..6_u64),
        first in 0..110_u64,
    ) {
        let times: Vec<u64> = (20..).step_by(8).zip(delays).map(|(at, delay)| at - delay).collect();
        let log: Vec<Value> = times.iter().copied().map(token).collect();
        let is_kept = |seq| seq >= first && !(hole.0..hole.0 + hole.1).contains(&seq);
        let scene = Scene::of(&[beat(3_000, &[A, B])]).with("eu", B, &log[..size], is_kept);
        let is_hidden = |(seq, at): (u64, &u64)| {
            PERIOD.contains(at) && !(is_kept(seq) && usize::try_from(seq).unwrap() < size)
        };
        prop_assert!(!(scene.is_complete() && (0..).zip(&times).any(is_hidden)));
    }
}
