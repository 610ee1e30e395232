//! Tests that the value of a guaranteed claim does not leave under another name.

use exequatur_core::refusal::Refusal;
use serde_json::{Value, json};

use super::{
    super::{
        borders::person,
        world::{US_ISSUER, with},
    },
    BILLING, EU_CENTRAL, Region, Regions,
};

const ADDRESS: &str = "eva@example.com";
const REFUSED: &str = "subject_token_claims";

/// Returns a file in which both services and the border get `/preferred_username` as `login`.
fn without_guarantee() -> String {
    let rule = "[[claim]]\nprovider = 'global'\nfrom = '/preferred_username'\nclass = 'technical'\n\
                action = 'rename'\nto = 'login'";
    format!("{}\n{rule}\n", EU_CENTRAL.replace("= [\"roles\"", "= [\"login\", \"roles\""))
}

fn guaranteeing(claim: &str) -> String {
    format!("{}[[never]]\nclaims = ['{claim}']\noutside = ['EU']\n", without_guarantee())
}

fn user(claims: &Value) -> Value {
    with(&with(&person(), &json!({"scope": "orders:read stock:read"})), claims)
}

fn named(login: &str) -> Value {
    user(&json!({"email": ADDRESS, "preferred_username": login}))
}

fn cross(regions: &Regions, user: &Value, to: &str) -> Result<(), Refusal> {
    regions.eu.world.ask(user).to(&[], &[to]).decide().map(drop)
}

/// Returns the id of the refusal at the border after two calls, or an empty text.
fn after_calls(regions: &Regions, first: &str) -> &'static str {
    let second = regions.eu.call("orders-api", first, BILLING).unwrap();
    regions.eu.call("billing-api", &second, US_ISSUER).err().unwrap_or_default()
}

#[test]
fn a_guaranteed_value_does_not_cross_under_another_name() {
    let regions = Regions::with(&guaranteeing("/secret"));
    for (secret, login, is_refused) in [
        (json!(ADDRESS), json!(ADDRESS), true),
        (json!(ADDRESS), json!(" Eva@Example.COM"), true),
        (json!("Änne"), json!("änne"), true),
        (json!(ADDRESS), json!(["eva", ADDRESS]), true),
        (json!(["other@example.com", ADDRESS]), json!(ADDRESS), true),
        (json!(ADDRESS), json!("Eva <mailto:eva@example.com>"), true),
        (json!({"postal_code": "10115"}), json!(10_115), true),
        (json!({"acme": {"id": "7"}}), json!("acme"), true),
        (json!(ADDRESS), json!("eva"), false),
        (json!("eva"), json!("evaluation"), false),
        (json!({"region": "Berlin"}), json!("region"), false),
        (Value::Null, json!(ADDRESS), false),
        // Many unrelated claims have these values.
        (json!(true), json!(true), false),
        (json!("true"), json!("True"), false),
        (json!("DE"), json!("de"), false),
        (json!(1), json!(1), false),
        // A `map` releases values of the file.
        (json!("reader"), json!("eva"), false),
    ] {
        let user = user(&json!({"secret": secret, "preferred_username": login}));
        let expected = if is_refused { REFUSED } else { "" };
        let direct = cross(&regions, &user, US_ISSUER).map_or_else(|r| r.id.as_str(), |()| "");
        assert_eq!(direct, expected, "{secret} as {login}");
        assert_eq!(after_calls(&regions, &regions.first_of(&user)), expected, "{secret}, {login}");
    }
}

#[test]
fn the_refusal_of_a_copy_names_both_claims_and_no_value() {
    let regions = Regions::with(&guaranteeing("/email"));
    let cause = cross(&regions, &named(ADDRESS), US_ISSUER).unwrap_err().cause.unwrap().to_string();
    assert!(cause.contains("`login`") && cause.contains("`/email`"), "{cause}");
    assert!(!cause.contains(ADDRESS), "{cause}");
}

#[test]
fn a_copy_goes_where_the_guaranteed_claim_may_go() {
    let both = guaranteeing("/email").replace("['EU']", "['EU', 'US']");
    cross(&Regions::with(&both), &named(ADDRESS), US_ISSUER).unwrap();
    let stays = guaranteeing("/email")
        .replace("claims      = [\"login\", \"roles\"]\nscopes", "claims = ['roles']\nscopes");
    cross(&Regions::with(&stays), &named(ADDRESS), US_ISSUER).unwrap();
}

#[test]
fn a_copy_does_not_reach_a_server_outside_the_federation() {
    const SERVER: &str = "https://login.payroll.example";
    let border = format!(
        "[[border]]\nid = 'payroll'\nto = '{SERVER}'\njurisdiction = 'US'\n\
         clients = {{ gateway-eu = 'eu' }}\npurposes = ['employment']\nclaims = ['login']\n\
         legal_basis = {{ code = 'contract' }}\nlimits = {{ ttl = '120s', expires = 2027-06-30 }}\n\
         owner = 'privacy-office'\n"
    );
    let regions = Regions::with(&(guaranteeing("/email") + &border));
    let refusal = |login| {
        let mut ask = regions.eu.world.ask(&named(login)).to(&[], &[SERVER]);
        let kind = exequatur_core::oauth::TOKEN_TYPE_IDENTITY_ASSERTION;
        ask.request.requested_token_type = Some(kind.to_owned());
        ask.refusal()
    };
    assert_eq!([refusal(ADDRESS), refusal("eva")], [REFUSED, ""]);
}

#[test]
fn a_chain_from_before_a_guarantee_begins_again() {
    let mut regions = Regions::with(&without_guarantee());
    let earlier = regions.first_of(&named(ADDRESS));
    assert_eq!(after_calls(&regions, &earlier), "");

    regions.eu.world = Region::new(&guaranteeing("/email")).world;
    regions.poll();
    assert_eq!(after_calls(&regions, &earlier), "subject_token_revoked");
    assert_eq!(after_calls(&regions, &regions.first_of(&named("eva"))), "");
}

/// Nodes of both releases serve one region during an update.
#[test]
fn a_chain_that_an_earlier_release_has_begun_continues() {
    let regions = Regions::with(&guaranteeing("/email"));
    let first = regions.first_of(&named("eva"));
    for stored in regions.eu.stored.borrow_mut().values_mut() {
        stored["sources"].as_object_mut().unwrap().retain(|name, _| !name.contains(' '));
    }
    assert_eq!(after_calls(&regions, &first), "");
}
