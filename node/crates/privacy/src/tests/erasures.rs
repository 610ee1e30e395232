//! Passes of ordered erasures over a real database.

use exequatur_audit::{PersonDigest, PersonName, SearchCursor};
use exequatur_core::region::RegionId;
use exequatur_evidence::retention::set_hold;

use super::{ISSUER, Lab, at, hold};
use crate::{
    Findings, announced_erasure,
    erasures::plan::{Home, Job, LogEnds},
};

fn digest(lab: &Lab, user: &str) -> PersonDigest {
    lab.0.persons.digest(&PersonName::at_provider(ISSUER, user))
}

/// Returns whether the erasure is held back.
async fn pass(lab: &Lab, job: Job) -> bool {
    let rules = lab.0.subject_rules(true).await.unwrap();
    lab.0.pass(&[job], &[], &rules, None).await.unwrap()[0].is_held_back
}

async fn records(lab: &Lab, person: PersonDigest) -> Vec<u64> {
    let mut numbers = Vec::new();
    let mut after = None;
    loop {
        let found = lab.0.search(&person, after).await.unwrap();
        numbers.extend(found.records.iter().map(|record| record.stored.seq));
        after = found.next;
        if after.is_none() {
            numbers.sort_unstable();
            numbers.dedup();
            return numbers;
        }
    }
}

#[tokio::test]
async fn an_old_record_behind_the_end_of_a_log_shows_that_it_was_saved_again() {
    let lab = Lab::new().await;
    let (ends, late) = lab.0.find_late_records(&LogEnds::default(), at(600)).await.unwrap();
    assert_eq!(late, None);
    // The first of these was in flight.
    for (second, expected) in [(590, None), (530, Some(at(530)))] {
        lab.0.audit.record_only(&super::token(second)).await.unwrap();
        let (later, late) = lab.0.find_late_records(&ends, at(700)).await.unwrap();
        assert_eq!(late, expected);
        assert_eq!(lab.0.find_late_records(&later, at(800)).await.unwrap().1, None);
    }
}

#[tokio::test]
async fn a_pass_spares_later_records_and_finishes_when_a_hold_has_ended() {
    let lab = Lab::new().await;
    let person = digest(&lab, "user-3");
    let job = Job::own(person, at(303), false);
    set_hold(&lab.action().await, lab.0.store.as_ref(), "case", Some(hold(100, 199, None)))
        .await
        .unwrap();
    assert!(pass(&lab, job.clone()).await);
    assert_eq!(records(&lab, person).await, [103, 403, 503]);

    set_hold(&lab.action().await, lab.0.store.as_ref(), "case", None).await.unwrap();
    assert!(!pass(&lab, job).await);
    assert_eq!(records(&lab, person).await, [403, 503]);
    assert_eq!(records(&lab, digest(&lab, "user-4")).await.len(), 6);
}

#[tokio::test]
async fn a_pass_erases_a_later_record_that_derives_from_an_earlier_login() {
    let lab = Lab::new().await;
    for second in [650, 750] {
        lab.0.audit.record_only(&super::token(second)).await.unwrap();
    }
    let person = digest(&lab, "user-50");
    assert_eq!(records(&lab, person).await.len(), 7);
    assert!(!pass(&lab, Job::own(person, at(600), false)).await);
    assert_eq!(records(&lab, person).await.len(), 1);
}

#[tokio::test]
async fn another_region_erases_its_guest_but_no_user_of_this_one() {
    let lab = Lab::new().await;
    let home = RegionId::new("us").unwrap();
    let visitor = lab.0.persons.digest(&PersonName::of_guest(&home, "visitor"));
    for (person, before, after) in [(digest(&lab, "user-3"), 6, 6), (visitor, 1, 0)] {
        assert_eq!(records(&lab, person).await.len(), before);
        assert!(!pass(&lab, Job::guest(person, at(600), Home::Other(home.clone()))).await);
        assert_eq!(records(&lab, person).await.len(), after);
    }
}

#[tokio::test]
async fn a_search_for_records_reads_no_stored_entry() {
    let lab = Lab::new().await;
    lab.1.execute("INSERT INTO stored_token VALUES (zeroblob(32), 1, x'00')").await;
    let person = digest(&lab, "user-3");
    let found = lab.0.search_records(&person, None).await.unwrap();
    assert_eq!((found.records.len(), found.unreadable, found.next), (6, 0, None));
    let entries = Some(SearchCursor::StoredToken(None));
    assert_eq!(lab.0.search_records(&person, entries).await.unwrap().unreadable, 0);
    assert_eq!(lab.0.search(&person, entries).await.unwrap().unreadable, 1);
}

#[tokio::test]
async fn a_step_that_erases_only_records_leaves_the_caches_to_the_last_one() {
    let lab = Lab::new().await;
    let person = digest(&lab, "user-3");
    let rules = lab.0.subject_rules(true).await.unwrap();
    let mut found = lab.0.search_records(&person, None).await.unwrap();
    found.next = Some(SearchCursor::StoredToken(None));
    lab.0.erase_found(&found, &rules).await.unwrap();
    assert!(records(&lab, person).await.is_empty());
    assert_eq!(announced_erasure(lab.0.store.as_ref()).await, Ok(0));
    lab.0.erase_found(&Findings::default(), &rules).await.unwrap();
    assert!(announced_erasure(lab.0.store.as_ref()).await.unwrap() > 0);
}

#[tokio::test]
async fn a_damaged_tile_at_the_end_of_a_log_counts_as_saved_again() {
    let lab = Lab::new().await;
    let (ends, _) = lab.0.find_late_records(&LogEnds::default(), at(90_000)).await.unwrap();
    lab.0.audit.record_only(&super::token(90_001)).await.unwrap();
    lab.1.execute("UPDATE audit_segment SET base = NULL").await;
    let (_, late) = lab.0.find_late_records(&ends, at(90_002)).await.unwrap();
    assert_eq!(late, Some(at(3_600)));
}

#[tokio::test]
async fn a_damaged_row_holds_back_only_the_erasure_that_it_concerns() {
    const FORGERY: &str = "INSERT INTO audit_segment (log, first_seq, records, tip, newest, times, \
         entries) SELECT log, 3, 1, 0, 0, x'00', x'00' FROM audit_log";
    let lab = Lab::new().await;
    lab.1.execute(FORGERY).await;
    let jobs = ["user-3", "user-4"].map(|user| Job::own(digest(&lab, user), at(600), false));
    let rules = lab.0.subject_rules(true).await.unwrap();
    let outcomes = lab.0.pass(&jobs, &[], &rules, None).await.unwrap();
    assert!(outcomes[0].is_held_back && !outcomes[1].is_held_back);
    assert!(records(&lab, digest(&lab, "user-4")).await.is_empty());
}

#[tokio::test]
async fn each_announcement_of_an_erasure_has_a_new_number() {
    let lab = Lab::new().await;
    let store = lab.0.store.as_ref();
    assert_eq!(announced_erasure(store).await, Ok(0));
    // Two machines announce at once.
    let both = tokio::join!(lab.0.announce_erasure(), lab.0.announce_erasure());
    assert!(matches!(both, (Ok(()), Ok(()))), "{both:?}");
    let first = announced_erasure(store).await.unwrap();
    assert!(first > 2, "a database that has gone back would repeat a count");
    lab.0.announce_erasure().await.unwrap();
    assert!(announced_erasure(store).await.unwrap() > first);
}
