//! What breaks a guarantee, what closes, and what counts as weakening.

use super::*;
use crate::{
    config::{CompiledConfig, RevisionLines, with_machine_settings},
    flows::{
        FlowPath,
        tests::{
            ASSERTIONS, FILE, INTROSPECTED, STAND_IN_ABROAD, compiled, compiled_in, edited, region,
            with_move, with_stand_in,
        },
    },
};

type Edits<'e> = &'e [(&'e str, &'e str)];

const BY_CLAIM: &str = r#"claims = ["/email", "/birthdate", "/address/street_address"]"#;
const BY_CLASS: &str = r#"classes = ["contact"]"#;
const EXCEPT: &str = r#"except = ["age-over"]"#;
const SENT: &str = r#"claims      = ["tier"]"#;
const SENDS_ADULT: (&str, &str) = (SENT, r#"claims = ["tier", "adult"]"#);
const LOGOUTS_IN_THE_EU: (&str, &str) =
    ("#provider", r#"forward_logouts = { eu-west = "https://eu-west.id.example/logout" }"#);
const GATEWAY_IN_THE_EU: (&str, &str) = (
    "#region",
    r#"gateway = { address = "https://eu.api.example", forwarded_by = { eu-west = "EU" } }"#,
);

fn text(edits: Edits<'_>) -> String {
    edited(&format!("{FILE}[[never]]\n{BY_CLAIM}\noutside = [\"EU\"]\n{EXCEPT}\n"), edits)
}

fn guarded(edits: Edits<'_>) -> CompiledConfig {
    compiled(&text(edits))
}

fn broken_paths(compiled: &CompiledConfig) -> Vec<FlowPath> {
    let mut paths: Vec<_> = compiled.breaches.iter().map(|breach| breach.flow.path).collect();
    paths.dedup();
    paths
}

#[test]
fn each_way_to_send_a_guaranteed_claim_abroad_is_a_breach() {
    use FlowPath::{
        BorderGrant, ForwardedLogout, Gateway, IdentityAssertion, Introspection, StandIn,
    };
    let condition = "[[condition]]\nid = \"c\"\npolicies = '@id(\"p\") @drop(\"read\") forbid(principal, action, \
                     resource) when { principal has email && principal.email.contains(\"a\") };'";
    let cases: [(Edits<'_>, FlowPath); 15] = [
        (&[(SENT, r#"claims = ["email"]"#)], BorderGrant),
        (&[("/plan", "/email")], BorderGrant),
        (&[(r#"from   = "/plan""#, r#"first_of = ["/plan", "/email"]"#)], BorderGrant),
        (&[("/plan", "/email"), (r#""rename""#, r#""pseudonymise""#)], BorderGrant),
        (&[("/plan", "/address"), ("#tier", "keys = true")], BorderGrant),
        (&[("/plan", "/email/value")], BorderGrant),
        (&[("#tier", r#"when = { at = "/email", equals = "a" }"#)], BorderGrant),
        (&[("#provider", r#"profile = { scope = ["/email"] }"#)], BorderGrant),
        (&[("#tables", condition)], BorderGrant),
        (&[SENDS_ADULT, (r#""age-over", years = 18"#, r#""year""#)], BorderGrant),
        (&[("#tables", ASSERTIONS)], IdentityAssertion),
        (
            &[("#resource", INTROSPECTED), ("#provider", r#"profile = { client = ["/email"] }"#)],
            Introspection,
        ),
        (&[("#region", STAND_IN_ABROAD)], StandIn),
        (&[LOGOUTS_IN_THE_EU, ("{ eu-west", "{ us-east")], ForwardedLogout),
        (&[GATEWAY_IN_THE_EU, (r#"eu-west = "EU""#, r#"us-east = "US""#)], Gateway),
    ];
    let before = guarded(&[]);
    for (edits, path) in cases {
        let after = guarded(edits);
        assert_eq!(broken_paths(&after), [path], "{edits:?}");
        assert!(!new_breaches(&before, &after).is_empty() && !after.breach_errors.is_empty());
        assert!(after.open_flows().all(|flow| flow.path != path), "{edits:?}");
    }
}

#[test]
fn what_stays_inside_or_is_excepted_is_no_breach() {
    let cases: [Edits<'_>; 8] = [
        &[],
        &[SENDS_ADULT],
        &[("/plan", "/email_verified")],
        &[("/plan", "/address/country")],
        &[("/plan", "/email"), (r#""us-east""#, r#""eu-west""#)],
        &[("#region", r#"stand_ins = { eu-west = "EU" }"#), LOGOUTS_IN_THE_EU],
        &[("#resource", INTROSPECTED)],
        &[("#tables", ASSERTIONS), ("#server", r#"jurisdiction = "US""#)],
    ];
    for edits in cases {
        assert_eq!(guarded(edits).breaches, [], "{edits:?}");
    }
}

#[test]
fn a_breach_names_the_path_and_both_lines() {
    let file = text(&[("/plan", "/email")]);
    let line = |header| file.lines().position(|line| line == header).unwrap() + 1;
    let compiled = compiled(&file);
    let [error] = compiled.breach_errors.as_slice() else { panic!("{:?}", compiled.breach_errors) };
    assert_eq!(error.line, line("[[border]]"));
    assert_eq!(
        error.message,
        format!(
            "sending `/email` (keep) as `tier` to us-east (US), by the path `border grant` (line {}), \
             breaks the guarantee that `/address/street_address`, `/birthdate` and `/email` never leave \
             EU, except as `age-over` (line {})",
            line("[[border]]"),
            line("[[never]]")
        )
    );
}

#[test]
fn a_class_covers_its_claims_whatever_another_rule_calls_them() {
    let dropped = "[[claim]]\nfrom = \"/pager\"\nclass = \"contact\"\naction = \"drop\"";
    let cases: [Edits<'_>; 3] = [
        &[("/plan", "/phone_number")],
        &[("/plan", "/pager"), ("#tables", dropped)],
        &[(r#""technical""#, r#""contact""#)],
    ];
    for edits in cases {
        let compiled = guarded(&[&[(BY_CLAIM, BY_CLASS)], edits].concat());
        assert_eq!(broken_paths(&compiled), [FlowPath::BorderGrant], "{edits:?}");
    }
    assert_eq!(guarded(&[(BY_CLAIM, BY_CLASS), ("/plan", "/pager")]).breaches, []);
}

#[test]
fn without_the_document_a_region_has_an_unknown_jurisdiction() {
    let compiled = compiled_in(None, &text(&[]));
    assert_eq!(broken_paths(&compiled), [FlowPath::BorderGrant]);
    assert!(compiled.breaches[0].remedy().contains("--federation"));
}

#[test]
fn another_regions_change_closes_the_paths_to_it() {
    let file = text(&[
        ("/plan", "/email"),
        (r#""us-east""#, r#""eu-west""#),
        LOGOUTS_IN_THE_EU,
        ("#resource", &INTROSPECTED.replace("us-east", "eu-west")),
        ("logout_audience", "profile = { client = [\"/email\"] }\nlogout_audience"),
        GATEWAY_IN_THE_EU,
    ]);
    let open_paths = |compiled: &CompiledConfig| {
        let CompiledConfig { policy, description, .. } = compiled;
        let forwarders = &description.roles.gateway.as_ref().unwrap().forwarded_by;
        [
            !policy.borders["eu-west"].clients.is_empty(),
            policy.providers.values().any(|provider| !provider.forward_logouts.is_empty()),
            policy.resources.values().any(|resource| !resource.introspect_in.is_empty()),
            forwarders.contains_key(&region("eu-west")),
        ]
    };
    assert_eq!(open_paths(&compiled(&file)), [true; 4]);
    let stood_in = compiled_in(Some(&with_stand_in("eu-west", "us-east")), &file);
    assert_eq!(open_paths(&stood_in), [false; 4]);
    assert_eq!(broken_paths(&stood_in), [FlowPath::ReceiverStandIn]);
    assert_eq!(stood_in.describe_closed_exits().count(), 4);
    let moved = compiled_in(Some(&with_move("eu-west", "US")), &file);
    assert_eq!(open_paths(&moved), [false; 4]);

    // The closed paths delay no other change.
    let later = compiled_in(Some(&with_move("eu-west", "US")), &format!("\n{file}"));
    assert!(new_breaches(&moved, &later).is_empty() && weakenings(&moved, &later).is_empty());

    // The region is a destination in another jurisdiction when its border opens again.
    let harmless = edited(
        &file,
        &[("from   = \"/email\"\nclass  = \"technical", "from = \"/plan\"\nclass = \"technical")],
    );
    let reopened = compiled_in(Some(&with_move("eu-west", "US")), &harmless);
    assert_eq!(weakenings(&moved, &reopened), ["eu-west (US) is a new or changed destination"]);
}

#[test]
fn a_closed_stand_in_is_in_no_role_and_no_balancer() {
    let document = with_stand_in("eu-central", "us-east");
    let file = edited(FILE, &[("#region", STAND_IN_ABROAD)]);
    assert_eq!(compiled_in(Some(&document), &file).policy.stand_in_addresses.len(), 1);
    let CompiledConfig { policy, description, .. } =
        compiled_in(Some(&document), &text(&[("#region", STAND_IN_ABROAD)]));
    assert!(policy.stand_ins.is_empty() && policy.stand_in_addresses.is_empty());
    assert!(description.roles.stand_ins.is_empty());
}

#[test]
fn each_weakening_has_a_sentence() {
    let classified =
        ("#tables", "[[claim]]\nfrom = \"/pager\"\nclass = \"contact\"\naction = \"drop\"");
    let in_the_eu = [("#tables", ASSERTIONS), ("#server", r#"jurisdiction = "EU""#)];
    let cases: [(Edits<'_>, Edits<'_>, &str); 13] = [
        (&[], &[(r#""/email", "/birthdate""#, r#""/birthdate""#)], "ends or says less"),
        (&[], &[(r#"["/email","#, r#"["/email/value","#)], "ends or says less"),
        (&[], &[(r#"["EU"]"#, r#"["EU", "US"]"#)], "never leave EU and US"),
        (&[], &[(EXCEPT, r#"except = ["age-over", "map"]"#)], "except as `age-over` or `map`"),
        (&[(BY_CLAIM, BY_CLASS)], &[(BY_CLASS, BY_CLAIM)], "ends or says less"),
        (
            &[(BY_CLAIM, BY_CLASS), classified],
            &[("/pager", "/other")],
            "no rule gives `/pager` its class",
        ),
        (&[], &[SENDS_ADULT], "`/birthdate` (coarsen to age-over 18) as `adult`"),
        (&[SENDS_ADULT], &[("years = 18", "years = 21")], "age-over 21"),
        (&[], &in_the_eu, "https://chat.example (EU) is a new or changed destination"),
        (
            &in_the_eu,
            &[("jurisdiction = \"EU\"\nclients", "jurisdiction = \"CH\"\nclients")],
            "(CH) is a new",
        ),
        (&[], &[(r#""us-east""#, r#""ap-southeast""#)], "ap-southeast (SG) is a new"),
        (
            &[LOGOUTS_IN_THE_EU],
            &[("eu-west.id.example", "elsewhere.example")],
            "at https://elsewhere.example",
        ),
        (
            &[GATEWAY_IN_THE_EU],
            &[("eu.api.example", "elsewhere.example")],
            "at https://elsewhere.example",
        ),
    ];
    for (before, edits, words) in cases {
        let after = guarded(&[before, edits].concat());
        assert_eq!(after.breaches, [], "{edits:?}");
        let found = weakenings(&guarded(before), &after);
        assert!(found.len() == 1 && found[0].contains(words), "{edits:?}: {found:?}");
    }
}

#[test]
fn a_consent_to_less_is_not_one_to_more() {
    let before = guarded(&[]);
    let wider = weakenings(&before, &guarded(&[(r#"["EU"]"#, r#"["EU", "CH"]"#)]));
    let removed = weakenings(&before, &compiled(FILE));
    let sent = weakenings(&before, &compiled(&edited(FILE, &[("/plan", "/email")])));
    assert!(removed[0].ends_with("none remains"), "{removed:?}");
    assert!(wider != removed && removed != sent);
}

#[test]
fn a_stricter_or_reworded_guarantee_is_no_weakening() {
    let split = format!(
        "claims = [\"/email\"]\noutside = [\"EU\"]\n[[never]]\n{}",
        r#"claims = ["/birthdate", "/address"]"#
    );
    let cases: [Edits<'_>; 5] = [
        &[(EXCEPT, "")],
        &[(BY_CLAIM, &split)],
        &[(BY_CLAIM, r#"classes = ["contact", "identity"]"#)],
        &[("years = 18", "years = 21")],
        &[("/plan", "/level")],
    ];
    for edits in cases {
        assert_eq!(weakenings(&guarded(&[]), &guarded(edits)), [""; 0], "{edits:?}");
    }
    let first = guarded(&[LOGOUTS_IN_THE_EU]);
    assert_eq!(weakenings(&compiled(FILE), &first), [""; 0]);
}

#[test]
fn a_stand_in_with_a_false_jurisdiction_is_a_breach() {
    let compiled = guarded(&[("#region", r#"stand_ins = { us-east = "EU" }"#)]);
    assert_eq!(broken_paths(&compiled), [FlowPath::StandIn]);
}

#[test]
fn a_server_that_counts_as_the_providers_is_a_destination() {
    let introspection = (
        "#provider",
        r#"introspection = { endpoint = "https://other.example/i", client_id = "a", secret_file = "s" }"#,
    );
    let found = weakenings(&guarded(&[]), &guarded(&[introspection]));
    assert_eq!(
        found,
        [
            "the introspection endpoint https://other.example/i, which gets the whole global token, is a new or \
          changed destination"
        ]
    );
    let proxy = ("#tables", "[proxy]\nurl = \"http://proxy.example:3128\"");
    let found = weakenings(&guarded(&[introspection]), &guarded(&[introspection, proxy]));
    assert!(found.len() == 1 && found[0].contains("proxy.example"), "{found:?}");
    assert_eq!(weakenings(&guarded(&[]), &guarded(&[proxy])), [""; 0]);
}

#[test]
fn a_consent_to_an_outside_server_does_not_open_it_for_guaranteed_claims() {
    let server = |key| guarded(&[("#tables", ASSERTIONS), ("#server", key)]);
    let harmless = server("jurisdiction = \"EU\"\nclaims = [\"tier\"]");
    let personal = server("jurisdiction = \"EU\"\nclaims = [\"email\"]");
    assert_ne!(weakenings(&guarded(&[]), &harmless), weakenings(&guarded(&[]), &personal));
    let found = weakenings(&harmless, &personal);
    assert!(found.len() == 1 && found[0].contains("declares, newly gets `/email`"), "{found:?}");
}

#[test]
fn a_breach_has_the_lines_of_the_revision_on_a_machine_with_other_settings() {
    let revision = text(&[("/plan", "/email")]);
    let machine =
        edited(FILE, &[("plain_http = true", "plain_http = true\n\npublic = \"127.0.0.1:1\"")]);
    let merged = with_machine_settings(&revision, &machine).unwrap();
    let mut on_machine = compiled(&merged);
    assert_ne!(on_machine.breaches, compiled(&revision).breaches);
    on_machine.renumber("region.toml", &RevisionLines::new(&revision, &merged));
    assert_eq!(on_machine.breaches, compiled(&revision).breaches);
}
