//! Decides on every request of the table that the node's tests share.

use exequatur_core::refusal::Hint;
use exequatur_fixtures::{
    MARKER, Parties,
    region::RegionFiles,
    requests::{authentications, exchanges},
};
use exequatur_verify::jose::JwkSet;
use serde_json::{Value, json};

use super::world::{GLOBAL, NOW, World, ada, signed_by, with};

/// The beginnings of the ids of refused tokens and credentials.
const OF_TOKENS: [&str; 4] =
    ["subject_token_", "actor_token_", "client_assertion_", "client_authentication_failed"];

/// Returns the parties of the table.
fn parties() -> Parties {
    let [providers, elsewhere] = ["http://127.0.0.1:1", "http://127.0.0.1:2"].map(str::to_owned);
    Parties::new(providers, elsewhere, || NOW)
}

/// Returns the region of the table, with the keys of the parties.
fn world(parties: &Parties) -> World {
    let keys = parties.keys.issuer_key_sets().into_iter().map(|(path, keys)| {
        let set = JwkSet::parse(json!({ "keys": keys }).to_string().as_bytes());
        (parties.provider(path), set.unwrap())
    });
    World { keys: keys.collect(), ..World::compile(&RegionFiles::lab(parties)) }
}

#[test]
fn each_invalid_request_gets_its_expected_refusal() {
    let parties = parties();
    let world = world(&parties);
    let cases = exchanges(&parties).into_iter().chain(authentications(&parties));
    let wrong: Vec<String> = cases
        .filter_map(|case| {
            let decision = world.decide(&case.request);
            let refusal = decision.map_or_else(|refusal| refusal.id.as_str(), |_| "");
            let is_right = refusal == case.refusal;
            (!is_right).then(|| format!("{}: {refusal:?}, not {:?}", case.name, case.refusal))
        })
        .collect();
    assert!(wrong.is_empty(), "{} requests:\n{}", wrong.len(), wrong.join("\n"));
}

#[test]
fn refusal_causes_leak_no_request_data() {
    let parties = parties();
    let world = world(&parties);
    let mut wrong = Vec::new();
    for case in exchanges(&parties).into_iter().chain(authentications(&parties)) {
        let Err(refusal) = world.decide(&case.request) else { continue };
        let id = refusal.id.as_str();
        let needs_cause = OF_TOKENS.iter().any(|start| id.starts_with(start))
            && !id.ends_with("_type_unsupported");
        let is_bare = needs_cause && refusal.cause.is_none();
        if is_bare || format!("{refusal:?}").contains(MARKER) {
            wrong.push(format!("{}: {refusal:?}", case.name));
        }
    }
    assert!(wrong.is_empty(), "{} requests:\n{}", wrong.len(), wrong.join("\n"));
}

#[test]
fn a_cause_names_the_member_and_the_expected_value() {
    let world = World::new();
    for (change, expected, member) in [
        (json!({"iat": null}), "`iat` is missing", "/iat"),
        (json!({"exp": null}), "`exp` is missing", "/exp"),
        (json!({"exp": "soon"}), "`exp` is not a number of seconds since 1970", "/exp"),
        (json!({"exp": NOW}), "`exp` has passed", "/exp"),
        (
            json!({"iat": NOW + 60, "exp": NOW + 90}),
            "`iat` or `nbf` is in the future, by more than 5s",
            "/iat",
        ),
        (json!({"exp": NOW + 90_000}), "at most 86400s is accepted", "/exp"),
        (
            json!({"aud": "other"}),
            "the audience is not in `audience` of the `[[provider]]`",
            "/aud",
        ),
        (json!({"iss": "https://other.example"}), "`iss` is not the issuer of", "/iss"),
    ] {
        let refusal = world.ask(&with(&ada(), &change)).decide().unwrap_err();
        let cause = refusal.cause.unwrap();
        assert!(cause.to_string().contains(expected), "{change}: {cause}");
        assert!(cause.members().iter().any(|found| found == member), "{change}: {cause:?}");
    }
}

#[test]
fn a_token_beyond_a_limit_of_the_reader_is_told_that_limit() {
    let world = World::new();
    let signed = |header: Value, claims: Value| signed_by(GLOBAL, &header, &with(&ada(), &claims));
    let deep = (0..17).fold(json!(1), |inner, _| json!([inner]));
    for (token, limit) in [
        (signed(json!({}), json!({"x": vec![0; 2_000]})), "2000 JSON values"),
        (signed(json!({}), json!({ "x": deep })), "16 levels"),
        (signed(json!({"typ": "t".repeat(257)}), json!({})), "256 bytes"),
        (signed(json!({}), json!({"x": "x".repeat(16_384)})), "16384 bytes"),
    ] {
        let refusal = world.ask_with(&token).decide().unwrap_err();
        assert_eq!(refusal.id.as_str(), "subject_token_too_large", "{limit}");
        let Some(Hint::Fault(told)) = refusal.hint else { panic!("no hint: {limit}") };
        assert!(told.contains(limit), "{told}");
    }
    // Each array is one value.
    let arrays = signed(json!({"typ": "JWT"}), json!({"x": vec![json!([]); 1_900]}));
    assert_eq!(world.ask_with(&arrays).refusal(), "");
}

#[test]
fn the_ids_of_a_token_have_a_limit() {
    let world = World::new();
    for (claim, limit) in [("sid", 1_024), ("azp", 2_048)] {
        let decided = |bytes| {
            let claims = json!({"aud": ["gateway"], claim: "i".repeat(bytes)});
            world.ask(&with(&ada(), &claims)).decide()
        };
        decided(limit).unwrap();
        let refusal = decided(limit + 1).unwrap_err();
        assert_eq!(refusal.id.as_str(), "subject_token_claims", "{claim}");
        let cause = refusal.cause.unwrap().to_string();
        assert!(cause.contains(claim) && cause.contains(&format!("{limit} bytes")), "{cause}");
    }
}
