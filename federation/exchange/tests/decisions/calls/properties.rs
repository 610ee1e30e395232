//! Tests the rules that hold for every chain, with random ones.

use exequatur_core::time::UnixTime;
use proptest::prelude::*;
use serde_json::{Map, Value};

use super::{
    super::{borders::person, bound::key, ledger},
    BILLING, MAIL, ORDERS, Region, Regions, VAULT,
};

/// The calls that the policy of `eu-central` permits to the clients of services.
const CALLS: [(&str, &str, &str); 6] = [
    (ORDERS, "orders-api", BILLING),
    (ORDERS, "orders-quiet", BILLING),
    (ORDERS, "orders-secret", MAIL),
    (ORDERS, "orders-api", VAULT),
    (BILLING, "billing-api", ORDERS),
    (MAIL, "mail-api", BILLING),
];
const SCOPES: &[&str] =
    &["invoices:read", "invoices:create", "orders:read", "orders:write", "mail:send"];

/// A request of the service that has received the last token.
#[derive(Clone, Debug)]
struct Step {
    call: usize,
    scope: Option<&'static str>,
    proves_key: bool,
    /// The time since the last request.
    seconds: u64,
}

fn step() -> impl Strategy<Value = Step> {
    let scope = proptest::option::weighted(0.3, prop::sample::select(SCOPES));
    (0..CALLS.len(), scope, any::<bool>(), 0..60_u64)
        .prop_map(|(call, scope, proves_key, seconds)| Step { call, scope, proves_key, seconds })
}

/// Returns the actors of a token, the latest first.
fn actors(token: &Map<String, Value>) -> Vec<String> {
    let acts = std::iter::successors(token.get("act"), |act| act.get("act"));
    acts.map(|act| act["sub"].as_str().unwrap().to_owned()).collect()
}

fn scopes(token: &Map<String, Value>) -> Vec<&str> {
    let list = token.get("scope").and_then(Value::as_str).unwrap_or_default();
    list.split(' ').filter(|scope| !scope.is_empty()).collect()
}

/// Checks a token against the one that it was issued for.
fn only_shrinks(region: &Region, before: &Map<String, Value>, after: &Map<String, Value>) {
    assert!(after["exp"].as_u64() <= before["exp"].as_u64(), "no token outlives an ancestor");
    let [from, to] = [before, after].map(|token| token["aud"].as_str().unwrap());
    let calls = &region.world.policy.resources[from].calls;
    let call = calls.iter().find(|call| call.to.as_str() == to).unwrap();
    for scope in scopes(after) {
        let gives = |had: &&str| call.given(had).is_some_and(|names| names.contains(&scope.into()));
        assert!(scopes(before).iter().any(gives), "no scope of {from} gives {scope}");
    }
    for claim in ["roles", "email_domain"] {
        assert!(!after.contains_key(claim) || after.get(claim) == before.get(claim), "{claim}");
    }
    assert!(before.get("cnf").is_none() || after.get("cnf").is_some(), "it was bound to a key");
    let [earlier, all] = [before, after].map(actors);
    assert_eq!(all[1..], earlier[..], "no actor vanishes");
    assert_eq!(all[0], format!("client:{}", after["client_id"].as_str().unwrap()));
    assert_eq!(after["txn"], before["txn"]);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn call_chain_never_widens_a_token(steps in prop::collection::vec(step(), 1..12), bound in any::<bool>()) {
        let mut regions = Regions::new();
        let mut ask = regions.eu.world.ask(&person()).with_random_byte(regions.eu.draw());
        ask.proved = bound.then(|| key("k-1"));
        let mut token = regions.eu.deliver(&ask.decide().unwrap());
        let mut now = ledger::NOW;
        for Step { call, scope, proves_key, seconds } in steps {
            now += seconds;
            regions.eu.world.now = UnixTime::from_seconds(now);
            let before = regions.eu.payload(&token);
            let (from, client, to) = CALLS[call];
            let mut ask = regions.eu.ask(client, &token).to(&[to], &[]);
            ask.request.scope = scope.map(str::to_owned);
            ask.proved = proves_key.then(|| key("k-2"));
            if let Ok(issued) = regions.eu.decide(&ask) {
                prop_assert_eq!(&before["aud"], from, "only the service that received it");
                token = regions.eu.deliver(&issued);
                only_shrinks(&regions.eu, &before, &regions.eu.payload(&token));
            }
        }
    }
}
