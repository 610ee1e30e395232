//! Exchanges a token of every provider preset, under the right token type and the wrong ones.

#[path = "../../../policy/testdata/presets/mod.rs"]
mod examples;

use exequatur_core::oauth::TokenType;
use exequatur_exchange::binding::{Confirmation, ProvedKey};
use exequatur_fixtures::{jwt::Jwt, keys::Key};
use exequatur_verify::jose::{JwkSet, KeyId};
use serde_json::{Value, json};

use self::examples::EXAMPLES;
use super::world::{ORDERS, World, ada, with};

/// Returns the first text of a member that is a text or an array of texts.
fn first_text(value: &Value) -> Option<&str> {
    value.as_str().or_else(|| value.as_array()?.first()?.as_str())
}

/// Returns the requirements on the owner of jobs, which some presets require.
fn owner(claims: &Value) -> String {
    let names =
        ["repository_owner_id", "project_id", "organization_id", "terraform_organization_id"];
    let name = names.into_iter().find(|name| claims.get(name).is_some());
    let line =
        |name| format!("required_claims = [{{ at = \"/{name}\", equals = {} }}]\n", claims[name]);
    name.map(line).unwrap_or_default()
}

/// Returns a region that trusts the fixture's issuer. Its client is the token's authorized party or
/// audience.
fn world_of(preset: &str, fixture: &Value, key: &Key) -> World {
    let expected = &fixture["expected"];
    let audience = first_text(&expected["audience"]).unwrap();
    let own = first_text(&expected["client"]).unwrap_or(audience);
    let issuer = fixture["claims"]["iss"].as_str().unwrap();
    let owner = owner(&fixture["claims"]);
    let region = format!(
        "[region]\nname = \"eu-central\"\njurisdiction = \"EU\"\n\
         issuer = \"https://eu-central.id.example\"\n[listen]\nplain_http = true\n\
         [keys]\nstore = \"software\"\nsoftware = {{ file = \"k\", passphrase_file = \"p\" }}\n\
         [store]\nurl = \"sqlite:r.db\"\n[[provider]]\nname = \"idp\"\npreset = \"{preset}\"\n\
         audience = [\"{audience}\"]\nhome_region = {{ services = \"here\" }}\n\
         issuer = \"{issuer}\"\njwks_file = \"keys\"\nscopes = \"policy\"\n{owner}[[claim]]\nfrom = \"/groups\"\n\
         class = \"entitlement\"\naction = {{ map = {{ Everyone = \"all\" }} }}\nto = \"groups\"\n\
         [[resource]]\nid = \"{ORDERS}\"\nclaims = [\"groups\"]\n[[client]]\nid = \"gateway-eu\"\n\
         auth = {{ secret_sha256 = [\"SECRET_HASH\"] }}\ngrants = [\"token-exchange\"]\n\
         resources = [\"{ORDERS}\"]\nprovider_ids = [\"{own}\"]\nacts_as = \"subject\""
    );
    let mut world = World::from_files(&region, super::world::FEDERATION);
    let set = json!({"keys": [key.published("k1", algorithm(fixture))]}).to_string();
    let set = JwkSet::parse(set.as_bytes()).unwrap();
    world.keys.insert(issuer.to_owned(), set);
    world
}

fn algorithm(fixture: &Value) -> &str {
    fixture["header"]["alg"].as_str().unwrap()
}

fn signed(fixture: &Value, key: &Key) -> String {
    Jwt { header: fixture["header"].clone(), payload: fixture["claims"].clone() }.sign(key)
}

#[test]
fn fixtures_are_accepted_only_as_their_own_type() {
    let rsa = Key::rsa();
    let ec = Key::ec();
    for (preset, case, text) in EXAMPLES {
        let fixture: Value = serde_json::from_str(text).unwrap();
        let key = if algorithm(&fixture) == "ES256" { &ec } else { &rsa };
        let world = world_of(preset, &fixture, key);
        let token = signed(&fixture, key);
        let is_id = fixture["expected"]["kind"] == "id_token";
        let is_any = fixture["expected"]["kind"] == "jwt";
        for kind in [TokenType::AccessToken, TokenType::Jwt, TokenType::IdToken] {
            let mut ask = world.ask_with(&token).with_token_type(kind.urn());
            ask.proved = fixture["claims"]["cnf"]["jkt"].as_str().map(|key| ProvedKey {
                confirmation: Confirmation::Key(KeyId::new(key)),
                replay: None,
            });
            if !is_any && (kind == TokenType::IdToken) != is_id {
                assert_eq!(ask.refusal(), "subject_token_kind", "{preset} {case} as {kind:?}");
            } else if case == "access_person_group_overage" {
                assert_eq!(ask.refusal(), "subject_token_claims", "a rule reads the groups");
            } else {
                check_subject(&world, &fixture, &ask.payload(), &format!("{preset} {case}"));
            }
        }
    }
}

