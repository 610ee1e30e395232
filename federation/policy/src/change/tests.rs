use super::*;
use crate::config::{SourceFile, compile};

const REGION: &str = include_str!("../../../../region-configs/eu-central.toml");
const JWKS: &str = include_str!("../../../../region-configs/clients/orders-api.jwks");

fn permits_of(region: &str) -> BTreeSet<Permit> {
    let source = |text: &str| SourceFile { name: "x.toml".to_owned(), text: text.to_owned() };
    let read = |_: &str| Ok(JWKS.as_bytes().to_vec());
    permits(
        &compile(&source(region), Some(&crate::config::tests::federation()), &read).unwrap().policy,
    )
}

#[test]
fn a_claim_for_another_region_is_listed_with_its_source_purpose_and_rule() {
    let line = "claims      = [\"roles\"]";
    let wider = REGION.replacen(line, "claims      = [\"roles\", \"age_over_18\"]", 1);
    assert_ne!(wider, REGION);
    let before = permits_of(REGION);
    let after = permits_of(&wider);
    let added: Vec<&str> = after.difference(&before).map(|p| p.text.as_str()).collect();
    assert_eq!(
        added,
        ["`/birthdate` (coarsen to age-over: 18) is sent to us-east for support \
            (eu-us-support) as `age_over_18`"]
    );
    assert_eq!(before.difference(&after).count(), 0);
}

#[test]
fn a_changed_rule_changes_the_permissions() {
    let changes = [
        ("EU-EDIT = \"editor\"", "EU-EDIT = \"owner\""),
        ("years = 18", "years = 16"),
        ("domains = [\"example.com\"]", "domains = [\"example.org\"]"),
        ("ttl = \"120s\"", "ttl = \"180s\""),
        ("limits      = { acr = \"urn:example:mfa\", ", "limits      = { "),
        ("upstream_ids = [\"gateway\"]", "upstream_ids = [\"mail\"]"),
    ];
    for (from, to) in changes {
        let changed = REGION.replacen(from, to, 1);
        assert_ne!(changed, REGION, "{from}");
        let before = permits_of(REGION);
        let after = permits_of(&changed);
        assert_ne!(after.difference(&before).count(), 0, "{from}: permits");
        assert_ne!(before.difference(&after).count(), 0, "{from}: forbids");
    }
}

#[test]
fn conditions_are_listed_in_permissions() {
    let issuer = "issuer      = \"https://login.example.com/realms/global\"";
    let owner = "required_claims = [{ at = \"/org\", one_of = [\"a\", \"b\"] }]";
    let batch = "[[client]]\nid = \"batch\"\ngrants = []\nauth = { upstream = \"global\", \
                 subject = \"batch\", required_claims = [{ at = \"/azp\", equals = \"batch\" }] }";
    let narrower = REGION.replacen(issuer, &format!("{issuer}\n{owner}"), 1);
    assert_ne!(narrower, REGION);
    let before = permits_of(REGION);
    let after = permits_of(&format!("{narrower}\n{batch}\n"));
    let added: Vec<&str> = after.difference(&before).map(|p| p.text.as_str()).collect();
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
    let before = permits_of(&before);
    let after = permits_of(&after);
    let added: Vec<&str> = after.difference(&before).map(|p| p.text.as_str()).collect();
    let orders = "https://api.eu.example/orders";
    let first = format!("a token for {orders} with the scope `orders:write` leads to one for");
    let expected = [
        format!("`orders-api` exchanges tokens for {orders}"),
        format!("{first} https://api.eu.example/billing with the scope `invoices:create`"),
        format!("{first} https://api.eu.example/ledger with the scope `entries:add`"),
    ];
    assert_eq!(added, expected);
    assert_eq!(before.difference(&after).count(), 0);
}

