//! Tests of the sessions after a panic of the driver. A failpoint stands in for it.

use exequatur_platform::failpoints::{DATABASE_SESSION, DATABASE_STATEMENT, fail};
use exequatur_store::{AdvisoryLockError, SharingMode, StoreError, lock_database};

use super::{new_database, suite::fixture::Fixture};

/// Counts the sessions of the node.
const SESSIONS: &str = "SELECT count(*)::text FROM pg_stat_activity \
                        WHERE datname = current_database() AND application_name = 'exequatur'";

async fn until_no_session_is_left(fixture: &Fixture) {
    while fixture.texts(SESSIONS).await != ["0"] {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn a_connection_is_closed_after_a_panic_and_the_lock_is_taken_again() {
    let test = async |fixture: &Fixture| {
        let store = fixture.created().await;
        fail::cfg(DATABASE_STATEMENT, "1*panic").unwrap();
        store.audit_tail().await.unwrap_err();
        until_no_session_is_left(fixture).await;

        let mut advisory_lock =
            lock_database(&fixture.location, SharingMode::Alone).await.unwrap().unwrap();
        fail::cfg(DATABASE_SESSION, "1*panic").unwrap();
        let lost = advisory_lock.confirm(store.log(), store.writer_epoch()).await;
        assert_eq!(
            lost,
            Err(AdvisoryLockError::Store(StoreError::Unavailable { code: "panic".into() }))
        );
        until_no_session_is_left(fixture).await;
        advisory_lock.confirm(store.log(), store.writer_epoch()).await.unwrap();
    };
    new_database().await.run_alone(test).await;
}