/// Everybody can create a service account at Google, and choose the audience of its tokens.
#[test]
fn a_service_of_an_issuer_for_everybody_counts_only_if_the_client_lists_it() {
    let key = Key::rsa();
    let (_, _, text) = EXAMPLES.iter().find(|f| (f.0, f.1) == ("google", "id_service")).unwrap();
    let fixture: Value = serde_json::from_str(text).unwrap();
    for (listed, refusal) in [
        (fixture["claims"]["azp"].clone(), ""),
        (fixture["claims"]["aud"].clone(), "requester_not_allowed"),
        (json!("*"), "requester_not_allowed"),
    ] {
        let mut named = fixture.clone();
        named["expected"]["client"] = listed;
        let world = world_of("google", &named, &key);
        let ask = world.ask_with(&signed(&fixture, &key));
        assert_eq!(ask.with_token_type(TokenType::IdToken.urn()).refusal(), refusal);
    }
}

fn check_subject(world: &World, fixture: &Value, payload: &Value, name: &str) {
    let expected = &fixture["expected"];
    let sub = payload["sub"].as_str().unwrap();
    if expected["principal"] == "service" {
        let service = expected["client"].as_str().or(expected["subject"].as_str()).unwrap();
        assert_eq!(sub, format!("client:idp:{service}"), "{name}");
    } else {
        let subject = exequatur_policy::subject::Subject {
            issuer: fixture["claims"]["iss"].as_str().unwrap(),
            tenant: None,
            value: expected["subject"].as_str().unwrap(),
        };
        let pairwise = exequatur_policy::subject::PairwiseKey::new(&[3; 32]);
        assert_eq!(sub, pairwise.subject("default", &subject), "{name}");
    }
    assert_eq!(payload["aud"], ORDERS, "{name}");
    assert!(payload["exp"].as_u64() <= fixture["claims"]["exp"].as_u64(), "{name}");
    assert!(world.policy.clients.len() == 1 && payload["client_id"] == "gateway-eu", "{name}");
}

/// A person must not pass for a service by a chosen name, because a service is accepted in every
/// region.
#[test]
fn user_chosen_names_cannot_impersonate_a_service() {
    let key = Key::rsa();
    let cases = [
        ("auth0", "access_person", json!({"sub": "samlp|partner|eve@clients"})),
        ("okta", "access_person", json!({"sub": "0oab8om4bars6Y80Z0h7"})),
        ("google", "id_person", json!({"email": "eve@example.iam.gserviceaccount.com"})),
        ("keycloak", "access_person", json!({"preferred_username": "service-account-batch"})),
    ];
    for (preset, case, change) in cases {
        let (_, _, text) = EXAMPLES.iter().find(|f| f.0 == preset && f.1 == case).unwrap();
        let mut fixture: Value = serde_json::from_str(text).unwrap();
        let kind = fixture["expected"]["kind"].as_str().unwrap().to_owned();
        fixture["claims"] = with(&fixture["claims"], &change);
        let world = world_of(preset, &fixture, &key);
        let urn = format!("urn:ietf:params:oauth:token-type:{kind}");
        let payload = world.ask_with(&signed(&fixture, &key)).with_token_type(&urn).payload();
        assert!(!payload["sub"].as_str().unwrap().contains(':'), "{preset} {change}");
    }
}

/// `idtyp` is optional. Without it, a `sub` that equals `oid` identifies a service.
#[test]
fn services_of_entra_are_recognised_without_the_optional_claim() {
    let key = Key::rsa();
    let (_, _, text) = EXAMPLES.iter().find(|f| f.0 == "entra" && f.1 == "access_service").unwrap();
    let mut fixture: Value = serde_json::from_str(text).unwrap();
    fixture["claims"] = with(&fixture["claims"], &json!({"idtyp": null}));
    let payload = world_of("entra", &fixture, &key).ask_with(&signed(&fixture, &key)).payload();
    assert_eq!(payload["sub"], "client:idp:11d2e3f4-a5b6-4c7d-9e8f-0a1b2c3d4e5f");
}

