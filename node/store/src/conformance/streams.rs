//! Tests of what audit streams read, and of their positions.

use exequatur_audit::PublicRecord;

use super::fixture::{Fixture, MAC, append, at, continue_log, item};
use crate::{LogId, StreamPosition};

pub(super) async fn a_stream_reads_the_public_parts_of_records(fixture: &Fixture) {
    let store = fixture.created().await;
    append(&*store, (0..5).map(item).collect()).await;
    let log = store.log();
    let expected: Vec<PublicRecord> = (3..5)
        .map(|n| {
            let sealed = item(n).record.unwrap();
            let (leaf, json) = (sealed.leaf, sealed.record);
            PublicRecord { log: log.0, seq: n.into(), leaf, json }
        })
        .collect();
    let read = async |log, next| {
        store.public_records(StreamPosition { log, next, mac: MAC }).await.unwrap()
    };
    assert_eq!(read(log, 3).await, expected);
    assert_eq!(read(log, 5).await, []);
    assert_eq!(read(LogId(7), 0).await, []);
}

pub(super) async fn a_stream_moves_only_from_its_position(fixture: &Fixture) {
    let store = fixture.created().await;
    let log = store.log();
    let to = |next| StreamPosition { log, next, mac: MAC };
    let place = async |stream| store.stream_position(stream, log).await.unwrap();
    assert_eq!(place("soc").await, None);
    assert!(!store.move_stream("soc", Some(0), to(4)).await.unwrap(), "it has not begun");
    assert!(store.move_stream("soc", None, to(4)).await.unwrap());
    assert!(!store.move_stream("soc", None, to(0)).await.unwrap(), "it begins once");
    assert!(store.move_stream("soc", Some(4), to(9)).await.unwrap());
    assert!(!store.move_stream("soc", Some(4), to(5)).await.unwrap(), "another node moved it");
    assert_eq!((place("soc").await, place("siem").await), (Some(to(9)), None));
    store.close().await;
    drop(store);
    let store = fixture.open().await.unwrap();
    assert_eq!(store.stream_position("soc", log).await.unwrap(), Some(to(9)));
}

pub(super) async fn log_without_a_stream_copier_is_found(fixture: &Fixture) {
    let store = fixture.created().await;
    append(&*store, (0..3).map(item).collect()).await;
    let position = StreamPosition { log: store.log(), next: 2, mac: MAC };
    store.move_stream("soc", None, position).await.unwrap();
    let late = at(u64::from(u32::MAX));
    assert_eq!(store.abandoned_streams("soc", late).await.unwrap(), [], "it is this node's log");
    continue_log(&*store, 7, MAC).await.unwrap();
    assert_eq!(store.abandoned_streams("soc", late).await.unwrap(), [position]);
    assert_eq!(store.abandoned_streams("siem", late).await.unwrap(), []);
    assert_eq!(store.abandoned_streams("soc", at(0)).await.unwrap(), [], "its record is new");
    let end = StreamPosition { next: 3, ..position };
    assert!(store.move_stream("soc", Some(2), end).await.unwrap());
    assert_eq!(store.abandoned_streams("soc", late).await.unwrap(), [], "all of it is copied");
}
