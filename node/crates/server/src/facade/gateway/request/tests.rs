//! Tests of who a gateway is and what it asks: its caller must be able to choose neither.

use std::{net::IpAddr, sync::Arc};

use axum::{body::Body, extract::Request};
use exequatur_platform::{
    net::listener::{RemoteOrigin, RemotePeer},
    telemetry::logs::testing::LogLines,
};
use exequatur_policy::{
    client::{ClientAuth, ClientId, KnownCertificate},
    region_policy::RegionPolicy,
};
use exequatur_testkit::{
    MARKER,
    certificate::{Authority, Pair},
    http::{Answer, basic},
    jwt::payload_of,
    region::SECRET,
};
use http::request::Builder;
use tower::ServiceExt as _;

use crate::facade::{
    ClientAuthorities,
    router::router,
    tests::{
        failover::serving,
        lab::{Lab, files, read},
    },
};

const CREDENTIALS: &str = "exequatur-authorization";
const HOST: &str = "x-forwarded-host";
const FORWARDED: &str = "x-forwarded-client-cert";
const SIDECAR: [u8; 4] = [127, 0, 0, 6];
const ELSEWHERE: [u8; 4] = [192, 0, 2, 1];

/// Two services. `edge` has a secret, `mesh` and both twins have certificates, and `job` has the
/// certificate of `mesh`, but is no gateway. Neither is `batch`.
const TABLES: &str = r#"
[[resource]]
id            = "https://shop.example/api"
audience      = "shop"
introspect_as = ["edge", "mesh", "twin-1", "twin-2"]
[[resource]]
id            = "https://till.example/api"
audience      = "till"
introspect_as = ["edge"]
[[client]]
id           = "edge"
auth         = { secret_sha256 = ["SECRET_HASH"] }
grants       = ["token-exchange"]
resources    = ["https://shop.example/api", "https://till.example/api"]
provider_ids = ["gateway"]
route = [
    { host = "shop.example", resource = "shop" },
    { host = "admin.example", resource = "shop", roles = ["admin"] },
    { host = "login.example", resource = "shop", exchange = true },
    { host = "till.example:8443", resource = "till" },
    { host = "api.example", resource = "shop" },
    { host = "api.example", path = "/admin", resource = "shop", roles = ["admin"] },
    { host = "api.example", path = "/us/", resource = "reports", border = { to = "us-east", purpose = "billing", secret_file = "us" } },
]
[[client]]
id     = "mesh"
auth   = { certificate_authority = "ca.pem", uri_name = "spiffe://lab/mesh" }
grants = []
certificate_forwarded_by = ["127.0.0.6"]
route  = [{ host = "shop.example", resource = "shop" }]
[[client]]
id     = "job"
auth   = { certificate_authority = "ca.pem", uri_name = "spiffe://lab/mesh" }
grants = []
certificate_forwarded_by = ["127.0.0.6"]
[[client]]
id     = "batch"
auth   = { certificate_authority = "ca.pem", uri_name = "spiffe://lab/batch" }
grants = []
certificate_forwarded_by = ["192.0.2.8"]
[[client]]
id     = "twin-1"
auth   = { certificate_authority = "ca.pem", uri_name = "spiffe://lab/twin" }
grants = []
certificate_forwarded_by = ["192.0.2.9"]
[[client]]
id     = "twin-2"
auth   = { certificate_authority = "ca.pem", uri_name = "spiffe://lab/twin" }
grants = []
certificate_forwarded_by = ["192.0.2.9"]
"#;

/// A region with these tables, and a token for `shop`.
struct Shop {
    lab: Lab,
    authority: Authority,
    token: String,
}

impl Shop {
    async fn start() -> Self {
        Self::start_changed(std::convert::identity).await
    }

    async fn start_changed(change: fn(RegionPolicy) -> RegionPolicy) -> Self {
        Self::start_with(async |policy| {
            let mut lab = Lab::start().await;
            lab.confirm();
            lab.install(change(policy), None);
            lab
        })
        .await
    }

