//! Tests that users from other home regions are refused, and learn the issuer of their home region.

use exequatur_core::refusal::Hint;
use serde_json::{Value, json};

use super::world::{FEDERATION, NOW, PARTNER, REGION, US_ISSUER, World, ada, batch, with};

#[test]
fn foreign_user_is_redirected_to_the_home_issuer() {
    let refusal = World::new().ask(&with(&ada(), &json!({"home_region": "us"}))).decide();
    let refusal = refusal.unwrap_err();
    assert_eq!(refusal.id.as_str(), "home_region_elsewhere");
    assert_eq!(refusal.hint, Some(Hint::HomeIssuer(US_ISSUER.to_owned())));
}

#[test]
fn region_file_sets_the_home_of_services() {
    let here = World::new();
    assert_eq!(here.ask(&batch()).refusal(), "");
    let partner = with(
        &batch(),
        &json!({
            "iss": PARTNER, "sub": "batch", "typ": null, "azp": null,
            "aud": ["https://exequatur.example", "gateway"],
        }),
    );
    let refusal = here.ask(&partner).decide().unwrap_err();
    assert_eq!(refusal.hint, Some(Hint::HomeIssuer(US_ISSUER.to_owned())));
    let region = REGION.replacen("services = \"here\"", "services = \"refuse\"", 1);
    let refusing = World::from_files(&region, FEDERATION);
    assert_eq!(refusing.ask(&batch()).refusal(), "service_not_allowed");
    assert_eq!(refusing.ask(&ada()).refusal(), "");
}

#[test]
fn a_service_that_has_the_home_claim_follows_it() {
    let of = |home: Value| with(&batch(), &json!({ "home_region": home }));
    let fixed = |region: &str| {
        let text = REGION.replacen("services = \"here\"", &format!("services = \"{region}\""), 1);
        World::from_files(&text, FEDERATION)
    };
    for world in [World::new(), fixed("eu-central"), fixed("us-east")] {
        assert_eq!(world.ask(&of(json!("eu"))).refusal(), "");
        let refusal = world.ask(&of(json!({"us": {}}))).decide().unwrap_err();
        assert_eq!(refusal.hint, Some(Hint::HomeIssuer(US_ISSUER.to_owned())));
        for unknown in [json!("moon"), json!(["eu", "us"]), json!(7)] {
            assert_eq!(world.ask(&of(unknown)).refusal(), "home_region_unknown");
        }
    }
    assert_eq!(fixed("refuse").ask(&of(json!("eu"))).refusal(), "service_not_allowed");
    assert_eq!(World::new().ask(&ada()).actor(&of(json!("us"))).refusal(), "home_region_elsewhere");
    let abroad = with(&batch(), &json!({"site": {"country": "US"}}));
    assert_eq!(by_country(true).ask(&abroad).refusal(), "home_region_elsewhere");
}

#[test]
fn services_and_people_have_separate_namespaces() {
    let world = World::new();
    let token = world.ask(&batch()).payload();
    assert_eq!(token["sub"], "client:global:batch");
    // A person who chose a name that looks like a service's is still a person.
    let person = world.ask(&with(&ada(), &json!({"sub": "client:global:batch"}))).payload();
    assert_eq!(person["sub"].as_str().unwrap().len(), 43);
    let named = with(
        &ada(),
        &json!({"preferred_username": "service-account-batch", "auth_time": NOW - 100}),
    );
    assert_eq!(world.ask(&named).payload()["sub"], world.ask(&ada()).payload()["sub"]);
}

#[test]
fn only_a_missing_claim_falls_to_the_region_that_takes_such_users() {
    let world = World::edited("values = [\"eu\"]", "values = [\"eu\"], missing = \"here\"");
    let refusal =
        |world: &World, value| world.ask(&with(&ada(), &json!({ "home_region": value }))).refusal();
    assert_eq!(refusal(&World::new(), json!(null)), "home_region_unknown");
    assert_eq!(refusal(&world, json!(null)), "");
    assert_eq!(refusal(&world, json!("us")), "home_region_elsewhere");
    for unknown in [json!("moon"), json!(""), json!([]), json!(7)] {
        assert_eq!(refusal(&world, unknown), "home_region_unknown");
    }
}

