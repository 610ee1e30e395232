//! Tests with files that were modified by another program. Each modification is detected or has no
//! effect, and the log never returns data that was not written.

use std::{panic, sync::Once};

use exequatur_ledger::{
    LogEntry, LogState,
    envelope::{self, BODY_BYTES_MAX, Kind},
};
use openraft::{RaftLogReader as _, alias::EntryOf, storage::RaftLogStorage as _};
use redb::{Builder, TableDefinition};

use super::fixture::{append, blank, fresh, log_id, parts, reopen, revoke, vote};
use crate::consensus::{
    LogStore, OpenLogError, TypeConfig,
    convert::from_entry,
    disk::{LogDisk as _, simulated::SimulatedDisk},
};

fn three() -> Vec<EntryOf<TypeConfig>> {
    vec![blank(1, 0), revoke(1, 1, 5), revoke(1, 2, 6)]
}

/// Returns a closed log with three entries and a vote, and its bytes.
async fn small_log() -> (SimulatedDisk, Vec<u8>) {
    let (disk, mut store) = fresh();
    store.save_vote(&vote(1)).await.unwrap();
    append(&store, three()).await.unwrap();
    store.save_committed(Some(log_id(1, 2))).await.unwrap();
    store.close().await.unwrap();
    let bytes = disk.log_bytes();
    (disk, bytes)
}

/// Suppresses the messages of expected panics in the database. The hook belongs to the process, so it
/// still reports all other panics: those of failed tests.
fn without_panic_messages() {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let report = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            if !info.location().is_some_and(|place| place.file().contains("/redb")) {
                report(info);
            }
        }));
    });
}

/// Opens the log, and returns true if it was rejected as damaged. Otherwise checks that its content
/// is unchanged.
async fn is_refused(disk: &SimulatedDisk) -> bool {
    let mut store = match LogStore::open(parts(disk)) {
        Err(OpenLogError::Damaged { .. }) => return true,
        Err(other) => panic::resume_unwind(Box::new(other.to_string())),
        Ok(opened) => opened.store,
    };
    let mut reader = store.reader();
    assert_eq!(reader.try_get_log_entries(0..9).await.unwrap(), three());
    assert_eq!(reader.read_vote().await.unwrap(), Some(vote(1)));
    assert_eq!(store.read_committed().await.unwrap(), Some(log_id(1, 2)));
    // Skip closing the log, which would take longer than the rest of the test.
    disk.lose_unsynced();
    false
}

#[test]
fn torn_write_leaves_only_whole_records() {
    let frames: Vec<_> = three().iter().map(|entry| from_entry(entry).unwrap().seal()).collect();
    let whole = frames.concat();
    for cut in 0..=whole.len() {
        let mut rest = &whole[..cut];
        let mut read = 0;
        while let Ok((_, after)) = envelope::open(rest, BODY_BYTES_MAX) {
            let frame = &rest[..rest.len() - after.len()];
            assert_eq!(frame, frames[read]);
            LogEntry::open(frame).unwrap();
            rest = after;
            read += 1;
        }
        let lengths = frames.iter().scan(0, |end, frame| {
            *end += frame.len();
            Some(*end)
        });
        assert_eq!(read, lengths.filter(|end| *end <= cut).count(), "cut at {cut}");
    }
}

#[tokio::test]
async fn truncated_log_file_is_refused() {
    without_panic_messages();
    let (disk, bytes) = small_log().await;
    for cut in 0..bytes.len() {
        disk.set_log_bytes(bytes[..cut].to_vec());
        assert!(is_refused(&disk).await, "cut at {cut} of {}", bytes.len());
    }
    disk.set_log_bytes(bytes);
    assert!(!is_refused(&disk).await);
}

#[test]
fn every_flipped_bit_of_a_record_is_noticed() {
    let state = LogState {
        node: super::fixture::node(),
        starts: 3,
        genesis: Some(super::fixture::GENESIS),
        vote: None,
        committed: None,
        purged: None,
        last: None,
    };
    let entries = three();
    let entry_frames = entries.iter().map(|entry| from_entry(entry).unwrap().seal());
    for frame in entry_frames.chain([state.seal()]) {
        for bit in 0..frame.len() * 8 {
            let mut flipped = frame.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(LogEntry::open(&flipped).is_err(), "bit {bit}");
            assert!(LogState::open(&flipped).is_err(), "bit {bit}");
        }
    }
}

