//! What HTTP itself can carry wrongly: media types, codings, query, methods, addresses, hosts and
//! headers (RFC 9110, RFC 6749 section 3.2). The tests of the serve loop's own limits are next to it.

use exequatur_testkit::{
    Lab, MARKER,
    case::{Case, granted, refused, stranger},
    http::{FORM, HttpRequest},
    lab::{INTROSPECT, REVOKE, TOKEN},
    region::{ISSUER, OTHER_HOST, SECRET},
    request::OAuthRequest,
};
use serde_json::json;

const TYPE: &str = "content_type_unsupported";
const MALFORMED: &str = "request_malformed";
const NOT_FOUND: &str = "not_found";
const NOT_ALLOWED: &str = "method_not_allowed";
const WRONG_REGION: &str = "wrong_region";
/// Addresses of documents that anyone may read.
const DOCUMENTS: [&str; 5] = [
    "/eu/jwks",
    "/eu/.well-known/openid-configuration",
    "/.well-known/oauth-authorization-server/eu",
    "/eu/jwks/status-lists",
    "/eu/jwks/border-grants",
];

#[test]
fn non_form_request_is_refused() {
    let lab = Lab::start();
    let mut cases = queries(&lab);
    cases.extend(bodies(&lab));
    lab.judge(&cases, 0);
}

#[test]
fn unknown_path_method_or_host_is_refused() {
    let lab = Lab::start();
    let mut cases = methods(&lab);
    cases.extend(addresses(&lab));
    cases.extend(hosts(&lab));
    cases.extend(headers(&lab));
    lab.judge(&cases, 0);
}

fn request(lab: &Lab) -> OAuthRequest {
    lab.exchange(&lab.subject_token())
}

/// One body of each kind; the unit tests of `Form` have the others.
fn bodies(lab: &Lab) -> [Case; 8] {
    let raw = |body: &[u8]| OAuthRequest::new(TOKEN).raw(body);
    let long = |bytes: usize| raw(&[b"grant_type=", &vec![b'a'; bytes - 11][..]].concat());
    let more = request(lab).and_raw(&b"&a=1".repeat(50));
    [
        stranger("no content type", request(lab).content_type(None), TYPE),
        stranger("two content types", request(lab).header("Content-Type", FORM), TYPE),
        granted(
            "a charset",
            request(lab).content_type(Some(&format!("{FORM};charset=\"Latin1\""))),
        ),
        stranger("a coding", request(lab).header("Content-Encoding", "gzip"), TYPE),
        stranger("gzip that does not say so", raw(&[0x1f, 0x8b, 8, 0, 0, 0]), MALFORMED),
        stranger("64 KiB", long(65_536), "client_authentication_missing"),
        stranger("64 KiB and one byte", long(65_537), "body_too_large"),
        granted("60 parameters", more),
    ]
}

fn queries(lab: &Lab) -> Vec<Case> {
    let mut cases = Vec::new();
    for path in [TOKEN, INTROSPECT, REVOKE] {
        let secret = format!("client_id=gateway&client_secret={SECRET}");
        for query in [secret.as_str(), MARKER, ""] {
            let request = request(lab).set("token", MARKER).target(&format!("{path}?{query}"));
            cases.push(stranger(format!("{path}?{query}"), request, "parameter_in_query"));
        }
    }
    cases
}

fn methods(lab: &Lab) -> Vec<Case> {
    let sent = |method: &str, path: &str| request(lab).method(method).target(path);
    let overridden = sent("GET", TOKEN).header("X-HTTP-Method-Override", "POST");
    let mut cases = vec![
        stranger("OPTIONS *", sent("OPTIONS", "*"), NOT_FOUND),
        stranger("another method elsewhere", overridden.set("_method", "POST"), NOT_ALLOWED),
    ];
    let posted = [TOKEN, INTROSPECT, REVOKE].map(|path| (path, "post"));
    for (path, method) in posted.into_iter().chain(DOCUMENTS.map(|path| (path, MARKER))) {
        cases.push(stranger(format!("{method} {path}"), sent(method, path), NOT_ALLOWED));
    }
    cases
}

