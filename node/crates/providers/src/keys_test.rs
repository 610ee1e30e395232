//! Tests of the key cache under rotation, floods of requests, invalid key sets and failures, with a
//! clock that the tests control.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use exequatur_core::time::{Ttl, UnixTime};
use exequatur_platform::{
    clock::{Clock, testing::HandClock},
    entropy::SystemEntropy,
    telemetry::{
        logs::testing::LogLines,
        spans::{Awaited, Operation, Recording},
        trace::{SpanIds, TRACEPARENT, traced},
    },
};
use exequatur_policy::config::KeyLocation;
use exequatur_verify::jose::{JwkSet, JwkSetError};
use futures_util::{
    FutureExt as _,
    future::{BoxFuture, join_all},
};
use serde_json::{Value, json};
use tokio::task::JoinSet;

use super::{
    DocumentFetcher, DuplicateIssuer, FetchError, FetchLimits, FetchRequest, HttpFetcher,
    IssuerSource, IssuerStatus, KeyAges, KeyRequest, KeySets, KeysError, RefreshError, RemoteUrl,
    Sender, TrustRoots,
    issuer::{UNKNOWN_KIDS_MAX, WAITING_MAX},
    testing::{Answer, Pages, Server, jwk, jwks, trace},
};

/// Returns the source of an issuer with this `jwks_uri`.
fn source_of(
    issuer: &str,
    jwks_uri: Option<&str>,
    fetch: Arc<dyn DocumentFetcher>,
) -> Result<IssuerSource, super::UrlError> {
    let discovery = || KeyLocation::Discovery(issuer.to_owned());
    let keys = jwks_uri.map_or_else(discovery, |url| KeyLocation::Url(url.to_owned()));
    IssuerSource::new(issuer, &keys, "".as_ref(), fetch)
}

const ISSUER: &str = "https://login.example.com";
const METADATA: &str = "https://login.example.com/.well-known/openid-configuration";
const JWKS: &str = "https://login.example.com/jwks";
const DAY: u64 = 24 * 3_600;

/// A key cache with one issuer, whose keys are at a configured URL.
struct Bench {
    pages: Arc<Pages>,
    clock: Arc<HandClock>,
    keys: Arc<KeySets>,
}

impl Bench {
    fn new(pages: Arc<Pages>) -> Self {
        let source = source_of(ISSUER, Some(JWKS), Arc::clone(&pages) as _).unwrap();
        let clock = Arc::new(HandClock::default());
        let keys = KeySets::new([source], KeyAges::STANDARD, Arc::clone(&clock) as _);
        Self { pages, clock, keys: Arc::new(keys.unwrap()) }
    }

    /// Creates a bench that has just fetched keys with these ids.
    async fn holding(kids: &[&str]) -> Self {
        let bench = Self::new(Pages::open());
        bench.pages.put(JWKS, jwks(kids));
        bench.keys.refresh_due().await;
        bench
    }

    async fn ask(&self, kid: &str) -> Result<Arc<JwkSet>, KeysError> {
        self.keys.keys_for(ISSUER, &by_client(Some(kid))).await
    }

    async fn ask_as(&self, kid: &str, sender: Sender) -> Result<Arc<JwkSet>, KeysError> {
        self.keys.keys_for(ISSUER, &KeyRequest { sender, ..by_client(Some(kid)) }).await
    }

    /// Returns the result for a token whose signature does not verify under the keys of `failed`.
    async fn ask_again(
        &self,
        failed: &Arc<JwkSet>,
        sender: Sender,
    ) -> Result<Arc<JwkSet>, KeysError> {
        let request = KeyRequest { kid: Some("a"), failed: Some(failed), sender };
        self.keys.keys_for(ISSUER, &request).await
    }

    fn status(&self) -> IssuerStatus {
        self.keys.status().remove(0)
    }
}

/// Returns a client's request for the keys of a token.
fn by_client(kid: Option<&str>) -> KeyRequest<'_> {
    KeyRequest { kid, failed: None, sender: Sender::Client }
}

fn has(found: &Result<Arc<JwkSet>, KeysError>, kid: &str) -> bool {
    found.as_ref().is_ok_and(|set| set.select(Some(kid)).is_some())
}

