use std::collections::BTreeMap;

use super::*;
use crate::{
    config::{SourceFile, compile},
    guarantee::recorded_guarantees,
    revision::describe_change,
};

const REGION: &str = include_str!("../../../../region-configs/eu-central.toml");
const JWKS: &str = include_str!("../../../../region-configs/clients/orders-api.jwks");
const ORDERS: &str = "https://api.eu.example/orders";
const SENT: &str = "claims      = [\"roles\"]";

fn compiled(region: &str) -> CompiledConfig {
    let source = SourceFile { name: "x.toml".to_owned(), text: region.to_owned() };
    let read = |_: &str| Ok(JWKS.as_bytes().to_vec());
    compile(&source, Some(&crate::config::tests::federation()), &read).unwrap()
}

fn difference(old: &str, new: &str) -> Difference {
    Difference::between(Some(&compiled(old)), &compiled(new))
}

/// Returns the example with one replacement.
fn edited(from: &str, to: &str) -> String {
    assert!(REGION.contains(from), "{from}");
    REGION.replacen(from, to, 1)
}

fn texts(permits: &[Permit]) -> Vec<&str> {
    permits.iter().map(|permit| permit.text.as_str()).collect()
}

#[test]
fn a_claim_for_another_region_is_listed_with_its_source_receiver_and_line() {
    let wider = edited(SENT, "claims = ['roles', 'age_over_18']");
    let line = compiled(&wider).policy.borders["eu-us-support"].line;
    let outflow = Outflow {
        receiver: "us-east (US)".to_owned(),
        is_abroad: true,
        path: "border grant".to_owned(),
        place: Some(format!("line {line}")),
        data: vec!["`/birthdate` (coarsen to age-over 18) as `age_over_18`".to_owned()],
    };
    let forth = difference(REGION, &wider);
    assert_eq!(forth.leaves, std::slice::from_ref(&outflow));
    assert_eq!(forth.no_longer_leaves, []);
    assert_eq!(forth.permits, []);
    let back = difference(&wider, REGION);
    assert_eq!(back.leaves, []);
    assert_eq!(back.no_longer_leaves, [Outflow { place: None, ..outflow }]);
}

#[test]
fn another_source_or_rule_under_the_same_name_newly_leaves() {
    let data = |outflows: &[Outflow]| -> Vec<String> {
        outflows.iter().flat_map(|outflow| outflow.data.clone()).collect()
    };
    let moved = difference(REGION, &edited("\"/realm_access/roles\"", "'/groups'"));
    assert_eq!(data(&moved.leaves), ["`/groups` (map) as `roles`"]);
    assert_eq!(data(&moved.no_longer_leaves), ["`/realm_access/roles` (map) as `roles`"]);
    let mapped = difference(REGION, &edited("EU-EDIT = \"editor\"", "EU-EDIT = 'owner'"));
    assert_eq!(data(&mapped.leaves), ["`/realm_access/roles` (map) as `roles`, by a changed rule"]);
    assert_eq!(mapped.no_longer_leaves, []);
}

#[test]
fn other_jurisdictions_come_first() {
    let leaves = Difference::between(None, &compiled(REGION)).leaves;
    assert!(leaves.is_sorted_by_key(|outflow| !outflow.is_abroad), "{leaves:#?}");
    let stand_in = leaves.iter().find(|outflow| outflow.path == "stand-in").unwrap();
    assert!(stand_in.receiver == "eu-west (EU)" && !stand_in.is_abroad, "{stand_in:?}");
    assert!(leaves[0].is_abroad);
}

#[test]
fn a_stand_in_abroad_gets_whole_tokens_on_its_terms() {
    let until = |day: &str| {
        let entry = format!(
            "{{ eu-west = 'EU', us-east = {{ jurisdiction = 'US', owner = 'privacy-office', \
             legal_basis = {{ code = 'standard-clauses' }}, expires = {day} }} }}"
        );
        edited("{ eu-west = \"EU\" }", &entry)
    };
    let leaves = difference(REGION, &until("2098-12-31")).leaves;
    assert_eq!(leaves.len(), 1, "{leaves:#?}");
    assert_eq!(leaves[0].receiver, "us-east (US)");
    assert!(leaves[0].data.contains(&"the whole global token".to_owned()), "{leaves:#?}");
    let longer = difference(&until("2098-12-31"), &until("2099-12-31"));
    assert_eq!(longer.leaves, []);
    assert_eq!(
        texts(&longer.permits),
        ["the path `stand-in` to us-east (US) is open until 2099-12-31, with the legal basis \
          standard-clauses"]
    );
}