    /// Starts the endpoints that `serve` makes of the policy.
    async fn start_with(serve: impl AsyncFnOnce(RegionPolicy) -> Lab) -> Self {
        let authority = Authority::new("gateways");
        let policy = files().append(TABLES).add_file("ca.pem", &authority.pem).policy();
        let authorities = ClientAuthorities::load(&policy).unwrap();
        let mut lab = serve(policy).await;
        lab.facade_mut().authorities = Arc::new(authorities);
        let token = lab.provider_token("1");
        let mut shop = Self { lab, authority, token };
        let exchanged = shop.send(shop.by_edge("shop;exchange=true")).await;
        exchanged
            .header("authorization")
            .strip_prefix("Bearer ")
            .unwrap()
            .clone_into(&mut shop.token);
        shop
    }

    /// Returns a request to a path below `/verify`.
    fn below_verify(&self, path: &str) -> Builder {
        Request::get(format!("{}/verify{path}", self.lab.facade.documents.base_path))
    }

    /// Returns a question without a token and without credentials. `rest` begins with the resource,
    /// or with `-`.
    fn bare(&self, rest: &str) -> Builder {
        let name = if rest.starts_with('-') { "" } else { "resource=" };
        self.below_verify(&format!("/{name}{rest}"))
    }

    /// Returns a question about a request with the token, without credentials.
    fn question(&self, rest: &str) -> Builder {
        self.bare(rest).header("authorization", format!("Bearer {}", self.token))
    }

    fn by_edge(&self, rest: &str) -> Builder {
        with_secret(self.question(rest))
    }

    async fn send(&self, question: Builder) -> Answer {
        let request = question.body(Body::from("resource=shop&exchange=true")).unwrap();
        read(router(Arc::clone(&self.lab.facade)).oneshot(request).await.unwrap()).await
    }

    /// Returns the status, and the id of a refusal.
    async fn verdict(&self, question: Builder) -> String {
        let answer = self.send(question).await;
        let id = answer.json["error_id"].as_str().unwrap_or("allowed");
        format!("{} {id}", answer.status)
    }
}

fn with_secret(question: Builder) -> Builder {
    question.header(CREDENTIALS, basic("edge", SECRET))
}

fn peer(address: [u8; 4], pair: Option<&Pair>) -> RemotePeer {
    let origin = RemoteOrigin::Network((IpAddr::from(address), 443).into());
    RemotePeer {
        origin,
        certificates: pair.map(|pair| vec![pair.certificate.der().clone()].into()),
    }
}

/// Returns what Istio's sidecar says of a client.
fn described(name: &str) -> String {
    format!("By=spiffe://lab/node;Hash={};Subject=\"\";URI=spiffe://lab/{name}", "ab".repeat(32))
}

#[tokio::test]
async fn the_first_segment_of_the_path_has_the_whole_question() {
    let shop = Shop::start().await;
    for (rest, expected) in [
        ("shop", "200 allowed"),
        ("https%3A%2F%2Fshop.example%2Fapi;client_id=edge", "200 allowed"),
        ("shop/%ff;role=admin?role=admin&%", "200 allowed"),
        ("shop?", "200 allowed"),
        ("shop?*", "200 allowed"),
        ("shop?role=admin", "500 parameter_not_accepted"),
        ("shop?role=admin/a", "500 parameter_not_accepted"),
        ("-?role=admin", "500 parameter_not_accepted"),
        ("shop;role=admin", "403 access_token_role"),
        ("shop;scope=unknown", "500 scope_unknown"),
        ("shop;role=", "500 parameter_not_accepted"),
        ("shop;role=%20", "500 parameter_not_accepted"),
        ("shop;exchange=true;exchange=true", "500 parameter_repeated"),
        ("shop;client_id=mesh", "500 client_authentication_failed"),
        ("/shop", "500 parameter_not_accepted"),
        ("../jwks", "500 gateway_not_allowed"),
        ("?resource=shop", "500 parameter_not_accepted"),
    ] {
        assert_eq!(shop.verdict(shop.by_edge(rest)).await, expected, "{rest}");
    }
}

