//! Parameters of a token request as a form has them (RFC 8693 section 2.1, RFC 6749 section 3.2), and how many
//! requests a client may send.

use exequatur_core::oauth::TokenType;
use exequatur_testkit::{
    Lab, MARKER,
    case::{Case, granted, refused},
    region::SECRET,
    request::OAuthRequest,
};

const REPEATED: &str = "parameter_repeated";
const MISSING: &str = "parameter_missing";

#[test]
fn invalid_parameters_are_refused() {
    let lab = Lab::start();
    let mut cases = missing_and_repeated(&lab);
    cases.extend(regional_tokens(&lab));
    // One regional token was issued to be presented again.
    lab.judge(&cases, 1);
}

#[test]
fn rate_limit_applies_per_client() {
    let mut lab = Lab::start();
    let slow = |lab: &Lab| request(lab).basic("slow", SECRET);
    // A request that fails client authentication does not count towards the client's limit.
    for _ in 0..5 {
        assert_eq!(lab.send(&request(&lab).basic("slow", MARKER)).status, 401);
    }
    for _ in 0..2 {
        assert_eq!(lab.send(&slow(&lab)).status, 200);
    }
    let signed = lab.introspect(MARKER).header("Accept", "application/token-introspection+jwt");
    let introspection = signed.basic("slow", SECRET);
    for request in [slow(&lab), introspection, lab.revoke(MARKER).basic("slow", SECRET)] {
        let answer = lab.send(&request);
        assert_eq!((answer.status, answer.error_id()), (429, "rate_limited"));
        assert!(answer.header("retry-after").parse::<u32>().unwrap() >= 1, "{answer:?}");
    }
    assert_eq!(lab.send(&request(&lab)).status, 200, "another client is served");
    lab.clock.advance(1);
    assert_eq!(lab.send(&slow(&lab)).status, 200);
    let log = lab.stop();
    assert_eq!(log.with_event("refused").len(), 0, "none of them buys a record");
    let counted = log.with_event("refused_counted");
    let limited = counted.iter().filter(|record| record["error_id"] == "rate_limited");
    let limited = limited.inspect(|record| assert_eq!(record["client"], "slow"));
    assert_eq!(limited.filter_map(|record| record["count"].as_u64()).sum::<u64>(), 3);
}

/// Go's x/oauth2 repeats a refused request in this way, and reports only the second answer.
#[test]
fn a_secret_in_the_body_counts_towards_the_rate_and_learns_when_to_retry() {
    let lab = Lab::start();
    let in_body = |secret: &str| {
        lab.send(&request(&lab).anonymous().set("client_id", "slow").set("client_secret", secret))
    };
    assert_eq!(lab.send(&request(&lab).basic("slow", SECRET)).status, 200);
    assert_eq!(in_body(SECRET).status, 200);
    let answer = in_body(SECRET);
    assert_eq!((answer.status, answer.error_id()), (429, "rate_limited"));
    assert!(answer.header("retry-after").parse::<u32>().unwrap() >= 1, "{answer:?}");
    assert_eq!(in_body(MARKER).status, 401, "a stranger learns nothing about the client's rate");
}

fn request(lab: &Lab) -> OAuthRequest {
    lab.exchange(&lab.subject_token())
}

fn missing_and_repeated(lab: &Lab) -> Vec<Case> {
    let renamed = request(lab).remove("subject_token").add("Subject_Token", MARKER);
    let mut cases = vec![
        refused("nothing", request(lab).raw(""), MISSING),
        refused("no grant_type", request(lab).remove("grant_type"), MISSING),
        refused("a name in other case", renamed, MISSING),
        refused(
            "grant_type twice, once escaped",
            request(lab).and_raw(b"&%67rant_type=x"),
            REPEATED,
        ),
        granted("an empty scope", request(lab).set("scope", "")),
        granted("an unknown parameter twice", request(lab).add("x", MARKER).add("x", MARKER)),
        granted("empty pairs", request(lab).and_raw(b"&&=&&x&")),
    ];
    for name in [
        "subject_token",
        "subject_token_type",
        "actor_token",
        "actor_token_type",
        "requested_token_type",
        "scope",
    ] {
        let request = request(lab).add(name, MARKER).add(name, MARKER);
        cases.push(refused(format!("{name} twice"), request, REPEATED));
    }
    cases
}

/// Only the service that a token of this region is for may exchange it, and it names no actor.
fn regional_tokens(lab: &Lab) -> [Case; 2] {
    let own = lab.issued();
    let acting =
        request(lab).set("actor_token", &own).set("actor_token_type", TokenType::AccessToken.urn());
    [
        refused("this region's own token", lab.exchange(&own), "requester_not_allowed"),
        refused("this region's own token as actor", acting, "actor_token_untrusted"),
    ]
}