/// The name of a workload may be longer than the `sub` of a token.
#[test]
fn services_have_names_of_up_to_2048_bytes() {
    let key = Key::ec();
    let (_, _, text) = EXAMPLES.iter().find(|f| f.0 == "spiffe").unwrap();
    let subject = |bytes: usize| {
        let mut fixture: Value = serde_json::from_str(text).unwrap();
        fixture["claims"]["sub"] = json!(format!("{:x<bytes$}", "spiffe://example.org/"));
        // The client may then use tokens for its audience.
        fixture["expected"]["client"] = Value::Null;
        let world = world_of("spiffe", &fixture, &key);
        let ask = world.ask_with(&signed(&fixture, &key)).with_token_type(TokenType::Jwt.urn());
        ask.decide().map(|authorization| authorization.token.to_payload()["sub"].clone())
    };
    let readable = subject(200).unwrap();
    let longest = subject(2_048).unwrap();
    assert!(readable.as_str().unwrap().starts_with("client:idp:spiffe://example.org/xxx"));
    assert!(longest.as_str().unwrap().starts_with("client-sha256:"), "{longest}");
    assert_ne!(longest, subject(2_047).unwrap());
    assert_eq!(subject(2_049).unwrap_err().id.as_str(), "subject_token_claims");
}

/// Returns `sub` of the token for a changed fixture, or the id of the refusal.
fn subject(preset: &str, case: &str, change: &Value) -> String {
    let key = Key::rsa();
    let (_, _, text) = EXAMPLES.iter().find(|f| f.0 == preset && f.1 == case).unwrap();
    let mut fixture: Value = serde_json::from_str(text).unwrap();
    fixture["claims"] = with(&fixture["claims"], change);
    let urn = format!("urn:ietf:params:oauth:token-type:{}", fixture["expected"]["kind"]);
    let world = world_of(preset, &fixture, &key);
    let decided =
        world.ask_with(&signed(&fixture, &key)).with_token_type(&urn.replace('"', "")).decide();
    decided.map_or_else(|refusal| refusal.id.to_string(), |issued| issued.token.subject)
}

/// RFC 9068 section 2.2 requires `client_id` in the tokens of users too.
#[test]
fn a_user_whose_token_names_the_client_keeps_the_pseudonym() {
    let person = |preset, change: &Value| subject(preset, "access_person", change);
    let pseudonym = person("keycloak", &json!({}));
    for change in [
        json!({"client_id": "gateway"}),
        json!({"clientId": "gateway"}),
        json!({"client_id": "gateway", "auth_time": null, "preferred_username": null}),
        json!({"client_id": "gateway", "auth_time": null, "sid": null}),
    ] {
        assert_eq!(person("keycloak", &change), pseudonym, "{change}");
    }
    let user = json!({"idtyp": "user", "sub": "d4c3b2a1", "oid": "d4c3b2a1"});
    assert_eq!(person("entra", &user), person("entra", &json!({"oid": "d4c3b2a1"})));
}

#[test]
fn ambiguous_person_or_service_token_is_refused() {
    let bare = json!({
        "client_id": "gateway", "auth_time": null, "sid": null, "preferred_username": null,
        "email": null, "name": null, "given_name": null, "family_name": null, "jti": null,
    });
    let named = json!({"client_id": "gateway", "preferred_username": "service-account-gateway"});
    let unmarked =
        json!({"jti": "1", "client_id": null, "clientHost": null, "clientAddress": null});
    let public = json!({"idtyp": null, "roles": null, "azpacr": "0"});
    for (preset, case, change) in [
        ("keycloak", "access_person", bare),
        ("keycloak", "access_person", named),
        ("keycloak", "access_service", json!({"auth_time": 1_781_999_940})),
        ("keycloak", "access_service", unmarked),
        ("entra", "access_person", json!({"sub": "d4c3b2a1", "oid": "d4c3b2a1"})),
        ("entra", "access_service", json!({"scp": "orders.read"})),
        ("entra", "access_service", public),
        (
            "entra",
            "access_service",
            json!({"idtyp": null, "name": "Ada", "emails": ["a@b.example"]}),
        ),
        ("entra", "access_service", json!({"idtyp": null, "unique_name": "ada"})),
        ("keycloak", "access_service", json!({"email": "a@b.example"})),
        ("auth0", "access_service", json!({"email": "a@b.example"})),
        ("auth0", "access_service", json!({"sid": "s1"})),
        ("cognito", "access_person", json!({"sub": "xxxxxxxxxxxxexample"})),
        ("entra", "access_service_v1", json!({"upn": "ada@example.com"})),
        ("entra-b2c", "access_service", json!({"auth_time": 1_781_999_940})),
        ("adfs", "access_service", json!({"upn": "ada@example.com"})),
        ("workload", "azure_devops", json!({"name": "Ada"})),
        ("okta", "access_service", json!({"auth_time": 1_781_999_940})),
        ("google", "id_person", json!({"azp": "1234@developer.gserviceaccount.com"})),
    ] {
        let found = subject(preset, case, &change);
        assert_eq!(found, "subject_ambiguous", "{preset} {case} {change}");
    }
}

