//! Tests that only an API that is down lets a user refresh without an answer.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tokio::time::{Instant, sleep, sleep_until};

use super::*;
use crate::{FetchRequest, RemoteUrl};

/// What a server does with a request for which it has no room.
#[derive(Clone, Copy, Debug)]
enum Excess {
    Status(u16),
    /// It serves the request later, also if its sender has given up by then.
    Queued,
}

/// A server that serves four requests at a time.
struct Narrow {
    pages: Arc<Pages>,
    excess: Excess,
    takes: Duration,
    /// The times from which its places are free.
    free_from: Mutex<[Instant; 4]>,
}

impl DocumentFetcher for Narrow {
    fn fetch<'a>(
        &'a self,
        url: &'a RemoteUrl,
        request: FetchRequest,
    ) -> BoxFuture<'a, Result<Bytes, FetchError>> {
        Box::pin(async move {
            let done = {
                let now = Instant::now();
                let mut places = lock(&self.free_from);
                let place = places.iter_mut().min().unwrap();
                if let (true, Excess::Status(status)) = (*place > now, self.excess) {
                    return Err(FetchError::status(status));
                }
                *place = now.max(*place) + self.takes;
                *place
            };
            sleep_until(done).await;
            self.pages.fetch(url, request).await
        })
    }
}

impl Bench {
    fn narrow(excess: Excess, takes: Duration) -> Self {
        let mut bench = Self::keycloak(ISSUER);
        let pages = Arc::clone(&bench.pages);
        let free_from = Mutex::new([Instant::now(); 4]);
        bench.client.requests.fetch = Arc::new(Narrow { pages, excess, takes, free_from });
        bench
    }

    /// Runs `work` beside the control requests, as a node does.
    async fn checked<T>(&self, work: impl Future<Output = T>) -> T {
        tokio::select! {
            biased;
            never = self.client.keep_checked() => match never {},
            done = work => done,
        }
    }

    /// Returns whether a user gets a token.
    async fn refreshes(&self, id: &str) -> bool {
        matches!(self.facts(id).await, AccountFacts::Active | AccountFacts::Unanswered(_))
    }

    /// Lets 80 users refresh, half of them disabled, each `apart` after the one before. Those who get
    /// no answer repeat it for two minutes. Returns how many enabled and disabled users get a token.
    async fn crowd(&self, apart: Duration) -> [usize; 2] {
        let user = async |number: u32| {
            let (id, is_enabled) = (format!("user-{number}"), number.is_multiple_of(2));
            self.set(&id, is_enabled);
            sleep(Duration::from_secs(3) + apart * number).await;
            let end = Instant::now() + Duration::from_secs(120);
            while Instant::now() < end {
                match self.facts(&id).await {
                    AccountFacts::Active | AccountFacts::Unanswered(_) => return Some(is_enabled),
                    AccountFacts::Absent(_) => return None,
                    AccountFacts::Failed | AccountFacts::NotAsked | AccountFacts::Overloaded => {}
                }
                sleep(Duration::from_millis(1_000 + u64::from(number) * 13)).await;
            }
            None
        };
        let served = self.checked(join_all((0..80).map(user))).await;
        [true, false].map(|kind| served.iter().filter(|served| **served == Some(kind)).count())
    }
}

/// `times` are those that the server needs for a request, in milliseconds.
async fn no_disabled_user_refreshes(excess: Excess, times: &[u64]) {
    for takes in times.iter().copied().map(Duration::from_millis) {
        for apart in [0, 40].map(Duration::from_millis) {
            let [enabled, disabled] = Bench::narrow(excess, takes).crowd(apart).await;
            assert_eq!(disabled, 0, "{excess:?}, {takes:?}, {apart:?}");
            assert!(enabled == 40 || takes.as_secs() > 0, "{excess:?}, {takes:?}: {enabled}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_api_that_throttles_lets_no_disabled_user_refresh() {
    for status in [429, 503, 403] {
        no_disabled_user_refreshes(Excess::Status(status), &[50, 1_400]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_api_that_queues_lets_no_disabled_user_refresh() {
    no_disabled_user_refreshes(Excess::Queued, &[50, 600, 1_400, 2_900]).await;
}

#[tokio::test(start_paused = true)]
async fn status_429_is_no_outage_however_long_it_lasts() {
    for limited in [vec![url("own"), url("ada")], vec![TOKENS.to_owned()]] {
        let bench = Bench::keycloak(ISSUER);
        limited.iter().for_each(|url| bench.pages.fail(url, FetchError::status(429)));
        for _ in 0..3 {
            bench.client.check().await;
            assert_eq!(bench.facts("ada").await, AccountFacts::Overloaded);
            sleep(Duration::from_secs(60)).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_fault_of_one_account_is_no_outage() {
    let bench = Bench::keycloak(ISSUER);
    bench.pages.put(&url("unreadable"), "{}");
    bench.pages.fail(&url("large"), FetchError::BodyTooLarge { limit: 1 });
    bench.pages.fail(&url("hidden"), FetchError::status(403));
    bench.pages.fail(&url("broken"), FetchError::status(500));
    for id in ["unreadable", "large", "hidden", "broken", ".."] {
        assert!(!bench.refreshes(id).await, "{id}");
        sleep(Duration::from_secs(60)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn users_are_asked_about_while_only_the_control_account_fails() {
    let bench = Bench::keycloak(ISSUER);
    bench.pages.fail(&url("own"), FetchError::status(500));
    bench.set("bob", false);
    bench.client.check().await;
    assert_eq!([bench.refreshes("bob").await, bench.refreshes("ada").await], [false, true]);
}

#[tokio::test(start_paused = true)]
async fn the_users_of_a_directory_that_is_down_can_refresh() {
    let bench = Bench::keycloak(ISSUER);
    bench.pages.fail(&url("f:ldap:bob"), FetchError::status(500));
    bench.pages.fail(&url("f:ldap:exequatur-check"), FetchError::status(500));
    assert!(bench.refreshes("f:ldap:bob").await);
}

#[tokio::test(start_paused = true)]
async fn an_api_that_goes_down_under_load_lets_users_refresh_after_a_short_doubt() {
    // Without an error, the API hangs.
    for (error, doubt) in
        [(Some(FetchError::ConnectionRefused), 0), (Some(FetchError::status(503)), 12), (None, 20)]
    {
        let bench = Bench::keycloak(ISSUER);
        bench.client.check().await;
        let ids: Vec<String> = (0..64).map(|user| format!("user-{user}")).collect();
        bench.pages.delay(Duration::from_millis(if error.is_some() { 20 } else { 60_000 }));
        if let Some(error) = &error {
            let all = ids.iter().map(String::as_str).chain(["own"]);
            all.for_each(|id| bench.pages.fail(&url(id), error.clone()));
        }
        let began = Instant::now();
        let user = async |id: &str| {
            while !bench.refreshes(id).await {
                assert!(began.elapsed().as_secs() < doubt, "{error:?}");
                sleep(Duration::from_millis(500)).await;
            }
        };
        bench.checked(join_all(ids.iter().map(|id| user(id)))).await;
        let sent = bench.pages.fetches();
        assert!(bench.refreshes("ada").await);
        assert_eq!(bench.pages.fetches(), sent, "an API that is down gets no load");
    }
}

#[tokio::test(start_paused = true)]
async fn the_first_refresh_at_an_idle_api_that_hangs_passes() {
    let bench = Bench::keycloak(ISSUER);
    bench.client.check().await;
    sleep(Duration::from_secs(60)).await;
    bench.pages.delay(Duration::from_secs(60));
    assert!(bench.refreshes("ada").await);
}
