//! Status lists and the feed of revocations: what is out of range, who may follow, and followers
//! that do not behave.

use exequatur_revocation::FEEDS_A_CLIENT_MAX;
use exequatur_testkit::{
    Lab, MARKER,
    case::{Case, refused, stranger},
    feed::Follower,
    http::{Answer, HttpRequest},
    jwt::{header_of, payload_of},
    lab::{FEED, LISTS},
    region::{ISSUER, SECRET, Variation},
    request::OAuthRequest,
    wait::{wait_for, wait_until},
};
use exequatur_verify::status_list::{ARRAY_BYTES_MAX, LIST_SIZE, StatusArray};
use serde_json::Value;

const UNKNOWN: &str = "status_list_unknown";

/// Follows revocations as the client `watcher`, who may say how far it got.
fn follow(lab: &Lab, last: Option<&str>) -> Follower {
    let request = get(FEED).basic("watcher", SECRET);
    let request = last.into_iter().fold(request, |request, id| request.header("Last-Event-ID", id));
    Follower::open(lab.public(), &request.http())
}

/// Follows them as the client `signer`, whose assertion only a body can carry.
fn follow_by_assertion(lab: &Lab) -> Follower {
    let assertion = lab.assertion().header("kid", "signer-es").sign(&lab.keys.signer_es);
    Follower::open(lab.public(), &OAuthRequest::new(FEED).assertion(&assertion).http())
}

fn get(target: &str) -> OAuthRequest {
    OAuthRequest::new(target).method("GET").content_type(None)
}

#[test]
fn invalid_list_and_feed_requests_are_refused() {
    let lab = Lab::start();
    let mut cases = addresses();
    cases.extend(strangers());
    for client in ["gateway", "idle"] {
        let request = get(FEED).basic(client, SECRET);
        cases.push(refused(
            format!("{client} answers for no resource"),
            request,
            "feed_not_allowed",
        ));
    }
    lab.judge(&cases, 0);
}

fn addresses() -> Vec<Case> {
    let zeros = "0".repeat(16);
    let mut cases: Vec<Case> = [zeros.as_str(), "..%2fjwks", MARKER]
        .iter()
        .map(|id| stranger(format!("list {id}"), get(&format!("{LISTS}/{id}")), UNKNOWN))
        .collect();
    for query in ["time=1", "a=b&time=99999999999999999999"] {
        let request = get(&format!("{LISTS}/{zeros}?{query}"));
        cases.push(stranger(format!("the past: {query}"), request, "status_list_history"));
    }
    let posted = OAuthRequest::new(&format!("{LISTS}/{zeros}"));
    cases.push(stranger("a list is not posted", posted, "method_not_allowed"));
    cases
}

fn strangers() -> Vec<Case> {
    let mut cases = Vec::new();
    for path in [LISTS, FEED] {
        let post = || OAuthRequest::new(path);
        for (name, request, id) in [
            ("no client", get(path), "client_authentication_missing"),
            ("wrong secret", get(path).basic("watcher", MARKER), "client_authentication_failed"),
            ("a query", get(&format!("{path}?client_id=watcher")), "parameter_in_query"),
            ("no form", post().content_type(Some("text/plain")), "content_type_unsupported"),
            ("put", post().method("PUT"), "method_not_allowed"),
        ] {
            cases.push(stranger(format!("{path}: {name}"), request, id));
        }
    }
    cases
}

/// Where a token stands: the path of its list, the list's address, and its index.
pub(super) fn reference(token: &str) -> (String, String, u64) {
    let status = &payload_of(token)["status"]["status_list"];
    let uri = status["uri"].as_str().unwrap().to_owned();
    let path = uri.strip_prefix("https://eu.exequatur.example").unwrap().to_owned();
    (path, uri, status["idx"].as_u64().unwrap())
}

fn read(answer: &Answer) -> (Value, StatusArray) {
    assert_eq!(answer.status, 200, "{answer:?}");
    assert_eq!(answer.header("content-type"), "application/statuslist+jwt");
    let claims = payload_of(&answer.body);
    let list = &claims["status_list"];
    let lst = list["lst"].as_str().unwrap();
    let array = StatusArray::decode(list["bits"].as_u64().unwrap(), lst, ARRAY_BYTES_MAX).unwrap();
    (claims, array)
}