#[test]
fn a_path_that_a_removed_guarantee_opens_newly_leaves() {
    let closed = format!("{REGION}\n[[never]]\nclaims = ['/realm_access']\noutside = ['EU']\n");
    assert_eq!(difference(REGION, &closed).new_guarantees, ["`/realm_access` never leaves EU"]);
    let opened = difference(&closed, REGION);
    assert!(opened.new_guarantees.is_empty());
    assert!(opened.leaves.iter().any(|outflow| outflow.path == "border grant"), "{opened:#?}");
}

#[test]
fn records_name_each_guaranteed_claim_and_limit_their_number() {
    let never = |claims: &str| {
        format!(
            "{REGION}\n[[never]]\nclaims = [{claims}]\nclasses = ['contact']\noutside = ['EU']\n"
        )
    };
    assert_eq!(
        recorded_guarantees(&compiled(&never("'/a', '/b'")).guarantees),
        [
            "`/a` never leaves EU",
            "`/b` never leaves EU",
            "claims of the class `contact` never leave EU"
        ]
    );
    let many: Vec<String> = (0..1_000).map(|number| format!("'/c{number}'")).collect();
    let source = SourceFile { name: "x.toml".to_owned(), text: never(&many.join(", ")) };
    let errors = compile(&source, None, &|_| Ok(JWKS.as_bytes().to_vec())).unwrap_err();
    assert!(errors.iter().any(|error| error.message.contains("in an audit record")), "{errors:?}");
}

#[test]
fn three_bare_services_and_a_job_show_no_default() {
    let services = ["a", "b", "c"]
        .map(|name| format!("[[resource]]\nid = 'urn:x:{name}'\nscopes = ['pay']\n"));
    let job = "[[client]]\nid = 'job'\nauth.private_key_jwt = 'clients/orders-api.jwks'\n\
               grants = ['client-credentials']\nresources = ['urn:x:b']\nscopes = ['pay']\n";
    let larger = format!("{REGION}\n{}{job}", services.concat());
    let added = difference(REGION, &larger);
    let said = texts(&added.permits);
    assert_eq!(
        said[..2],
        ["`job` gets the scope `pay` for itself", "`job` gets tokens for itself for urn:x:b"]
    );
    assert!(said[2..].iter().all(|text| text.starts_with("`job` authenticates with")), "{said:#?}");
    assert!(added.leaves.is_empty() && added.forbids.is_empty(), "{added:#?}");
    // Two keys of each service, and five of the job.
    assert_eq!(added.changed.len(), 11, "{:#?}", added.changed);
    let removed = difference(&larger, REGION);
    assert_eq!(removed.forbids, added.permits);
    assert_eq!(removed.changed.len(), 11, "{:#?}", removed.changed);

    let values = compiled(&larger).policy.values;
    let recorded = describe_change(&added, &[], &values, &BTreeMap::new());
    assert_eq!(recorded.len(), compiled(REGION).policy.values.compare(&values).len());
    let default = "resource[\"urn:x:a\"].token: not set -> \"jwt\"";
    assert!(recorded.iter().any(|line| line == default), "{recorded:#?}");
}

#[test]
fn a_new_client_that_exchanges_tokens_shows_no_default() {
    let client = format!(
        "{REGION}\n[[client]]\nid = 'shop'\nauth.private_key_jwt = 'k'\n\
         grants = ['token-exchange']\nresources = ['{ORDERS}']\n"
    );
    let mut permits = difference(REGION, &client).permits;
    permits.retain(|permit| permit.about != Topic::Credential);
    assert_eq!(texts(&permits), [format!("`shop` exchanges global tokens for {ORDERS}")]);
}

#[test]
fn a_requirement_that_returns_to_its_default_is_a_gain_of_access() {
    let service = "introspect_as = [\"orders-api\"]";
    let at_service = |line: &str| edited(service, &format!("{service}\n{line}"));
    let without_acr = edited("acr           = \"urn:example:pwd\"", "");
    for (strict, loose, sentence) in [
        (REGION.to_owned(), without_acr, "any login is sufficient for https://api"),
        (REGION.to_owned(), edited("acr = \"urn:example:mfa\", ", ""), "sufficient for us-east"),
        (at_service("auth_age_max = '1h'"), at_service(""), "a login of any age is sufficient"),
        (at_service("require_sender_constraint = true"), at_service(""), "need not be bound"),
    ] {
        let Difference { permits, changed, .. } = difference(&strict, &loose);
        assert!(
            matches!(&permits[..], [only] if only.about.is_access() && only.text.contains(sentence)),
            "{sentence}: {permits:#?}"
        );
        assert_eq!(changed.len(), 1, "{changed:?}");
        let back = difference(&loose, &strict);
        assert_eq!(back.permits, [], "{sentence}");
        assert_eq!(back.forbids, permits);
    }
}

