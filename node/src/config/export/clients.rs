//! `exequatur config export`: writes the file with which client libraries find home regions.

use std::collections::BTreeMap;

use exequatur_core::region::RegionId;
use exequatur_policy::{
    config::CompiledConfig,
    trust::{HomeClaim, Marker, Provider, ServicesHome, UserHome},
};
use serde_json::{Value, json};

use crate::{CliError, Output, in_force::RulesArguments, operator::warn};

pub(super) fn write(arguments: &RulesArguments, output: &mut Output<'_>) -> Result<(), CliError> {
    let rules = arguments.load()?;
    if !rules.has_document {
        warn(
            "the result has only this region. If there are others, add --address, or --federation \
             with the output of `exequatur config show --federation`",
        );
    }
    // The file is JSON in either format.
    let file = federation(&rules.configured.compiled);
    output.text(|out| writeln!(out, "{file:#}"))
}

/// Returns the content of the file for client libraries.
fn federation(compiled: &CompiledConfig) -> Value {
    let issuers = &compiled.policy.region_issuers;
    let providers = &compiled.policy.providers;
    let regions =
        issuers.iter().map(|(region, issuer)| (region.as_str(), json!({ "issuer": issuer })));
    let regions: BTreeMap<&str, Value> = regions.collect();
    let homes = providers.iter().map(|(issuer, provider)| (issuer.as_str(), home_region(provider)));
    let homes: BTreeMap<&str, Value> = homes.collect();
    json!({ "regions": regions, "home_regions": homes })
}

fn home_region(provider: &Provider) -> Value {
    let mut rule = match &provider.home.people {
        UserHome::Fixed(region) => json!({ "fixed": region.as_str() }),
        UserHome::Nowhere => json!({ "from": "/sub", "map": {} }),
        UserHome::Claim { claims, missing } => by_claims(claims, missing.as_ref()),
    };
    // Under the other settings, all regions give a service without the home claim the same answer.
    if let ServicesHome::Region(region) = &provider.home.services
        && let Some(members) = rule.as_object_mut()
    {
        let any =
            |marks: &[Marker]| json!({ "any": marks.iter().map(requirement).collect::<Value>() });
        // A token with a mark of a person must not leave that person's home region.
        let mut all =
            vec![any(&provider.profile.service), json!({ "not": any(&provider.profile.person) })];
        // A service with the home claim follows it, as a person does.
        let claims = provider.home.people.claims().iter();
        all.extend(claims.map(|claim| requirement(&Marker::Absent(claim.from.clone()))));
        let services = json!({ "fixed": region.as_str(), "when": { "all": all } });
        members.insert("services".to_owned(), services);
    }
    rule
}

/// Returns the rule of the first claim, which contains that of the next one in `otherwise`.
///
/// Only the last rule has `missing`. So a library that does not know `otherwise` sends no token without
/// the first claim, where it would else send it to the wrong region.
fn by_claims(claims: &[HomeClaim], missing: Option<&RegionId>) -> Value {
    let Some((HomeClaim { from, map }, later)) = claims.split_first() else { return Value::Null };
    let if_absent = if later.is_empty() {
        missing.map(|region| ("missing", json!(region)))
    } else {
        Some(("otherwise", by_claims(later, missing)))
    };
    [("from", json!(from.as_str())), ("map", json!(map))].into_iter().chain(if_absent).collect()
}

/// Returns a marker in the form that client libraries evaluate.
fn requirement(marker: &Marker) -> Value {
    match marker {
        Marker::All(all) => json!({ "all": all.iter().map(requirement).collect::<Vec<_>>() }),
        Marker::Any(any) => json!({ "any": any.iter().map(requirement).collect::<Vec<_>>() }),
        Marker::Not(other) => json!({ "not": requirement(other) }),
        Marker::Present(at) => json!({ "at": at.as_str() }),
        Marker::Absent(at) => json!({ "not": { "at": at.as_str() } }),
        Marker::Equals(at, text) => json!({ "at": at.as_str(), "one_of": [text] }),
        Marker::OneOf(at, texts) => json!({ "at": at.as_str(), "one_of": texts }),
        // No mark of a service has this form. A library refuses a rule that it does not know.
        Marker::Contains(at, part) => json!({ "at": at.as_str(), "contains": part }),
        Marker::EndsWith(at, end) => json!({ "at": at.as_str(), "ends_with": end }),
        Marker::StartsWith(at, start) => json!({ "at": at.as_str(), "starts_with": start }),
        Marker::StartsOtherwise(at, start) => {
            let starts = |start: &str| json!({ "at": at.as_str(), "starts_with": start });
            json!({ "all": [starts(""), { "not": starts(start) }] })
        }
        Marker::Same(at, other) => json!({ "at": at.as_str(), "same_as": other.as_str() }),
        Marker::SameWithBeginning(at, other, start) => {
            json!({ "at": at.as_str(), "same_as": other.as_str(), "beginning": start })
        }
        Marker::SameWithEnding(at, other, end) => {
            json!({ "at": at.as_str(), "same_as": other.as_str(), "ending": end })
        }
    }
}
#[cfg(test)]
mod tests {
    use exequatur_testkit::region::RegionFiles;

