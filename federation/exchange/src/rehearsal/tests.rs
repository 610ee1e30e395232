//! Tests that a rehearsal has the same result as a decision.

use exequatur_core::{oauth::GRANT_TOKEN_EXCHANGE, time::Moment};
use exequatur_fixtures::{keys::Key, region::RegionFiles};
use exequatur_policy::client::ClientId;
use serde_json::{Map, Value, json};

use super::*;
use crate::decision::{GrantInput, decide};

const TOKEN: &str = include_str!("../../../policy/testdata/presets/keycloak/access_person.json");
const NOW: UnixTime = UnixTime::from_seconds(1_782_000_100);

fn key_set(provider: &Key) -> Arc<JwkSet> {
    Arc::new(JwkSet::from_keys([(provider.algorithm(), provider.public())]))
}

fn sign(provider: &Key, claims: &Map<String, Value>) -> UnverifiedJws {
    UnverifiedJws::parse(&provider.sign_jwt(&json!({"typ": "JWT"}), &json!(claims))).unwrap()
}

fn policy() -> RegionPolicy {
    let mut policy = RegionFiles::example("eu-central").policy();
    // The example requires an authentication context that the fixture's token does not have.
    policy.resources.values_mut().for_each(|resource| resource.acr = None);
    policy
}

fn claims_with(name: &str, value: Value) -> Map<String, Value> {
    let fixture: Value = serde_json::from_str(TOKEN).unwrap();
    let mut claims = fixture["claims"].as_object().unwrap().clone();
    claims.insert("home_region".to_owned(), json!("eu"));
    claims.insert(name.to_owned(), value);
    claims
}

fn request() -> ExchangeRequest {
    ExchangeRequest {
        grant_type: GRANT_TOKEN_EXCHANGE.to_owned(),
        subject_token_type: TokenType::AccessToken.urn().to_owned(),
        ..ExchangeRequest::default()
    }
}

fn rehearsed(policy: &RegionPolicy, token: UnverifiedJws, keys: Option<Arc<JwkSet>>) -> Rehearsal {
    let client = &policy.clients[&ClientId::new("orders-gateway")];
    let pairwise = PairwiseKey::new(&[7; 32]);
    let subject = Ok(token);
    let facts = RehearsalFacts {
        now: NOW,
        subject,
        keys,
        pairwise: &pairwise,
        algorithm: Algorithm::Es256,
        network: None,
        via: &[],
    };
    rehearse(policy, client, &request(), facts)
}

fn decided(
    policy: &RegionPolicy,
    token: UnverifiedJws,
    keys: Arc<JwkSet>,
) -> Result<UnsignedToken, Refusal> {
    let client = AuthenticatedClient::rehearsed(&policy.clients[&ClientId::new("orders-gateway")]);
    let asked = precheck(policy, &client, &request(), None)?;
    let seal = SealKeys {
        region: policy.region_number,
        home: policy.region_number,
        digest: Versions::only(DigestKey::new(&[1; 32])),
        own: Versions::only(ReaderKey::new(&[2; 32])),
        to: BTreeMap::new(),
        from: BTreeMap::new(),
    };
    let presented = PresentedToken::Read(Ok(token));
    let subject = TokenFacts { presented, keys: Some(IssuerKeys::Available(keys)) };
    let context = IssueContext {
        policy,
        client: &client,
        scope: None,
        details: None,
        now: NOW,
        token_id: TokenId::new([0; 16]),
        status: LONGEST_STATUS,
        login: None,
        view: ViewFacts::alone(Moment::default()),
        network: None,
        proved: None,
        key: &KeyId::new("k"),
        algorithm: Algorithm::Es256,
        pairwise: &PairwiseKey::new(&[7; 32]),
        sealing: SealingContext { keys: &seal, position: LedgerPosition::default() },
        revocations: &RevocationView::default(),
    };
    Ok(decide(asked, GrantInput::Tokens { subject, actor: None }, context)?.token)
}

/// Returns the payload with the length of the sealed data in place of its content. The placeholder
/// in a rehearsal has the same length, so a token that would be too large is refused in both.
fn payload(token: &UnsignedToken) -> Map<String, Value> {
    let mut payload = token.to_payload();
    let sealed = payload.insert("exq".to_owned(), Value::Null).unwrap();
    payload.insert("exq_length".to_owned(), json!(sealed.to_string().len()));
    payload
}

#[test]
fn rehearsal_matches_the_real_decision() {
    let policy = policy();
    let provider = Key::ec();
    let cases = [
        ("x", json!(1)),
        ("exp", json!(1_782_000_001)),
        ("aud", json!("other")),
        ("azp", json!("other")),
        ("typ", json!("ID")),
        ("home_region", json!("us")),
        ("home_region", json!("mars")),
        ("scope", json!("openid")),
        ("cnf", json!({"kid": "x"})),
        ("may_act", json!({"sub": "other"})),
        ("iss", json!("https://other.example")),
    ];
    let mut refusals = 0;
    for (name, value) in cases {
        let token = || sign(&provider, &claims_with(name, value.clone()));
        let decided = decided(&policy, token(), key_set(&provider)).map(|token| payload(&token));
        refusals += usize::from(decided.is_err());
        for keys in [None, Some(key_set(&provider))] {
            let rehearsed = rehearsed(&policy, token(), keys).outcome.map(|token| payload(&token));
            assert_eq!(rehearsed, decided, "{name} {value}");
        }
    }
    assert_eq!(refusals, 10, "every case but the first is refused");
}

#[test]
fn unverified_signature_passes_only_a_rehearsal_without_keys() {
    let policy = policy();
    let stranger = Key::ec();
    let provider = Key::ec();
    let token = || sign(&stranger, &claims_with("x", json!(1)));
    assert!(rehearsed(&policy, token(), None).outcome.is_ok());
    let untrusted = refusal::SUBJECT_TOKEN_UNTRUSTED;
    let with_keys = rehearsed(&policy, token(), Some(key_set(&provider)));
    assert_eq!(with_keys.outcome.unwrap_err().id, untrusted);
    assert!(with_keys.admitted.is_none(), "its claims are not explained either");
    assert_eq!(decided(&policy, token(), key_set(&provider)).unwrap_err().id, untrusted);
}

#[test]
fn rehearsal_explains_rules_of_a_refused_request() {
    let policy = policy();
    let provider = Key::ec();
    let token = || sign(&provider, &claims_with("azp", json!("other")));
    let rehearsal = rehearsed(&policy, token(), None);
    assert_eq!(rehearsal.outcome.unwrap_err().id, refusal::REQUESTER_NOT_ALLOWED);
    let admitted = rehearsal.admitted.unwrap();
    assert!(!admitted.is_service);
    assert_eq!(admitted.explanation.fault, None);
    assert!(admitted.explanation.projection.claims.members().contains_key("roles"));
    let elsewhere = sign(&provider, &claims_with("home_region", json!("us")));
    assert!(rehearsed(&policy, elsewhere, None).admitted.is_none(), "it is not unpacked here");
}
