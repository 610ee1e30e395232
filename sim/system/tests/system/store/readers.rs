//! `audit verify`, and the readers that believe the database: `audit show`, `audit export`, and the search
//! for a person. What they get must be true only if nothing was noticed.

use std::collections::{BTreeMap, BTreeSet};

use exequatur_audit::{Entry, PersonName, SearchCursor, TILE_HEIGHT, TILE_WIDTH, TileContent};
use exequatur_core::time::UnixTime;
use exequatur_issuance::audit::read_personal_parts;
use exequatur_store::{
    Anchors, DatabaseLogs, Head, LogId, LogReader as _, SPAN_TILES_MAX, Step, Store, Survey,
    Verdict, read_records,
};

use super::{
    fixture::{
        ISSUER, NOW, OLD, OWN, at, checkpoint, is_due, personal_keys, personal_part, persons,
    },
    truth::{Truth, time_of},
};

/// Periods, by the numbers of their records. They end within and between the kinds of rows.
const PERIODS: [(u64, u64); 7] =
    [(0, 100), (250, 270), (390, 450), (500, 600), (0, 769), (760, 795), (795, 809)];

/// Returns whether the verdicts let `audit verify` exit with 0.
pub(super) async fn verifies(store: &dyn Store, heads: &BTreeMap<LogId, Head>) -> bool {
    let logs = DatabaseLogs(store);
    let anchors: Anchors = heads.iter().map(|(log, head)| (*log, vec![*head])).collect();
    let judging = async {
        let found = logs.found_logs().await?.into_iter().map(|found| found.log);
        let all: BTreeSet<LogId> = found.chain(heads.keys().copied()).collect();
        let mut survey = Survey::new(&Vec::from_iter(all));
        while survey.step(&logs, &anchors, SPAN_TILES_MAX).await? != Step::Ended
            || survey.widen(&logs).await?
        {}
        survey.conclude(&logs, &anchors).await
    };
    Box::pin(judging).await.is_ok_and(|reports| {
        reports
            .iter()
            .all(|report| matches!(report.verdict, Verdict::Unchanged | Verdict::Unanchored))
    })
}

/// Asserts that every reader gets the true public parts of all anchored records that were not deleted on
/// time, and no false personal part.
pub(super) async fn assert_true(
    store: &dyn Store,
    heads: &BTreeMap<LogId, Head>,
    truth: &Truth<'_>,
) {
    let listed = DatabaseLogs(store).logs().await.unwrap().into_iter();
    let listed: Vec<LogId> =
        listed.filter(|summary| summary.edge.size() > 0).map(|summary| summary.log).collect();
    assert_eq!(listed, [OLD, OWN], "the logs with records");
    let mut of_person = BTreeSet::new();
    for log in listed {
        let head = heads[&log];
        let times = assert_pages(store, log, head.size, truth).await;
        assert_periods(store, log, &times).await;
        assert_tiles(store, log, head, truth).await;

        let has_part = |seq: &u64| truth.record(log, *seq).unwrap().personal_digest != [0; 32];
        let wanted: BTreeSet<u64> = times.into_keys().filter(has_part).collect();
        let parts = read_personal_parts(store, &personal_keys(), log, &wanted).await.unwrap();
        // Nothing proves who has erased a part.
        for (seq, part) in wanted.into_iter().zip(parts).filter(|(_, part)| !part.is_null()) {
            assert_eq!(part, personal_part(seq), "the personal part of {seq} in log {log}");
            if part["subject"] == "user-0" {
                of_person.insert((log, seq));
            }
        }
    }
    assert_eq!(search(store, heads, truth).await, of_person, "the records of a person");
}

