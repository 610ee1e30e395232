//! Tests of token requests while a candidate is tried, and across revisions.

use std::sync::{Arc, atomic::Ordering};

use exequatur_control::Trial;
use exequatur_policy::{
    client::{ClientId, Rate},
    region_policy::RegionPolicy,
    rollout::BUCKETS,
};
use futures_util::FutureExt as _;
use serde_json::json;

use crate::facade::tests::lab::{Lab, ORDERS, RELAY, files, policy};

const BANK: &str = "https://api.eu.example/bank";

/// Returns a policy that refuses each request for which a condition holds.
fn refusing(condition: &str) -> RegionPolicy {
    let forbid = format!("forbid (principal, action, resource) when {{ {condition} }};");
    files().append(&format!("[[condition]]\nid = \"c\"\npolicies = '''{forbid}'''\n")).policy()
}

/// Runs the comparison of the last request.
fn compared(lab: &Lab) -> &Trial {
    let trial = lab.facade.trial.as_ref().unwrap();
    assert!(Arc::clone(trial).run().now_or_never().is_none());
    trial
}

#[tokio::test]
async fn a_shadow_is_compared_after_the_response_and_has_no_effect() {
    let mut without_client = policy();
    without_client.clients.remove(&ClientId::new("gateway"));
    for (candidate, id) in
        [(refusing("true"), "condition_not_met"), (without_client, "client_authentication_failed")]
    {
        let mut lab = Lab::start().await;
        lab.confirm();
        lab.install(policy(), Some((candidate, 0)));
        assert_eq!(lab.exchange(ORDERS).await.status, 200);
        assert_eq!(lab.facade.trial.as_ref().unwrap().comparison().compared, 0);
        let found = compared(&lab).comparison().differences;
        let refused = format!("would get no token for {ORDERS}: {id}");
        assert!(
            matches!(&found[..], [only] if only.difference.to_string().contains(&refused)),
            "{found:?}"
        );
    }
}

#[tokio::test]
async fn a_node_that_lacks_the_revision_in_force_refuses_clients() {
    let lab = Lab::start().await;
    lab.confirm();
    lab.facade.shared.lacks_revision.store(true, Ordering::Relaxed);
    assert_eq!(lab.exchange(ORDERS).await.error(), (503, "revision_missing".to_owned()));
}

#[tokio::test]
async fn a_new_revision_refills_no_rate_limit() {
    let mut lab = Lab::start().await;
    lab.confirm();
    let mut slow = policy();
    slow.clients.get_mut(&ClientId::new("gateway")).unwrap().rate =
        Rate { per_second: 1, burst: 1 };
    for status in [200, 429] {
        lab.install(slow.clone(), None);
        assert_eq!(lab.exchange(ORDERS).await.status, status);
    }
}

#[tokio::test]
async fn a_request_that_was_routed_before_a_revision_is_decided_by_it() {
    let mut lab = Lab::start().await;
    lab.confirm();
    let routed = Arc::clone(&lab.facade);
    let mut without = policy();
    without.clients.remove(&ClientId::new("gateway"));
    lab.install(without, None);
    let _latest = std::mem::replace(&mut lab.facade, routed);
    assert_eq!(lab.exchange(ORDERS).await.status, 401);
}

#[tokio::test]
async fn a_withdrawal_ends_the_chains_of_the_candidate_and_no_others() {
    let mut lab = Lab::start().await;
    lab.confirm();
    let version = |digest: u8| RegionPolicy { rules_digest: [digest; 32], ..policy() };
    let old = lab.token(RELAY).await;
    lab.install(policy(), Some((version(1), BUCKETS)));
    let new = lab.token(RELAY).await;
    let refusals = async |lab: &Lab| {
        let of_old = lab.exchange_token(&old, ORDERS).await.error().1;
        [of_old, lab.exchange_token(&new, ORDERS).await.error().1]
    };
    assert_eq!(refusals(&lab).await, ["", ""]);
    lab.install(policy(), None);
    assert_eq!(refusals(&lab).await, ["", "subject_token_revoked"]);
    // The candidate is applied, and the next one is tried.
    lab.install(version(1), None);
    assert_eq!(refusals(&lab).await, ["", ""]);
    lab.install(version(1), Some((version(2), BUCKETS)));
    assert_eq!(refusals(&lab).await, ["", ""]);
}

#[tokio::test]
async fn several_refused_subjects_exceed_the_limit_and_one_does_not() {
    // The provider's token does not name the methods of the login.
    let failing = "context.authentication.methods.contains(\"sms\")";
    for (condition, reason) in [
        ("context.time.unix > 0", "refuses 5 of 5 subjects"),
        (failing, "cannot evaluate a condition for 5 of 5 subjects"),
    ] {
        let mut lab = Lab::start().await;
        lab.confirm();
        lab.install(policy(), Some((refusing(condition), BUCKETS)));
        let others =
            (0..4).map(|sub| lab.provider_token_with("2", &json!({"sub": sub.to_string()})));
        let mut exceeded = None;
        for token in std::iter::repeat_n(lab.provider_token("1"), 120).chain(others) {
            assert_eq!(exceeded, None);
            let refused = lab.exchange_token(&token, ORDERS).await;
            assert_eq!(refused.error(), (400, "condition_not_met".to_owned()));
            exceeded = compared(&lab).exceeded_limit();
        }
        assert!(exceeded.as_ref().is_some_and(|why| why.ends_with(reason)), "{exceeded:?}");
    }
}

#[tokio::test]
async fn unreadable_claims_are_counted() {
    let mut lab = Lab::start().await;
    lab.confirm();
    let tables = format!(
        "[[claim]]\nfrom = \"/roles\"\nclass = \"entitlement\"\naction = \"keep\"\n\
         [[condition]]\nid = \"c\"\npolicies = '''\n\
         forbid (principal is Person, action, resource == Resource::\"{BANK}\")\n\
         when {{ principal has roles && principal.roles.contains(\"suspended\") }};\n'''\n"
    );
    lab.install(files().append(&tables).policy(), None);
    let token = lab.provider_token_with("1", &json!({"roles": [["suspended"]]}));
    for (resource, status) in [(ORDERS, 200), (ORDERS, 200), (BANK, 400)] {
        assert_eq!(lab.exchange_token(&token, resource).await.status, status);
    }
    assert_eq!(lab.exchange(BANK).await.status, 200);
    let metrics = lab.facade.shared.metrics.text().unwrap();
    for (result, count) in [("dropped", 2), ("refused", 1)] {
        let line =
            format!("_unreadable_claims_total{{claim=\"roles\",result=\"{result}\"}} {count}\n");
        assert!(metrics.contains(&line), "{line}");
    }
}
