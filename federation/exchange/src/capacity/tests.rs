//! Tests the figures against exchanges.

use exequatur_core::{
    oauth::{GRANT_TOKEN_EXCHANGE, TokenType},
    refusal::{self, Refusal},
};
use exequatur_fixtures::{keys::Key, region::RegionFiles};
use exequatur_verify::jose::UnverifiedJws;
use serde_json::json;

use super::*;
use crate::{
    rehearsal::{RehearsalFacts, rehearse},
    request::ExchangeRequest,
};

const KEEP: &str = "action = 'keep'\nitems_max = 256";
const APPLICATION: &str = "11d2e3f4-a5b6-4c7d-9e8f-0a1b2c3d4e5f";

/// Returns a region with one rule for `/groups`, which writes `claim`.
fn policy(rule: &str, claim: &str, resource: &str) -> RegionPolicy {
    let tables = format!(
        "[[provider]]\nname = 'global'\npreset = 'keycloak'\naudience = ['api']\n\
         issuer = 'https://login.example.com/realms/global'\n\
         [[claim]]\nfrom = '/groups'\nclass = 'entitlement'\nto = '{claim}'\n{rule}\n\
         [[resource]]\nid = 'api'\nscopes = ['read', 'write']\nclaims = ['{claim}']\n\
         introspect_as = ['gateway']\non_stale = 'refuse'\n{resource}\n\
         [[client]]\nid = 'gateway'\nauth = {{ secret_sha256 = ['SECRET_HASH'] }}\n\
         grants = ['token-exchange']\nresources = ['api']\nprovider_ids = ['api']\n"
    );
    RegionFiles::minimal().append(&tables).policy()
}

fn exchange(policy: &RegionPolicy, groups: usize) -> Result<UnsignedToken, Refusal> {
    let groups: Vec<String> = (0..groups).map(|n| format!("{n:036}")).collect();
    let claims = json!({
        "iss": "https://login.example.com/realms/global", "aud": "api", "azp": APPLICATION,
        "sub": "f3a1c0de", "typ": "Bearer", "scope": "read write", "groups": groups,
        "home_region": "eu", "auth_time": 1_782_000_000, "iat": 1_782_000_000, "exp": 1_782_000_300,
    });
    let facts = RehearsalFacts {
        now: UnixTime::from_seconds(1_782_000_010),
        subject: UnverifiedJws::parse(&Key::ec().sign_jwt(&json!({"typ": "JWT"}), &claims)),
        keys: None,
        pairwise: &any_key(),
        algorithm: Algorithm::Es256,
        network: None,
        via: &[],
    };
    let request = ExchangeRequest {
        grant_type: GRANT_TOKEN_EXCHANGE.to_owned(),
        subject_token_type: TokenType::AccessToken.urn().to_owned(),
        ..ExchangeRequest::default()
    };
    rehearse(policy, policy.clients.values().next().unwrap(), &request, facts).outcome
}

fn only_capacity(policy: &RegionPolicy) -> (usize, ListLimit) {
    let [found] = list_capacities(policy, Algorithm::Es256)[..] else { panic!("one list") };
    (found.values, found.limit)
}

#[test]
fn as_many_values_as_stated_are_issued_and_one_more_is_refused() {
    for (rule, claim, resource) in [
        (KEEP, "groups", ""),
        (KEEP, "groups", "algorithm = 'RS256'\ntyp = 'JWT'\nazp = true"),
        (KEEP, "groups", "subject = 'lowercase'\nauth_age_max = '1h'"),
        (KEEP, "groups", "token = 'opaque'"),
        ("action = 'rename'", "/resource_access/api/roles", ""),
        ("action = 'pseudonymise'", "groups", ""),
    ] {
        let mut policy = policy(rule, claim, resource);
        // One value takes about 52 bytes, so these limits reveal an error of a single byte.
        for limit in 2_048..2_112 {
            policy.resources.get_mut("api").unwrap().token_bytes_max = Some(limit);
            let case = format!("{rule}, {resource}, {limit}");
            let (values, reached) = only_capacity(&policy);
            assert_eq!(reached, ListLimit::TokenBytes, "{case}");
            let token = exchange(&policy, values).unwrap();
            assert_eq!(token.claims.members()[claim].as_array().unwrap().len(), values, "{case}");
            let refused = exchange(&policy, values + 1).unwrap_err();
            assert_eq!(refused.id, refusal::SUBJECT_TOKEN_CLAIMS, "{case}");
            assert!(refused.cause.unwrap().to_string().contains("`token_bytes_max`"), "{case}");
        }
    }
}

#[test]
fn the_limit_of_the_rule_is_named_if_it_comes_first() {
    for resource in ["token_bytes_max = 14336", "token = 'wrapped'"] {
        let policy = policy("action = 'keep'\nitems_max = 64", "groups", resource);
        assert_eq!(only_capacity(&policy), (64, ListLimit::Items));
        let is_issued = |groups| exchange(&policy, groups).is_ok();
        assert_eq!([is_issued(64), is_issued(65)], [true, false], "{resource}");
    }
    let unlimited = policy("action = 'keep'", "groups", "token = 'wrapped'");
    assert!(list_capacities(&unlimited, Algorithm::Es256).is_empty());
}

#[test]
fn a_map_is_reported_only_if_its_values_do_not_all_fit() {
    let capacities = |values: usize| {
        let entries: Vec<String> = (0..values).map(|n| format!("g{n} = '{n:070}'")).collect();
        let rule = format!("action = {{ map = {{ {} }} }}", entries.join(", "));
        let policy = policy(&rule, "groups", "");
        let found = list_capacities(&policy, Algorithm::Es256);
        found.iter().map(|capacity| capacity.value_bytes).collect::<Vec<_>>()
    };
    assert_eq!([capacities(3), capacities(30)], [vec![], vec![70]]);
}
