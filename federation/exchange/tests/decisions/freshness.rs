//! Tests decisions under a view of revocations that is not fresh.

use std::time::Duration;

use exequatur_core::{
    refusal::{self, Refusal},
    time::Moment,
};
use exequatur_exchange::{
    introspection::judge_view, record::authorization_record, token::CompactToken,
};
use exequatur_ledger::freshness::{Freshness, ViewCompleteness, ViewFacts};
use exequatur_verify::jose::UnverifiedJws;
use serde_json::{Value, json};

use super::world::{BANK, FEDERATION, ISSUER, NOW, REGION, US_ISSUER, World, ada, signed_by};

/// The region's bounds. The bank has stricter ones.
const STRICT: &str = r#"
[revocation]
max_staleness = "20s"
stale_ttl     = "30s"
local_max     = "10m"
"#;

fn world() -> World {
    let bank = "claims        = [\"roles\", \"email_domain\"]";
    assert_eq!(REGION.matches(bank).count(), 1);
    let stricter = format!("{bank}\nmax_staleness = \"10s\"\non_stale = \"refuse\"");
    World::from_files(&format!("{}\n{STRICT}", REGION.replace(bank, &stricter)), FEDERATION)
}

fn view_aged(seconds: u64) -> ViewFacts {
    let moment = |seconds| Moment {
        boottime: Duration::from_secs(seconds),
        wall: Duration::from_secs(NOW + seconds),
    };
    ViewFacts { now: moment(seconds), as_of: ViewCompleteness::Probe(moment(0)) }
}

#[test]
fn stale_view_shortens_and_marks_token_and_record() {
    let world = world();
    let fresh = world.ask(&ada()).with_view(view_aged(19)).decide().unwrap();
    assert_eq!(fresh.token.expires.since(world.now), 300);
    assert!(!fresh.token.to_payload().contains_key("exq_stale"));
    let stale = world.ask(&ada()).with_view(view_aged(20)).decide().unwrap();
    assert_eq!(stale.token.expires.since(world.now), 30);
    assert_eq!(stale.token.to_payload()["exq_stale"], json!(true));
    let mark = |authorization: &exequatur_exchange::authorization::Authorization| {
        let record =
            authorization_record(&world.policy, &authorization.token.client, authorization, "r");
        let record: Value = serde_json::from_slice(&record.to_json().unwrap()).unwrap();
        record.get("stale").cloned()
    };
    assert_eq!((mark(&fresh), mark(&stale)), (None, Some(json!(true))));
}

#[test]
fn stale_view_without_local_mode_refuses_tokens() {
    let world = world();
    let refused = refusal::VIEW_STALE.as_str();
    assert!(world.ask(&ada()).with_view(view_aged(599)).decide().is_ok());
    assert_eq!(world.ask(&ada()).with_view(view_aged(600)).refusal(), refused);
    assert!(world.ask(&ada()).to(&[BANK], &[]).with_view(view_aged(9)).decide().is_ok());
    assert_eq!(world.ask(&ada()).to(&[BANK], &[]).with_view(view_aged(10)).refusal(), refused);
    let never = ViewFacts { as_of: ViewCompleteness::Never, ..view_aged(0) };
    assert_eq!(world.ask(&ada()).with_view(never).refusal(), refused);
}

#[test]
fn freshness_is_rechecked_after_signing() {
    let world = world();
    let fresh = world.ask(&ada()).with_view(view_aged(0)).decide().unwrap();
    assert_eq!(fresh.check_freshness(&world.policy, &view_aged(19)), Ok(()));
    let refused: Refusal = refusal::VIEW_STALE.into();
    assert_eq!(
        fresh.check_freshness(&world.policy, &view_aged(20)),
        Err(refused.clone()),
        "too long"
    );
    let local = world.ask(&ada()).with_view(view_aged(20)).decide().unwrap();
    assert_eq!(local.check_freshness(&world.policy, &view_aged(599)), Ok(()));
    assert_eq!(local.check_freshness(&world.policy, &view_aged(600)), Err(refused.clone()));
    let bank = world.ask(&ada()).to(&[BANK], &[]).with_view(view_aged(0)).decide().unwrap();
    assert_eq!(bank.check_freshness(&world.policy, &view_aged(10)), Err(refused));
}

#[test]
fn staleness_bounds_come_from_service_or_region() {
    let world = world();
    let orders = world.ask(&ada()).issued();
    let bank = world.ask(&ada()).to(&[BANK], &[]).issued();
    let of = |issuer: &str| {
        let text = signed_by(issuer, &json!({"typ": "at+jwt"}), &json!({"iss": issuer}));
        UnverifiedJws::parse(&text).unwrap()
    };
    let judged = |token: Option<_>, read: Option<&UnverifiedJws>, seconds| {
        judge_view(&world.policy, token.map(CompactToken::new).as_ref(), read, &view_aged(seconds))
    };
    let is_local = |freshness| matches!(freshness, Freshness::Local { .. });
    assert_eq!(judged(Some(&orders), None, 19), Freshness::Fresh);
    assert!(is_local(judged(Some(&orders), None, 20)));
    assert_eq!(judged(Some(&bank), None, 10), Freshness::Stale);
    assert_eq!(judged(None, Some(&of(US_ISSUER)), 19), Freshness::Fresh);
    assert_eq!(judged(None, Some(&of(US_ISSUER)), 20), Freshness::Stale);
    for unknown in [None, Some(&of(ISSUER)), Some(&of("https://unknown.example"))] {
        assert!(is_local(judged(None, unknown, 20)));
    }
}
