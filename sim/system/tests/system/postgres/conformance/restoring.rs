//! Tests of a PostgreSQL server that has lost commits.

use std::collections::BTreeSet;

use exequatur_audit::Frontier;
use exequatur_store::{
    AppendItem, ClaimStage, LogClaim, RecordId, Restoration, RestoreOutcome, ServerIdentity, Store,
    StoreError, verify,
};

use super::{
    new_database,
    suite::fixture::{
        Fixture, MAC, append, indexes_found, issuing, item, once, replayed, stored, storing,
    },
};

async fn claim(store: &dyn Store, server: ServerIdentity) -> Result<Frontier, StoreError> {
    let log = store.log();
    let predecessor = None;
    store
        .claim_log(LogClaim { log, predecessor, mac: MAC, server, stage: ClaimStage::Confirmed })
        .await
}

#[tokio::test]
async fn restore_keeps_numbers_unless_a_value_was_spent() {
    let test = async |fixture: &Fixture| {
        let store = fixture.created().await;
        let items = vec![once(0, &[1, 2]), issuing(1), storing(2), once(3, &[3])];
        for batch in items.chunks(2) {
            append(&*store, batch.to_vec()).await;
        }
        let edge = store.audit_tail().await.unwrap();
        // Only some rows are gone, as after an attack.
        for statement in [
            "DELETE FROM audit_log",
            "DELETE FROM audit_segment WHERE first_seq = 0",
            "DELETE FROM replay WHERE get_byte(key, 0) <> 2",
        ] {
            fixture.execute(statement).await;
        }
        assert_eq!(store.append(&edge, vec![item(4)]).await.unwrap_err(), StoreError::Behind);
        let state = store.log_state().await.unwrap();
        assert!(!state.is_claimed);
        let base = claim(&*store, state.server).await.unwrap();
        let unused = BTreeSet::from([[1; 32], [2; 32]]);
        let mut restoration = Restoration { base, items, unused };
        let refused = store.restore(restoration.clone()).await;
        assert_eq!(refused, Ok(RestoreOutcome::Used(BTreeSet::from([[2; 32]]))));
        restoration.unused.remove(&[2; 32]);
        assert_eq!(store.restore(restoration.clone()).await, Ok(RestoreOutcome::Saved(edge)));
        assert_eq!(verify(&*store, None).await.unwrap().head.size, 4);
        assert_eq!(indexes_found(&*store).await, [1]);
        assert!(stored(&*store, 2, 0).await.is_some());
        let again = [1, 2, 3].map(|key| once(9, &[key])).into();
        assert_eq!(append(&*store, again).await, [1, 2, 3].map(replayed));
        restoration.unused.clear();
        assert_eq!(store.restore(restoration).await, Err(StoreError::Behind));
    };
    new_database().await.run(test).await;
}

#[tokio::test]
async fn lost_epoch_is_never_reused() {
    let test = async |fixture: &Fixture| {
        let first = fixture.created().await;
        let server = first.log_state().await.unwrap().server;
        let lose = format!("UPDATE audit_log SET writer_epoch = {}", first.writer_epoch());
        let write = async |store: &dyn Store| {
            let batch: Vec<AppendItem> = Vec::new();
            store.append(&Frontier::empty(), batch).await.map(drop)
        };
        let second = fixture.open().await.unwrap();
        fixture.execute(&lose).await;
        assert_eq!(write(&*second).await, Err(StoreError::Behind));
        claim(&*second, server).await.unwrap();
        assert_eq!(write(&*second).await, Ok(()));
        assert_eq!(write(&*first).await, Err(StoreError::Fenced));
        assert_eq!(claim(&*first, server).await, Err(StoreError::Behind));

        fixture.execute(&lose).await;
        let third = fixture.open().await.unwrap();
        assert_eq!(second.log_state().await, Err(StoreError::Fenced));
        assert_eq!(write(&*third).await, Ok(()));
    };
    new_database().await.run(test).await;
}

#[tokio::test]
async fn a_log_is_closed_only_if_its_writer_has_not_claimed_it_since() {
    let test = async |fixture: &Fixture| {
        let store = fixture.created().await;
        let server = store.log_state().await.unwrap().server;
        let other = ServerIdentity { started: server.started + 1, ..server };
        assert_eq!(claim(&*store, other).await, Err(StoreError::Behind));
        let row = async || store.log_state().await.unwrap().stored;
        let before = row().await;
        let loss = Some(RecordId { log: store.log(), seq: 7 });
        claim(&*store, server).await.unwrap();
        store.close_log(&before, loss).await.unwrap();
        let open = row().await;
        assert!(open.timeline.is_some() && !open.missed_failover(server) && open.loss.is_none());
        store.close_log(&open, loss).await.unwrap();
        assert_eq!((row().await.timeline, row().await.loss), (None, loss));
        claim(&*store, server).await.unwrap();
        assert_eq!((row().await.timeline, row().await.loss), (server.timeline, None));
    };
    new_database().await.run(test).await;
}