#[test]
fn a_removed_tenant_is_a_gain_of_access() {
    let open = compiled(REGION);
    let mut strict = open.clone();
    strict.policy.resources.get_mut(ORDERS).unwrap().tenant = Some("a".to_owned());
    strict.policy.clients.values_mut().next().unwrap().tenant = Some("a".to_owned());
    assert_eq!(
        texts(&Difference::between(Some(&strict), &open).permits),
        [
            "`orders-api` gets tokens for users of every tenant".to_owned(),
            format!("users of every tenant get tokens for {ORDERS}"),
        ]
    );
}

#[test]
fn a_changed_rule_changes_the_permissions() {
    let changes = [
        ("EU-EDIT = \"editor\"", "EU-EDIT = \"owner\""),
        ("years = 18", "years = 16"),
        ("domains = [\"example.com\"]", "domains = [\"example.org\"]"),
        ("ttl = \"120s\"", "ttl = \"180s\""),
        ("{ acr = \"urn:example:mfa\"", "{ acr = \"urn:example:pwd\""),
        ("provider_ids = [\"gateway\"]", "provider_ids = [\"mail\"]"),
    ];
    for (from, to) in changes {
        let Difference { permits, forbids, .. } = difference(REGION, &edited(from, to));
        assert!(!permits.is_empty() && !forbids.is_empty(), "{from}");
    }
}

#[test]
fn conditions_are_listed_in_permissions() {
    let issuer = "issuer      = \"https://login.example.com/realms/global\"";
    let owner = "required_claims = [{ at = \"/org\", one_of = [\"a\", \"b\"] }]";
    let batch = "[[client]]\nid = \"batch\"\ngrants = []\nauth = { provider = \"global\", \
                 subject = \"batch\", required_claims = [{ at = \"/azp\", equals = \"batch\" }] }";
    let narrower = REGION.replacen(issuer, &format!("{issuer}\n{owner}"), 1);
    assert_ne!(narrower, REGION);
    let permits = difference(REGION, &format!("{narrower}\n{batch}\n")).permits;
    let added = texts(&permits);
    for sentence in [
        "tokens of https://login.example.com/realms/global for https://exequatur.example are \
         accepted, if `/org` is `a` or `b`",
        "`batch` of global authenticates as `batch`, if `/azp` is `batch`",
    ] {
        assert!(added.contains(&sentence), "{sentence}\n{added:#?}");
    }
}

/// Each scope that a chain of calls can reach has a sentence, also if other services are in
/// between.
#[test]
fn new_call_permits_the_services_reachable_through_it() {
    let services = r#"
[[resource]]
id     = "https://api.eu.example/billing"
scopes = ["invoices:create"]
[[resource.calls]]
to     = "https://api.eu.example/ledger"
scopes = { "invoices:create" = ["entries:add"] }
[[resource]]
id     = "https://api.eu.example/ledger"
scopes = ["entries:add"]
"#;
    let line = "introspect_as = [\"orders-api\"]\n";
    let call = r#"introspect_as = ["orders-api"]
exchange_as = ["orders-api"]
calls = [
    { to = "https://api.eu.example/billing", scopes = { "orders:write" = ["invoices:create"] } },
]
"#;
    let before = format!("{REGION}{services}");
    let after = before.replacen(line, call, 1);
    assert_ne!(after, before);
    let Difference { permits, forbids, .. } = difference(&before, &after);
    let orders = "https://api.eu.example/orders";
    let first = format!("a token for {orders} with the scope `orders:write` leads to one for");
    let expected = [
        format!("`orders-api` exchanges tokens for {orders}"),
        format!("{first} https://api.eu.example/billing with the scope `invoices:create`"),
        format!("{first} https://api.eu.example/ledger with the scope `entries:add`"),
    ];
    assert_eq!(texts(&permits), expected);
    assert_eq!(forbids, []);
}