/// Keycloak gives a service a session if it gets refresh tokens.
#[test]
fn a_service_of_keycloak_may_have_a_session() {
    let change = json!({"sid": "s1", "session_state": "s1"});
    assert_eq!(subject("keycloak", "access_service", &change), "client:idp:batch");
}

#[test]
fn tokens_that_name_no_user_of_their_own_are_refused() {
    let found = subject("entra-b2c", "access_person_legacy", &json!({"oid": null}));
    assert_eq!(found, "claims_not_accepted", "all such users have the same `sub`");
    let found = subject("adfs", "access_person", &json!({"upn": null}));
    assert_eq!(found, "subject_token_subject_missing", "a user, or a service");
}

#[test]
fn the_time_of_a_login_at_adfs_is_a_text() {
    let (_, _, text) = EXAMPLES.iter().find(|f| f.0 == "adfs" && f.1 == "access_person").unwrap();
    let fixture: Value = serde_json::from_str(text).unwrap();
    let key = Key::rsa();
    let mut world = world_of("adfs", &fixture, &key);
    for (age_max, refusal) in [(160, ""), (159, "authentication_insufficient")] {
        let service = world.policy.resources.get_mut(ORDERS).unwrap();
        service.auth_age_max = Some(exequatur_core::time::Ttl::from_seconds(age_max));
        assert_eq!(world.ask_with(&signed(&fixture, &key)).refusal(), refusal);
    }
}

#[test]
fn a_service_that_loses_its_marks_does_not_become_a_person() {
    let exchanged = json!({
        "jti": "trrtte:1", "azp": "batch", "preferred_username": "service-account-other",
        "client_id": null, "clientHost": null, "clientAddress": null,
    });
    let cases = [
        ("keycloak", "access_service", exchanged),
        ("auth0", "access_service", json!({"sub": "other@clients", "gty": null})),
        ("cognito", "access_service", json!({"sub": "other"})),
        ("entra", "access_service_agent", json!({"idtyp": null})),
        ("entra-b2c", "access_service", json!({"azpacr": null})),
        ("google", "id_service", json!({"azp": "107"})),
        ("okta", "access_service", json!({"sub": "a custom claim"})),
        ("vault", "id_person", json!({"at_hash": null, "c_hash": null, "nonce": null})),
    ];
    let found = cases.map(|(preset, case, change)| (preset, subject(preset, case, &change)));
    assert!(found.iter().all(|(_, subject)| subject == "subject_ambiguous"), "{found:?}");
}

#[test]
fn a_token_with_the_hash_of_another_token_is_no_access_token() {
    for preset in ["auth0", "entra", "entra-b2c", "okta"] {
        for hash in ["at_hash", "c_hash"] {
            let found = subject(preset, "access_person", &json!({ hash: "a" }));
            assert_eq!(found, "subject_token_kind", "{preset} {hash}");
        }
    }
}

#[test]
fn refusals_name_the_settings_of_keycloak() {
    let world = World::new();
    for (change, words) in [
        (json!({"aud": "account"}), "Audience mapper"),
        (json!({"scope": "openid"}), "create a client scope"),
        (json!({"sub": null}), "mapper `sub`"),
        (json!({"jti": "onltrt:1", "sid": "s1"}), "mapper `auth_time`"),
    ] {
        let refusal = world.ask(&with(&ada(), &change)).decide().unwrap_err();
        assert!(refusal.cause.unwrap().to_string().contains(words), "{change}");
    }
}
