//! Tests of a driver that panics. A failpoint stands in for it.

use exequatur_platform::failpoints::{DATABASE_STATEMENT, fail};
use exequatur_store::{AppendOutcome, StoreError};

use super::fixture::{Fixture, append, at, item};

pub(super) async fn a_panic_of_the_driver_is_an_error_and_the_next_statement_works(
    fixture: &Fixture,
) {
    let store = fixture.created().await;
    fail::cfg(DATABASE_STATEMENT, "2*panic").unwrap();
    assert_eq!(store.audit_tail().await, Err(StoreError::Unavailable { code: "panic".into() }));
    assert_eq!(store.purge(at(0)).await, Err(StoreError::Unavailable { code: "panic".into() }));
    assert_eq!(append(&*store, vec![item(0)]).await, [AppendOutcome::Saved { seq: 0 }]);
}