/// Keycloak names organizations in an array, or as the keys of an object if it adds their attributes.
#[test]
fn several_values_name_the_home_region_if_they_agree() {
    let world = World::new();
    for (value, refusal, cause) in [
        (json!(["eu"]), "", ""),
        (json!(["eu", "eu"]), "", ""),
        (json!({"eu": {"id": "1"}}), "", ""),
        (json!(["us"]), "home_region_elsewhere", ""),
        (json!(["eu", "us"]), "home_region_unknown", "different regions"),
        (json!({"eu": {}, "us": {}}), "home_region_unknown", "different regions"),
        (json!(["eu", "moon"]), "home_region_unknown", "no region has"),
        (json!(["eu", 7]), "home_region_unknown", "an array with other values"),
        (json!({"eu": false}), "home_region_unknown", "an object with other values"),
        (json!(true), "home_region_unknown", "a Boolean"),
    ] {
        let ask = world.ask(&with(&ada(), &json!({ "home_region": value })));
        assert_eq!(ask.refusal(), refusal, "{value}");
        let said = format!("{:?}", ask.decide().err());
        assert!(said.contains(cause), "{value}: {said}");
    }
}

#[test]
fn a_claim_that_cannot_be_read_is_not_missing() {
    let edited = |text: &str| text.replace("\"/home_region\"", "\"/home_region/0\"");
    let region =
        edited(REGION).replacen("values = [\"eu\"]", "values = [\"eu\"], missing = \"here\"", 1);
    let world = World::from_files(&region, &edited(FEDERATION));
    for (change, refusal) in [
        (json!({"home_region": null}), ""),
        (json!({"home_region": ["us"]}), "home_region_unknown"),
        (json!({"home_region": null, "_claim_names": {"home_region": "a"}}), "home_region_unknown"),
    ] {
        assert_eq!(world.ask(&with(&ada(), &change)).refusal(), refusal, "{change}");
    }
}

/// Returns `eu-central` of a federation in which the country counts for users without `home_region`.
pub(super) fn by_country(takes_the_rest: bool) -> World {
    let mut document: Value = serde_json::from_str(FEDERATION).unwrap();
    for (region, country) in [("eu-central", "DE"), ("us-east", "US")] {
        let users = document["regions"][region]["profile"]["users"].as_object_mut().unwrap();
        let claim = &mut users.values_mut().next().unwrap()["claim"];
        claim["otherwise"] = json!([{ "from": "/site/country", "values": [country] }]);
        claim["missing"] = json!(takes_the_rest && region == "eu-central");
    }
    let missing = if takes_the_rest { "here" } else { "refuse" };
    let keys = format!(
        "values = ['eu'], otherwise = [{{ from = '/site/country', values = ['DE'] }}], \
         missing = '{missing}'"
    );
    World::from_files(&REGION.replacen("values = [\"eu\"]", &keys, 1), &document.to_string())
}

#[test]
fn a_later_claim_counts_only_if_the_earlier_one_is_absent() {
    let [elsewhere, unknown] = ["home_region_elsewhere", "home_region_unknown"];
    let site = |country| json!({ "country": country });
    for world in [by_country(true), by_country(true).at_stand_in()] {
        for (change, refusal) in [
            (json!({"home_region": "eu", "site": site("US")}), ""),
            (json!({"home_region": "eu", "site": 7}), ""),
            (json!({"home_region": "us", "site": site("DE")}), elsewhere),
            (json!({"home_region": null, "site": site("DE")}), ""),
            (json!({"home_region": null, "site": site("US")}), elsewhere),
            (json!({"home_region": null}), ""),
            (json!({"home_region": "moon", "site": site("DE")}), unknown),
            (json!({"home_region": "DE", "site": site("DE")}), unknown),
            (json!({"home_region": "", "site": site("DE")}), unknown),
            (json!({"home_region": [], "site": site("DE")}), unknown),
            (json!({"home_region": null, "site": site("eu")}), unknown),
            (json!({"home_region": null, "site": ["US"]}), unknown),
            (json!({"home_region": null, "_claim_names": {"site": "a"}}), unknown),
            (
                json!({"home_region": null, "site": site("DE"), "_claim_names": {"home_region": "a"}}),
                unknown,
            ),
        ] {
            assert_eq!(world.ask(&with(&ada(), &change)).refusal(), refusal, "{change}");
        }
    }
}

#[test]
fn a_user_without_any_of_the_claims_is_refused_with_all_their_names() {
    let refusal = by_country(false).ask(&with(&ada(), &json!({"home_region": null}))).decide();
    let said = format!("{:?}", refusal.unwrap_err());
    assert!(said.contains("`/home_region` and `/site/country` are missing"), "{said}");
}

#[test]
fn a_user_who_gets_the_first_claim_of_the_same_region_keeps_the_pseudonym() {
    let world = by_country(false);
    let before = with(&ada(), &json!({"home_region": null, "site": {"country": "DE"}}));
    assert_eq!(world.ask(&before).payload()["sub"], world.ask(&ada()).payload()["sub"]);
}