/// Asks for a list until it says so of an index; the clock of the lab stands, the publisher's does
/// not.
pub(super) fn until_revoked(lab: &Lab, path: &str, index: u64) -> Answer {
    wait_for("a list that marks a token", || {
        let answer = HttpRequest::new("GET", path).send(lab.public());
        (read(&answer).1.status(index) == Some(1)).then_some(answer)
    })
}

/// Returns the ids of the keys at the address that a member of the metadata names.
fn key_ids(lab: &Lab, member: &str) -> Vec<Value> {
    let fetch = |path: &str| HttpRequest::new("GET", path).send(lab.public()).json;
    let metadata = fetch("/eu/.well-known/openid-configuration");
    let path = metadata[member].as_str().unwrap().strip_prefix(ISSUER).unwrap();
    let set = fetch(&format!("/eu{path}"));
    set["keys"].as_array().unwrap().iter().map(|key| key["kid"].clone()).collect()
}

#[test]
fn keys_of_lists_and_grants_are_only_in_their_own_sets() {
    let lab = Lab::start();
    let [of_tokens, of_lists, of_grants] =
        ["jwks_uri", "status_list_jwks_uri", "border_grant_jwks_uri"]
            .map(|member| key_ids(&lab, member));
    let kid = |signed: &str| header_of(signed)["kid"].clone();
    let token = lab.issued();
    let list = HttpRequest::new("GET", &reference(&token).0).send(lab.public());
    assert_eq!(of_lists, [kid(&list.body)]);
    assert_eq!(of_grants.len(), 1);
    assert_ne!(of_grants, of_lists);
    for other in of_lists.iter().chain(&of_grants) {
        assert!(!of_tokens.contains(other), "{other}");
    }
    assert_eq!(of_tokens[0], kid(&token));

    // Outside servers and the readers of signed responses know only `jwks_uri`.
    let request = lab.exchange(&lab.subject_token()).remove("resource").remove("audience");
    let request = request.set("requested_token_type", "urn:ietf:params:oauth:token-type:id-jag");
    let assertion = lab.issued_by(&request.set("audience", "https://login.travel.example"));
    let asked = lab.introspect(&token).header("Accept", "application/token-introspection+jwt");
    for signed in [assertion, lab.send(&asked).body] {
        assert!(of_tokens.contains(&kid(&signed)), "{}", header_of(&signed));
    }
}

#[test]
fn revocation_appears_in_feed_and_list() {
    let lab = Lab::start();
    let token = lab.issued();
    let other = lab.issued();
    let (path, uri, index) = reference(&token);
    let (_, _, untouched) = reference(&other);
    let before = HttpRequest::new("GET", &path).send(lab.public());
    let (claims, array) = read(&before);
    assert_eq!(claims["sub"], uri.as_str());
    assert_eq!(claims["ttl"], 60);
    assert_eq!(claims["iat"].as_u64(), Some(lab.clock.seconds() - 5));
    assert_eq!(claims["exp"].as_u64(), Some(lab.clock.seconds() + 300));
    assert_eq!([index, untouched].map(|at| array.status(at)), [Some(0), Some(0)]);
    assert_eq!(array.status(LIST_SIZE.into()), None);
    assert_eq!(before.header("cache-control"), "public, max-age=1");
    assert_eq!(before.header("access-control-allow-origin"), "*");

    let mut follower = follow(&lab, None);
    let mut signer = follow_by_assertion(&lab);
    for begun in [&mut follower, &mut signer] {
        let text = begun.until("event: reset\n");
        assert!(text.contains("content-type: text/event-stream\r\n"), "{text}");
        assert!(text.contains("cache-control: no-store\r\n"), "{text}");
    }
    assert_eq!(lab.send(&lab.revoke(&token)).status, 200);
    let event = format!("data: {{\"list\":\"{uri}\",\"index\":{index}}}\n");
    follower.until(&event);
    signer.until(&event);

    let after = until_revoked(&lab, &path, index);
    assert_eq!(read(&after).1.status(untouched), Some(0));
    assert_ne!(after.header("etag"), before.header("etag"));
    let known = HttpRequest::new("GET", &path).header("If-None-Match", after.header("etag"));
    let known = known.send(lab.public());
    assert_eq!((known.status, known.body.as_str()), (304, ""));
    assert_eq!(known.header("etag"), after.header("etag"));
    let old = HttpRequest::new("GET", &path).header("If-None-Match", before.header("etag"));
    assert_eq!(old.send(lab.public()).status, 200);

    // What was revoked is in the list already: who begins now is not told again.
    lab.send(&lab.revoke(&other));
    let mut late = follow(&lab, None);
    let text = late.until(&format!("\"index\":{untouched}}}\n"));
    assert!(!text.contains(&event), "{text}");
    let lists = lab.send(&get(LISTS).basic("gateway", SECRET)).json;
    assert!(lists["status_lists"].as_array().unwrap().contains(&uri.into()), "{lists}");
}