fn retry_after(found: &Result<Arc<JwkSet>, KeysError>) -> Option<u32> {
    match found {
        Err(KeysError::Unavailable { retry_after, .. }) => Some(retry_after.seconds()),
        Ok(_) | Err(KeysError::UnknownIssuer) => None,
    }
}

#[tokio::test]
async fn fifty_first_callers_share_one_fetch() {
    let bench = Bench::new(Pages::closed());
    bench.pages.put(JWKS, jwks(&["a"]));
    let callers = join_all((0..50).map(|_| bench.ask("a")));
    let opener = async { bench.pages.allow_fetches(1) };
    let (found, ()) = tokio::join!(callers, opener);
    assert!(found.iter().all(|f| has(f, "a")));
    assert_eq!(bench.pages.fetches(), 1);
}

#[tokio::test]
async fn a_fetch_belongs_to_the_trace_of_the_request_that_began_it() {
    let server = Server::start().await;
    server.answer("/jwks", Answer::json(jwks(&["a"])));
    let issuer = server.url("").to_string();
    let jwks_uri = server.url("/jwks");
    let limits = FetchLimits { deadline: Duration::from_secs(30), ..FetchLimits::STANDARD };
    let fetch = HttpFetcher::new(&TrustRoots::none(), None, limits).unwrap();
    let source = source_of(&issuer, Some(jwks_uri.as_str()), Arc::new(fetch)).unwrap();
    let clock = Arc::new(HandClock::default());
    let keys = KeySets::new([source], KeyAges::STANDARD, clock).unwrap();
    let (trace, sent) = trace();
    let request = by_client(Some("a"));
    let mut first = traced(trace, keys.keys_for(&issuer, &request)).boxed();
    // The first request begins the fetch and is cancelled. The second one continues it.
    assert!((&mut first).now_or_never().is_none());
    let second = keys.keys_for(&issuer, &request).await;
    drop(first);
    assert!(has(&second, "a"));
    assert_eq!(server.requests()[0].headers()[TRACEPARENT], sent);
}

