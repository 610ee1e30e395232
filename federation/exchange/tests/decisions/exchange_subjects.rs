//! Tests the rules for subject tokens that depend on the provider. The table in `requests` covers
//! the others.

use exequatur_core::oauth::TokenType;
use serde_json::{Value, json};

use super::world::{GLOBAL, NOW, PARTNER, World, ada, batch, jwks, signed_by, with};

#[test]
fn subject_token_lifetime_follows_the_provider() {
    let world = World::new();
    // Entra's tokens live up to 28 hours with continuous access evaluation.
    for (hours, refusal) in [(28, ""), (30, "subject_token_lifetime")] {
        let staff = json!({
            "iss": "https://login.staff.example/one/v2.0", "tid": "one", "aud": "api://exequatur",
            "azp": "gateway", "oid": "o-1", "sub": "s", "scp": "orders:read",
            "iat": NOW, "nbf": NOW, "exp": NOW + hours * 3_600,
        });
        assert_eq!(world.ask(&staff).refusal(), refusal, "{hours}");
    }
    let strict =
        World::edited("preset = \"keycloak\"", "preset = \"keycloak\"\nlifetime_max = \"1h\"");
    assert_eq!(strict.ask(&ada()).refusal(), "");
    let long = with(&ada(), &json!({"exp": NOW + 3_501}));
    assert_eq!(strict.ask(&long).refusal(), "subject_token_lifetime");
}

#[test]
fn a_token_without_a_kid_is_verified_by_one_of_the_first_four_keys() {
    let mut world = World::new();
    let nameless = signed_by(GLOBAL, &json!({"typ": "JWT", "kid": null}), &ada());
    for (owners, refusal) in [
        (&["1", "2", "3", GLOBAL][..], ""),
        (&["1", "2", "3", "4"][..], "subject_token_untrusted"),
        (&["1", "2", "3", "4", GLOBAL][..], "subject_token_key_ambiguous"),
    ] {
        world.keys.insert(GLOBAL.to_owned(), jwks(owners));
        assert_eq!(world.ask_with(&nameless).refusal(), refusal, "{owners:?}");
        assert_eq!(world.ask(&ada()).refusal().is_empty(), owners.contains(&GLOBAL));
    }
}

/// Two spellings of a name are two subjects, because providers compare names byte for byte.
#[test]
fn subjects_are_compared_byte_for_byte() {
    let world = World::new();
    let sub =
        |text: &str| world.ask(&with(&ada(), &json!({ "sub": text }))).payload()["sub"].clone();
    let names = ["ada", "Ada", "ada ", "ada\u{0}", "\u{e9}", "e\u{301}", "\u{202e}ada"];
    for (at, name) in names.iter().enumerate() {
        for other in &names[at + 1..] {
            assert_ne!(sub(name), sub(other), "{name:?} {other:?}");
        }
    }
}

#[test]
fn an_id_token_for_several_audiences_belongs_to_its_authorized_party() {
    let world =
        World::edited("preset = \"keycloak\"", "preset = \"keycloak\"\nscopes = \"policy\"");
    let refusal = |aud: Value, azp: Value| {
        let claims = with(&ada(), &json!({"typ": "ID", "scope": null, "aud": aud, "azp": azp}));
        world.ask(&claims).with_token_type(TokenType::IdToken.urn()).refusal()
    };
    assert_eq!(refusal(json!("gateway"), json!("gateway")), "");
    // A mobile app may get tokens for its server, which is then the audience but not the authorized
    // party.
    assert_eq!(refusal(json!(["gateway"]), json!("phone")), "");
    assert_eq!(refusal(json!(["gateway", "phone"]), json!("gateway")), "");
    assert_eq!(refusal(json!(["gateway", "phone"]), json!("phone")), "requester_not_allowed");
    assert_eq!(refusal(json!(["gateway", "phone"]), json!(null)), "requester_not_allowed");
}

