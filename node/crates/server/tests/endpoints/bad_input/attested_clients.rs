//! Clients whose instances are vouched for, over HTTP (draft-ietf-oauth-attestation-based-client-auth): what
//! is wrong with what they send, the unit tests of `authenticate` try one by one.

use exequatur_testkit::{
    Lab,
    http::{Answer, HttpRequest},
    jwt::{Jwt, payload_of},
    keys::Key,
    region::{ISSUER, Variation},
};
use serde_json::{Value, json};

const ATTESTATION: &str = "OAuth-Client-Attestation";
const PROOF: &str = "OAuth-Client-Attestation-PoP";
const CHALLENGE: &str = "oauth-client-attestation-challenge";

/// One instance of the client `wallet`.
struct Instance(Key);

impl Instance {
    fn attestation(&self, lab: &Lab) -> String {
        let now = lab.clock.seconds();
        let attestation = Jwt {
            header: json!({"alg": "ES256", "typ": "oauth-client-attestation+jwt", "kid": "signer-es"}),
            payload: json!({"sub": "wallet", "iat": now, "exp": now + 600, "cnf": {"jwk": self.0.jwk()}}),
        };
        attestation.sign(&lab.keys.signer_es)
    }

    fn proof(&self, lab: &Lab, challenge: &str) -> String {
        let proof = Jwt {
            header: json!({"alg": "ES256", "typ": "oauth-client-attestation-pop+jwt"}),
            payload: json!({"aud": ISSUER, "jti": lab.jti(), "iat": lab.clock.seconds()}),
        };
        proof.claim("challenge", challenge).sign(&self.0)
    }

    /// Exchanges a token of a person.
    fn asks(&self, lab: &Lab, proof: &str) -> Answer {
        exchange(lab, &self.attestation(lab), proof)
    }
}

fn exchange(lab: &Lab, attestation: &str, proof: &str) -> Answer {
    let request = lab.exchange(&lab.subject_token()).anonymous();
    lab.send(&request.header(ATTESTATION, attestation).header(PROOF, proof))
}

fn challenge(lab: &Lab) -> Answer {
    HttpRequest::new("POST", "/eu/challenge").send(lab.public())
}

#[test]
fn attested_instance_answers_a_challenge_once() {
    let lab = Lab::start();
    let phone = Instance(Key::ec());
    let attestation = phone.attestation(&lab);
    let offered = challenge(&lab);
    assert_eq!((offered.status, offered.header("cache-control")), (200, "no-store"));
    let first = offered.member("attestation_challenge");
    assert_eq!(offered.header("dpop-nonce"), first, "good for either kind of proof");

    let proof = phone.proof(&lab, first);
    let answer = phone.asks(&lab, &proof);
    assert_eq!((answer.status, answer.member("token_type")), (200, "Bearer"), "{answer:?}");
    assert_eq!(payload_of(answer.member("access_token"))["client_id"], "wallet");
    let next = answer.header(CHALLENGE);
    assert!(!next.is_empty());
    assert_eq!(phone.asks(&lab, &phone.proof(&lab, next)).status, 200);

    let again = phone.asks(&lab, &proof);
    assert!(again.member("error_uri").ends_with("client_assertion_replayed"), "{again:?}");
    let guessed = phone.asks(&lab, &phone.proof(&lab, "AYjcyMzY3ZDhiNmJkNTZ"));
    assert_eq!((guessed.status, guessed.member("error")), (400, "use_attestation_challenge"));
    assert_eq!(guessed.error_id(), "attestation_challenge_needed");
    assert_eq!(phone.asks(&lab, &phone.proof(&lab, guessed.header(CHALLENGE))).status, 200);

    lab.clock.advance(301);
    let late = phone.asks(&lab, &phone.proof(&lab, next));
    assert_eq!(late.member("error"), "use_attestation_challenge");
    let stolen = Instance(Key::ec()).proof(&lab, late.header(CHALLENGE));
    assert_eq!(phone.asks(&lab, &stolen).member("error"), "invalid_client");

    lab.clock.advance(300);
    let old = exchange(&lab, &attestation, &phone.proof(&lab, next));
    assert_eq!((old.status, old.member("error")), (400, "use_fresh_attestation"));
    assert_eq!(old.error_id(), "attestation_not_fresh");
}

/// A client whose attester publishes its keys, and a workload whose `sub` is that client's id.
const NAMESAKES: &str = r#"
[[client]]
id           = "app"
auth         = { attester = "PROVIDERS/attester/jwks" }
grants       = ["token-exchange"]
resources    = ["https://api.example/orders"]
provider_ids = ["gateway-at-provider"]

[[client]]
id           = "app-job"
auth         = { provider = "spiffe", subject = "app" }
grants       = ["token-exchange"]
resources    = ["https://api.example/orders"]
provider_ids = ["gateway-at-provider"]
"#;

#[test]
fn the_provider_of_a_workload_cannot_attest_a_client() {
    let mut lab = Lab::prepare(Variation { tables: NAMESAKES.to_owned(), ..Variation::default() });
    let attester = Key::ec();
    lab.pages.put("/attester/jwks", &json!({"keys": [attester.published("k1", "ES256")]}));
    lab.initialise();
    lab.run();
    let phone = Instance(Key::ec());
    let attested_by = |key: &Key| {
        let now = lab.clock.seconds();
        let attestation = Jwt {
            header: json!({"alg": "ES256", "typ": "oauth-client-attestation+jwt", "kid": "k1"}),
            payload: json!({
                "iss": lab.provider("/spiffe"), "sub": "app", "iat": now, "exp": now + 600,
                "cnf": {"jwk": phone.0.jwk()},
            }),
        };
        let proof = phone.proof(&lab, challenge(&lab).member("attestation_challenge"));
        exchange(&lab, &attestation.sign(key), &proof)
    };
    let forged = attested_by(&lab.keys.partner_es);
    assert_eq!(forged.status, 401, "{forged:?}");
    assert_eq!(forged.error_id(), "client_authentication_failed");
    let genuine = attested_by(&attester);
    assert_eq!(genuine.status, 200, "{genuine:?}");
}

#[test]
fn metadata_lists_the_challenge_endpoint() {
    let lab = Lab::start();
    let request = HttpRequest::new("GET", "/.well-known/oauth-authorization-server/eu");
    let metadata: Value = request.send(lab.public()).json;
    assert_eq!(metadata["challenge_endpoint"], format!("{ISSUER}/challenge"));
    let methods = metadata["token_endpoint_auth_methods_supported"].as_array().unwrap();
    assert!(methods.contains(&json!("attest_jwt_client_auth")), "{methods:?}");
    assert!(metadata["client_attestation_pop_signing_alg_values_supported"].is_array());
}
