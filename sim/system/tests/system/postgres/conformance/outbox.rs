//! Tests of the outbox with transactions that overlap, which SQLite does not have.

use exequatur_store::{Location, OutboxState};
use sqlx::{Connection as _, PgConnection};

use super::{
    new_database,
    suite::{
        fixture::append,
        outbox::{changes, key, leaving, row},
    },
};

/// A transaction can commit after one that began later. A reader that has seen the later one must
/// still find the rows of the earlier one.
#[tokio::test]
async fn rows_of_a_transaction_that_commits_late_are_read_on_postgresql() {
    const LATE: &str = "INSERT INTO outbox (receipt, position, revocation, mac, state, created_at, \
         expires_at, lease_holder, lease_until) SELECT receipt, position + 50, revocation, mac, \
         state, created_at, expires_at, lease_holder, lease_until FROM outbox";
    new_database()
        .await
        .run(async |fixture| {
            let store = fixture.created().await;
            append(&*store, vec![leaving(0, [row(key(1, 0))])]).await;
            let (_, start) = changes(&*store, None).await;
            let Location::Postgres { url, .. } = &fixture.location else { panic!("no server") };
            let mut other = PgConnection::connect(url).await.unwrap();
            let mut late = other.begin().await.unwrap();
            sqlx::query(LATE).execute(&mut *late).await.unwrap();
            append(&*store, vec![leaving(1, [row(key(2, 0))])]).await;
            let (rows, between) = changes(&*store, Some(&start)).await;
            assert_eq!(rows, [(key(2, 0), OutboxState::Pending)]);
            late.commit().await.unwrap();
            let (rows, end) = changes(&*store, Some(&between)).await;
            assert_eq!(rows, [(key(1, 50), OutboxState::Pending)]);
            assert!(changes(&*store, Some(&end)).await.0.is_empty());
        })
        .await;
}