/// With the plain profile a logout token without `typ` differs from an ID token in `events` only.
#[test]
fn logout_token_is_refused_as_id_token() {
    let world = World::edited(
        "algorithms = [\"EdDSA\"]\n\n[[provider]]\nname       = \"staff\"",
        "algorithms = [\"EdDSA\"]\nscopes = \"policy\"\n\n[[provider]]\nname = \"staff\"",
    );
    let claims = json!({
        "iss": PARTNER, "sub": "ada", "aud": ["https://exequatur.example", "gateway"],
        "azp": "gateway", "iat": NOW, "exp": NOW + 60, "jti": "l1",
    });
    let events = json!({"events": {"http://schemas.openid.net/event/backchannel-logout": {}}});
    for (header, claims, refusal) in [
        (json!({}), claims.clone(), ""),
        (json!({}), with(&claims, &events), "subject_token_kind"),
        (json!({"typ": "logout+jwt"}), claims.clone(), "subject_token_kind"),
        (json!({"typ": "at+jwt"}), claims, "subject_token_kind"),
    ] {
        let ask = world.ask_with(&signed_by(PARTNER, &header, &claims));
        let ask = ask.with_token_type(TokenType::IdToken.urn());
        assert_eq!(ask.refusal(), refusal, "{header} {claims}");
    }
}

#[test]
fn oversized_released_claims_are_refused() {
    let world = World::edited(
        "action   = { map = { reader = \"reader\", EU-EDIT = \"editor\" } }",
        "action   = \"rename\"",
    );
    let refusal = |count: usize| {
        let roles: Vec<String> = (0..count).map(|n| format!("{n:032}")).collect();
        world.ask(&with(&ada(), &json!({"realm_access": {"roles": roles}}))).refusal()
    };
    assert_eq!(refusal(16), "");
    assert_eq!(refusal(60), "subject_token_claims");
}

#[test]
fn suggested_settings_resolve_an_ambiguous_token() {
    let refreshed = with(&batch(), &json!({"sid": "s1"}));
    let bare = with(&ada(), &json!({"client_id": "gateway", "email": null, "staff": 7}));
    for (claims, setting, marks, is_service) in [
        (&refreshed, "profile.person", "[{ at = \"/auth_time\", present = true }]", true),
        (&bare, "profile.person", "[{ at = \"/staff\", present = true }]", false),
        (&bare, "profile.service", "[{ at = \"/client_id\", present = true }]", true),
    ] {
        let refusal = World::new().ask(claims).decide().unwrap_err();
        assert_eq!(refusal.id.as_str(), "subject_ambiguous");
        assert!(refusal.cause.unwrap().to_string().contains(setting), "{setting}");
        let preset = "preset = \"keycloak\"";
        let world = World::edited(preset, &format!("{preset}\n{setting} = {marks}"));
        let subject = world.ask(claims).decide().unwrap().token.subject;
        assert_eq!(subject.starts_with("client:"), is_service, "{setting}");
    }
}

#[test]
fn services_of_a_provider_without_a_preset_are_not_people() {
    let person = json!({"iss": PARTNER, "client_id": "gateway", "azp": null, "email": null});
    let subject = |change: &Value| {
        let decided = World::new().ask(&with(&with(&ada(), &person), change)).decide();
        decided.map(|issued| issued.token.subject).map_err(|refusal| refusal.id.as_str())
    };
    let service = subject(&json!({"sub": "gateway"}));
    assert_eq!(service, Err("home_region_elsewhere"), "the services of this provider are abroad");
    assert!(subject(&json!({})).is_ok());
    for change in [
        json!({"sub": "gateway@clients"}),
        json!({"sub": "7", "idtyp": "app"}),
        json!({"sub": "7", "gty": "client-credentials"}),
        json!({"sub": "7", "grant_type": "client_credentials"}),
    ] {
        assert_eq!(subject(&change), service, "{change}");
    }
    assert_eq!(subject(&json!({"sub": "gateway", "sid": "s1"})), Err("subject_ambiguous"));
}