/// Addresses that another server might read as one of ours.
fn addresses(lab: &Lab) -> Vec<Case> {
    [
        "/",
        "/eu",
        "/token",
        "/eu/token/",
        "/eu//token",
        "/EU/token",
        "/eu/x/../token",
        "/eu/%74oken",
        "/eu/token%00",
        "/eu/token;jsessionid=1",
        "/us/token",
        "/metrics",
        "/admin",
        "/eu/errors/Zq7planted",
        "/eu/errors/..%2f..%2fetc%2fpasswd",
        "/.well-known/openid-configuration",
    ]
    .map(|path| {
        let method = if path.starts_with("/eu/errors/") { "GET" } else { "POST" };
        let request = request(lab).target(path).method(method);
        stranger(format!("{method} {path}"), request, NOT_FOUND)
    })
    .into()
}

fn hosts(lab: &Lab) -> Vec<Case> {
    let at = |host: &str| request(lab).header("Host", host);
    let in_line = request(lab).target(&format!("http://{OTHER_HOST}{TOKEN}"));
    let mut cases = vec![
        stranger("another region's host", at(OTHER_HOST), WRONG_REGION),
        stranger("its host in capitals", at(&OTHER_HOST.to_uppercase()), WRONG_REGION),
        stranger("its host with the port", at(&format!("{OTHER_HOST}:443")), WRONG_REGION),
        stranger("its host in the request line", in_line.header("Host", OTHER_HOST), WRONG_REGION),
        granted("this region's host", at("eu.exequatur.example")),
        granted("a host of no region", at("zq.example")),
    ];
    for (path, method) in
        [(INTROSPECT, "POST"), (REVOKE, "POST"), ("/eu/jwks", "GET"), ("/nowhere", "GET")]
    {
        let request = at(OTHER_HOST).target(path).method(method);
        cases.push(stranger(format!("another region's host: {path}"), request, WRONG_REGION));
    }
    cases
}

/// Headers by which a stranger would speak for a proxy, or choose what only the node may choose.
fn headers(lab: &Lab) -> Vec<Case> {
    let with = |name: &str, value: &str| request(lab).header(name, value);
    let mut cases: Vec<Case> = [
        ("X-Forwarded-Host", OTHER_HOST),
        ("X-Forwarded-For", MARKER),
        ("Forwarded", "for=Zq7planted;host=us.exequatur.example"),
        ("X-Client-Cert", MARKER),
        ("Client-Cert", ":Zq7planted:"),
        ("X-Original-URL", "/admin"),
        ("X-Request-Id", MARKER),
        ("traceparent", MARKER),
        ("Origin", "https://zq7planted.example"),
        ("Cookie", MARKER),
        ("Accept", "application/x-Zq7planted"),
        ("Accept-Encoding", "gzip, br"),
        ("Range", "bytes=0-1"),
        ("If-None-Match", "*"),
    ]
    .map(|(name, value)| granted(format!("{name}: {value}"), with(name, value)))
    .into();
    cases.push(refused("DPoP: Zq7planted", with("DPoP", MARKER), "proof_invalid"));
    for name in ["X-Request-Id", "X-Client-Cert"] {
        let request = with(name, MARKER).anonymous();
        cases.push(stranger(format!("{name} alone"), request, "client_authentication_missing"));
    }
    cases
}

#[test]
fn wrong_method_gets_allow_header_and_head_no_body() {
    let lab = Lab::start();
    let send = |method: &str, path: &str| HttpRequest::new(method, path).send(lab.public());
    for path in [TOKEN, INTROSPECT, REVOKE] {
        for method in ["GET", "HEAD", "OPTIONS", "DELETE"] {
            let answer = send(method, path);
            assert_eq!((answer.status, answer.header("allow")), (405, "POST"), "{method} {path}");
            assert_eq!(answer.header("cache-control"), "no-store");
            assert_eq!(answer.header("access-control-allow-origin"), "");
            assert_eq!(answer.body.is_empty(), method == "HEAD", "{method} {path}");
        }
    }
    for path in DOCUMENTS {
        let answer = send("POST", path);
        assert_eq!((answer.status, answer.header("allow")), (405, "GET,HEAD"), "{path}");
    }
}

