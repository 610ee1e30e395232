//! Tests of the search with real keys, with and without the index.

use exequatur_audit::{PersonName, PersonRole};
use exequatur_core::region::RegionId;

use super::{ISSUER, Lab};
use crate::{Custodian, IndexPass};

/// Returns the records of a search that has one step.
async fn records(custodian: &Custodian, name: &PersonName) -> Vec<(u64, PersonRole)> {
    let found = custodian.search(&custodian.persons.digest(name), None).await.unwrap();
    assert_eq!((found.unreadable, found.next), (0, None));
    found.records.iter().map(|record| (record.stored.seq, record.role)).collect()
}

async fn unindexed(custodian: &Custodian) -> u64 {
    custodian.store.retention().indexed_logs().await.unwrap()[0].unindexed
}

#[tokio::test]
async fn the_index_has_every_name_and_an_erasure_removes_them_all() {
    let lab = Lab::new().await;
    let custodian = &lab.0;
    custodian.review_index(&mut IndexPass::default()).await.unwrap();
    assert_eq!(unindexed(custodian).await, 8);
    let actor = PersonName::at_provider(ISSUER, "user-7");
    let pseudonym = PersonName::of_pseudonym("pseudonym-8");
    let guest = PersonName::of_guest(&RegionId::new("us").unwrap(), "visitor");
    assert_eq!(records(custodian, &actor).await[1], (8, PersonRole::Actor));
    let of_pseudonym = [8, 108, 208, 308, 408, 508].map(|seq| (seq, PersonRole::Subject));
    assert_eq!(records(custodian, &pseudonym).await, of_pseudonym);
    assert_eq!(records(custodian, &guest).await, [(9, PersonRole::Subject)]);

    lab.1.execute("CREATE TABLE before_erasure AS SELECT * FROM audit_tile").await;
    let rules = custodian.rules(custodian.clock.now()).await.unwrap();
    let rows = custodian.store.retention();
    let log = custodian.store.log();
    rows.erase_parts(log, &[8, 9].into(), &rules, &custodian.persons).await.unwrap();
    // With the parts back in their rows, any entry that is left would lead to them.
    lab.1.execute("REPLACE INTO audit_tile SELECT * FROM before_erasure").await;
    for name in [actor, pseudonym, guest, PersonName::at_provider(ISSUER, "user-8")] {
        let found = records(custodian, &name).await;
        assert!(found.iter().all(|(seq, _)| ![8, 9].contains(seq)), "{found:?}");
    }

    lab.1.execute("DELETE FROM audit_index").await;
    custodian.review_index(&mut IndexPass::default()).await.unwrap();
    assert_eq!(unindexed(custodian).await, 8);
    assert_eq!(records(custodian, &guest).await, [(9, PersonRole::Subject)]);
}
