//! Tokens that services exchange for the next service: one request for each refusal that only they
//! get. The tests of the decision have every case.

use exequatur_testkit::{
    Lab,
    case::{granted, refused},
    http::Answer,
    jwt::{Jwt, payload_of},
    keys::Key,
    region::{INVOICES, ISSUER, MAIL, SECRET, STOCK, Variation},
    request::OAuthRequest,
};
use serde_json::json;

/// Returns the token for a request that proves a key.
fn bound(lab: &Lab, request: &OAuthRequest, key: &Key) -> String {
    let proving = |nonce: &str| {
        let proof = Jwt {
            header: json!({"alg": "ES256", "typ": "dpop+jwt", "jwk": key.jwk()}),
            payload: json!({"htm": "POST", "htu": format!("{ISSUER}/token"), "jti": lab.jti(),
                            "iat": lab.clock.seconds(), "nonce": nonce}),
        };
        request.clone().header("DPoP", &proof.sign(key))
    };
    let asked = lab.send(&proving(""));
    assert_eq!(asked.error_id(), "proof_nonce_needed");
    lab.issued_by(&proving(asked.header("dpop-nonce")))
}

/// The service `signer` authenticates with a key, and proves another one than its caller.
fn bound_token_is_exchanged_under_the_service_key(lab: &Lab) {
    let of_gateway = Key::ec();
    let of_service = Key::ec();
    let first = lab.exchange(&lab.subject_token());
    let parent = bound(lab, &first, &of_gateway);
    let assertion = lab.assertion().header("kid", "signer-es").sign(&lab.keys.signer_es);
    let call = lab.exchange(&parent).remove("audience").set("resource", INVOICES);
    let child = bound(lab, &call.assertion(&assertion), &of_service);
    let [parent, child, expected] =
        [parent, child, bound(lab, &first, &of_service)].map(|token| payload_of(&token));
    assert!(child["cnf"]["jkt"].is_string() && child["cnf"] != parent["cnf"]);
    assert_eq!((&child["cnf"], &child["txn"]), (&expected["cnf"], &parent["txn"]));
}

#[test]
fn a_service_gets_a_token_for_the_next_one_and_each_refusal_names_its_cause() {
    let mut lab = Lab::start();
    let from_before = lab.issued();
    lab.restart(Variation { calls: true, ..Variation::default() });
    bound_token_is_exchanged_under_the_service_key(&lab);
    let token = lab.issued();
    let revoked = lab.issued();
    assert_eq!(lab.send(&lab.revoke(&revoked)).status, 200);
    let call = |client: &str, token: &str, target: &str| -> OAuthRequest {
        let request = lab.exchange(token).remove("audience").set("resource", target);
        request.basic(client, SECRET)
    };
    let way = [
        ("orders-api", INVOICES),
        ("invoices-api", STOCK),
        ("stock-api", INVOICES),
        ("invoices-api", STOCK),
    ];
    let chain: Vec<String> = way
        .iter()
        .scan(token.clone(), |last, (client, target)| {
            *last = lab.issued_by(&call(client, last, target));
            Some(last.clone())
        })
        .collect();
    let of_orders = |token: &str| call("orders-api", token, INVOICES);
    let invented = format!("exq_{}", "A".repeat(43));
    let cases = [
        granted("its own token", of_orders(&token)),
        refused("another target", call("orders-api", &token, MAIL), "call_not_allowed"),
        refused("one call more", call("stock-api", &chain[3], INVOICES), "chain_too_long"),
        refused("a revoked token", of_orders(&revoked), "subject_token_revoked"),
        refused("an older token", of_orders(&from_before), "subject_token_not_kept"),
        refused("an invented token", of_orders(&invented), "subject_token_untrusted"),
    ];
    let answers: Vec<Answer> = cases.iter().map(|case| lab.send(case.request())).collect();
    let log = lab.stop();
    let faults = cases.iter().zip(&answers).flat_map(|(case, answer)| {
        let recorded = case.judge_records(answer.header("x-request-id"), &log);
        case.judge(answer).into_iter().chain(recorded)
    });
    let faults: Vec<String> = faults.collect();
    assert!(faults.is_empty(), "{}", faults.join("\n"));

    // The records lead from each token to the one before it.
    let records = log.with_event("token_authorized");
    for (before, after) in std::iter::once(&token).chain(&chain).zip(&chain) {
        let [before, after] = [before, after].map(|token| payload_of(token));
        let record = records.iter().find(|record| record["token_id"] == after["jti"]).unwrap();
        assert_eq!(record["parent_token_id"], before["jti"]);
        assert_eq!(record["txn"], before["txn"]);
        assert_eq!(after["txn"], before["txn"]);
    }
    // A refused call is recorded in the chain of its token.
    for (answer, presented) in answers[1..=3].iter().zip([&token, &chain[3], &revoked]) {
        let record = log.with_request_id(answer.header("x-request-id"))[0];
        let presented = payload_of(presented);
        assert_eq!(record["parent_token_id"], presented["jti"]);
        assert_eq!(record["txn"], presented["txn"]);
    }
}