#[test]
fn public_documents_do_not_depend_on_the_request() {
    let lab = Lab::start();
    let fetch = |method: &str, path: &str| {
        HttpRequest::new(method, path)
            .header("Origin", &format!("https://{MARKER}.example"))
            .header("X-Forwarded-Host", MARKER)
            .header("Host", "zq.example")
            .send(lab.public())
    };
    let [jwks, openid, oauth, lists, grants] = DOCUMENTS.map(|path| fetch("GET", path));
    for (answer, path) in [&jwks, &openid, &oauth, &lists, &grants].into_iter().zip(DOCUMENTS) {
        assert_eq!((answer.status, answer.header("access-control-allow-origin")), (200, "*"));
        assert_eq!(answer.header("access-control-allow-credentials"), "");
        assert!(answer.header("cache-control").starts_with("public"), "{answer:?}");
        assert!(!answer.searchable_text().contains(MARKER), "{answer:?}");
        let head = fetch("HEAD", path);
        assert_eq!((head.status, head.body.len()), (200, 0));
        assert_eq!(head.header("content-length"), answer.body.len().to_string());
    }
    assert_eq!(openid.body, oauth.body);
    assert_eq!(openid.json["issuer"], ISSUER);
    let private = ["d", "p", "q", "dp", "dq", "qi", "k"];
    for key in jwks.json["keys"].as_array().unwrap() {
        assert!(private.iter().all(|member| key[member].is_null()), "{key}");
    }
}

#[test]
fn service_status_needs_no_credentials() {
    let lab = Lab::start();
    let answer = HttpRequest::new("GET", "/eu/in-service").send(lab.public());
    assert_eq!((answer.status, answer.body.as_str()), (204, ""));
    assert_eq!(answer.header("cache-control"), "no-store");
    let posted = HttpRequest::new("POST", "/eu/in-service").send(lab.public());
    assert_eq!((posted.status, posted.header("allow")), (405, "GET,HEAD"));
}

#[test]
fn metadata_has_members_that_libraries_require() {
    let lab = Lab::start();
    let metadata = HttpRequest::new("GET", DOCUMENTS[1]).send(lab.public()).json;
    assert_eq!(metadata["id_token_signing_alg_values_supported"], json!(["ES256"]));
    assert_eq!(metadata["authorization_endpoint"], format!("{ISSUER}/authorize"));
    let grants = metadata["grant_types_supported"].as_array().unwrap();
    assert!(!grants.contains(&json!("authorization_code")), "{grants:?}");
    let query = format!("response_type=code&redirect_uri=https%3A%2F%2F{MARKER}.example");
    for method in ["GET", "POST"] {
        let request = HttpRequest::new(method, &format!("/eu/authorize?{query}"));
        let answer = request.send(lab.public());
        assert_eq!((answer.status, answer.header("location")), (400, ""), "{method}");
        assert!(answer.body.starts_with("login_not_offered\n"), "{answer:?}");
        assert!(!answer.searchable_text().contains(MARKER), "{answer:?}");
    }
}

#[test]
fn every_error_uri_resolves_to_its_own_text() {
    let lab = Lab::start();
    for id in exequatur_core::refusal::RefusalId::catalogue() {
        let answer = HttpRequest::new("GET", &format!("/eu/errors/{id}")).send(lab.public());
        assert_eq!(answer.status, 200, "{id}");
        assert!(answer.body.starts_with(&format!("{id}\n")), "{answer:?}");
        assert_eq!(answer.header("content-type"), "text/plain; charset=utf-8");
    }
}
