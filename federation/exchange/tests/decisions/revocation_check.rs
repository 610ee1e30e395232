//! Tests that no token is issued if a revocation covers the person, the session, the actor or the
//! client, or if that is undecided.

use std::sync::Arc;

use exequatur_core::{
    refusal::{Hint, Refusal},
    region::RegionNumber,
    time::{Ttl, UnixTime},
};
use exequatur_exchange::seal::DigestKey;
use exequatur_ledger::{
    BlockId, LedgerPosition, Mode, Revoke, Target, logout_lifetime,
    revocation::{PERSON_CUTOFF_LIFETIME, PendingRevocations, RevocationView},
};
use exequatur_policy::{client::ClientId, subject::Subject};
use serde_json::{Value, json};

use super::{
    sealed::numbered,
    world::{GLOBAL, NOW, TestRequest, World, ada, batch, seal_keys, signed_by, with},
};

fn here() -> RegionNumber {
    RegionNumber::new(1).unwrap()
}

fn named(value: &str) -> Subject<'_> {
    Subject { issuer: GLOBAL, tenant: None, value }
}

fn digest_key(world: &World) -> DigestKey {
    seal_keys(&world.policy).digest.newest().1.clone()
}

fn person(world: &World, value: &str) -> Target {
    digest_key(world).subject(here(), &named(value)).target()
}

fn session(world: &World, value: &str) -> Target {
    digest_key(world).session(here(), &named(value)).target()
}

/// Revokes a target at second `at`. If `decided` is false, the revocation is only proposed.
fn revoke(world: &mut World, target: Target, mode: Mode, at: u64, decided: bool) {
    let end = match mode {
        Mode::Cutoff => UnixTime::from_seconds(at).plus(PERSON_CUTOFF_LIFETIME),
        Mode::Block(_) | Mode::Lift(_) => UnixTime::from_seconds(at).plus(Ttl::from_seconds(3_600)),
        Mode::Logout(hours) => UnixTime::from_seconds(at).plus(logout_lifetime(hours)),
    };
    let revoke = Revoke { owner: here(), target, mode, expires_at: end };
    let mut pending = PendingRevocations::default();
    pending.add(&revoke);
    if decided {
        pending.refuse(&revoke, LedgerPosition { epoch: 2, index: 70 });
    }
    world.revocations = RevocationView::alone(Arc::new(pending));
}

fn refused(ask: &TestRequest<'_>) -> Refusal {
    ask.decide().unwrap_err()
}

/// Returns the claims of Ada, who logged in at `NOW - 90`, with a session.
fn logged_in() -> Value {
    with(&ada(), &json!({"auth_time": NOW - 90, "sid": "s1"}))
}

const LOG_IN_AGAIN: Option<Hint> =
    Some(Hint::Authentication { acr_values: None, max_age: Some(0) });

#[test]
fn cut_off_requires_a_new_login() {
    let mut world = numbered();
    let ada = person(&world, "ada");
    // The clock of the provider may be five seconds ahead. It dates a logout itself.
    for (mode, slack) in [(Mode::Cutoff, 5), (Mode::Logout(9), 0)] {
        for (at, again) in [(NOW - 90, true), (NOW - 90 - slack, true), (NOW - 91 - slack, false)] {
            revoke(&mut world, ada, mode, at, true);
            let decided = world.ask(&logged_in()).decide();
            assert_eq!(decided.is_err(), again, "{mode:?} at NOW - {}", NOW - at);
        }
    }
    revoke(&mut world, ada, Mode::Cutoff, NOW, true);
    let refusal = refused(&world.ask(&logged_in()));
    assert_eq!((refusal.id.as_str(), refusal.hint), ("login_revoked", LOG_IN_AGAIN));
    world.now = UnixTime::from_seconds(NOW + 6);
    for other in [json!({"sub": "grace"}), json!({"auth_time": NOW + 6})] {
        assert!(world.ask(&with(&logged_in(), &other)).decide().is_ok(), "{other}");
    }
}

#[test]
fn iat_replaces_missing_session_and_login_time() {
    let mut world = numbered();
    let target = person(&world, "ada");
    // The token was issued at `NOW - 100`.
    for (at, again) in [(NOW - 160, true), (NOW - 161, false)] {
        revoke(&mut world, target, Mode::Cutoff, at, true);
        assert_eq!(world.ask(&ada()).decide().is_err(), again);
    }
    // With a session, only the provider's own slack applies.
    revoke(&mut world, target, Mode::Cutoff, NOW - 106, true);
    assert!(world.ask(&with(&ada(), &json!({"sid": "s1"}))).decide().is_ok());
}

#[test]
fn logged_out_session_stays_revoked() {
    let mut world = numbered();
    let target = session(&world, "s1");
    revoke(&mut world, target, Mode::Cutoff, NOW - 500, true);
    assert_eq!(refused(&world.ask(&logged_in())).id.as_str(), "login_revoked");
    assert!(world.ask(&with(&logged_in(), &json!({"sid": "s2"}))).decide().is_ok());
    assert!(world.ask(&ada()).decide().is_ok());
}

