//! Tests which nodes may use a database on PostgreSQL at the same time, and how a node learns that
//! it has lost its lock.

use std::sync::Arc;

use exequatur_core::{region::RegionId, time::UnixTime};
use exequatur_store::{
    AdvisoryLock, AdvisoryLockError, Location, OpenError, RegionNodes, SharingMode, Store,
    StoredRegistration, enter, lock_database,
};
use sqlx::{Connection as _, PgConnection};

use super::{new_database, suite::fixture::Fixture};

// These views show the whole server, which other tests use at the same time.
const WAITING: &str = "SELECT pid::text FROM pg_stat_activity WHERE datname = current_database() \
     AND state = 'idle' AND query LIKE 'SELECT pg_try_advisory_lock(%'";
const TAKE: &str = "SELECT pg_advisory_lock(classid::bigint::int, objid::int) FROM pg_locks \
     WHERE locktype = 'advisory' AND granted \
     AND database = (SELECT oid FROM pg_database WHERE datname = current_database())";
const QUEUED: &str = "SELECT pid::text FROM pg_locks WHERE locktype = 'advisory' AND NOT granted \
     AND database = (SELECT oid FROM pg_database WHERE datname = current_database())";
const CUT: &str = "SELECT pg_terminate_backend(pid)::text FROM pg_locks \
     WHERE locktype = 'advisory' AND granted \
     AND database = (SELECT oid FROM pg_database WHERE datname = current_database())";

async fn wait_for_row(fixture: &Fixture, query: &'static str) {
    while fixture.texts(query).await.is_empty() {
        tokio::task::yield_now().await;
    }
}

async fn held(fixture: &Fixture, sharing: SharingMode) -> AdvisoryLock {
    lock_database(&fixture.location, sharing).await.unwrap().unwrap()
}

/// Returns the result of the first confirmation for which the server responds: the node has the
/// lock again, or it must stop.
async fn learned(
    advisory_lock: &mut AdvisoryLock,
    store: &Arc<dyn Store>,
) -> Result<UnixTime, AdvisoryLockError> {
    loop {
        match advisory_lock.confirm(store.log(), store.writer_epoch()).await {
            Err(AdvisoryLockError::Store(_)) => tokio::task::yield_now().await,
            learned => return learned,
        }
    }
}

#[tokio::test]
async fn federated_nodes_share_a_database_and_standalone_node_waits() {
    let test = async |fixture: &Fixture| {
        let none = lock_database(&fixture.location, SharingMode::Alone).await.err().unwrap();
        assert!(matches!(none, OpenError::Missing { .. }), "{none:?}");
        fixture.create().await.unwrap();
        let first = held(fixture, SharingMode::Members).await;
        let second = held(fixture, SharingMode::Members).await;
        let ending = async {
            wait_for_row(fixture, WAITING).await;
            first.release().await;
            second.release().await;
        };
        let (waited, ()) =
            tokio::join!(lock_database(&fixture.location, SharingMode::Alone), ending);
        let waited = waited.err().unwrap();
        assert!(matches!(waited, OpenError::Released { .. }), "{waited:?}");
        held(fixture, SharingMode::Alone).await.release().await;
    };
    new_database().await.run(test).await;
}

