//! Tests of several machines on one PostgreSQL server.

use std::sync::Arc;

use exequatur_platform::failpoints::fail;
use exequatur_store::{AppendOutcome, OpenMode, Store, StoreError, create, open, verify};
use futures_util::future::join_all;
use sqlx::Connection as _;

use super::{
    failing::{WAITING, connect},
    new_database,
    suite::fixture::{
        Fixture, append, at, binding, claim, fill, indexes_found, issuing, item, once, replayed,
        with_key,
    },
};

async fn machine(fixture: &Fixture, log: u64) -> Arc<dyn Store> {
    let binding = binding("eu-central", log);
    create(&fixture.location, &binding).await.unwrap();
    open(&fixture.location, &binding, OpenMode::Write).await.map(with_key).unwrap()
}

/// Sends a batch that reaches its log only after `meanwhile`, and returns the size of the log.
async fn append_late(
    fixture: &Fixture,
    store: &dyn Store,
    meanwhile: impl Future<Output = ()>,
) -> u64 {
    let base = store.audit_tail().await.unwrap();
    // The batch waits for this key before it locks the row of its log.
    let mut holder = connect(fixture).await;
    let mut held = holder.begin().await.unwrap();
    let insert = sqlx::query("INSERT INTO replay VALUES ($1, 0)").bind([1_u8; 32].as_slice());
    insert.execute(&mut *held).await.unwrap();
    let overtake = async {
        while fixture.texts(WAITING).await.is_empty() {}
        meanwhile.await;
        held.rollback().await.unwrap();
    };
    let (appended, ()) = tokio::join!(store.append(&base, vec![once(0, &[1])]), overtake);
    let size = store.audit_tail().await.unwrap().size();
    assert_eq!(appended.is_ok(), size > base.size(), "{appended:?}");
    size
}

