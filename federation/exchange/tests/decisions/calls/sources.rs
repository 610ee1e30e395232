//! Tests that what a region has stored for a chain leaves it only while the rules that made it still apply.

use exequatur_verify::jose::UnverifiedJws;
use serde_json::{Map, Value, json};

use super::{
    super::{borders::person, world::with},
    BILLING, EU_CENTRAL, ORDERS, Region, Regions,
};

const ADDRESS: &str = "eva@example.com";

/// Returns a file in which both services and the border have the claim `tier`.
fn with_tier(from: &str) -> String {
    let rule = format!(
        "[[claim]]\nprovider = 'global'\nfrom = '{from}'\nclass = 'technical'\naction = 'rename'\nto = 'tier'\n"
    );
    format!("{}\n{rule}", EU_CENTRAL.replace("= [\"roles\"", "= [\"tier\", \"roles\""))
}

/// Puts another revision in force in the first region, which keeps what it has stored.
fn apply(regions: &mut Regions, file: &str) {
    regions.eu.world = Region::new(file).world;
    regions.poll();
}

fn first(regions: &Regions) -> String {
    regions.first_of(&with(&person(), &json!({"email": ADDRESS, "plan": "gold"})))
}

/// Returns the payload of the border grant at the end of a chain.
fn crossing(regions: &Regions, first: &str) -> Map<String, Value> {
    let grant = regions.grant(&regions.eu.call("orders-api", first, BILLING).unwrap());
    UnverifiedJws::parse(&grant).unwrap().payload().clone()
}

fn refusal_at_border(regions: &Regions, first: &str) -> &'static str {
    let second = regions.eu.call("orders-api", first, BILLING).unwrap();
    let crossed = regions.eu.call("billing-api", &second, &regions.us.world.policy.issuer);
    crossed.err().unwrap_or_default()
}

#[test]
fn a_stored_claim_of_another_source_does_not_cross() {
    let mut regions = Regions::with(&with_tier("/email"));
    let earlier = first(&regions);
    assert_eq!(crossing(&regions, &earlier)["tier"], ADDRESS);

    apply(&mut regions, &with_tier("/plan"));
    assert_eq!(refusal_at_border(&regions, &earlier), "subject_token_revoked");
    assert_eq!(crossing(&regions, &first(&regions))["tier"], "gold");
}

#[test]
fn a_stored_claim_without_a_digest_does_not_cross() {
    let regions = Regions::new();
    let token = first(&regions);
    for stored in regions.eu.stored.borrow_mut().values_mut() {
        stored.remove("sources").unwrap();
    }
    assert_eq!(refusal_at_border(&regions, &token), "subject_token_revoked");
}

/// Release 0.4.0 has issued the first token of a chain with a part of a claim.
#[test]
fn a_stored_part_of_a_claim_enters_no_further_token() {
    let regions = Regions::new();
    let token = first(&regions);
    for stored in regions.eu.stored.borrow_mut().values_mut() {
        stored["claims"]["exq_unreadable"] = json!(["roles"]);
    }
    assert_eq!(regions.eu.call("orders-api", &token, BILLING), Err("subject_token_claims"));
}

#[test]
fn a_stored_application_of_another_source_enters_no_token_that_another_region_reads() {
    let read = EU_CENTRAL.replacen(
        "sector      = \"billing\"",
        "sector = 'billing'\ntoken = 'wrapped'\nazp = true\nintrospect_as = ['billing-api']\n\
         introspect_in = ['us-east']",
        1,
    );
    let profile = "preset = \"keycloak\"\nprofile = { client = ['/azp', '/email'] }";
    let mut regions = Regions::with(&read.replacen("preset = \"keycloak\"", profile, 1));
    let earlier = first(&regions);
    let second = regions.eu.call("orders-api", &earlier, BILLING).unwrap();

    apply(&mut regions, &read);
    assert_eq!(regions.eu.call("orders-api", &earlier, BILLING), Err("subject_token_revoked"));
    regions.eu.call("billing-api", &second, ORDERS).unwrap();
    regions.eu.call("orders-api", &first(&regions), BILLING).unwrap();
}
