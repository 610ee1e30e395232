//! Tests of introspection: the region's credentials, what is asked how often, and what operators
//! learn about a provider that does not answer.

use std::{num::NonZeroUsize, sync::Arc, time::Duration};

use exequatur_exchange::verified::VerifiedToken;
use exequatur_fixtures::region::RegionFiles;
use exequatur_platform::clock::testing::HandClock;
use exequatur_policy::region_policy::RegionPolicy;
use futures_util::{FutureExt as _, future::join_all};
use serde_json::json;
use tempfile::NamedTempFile;

use super::{FetchError, IntrospectionError, Introspector, testing::Pages};

const ISSUER: &str = "https://legacy.example";
const ENDPOINT: &str = "https://legacy.example/introspect";
const SECRET: &str = "s3+cret/=";
const PROVIDER: &str = r#"
[[provider]]
name          = "global"
issuer        = "https://legacy.example"
audience    = ["https://exequatur.example"]
introspection = { endpoint = "https://legacy.example/introspect", client_id = "eu central", secret_file = "-", post = POST }
"#;

/// An introspector and its provider.
struct Bench {
    pages: Arc<Pages>,
    clock: Arc<HandClock>,
    policy: RegionPolicy,
    introspector: Introspector,
    secret: NamedTempFile,
}

impl Bench {
    fn new(pages: Arc<Pages>, post: bool) -> Self {
        let files = RegionFiles::minimal().append(PROVIDER).replace("POST", &post.to_string());
        let compiled = files.compile();
        let settings = compiled.settings.providers[ISSUER].introspection.clone().unwrap();
        // Only its owner can read a temporary file.
        let secret = NamedTempFile::new().unwrap();
        std::fs::write(secret.path(), format!("{SECRET}\n")).unwrap();
        let clock = Arc::new(HandClock::default());
        let introspector = Introspector::new(
            "legacy",
            &settings,
            secret.path(),
            Arc::clone(&pages) as _,
            Arc::clone(&clock) as _,
        );
        Self { pages, clock, policy: compiled.policy, introspector: introspector.unwrap(), secret }
    }

    async fn ask(
        &self,
        client: &str,
        token: &str,
    ) -> Result<Option<Arc<VerifiedToken>>, IntrospectionError> {
        let provider = self.policy.introspected_provider().unwrap();
        self.introspector.ask(provider, client, token).await
    }

    fn answer(&self, active: bool) {
        self.pages.put(ENDPOINT, json!({ "active": active }).to_string());
    }

    /// Lets the background task check the provider once.
    fn check(&self) {
        assert!(self.introspector.keep_checked().now_or_never().is_none());
    }
}

#[tokio::test]
async fn a_forgotten_response_is_asked_for_again() {
    let bench = Bench::new(Pages::open(), false);
    bench.answer(true);
    assert!(bench.ask("web", "a").await.unwrap().is_some());
    bench.answer(false);
    assert!(bench.ask("web", "a").await.unwrap().is_some());
    bench.introspector.forget_answers();
    assert!(bench.ask("web", "a").await.unwrap().is_none());
}

#[tokio::test]
async fn a_renewed_secret_is_sent_with_the_next_request() {
    let bench = Bench::new(Pages::open(), true);
    bench.answer(true);
    std::fs::write(bench.secret.path(), "renewed\n").unwrap();
    bench.ask("web", "a").await.unwrap();
    assert!(bench.pages.last_form().unwrap().body.ends_with(b"&client_secret=renewed"));
}

