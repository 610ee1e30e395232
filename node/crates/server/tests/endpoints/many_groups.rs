//! Users with many groups: every limit between the provider's token and the service.

use exequatur_exchange::capacity::list_capacities;
use exequatur_testkit::{
    Lab,
    http::{Answer, HttpRequest, basic},
    lab::VERIFY,
    region::{RegionFiles, SECRET, Variation},
};
use serde_json::{Value, json};

const TABLES: &str = r#"
[[claim]]
provider  = "global"
from      = "/teams"
class     = "entitlement"
action    = "keep"
items_max = 256

[[resource]]
id            = "urn:example:usual"
claims        = ["teams"]
introspect_as = ["edge"]

[[resource]]
id              = "urn:example:large"
claims          = ["teams"]
algorithm       = "RS256"
token_bytes_max = 14336
introspect_as   = ["edge"]

[[resource]]
id            = "urn:example:opaque"
token         = "opaque"
claims        = ["teams"]
introspect_as = ["edge"]

[[resource]]
id            = "urn:example:wrapped"
token         = "wrapped"
claims        = ["teams"]
introspect_as = ["edge"]

[[client]]
id           = "edge"
auth         = { secret_sha256 = ["SECRET_HASH"] }
grants       = ["token-exchange"]
resources    = ["urn:example:usual", "urn:example:large", "urn:example:opaque", "urn:example:wrapped"]
provider_ids = ["gateway-at-provider"]
"#;

fn start() -> Lab {
    let mut lab = Lab::prepare(Variation { tables: TABLES.to_owned(), ..Variation::default() });
    lab.initialise();
    lab.run();
    lab
}

fn guids(count: usize) -> Value {
    (0..count).map(|n| format!("7a1f0000-0000-4000-8000-{n:012}")).collect()
}

fn global_token(lab: &Lab, groups: usize) -> String {
    lab.person().with(&json!({ "teams": guids(groups) })).sign(&lab.keys.es)
}

fn exchange(lab: &Lab, resource: &str, groups: usize) -> Answer {
    let request = lab.exchange(&global_token(lab, groups)).basic("edge", SECRET);
    lab.send(&request.remove("audience").set("resource", resource))
}

#[test]
fn two_hundred_guids_reach_the_service_in_every_form_of_token() {
    let lab = start();
    let introspected =
        |token: &str| lab.send(&lab.introspect(token).basic("edge", SECRET)).json["teams"].clone();
    for resource in ["urn:example:large", "urn:example:opaque", "urn:example:wrapped"] {
        let issued = exchange(&lab, resource, 200);
        assert_eq!(issued.status, 200, "{resource}: {issued:?}");
        assert_eq!(introspected(issued.member("access_token")), guids(200), "{resource}");

        let exchanged =
            HttpRequest::new("GET", &format!("{VERIFY}?resource={resource}&exchange=true"))
                .header("Exequatur-Authorization", &basic("edge", SECRET))
                .header("Authorization", &format!("Bearer {}", global_token(&lab, 200)))
                .send(lab.public());
        assert_eq!(exchanged.status, 200, "{resource}: {exchanged:?}");
        let token = exchanged.header("authorization").strip_prefix("Bearer ").unwrap();
        assert_eq!(introspected(token), guids(200), "{resource}");
    }
}

#[test]
fn a_node_issues_as_many_groups_as_the_check_states() {
    let lab = start();
    let compiled = RegionFiles::lab(&lab).append(TABLES).compile();
    let capacities = list_capacities(&compiled.policy, compiled.settings.keys.algorithm);
    for resource in ["urn:example:usual", "urn:example:large"] {
        let fit = capacities.iter().find(|found| found.resource.id == resource).unwrap().values;
        assert_eq!(exchange(&lab, resource, fit).status, 200, "{resource}: {fit}");
        // The figure is for the longest status index, so a token with a shorter one may have room for
        // one more.
        let refused = exchange(&lab, resource, fit + 2);
        assert_eq!(refused.error_id(), "subject_token_claims", "{resource}: {fit}");
    }
}