/// Returns the times of the records that pages have, by their numbers.
async fn assert_pages(
    store: &dyn Store,
    log: LogId,
    size: u64,
    truth: &Truth<'_>,
) -> BTreeMap<u64, UnixTime> {
    let mut times = BTreeMap::new();
    for read in read_records(&DatabaseLogs(store), log, 0..size).await.unwrap() {
        let expected = truth.record(log, read.seq).unwrap();
        assert_eq!(read.verify(), Ok(()));
        assert_eq!(read.sealed.record, expected.record, "record {} of log {log}", read.seq);
        assert_eq!(read.recorded_at, time_of(expected), "record {} of log {log}", read.seq);
        times.insert(read.seq, read.recorded_at);
    }
    let lacking = (0..size).find(|seq| !times.contains_key(seq) && !is_due(log, *seq));
    assert_eq!(lacking, None, "pages lack a record of log {log}");
    times
}

/// `audit show --since --until` and `audit export` read only the records that the database names.
async fn assert_periods(store: &dyn Store, log: LogId, times: &BTreeMap<u64, UnixTime>) {
    let until_now = NOW..UnixTime::from_seconds(u64::MAX);
    for period in PERIODS.map(|(start, end)| at(start)..at(end)).into_iter().chain([until_now]) {
        let named = store.records_between(log, period.clone()).await.unwrap();
        let hidden = times.iter().find(|(seq, at)| period.contains(*at) && !named.contains(*seq));
        assert_eq!(hidden, None, "the period {period:?} lacks a record of log {log}");
    }
}

/// An export is made of the newest checkpoint, and of tiles.
async fn assert_tiles(store: &dyn Store, log: LogId, head: Head, truth: &Truth<'_>) {
    let saved = store.final_head(log, None).await.unwrap().unwrap();
    let signed = checkpoint(log, head);
    // Verifiers ignore the signatures of keys that they do not know.
    let is_signed = saved.note.starts_with(&signed.note) && saved.note.ends_with('\n');
    assert!(is_signed, "the checkpoint of log {log}: {saved:?}");
    assert_eq!(saved.size, head.size);
    for index in 0..head.size.div_ceil(TILE_WIDTH) {
        let numbers = index * TILE_WIDTH..head.size.min((index + 1) * TILE_WIDTH);
        let tile = store.tile(log, index).await.unwrap();
        assert_eq!(Some(&tile.base), truth.fixture.tree(log, numbers.start));
        let entries = match tile.content {
            TileContent::Entries(entries) => entries,
            TileContent::Root(root) => {
                assert!(numbers.clone().all(|seq| is_due(log, seq)), "tile {index} of log {log}");
                let mut tree = tile.base;
                tree.push_subtree(root, TILE_HEIGHT);
                assert_eq!(Some(&tree), truth.fixture.tree(log, numbers.end));
                continue;
            }
        };
        let mut entries = entries.into_iter();
        for seq in numbers {
            let expected = truth.record(log, seq).unwrap();
            let is_true = match entries.next() {
                Some(Entry::Record(record)) => record.to_entry() == expected.to_entry(),
                Some(Entry::Deleted(leaf)) => leaf == expected.leaf && is_due(log, seq),
                None => false,
            };
            assert!(is_true, "record {seq} in its tile of log {log}");
        }
    }
}

/// Returns the anchored records that a search for the first user finds.
async fn search(
    store: &dyn Store,
    heads: &BTreeMap<LogId, Head>,
    truth: &Truth<'_>,
) -> BTreeSet<(LogId, u64)> {
    let persons = persons();
    let person = persons.digest(&PersonName::at_provider(ISSUER, "user-0"));
    let mut found = BTreeSet::new();
    let mut cursor = SearchCursor::START;
    while !matches!(cursor, SearchCursor::StoredToken(_)) {
        let step = store.retention().find_person(&person, cursor, &persons).await.unwrap();
        assert_eq!(step.unreadable, 0);
        for (log, record) in step.records {
            if record.seq < heads[&log].size {
                assert_eq!(Some(&record.sealed), truth.record(log, record.seq));
                found.insert((log, record.seq));
            }
        }
        cursor = step.next;
    }
    found
}