#[test]
fn a_blocked_person_gets_no_token_as_subject_or_actor() {
    let mut world = numbered();
    let target = person(&world, "bob");
    revoke(&mut world, target, Mode::Block(BlockId::default()), NOW, true);
    let bob = with(&logged_in(), &json!({"sub": "bob", "auth_time": NOW}));
    let refusal = refused(&world.ask(&bob));
    assert_eq!((refusal.id.as_str(), refusal.hint), ("subject_blocked", None));
    assert!(world.ask(&logged_in()).decide().is_ok());
    let delegated = with(&logged_in(), &json!({"may_act": {"sub": "bob"}}));
    let ask = world.ask(&delegated).actor(&bob);
    assert_eq!(refused(&ask).id.as_str(), "subject_blocked");
}

#[test]
fn revoking_a_person_spares_service_with_same_name() {
    let mut world = numbered();
    let of_service = digest_key(&world).service(here(), &named("batch")).target();
    revoke(&mut world, of_service, Mode::Block(BlockId::default()), NOW, true);
    assert_eq!(refused(&world.ask(&batch())).id.as_str(), "subject_blocked");
    let namesake = person(&world, "batch");
    revoke(&mut world, namesake, Mode::Block(BlockId::default()), NOW, true);
    assert!(world.ask(&batch()).decide().is_ok());
}

#[test]
fn a_blocked_client_is_refused_with_its_own_error() {
    let mut world = numbered();
    let number = |id: &str| Target::Client(ClientId::new(id).number());
    revoke(&mut world, number("gateway-eu"), Mode::Block(BlockId::default()), NOW, true);
    assert_eq!(refused(&world.ask(&ada())).id.as_str(), "client_blocked");
    revoke(&mut world, number("orders-only"), Mode::Block(BlockId::default()), NOW, true);
    assert!(world.ask(&ada()).decide().is_ok());
}

#[test]
fn pending_revocation_blocks_affected_tokens() {
    let mut world = numbered();
    let targets = [
        person(&world, "ada"),
        session(&world, "s1"),
        Target::Client(ClientId::new("gateway-eu").number()),
    ];
    for target in targets {
        revoke(&mut world, target, Mode::Cutoff, NOW - 500, false);
        let refusal = refused(&world.ask(&logged_in()));
        assert_eq!((refusal.id.as_str(), refusal.id.status()), ("revocation_undecided", 503));
    }
    let other = person(&world, "grace");
    revoke(&mut world, other, Mode::Cutoff, NOW, false);
    assert!(world.ask(&logged_in()).decide().is_ok());
}

#[test]
fn unreadable_login_time_precedes_every_cut_off() {
    let mut world = numbered();
    let target = person(&world, "ada");
    revoke(&mut world, target, Mode::Cutoff, NOW - 300, true);
    let renewed = |time: Value| with(&logged_in(), &json!({"auth_time": time, "iat": NOW}));
    assert_eq!(world.ask(&renewed(Value::Null)).refusal(), "");
    for time in [json!("yesterday"), json!([NOW - 900]), json!((NOW - 900) * 1_000)] {
        assert_eq!(world.ask(&renewed(time.clone())).refusal(), "login_revoked", "{time}");
    }
}

#[test]
fn empty_claim_does_not_hide_the_session() {
    let mut world = numbered();
    let target = session(&world, "s1");
    revoke(&mut world, target, Mode::Cutoff, NOW - 500, true);
    for empty in [json!(""), Value::Null] {
        let mut claims = with(&logged_in(), &json!({"session_state": "s1"}));
        claims["sid"] = empty;
        assert_eq!(world.ask(&claims).refusal(), "login_revoked", "{claims}");
    }
}

#[test]
fn a_person_has_one_pseudonym_and_one_revocation_under_every_alias() {
    const REPLICA: &str = "https://replica.example.com/realms/global";
    let line = format!("issuer = \"{GLOBAL}\"");
    let mut world = World::edited(&line, &format!("{line}\nissuer_aliases = [\"{REPLICA}\"]"));
    let there = with(&ada(), &json!({"iss": REPLICA}));
    assert_eq!(world.ask(&there).payload()["sub"], world.ask(&ada()).payload()["sub"]);
    let by_other_keys = signed_by(GLOBAL, &json!({"typ": "JWT"}), &there);
    assert_eq!(world.ask_with(&by_other_keys).refusal(), "subject_token_untrusted");
    let target = person(&world, ada()["sub"].as_str().unwrap());
    revoke(&mut world, target, Mode::Cutoff, NOW, true);
    assert_eq!(refused(&world.ask(&there)).id, refused(&world.ask(&ada())).id);
}

#[test]
fn a_blocked_service_in_act_is_found_by_the_claim_of_its_preset() {
    let mut world = numbered();
    let target = digest_key(&world).service(here(), &named("batch")).target();
    revoke(&mut world, target, Mode::Block(BlockId::default()), NOW, true);
    for (client, refusal) in [("batch", "subject_blocked"), ("other", "")] {
        let token = with(&ada(), &json!({"act": {"sub": "0d9b7a11", "azp": client}}));
        assert_eq!(world.ask(&token).refusal(), refusal);
    }
}
