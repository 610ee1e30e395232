//! Certificates and authorities that end or are replaced while nodes run.

use std::time::Duration;

use exequatur_core::time::{Ttl, UnixTime};
use exequatur_lab::{
    cluster::{Plan, TestLab, pause},
    harness::files::{NO_ISSUER, REGIONS},
};
use exequatur_platform::clock::{Clock as _, SystemClock};
use exequatur_testkit::certificate::{Authority, write_whole};
use rcgen::date_time_ymd;

/// Time for three nodes to start before a certificate ends, on a loaded machine as well.
const LIFE: Ttl = Ttl::from_seconds(60);

fn now() -> UnixTime {
    SystemClock::start().now()
}

#[test]
fn own_authorities_are_checked_and_used_as_documented() {
    let mut lab = TestLab::prepare(Plan::PRODUCT, NO_ISSUER, None);
    lab.start_all();
    lab.use_own_authorities();
    let site = &lab.sites[0];
    let check = ["plan"];
    lab.authorities[0].sign(&lab.sites[1].uri()).write(site.directory(), "peer");
    let refused = site.exequatur(&check);
    assert_eq!(refused.code, Some(1));
    assert!(refused.err.contains("other nodes would refuse the certificate"), "{}", refused.err);
    site.certify(&lab.authorities[0]);
    assert!(site.exequatur(&check).out.contains("pass the checks of a start"));
    lab.start_all();
    lab.finish();
}

#[test]
fn an_expired_certificate_is_refused_and_a_new_one_is_accepted_without_a_restart() {
    let mut lab = TestLab::prepare(Plan::DRIVEN, NO_ISSUER, None);
    lab.start_all();
    lab.use_own_authorities();
    let expiring = 2;
    let until = now().plus(LIFE);
    let site = &lab.sites[expiring];
    let certificate = lab.authorities[expiring].sign_after(&site.uri(), |params| {
        params.not_after = date_time_ymd(1970, 1, 1) + Duration::from_secs(until.seconds());
    });
    certificate.write(site.directory(), "peer");
    lab.start_all();
    lab.revoke_until_acknowledged(expiring);
    while now() <= until {
        pause();
    }

    // Open connections stay open; new ones are refused.
    let others = lab.others(expiring);
    for other in &others {
        lab.kill(*other);
    }
    for other in &others {
        lab.start(*other);
    }
    lab.leader_among(&others);
    lab.revoke_until_acknowledged(others[0]);
    lab.status_when(expiring, "that it hears no leader", |status| status.leader.is_none());
    let leader = lab.leader_among(&others);
    let seen = lab.status(leader).unwrap();
    let behind = lab.status(expiring).unwrap();
    assert!(behind.applied < seen.applied, "{behind:?}, {seen:?}");
    // It cannot be started again either, and says why.
    lab.kill(expiring);
    let said = lab.start_expecting_failure(expiring);
    assert!(said.contains("the certificate is valid from"), "{said}");

    lab.sites[expiring].certify(&lab.authorities[expiring]);
    lab.start(expiring);
    lab.finish();
}

#[test]
fn an_authority_is_replaced_under_load_while_both_are_trusted() {
    let mut lab = TestLab::prepare(Plan::DRIVEN, NO_ISSUER, None);
    lab.start_all();
    lab.use_own_authorities();
    lab.start_all();
    let load = lab.load();
    let replaced = lab.leader();
    let region = REGIONS[replaced].name;
    let next = Authority::new(region);
    let trust = |lab: &TestLab, bundle: &str, in_document: usize| {
        write_whole(&lab.sites[replaced].path("nodes-ca.pem"), bundle);
        lab.apply(replaced);
        lab.wait_for_authorities(in_document);
        lab.acknowledged.wait_for_more(10);
    };
    trust(&lab, &format!("{}{}", lab.authorities[replaced].pem, next.pem), 4);
    lab.sites[replaced].certify(&next);
    lab.wait_for_reload(replaced);
    lab.acknowledged.wait_for_more(10);
    trust(&lab, &next.pem, 3);
    lab.authorities[replaced] = next;

    // Every connection of the node is new.
    lab.stop(replaced);
    lab.acknowledged.wait_for_more(10);
    lab.start(replaced);
    lab.settle();
    load.stop();
    lab.finish();
}
