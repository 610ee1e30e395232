//! Tests of token requests during a roll-out of rules.

use std::{fs, sync::Arc, time::Duration};

use exequatur_membership::RulesFile;
use exequatur_platform::{blocking::BlockingPool, telemetry::health::Health};
use exequatur_policy::{
    calls::{Call, Callee},
    region_policy::RegionPolicy,
    rollout::{BUCKETS, StopLimits},
};
use serde_json::json;
use tokio::{sync::Notify, task::JoinSet};

use crate::{
    facade::tests::lab::{Lab, ORDERS, RELAY, files, policy},
    rules::{RuleVersions, RulesControl, RulesReport, RulesWatch, WatchParts},
};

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

/// Lets the lab follow the next version of a region file, and the state in its database.
fn watch(lab: &Lab, file: RulesFile, tasks: &mut JoinSet<()>) -> RulesControl {
    let (shared, changed) = (&lab.facade.shared, Arc::<Notify>::default());
    let (store, clock) = (Arc::clone(&shared.store), Arc::clone(&shared.clock));
    let watch = RulesWatch::new(WatchParts {
        versions: lab.facade.rules(),
        file,
        federation: files().federation,
        store: Arc::clone(&store),
        audit: shared.audit.clone(),
        clock: Arc::clone(&clock),
        blocking: Arc::new(BlockingPool),
        condition: Health::new().condition("rules"),
        changed: Arc::clone(&changed),
    });
    tasks.spawn(async move { match watch.run().await {} });
    RulesControl { versions: lab.facade.rules(), store, clock, changed }
}

/// Waits until `find` finds something in the node's report.
async fn reported<T>(control: &RulesControl, find: impl Fn(RulesReport) -> Option<T>) -> T {
    let finding = async {
        loop {
            if let Some(found) = find(control.report(false)) {
                return found;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let found = tokio::time::timeout(Duration::from_secs(60), finding).await;
    found.unwrap_or_else(|_| panic!("{:?}", control.report(false)))
}

#[tokio::test]
async fn several_refused_subjects_withdraw_the_new_version_and_one_does_not() {
    // The provider's token does not name the methods of the login.
    let failing = "context.authentication.methods.contains(\"sms\")";
    for (condition, refusals, reason) in [
        ("context.time.unix > 0", 100, "refuses 5 of 5 subjects"),
        (failing, BUCKETS, "cannot evaluate a condition for 5 of 5 subjects"),
    ] {
        let lab = Lab::start().await;
        lab.confirm();
        let directory = tempfile::tempdir().unwrap();
        let file = RulesFile { path: directory.path().join("region.toml"), reports_drift: false };
        let condition = format!(
            "[[condition]]\nid = \"c\"\npolicies = '''\n\
             forbid (principal, action, resource) when {{ {condition} }};\n'''\n"
        );
        let next = files().append(&condition).texts();
        fs::write(file.next(), &next["region.toml"]).unwrap();
        fs::write(directory.path().join("signer.jwks"), &next["signer.jwks"]).unwrap();
        let mut tasks = JoinSet::new();
        let control = watch(&lab, file, &mut tasks);
        let version = reported(&control, |report| report.next).await;
        let limits = StopLimits { refusals, errors: 10, delay_us: 1_000 };
        control.roll_out(version.as_str(), BUCKETS, limits).await.unwrap();
        let token = lab.provider_token("1");
        let others =
            (0..4).map(|sub| lab.provider_token_with("2", &json!({"sub": sub.to_string()})));
        for token in std::iter::repeat_n(token.clone(), 200).chain(others) {
            let refused = lab.exchange_token(&token, ORDERS).await;
            assert_eq!(refused.error(), (400, "condition_not_met".to_owned()));
        }
        let why = reported(&control, |report| report.rollout.filter(|of| of.is_over)?.withdrawn);
        let why = why.await;
        assert!(why.ends_with(reason), "{why}");
        assert_eq!(lab.exchange_token(&token, ORDERS).await.status, 200);
    }
}

#[tokio::test]
async fn unreadable_claims_are_counted() {
    let lab = Lab::start().await;
    lab.confirm();
    let tables = format!(
        "[[claim]]\nfrom = \"/roles\"\nclass = \"entitlement\"\naction = \"keep\"\n\
         [[condition]]\nid = \"c\"\npolicies = '''\n\
         forbid (principal is Person, action, resource == Resource::\"{BANK}\")\n\
         when {{ principal has roles && principal.roles.contains(\"suspended\") }};\n'''\n"
    );
    lab.facade.rules.show_complete(files().append(&tables).policy());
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