#[tokio::test]
async fn a_request_that_joins_a_fetch_has_a_span_for_its_wait() {
    let bench = Bench::new(Pages::closed());
    let mut first = Box::pin(bench.ask("a"));
    assert!((&mut first).now_or_never().is_none());
    let ids = SpanIds { trace: 1, span: 1, flags: 1 };
    let entropy = Arc::new(SystemEntropy::default());
    let recording = Recording::new(ids, Arc::new(HandClock::default()), entropy);
    assert!(Arc::clone(&recording).of(bench.ask("a")).now_or_never().is_none());
    let children = recording.finish().children;
    let operations: Vec<_> = children.into_iter().map(|child| child.operation).collect();
    assert_eq!(operations, [Operation::Wait(Awaited::KeySet)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn callers_on_many_threads_share_one_fetch() {
    let bench = Arc::new(Bench::new(Pages::open()));
    bench.pages.put(JWKS, jwks(&["a"]));
    let mut callers = JoinSet::new();
    for _ in 0..50 {
        let bench = Arc::clone(&bench);
        callers.spawn(async move { bench.ask("a").await });
    }
    assert!(callers.join_all().await.iter().all(|f| has(f, "a")));
    assert_eq!(bench.pages.fetches(), 1);
}

#[tokio::test]
async fn an_issuer_that_does_not_answer_holds_a_limited_number_of_requests() {
    let bench = Bench::new(Pages::closed());
    let mut waiting: Vec<_> = (0..WAITING_MAX).map(|_| Box::pin(bench.ask("a"))).collect();
    assert!(waiting.iter_mut().all(|caller| caller.now_or_never().is_none()));
    let one_more = bench.ask("a").now_or_never().unwrap();
    assert_eq!(retry_after(&one_more), Some(1));
    drop(waiting.pop());
    assert!(bench.ask("a").now_or_never().is_none(), "there is room again");
}

#[tokio::test]
async fn known_keys_are_served_without_waiting_or_fetching() {
    let bench = Bench::holding(&["a", "b"]).await;
    for kid in [Some("a"), Some("b"), None] {
        let found = bench.keys.keys_for(ISSUER, &by_client(kid)).now_or_never();
        assert!(found.is_some_and(|f| f.is_ok()), "{kid:?}");
    }
    assert_eq!(bench.pages.fetches(), 1);
}

#[tokio::test]
async fn cancelled_caller_does_not_cancel_the_fetch() {
    let bench = Bench::new(Pages::closed());
    bench.pages.put(JWKS, jwks(&["a"]));
    assert!(bench.ask("a").now_or_never().is_none(), "it waits for the fetch");
    bench.pages.allow_fetches(1);
    assert!(has(&bench.ask("a").await, "a"));
    assert_eq!(bench.pages.fetches(), 1, "the second caller saw the first one's fetch through");
}

#[tokio::test]
async fn a_rotated_key_is_seen_after_one_fetch() {
    let bench = Bench::holding(&["old"]).await;
    bench.pages.put(JWKS, jwks(&["old", "new"]));
    let found = bench.ask("new").await;
    assert!(has(&found, "new") && has(&found, "old"));
    assert_eq!(bench.pages.fetches(), 2);
}

#[tokio::test]
async fn a_flood_of_unknown_key_ids_fetches_once_in_thirty_seconds() {
    let bench = Bench::holding(&["a"]).await;
    for window in 1..=3 {
        for _ in 0..30 {
            let names: Vec<String> = (0..200).map(|i| format!("made-up-{i}")).collect();
            let found = join_all(names.iter().map(|n| bench.ask(n))).await;
            // The first of them has caused the first fetch, and the others wait for the second.
            let refuted = found.iter().filter(|f| has(f, "a")).count();
            assert_eq!(refuted, if window == 1 { 1 } else { 200 });
            assert_eq!(bench.pages.fetches(), 1 + window);
            bench.clock.pass(Duration::from_secs(1));
        }
    }
}

#[tokio::test]
async fn strangers_do_not_delay_the_new_keys_of_clients() {
    let bench = Bench::holding(&["old"]).await;
    bench.clock.pass(Duration::from_secs(10));
    assert!(!has(&bench.ask_as("made-up", Sender::Stranger).await, "made-up"));
    bench.pages.put(JWKS, jwks(&["new"]));
    bench.clock.pass(Duration::from_secs(1));
    assert!(has(&bench.ask_as("new", Sender::Client).await, "new"));
    assert_eq!(bench.pages.fetches(), 3);
    // Clients have the same limit among themselves.
    bench.clock.pass(Duration::from_secs(1));
    let found = bench.ask_as("another", Sender::Client).await;
    assert_eq!(retry_after(&found), Some(30));
    assert_eq!(bench.pages.fetches(), 3);
}

/// A provider may send a logout only once, and does not repeat it after a final refusal.
#[tokio::test]
async fn logout_during_fetch_pause_can_be_retried() {
    let bench = Bench::holding(&["a"]).await;
    // A stranger has guessed the id of the next key.
    let old = bench.ask_as("new", Sender::Stranger).await.unwrap();
    bench.pages.put(JWKS, jwks(&["a", "new"]));
    bench.clock.pass(Duration::from_secs(1));
    assert_eq!(retry_after(&bench.ask_as("new", Sender::Logout).await), Some(30));
    assert_eq!(retry_after(&bench.ask_again(&old, Sender::Logout).await), Some(30));
    assert_eq!(bench.pages.fetches(), 2);
    bench.clock.pass(Duration::from_secs(29));
    assert!(has(&bench.ask_as("new", Sender::Logout).await, "new"));
    assert_eq!(bench.pages.fetches(), 3);
}

#[tokio::test]
async fn earlier_fetch_does_not_disprove_a_new_kid() {
    let bench = Bench::new(Pages::closed());
    bench.pages.put(JWKS, jwks(&["a"]));
    assert!(bench.ask("a").now_or_never().is_none(), "the fetch has begun");
    let (found, ()) = tokio::join!(bench.ask("new"), async { bench.pages.allow_fetches(1) });
    assert_eq!(retry_after(&found), Some(31));
}

#[tokio::test]
async fn the_number_of_remembered_key_ids_is_bounded() {
    let bench = Bench::holding(&["a"]).await;
    assert!(bench.ask("first").await.is_ok() && bench.ask("first").await.is_ok());
    for number in 0..UNKNOWN_KIDS_MAX.get() {
        assert!(bench.ask(&number.to_string()).await.is_err());
    }
    assert!(bench.ask("first").await.is_err(), "it waits for another fetch");
}

#[tokio::test]
async fn a_new_key_under_a_known_id_is_found_after_a_failed_signature() {
    let bench = Bench::holding(&["a"]).await;
    let old = bench.keys.current(ISSUER).unwrap();
    bench.pages.put(JWKS, jwks(&["a"]));
    let new = bench.ask_again(&old, Sender::Client).await.unwrap();
    assert!(!Arc::ptr_eq(&old, &new));
    // A caller that failed earlier gets the new keys without a fetch.
    assert!(Arc::ptr_eq(&bench.ask_again(&old, Sender::Client).await.unwrap(), &new));
    // During the pause, a failed signature is final.
    bench.clock.pass(Duration::from_secs(29));
    assert!(Arc::ptr_eq(&bench.ask_again(&new, Sender::Client).await.unwrap(), &new));
    assert_eq!(bench.pages.fetches(), 2);
    // While the issuer fails, it is not.
    bench.pages.fail(JWKS, FetchError::status(500));
    bench.clock.pass(Duration::from_secs(1));
    for _ in 0..2 {
        assert_eq!(retry_after(&bench.ask_again(&new, Sender::Client).await), Some(31));
    }
    assert_eq!(bench.pages.fetches(), 3);
}

#[tokio::test]
async fn an_outage_is_logged_when_it_begins_and_when_it_ends() {
    let bench = Bench::holding(&["a"]).await;
    let lines = LogLines::default();
    let _listening = lines.listen();
    bench.pages.fail(JWKS, FetchError::status(503));
    for _ in 0..100 {
        bench.clock.pass(Duration::from_secs(600));
        bench.keys.refresh_due().await;
        assert!(!has(&bench.ask_as("made-up", Sender::Client).await, "made-up"));
    }
    assert_eq!(lines.take(), ["cannot fetch the keys of an issuer"]);
    let outage = bench.status().to_string();
    bench.clock.pass(Duration::from_secs(1));
    assert_eq!(bench.status().to_string(), outage, "readiness logs each change");
    bench.pages.put(JWKS, jwks(&["a"]));
    bench.clock.pass(Duration::from_secs(600));
    bench.keys.refresh_due().await;
    assert_eq!(lines.take(), ["fetched the issuer's keys again", "updated the issuer's keys"]);
}

#[tokio::test]
async fn first_fetch_counts_towards_the_flood_limit() {
    let bench = Bench::new(Pages::open());
    bench.pages.put(JWKS, jwks(&["a"]));
    let names: Vec<String> = (0..200).map(|i| format!("made-up-{i}")).collect();
    for _ in 0..30 {
        drop(join_all(names.iter().map(|n| bench.ask(n))).await);
        bench.clock.pass(Duration::from_secs(1));
    }
    assert_eq!(bench.pages.fetches(), 1);
}

#[tokio::test]
async fn whether_a_key_exists_is_unknown_while_the_issuer_fails() {
    let bench = Bench::holding(&["a"]).await;
    bench.pages.fail(JWKS, FetchError::status(500));
    let found = bench.ask("new").await;
    assert_eq!(retry_after(&found), Some(31), "not `invalid`: the key may exist");
    assert_eq!(retry_after(&bench.ask("new").await), Some(31));
    assert_eq!(bench.pages.fetches(), 2);
    assert!(has(&bench.ask("a").await, "a"), "known keys still verify");
}

#[tokio::test]
async fn unreachable_issuer_is_retried_with_backoff() {
    let bench = Bench::new(Pages::open());
    bench.pages.fail(JWKS, FetchError::Connect { reason: "refused".to_owned() });
    let mut asked_at = Vec::new();
    for second in 0..200 {
        let before = bench.pages.fetches();
        let found = join_all((0..20).map(|_| bench.ask("a"))).await;
        assert!(found.iter().all(|f| retry_after(f).is_some_and(|s| (1..=61).contains(&s))));
        if bench.pages.fetches() > before {
            assert_eq!(bench.pages.fetches(), before + 1);
            asked_at.push(second);
        }
        bench.clock.pass(Duration::from_secs(1));
    }
    assert_eq!(asked_at, [0, 1, 3, 7, 15, 31, 63, 123, 183]);
    bench.pages.put(JWKS, jwks(&["a"]));
    bench.clock.pass(Duration::from_secs(60));
    assert!(has(&bench.ask("a").await, "a"));
}

#[tokio::test]
async fn a_bad_key_is_ignored_and_the_good_ones_of_its_set_are_used() {
    let private = |member: &str| {
        let mut key = jwk("p");
        key[member] = json!("AQAB");
        key
    };
    let mut off_curve = jwk("c");
    off_curve["y"] = off_curve["x"].clone();
    let mut wrong_type = jwk("w");
    wrong_type["alg"] = json!("RS256");
    let cases: [(&str, Value); 6] = [
        ("symmetric", json!({"kty": "oct", "k": "AQAB", "kid": "h"})),
        ("symmetric, for HS256", json!({"kty": "oct", "k": "AQAB", "alg": "HS256"})),
        ("private part", private("d")),
        ("private prime", private("p")),
        ("off curve", off_curve),
        ("algorithm of another type", wrong_type),
    ];
    for (what, bad) in cases {
        let bench = Bench::holding(&["old"]).await;
        bench.pages.put(JWKS, json!({"keys": [jwk("new"), &bad]}).to_string());
        bench.clock.pass(Duration::from_secs(600));
        bench.keys.refresh_due().await;
        let status = bench.status();
        assert_eq!((status.keys, status.sets_refused, status.last_error), (1, 0, None), "{what}");
        assert!(has(&bench.ask("new").await, "new"), "{what}");
        // If the new set has no valid key, the old keys stay in use and the status contains the
        // error.
        bench.pages.put(JWKS, json!({"keys": [bad]}).to_string());
        bench.clock.pass(Duration::from_secs(600));
        bench.keys.refresh_due().await;
        let status = bench.status();
        assert_eq!((status.keys, status.sets_refused), (1, 1), "{what}");
        assert!(matches!(status.last_error.as_deref(), Some(RefreshError::Set { .. })), "{what}");
        assert!(has(&bench.ask("new").await, "new"), "{what}");
    }
}

#[tokio::test]
async fn invalid_key_set_keeps_the_old_one() {
    let mut encryption = jwk("e");
    encryption["use"] = json!("enc");
    let encryption = json!({"keys": [encryption]}).to_string();
    let texts =
        ["", "{}", "[]", "<html>", r#"{"keys":[]}"#, r#"{"keys":[],"keys":[]}"#, &encryption];
    for text in texts {
        let bench = Bench::holding(&["old"]).await;
        bench.pages.put(JWKS, text);
        bench.clock.pass(Duration::from_secs(600));
        bench.keys.refresh_due().await;
        assert!(bench.status().last_error.is_some(), "{text}");
        assert!(has(&bench.ask("old").await, "old"), "{text}");
    }
}

#[tokio::test]
async fn a_withdrawn_key_is_gone_after_the_next_refresh() {
    let bench = Bench::holding(&["stolen", "good"]).await;
    bench.pages.put(JWKS, jwks(&["good"]));
    bench.clock.pass(Duration::from_secs(599));
    bench.keys.refresh_due().await;
    assert!(has(&bench.ask("stolen").await, "stolen"));
    bench.clock.pass(Duration::from_secs(1));
    bench.keys.refresh_due().await;
    assert!(!has(&bench.ask("stolen").await, "stolen"));
}

#[tokio::test]
async fn stale_keys_are_served_for_exactly_a_day() {
    let bench = Bench::holding(&["a"]).await;
    bench.pages.fail(JWKS, FetchError::status(503));
    bench.clock.pass(Duration::from_secs(DAY));
    bench.keys.refresh_due().await;
    assert!(has(&bench.ask("a").await, "a"));
    assert!(bench.keys.current(ISSUER).is_some());
    bench.clock.pass(Duration::from_secs(1));
    let found = bench.ask("a").await;
    assert!(retry_after(&found).is_some(), "{found:?}");
    assert!(bench.keys.current(ISSUER).is_none());
    assert!(retry_after(&bench.keys.keys_for(ISSUER, &by_client(None)).await).is_some());
    assert!(!bench.status().usable);
    bench.pages.put(JWKS, jwks(&["a"]));
    bench.clock.pass(Duration::from_secs(60));
    assert!(has(&bench.ask("a").await, "a"));
}

#[tokio::test]
async fn unchanged_set_is_not_reallocated() {
    let bench = Bench::holding(&["a"]).await;
    let first = bench.keys.current(ISSUER).unwrap();
    bench.clock.pass(Duration::from_secs(600));
    bench.keys.refresh_due().await;
    assert_eq!(bench.pages.fetches(), 2);
    assert_eq!(bench.status().age_seconds, Some(0));
    assert!(Arc::ptr_eq(&first, &bench.keys.current(ISSUER).unwrap()));
    bench.pages.put(JWKS, jwks(&["a"]));
    bench.clock.pass(Duration::from_secs(600));
    bench.keys.refresh_due().await;
    assert!(!Arc::ptr_eq(&first, &bench.keys.current(ISSUER).unwrap()), "same id, another key");
}

#[tokio::test]
async fn one_issuer_never_answers_with_the_keys_of_another() {
    let pages = Pages::open();
    let other = "https://other.example";
    pages.put(JWKS, jwks(&["ours"]));
    pages.put("https://other.example/jwks", jwks(&["theirs"]));
    let sources = [(ISSUER, JWKS), (other, "https://other.example/jwks")]
        .map(|(i, j)| source_of(i, Some(j), Arc::clone(&pages) as _).unwrap());
    let clock = Arc::new(HandClock::default());
    let keys = KeySets::new(sources, KeyAges::STANDARD, clock).unwrap();
    keys.refresh_due().await;
    assert!(!has(&keys.keys_for(ISSUER, &by_client(Some("theirs"))).await, "theirs"));
    assert!(has(&keys.keys_for(other, &by_client(Some("theirs"))).await, "theirs"));
    for unknown in ["https://login.example.com/", "https://evil.example", ""] {
        let found = keys.keys_for(unknown, &by_client(Some("ours"))).await;
        assert_eq!(found.unwrap_err(), KeysError::UnknownIssuer, "{unknown}");
    }
}

#[test]
fn duplicate_issuer_and_invalid_url_are_refused() {
    let source = |jwks| source_of(ISSUER, jwks, Pages::open());
    let twice = [source(None).unwrap(), source(Some(JWKS)).unwrap()];
    let clock = Arc::new(HandClock::default());
    let found = KeySets::new(twice, KeyAges::STANDARD, clock).err();
    assert_eq!(found, Some(DuplicateIssuer { issuer: ISSUER.to_owned() }));
    assert!(source(Some("http://login.example.com/jwks")).is_err());
    assert!(source_of("http://login.example.com", None, Pages::open()).is_err());
}

#[tokio::test]
async fn jwks_uri_is_cached_and_rediscovered_on_failure() {
    let pages = Pages::open();
    let metadata = |uri: &str| json!({"issuer": ISSUER, "jwks_uri": uri}).to_string();
    let source = source_of(ISSUER, None, Arc::clone(&pages) as _).unwrap();
    let clock = Arc::new(HandClock::default());
    let keys = KeySets::new([source], KeyAges::STANDARD, Arc::clone(&clock) as _).unwrap();
    pages.put(METADATA, metadata(JWKS));
    pages.put(JWKS, jwks(&["a"]));
    keys.refresh_due().await;
    clock.pass(Duration::from_secs(600));
    keys.refresh_due().await;
    assert_eq!(pages.asked(), [METADATA, JWKS, JWKS]);
    // The issuer moves its keys: the old URL stops working, and the metadata names the new one.
    let moved = "https://login.example.com/keys/v2";
    pages.put(METADATA, metadata(moved));
    pages.put(moved, jwks(&["b"]));
    pages.fail(JWKS, FetchError::status(404));
    clock.pass(Duration::from_secs(600));
    keys.refresh_due().await;
    assert!(has(&keys.keys_for(ISSUER, &by_client(Some("a"))).await, "a"));
    clock.pass(Duration::from_secs(1));
    keys.refresh_due().await;
    assert_eq!(pages.asked()[3..], [JWKS, METADATA, moved]);
    assert!(has(&keys.keys_for(ISSUER, &by_client(Some("b"))).await, "b"));
}

#[tokio::test]
async fn metadata_of_another_issuer_gives_no_keys() {
    let pages = Pages::open();
    let source = source_of(ISSUER, None, Arc::clone(&pages) as _).unwrap();
    let clock = Arc::new(HandClock::default());
    let keys = KeySets::new([source], KeyAges::STANDARD, clock).unwrap();
    pages.put(METADATA, json!({"issuer": "https://evil.example", "jwks_uri": JWKS}).to_string());
    pages.put(JWKS, jwks(&["a"]));
    let found = keys.keys_for(ISSUER, &by_client(Some("a"))).await;
    assert!(retry_after(&found).is_some());
    assert!(found.unwrap_err().to_string().contains("https://evil.example"));
    assert_eq!(pages.asked(), [METADATA], "its keys are not even fetched");
}

#[tokio::test]
async fn readiness_names_the_failing_issuer_and_cause() {
    let bench = Bench::new(Pages::open());
    let text = |bench: &Bench| bench.status().to_string();
    assert_eq!(text(&bench), format!("issuer `{ISSUER}`: no keys yet: no fetch has completed yet"));
    bench.pages.fail(JWKS, FetchError::status(502));
    bench.keys.refresh_due().await;
    assert_eq!(
        text(&bench),
        format!("issuer `{ISSUER}`: no keys yet: `{JWKS}`: answered with status 502")
    );
    bench.pages.put(JWKS, jwks(&["a", "b"]));
    bench.clock.pass(Duration::from_secs(1));
    bench.keys.refresh_due().await;
    bench.clock.pass(Duration::from_secs(7));
    assert_eq!(text(&bench), format!("issuer `{ISSUER}`: 2 keys, 7 s old"));
    bench.pages.put(JWKS, json!({"keys": []}).to_string());
    bench.clock.pass(Duration::from_secs(DAY));
    bench.keys.refresh_due().await;
    let status = text(&bench);
    assert!(status.contains("its keys are too old: "), "{status}");
    assert!(status.contains(&JwkSetError::NoKey(None).to_string()), "{status}");
}

/// Causes every failure of an issuer on a real server: cached keys are used until they are too old,
/// then tokens are rejected.
#[tokio::test]
async fn cached_keys_last_one_day_under_any_fault() {
    let limits = |deadline| FetchLimits { body_bytes_max: 4_096, deadline };
    let patient = limits(Duration::from_secs(30));
    let good = jwks(&["a"]);
    let metadata_host = "http://169.254.169.254/latest/meta-data/iam";
    let failures = [
        ("not found", Answer::Whole(404, Vec::new(), String::new())),
        ("5xx", Answer::Whole(503, Vec::new(), good.clone())),
        ("an HTML page", Answer::typed("text/html", "<html>")),
        ("endless", Answer::Endless),
        ("oversize", Answer::json(format!("{good}{}", " ".repeat(4_096)))),
        ("redirect", Answer::redirect(302, metadata_host)),
        ("no JSON", Answer::json("{")),
        ("silent", Answer::Silence),
        ("stalled", Answer::Stall),
    ];
    let checks = failures.into_iter().map(|(what, failure)| {
        let good = good.clone();
        async move {
            let server = Server::start().await;
            server.answer("/jwks", Answer::json(good));
            let hangs = matches!(failure, Answer::Silence | Answer::Stall);
            let later = if hangs { limits(Duration::from_secs(1)) } else { patient };
            let fetch = Arc::new(SwitchableFetcher::new(patient, later));
            let issuer = server.url("").to_string();
            let jwks_uri = server.url("/jwks");
            let source = source_of(&issuer, Some(jwks_uri.as_str()), Arc::clone(&fetch) as _);
            let clock = Arc::new(HandClock::default());
            let freshness = KeyAges::STANDARD;
            let keys = KeySets::new([source.unwrap()], freshness, Arc::clone(&clock) as _).unwrap();
            assert!(has(&keys.keys_for(&issuer, &by_client(Some("a"))).await, "a"), "{what}");

            server.answer("/jwks", failure);
            fetch.change();
            clock.pass(Duration::from_secs(DAY));
            keys.refresh_due().await;
            // After a pause of the machine, a short deadline may end before the request arrives.
            assert!(hangs || server.requests().len() == 2, "{what}");
            assert!(keys.status()[0].last_error.is_some(), "{what}");
            assert!(has(&keys.keys_for(&issuer, &by_client(Some("a"))).await, "a"), "{what}");
            clock.pass(Duration::from_secs(1));
            let found = keys.keys_for(&issuer, &by_client(Some("a"))).await;
            assert!(retry_after(&found).is_some(), "{what}: {found:?}");
        }
    });
    join_all(checks).await;
}

/// Fetches over HTTP, first with one set of limits, later with another. A test that needs an
/// expired deadline must not hit it by accident before.
struct SwitchableFetcher {
    fetchers: [HttpFetcher; 2],
    changed: AtomicBool,
}

impl SwitchableFetcher {
    fn new(first: FetchLimits, later: FetchLimits) -> Self {
        let fetcher = |limits| HttpFetcher::new(&TrustRoots::none(), None, limits).unwrap();
        Self { fetchers: [fetcher(first), fetcher(later)], changed: AtomicBool::new(false) }
    }

    fn change(&self) {
        self.changed.store(true, Ordering::SeqCst);
    }
}

impl DocumentFetcher for SwitchableFetcher {
    fn fetch<'a>(
        &'a self,
        url: &'a RemoteUrl,
        _: FetchRequest,
    ) -> BoxFuture<'a, Result<Bytes, FetchError>> {
        let [first, later] = &self.fetchers;
        if self.changed.load(Ordering::SeqCst) {
            later.fetch(url, FetchRequest::Get)
        } else {
            first.fetch(url, FetchRequest::Get)
        }
    }
}

/// The clock of a paused Tokio runtime, so that the timer of the background loop advances it.
struct RuntimeClock(tokio::time::Instant);

impl Clock for RuntimeClock {
    fn now(&self) -> UnixTime {
        UnixTime::default().plus(Ttl::from_seconds(0))
    }

    fn monotonic(&self) -> Duration {
        self.0.elapsed()
    }
}

#[tokio::test(start_paused = true)]
async fn background_loop_refreshes_retries_and_completes_abandoned_fetches() {
    let pages = Pages::closed();
    let source = source_of(ISSUER, Some(JWKS), Arc::clone(&pages) as _).unwrap();
    let clock = Arc::new(RuntimeClock(tokio::time::Instant::now()));
    let keys = KeySets::new([source], KeyAges::STANDARD, clock).unwrap();
    let script = async {
        let seconds = |s| tokio::time::sleep(Duration::from_secs(s));
        pages.allow_fetches(8);
        // The issuer is down at the start: fetches are attempted after 0, 1, 3 and 7 s.
        seconds(8).await;
        assert_eq!(pages.fetches(), 4);
        pages.put(JWKS, jwks(&["a"]));
        seconds(8).await;
        assert_eq!((pages.fetches(), keys.current(ISSUER).is_some()), (5, true));
        // Afterwards, one fetch in ten minutes.
        seconds(1_800).await;
        assert_eq!(pages.fetches(), 8);
        // A request starts a fetch and is cancelled; the background loop completes the fetch.
        pages.put(JWKS, jwks(&["b"]));
        assert!(keys.keys_for(ISSUER, &by_client(Some("b"))).now_or_never().is_none());
        pages.allow_fetches(1);
        seconds(1).await;
        assert!(keys.current(ISSUER).is_some_and(|set| set.select(Some("b")).is_some()));
        assert_eq!(pages.fetches(), 9);
    };
    tokio::select! {
        never = keys.keep_fresh() => match never {},
        () = script => {}
    }
}

#[tokio::test]
async fn keys_in_a_file_are_read_again_for_each_fetch() {
    let directory = tempfile::tempdir().unwrap();
    let keys = KeyLocation::File("keys.json".to_owned());
    let source = IssuerSource::new("urn:x", &keys, directory.path(), Pages::open()).unwrap();
    let missing = source.fetch_keys().await.unwrap_err().to_string();
    assert!(missing.contains("keys.json` cannot be used: No such file"), "{missing}");
    for kid in ["first", "second"] {
        std::fs::write(directory.path().join("keys.json"), jwks(&[kid])).unwrap();
        assert_eq!(source.fetch_keys().await.unwrap().keys()[0].kid.as_deref(), Some(kid));
    }
}

#[tokio::test]
async fn an_error_omits_the_query_of_the_keys() {
    let url = "https://keys.example/jwks?signature=secret";
    let pages = Pages::open();
    let source = source_of(ISSUER, Some(url), Arc::clone(&pages) as _).unwrap();
    let text = source.fetch_keys().await.unwrap_err().to_string();
    assert_eq!(text, "`https://keys.example/jwks?…`: answered with status 404");
    assert_eq!(pages.asked(), [url]);
}