#[tokio::test]
async fn a_late_batch_is_not_saved_after_a_claim_or_a_takeover() {
    let test = async |fixture: &Fixture| {
        let store = fixture.created().await;
        let look = async || drop(claim(&*store).await);
        assert_eq!(append_late(fixture, &*store, look()).await, 0);
        let take_over = async { drop(fixture.open().await.unwrap()) };
        assert_eq!(append_late(fixture, &*store, take_over).await, 0);

        let store = fixture.open().await.unwrap();
        fail::cfg("late-batch-not-fenced", "return").unwrap();
        let look = async { drop(claim(&*store).await) };
        assert_eq!(append_late(fixture, &*store, look).await, 1, "only the fence refuses it");
    };
    new_database().await.run_alone(test).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_value_has_one_winner_among_machines() {
    let test = async |fixture: &Fixture| {
        let machines =
            [machine(fixture, 1).await, machine(fixture, 2).await, machine(fixture, 3).await];
        let race = async |store: &Arc<dyn Store>| {
            let mut keys: Vec<u8> = (0..=u8::MAX).collect();
            let mut won = Vec::new();
            // Each machine has other batches, and a replay in every one of them.
            keys.rotate_left(usize::try_from(store.log().0).unwrap());
            for keys in keys.chunks(8) {
                let batch = keys.iter().chain(keys.first()).map(|key| once((*key).into(), &[*key]));
                let outcomes = append(&**store, batch.collect()).await;
                assert!(matches!(outcomes[8], AppendOutcome::Replayed { .. }));
                let saved = keys.iter().zip(outcomes);
                won.extend(saved.filter_map(|(key, outcome)| {
                    matches!(outcome, AppendOutcome::Saved { .. }).then_some(*key)
                }));
            }
            assert_eq!(verify(&**store, None).await.unwrap().head.size, won.len() as u64);
            won
        };
        let mut won = join_all(machines.iter().map(race)).await.concat();
        won.sort_unstable();
        assert!(won.into_iter().eq(0..=u8::MAX));
    };
    new_database().await.run(test).await;
}

#[tokio::test]
async fn a_search_finds_what_a_new_or_dead_machine_has_just_committed() {
    let test = async |fixture: &Fixture| {
        let store = fixture.created().await;
        assert_eq!(indexes_found(&*store).await, [0; 0]);
        let other = machine(fixture, u64::MAX).await;
        append(&*other, vec![issuing(1)]).await;
        assert_eq!(indexes_found(&*store).await, [1]);
        append(&*other, vec![issuing(2)]).await;
        other.close().await;
        assert_eq!(indexes_found(&*store).await, [1, 2]);

        fixture.execute("ALTER TABLE audit_segment RENAME TO away").await;
        let failed = store.issued_with(vec![1], None, at(0)).await;
        assert!(matches!(failed, Err(StoreError::Refused { .. })), "memory alone is no answer");
    };
    new_database().await.run(test).await;
}

#[tokio::test]
async fn a_search_finds_the_tokens_of_a_log_that_has_gone_back_in_time() {
    let test = async |fixture: &Fixture| {
        let store = machine(fixture, 1).await;
        let other = machine(fixture, 2).await;
        let go_back = async || {
            fixture.execute("DELETE FROM audit_segment").await;
            fixture.execute("DELETE FROM audit_log WHERE log = 2").await;
            claim(&*other).await;
        };
        append(&*other, vec![issuing(1)]).await;
        append(&*other, vec![issuing(2)]).await;
        assert_eq!(indexes_found(&*store).await, [1, 2]);
        // The log has segments with the same numbers again. Lost tokens were issued all the same.
        go_back().await;
        append(&*other, vec![issuing(3)]).await;
        append(&*other, vec![item(2)]).await;
        assert_eq!(indexes_found(&*store).await, [1, 2, 3]);
        // The log is shorter, and a token is saved again in another batch.
        go_back().await;
        append(&*other, vec![issuing(3), issuing(4)]).await;
        assert_eq!(indexes_found(&*store).await, [1, 2, 3, 4]);
    };
    new_database().await.run(test).await;
}

#[tokio::test]
async fn a_search_continues_after_the_last_segment_that_it_read_was_packed() {
    let test = async |fixture: &Fixture| {
        let store = machine(fixture, 1).await;
        let other = machine(fixture, 2).await;
        fill(&*other, 0..256).await;
        store.follow_issued().await.unwrap();
        assert_eq!(other.retention().pack(at(10_000)).await.unwrap(), 1);
        append(&*other, vec![issuing(256)]).await;
        assert_eq!(indexes_found(&*store).await.last(), Some(&256));
    };
    new_database().await.run(test).await;
}

#[tokio::test]
async fn a_second_writer_of_one_log_on_postgresql_fences_the_first() {
    new_database()
        .await
        .run(async |fixture| {
            let first = fixture.created().await;
            append(&*first, vec![item(0)]).await;
            let second = fixture.open().await.unwrap();
            let base = first.audit_tail().await.unwrap();
            let error = first.append(&base, vec![item(1)]).await.unwrap_err();
            assert_eq!(error, StoreError::Fenced);
            assert_eq!(append(&*second, vec![item(1)]).await, [AppendOutcome::Saved { seq: 1 }]);
        })
        .await;
}

#[tokio::test]
async fn two_nodes_of_a_region_share_replay_entries_on_postgresql() {
    new_database()
        .await
        .run(async |fixture| {
            let first = fixture.created().await;
            let binding = binding("eu-central", 2);
            create(&fixture.location, &binding).await.unwrap();
            let second = open(&fixture.location, &binding, OpenMode::Write).await.unwrap();
            let outcomes = append(&*first, vec![once(0, &[1])]).await;
            assert_eq!(outcomes, [AppendOutcome::Saved { seq: 0 }]);
            let outcomes = append(&*second, vec![once(0, &[1]), once(1, &[2])]).await;
            assert_eq!(outcomes, [replayed(1), AppendOutcome::Saved { seq: 0 }]);
        })
        .await;
}