    use super::*;

    const GLOBAL: &str = "https://login.example.com/realms/global";

    #[test]
    fn client_file_lists_only_regions_and_homes() {
        let mut files = RegionFiles::example("us-east");
        let mut document: Value = serde_json::from_str(&files.federation).unwrap();
        document["regions"]["eu-central"]["roles"]["stand_ins"] = json!(["us-east"]);
        document["regions"]["eu-central"]["profile"]["users"][GLOBAL]["claim"]["missing"] =
            json!(true);
        files.federation = document.to_string();
        let compiled = files.compile();
        let region = |name: &str| json!({ "issuer": format!("https://{name}.id.example") });
        let staff = "https://login.microsoftonline.com/3f2b1c0d-9a8e-4d7c-b6f5-0e1d2c3b4a59/v2.0";
        let map = json!({ "apac": "ap-southeast", "eu": "eu-central", "eu-west": "eu-west", "us": "us-east" });
        let expected = json!({
            "regions": {
                "ap-southeast": region("ap-southeast"),
                "eu-central": region("eu-central"),
                "eu-west": region("eu-west"),
                "us-east": region("us-east"),
            },
            "home_regions": {
                GLOBAL: { "from": "/home_region", "map": map, "missing": "eu-central" },
                staff: { "fixed": "us-east" },
            },
        });
        assert_eq!(federation(&compiled), expected);
    }

    #[test]
    fn the_region_of_services_is_only_for_those_without_the_home_claim() {
        let compiled = RegionFiles::example("us-east").compile();
        let mut provider = compiled.policy.providers[GLOBAL].clone();
        provider.home.services = ServicesHome::Region(RegionId::new("us-east").unwrap());
        let rule = home_region(&provider);
        assert_eq!(rule["services"]["when"]["all"][2], json!({ "not": { "at": "/home_region" } }));
    }

    #[test]
    fn only_the_last_claim_names_the_region_for_users_without_claims() {
        let mut files = RegionFiles::example("us-east");
        let mut document: Value = serde_json::from_str(&files.federation).unwrap();
        let users = &mut document["regions"]["eu-central"]["profile"]["users"][GLOBAL]["claim"];
        users["missing"] = json!(true);
        users["otherwise"] = json!([{ "from": "/country", "values": ["DE"] }]);
        files.federation = document.to_string();
        let rule = &federation(&files.compile())["home_regions"][GLOBAL];
        assert_eq!((&rule["from"], rule.get("missing")), (&json!("/home_region"), None));
        assert_eq!(
            rule["otherwise"],
            json!({ "from": "/country", "map": { "DE": "eu-central" }, "missing": "eu-central" })
        );
    }

    #[test]
    fn the_file_for_clients_has_the_home_region_of_services() {
        let audience = "[\"api://exequatur-us\"]";
        let files = RegionFiles::example("us-east")
            .replace(audience, &format!("{audience}\nhome_region.services = 'eu-central'"));
        let compiled = files.compile();
        let staff = "https://login.microsoftonline.com/3f2b1c0d-9a8e-4d7c-b6f5-0e1d2c3b4a59/v2.0";
        let services = &federation(&compiled)["home_regions"][staff]["services"];
        assert_eq!(services["fixed"], "eu-central");
        let marks = &services["when"]["all"];
        assert_eq!(marks[0]["any"][0], json!({ "at": "/idtyp", "one_of": ["app"] }));
        assert_eq!(marks[1]["not"]["any"][0], json!({ "at": "/idtyp", "one_of": ["user"] }));
    }
}
