//! Faults of the region's database, on PostgreSQL servers with streaming replication.

mod erasures;
mod login;
mod losses;
mod machines;
mod outage;
mod pooler;
mod primary;
mod replicated;
mod restoring;
mod waking;

use std::time::Duration;

use exequatur_lab::{cluster::wait_until, postgres::PostgresServer};

/// Waits until a standby has all commits of its primary, and lets it receive no more.
fn hold_replication(standby: &PostgresServer, primary: &PostgresServer) {
    wait_until("a standby that has caught up", || standby.has_caught_up(primary).unwrap());
    standby.set_lag(Duration::MAX);
}

#[test]
fn a_promoted_standby_lacks_the_commits_that_were_held_back() {
    let mut primary = PostgresServer::start_primary().unwrap();
    let mut standby = primary.start_standby().unwrap();
    primary.query("CREATE TABLE numbers AS SELECT 1").unwrap();
    hold_replication(&standby, &primary);
    primary.query("INSERT INTO numbers VALUES (2)").unwrap();
    primary.crash().unwrap();
    standby.promote().unwrap();
    assert_eq!(standby.query("SELECT * FROM numbers").unwrap(), "1");
    primary.follow(&standby).unwrap();
    assert_eq!(primary.query("SHOW transaction_read_only").unwrap(), "on");
}
