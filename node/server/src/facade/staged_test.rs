//! Tests of token requests during a roll-out of rules.

use std::sync::Arc;

use exequatur_policy::{
    calls::{Call, Callee},
    region_policy::RegionPolicy,
};

use super::freshness_test::{Lab, ORDERS, RELAY, policy};
use crate::rules::RuleVersions;

/// A service to which the installed rules permit no call.
const BANK: &str = "https://api.eu.example/bank";

/// Returns a version of the rules in which [`RELAY`] calls only this service.
fn calling(service: &str) -> RegionPolicy {
    let mut next = policy();
    let call = Call { to: Callee::Resource(service.to_owned()), scopes: Default::default() };
    next.resources.get_mut(RELAY).unwrap().calls = vec![call];
    next.rules_digest = [1; 32];
    next
}

#[tokio::test]
async fn a_call_that_only_the_next_version_permits_is_compared_and_refused() {
    let lab = Lab::start().await;
    lab.confirm();
    let token = lab.token(RELAY).await;
    lab.facade.rules.show_compared(calling(BANK));
    let refused = (400, "call_not_allowed".to_owned());
    assert_eq!(lab.exchange_token(&token, BANK).await.error(), refused);
    let found = lab.facade.rules.differences();
    let permitted = format!("would get a token for {BANK}, now refused: call_not_allowed");
    assert!(matches!(&found[..], [only] if only.contains(&permitted)), "{found:?}");
    // The next version would answer `view_stale`.
    lab.pass(10);
    assert_eq!(lab.exchange_token(&token, BANK).await.error(), refused);
}

#[tokio::test]
async fn a_call_that_the_new_version_no_longer_permits_is_compared() {
    let lab = Lab::start().await;
    lab.confirm();
    let token = lab.token(RELAY).await;
    lab.facade.rules.show_complete(calling(BANK));
    let refused = lab.exchange_token(&token, ORDERS).await;
    assert_eq!(refused.error(), (400, "call_not_allowed".to_owned()));
    let found = lab.facade.rules.differences();
    let refused = format!("would get no token for {ORDERS}: call_not_allowed");
    assert!(matches!(&found[..], [only] if only.contains(&refused)), "{found:?}");
}

#[tokio::test]
async fn the_next_version_can_permit_a_call_that_the_installed_one_refuses() {
    let lab = Lab::start().await;
    lab.confirm();
    let token = lab.token(RELAY).await;
    let refused = lab.exchange_token(&token, BANK).await;
    assert_eq!(refused.error(), (400, "call_not_allowed".to_owned()));
    lab.facade.rules.show_complete(calling(BANK));
    assert_eq!(lab.exchange_token(&token, BANK).await.status, 200);
    lab.pass(10);
    let stale = lab.exchange_token(&token, BANK).await;
    assert_eq!(stale.error(), (503, "view_stale".to_owned()));
}

#[tokio::test]
async fn a_node_that_lacks_the_rules_of_its_region_issues_nothing() {
    let lab = Lab::start().await;
    lab.confirm();
    lab.facade.rules.show_unknown();
    assert_eq!(lab.exchange(ORDERS).await.error(), (503, "rules_changing".to_owned()));
    let mut next = policy();
    next.rules_digest = [1; 32];
    lab.facade.rules.show_missing(&next);
    assert_eq!(lab.exchange(ORDERS).await.error(), (503, "rules_missing".to_owned()));
}

#[tokio::test]
async fn a_revert_ends_the_chains_of_the_new_version_and_no_others() {
    let mut lab = Lab::start().await;
    lab.confirm();
    let version = |digest: u8| {
        let mut version = policy();
        version.rules_digest = [digest; 32];
        version
    };
    let old = lab.token(RELAY).await;
    lab.facade.rules.show_complete(version(1));
    let new = lab.token(RELAY).await;
    let refusals = async |lab: &Lab| {
        let of_old = lab.exchange_token(&old, ORDERS).await.error().1;
        [of_old, lab.exchange_token(&new, ORDERS).await.error().1]
    };
    assert_eq!(refusals(&lab).await, ["", ""]);
    lab.facade.rules.show_share(version(1), 0);
    assert_eq!(refusals(&lab).await, ["", "subject_token_revoked"]);
    // The node restarts with the new version, and the next roll-out begins.
    lab.facade.policy = Arc::new(version(1));
    lab.facade.rules = Arc::new(RuleVersions::new(Arc::clone(&lab.facade.policy)));
    assert_eq!(refusals(&lab).await, ["", ""]);
    lab.facade.rules.show_complete(version(2));
    assert_eq!(refusals(&lab).await, ["", ""]);
}