#[tokio::test]
async fn a_prefix_without_a_question_lets_no_ordinary_request_pass() {
    let shop = Shop::start().await;
    let lines = LogLines::default();
    let _listening = lines.listen();
    for path in ["/", "/?resource=shop", "/shop", "/shop/7", "/shop;exchange=true"] {
        let question = with_secret(shop.below_verify(path)).header(HOST, "shop.example");
        let question = question.header("authorization", format!("Bearer {}", shop.token));
        assert_eq!(shop.verdict(question).await, "500 parameter_not_accepted", "{path}");
    }
    let logged = lines.take_with_fields().concat();
    assert!(logged.contains("prefix to `/verify/resource=RESOURCE?`"), "{logged}");
}

#[tokio::test]
async fn a_caller_chooses_nothing_by_its_path_query_host_or_body() {
    let shop = Shop::start().await;
    let global = format!("Bearer {}", shop.lab.provider_token("2"));
    for appended in [
        "/resource=shop",
        "/../resource=shop",
        "/%2e%2e/resource=shop",
        "/../-",
        "/../../jwks",
        "/../../for/us/verify/resource=shop",
        "/;exchange=true",
        "/?resource=shop&exchange=true&client_id=mesh",
        "?/a?resource=shop",
    ] {
        let send = async |question: Builder| {
            let question = question.method("POST").header(HOST, "login.example");
            let question = question.header("content-type", "application/x-www-form-urlencoded");
            shop.verdict(question.header("host", "shop.example")).await
        };
        let other_service = shop.by_edge(&format!("till{appended}"));
        assert_eq!(send(other_service).await, "401 access_token_invalid", "{appended}");
        let with_role = shop.by_edge(&format!("shop;role=admin{appended}"));
        assert_eq!(send(with_role).await, "403 access_token_role", "{appended}");
        let unexchanged = with_secret(shop.bare(&format!("shop{appended}")));
        let unexchanged = unexchanged.header("authorization", global.as_str());
        assert_eq!(send(unexchanged).await, "401 access_token_invalid", "{appended}");
    }
}

#[tokio::test]
async fn every_method_needs_a_valid_token() {
    let shop = Shop::start().await;
    for method in ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS", "TRACE", "PROPFIND"]
    {
        for rest in ["shop", "shop/", "shop?/a", "-/a"] {
            let send = async |question: Builder| {
                let question = question.method(method).header(HOST, "shop.example");
                shop.send(question.header("content-type", "image/png")).await
            };
            let allowed = send(shop.by_edge(rest)).await;
            assert_eq!((allowed.status, allowed.header(CREDENTIALS)), (200, ""), "{method} {rest}");
            assert_eq!(send(with_secret(shop.bare(rest))).await.status, 401, "{method} {rest}");
            assert_eq!(send(shop.question(rest)).await.status, 500, "{method} {rest}");
        }
    }
}

#[tokio::test]
async fn a_route_is_named_exactly_and_a_host_does_not_select_among_paths() {
    let shop = Shop::start().await;
    let ask = |path: &str| {
        let question = with_secret(shop.below_verify(path)).header(HOST, "api.example");
        shop.verdict(question.header("authorization", format!("Bearer {}", shop.token)))
    };
    for (path, expected) in [
        ("?route=api.example/", "200 allowed"),
        ("/route=api.example%2F?/admin/", "200 allowed"),
        ("?route=api.example/admin/", "403 access_token_role"),
        ("/route=api.example%2Fadmin%2F?/", "403 access_token_role"),
        ("?route=api.example/admin", "403 gateway_route_unknown"),
        ("?route=api.example/other/", "403 gateway_route_unknown"),
        // The gateway's file is from before a change of the route's border.
        ("?route=api.example/@us-east", "403 gateway_route_unknown"),
        ("?route=api.example/us/", "403 gateway_route_unknown"),
        ("?route=api.example/us/@ap-southeast", "403 gateway_route_unknown"),
        ("/-?/admin/", "403 gateway_route_unknown"),
        ("?route=api.example/&exchange=true", "500 parameter_not_accepted"),
        ("?route=api.example/admin/&resource=shop", "500 parameter_not_accepted"),
        ("?route=api.example/&route=api.example/admin/", "500 parameter_repeated"),
    ] {
        assert_eq!(ask(path).await, expected, "{path}");
    }
}

