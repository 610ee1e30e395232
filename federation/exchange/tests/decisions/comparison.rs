//! Tests of the differences between the decisions of two versions of the rules.

use exequatur_core::{refusal, time::Ttl};
use exequatur_exchange::{
    comparison::{Change, differences},
    token::UnsignedToken,
};
use exequatur_policy::claims::RegionalClaims;
use serde_json::{Value, json};

use super::world::{ORDERS, World, ada};

fn changes(
    old: Result<&UnsignedToken, &refusal::Refusal>,
    new: Result<&UnsignedToken, &refusal::Refusal>,
) -> Vec<Change> {
    let found = differences("gateway", old, new);
    assert!(found.iter().all(|found| found.client == "gateway" && found.target == ORDERS));
    found.into_iter().map(|difference| difference.change).collect()
}

#[test]
fn each_kind_of_difference_is_found_in_both_directions() {
    let issued = World::new().ask(&ada()).decide().unwrap().token;
    let token = |claims: Value, scope: &str, seconds: u32| UnsignedToken {
        claims: RegionalClaims::new(serde_json::from_value(claims).unwrap()),
        scope: scope.to_owned(),
        expires: issued.issued.plus(Ttl::from_seconds(seconds)),
        ..issued.clone()
    };
    let old = token(json!({"a": 1}), "read", 60);
    let [a, b, read] = ["a", "b", "read"].map(|name| move || name.to_owned());
    for (new, forward, back) in [
        (token(json!({"a": 1, "b": 1}), "read", 60), Change::Released(b()), Change::Withheld(b())),
        (token(json!({"a": 2}), "read", 60), Change::Altered(a()), Change::Altered(a())),
        (token(json!({"a": 1}), "read b", 60), Change::ScopeAdded(b()), Change::ScopeRemoved(b())),
        (token(json!({"a": 1}), "", 60), Change::ScopeRemoved(read()), Change::ScopeAdded(read())),
        (token(json!({"a": 1}), "read", 61), Change::Longer, Change::Shorter),
    ] {
        assert_eq!(changes(Ok(&old), Ok(&new)), [forward]);
        assert_eq!(changes(Ok(&new), Ok(&old)), [back]);
    }
    let refused = refusal::CONDITION_NOT_MET.because("it is night");
    let why = || "condition_not_met: it is night".to_owned();
    assert_eq!(changes(Ok(&old), Err(&refused)), [Change::Refused(why())]);
    assert_eq!(changes(Err(&refused), Ok(&old)), [Change::Permitted(why())]);
    assert_eq!(changes(Ok(&old), Ok(&old)), []);
    assert_eq!(changes(Err(&refused), Err(&refusal::TARGET_UNKNOWN.into())), []);
}
