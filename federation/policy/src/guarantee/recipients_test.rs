//! Services, the addresses of routes, and clients under a guarantee.

use super::weakenings;
use crate::{
    change::Difference,
    config::{CompiledConfig, SourceFile, compile, tests::federation},
    federation::RegionGateway,
    flows::tests::{ASSERTIONS, FILE, compiled, compiled_in, edited, region},
};

type Edits<'e> = &'e [(&'e str, &'e str)];

const NEVER: &str =
    "[[never]]\nclaims = ['/email', '/birthdate']\noutside = ['EU']\nexcept = ['age-over']\n";
const ORDERS: &str = "https://api.example/orders";
const RELEASED: &str = r#"claims        = ["email"]"#;
const READERS: &str = r#"introspect_as = ["gateway"]"#;
const WITHHELD: (&str, &str) = (RELEASED, "claims = []");
const EMAIL_TO_EU_WEST: [(&str, &str); 2] =
    [(r#""us-east""#, "'eu-west'"), (r#"claims      = ["tier"]"#, "claims = ['email']")];

fn guarded(edits: Edits<'_>) -> CompiledConfig {
    compiled(&edited(&format!("{FILE}{NEVER}"), edits))
}

fn weakened(before: Edits<'_>, after: Edits<'_>) -> Vec<String> {
    weakenings(&guarded(before), &guarded(after))
}

fn route(service: &str) -> String {
    format!(
        "[[client.route]]\nhost = 'api.example'\nresource = '{ORDERS}'\nservice = '{service}'\n"
    )
}

fn border_route(service: &str, to: &str) -> String {
    route(service)
        + &format!("border = {{ to = '{to}', purpose = 'support', secret_file = 's' }}\n")
}

fn client(keys: &str) -> String {
    format!("[[client]]\nid = 'other'\nauth.private_key_jwt = 'other.jwks'\n{keys}\n")
}

#[track_caller]
fn assert_names(found: &[String], recipients: &[&str]) {
    assert_eq!(found.len(), recipients.len(), "{found:#?}");
    for recipient in recipients {
        let names =
            |sentence: &String| sentence.contains(recipient) && sentence.contains("`/email`");
        assert!(found.iter().any(names), "{recipient}: {found:#?}");
    }
}

#[test]
fn a_guaranteed_claim_reaches_a_service_and_its_route_only_with_consent() {
    let routed = [("#tables", &*route("https://elsewhere.example"))];
    assert_names(
        &weakened(&[WITHHELD], &routed),
        &["the service `https://api.example/orders`", "https://elsewhere.example", "`gateway`"],
    );
    let difference = Difference::between(Some(&guarded(&[WITHHELD])), &guarded(&routed));
    assert_eq!(difference.leaves.len(), 3, "{:#?}", difference.leaves);
}

#[test]
fn a_new_address_of_a_route_needs_consent() {
    let [first, second] = ["https://a.example", "https://b.example"].map(route);
    assert_names(&weakened(&[], &[("#tables", &first)]), &["https://a.example"]);
    assert_names(&weakened(&[("#tables", &first)], &[("#tables", &second)]), &["b.example"]);

    let abroad = border_route("https://b.example", "eu-west");
    let after = [&EMAIL_TO_EU_WEST[..], &[("#tables", &abroad)]].concat();
    assert_names(&weakened(&EMAIL_TO_EU_WEST, &after), &["https://b.example"]);
}

#[test]
fn a_route_that_moves_to_a_resource_with_the_claim_needs_consent() {
    let plain = "[[resource]]\nid = 'plain'\nintrospect_as = ['gateway']\n";
    let [before, after] = ["plain", ORDERS]
        .map(|resource| route("https://a.example").replace(ORDERS, resource) + plain);
    assert_names(&weakened(&[("#tables", &before)], &[("#tables", &after)]), &["a.example"]);
}

#[test]
fn a_client_that_can_newly_read_the_claim_needs_consent() {
    let idle = client("grants = ['token-exchange']");
    let holder = client(&format!("grants = ['token-exchange']\nresources = ['{ORDERS}']"));
    let caller = format!(
        "{idle}[[resource]]\nid = 'caller'\nscopes = ['go']\nexchange_as = ['other']\n\
         calls = [{{ to = '{ORDERS}', scopes = {{ go = ['read'] }} }}]\n"
    );
    let cases: [Edits<'_>; 3] = [
        &[("#tables", &holder)],
        &[("#tables", &idle), (READERS, "introspect_as = ['gateway', 'other']")],
        &[("#tables", &caller)],
    ];
    for edits in cases {
        assert_names(&weakened(&[], edits), &["the client `other`"]);
    }
    let opaque = [("#tables", &*holder), ("#resource", "token = 'opaque'")];
    assert_names(&weakened(&[], &opaque), &[]);
    assert_names(&weakened(&opaque, &[("#tables", &holder)]), &["the client `other`"]);

    let crossing = [("#tables", &*idle), ("{ gateway = ", "{ other = 'other', gateway = ")];
    let after = [&EMAIL_TO_EU_WEST[..], &crossing].concat();
    assert_names(&weakened(&EMAIL_TO_EU_WEST, &after), &["the client `other`"]);
}

#[test]
fn another_source_of_what_a_service_gets_needs_consent() {
    let tier = (RELEASED, "claims = ['tier']");
    let unsent = (r#"claims      = ["tier"]"#, "");
    let by_email = ("#provider", "profile = { subject = ['/email'] }");
    let until = |day: &str| format!("sector = 'own'\nprovider_subject_until = {day}");
    let [sooner, later] = ["2027-06-30", "2027-12-31"].map(until);
    let cases: [(Edits<'_>, Edits<'_>); 4] = [
        (&[tier, unsent], &[tier, unsent, ("/plan", "/email")]),
        (
            &[WITHHELD, ("#provider", "profile = { client = ['/email'] }")],
            &[
                WITHHELD,
                ("#provider", "profile = { client = ['/email'] }"),
                ("#resource", "azp = true"),
            ],
        ),
        (&[WITHHELD, by_email], &[WITHHELD, by_email, ("#resource", &sooner)]),
        (
            &[WITHHELD, by_email, ("#resource", &sooner)],
            &[WITHHELD, by_email, ("#resource", &later)],
        ),
    ];
    for (before, after) in cases {
        assert_names(&weakened(before, after), &["the service", "the client"]);
        assert_names(&weakened(after, before), &[]);
    }
}

#[test]
fn a_teams_file_needs_the_same_consent() {
    let with_team = |team: &str| {
        let text = format!("{FILE}{NEVER}[teams]\nfolder = 'teams'\n");
        let read = |path: &str| {
            let text = match path {
                "teams/" => "a.toml\n",
                "teams/a.toml" => team,
                _ => crate::config::tests::JWKS,
            };
            Ok(text.as_bytes().to_vec())
        };
        let source = SourceFile { name: "region.toml".to_owned(), text };
        compile(&source, Some(&federation()), &read).unwrap()
    };
    let before = with_team("[[resource]]\nid = 'pay'\n");
    let after = with_team("[[resource]]\nid = 'pay'\nclaims = ['email']\n");
    assert_names(&weakenings(&before, &after), &["the service `pay`"]);
}

#[test]
fn an_excepted_value_needs_consent_once() {
    let adult = (RELEASED, "claims = ['email', 'adult']");
    let found = weakened(&[], &[adult]);
    assert!(found.len() == 1 && found[0].contains("age-over 18"), "{found:?}");
    let further = ("#tables", "[[resource]]\nid = 'shop'\nclaims = ['adult']");
    assert_names(&weakened(&[adult], &[adult, further]), &[]);
    let found = weakened(&[adult], &[adult, ("years = 18", "years = 21")]);
    assert!(found.len() == 1 && found[0].contains("age-over 21"), "{found:?}");
}

#[test]
fn a_change_that_gives_nobody_more_needs_no_consent() {
    let first = route("https://a.example");
    let same_address = first.clone() + &first.replace("api.example'", "shop.example'");
    let job = first.clone()
        + &client(&format!("grants = ['client-credentials']\nresources = ['{ORDERS}']"));
    let harmless = first.clone() + "[[resource]]\nid = 'shop'\nclaims = ['tier']";
    let cases: [Edits<'_>; 6] = [
        &[],
        &[("#tables", &same_address)],
        &[("#tables", &job)],
        &[("#tables", &harmless)],
        &[("#tables", &first), WITHHELD],
        &[("#tables", &first), (r#"action = "keep""#, "action = 'pseudonymise'")],
    ];
    for edits in cases {
        assert_names(&weakened(&[("#tables", &first)], edits), &[]);
    }
}

#[test]
fn a_plan_lists_a_new_address_also_without_a_guarantee() {
    let routed = compiled(&edited(FILE, &[("#tables", &route("https://a.example"))]));
    let leaves = Difference::between(Some(&compiled(FILE)), &routed).leaves;
    let [outflow] = leaves.as_slice() else { panic!("{leaves:#?}") };
    assert_eq!(outflow.receiver, "https://a.example (unknown jurisdiction)");
    assert_eq!(outflow.data, ["`/email` (keep) as `email`", "a pseudonym"]);
    assert_eq!(Difference::between(Some(&routed), &compiled(FILE)).no_longer_leaves, leaves);
}

/// Returns the objections to a file, in a federation whose region in the US has a gateway at `address`.
fn objections(address: &str, edits: Edits<'_>) -> Vec<String> {
    let mut document = federation();
    let gateway = RegionGateway { address: address.to_owned(), forwarded_by: [].into() };
    document.regions.get_mut(&region("us-east")).unwrap().roles.gateway = Some(gateway);
    let compiled = compiled_in(Some(&document), &edited(FILE, edits));
    compiled.objections.into_iter().map(|objection| objection.message).collect()
}

#[test]
fn an_address_of_another_region_needs_a_border_to_that_region() {
    let named = "https://us.api.example";
    let local = "http://127.0.0.1:8480";
    for (published, table, is_refused) in [
        (named, route(named), true),
        (named, route("HTTPS://US.api.example:443/"), true),
        (named, route("http://us.api.example:8080"), true),
        (named, route("https://us-east.id.example"), true),
        (named, border_route(named, "eu-west"), true),
        (named, border_route(named, "us-east"), false),
        (named, route("https://eu-central.id.example"), false),
        (local, route(local), true),
        (local, route("http://localhost:8480"), true),
        (local, route("http://127.0.0.1:8080"), false),
        ("https://[2001:db8::1]", route("https://[2001:db8:0::1]"), true),
    ] {
        let found = objections(published, &[("#tables", &table)]);
        assert_eq!(found.len(), usize::from(is_refused), "{table}: {found:?}");
        assert!(found.iter().all(|message| message.contains("us-east (US)")), "{found:?}");
    }
}

#[test]
fn no_entry_gives_the_address_of_a_region_another_jurisdiction() {
    let us = "https://us.api.example";
    let cases: [Edits<'_>; 3] = [
        &[("#provider", "forward_logouts = { eu-west = 'https://us-east.id.example/logout' }")],
        &[(
            "#region",
            "gateway = { address = 'https://us.api.example', forwarded_by.eu-west = 'EU' }",
        )],
        &[
            ("#tables", ASSERTIONS),
            ("https://chat.example", us),
            ("#server", "jurisdiction = 'EU'"),
        ],
    ];
    for edits in cases {
        let found = objections(us, edits);
        assert!(found.len() == 1 && found[0].contains("us-east (US)"), "{edits:?}: {found:?}");
    }
    let own = ("#provider", "forward_logouts = { eu-west = 'https://eu-west.id.example/logout' }");
    assert_eq!(objections(us, &[own]), [""; 0]);
}
