//! Nodes that live save again what a failover has lost.
//!
//! The drill `database-failover` lets the nodes repair each loss before the next one, and its clients
//! use no refresh tokens. Here a failover meets a second one, a purge, a lock or a second primary.

use std::process::Command;

use exequatur_lab::{
    cluster::{http::wall_seconds, wait_until},
    harness::process::Process,
};

use super::{super::super::revocation::OF_PERSON, hold_replication, replicated::ReplicatedRegion};

#[test]
fn two_failovers_to_standbys_that_lag_lose_nothing() {
    let mut region = ReplicatedRegion::start(3, "");
    let (_, spent) = region.world.exchange_and_keep(0, "ada");
    let standby = region.lagging_standby();
    let issued = [0, 1, 2].map(|machine| region.world.exchange(machine, "grace"));
    let (_, successor) = region.refresh(1, &spent);
    let (refreshed, newest) = region.refresh(2, &successor);
    let revoked = region.world.exchange(0, "ida");
    let of_joan = region.world.exchange(1, "joan");
    assert_eq!(region.world.revoke_until_acknowledged(2, &revoked.token).status, 200);
    region.world.operate(0, "joan", &OF_PERSON).done();
    (0..3).for_each(|machine| region.wait_for_anchor(machine));

    region.promote(standby);
    let second = region.lagging_standby();
    region.move_names();
    let between = [0, 1, 2].map(|machine| region.world.exchange(machine, "edsger"));
    region.fail_over(second);

    for machine in 0..3 {
        region.assert_issues(machine);
    }
    for token in issued.iter().chain(&between).chain([&refreshed]) {
        assert!(region.has_record(token));
        assert!((0..3).all(|machine| region.world.is_active(machine, token)));
    }
    region.wait_until_ended(&revoked);
    region.wait_until_ended(&of_joan);
    region.world.operate(2, "grace", &OF_PERSON).done();
    issued.iter().for_each(|token| region.wait_until_ended(token));
    region.refresh(0, &newest);
    assert_eq!(region.try_refresh(0, &spent).error_id(), "refresh_token_reused");
    for machine in 0..3 {
        region.wait_for_anchor(machine);
        region.verify(machine, &region.first_log(machine), 0);
        for check in ["audit_log", "audit_loss", "database_rows"] {
            assert_eq!(region.problem(machine, check), None, "{check}");
        }
        let metrics = region.world.lab.addresses(machine).metrics();
        assert!(!metrics.contains("exequatur_audit_records_restored_total 0"), "{metrics}");
    }
    assert!(region.events("log_continued").is_empty());
    region.world.lab.finish();
}

#[test]
fn stored_token_is_not_reported_unknown_before_restore() {
    let mut region = ReplicatedRegion::start(1, "");
    let standby = region.lagging_standby();
    let (issued, login) = region.world.exchange_and_keep(0, "ada");
    region.promote(standby);
    // The node can read the new primary, but not yet repair its log.
    let mut lock = Command::new("psql");
    lock.args([&region.primary.url(), "-c", "BEGIN; LOCK audit_log; SELECT pg_sleep(3600)"]);
    let _lock = Process::start(&mut lock, &region.world.lab.sites[0].path("lock.log"));
    let locks = "FROM pg_locks WHERE relation = 'audit_log'::regclass";
    let has = |which: &str| {
        !region.primary.query(&format!("SELECT 1 {locks} {which}")).unwrap().is_empty()
    };
    wait_until("a lock", || has("AND granted"));
    region.move_names();
    wait_until("a node that waits for it", || has("AND NOT granted"));
    assert_eq!(region.world.ask(0, "/revoke", &[("token", &login)]).unwrap().status, 503);

    let unlock = format!("SELECT pg_terminate_backend(pid) {locks} AND granted");
    region.primary.query(&unlock).unwrap();
    assert_eq!(region.world.revoke_until_acknowledged(0, &login).status, 200);
    region.wait_until_ended(&issued);
    region.world.lab.finish();
}