#[tokio::test]
async fn a_stand_in_asks_to_repeat_a_request_for_a_border() {
    let shop = Shop::start_with(serving).await;
    let question = with_secret(shop.below_verify("?route=api.example/us/@us-east"));
    let global = format!("Bearer {}", shop.lab.provider_token("2"));
    assert_eq!(
        shop.verdict(question.header("authorization", global)).await,
        "503 home_region_needed"
    );
}

#[tokio::test]
async fn a_refusal_has_its_body_in_a_header_and_speaks_to_a_developer() {
    let shop = Shop::start().await;
    let answer = shop.send(shop.by_edge("shop;role=admin")).await;
    assert_eq!(answer.header("exequatur-error"), answer.body);
    assert!(answer.member("error_description").contains("A new token helps only"), "{answer:?}");
    let empty = with_secret(shop.bare("shop;exchange=true")).header("authorization", "Bearer ");
    assert_eq!(shop.verdict(empty).await, "401 access_token_missing");
}

#[tokio::test]
async fn only_one_listed_host_selects_a_service() {
    let shop = Shop::start().await;
    let unknown = "403 gateway_route_unknown";
    let cases: [(&[&str], &str); 12] = [
        (&["shop.example"], "200 allowed"),
        (&["SHOP.example:8080"], "200 allowed"),
        (&["admin.example"], "403 access_token_role"),
        (&["till.example:8443"], "401 access_token_invalid"),
        (&["till.example"], unknown),
        (&["shop"], unknown),
        (&["a.shop.example"], unknown),
        (&["shop.example."], unknown),
        (&["till.example:8443@shop.example"], unknown),
        (&["shop.example, admin.example"], unknown),
        (&["shop.example", "admin.example"], unknown),
        (&[], "500 parameter_missing"),
    ];
    for (hosts, expected) in cases {
        let question = shop.by_edge("-?/a").header("host", "shop.example");
        let question = hosts.iter().fold(question, |question, host| question.header(HOST, *host));
        assert_eq!(shop.verdict(question).await, expected, "{hosts:?}");
    }
    // The hosts of one client are not those of another.
    let other = shop.question("-").header(CREDENTIALS, basic("gateway", SECRET));
    assert_eq!(shop.verdict(other.header(HOST, "shop.example")).await, unknown);
    let widened = shop.by_edge("-;exchange=true").header(HOST, "shop.example");
    assert_eq!(shop.verdict(widened).await, "500 parameter_not_accepted");

    let global = format!("Bearer {}", shop.lab.provider_token("2"));
    let at = |host: &str| {
        with_secret(shop.bare("-")).header("authorization", global.as_str()).header(HOST, host)
    };
    assert_eq!(shop.verdict(at("shop.example")).await, "401 access_token_invalid");
    let exchanged = shop.send(at("login.example")).await;
    let token = exchanged.header("authorization").strip_prefix("Bearer ").unwrap();
    assert_eq!(payload_of(token)["aud"], "https://shop.example/api");
}

