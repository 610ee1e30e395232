//! The table of requests that the decision is tested by, sent as forms.

use std::{collections::HashSet, mem::discriminant};

use exequatur_testkit::{
    Lab, MARKER,
    case::{Expectation, case},
    requests::{Case, authentications, exchanges},
};

/// The table, with what a node must answer and record.
fn table(lab: &Lab) -> Vec<(Case, Expectation)> {
    let expecting = |cases: Vec<Case>, refused: fn(&'static str) -> Expectation| {
        cases.into_iter().map(move |case| match case.refusal {
            "" => (case, Expectation::Granted),
            id => (case, refused(id)),
        })
    };
    let exchanges = expecting(exchanges(lab), Expectation::Refused);
    // Who does not authenticate is only counted.
    exchanges.chain(expecting(authentications(lab), Expectation::Stranger)).collect()
}

fn judge(lab: Lab, table: Vec<(Case, Expectation)>) {
    let sent =
        table.into_iter().map(|(sent, expected)| case(sent.name, (&sent.request).into(), expected));
    lab.judge(&sent.collect::<Vec<_>>(), 0);
}

#[test]
fn each_outcome_gets_its_expected_response() {
    let lab = Lab::start();
    let mut table = table(&lab);
    let mut seen = HashSet::new();
    // And of each way to authenticate, which is another part of the form.
    table.retain(|(case, expected)| {
        seen.insert((discriminant(&case.request.credentials), *expected))
    });
    judge(lab, table);
}

#[test]
fn the_audit_log_accounts_for_all_junk_once_the_node_has_stopped() {
    const JUNK: usize = 50;
    let mut lab = Lab::start();
    for _ in 0..JUNK {
        let answer = lab.send(&lab.exchange(MARKER));
        assert_eq!(answer.error_id(), "subject_token_malformed");
    }
    let log = lab.stop();
    assert!(log.with_event("refused").len() < JUNK, "each of them has a record");
    assert_eq!(log.requests(), u64::try_from(JUNK).unwrap());
    assert!(!log.text().contains(MARKER));
}

mod long {
    use super::*;

    const UNTRUSTED: &str = "subject_token_untrusted";

    #[test]
    #[ignore = "slow: make test-long"]
    fn every_request_gets_its_expected_response() {
        let lab = Lab::start();
        let mut table = table(&lab);
        table.retain(|(case, _)| case.refusal != UNTRUSTED);
        judge(lab, table);
    }

    /// A token with an unknown key id gets 503 until then.
    #[test]
    #[ignore = "slow: make test-long"]
    fn every_untrusted_token_is_refused_after_the_next_fetch() {
        let lab = Lab::start();
        let mut cases = exchanges(&lab);
        cases.retain(|case| case.refusal == UNTRUSTED);
        assert!(cases.len() > 10);
        for expected in [&[UNTRUSTED, "issuer_keys_unavailable"][..], &[UNTRUSTED]] {
            for case in &cases {
                let answer = lab.send(&(&case.request).into());
                assert!(expected.contains(&answer.error_id()), "{}: {answer:?}", case.name);
                assert!(!answer.searchable_text().contains(MARKER), "{}: {answer:?}", case.name);
            }
            lab.clock.advance(30);
        }
        assert_eq!(lab.trap.visits(), 0, "the node followed an address of a token");
    }
}