#[test]
fn feed_resumes_from_known_position_and_resets_otherwise() {
    let mut lab = Lab::start();
    let mut follower = follow(&lab, None);
    follower.until("event: reset\n");
    follower.until("data: {}\n\n");
    let last = follower.last_id();
    follower.close();
    let token = lab.issued();
    let (_, _, index) = reference(&token);
    lab.send(&lab.revoke(&token));
    let mut again = follow(&lab, Some(&last));
    let text = again.until(&format!("\"index\":{index}}}\n\n"));
    assert!(!text.contains("event: reset"), "{text}");
    follow(&lab, Some(MARKER)).until("event: reset\n");
    // Numbers begin again at each start, and clients must follow.
    lab.restart(Variation::default());
    follow(&lab, Some(&again.last_id())).until("event: reset\n");
}

#[test]
fn followers_that_never_read_are_bounded_and_delay_no_other() {
    let lab = Lab::start();
    let silent: Vec<Follower> = (0..FEEDS_A_CLIENT_MAX).map(|_| follow(&lab, None)).collect();
    let one_more = lab.send(&get(FEED).basic("watcher", SECRET));
    assert_eq!((one_more.status, one_more.header("retry-after")), (429, "10"), "{one_more:?}");
    assert_eq!(one_more.error_id(), "too_many_feeds");
    // Another client has places of its own, and gets what the silent ones do not take.
    let mut other = follow_by_assertion(&lab);
    let token = lab.issued();
    let (_, _, index) = reference(&token);
    lab.send(&lab.revoke(&token));
    other.until(&format!("\"index\":{index}}}\n"));
    // A follower that closes its connection frees its place.
    silent.into_iter().for_each(Follower::close);
    let again = get(FEED).method("HEAD").basic("watcher", SECRET);
    wait_until("a free place", || lab.send(&again).status == 200);
}

#[test]
fn feeds_end_with_the_node_and_lists_outlive_its_restart() {
    let mut lab = Lab::start();
    let token = lab.issued();
    let (path, _, index) = reference(&token);
    lab.send(&lab.revoke(&token));
    until_revoked(&lab, &path, index);
    let follower = follow(&lab, None);
    lab.restart(Variation::default());
    assert!(follower.end().contains("event: reset"));
    let answer = HttpRequest::new("GET", &path).send(lab.public());
    assert_eq!(read(&answer).1.status(index), Some(1), "it is there from the first answer on");
    let (new_path, ..) = reference(&lab.issued());
    assert_ne!(new_path, path);
    lab.clock.advance(3_600 + 600 + 1);
    let gone = wait_for("the end of a list", || {
        Some(HttpRequest::new("GET", &path).send(lab.public())).filter(|a| a.status == 404)
    });
    assert_eq!(gone.error_id(), UNKNOWN);
}

/// Services that verify tokens offline do not know the region's clients, and neither do other regions.
#[test]
fn a_list_marks_the_tokens_of_a_client_that_was_removed() {
    let mut lab = Lab::start();
    let token = lab.issued();
    let (path, _, index) = reference(&token);
    lab.restart(Variation { without_gateway: true, ..Variation::default() });
    until_revoked(&lab, &path, index);
    lab.restart(Variation::default());
    assert!(!lab.is_active(&token), "the client is back, and its earlier tokens are not");
    assert!(lab.is_active(&lab.issued()));
}

#[test]
fn metadata_names_lists_feed_and_the_key_of_the_lists() {
    let lab = Lab::start();
    let metadata = HttpRequest::new("GET", "/eu/.well-known/openid-configuration");
    let metadata = metadata.send(lab.public()).json;
    let addresses = [
        ("status_list_aggregation_endpoint", format!("{ISSUER}/statuslists")),
        ("revocation_feed_endpoint", format!("{ISSUER}/revocations")),
    ];
    for (name, address) in addresses {
        assert_eq!(metadata[name], address.as_str());
    }
    let keys = HttpRequest::new("GET", "/eu/jwks").send(lab.public()).json;
    // One each for access tokens and introspection answers, and the spare key for access tokens.
    assert_eq!(keys["keys"].as_array().unwrap().len(), 3);
}
