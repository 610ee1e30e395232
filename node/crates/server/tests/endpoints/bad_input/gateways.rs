//! Questions of gateways about requests of others (RFC 6750, RFC 9110 section 11.7). A fault of the
//! gateway must never look like one of the client.

use exequatur_testkit::{
    Lab, MARKER,
    http::{Answer, HttpRequest, basic},
    lab::VERIFY,
    region::{ORDERS, SECRET},
    request::OAuthRequest,
};

/// The headers that a service gets.
const HEADERS: [&str; 7] = [
    "authorization",
    "exequatur-as-of",
    "exequatur-claims",
    "exequatur-client",
    "exequatur-roles",
    "exequatur-scope",
    "exequatur-subject",
];

/// Returns a question about a request without a token.
fn bare(query: &str) -> HttpRequest {
    let request = HttpRequest::new("GET", &format!("{VERIFY}?resource={ORDERS}{query}"));
    request.header("Exequatur-Authorization", &basic("watcher", SECRET))
}

fn verify(token: &str, query: &str) -> HttpRequest {
    bare(query).header("Authorization", &format!("Bearer {token}"))
}

#[test]
fn gateway_gets_non_empty_identity_headers() {
    let lab = Lab::start();
    let token = lab.issued();
    let by_form = OAuthRequest::new(VERIFY).basic("watcher", SECRET);
    let by_form = by_form.set("resource", ORDERS).set("token", &token).set("scope", "orders:read");
    let mut answers: Vec<Answer> = ["", "&scope=orders:read&role=reader", "&exchange=true"]
        .map(|query| verify(&token, query).send(lab.public()))
        .into();
    answers.push(lab.send(&by_form));
    let mut posted = verify(&token, "");
    "POST".clone_into(&mut posted.method);
    // With a token of 16 KiB, the head would be this long.
    let cookies = verify(&token, "").header("Cookie", &"a".repeat(32 * 1024));
    answers.extend([posted, cookies].map(|request| request.send(lab.public())));
    for answer in answers {
        assert_eq!((answer.status, answer.body.as_str()), (200, ""), "{answer:?}");
        for name in HEADERS {
            assert!(!answer.header(name).is_empty(), "{name}: {answer:?}");
        }
        assert_eq!(answer.header("authorization"), format!("Bearer {token}"));
        assert_eq!(answer.header("exequatur-roles"), "reader");
        assert_eq!(answer.header("exequatur-scope"), "orders:read orders:write");
        assert_eq!(answer.header("cache-control"), "no-store");
    }
    assert_eq!(lab.send(&lab.revoke(&token)).status, 200);
    let revoked = verify(&token, "").send(lab.public());
    assert_eq!((revoked.status, revoked.error_id()), (401, "access_token_invalid"));
}

#[test]
fn a_question_in_the_path_may_have_the_method_and_headers_of_any_request() {
    let lab = Lab::start();
    let token = lab.issued();
    for method in ["GET", "HEAD", "POST", "DELETE", "OPTIONS"] {
        for appended in ["", "?/a?b", "/../../jwks", "//a%00"] {
            let send = |token: &str| {
                let mut request = verify(token, "").header("Host", "shop.example");
                method.clone_into(&mut request.method);
                request.target = format!("{VERIFY}/resource=orders;scope=orders:read{appended}");
                let request = request.header("Content-Type", "application/grpc");
                request.header("Content-Encoding", "gzip").send(lab.public()).status
            };
            assert_eq!((send(&token), send("x")), (200, 401), "{method} {appended}");
        }
    }
}

#[test]
fn refusal_names_the_faulty_party_without_echoing_input() {
    let mut lab = Lab::start();
    let token = lab.issued();
    let asked = lab.exchange(&lab.subject_token()).set("scope", "orders:read");
    let reading = lab.issued_by(&asked);
    let by = |client: &str, secret: &str| {
        let mut request = verify(&token, "");
        request.headers.retain(|(name, _)| name != "Exequatur-Authorization");
        request.header("Exequatur-Authorization", &basic(client, secret))
    };
    let mut anonymous = verify(&token, "");
    anonymous.headers.retain(|(name, _)| name != "Exequatur-Authorization");
    let twice = verify(&token, "").header("Authorization", "Bearer x");
    let other_scheme = bare("").header("Authorization", &basic(MARKER, MARKER));
    let cases = [
        ("no token", bare(""), 401, "access_token_missing"),
        ("credentials for the service", other_scheme, 401, "access_token_missing"),
        ("junk", verify(MARKER, ""), 401, "access_token_invalid"),
        ("a global token", verify(&lab.subject_token(), ""), 401, "access_token_invalid"),
        ("two headers", twice, 401, "access_token_invalid"),
        ("a role that is missing", verify(&token, "&role=admin"), 403, "access_token_role"),
        ("a missing scope", verify(&reading, "&scope=orders:write"), 403, "access_token_scope"),
        ("an unknown scope", verify(&token, &format!("&scope={MARKER}")), 500, "scope_unknown"),
        ("an unknown parameter", verify(&token, "&x=1"), 500, "parameter_not_accepted"),
        ("a role without a value", verify(&token, "&role="), 500, "parameter_not_accepted"),
        ("a token in the URL", verify(&token, "&token=x"), 500, "parameter_not_accepted"),
        ("another value of exchange", verify(&token, "&exchange=1"), 500, "parameter_not_accepted"),
        ("two services", verify(&token, "&resource=x"), 500, "parameter_repeated"),
        ("no grant", verify(&lab.subject_token(), "&exchange=true"), 500, "grant_not_allowed"),
        ("no gateway", anonymous, 500, "client_authentication_missing"),
        ("a wrong secret", by("watcher", MARKER), 500, "client_authentication_failed"),
        ("a client that may not ask", by("idle", SECRET), 500, "gateway_not_allowed"),
    ];
    for (name, request, status, error_id) in cases {
        let answer = request.send(lab.public());
        assert_eq!((answer.status, answer.error_id()), (status, error_id), "{name}: {answer:?}");
        let challenge = answer.header("www-authenticate");
        assert_eq!(challenge.starts_with("Bearer "), status < 500, "{name}: {challenge}");
        let names_error = challenge.contains(&format!("/errors/{error_id}\""));
        let is_silent = status == 500 || error_id == "access_token_missing";
        assert_eq!(names_error, !is_silent, "{name}: {challenge}");
        assert!(!answer.searchable_text().contains(MARKER), "{name}: {answer:?}");
    }
    let log = lab.stop();
    assert!(!log.text().contains(MARKER), "an input stands in the log: {}", log.text());
    let refused = log.with_event("refused");
    assert!(refused.iter().any(|record| record["endpoint"] == "verify"), "{refused:?}");
    assert_eq!(lab.trap.visits(), 0, "the node followed an address of a token");
}