/// Passes changed copies of `bytes` to `check`. In each copy, one bit of one byte that is in use
/// differs, at a varying position in the byte. If inverting a whole range has no effect, the range
/// is unused and its bytes are not tested individually.
async fn flipped(bytes: &[u8], mut check: impl AsyncFnMut(Vec<u8>) -> bool) {
    let mut in_use = 0;
    let mut stretches = vec![(0, bytes.len())];
    while let Some((start, end)) = stretches.pop() {
        let mut changed = bytes.to_vec();
        if end - start == 1 {
            changed[start] ^= 1 << (start % 8);
            check(changed).await;
            in_use += 1;
            continue;
        }
        changed[start..end].iter_mut().for_each(|byte| *byte = !*byte);
        if check(changed).await {
            let middle = usize::midpoint(start, end);
            stretches.extend([(start, middle), (middle, end)]);
        }
    }
    assert!(in_use > 500, "header, entries and state are more: {in_use}");
}

#[tokio::test]
async fn a_flipped_bit_in_any_byte_of_a_closed_file_is_noticed_or_harmless() {
    without_panic_messages();
    let (disk, bytes) = small_log().await;
    flipped(&bytes, async |changed| {
        disk.set_log_bytes(changed);
        is_refused(&disk).await
    })
    .await;
}

/// After a crash, the log cannot know whether its last transaction was acknowledged. Damage in that
/// transaction looks like an interrupted write, so the log drops the whole transaction. The
/// rollback guard reveals the loss, because it names a later entry than the log.
#[tokio::test]
async fn bit_flip_in_unclosed_file_loses_last_transaction_at_most() {
    without_panic_messages();
    let (disk, mut store) = fresh();
    store.save_vote(&vote(1)).await.unwrap();
    append(&store, vec![blank(1, 0), revoke(1, 1, 5)]).await.unwrap();
    append(&store, vec![revoke(1, 2, 6)]).await.unwrap();
    disk.lose_unsynced();
    let bytes = disk.log_bytes();
    let mut dropped = 0;
    flipped(&bytes, async |changed| {
        disk.set_log_bytes(changed);
        let opened = match LogStore::open(parts(&disk)) {
            Err(OpenLogError::Damaged { .. }) => return true,
            Err(other) => panic::resume_unwind(Box::new(other.to_string())),
            Ok(opened) => opened,
        };
        let mut reader = opened.store.reader();
        assert_eq!(reader.read_vote().await.unwrap(), Some(vote(1)));
        let read = reader.try_get_log_entries(0..9).await.unwrap();
        let whole = read == three();
        if !whole {
            assert_eq!(read, three()[..2]);
            assert_eq!(opened.facts.last.map(|id| id.index), Some(1), "the rollback guard has 2");
            dropped += 1;
        }
        disk.lose_unsynced();
        !whole
    })
    .await;
    assert!(dropped > 0, "if this no longer happens, say so in the documentation");
}

#[tokio::test]
async fn damaged_log_error_names_the_remedy() {
    let (disk, mut bytes) = small_log().await;
    bytes.truncate(100);
    disk.set_log_bytes(bytes);
    let message = reopen(&disk).unwrap_err().to_string();
    assert!(message.contains("`exequatur recover`"), "{message}");
}

#[tokio::test]
async fn an_entry_of_a_later_release_is_not_called_damaged() {
    let unknown = envelope::seal(Kind::LogEntry, b"a body in a later format");
    let mut flipped = unknown.clone();
    *flipped.last_mut().unwrap() ^= 1;
    for (frame, is_intact) in [(unknown, true), (flipped, false)] {
        let (disk, _) = small_log().await;
        let database = disk.open_log().unwrap().database(&Builder::new()).unwrap();
        let transaction = database.begin_write().unwrap();
        let entries = TableDefinition::<u64, &[u8]>::new("entries");
        transaction.open_table(entries).unwrap().insert(2, frame.as_slice()).unwrap();
        transaction.commit().unwrap();
        database.close().unwrap();
        let message = reopen(&disk).unwrap_err().to_string();
        assert_eq!(message.contains("install the release"), is_intact, "{message}");
        assert_eq!(message.contains("`exequatur recover`"), !is_intact, "{message}");
    }
}