#[test]
fn adding_and_removing_a_condition_are_inverse() {
    let condition = "[[condition]]\nid = \"x\"\n\
                     policies = \"forbid (principal, action, resource);\"";
    let policy = |region: &str| {
        let source = |text: &str| SourceFile { name: "x.toml".to_owned(), text: text.to_owned() };
        let read = |_: &str| Ok(JWKS.as_bytes().to_vec());
        Summary::new(
            &compile(&source(region), Some(&crate::config::tests::federation()), &read)
                .unwrap()
                .policy,
        )
    };
    let free = policy(REGION);
    let bound = policy(&format!("{REGION}\n{condition}\n"));
    let Difference { permits, forbids, .. } = free.difference(&bound);
    assert_eq!(permits, []);
    assert_eq!(forbids.len(), 1);
    assert!(forbids[0].text.starts_with("requests without the condition `x/1`"), "{forbids:?}");
    let back = bound.difference(&free);
    assert_eq!((back.permits, back.forbids), (forbids, permits));
}

#[test]
fn moved_lines_are_no_change() {
    let moved = format!("\n# moved\n\n{REGION}");
    assert_eq!(permits_of(&moved), permits_of(REGION));
    assert!(permits_of(REGION).len() > 10);
}

#[test]
fn keys_that_widen_access_have_a_sentence() {
    let summary = |region: &str| {
        let source = |text: &str| SourceFile { name: "x.toml".to_owned(), text: text.to_owned() };
        let read = |_: &str| Ok(JWKS.as_bytes().to_vec());
        Summary::new(
            &compile(&source(region), Some(&crate::config::tests::federation()), &read)
                .unwrap()
                .policy,
        )
    };
    let service = "introspect_as = [\"orders-api\"]";
    let provider = "preset      = \"keycloak\"";
    let client = "upstream_ids = [\"gateway\"]";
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
        ("jurisdiction = \"EU\"", "", "stand_ins.us-east = 'US'", "us-east may serve the users"),
    ] {
        // An inline table cannot get a further key.
        let region =
            REGION.replace("stand_ins    = { eu-west = \"EU\" }", "stand_ins.eu-west = 'EU'");
        assert!(region.contains(table), "{table}");
        let [old, new] = [narrow, wide]
            .map(|line| summary(&region.replacen(table, &format!("{table}\n{line}\n"), 1)));
        let Difference { permits, changed, .. } = old.difference(&new);
        assert!(
            permits.iter().any(|permit| permit.text.contains(sentence)),
            "{sentence}: {permits:#?}"
        );
        assert_eq!(changed.len(), 1, "{changed:?}");
    }
}

#[test]
fn new_credentials_and_stronger_logins_have_a_sentence() {
    let summary = |region: &str| {
        let source = |text: &str| SourceFile { name: "x.toml".to_owned(), text: text.to_owned() };
        let read = |_: &str| Ok(JWKS.as_bytes().to_vec());
        Summary::new(
            &compile(&source(region), Some(&crate::config::tests::federation()), &read)
                .unwrap()
                .policy,
        )
    };
    let hash = |letter: &str| format!("'sha256:{}:{}A'", "A".repeat(22), letter.repeat(42));
    let region = format!(
        "{REGION}\n[[client]]\nid = 'batch'\ngrants = []\nauth.secret_sha256 = [{}]\n\
         [admin]\ntls = {{ certificate = 'c', private_key = 'k' }}\nclient_ca = 'ca'\n\
         [roles]\n'spiffe://a' = 'viewer'\n",
        hash("A")
    );
    let old = summary(&region);
    let order = "[\"urn:example:pwd\", \"urn:example:mfa\"]";
    for (from, to, sentence) in [
        (order, "['urn:example:mfa', 'urn:example:pwd']", "also counts as urn:example:mfa"),
        (order, &format!("{order}, from_amr.pwd = 'urn:example:mfa'"), "`pwd` counts as"),
        ("'viewer'", "'admin'", "`spiffe://a` has the role `admin`: it may do everything"),
        (&hash("A"), &format!("{}, {}", hash("A"), hash("B")), "`batch` authenticates with a"),
        ("[\"eu\"]", "['eu', 'uk']", "whose /home_region is \"eu\" or \"uk\""),
    ] {
        let new = summary(&region.replace(from, to));
        let permits = old.difference(&new).permits;
        assert!(
            permits.iter().any(|permit| permit.text.contains(sentence)),
            "{sentence}: {permits:#?}"
        );
    }
}
