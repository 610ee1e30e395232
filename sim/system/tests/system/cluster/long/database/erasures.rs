//! An erasure is repeated when the database has gone back.

use std::process::Command;

use exequatur_lab::cluster::wait_until;
use exequatur_platform::clock::{Clock as _, SystemClock};
use exequatur_testkit::wait::retry;
use serde_json::Value;

use super::{
    super::erasures::{erase, personal_parts},
    replicated::ReplicatedRegion,
};

/// The id of the person, which no encoded text contains by chance.
const ERASED: &str = "erased.person";

/// Returns the note that says which erasures are carried out in the database, or null if there is none.
fn mark(region: &ReplicatedRegion) -> Value {
    let query = "SELECT encode(value, 'escape') FROM region_note WHERE name = 'erasure mark'";
    let note = region.primary.query(query).unwrap();
    // An HMAC follows the JSON.
    let mut values = serde_json::Deserializer::from_str(&note).into_iter();
    values.next().transpose().unwrap().unwrap_or_default()
}

/// Waits until the first erasure needs only its last pass, which is due long after the test has ended.
/// So any further pass shows that the erasure was reopened.
fn wait_for_mark(region: &ReplicatedRegion) {
    let after_test = SystemClock::start().now().seconds() + 3_000;
    retry("an erasure that awaits only its last pass", || {
        let mark = mark(region);
        let next = &mark["open"]["1"];
        let is_resting = mark["through"] == 1
            && mark["worker"].is_null()
            && next["is_held_back"] == false
            && next["due"].as_u64().is_some_and(|due| due > after_test);
        if is_resting { Ok(()) } else { Err(mark) }
    });
}

/// Waits until a machine's log has this number of personal parts of the person.
fn wait_for_parts(region: &ReplicatedRegion, machine: usize, expected: usize) {
    wait_until("the person's personal parts", || {
        personal_parts(&region.world, machine).is_some_and(|parts| {
            parts.iter().filter(|part| part.contains(ERASED)).count() == expected
        })
    });
}

fn stored_entries(region: &ReplicatedRegion) -> usize {
    region.primary.query("SELECT count(*) FROM stored_token").unwrap().parse().unwrap()
}

#[test]
fn an_erasure_is_repeated_after_a_failover_and_after_batches_are_saved_again() {
    let mut region = ReplicatedRegion::start(3, "");
    let (_, others) = region.world.exchange_and_keep(0, "grace");
    let entries = stored_entries(&region);
    let (_, replicated) = region.world.exchange_and_keep(0, ERASED);
    let standby = region.lagging_standby();
    let (lost, kept) = region.world.exchange_and_keep(1, ERASED);
    wait_for_parts(&region, 1, 1);
    erase(&region.world, 0, ERASED).done();
    wait_for_mark(&region);

    // Two machines repeat the erasure before the third saves the person's data again.
    region.promote(standby);
    assert!(stored_entries(&region) > entries, "the standby lacks the erasure");
    assert_eq!(mark(&region), Value::Null);
    for machine in [0, 2] {
        region.names[machine].move_to(region.primary.address());
    }
    wait_for_mark(&region);
    assert_eq!(stored_entries(&region), entries);
    // The person returns.
    let (_, later) = region.world.exchange_and_keep(2, ERASED);
    let entries = stored_entries(&region);

    region.move_names();
    wait_until("the record that is saved again", || region.has_record(&lost));
    wait_until("the end of its stored entries", || stored_entries(&region) == entries);
    for (machine, expected) in [(0, 0), (1, 0), (2, 1)] {
        wait_for_parts(&region, machine, expected);
    }
    for token in [&replicated, &kept] {
        assert_eq!(region.try_refresh(0, token).status, 400);
    }
    region.refresh(0, &others);
    region.refresh(0, &later);
    region.world.lab.finish();
}

#[test]
fn an_erasure_is_repeated_at_a_start_on_a_restored_database() {
    let mut region = ReplicatedRegion::start(1, "");
    let entries = stored_entries(&region);
    region.world.exchange_and_keep(0, ERASED);
    let dump = region.world.lab.sites[0].path("backup.dump");
    let url = region.primary.url();
    let run = |program: &str, words: &[&str]| {
        let done =
            Command::new(program).args(["-d", &url]).args(words).arg(&dump).output().unwrap();
        assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
    };
    run("pg_dump", &["--format=custom", "--file"]);
    erase(&region.world, 0, ERASED).done();
    wait_for_mark(&region);
    region.world.lab.stop(0);
    run("pg_restore", &["--clean", "--single-transaction"]);
    assert!(stored_entries(&region) > entries, "the dump has the person's login");
    assert_eq!(mark(&region), Value::Null);

    region.world.lab.start(0);
    wait_for_mark(&region);
    assert_eq!(stored_entries(&region), entries);
    // The report reads all logs, also the one that the restore has ended.
    let site = &region.world.lab.sites[0];
    let report = site.exequatur(&["subject", "report", "--provider", "global", "--from", "erased"]);
    assert!(report.refused(4).contains("nothing was found"));
    region.world.lab.finish();
}
