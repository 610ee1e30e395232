//! Tests the bucket of a subject in a roll-out of rules. It is the same in each request, so that
//! the same version applies.

use exequatur_core::oauth::GRANT_CLIENT_CREDENTIALS;
use exequatur_exchange::{decision::GrantInput, rollout_subject::rollout_subject};
use exequatur_policy::{rollout::RulesVersion, subject::PairwiseKey};
use exequatur_verify::jose::UnverifiedJws;
use serde_json::json;

use super::{
    super::{
        borders::person,
        ledger,
        world::{GLOBAL, batch, signed_by, with},
    },
    Region, Regions,
};

fn bucket_in(region: &Region, client: &str, grant_input: &GrantInput<'_>) -> u16 {
    let policy = &region.world.policy;
    let key = PairwiseKey::new(&[3; 32]);
    let version = RulesVersion::from_policy(policy);
    rollout_subject(policy, client, grant_input, &key, &version).bucket()
}

/// Returns the bucket of the subject of a token that the orders service exchanges.
fn bucket_of_call(region: &Region, token: &str) -> u16 {
    bucket_in(region, "orders-api", &region.grant_input(&region.ask("orders-api", token)))
}

#[test]
fn a_subject_keeps_its_bucket_in_a_chain_of_calls() {
    let regions = Regions::new();
    let region = &regions.eu;
    let service = with(&batch(), &json!({"iat": ledger::NOW - 10, "exp": ledger::NOW + 3_500}));
    for claims in [person(), service] {
        let asked = region.world.ask(&claims).tokens();
        let called = bucket_of_call(region, &regions.first_of(&claims));
        assert_eq!(called, bucket_in(region, "gateway-eu", &asked), "{claims}");
    }
    let mut ask = region.world.ask(&person()).by_client("nightly").with_random_byte(region.draw());
    ask.request.grant_type = GRANT_CLIENT_CREDENTIALS.to_owned();
    let own = region.deliver(&ask.decide_by(GrantInput::Nothing).unwrap());
    assert_eq!(bucket_of_call(region, &own), bucket_in(region, "nightly", &GrantInput::Nothing));
}

/// An assertion has a `client_id`, as the tokens of services do.
#[test]
fn a_person_has_the_same_bucket_by_an_identity_assertion() {
    let regions = Regions::new();
    let header = json!({"typ": "oauth-id-jag+jwt"});
    let assertion = signed_by(GLOBAL, &header, &with(&person(), &json!({"client_id": "agent"})));
    let assertion = UnverifiedJws::parse(&assertion);
    let grant = GrantInput::Grant { assertion, keys: None, ledger: &regions.ledger.ledger };
    let asked = regions.eu.world.ask(&person()).tokens();
    let bucket = |grant_input| bucket_in(&regions.eu, "gateway-eu", grant_input);
    assert_eq!(bucket(&grant), bucket(&asked));
}

#[test]
fn foreign_subject_has_no_rollout_bucket() {
    let region = &Regions::new().eu;
    let elsewhere = with(&person(), &json!({"home_region": "us"}));
    let asked = region.world.ask(&elsewhere).tokens();
    let client = bucket_in(region, "gateway-eu", &GrantInput::Nothing);
    assert_eq!(bucket_in(region, "gateway-eu", &asked), client);
}