#[tokio::test]
async fn a_stand_in_applies_the_hosts_of_the_home_region_only_below_its_path() {
    let shop = Shop::start_with(serving).await;
    assert_eq!(payload_of(&shop.token)["iss"], "https://eu-central.id.example");
    // The region that stands in has a gateway with the same id and secret, but another host.
    let mut own = Lab::start().await;
    own.confirm();
    let tables = TABLES.replace("host = \"shop.example\"", "host = \"own.example\"");
    own.install(files().append(&tables).add_file("ca.pem", &shop.authority.pem).policy(), None);
    own.facade_mut().stand_ins.push(Arc::clone(&shop.lab.facade));
    let unknown = (403, "gateway_route_unknown");
    for (path, host, expected) in [
        ("/for/eu-central/verify/-?/a", "shop.example", (200, "")),
        ("/for/eu-central/verify/resource=shop/a", "own.example", (200, "")),
        ("/for/eu-central/verify/-", "admin.example", (403, "access_token_role")),
        ("/for/eu-central/verify/-", "own.example", unknown),
        ("/for/eu-central/verify/-/../../../../verify/-", "own.example", unknown),
        ("/for/eu-central/verify/", "shop.example", (500, "parameter_not_accepted")),
        ("/verify/-", "shop.example", unknown),
        ("/verify/-/../../for/eu-central/verify/-", "shop.example", unknown),
    ] {
        let question = with_secret(Request::put(path)).header(HOST, host);
        let question = question.header("authorization", format!("Bearer {}", shop.token));
        let request = question.body(Body::empty()).unwrap();
        let answer = read(router(Arc::clone(&own.facade)).oneshot(request).await.unwrap()).await;
        let id = answer.json["error_id"].as_str().unwrap_or_default();
        assert_eq!((answer.status, id), expected, "{path} {host}");
    }
    // Its own host is known at its own path: only the token is missing.
    let question = with_secret(Request::get("/verify/-")).header(HOST, "own.example");
    let request = question.body(Body::empty()).unwrap();
    let answer = read(router(Arc::clone(&own.facade)).oneshot(request).await.unwrap()).await;
    assert_eq!(answer.error_id(), "access_token_missing");
}

#[tokio::test]
async fn a_secret_counts_in_exactly_one_of_two_headers() {
    let shop = Shop::start().await;
    let of_one_hop = "proxy-authorization";
    let repeated = "500 client_authentication_repeated";
    let cases: [(&[&str], &str); 5] = [
        (&[CREDENTIALS], "200 allowed"),
        (&[of_one_hop], "200 allowed"),
        (&[CREDENTIALS, of_one_hop], repeated),
        (&[CREDENTIALS, CREDENTIALS], repeated),
        (&[of_one_hop, of_one_hop], repeated),
    ];
    for (names, expected) in cases {
        let add = |question: Builder, name: &&str| question.header(*name, basic("edge", SECRET));
        let question = names.iter().fold(shop.question("shop"), add);
        assert_eq!(shop.verdict(question).await, expected, "{names:?}");
    }
}

#[tokio::test]
async fn missing_and_wrong_credentials_have_a_few_lines_in_the_log() {
    let shop = Shop::start().await;
    let lines = LogLines::default();
    let _listening = lines.listen();
    for _ in 0..10 {
        assert_eq!(shop.verdict(shop.question("shop")).await, "500 client_authentication_missing");
    }
    let logged = lines.take_with_fields();
    let names_proxy = |line: &&String| line.contains("dropped `Proxy-Authorization`");
    assert_eq!(logged.iter().filter(names_proxy).count(), 3, "{logged:?}");
    let wrong = shop.question("shop").header(CREDENTIALS, basic("edge", MARKER));
    assert_eq!(shop.verdict(wrong).await, "500 client_authentication_failed");
    assert!(lines.take_with_fields().concat().contains("the secret does not match"));
}

#[tokio::test]
async fn each_mistake_in_a_gateways_configuration_has_a_line_in_the_log() {
    let shop = Shop::start().await;
    let lines = LogLines::default();
    let _listening = lines.listen();
    let with_proof = with_secret(shop.bare("shop")).header("authorization", "DPoP a");
    for (question, expected) in [
        (with_secret(shop.below_verify("?resource=%")), "request_malformed"),
        (with_secret(shop.below_verify("?client_id=a&client_id=a")), "parameter_repeated"),
        (shop.by_edge("shop?role=admin"), "Separate them with `;`"),
        (shop.by_edge("-"), "no readable `x-forwarded-host`"),
        (with_proof, "no readable `x-forwarded-method`"),
    ] {
        assert_eq!(shop.send(question).await.status, 500, "{expected}");
        let logged = lines.take_with_fields().concat();
        assert!(logged.contains(expected), "{expected}: {logged}");
    }
}

