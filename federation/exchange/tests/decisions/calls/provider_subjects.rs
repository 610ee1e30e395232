//! Tests chains of calls and borders with services that get the provider's ids of users.

use exequatur_fixtures::region::RegionFiles;
use exequatur_verify::jose::UnverifiedJws;

use super::{super::world::FEDERATION, BILLING, EU_CENTRAL, ORDERS, PARCELS, Region, Regions};

const KEEP: &str = "subject = 'provider'";
const MOVE: &str = "sector = 'moving'\nprovider_subject_until = 2027-06-30";
const STOCK: &str = "https://api.us.example/stock";

/// Adds keys to the `[[resource]]` with this id.
fn with_keys(file: &str, id: &str, keys: &str) -> String {
    let quoted = format!("\"{id}\"");
    let line =
        file.lines().find(|line| line.starts_with("id ") && line.ends_with(&quoted)).unwrap();
    file.replacen(line, &format!("{line}\n{keys}"), 1)
}

/// Returns the file of `eu-central` with users of one provider, in which a service keeps their ids.
fn home_file(keeping: &str) -> String {
    let file =
        EU_CENTRAL.replace("{ services = \"here\" }", "{ values = [], services = \"here\" }");
    with_keys(&file, keeping, KEEP)
}

/// Returns regions in which a service of `us-east` has further keys, and a grant for that region.
fn visit(id: &str, keys: &str) -> (Regions, String) {
    let mut regions = Regions::new();
    regions.us = Region::new(&with_keys(include_str!("us-east.toml"), id, keys));
    regions.poll();
    let grant = regions.grant(&regions.chain(&[("orders-api", BILLING)]).unwrap());
    (regions, grant)
}

#[test]
fn each_service_of_a_chain_gets_its_own_name_of_the_user() {
    for keeping in [ORDERS, BILLING] {
        let regions = Regions::with(&home_file(keeping));
        let first = regions.first();
        let second = regions.eu.call("orders-api", &first, BILLING).unwrap();
        for (service, token) in [(ORDERS, &first), (BILLING, &second)] {
            let payload = regions.eu.payload(token);
            assert_eq!(payload["sub"] == "ada", service == keeping, "{service}");
            assert_eq!(payload.contains_key("provider_sub"), service == keeping, "{service}");
        }
    }
}

#[test]
fn a_caller_that_can_read_the_other_name_is_refused() {
    let compiled = RegionFiles::new(&home_file(BILLING), FEDERATION).compile();
    let objections = format!("{:?}", compiled.objections);
    for text in ["id at the provider in the token for the called", "can read the pseudonym that"] {
        assert!(objections.contains(text), "{objections}");
    }
}

#[test]
fn the_id_crosses_no_border() {
    let [kept, plain] = [Regions::with(&home_file(BILLING)), Regions::new()].map(|regions| {
        let grant = regions.grant(&regions.chain(&[("orders-api", BILLING)]).unwrap());
        UnverifiedJws::parse(&grant).unwrap().payload().clone()
    });
    assert_eq!((&kept["sub"], &kept["act"]), (&plain["sub"], &plain["act"]));
    assert!(!kept.contains_key("provider_sub"));
}

#[test]
fn a_visitor_is_refused_where_sub_is_the_providers_id() {
    let (regions, grant) = visit(STOCK, KEEP);
    assert_eq!(regions.redeem(&grant, |_| ()).unwrap_err().id.as_str(), "target_for_residents");

    let (regions, grant) = visit(PARCELS, KEEP);
    let stock = regions.remote_token(&grant);
    assert_eq!(regions.us.call("stock-api", &stock, PARCELS), Err("target_for_residents"));
}

#[test]
fn a_visitor_has_only_a_pseudonym_at_a_service_that_moves_on() {
    for moving in [STOCK, PARCELS] {
        let (regions, grant) = visit(moving, MOVE);
        let stock = regions.remote_token(&grant);
        let parcels = regions.us.call("stock-api", &stock, PARCELS).unwrap();
        for token in [stock, parcels] {
            assert!(!regions.us.payload(&token).contains_key("provider_sub"), "{moving}");
        }
    }
}
