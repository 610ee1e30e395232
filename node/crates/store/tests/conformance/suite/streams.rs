//! Tests of the positions of audit streams.

use exequatur_store::StreamPosition;

use super::fixture::{Fixture, MAC};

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