#[tokio::test]
async fn a_certificate_names_the_one_gateway_that_accepts_it() {
    let shop = Shop::start().await;
    let [mesh, twin, other] =
        ["mesh", "twin", "other"].map(|name| shop.authority.sign(&format!("spiffe://lab/{name}")));
    let foreign = Authority::new("others").sign("spiffe://lab/mesh");
    let failed = "500 client_authentication_failed";
    for (pair, rest, expected) in [
        (&mesh, "shop", "200 allowed"),
        (&mesh, "-", "200 allowed"),
        (&mesh, "till", "500 gateway_not_allowed"),
        (&mesh, "shop;client_id=twin-1", failed),
        (&twin, "shop", failed),
        (&twin, "shop?/?client_id=twin-1", failed),
        (&twin, "shop;client_id=twin-1", "200 allowed"),
        (&other, "shop", failed),
        (&foreign, "shop", failed),
        (&foreign, "shop;client_id=mesh", failed),
    ] {
        let question = shop.question(rest).header(HOST, "shop.example");
        let question = question.extension(peer(ELSEWHERE, Some(pair)));
        assert_eq!(shop.verdict(question).await, expected, "{rest}");
    }
}

#[tokio::test]
async fn no_header_turns_a_gateway_with_a_certificate_into_another_client() {
    let shop = Shop::start().await;
    let mesh = shop.authority.sign("spiffe://lab/mesh");
    let expired = shop.authority.sign_after("spiffe://lab/mesh", |certificate| {
        certificate.not_after = rcgen::date_time_ymd(1980, 1, 1);
    });
    let repeated = "500 client_authentication_repeated";
    for pair in [&mesh, &expired] {
        for name in [CREDENTIALS, "proxy-authorization"] {
            for (rest, expected) in
                [("shop", repeated), ("shop;client_id=mesh", "500 client_authentication_failed")]
            {
                let question = shop.question(rest).header(name, basic("edge", SECRET));
                let question = question.extension(peer(ELSEWHERE, Some(pair)));
                assert_eq!(shop.verdict(question).await, expected, "{name} {rest}");
            }
        }
    }
    let behind_sidecar = shop.by_edge("shop").header(FORWARDED, described("mesh"));
    assert_eq!(shop.verdict(behind_sidecar.extension(peer(SIDECAR, None))).await, repeated);
    // The certificate of the connection counts, also at the address of a trusted proxy.
    let other = shop.authority.sign("spiffe://lab/other");
    let question = shop.question("shop").header(FORWARDED, described("mesh"));
    let question = question.extension(peer(SIDECAR, Some(&other)));
    assert_eq!(shop.verdict(question).await, "500 client_authentication_failed");
    // A gateway with a secret may have a certificate that is no gateway's.
    for pair in [&other, &shop.authority.sign("spiffe://lab/batch")] {
        let question = shop.by_edge("shop").extension(peer(ELSEWHERE, Some(pair)));
        assert_eq!(shop.verdict(question).await, "200 allowed");
    }
}

