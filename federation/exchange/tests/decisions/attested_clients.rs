//! Tests clients whose instances each have an attested key
//! (draft-ietf-oauth-attestation-based-client-auth section 7).

use exequatur_core::{
    oauth::GRANT_REFRESH_TOKEN,
    refusal::Refusal,
    time::{Ttl, UnixTime},
};
use exequatur_exchange::{
    account::AccountFacts,
    authenticate::{
        Attestation, AuthenticatedClient, ClientCredentials, authenticate, challenged_until,
    },
    binding,
    decision::GrantInput,
    request::ExchangeRequest,
    stored_login::StoredLogin,
};
use exequatur_policy::client::ClientId;
use exequatur_verify::jose::Algorithm;
use serde_json::{Value, json};

use super::world::{
    FEDERATION, ISSUER, NOW, ORDERS, REGION, US_ISSUER, World, ada, public_key, seal_keys,
    signed_by, with,
};

const WALLET: &str = r#"
[[client]]
id           = "wallet"
auth         = { attester = "attester" }
grants       = ["token-exchange"]
resources    = ["https://api.eu.example/orders"]
provider_ids = ["gateway"]
"#;
const FAILED: &str = "client_authentication_failed";

fn world() -> World {
    let mut world = World::from_files(&format!("{REGION}\n{WALLET}"), FEDERATION);
    let wallet = world.policy.clients.get_mut(&ClientId::new("wallet")).unwrap();
    wallet.refresh_for = Some(Ttl::from_seconds(8 * 3_600));
    world
}

fn attestation_claims(instance: &str, now: u64) -> Value {
    let key = public_key(instance).to_jwk(Algorithm::EdDsa);
    json!({"sub": "wallet", "iat": now - 60, "exp": now + 3_600, "cnf": {"jwk": key}})
}

fn proof(world: &World) -> Value {
    let challenge = binding::nonce(&seal_keys(&world.policy).digest, world.now);
    json!({"aud": ISSUER, "jti": "p1", "iat": world.now.seconds(), "challenge": challenge})
}

fn attestation_header() -> Value {
    json!({"typ": "oauth-client-attestation+jwt"})
}

fn proof_header() -> Value {
    json!({"typ": "oauth-client-attestation-pop+jwt"})
}

fn presented_attestation(world: &World, attestation: String, proof: String) -> Attestation {
    let nonces = &seal_keys(&world.policy).digest;
    let challenged_until = challenged_until(&proof, nonces, world.now);
    Attestation { attestation, proof, client_id: None, published: None, challenged_until }
}

/// Returns valid credentials of an instance.
pub(crate) fn valid_credentials(world: &World, instance: &str) -> ClientCredentials {
    let claims = attestation_claims(instance, world.now.seconds());
    let attestation = signed_by("attester", &attestation_header(), &claims);
    let proof = signed_by(instance, &proof_header(), &proof(world));
    ClientCredentials::Attestation(presented_attestation(world, attestation, proof))
}

fn id(result: Result<AuthenticatedClient<'_>, Refusal>) -> &'static str {
    result.map_or_else(|refusal| refusal.id.as_str(), |_| "")
}

/// Authenticates with changed claims of the attestation and the proof. Returns the id of the
/// refusal, or an empty text.
fn tried(changes: &Value, of_proof: &Value) -> &'static str {
    let world = world();
    let claims = with(&attestation_claims("phone", NOW), changes);
    let attestation = signed_by("attester", &attestation_header(), &claims);
    let proof = signed_by("phone", &proof_header(), &with(&proof(&world), of_proof));
    let credentials =
        ClientCredentials::Attestation(presented_attestation(&world, attestation, proof));
    id(authenticate(&world.policy, &credentials, world.now))
}

#[test]
fn attested_instance_authenticates_once_per_proof() {
    let world = world();
    let [phone, tablet] = ["phone", "tablet"].map(|instance| {
        let client =
            authenticate(&world.policy, &valid_credentials(&world, instance), world.now).unwrap();
        assert_eq!(client.instance(), Some(&public_key(instance).thumbprint()));
        assert!(client.proved().is_none(), "tokens are bound to what a token request proves");
        client.replay().unwrap()
    });
    assert_ne!(phone.key, tablet.key, "each instance counts its own");
    assert_eq!(phone.refusal.as_str(), "client_assertion_replayed");
    assert!(phone.expires > world.now);
}

