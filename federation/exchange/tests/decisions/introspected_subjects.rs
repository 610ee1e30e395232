//! Tests subject tokens that their provider introspects (RFC 7662). Only `active` is a required
//! member of the response.

use exequatur_exchange::verified::{NoAnswer, PresentedToken, VerifiedToken};
use serde_json::{Value, json};

use super::world::{GLOBAL, NOW, PARTNER, World, ada, with};

const AUDIENCE: &str = "https://exequatur.example";

/// Returns a region that introspects the partner's tokens.
fn introspecting(settings: &str) -> World {
    let signed = format!("issuer     = \"{PARTNER}\"\nalgorithms = [\"EdDSA\"]");
    let endpoint = format!("endpoint = \"{PARTNER}/introspect\"");
    let introspection =
        format!("{{ {endpoint}, client_id = \"eu\", secret_file = \"secret\"{settings} }}");
    World::edited(&signed, &format!("issuer = \"{PARTNER}\"\nintrospection = {introspection}"))
}

fn read(world: &World, answer: &Value) -> Result<Option<VerifiedToken>, NoAnswer> {
    let provider = &world.policy.providers[PARTNER];
    VerifiedToken::from_introspection([7; 32], provider, answer.to_string().as_bytes(), world.now)
}

/// Returns the refusal of an exchange for which the provider sends this response.
fn refusal(world: &World, answer: &Value) -> &'static str {
    let mut ask = world.ask(&ada());
    ask.subject = PresentedToken::Introspected(read(world, answer).unwrap().map(Into::into));
    ask.refusal()
}

/// Returns the smallest response for which a region issues a token.
fn smallest() -> Value {
    json!({
        "active": true, "sub": "ada", "aud": AUDIENCE, "client_id": "gateway",
        "scope": "orders:read",
    })
}

#[test]
fn a_response_needs_only_the_members_that_the_decision_needs() {
    let world = introspecting("");
    for (change, expected) in [
        (json!({}), ""),
        (json!({"iss": PARTNER, "iat": NOW - 100, "exp": NOW + 300, "token_type": "Bearer"}), ""),
        (json!({"client_id": null, "username": "ada", "aud": [AUDIENCE, "gateway"]}), ""),
        (json!({"client_id": null, "aud": [AUDIENCE, "gateway"]}), "subject_ambiguous"),
        (json!({"username": "service-account-batch"}), "subject_ambiguous"),
        (json!({"token_type": "ID"}), "subject_token_kind"),
        (json!({"typ": "id_token"}), "subject_token_kind"),
        (json!({"at_hash": "a"}), "subject_token_kind"),
        (json!({"sub": null}), "subject_token_subject_missing"),
        (json!({"sub": ""}), "subject_token_claims"),
        (json!({"aud": null}), "subject_token_audience"),
        (json!({"client_id": null, "username": "ada"}), "requester_not_allowed"),
        (json!({"iss": GLOBAL}), "subject_token_untrusted"),
        (json!({"exp": NOW}), "subject_token_expired"),
        (json!({"iat": NOW + 60}), "subject_token_not_yet_valid"),
        (json!({"exp": NOW + 90_000}), "subject_token_lifetime"),
        (json!({"active": false}), "subject_token_expired"),
        (json!({"token_use": "refresh_token"}), "subject_token_expired"),
        (json!({"token_type": "refresh_token"}), "subject_token_expired"),
        (json!({"typ": "Refresh"}), "subject_token_expired"),
    ] {
        assert_eq!(refusal(&world, &with(&smallest(), &change)), expected, "{change}");
    }
    // Some providers send `null` for a member that they do not know.
    let mut nulls = smallest();
    for member in ["iss", "iat", "exp", "nbf", "cnf", "may_act"] {
        nulls[member] = Value::Null;
    }
    assert_eq!(refusal(&world, &nulls), "");
}

#[test]
fn response_without_times_is_valid_for_five_minutes() {
    let world = introspecting("");
    let token = read(&world, &smallest()).unwrap().unwrap();
    let claims = token.claims().members();
    assert_eq!((&claims["iat"], &claims["exp"]), (&json!(NOW), &json!(NOW + 300)));
}

#[test]
fn a_response_without_an_audience_is_accepted_only_by_a_setting() {
    let world = introspecting(", audience_optional = true");
    for (audience, expected) in [
        (Value::Null, ""),
        (json!(AUDIENCE), ""),
        (json!("another"), "subject_token_audience"),
        (json!([]), "subject_token_audience"),
    ] {
        let answer = with(&smallest(), &json!({ "aud": audience }));
        assert_eq!(refusal(&world, &answer), expected, "{answer}");
    }
}

#[test]
fn malformed_response_is_an_error() {
    let world = introspecting("");
    for answer in [json!({}), json!({"active": "true"}), json!([]), json!({"active": null})] {
        assert_eq!(read(&world, &answer).unwrap_err(), NoAnswer::Malformed, "{answer}");
    }
    for change in [json!({"exp": "soon"}), json!({"iat": [1]}), json!({"nbf": -1})] {
        let answer = with(&smallest(), &change);
        assert_eq!(read(&world, &answer).unwrap_err(), NoAnswer::Times, "{answer}");
    }
}

#[test]
fn a_response_beyond_a_limit_of_the_reader_names_that_limit() {
    let answer = with(&smallest(), &json!({"groups": vec![0; 2_000]}));
    let error = read(&introspecting(""), &answer).unwrap_err().to_string();
    assert!(error.contains("2000 JSON values"), "{error}");
}