#[tokio::test]
async fn credentials_are_in_the_header_or_in_the_form() {
    for (post, header, form) in [
        (false, Some("Basic ZXUrY2VudHJhbDpzMyUyQmNyZXQlMkYlM0Q="), ""),
        (true, None, "&client_id=eu+central&client_secret=s3%2Bcret%2F%3D"),
    ] {
        let bench = Bench::new(Pages::open(), post);
        bench.answer(true);
        assert!(bench.ask("web", "a/b").await.unwrap().is_some());
        let sent = bench.pages.last_form().unwrap();
        let authorization = sent.authorization.as_ref().map(|value| value.to_str().unwrap());
        assert_eq!(authorization, header);
        let body = String::from_utf8(sent.body.to_vec()).unwrap();
        assert_eq!(body, format!("token=a%2Fb&token_type_hint=access_token{form}"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_burst_waits_for_the_provider_and_is_not_refused() {
    let bench = &Bench::new(Pages::closed(), false);
    bench.answer(true);
    let user = |n: usize| async move { bench.ask("gateway", &format!("user-{n}")).await };
    let mut waiting: Vec<_> = (0..60).map(|n| Box::pin(user(n))).collect();
    assert!(waiting.iter_mut().all(|ask| ask.now_or_never().is_none()));
    assert_eq!(bench.pages.fetches(), 32, "the others are queued");
    bench.pages.allow_fetches(60);
    assert!(join_all(waiting).await.iter().all(|answer| matches!(answer, Ok(Some(_)))));
}

#[tokio::test(start_paused = true)]
async fn one_client_cannot_use_all_introspection_capacity() {
    let bench = &Bench::new(Pages::closed(), false);
    bench.answer(true);
    let junk = |n: usize| async move { bench.ask("loud", &format!("junk-{n}")).await };
    let mut waiting: Vec<_> = (0..70).map(|n| Box::pin(junk(n))).collect();
    let outcomes: Vec<_> = waiting.iter_mut().map(|ask| ask.now_or_never()).collect();
    let (begun, refused) = outcomes.split_at(64);
    assert!(begun.iter().all(Option::is_none));
    assert!(refused.iter().all(|outcome| matches!(outcome, Some(Err(IntrospectionError::Busy)))));
    let mut good = Box::pin(bench.ask("other", "good"));
    assert!((&mut good).now_or_never().is_none(), "it is queued");
    waiting.truncate(64);
    bench.pages.allow_fetches(100);
    let (_, good) = tokio::join!(join_all(waiting), good);
    assert!(good.unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn unknown_tokens_do_not_delay_introspection_of_known_ones() {
    let bench = &Bench::new(Pages::closed(), false);
    bench.answer(true);
    bench.pages.allow_fetches(1);
    assert!(bench.ask("gateway", "good").await.unwrap().is_some());
    bench.clock.pass(Duration::from_secs(10));
    let junk = |n: usize| async move { bench.ask("gateway", &format!("junk-{n}")).await };
    let mut waiting: Vec<_> = (0..70).map(|n| Box::pin(junk(n))).collect();
    let outcomes: Vec<_> = waiting.iter_mut().map(|ask| ask.now_or_never()).collect();
    assert!(matches!(outcomes.last(), Some(Some(Err(IntrospectionError::Busy)))));
    let sent = bench.pages.fetches();
    let mut good = Box::pin(bench.ask("gateway", "good"));
    assert!((&mut good).now_or_never().is_none());
    assert_eq!(bench.pages.fetches(), sent + 1, "its provider is asked");
    bench.pages.allow_fetches(100);
    assert!(good.await.unwrap().is_some());
}

#[tokio::test]
async fn a_token_for_which_the_caches_had_no_room_is_introspected_again() {
    for active in [true, false] {
        let bench = Bench::new(Pages::open(), false);
        bench.introspector.shrink(NonZeroUsize::new(2).unwrap(), NonZeroUsize::MIN);
        bench.answer(active);
        for token in ["a", "b", "c"] {
            assert_eq!(bench.ask("web", token).await.unwrap().is_some(), active);
        }
        bench.answer(!active);
        for (token, is_cached) in [("b", true), ("c", true), ("a", false)] {
            assert_eq!(bench.ask("web", token).await.unwrap().is_some() == active, is_cached);
        }
    }
}

#[tokio::test]
async fn every_response_is_cached_for_ten_seconds() {
    for active in [true, false] {
        let bench = Bench::new(Pages::open(), false);
        bench.answer(active);
        for second in 0..30 {
            let token = bench.ask("web", "a").await.unwrap();
            assert_eq!(token.is_some(), active);
            assert_eq!(bench.pages.fetches(), 1 + second / 10);
            bench.clock.pass(Duration::from_secs(1));
        }
    }
}

#[tokio::test]
async fn unknown_tokens_do_not_evict_cached_ones() {
    let bench = Bench::new(Pages::open(), false);
    bench.answer(true);
    assert!(bench.ask("web", "good").await.unwrap().is_some());
    bench.answer(false);
    for n in 0..5_000 {
        assert!(bench.ask("web", &format!("junk-{n}")).await.unwrap().is_none());
    }
    assert!(bench.ask("web", "good").await.unwrap().is_some());
}

#[tokio::test]
async fn wrong_credentials_are_noticed_before_the_first_request() {
    for (post, remedy) in [(false, "set `post = true`"), (true, "remove `post`")] {
        let bench = Bench::new(Pages::open(), post);
        let said = crate::ServerReason::read(br#"{"error":"invalid_client"}"#, "");
        bench.pages.fail(ENDPOINT, FetchError::BadCredentials { status: 401, said });
        assert_eq!(bench.introspector.fault(), None);
        bench.check();
        let fault = bench.introspector.fault().unwrap();
        assert!(fault.contains("`legacy` refuses the region's credentials"), "{fault}");
        assert!(fault.contains("with status 401 (invalid_client): "), "{fault}");
        assert!(fault.contains(remedy) && !fault.contains(SECRET), "{fault}");
        // The provider is not asked for each request, because it could lock the region's client.
        for second in 0..20 {
            let refused = bench.ask("web", "a").await;
            assert!(matches!(refused, Err(IntrospectionError::RegionRefused(_))), "{refused:?}");
            assert_eq!(bench.pages.fetches(), 1 + second / 10);
            bench.clock.pass(Duration::from_secs(1));
        }
        bench.answer(true);
        assert!(bench.ask("web", "a").await.unwrap().is_some());
        assert_eq!(bench.introspector.fault(), None);
    }
}

#[tokio::test]
async fn firewall_refusal_does_not_stop_other_introspections() {
    let bench = Bench::new(Pages::closed(), false);
    let said = crate::ServerReason::default();
    bench.pages.fail(ENDPOINT, FetchError::BadCredentials { status: 403, said });
    bench.pages.allow_fetches(1);
    let mut refused = Box::pin(bench.ask("web", "/../"));
    assert!((&mut refused).now_or_never().is_none(), "it checks the credentials");
    bench.answer(true);
    bench.pages.allow_fetches(2);
    assert!(matches!(refused.await, Err(IntrospectionError::RegionRefused(_))));
    assert_eq!(bench.introspector.fault(), None);
    assert!(bench.ask("web", "good").await.unwrap().is_some());
}

#[tokio::test]
async fn a_silent_provider_is_one_fault_until_it_answers_again() {
    let bench = Bench::new(Pages::open(), false);
    bench.pages.fail(ENDPOINT, FetchError::status(503));
    bench.check();
    let fault = bench.introspector.fault();
    assert_eq!(
        fault.as_deref(),
        Some("`legacy` does not introspect tokens: answered with status 503")
    );
    for _ in 0..50 {
        assert!(matches!(bench.ask("web", "a").await, Err(IntrospectionError::Fetch(_))));
        assert_eq!(bench.introspector.fault(), fault);
        bench.clock.pass(Duration::from_secs(1));
    }
    bench.answer(false);
    bench.clock.pass(Duration::from_secs(10));
    bench.check();
    assert_eq!(bench.introspector.fault(), None);
}

#[tokio::test]
async fn rejected_probe_token_still_confirms_the_credentials() {
    let bench = Bench::new(Pages::open(), false);
    bench.pages.fail(ENDPOINT, FetchError::status(400));
    bench.check();
    assert_eq!(bench.introspector.fault(), None);
    assert!(bench.ask("web", "junk").await.unwrap().is_none(), "it is no active token");
    assert_eq!(bench.introspector.fault(), None);
}