#[test]
fn attestation_needs_right_issuer_subject_and_age() {
    assert_eq!(tried(&json!({}), &json!({})), "");
    let now = NOW as f64;
    let exact = json!({"iat": now - 60.5, "exp": now + 60.5});
    assert_eq!(tried(&exact, &json!({"iat": now + 0.5})), "", "times may have fractions");
    for changes in [
        json!({"sub": "gateway-eu"}),
        json!({"sub": "unknown"}),
        json!({"sub": null}),
        json!({"iat": null}),
        json!({"exp": null}),
        json!({"cnf": null}),
        json!({"cnf": {"jkt": "x"}}),
        json!({"cnf": {"jwk": {"kty": "oct", "k": "AAAA"}}}),
        json!({"cnf": {"jwk": public_key("tablet").to_jwk(Algorithm::EdDsa)}}),
    ] {
        assert_eq!(tried(&changes, &json!({})), FAILED, "{changes}");
    }
    for changes in [json!({"exp": NOW}), json!({"exp": NOW + 86_400}), json!({"iat": NOW + 61})] {
        assert_eq!(tried(&changes, &json!({})), "attestation_not_fresh", "{changes}");
    }
}

#[test]
fn proof_needs_right_audience_time_and_challenge() {
    for changes in [
        json!({"aud": US_ISSUER}),
        json!({"aud": [ISSUER, US_ISSUER]}),
        json!({"aud": null}),
        json!({"jti": null}),
        json!({"jti": ""}),
        json!({"iat": null}),
        json!({"iat": NOW - 301}),
        json!({"iat": NOW + 301}),
    ] {
        assert_eq!(tried(&json!({}), &changes), FAILED, "{changes}");
    }
    let old = binding::nonce(&seal_keys(&world().policy).digest, UnixTime::from_seconds(NOW - 300));
    for challenge in [json!(null), json!(7), json!("AYjcyMzY3ZDhiNmJkNTZ"), json!(old)] {
        let refusal = tried(&json!({}), &json!({"challenge": challenge}));
        assert_eq!(refusal, "attestation_challenge_needed", "{challenge}");
    }
}

#[test]
fn other_jwt_types_are_no_attestation_or_proof() {
    let world = world();
    let claims = attestation_claims("phone", NOW);
    let tried = |by: &str, header: &Value, proved_by: &str, of_proof: &Value| {
        let attestation = signed_by(by, header, &claims);
        let proof = signed_by(proved_by, of_proof, &proof(&world));
        let credentials =
            ClientCredentials::Attestation(presented_attestation(&world, attestation, proof));
        id(authenticate(&world.policy, &credentials, world.now))
    };
    let right = attestation_header();
    let proof = proof_header();
    assert_eq!(tried("attester", &right, "phone", &proof), "");
    assert_eq!(tried("phone", &right, "phone", &proof), FAILED, "it vouches for itself");
    assert_eq!(tried("attester", &right, "tablet", &proof), FAILED);
    assert_eq!(tried("attester", &proof, "phone", &proof), FAILED);
    assert_eq!(tried("attester", &right, "phone", &right), FAILED);
    assert_eq!(tried("attester", &json!({}), "phone", &proof), FAILED);
    assert_eq!(tried("attester", &right, "phone", &json!({"typ": "dpop+jwt"})), FAILED);

    let ClientCredentials::Attestation(good) = valid_credentials(&world, "phone") else {
        panic!("another kind")
    };
    let named = |id: &str| {
        let brought = Attestation { client_id: Some(id.to_owned()), ..good.clone() };
        self::id(authenticate(&world.policy, &ClientCredentials::Attestation(brought), world.now))
    };
    assert_eq!([named("wallet"), named("gateway-eu")], ["", FAILED]);
}

#[test]
fn refresh_is_bound_to_the_original_instance() {
    let world = world();
    let first = world.ask(&ada()).by_client("wallet").decide().unwrap();
    let held = first.continuation.unwrap().login.unwrap().to_stored();
    assert_eq!(held["instance"], json!(public_key("wallet").thumbprint()));
    let refresh = |instance: Value| {
        let mut held = held.clone();
        held.insert("instance".to_owned(), instance);
        let mut ask = world.ask(&json!({})).by_client("wallet");
        ask.request = ExchangeRequest {
            grant_type: GRANT_REFRESH_TOKEN.to_owned(),
            resource: vec![ORDERS.to_owned()],
            ..ExchangeRequest::default()
        };
        let login = StoredLogin::from_stored(&held).map(Box::new);
        let result =
            ask.decide_by(GrantInput::Login { login, used: None, account: AccountFacts::NotAsked });
        result.map_or_else(|refusal| refusal.id.as_str(), |_| "")
    };
    assert_eq!(refresh(held["instance"].clone()), "");
    let other = json!(public_key("tablet").thumbprint());
    assert_eq!(refresh(other), "refresh_token_unacceptable");
}