#[tokio::test]
async fn node_reacquires_a_free_lock_after_reconnecting() {
    let test = async |fixture: &Fixture| {
        let store = fixture.created().await;
        let mut advisory_lock = held(fixture, SharingMode::Alone).await;
        let time = async || {
            let now = "SELECT extract(epoch FROM clock_timestamp())::bigint::text";
            fixture.texts(now).await[0].parse::<u64>().unwrap()
        };
        let before = time().await;
        let reported = advisory_lock.confirm(store.log(), store.writer_epoch()).await.unwrap();
        assert!((before..=time().await).contains(&reported.seconds()), "{reported}");
        fixture.texts(CUT).await;
        let lost = advisory_lock.confirm(store.log(), store.writer_epoch()).await;
        assert!(matches!(lost, Err(AdvisoryLockError::Store(_))), "{lost:?}");
        learned(&mut advisory_lock, &store).await.unwrap();

        let Location::Postgres { url, .. } = &fixture.location else { panic!("not PostgreSQL") };
        let mut rival = PgConnection::connect(url).await.unwrap();
        let cutting = async {
            wait_for_row(fixture, QUEUED).await;
            fixture.texts(CUT).await;
        };
        let (taken, ()) = tokio::join!(sqlx::query(TAKE).execute(&mut rival), cutting);
        taken.unwrap();
        let ended = learned(&mut advisory_lock, &store).await.unwrap_err();
        assert!(matches!(ended, AdvisoryLockError::Taken { .. }), "{ended:?}");
    };
    new_database().await.run(test).await;
}

#[tokio::test]
async fn a_node_learns_that_another_process_writes_its_log() {
    let test = async |fixture: &Fixture| {
        let store = fixture.created().await;
        let mut advisory_lock = held(fixture, SharingMode::Members).await;
        learned(&mut advisory_lock, &store).await.unwrap();
        let later = fixture.open().await.unwrap();
        let ended = learned(&mut advisory_lock, &store).await.unwrap_err();
        assert!(matches!(ended, AdvisoryLockError::Taken { .. }), "{ended:?}");
        learned(&mut advisory_lock, &later).await.unwrap();
    };
    new_database().await.run(test).await;
}

#[tokio::test]
async fn only_a_process_that_still_confirms_its_lock_keeps_another_one_out() {
    let test = async |fixture: &Fixture| {
        let store = fixture.created().await;
        let mut first = held(fixture, SharingMode::Members).await;
        let mut second = held(fixture, SharingMode::Members).await;
        learned(&mut first, &store).await.unwrap();
        let confirming = async {
            loop {
                learned(&mut first, &store).await.unwrap();
            }
        };
        let refusal = tokio::select! {
            () = confirming => unreachable!(),
            checked = second.require_sole_process(store.log()) => checked.unwrap_err(),
        };
        assert!(matches!(refusal, OpenError::RunsElsewhere { .. }), "{refusal:?}");
        // The first session stays open, as a proxy keeps that of a machine that has crashed.
        learned(&mut first, &store).await.unwrap();
        second.require_sole_process(store.log()).await.unwrap();
    };
    new_database().await.run(test).await;
}

#[tokio::test]
async fn founding_lock_serialises_machines_and_lists_nodes() {
    let test = async |fixture: &Fixture| {
        let region = RegionId::new("eu-central").unwrap();
        let mut first = enter(&fixture.location).await.unwrap().unwrap();
        assert_eq!(first.region_nodes(&region).await.unwrap(), None);
        let document = b"a signed document".to_vec();
        let beginning = async {
            wait_for_row(fixture, WAITING).await;
            let store = fixture.created().await;
            for (node, document) in [(1, document.clone()), (2, Vec::new())] {
                store.register(StoredRegistration { node, document }).await.unwrap();
            }
            first.release().await;
        };
        let (second, ()) = tokio::join!(enter(&fixture.location), beginning);
        let mut second = second.unwrap().unwrap();
        let stopped = RegionNodes { registrations: vec![document], in_use: false };
        assert_eq!(second.region_nodes(&region).await.unwrap(), Some(stopped.clone()));
        let node = held(fixture, SharingMode::Members).await;
        let running = RegionNodes { in_use: true, ..stopped };
        assert_eq!(second.region_nodes(&region).await.unwrap(), Some(running));
        node.release().await;
        let other = second.region_nodes(&RegionId::new("us-east").unwrap()).await.unwrap_err();
        assert!(matches!(other, OpenError::OtherRegion { .. }), "{other:?}");
    };
    new_database().await.run(test).await;
}