#[tokio::test]
async fn a_forwarded_certificate_counts_only_from_the_proxies_of_its_client() {
    let shop = Shop::start().await;
    let [mesh, twin] = ["mesh", "twin"].map(described);
    let appended = format!("{mesh},{twin}");
    let failed = "500 client_authentication_failed";
    let missing = "500 client_authentication_missing";
    for (address, rest, values, expected) in [
        (SIDECAR, "shop", vec![&mesh], "200 allowed"),
        (SIDECAR, "shop;client_id=mesh", vec![&mesh], "200 allowed"),
        (SIDECAR, "shop", vec![], missing),
        (ELSEWHERE, "shop", vec![&mesh], missing),
        ([192, 0, 2, 9], "shop", vec![&mesh], failed),
        (SIDECAR, "shop;client_id=twin-1", vec![&twin], failed),
        (SIDECAR, "shop;client_id=mesh", vec![&twin], failed),
        (SIDECAR, "shop", vec![&appended], failed),
        (SIDECAR, "shop", vec![&mesh, &twin], failed),
    ] {
        let add = |question: Builder, value: &&String| question.header(FORWARDED, value.as_str());
        let question = values.iter().fold(shop.question(rest), add).extension(peer(address, None));
        assert_eq!(shop.verdict(question).await, expected, "{address:?} {rest} {values:?}");
    }
    // Only a gateway's question is authenticated in this way.
    let path = format!("{}/introspect", shop.lab.facade.documents.base_path);
    let request = Request::post(path).header("content-type", "application/x-www-form-urlencoded");
    let request = request.header(FORWARDED, mesh.as_str()).extension(peer(SIDECAR, None));
    let request = request.body(Body::from("client_id=mesh&token=a")).unwrap();
    let answer = read(router(Arc::clone(&shop.lab.facade)).oneshot(request).await.unwrap()).await;
    assert_eq!(answer.error_id(), "introspection_unauthenticated");
}

#[tokio::test]
async fn a_forwarded_name_counts_only_as_the_single_uri() {
    let mesh = described("mesh");
    let without_uri = mesh.replace(";URI=spiffe://lab/mesh", "");
    for (rest, value, cause) in [
        ("shop", format!("{mesh};DNS=mesh.example"), "has DNS names"),
        ("shop", format!("{mesh};URI=spiffe://lab/mesh"), "a single plain `URI`"),
        ("shop", without_uri.clone(), "has no URI"),
        ("shop;client_id=mesh", without_uri, "has no URI"),
    ] {
        // A region logs only a few refusals of one kind.
        let shop = Shop::start().await;
        let lines = LogLines::default();
        let _listening = lines.listen();
        let question = shop.question(rest).header(FORWARDED, value).extension(peer(SIDECAR, None));
        assert_eq!(shop.verdict(question).await, "500 client_authentication_failed", "{cause}");
        let logged = lines.take_with_fields().concat();
        assert!(logged.contains(cause), "{cause}: {logged}");
    }
}

#[tokio::test]
async fn a_forwarded_digest_needs_no_uri_but_the_same_fields() {
    let by_digest = |mut policy: RegionPolicy| {
        let mesh = policy.clients.get_mut(&ClientId::new("mesh")).unwrap();
        mesh.auth = ClientAuth::Certificate(KnownCertificate::Itself(vec![[0xab; 32]]));
        policy
    };
    let shop = Shop::start_changed(by_digest).await;
    let failed = "500 client_authentication_failed";
    for (byte, fields, expected) in [
        ("ab", "", "200 allowed"),
        ("ab", ";URI=", "200 allowed"),
        ("ab", ";URI=spiffe://lab/other", "200 allowed"),
        ("ab", ";DNS=mesh.example", failed),
        ("cd", "", failed),
    ] {
        let value = format!("Hash={}{fields}", byte.repeat(32));
        let question = shop.question("shop").header(FORWARDED, value);
        let question = question.extension(peer(SIDECAR, None));
        assert_eq!(shop.verdict(question).await, expected, "{byte} {fields}");
    }
}

#[tokio::test]
async fn nothing_of_a_callers_url_is_logged_recorded_or_answered() {
    let shop = Shop::start().await;
    let lines = LogLines::default();
    let _listening = lines.listen();
    let mut seen = String::new();
    for question in ["shop", "till", "-", "shop;role=admin", "shop;a=b", "unknown"] {
        for is_authenticated in [true, false] {
            let request = shop.question(&format!("{question}/{MARKER}?{MARKER}={MARKER}"));
            let request = if is_authenticated { with_secret(request) } else { request };
            seen.push_str(&shop.send(request.header(HOST, MARKER)).await.searchable_text());
        }
    }
    let logged = lines.take_with_fields().concat();
    let recorded = format!("{:?}", shop.lab.records("refused").await);
    for text in [seen, logged, recorded] {
        assert!(text.contains("gateway_route_unknown") && !text.contains(MARKER), "{text}");
    }
}