#[test]
fn adding_and_removing_a_condition_are_inverse() {
    let condition = "[[condition]]\nid = \"x\"\n\
                     policies = \"forbid (principal, action, resource);\"";
    let bound = format!("{REGION}\n{condition}\n");
    let Difference { permits, forbids, .. } = difference(REGION, &bound);
    assert_eq!(permits, []);
    assert_eq!(forbids.len(), 1);
    assert!(forbids[0].text.starts_with("requests without the condition `x/1`"), "{forbids:?}");
    let back = difference(&bound, REGION);
    assert_eq!((back.permits, back.forbids), (forbids, permits));
}

#[test]
fn moved_lines_are_no_change() {
    let moved = format!("\n# moved\n\n{REGION}");
    assert_eq!(difference(REGION, &moved), Difference::default());
}

#[test]
fn keys_that_widen_access_have_a_sentence() {
    let service = "introspect_as = [\"orders-api\"]";
    let provider = "preset      = \"keycloak\"";
    let client = "provider_ids = [\"gateway\"]";
    for (table, narrow, wide, sentence) in [
        (service, "token = 'opaque'", "", "can read its personal claims"),
        (service, "token = 'opaque'", "token = 'wrapped'", "claims that are not personal"),
        (service, "sector = 'other'", "", "with other services of the sector `default`"),
        (service, "on_stale = 'refuse'", "", "while the revocation view is stale"),
        (client, "", "refresh_for = '8h'", "`orders-gateway` refreshes tokens for 28800 s"),
        (
            "id     = \"orders-api\"",
            "route = [{ host = 'Shop.example', resource = 'orders', roles = ['a'] }]",
            "route = [{ host = 'Shop.example', resource = 'orders', roles = ['b'] }]",
            "to shop.example/ through with a token for https://api.eu.example/orders, the role `b`",
        ),
        (provider, "", "scopes = 'policy'", "give every scope"),
        (provider, "", "identity_assertions = true", "identity assertions of"),
        (provider, "", "algorithms = ['ES512']", "may be signed with ES512"),
        (
            provider,
            "",
            "jwks_uri = 'https://k.example'",
            "the keys at https://k.example sign tokens",
        ),
        (provider, "", "jwks_file = 'k'", "the keys in \"k\" sign tokens"),
        (provider, "", "bearer_token_file = 't'", "receives the token in"),
        (provider, "", "issuer_aliases = ['a']", "tokens of a count as tokens of"),
        (provider, "", "client_assertion.audience = ['a']", "for a can authenticate clients"),
        (provider, "", "profile.subject = ['/email']", "`/email` in tokens of"),
        (provider, "", "profile.access_markers = []", "can be an access token"),
    ] {
        let [old, new] = [narrow, wide].map(|line| edited(table, &format!("{table}\n{line}\n")));
        let Difference { permits, changed, .. } = difference(&old, &new);
        assert!(
            permits.iter().any(|permit| permit.text.contains(sentence)),
            "{sentence}: {permits:#?}"
        );
        assert_eq!(changed.len(), 1, "{changed:?}");
    }
}

#[test]
fn new_credentials_and_stronger_logins_have_a_sentence() {
    let hash = |letter: &str| format!("'sha256:{}:{}A'", "A".repeat(22), letter.repeat(42));
    let region = format!(
        "{REGION}\n[[client]]\nid = 'batch'\ngrants = []\nauth.secret_sha256 = [{}]\n\
         [admin]\ntls = {{ certificate = 'c', private_key = 'k' }}\nclient_ca = 'ca'\n\
         [roles]\n'spiffe://a' = 'viewer'\n",
        hash("A")
    );
    let order = "[\"urn:example:pwd\", \"urn:example:mfa\"]";
    for (from, to, sentence) in [
        (order, "['urn:example:mfa', 'urn:example:pwd']", "also counts as urn:example:mfa"),
        (order, &format!("{order}, from_amr.pwd = 'urn:example:mfa'"), "`pwd` counts as"),
        ("'viewer'", "'admin'", "`spiffe://a` has the role `admin`: it may do everything"),
        (&hash("A"), &format!("{}, {}", hash("A"), hash("B")), "`batch` authenticates with a"),
        ("[\"eu\"]", "['eu', 'uk']", "whose /home_region is \"eu\" or \"uk\""),
    ] {
        let permits = difference(&region, &region.replace(from, to)).permits;
        assert!(
            permits.iter().any(|permit| permit.text.contains(sentence)),
            "{sentence}: {permits:#?}"
        );
    }
}
