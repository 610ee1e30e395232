use exequatur_core::region::RegionId;
use exequatur_testkit::region::RegionFiles;

use super::{quarkus::QuarkusLevel, spring::SpringLevel, *};

const ISSUER: &str = "https://eu-central.id.example";
const ID: &str = "https://api.example/stock";
const INTROSPECT: &str = "/introspect?resource=https://api.example/stock";
const JWT: &str = "spring.security.oauth2.resourceserver.jwt";
const OPAQUE: &str = "spring.security.oauth2.resourceserver.opaquetoken";

/// Returns the example region with the resource `stock`, which has `lines` too, and two clients for it.
fn region(lines: &str) -> RegionFiles {
    RegionFiles::example("eu-central").append(&format!(
        r#"
[[resource]]
id       = "{ID}"
audience = "stock"
scopes   = ["stock:read", "stock:write"]
claims   = ["roles"]
{lines}

[[client]]
id     = "stock-api"
auth   = {{ secret_sha256 = ["SECRET_HASH"] }}
grants = []

[[client]]
id        = "job"
auth      = {{ secret_sha256 = ["SECRET_HASH"] }}
grants    = ["client-credentials"]
resources = ["{ID}"]
scopes    = ["stock:read"]
"#
    ))
}

/// Returns the file for `stock`, or the error.
fn export(files: &RegionFiles, fill: impl FnOnce(&mut Draft<'_>)) -> Result<String, String> {
    let compiled = files.compile();
    let mut draft = Draft::new(&compiled, "stock").unwrap();
    fill(&mut draft);
    draft.finish().map(|file| file.text().to_owned()).map_err(|error| error.to_string())
}

fn for_spring(files: &RegionFiles, level: SpringLevel) -> Result<String, String> {
    export(files, |draft| spring::fill(draft, level, &CallerArguments::default()))
}

fn for_quarkus(files: &RegionFiles, level: QuarkusLevel) -> Result<String, String> {
    export(files, |draft| quarkus::fill(draft, level, &CallerArguments::default()))
}

fn for_broker(files: &RegionFiles) -> Result<String, String> {
    export(files, |draft| kafka::fill_broker(draft, "client"))
}

#[track_caller]
fn assert_sets(file: &str, key: &str, value: &str) {
    let expected = format!("{key}={value}");
    assert!(file.lines().any(|line| line == expected), "{expected} is not in\n{file}");
}

#[track_caller]
fn assert_refused(exported: Result<String, String>, advice: &str) {
    let error = exported.unwrap_err();
    assert!(error.contains(advice), "{error}");
}

#[test]
fn spring_offline_names_every_obstacle_and_works_after_the_advice() {
    let with_eddsa =
        |lines: &str| region(lines).replace("{ algorithm = \"ES256\"", "{ algorithm = \"EdDSA\"");
    let advice = ["typ = \"JWT\"", "algorithm = \"RS256\""];
    for line in advice {
        assert_refused(for_spring(&with_eddsa(""), SpringLevel::Offline), line);
    }
    let file = for_spring(&with_eddsa(&advice.join("\n")), SpringLevel::Offline).unwrap();
    assert_sets(&file, &format!("{JWT}.issuer-uri"), ISSUER);
    assert_sets(&file, &format!("{JWT}.audiences"), ID);
    assert_sets(&file, &format!("{JWT}.jwk-set-uri"), &format!("{ISSUER}/jwks"));
    assert_sets(&file, &format!("{JWT}.jws-algorithms"), "RS256");
}

#[test]
fn only_introspection_takes_opaque_and_wrapped_tokens() {
    for form in ["opaque", "wrapped"] {
        let files =
            region(&format!("typ = 'JWT'\ntoken = '{form}'\nintrospect_as = ['stock-api']"));
        for exported in [
            for_spring(&files, SpringLevel::Offline),
            for_spring(&files, SpringLevel::Library),
            for_quarkus(&files, QuarkusLevel::Offline),
            for_broker(&files),
        ] {
            assert_refused(exported, "write token = \"jwt\"");
        }
        let file = for_spring(&files, SpringLevel::Introspection).unwrap();
        assert_sets(
            &file,
            &format!("{OPAQUE}.introspection-uri"),
            &format!("{ISSUER}{INTROSPECT}"),
        );
        let file = for_quarkus(&files, QuarkusLevel::Introspection).unwrap();
        assert_sets(&file, "quarkus.oidc.token.required-claims.aud", ID);
        assert!(file.contains("WARNING: @RolesAllowed"), "{file}");
    }
}

#[test]
fn introspection_needs_a_client_with_a_secret_and_prefers_one_without_grants() {
    for lines in ["", "introspect_as = ['orders-api']"] {
        assert_refused(for_spring(&region(lines), SpringLevel::Introspection), "config add-client");
    }
    let files = region("introspect_as = ['job', 'stock-api']");
    let file = for_spring(&files, SpringLevel::Introspection).unwrap();
    assert_sets(&file, &format!("{OPAQUE}.client-id"), "stock-api");
    assert_sets(&file, &format!("{OPAQUE}.client-secret"), "${EXEQUATUR_CLIENT_SECRET}");

    let named = |client: &str, level: SpringLevel| {
        let caller = CallerArguments { client: Some(client.to_owned()) };
        export(&files, |draft| spring::fill(draft, level, &caller))
    };
    let file = named("job", SpringLevel::Introspection).unwrap();
    assert_sets(&file, &format!("{OPAQUE}.client-id"), "job");
    let url = format!("{ISSUER}{INTROSPECT}");
    assert_sets(&file, &format!("{OPAQUE}.introspection-uri"), &url);
    assert_refused(named("orders-api", SpringLevel::Introspection), "among `job`, `stock-api`");
    assert_refused(named("job", SpringLevel::Offline), "--client has no effect");
}

#[test]
fn bound_tokens_are_never_accepted_without_a_proof() {
    let files =
        region("typ = 'JWT'\nrequire_sender_constraint = true\nintrospect_as = ['stock-api']");
    assert_refused(for_spring(&files, SpringLevel::Introspection), "a stolen token would work");
    assert_refused(for_broker(&files), "`require_sender_constraint` is true");
    assert!(for_spring(&files, SpringLevel::Offline).unwrap().contains("WARNING: every token"));
    for level in [QuarkusLevel::Offline, QuarkusLevel::Introspection] {
        let file = for_quarkus(&files, level).unwrap();
        assert_sets(&file, "quarkus.oidc.token.authorization-scheme", "DPoP");
    }
}

#[test]
fn no_file_names_a_stand_in() {
    const STAND_IN: &str = "https://us-east.id.example/for/eu-central";
    let mut compiled = region("typ = 'JWT'\nintrospect_as = ['stock-api']").compile();
    let stand_in = RegionId::new("us-east").unwrap();
    compiled.policy.stand_in_addresses = [(stand_in, STAND_IN.to_owned())].into();
    let caller = CallerArguments::default();

    let mut library = Draft::new(&compiled, ID).unwrap();
    spring::fill(&mut library, SpringLevel::Library, &caller);
    let library = library.finish().unwrap();
    assert!(!library.text().contains(STAND_IN));
    assert_sets(library.text(), "exequatur.typ", "JWT");
    assert_sets(library.text(), "exequatur.feed.client-id", "stock-api");
    assert_sets(library.text(), &format!("{JWT}.audiences"), ID);

    let mut offline = Draft::new(&compiled, ID).unwrap();
    quarkus::fill(&mut offline, QuarkusLevel::Offline, &caller);
    let offline = offline.finish().unwrap();
    assert!(!offline.text().contains(STAND_IN));
    assert_sets(offline.text(), "quarkus.oidc.token.audience", ID);
    assert_sets(offline.text(), "quarkus.oidc.token.signature-algorithm", "es256");
}

#[test]
fn an_id_that_would_be_split_into_two_audiences_is_refused() {
    let files = RegionFiles::example("eu-central")
        .append("[[resource]]\nid = 'https://api.eu.example/orders,v2'\naudience = 'stock'");
    assert_refused(for_broker(&files), "without a comma");
    assert_refused(for_quarkus(&files, QuarkusLevel::Offline), "without a comma");
    assert_refused(for_spring(&files, SpringLevel::Library), "without a comma");
}

#[test]
fn a_broker_checks_issuer_and_audience_and_ends_connections_with_their_tokens() {
    let file = for_broker(&region("ttl = '120s'")).unwrap();
    for (name, value) in [
        ("sasl.oauthbearer.expected.issuer", ISSUER),
        ("sasl.oauthbearer.expected.audience", ID),
        ("sasl.oauthbearer.jwks.endpoint.refresh.ms", "240000"),
        ("connections.max.reauth.ms", "120000"),
    ] {
        assert_sets(&file, &format!("listener.name.client.oauthbearer.{name}"), value);
    }
    assert!(file.contains(&format!("allowed.urls={ISSUER}/jwks")), "{file}");
}

#[test]
fn a_kafka_client_must_get_a_token_by_its_scopes_alone() {
    let for_client =
        |files: &RegionFiles, id: &str| export(files, |draft| kafka::fill_client(draft, id));
    let files = region("");
    assert_sets(&for_client(&files, "job").unwrap(), "sasl.oauthbearer.scope", "stock:read");
    assert_refused(for_client(&files, "unknown"), "is not a client");
    for advice in ["has no secret", "its `grants`", "its `resources`", "its `scopes`"] {
        assert_refused(for_client(&files, "orders-api"), advice);
    }
    let with_second = |scope: &str| {
        region("")
            .replace(&format!("[\"{ID}\"]"), &format!("['{ID}', 'urn:example:other']"))
            .append(&format!("[[resource]]\nid = 'urn:example:other'\nscopes = ['{scope}']"))
    };
    assert_refused(for_client(&with_second("stock:read"), "job"), "from `urn:example:other`");
    assert!(for_client(&with_second("other:read"), "job").is_ok());
    // A client without a scope of the resource has one fault, not also scopes that are ambiguous.
    let narrow = with_second("other:read").replace("[\"stock:read\"]", "['other:read']");
    let refusal = format!("{:?}", for_client(&narrow, "job").unwrap_err());
    assert!(refusal.contains("its `scopes`") && !refusal.contains("do not tell"), "{refusal}");
    // The region ignores this scope when it infers the resource.
    let with_openid = with_second("stock:read")
        .replace("[\"stock:read\", \"stock:write\"]", "['stock:read', 'openid']")
        .replace("[\"stock:read\"]", "['stock:read', 'openid']");
    assert_refused(for_client(&with_openid, "job"), "from `urn:example:other`");
}

#[test]
fn an_id_cannot_add_a_parameter_to_the_query() {
    let mut resource = region("").policy().resource(ID).unwrap().clone();
    resource.id = "urn:a&b".to_owned();
    assert_eq!(name_in_query(&resource), "stock");
    resource.audience = None;
    assert_eq!(name_in_query(&resource), "urn%3Aa%26b");
}