#[test]
fn a_refresh_token_that_two_primaries_accept_ends_its_login() {
    let mut region = ReplicatedRegion::start(3, "");
    let (_, twice) = region.world.exchange_and_keep(0, "ada");
    let (_, once) = region.world.exchange_and_keep(0, "grace");
    let mut standby = region.lagging_standby();
    standby.promote().unwrap();
    // Only one machine learns of the promotion, and the old primary continues.
    region.names[1].move_to(standby.address());
    let disconnect = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity \
         WHERE application_name = 'exequatur'";
    region.primary.query(disconnect).unwrap();
    let (on_old, next) = region.refresh(0, &twice);
    let (on_new, _) = region.refresh(1, &twice);
    let (of_grace, once) = region.refresh(0, &once);
    let late = region.world.exchange(0, "joan");
    region.world.operate(1, "joan", &OF_PERSON).refused(4);

    // Only the old primary has this login, and its machine will save it again.
    let (_, unknown) = region.world.exchange_and_keep(0, "ida");
    assert_eq!(region.world.ask(1, "/revoke", &[("token", &unknown)]).unwrap().status, 503);

    region.primary.crash().unwrap();
    region.primary = standby;
    region.move_names();
    region.wait_until_ended(&on_old);
    region.wait_until_ended(&on_new);
    region.wait_until_ended(&late);
    assert_eq!(region.try_refresh(1, &next).error_id(), "refresh_token_unacceptable");
    let ended = region.events("login_ended");
    assert!(ended.len() == 1 && ended[0]["reused"] == true, "{ended:?}");
    assert!(region.has_record(&on_old) && region.world.is_active(1, &of_grace));
    region.refresh(1, &once);
    assert_eq!(region.world.revoke_until_acknowledged(1, &unknown).status, 200);
    assert_eq!(region.try_refresh(0, &unknown).error_id(), "refresh_token_unacceptable");
    region.world.lab.finish();
}

#[test]
fn a_failover_during_a_purge_loses_nothing() {
    let mut region = ReplicatedRegion::start(1, "");
    // The purge of an expired row counts itself, and lasts until its statement times out.
    let slow = "INSERT INTO replay VALUES ('expired', 1); CREATE SEQUENCE purges; \
         CREATE FUNCTION linger() RETURNS trigger LANGUAGE plpgsql \
         AS $$BEGIN PERFORM nextval('purges'); PERFORM pg_sleep(3600); RETURN NULL; END$$; \
         CREATE TRIGGER linger AFTER DELETE ON replay FOR EACH ROW EXECUTE FUNCTION linger()";
    region.primary.query(slow).unwrap();
    let standby = region.primary.start_standby().unwrap();
    // A node purges once a minute, which is as long as one wait lasts.
    let has_begun = || region.primary.query("SELECT is_called FROM purges").unwrap() == "t";
    let half = wall_seconds() + 30;
    wait_until("a purge, or half of its interval", || has_begun() || wall_seconds() > half);
    wait_until("a purge", has_begun);
    hold_replication(&standby, &region.primary);
    let (issued, login) = region.world.exchange_and_keep(0, "ada");
    region.fail_over(standby);
    region.assert_issues(0);
    assert!(region.has_record(&issued));
    region.refresh(0, &login);
    region.wait_for_anchor(0);
    assert!(region.events("log_continued").is_empty());
}

#[test]
fn a_running_node_replaces_the_records_that_an_attacker_cuts() {
    let mut region = ReplicatedRegion::start(1, "");
    let row = "SELECT size || ', ' || quote_literal(frontier) || '::bytea, ' \
               || quote_nullable(end_mac) || '::bytea' FROM audit_log";
    let before = region.primary.query(row).unwrap();
    let issued = region.world.exchange(0, "ada");
    let cut = format!(
        "UPDATE audit_log SET (size, frontier, end_mac) = ({before}); \
         DELETE FROM audit_segment WHERE first_seq >= (SELECT size FROM audit_log)"
    );
    region.primary.query(&cut).unwrap();
    wait_until("an alarm", || {
        region.problem(0, "database_rows").is_some_and(|why| why.contains("`audit_log`"))
    });
    region.assert_issues(0);
    assert!(region.has_record(&issued));
    region.wait_for_anchor(0);
    region.world.lab.finish();
}
