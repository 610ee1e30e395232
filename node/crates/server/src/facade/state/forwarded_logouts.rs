//! Forwards the tokens of providers to other regions. A provider may send a token several times,
//! and so may any party that has seen it. So each region receives a token only until it has
//! accepted it, and at most once in ten seconds.

use std::{collections::BTreeMap, num::NonZeroUsize, sync::Mutex, time::Duration};

use exequatur_core::region::RegionId;
use exequatur_platform::{clock::Clock, error_chain::with_causes, sync::lock};
use exequatur_providers::{DocumentFetcher, FetchRequest, PostForm, RemoteUrl};
use form_urlencoded::Serializer;
use futures_util::future::join_all;
use lru::LruCache;

/// The parameter that a region adds to a forwarded logout token. The receiver does not forward it
/// again.
pub(crate) const FORWARDED: &str = "forwarded";

/// The minimum time between two attempts to send a logout token to a region.
const ATTEMPT_INTERVAL: Duration = Duration::from_secs(10);

/// The maximum number of logout tokens that are remembered: under 2 MiB with three regions. A token
/// that was forgotten is forwarded again when it is repeated.
const TOKENS_MAX: NonZeroUsize = NonZeroUsize::new(4_096).unwrap();

/// The regions to which logout tokens were sent, by the key of the token's replay entry.
pub(crate) struct ForwardedLogouts(Mutex<LruCache<[u8; 32], Attempts>>);

type Attempts = BTreeMap<RegionId, Attempt>;

/// The last attempt to send a logout token to a region.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Attempt {
    /// The region has accepted the token.
    Accepted,
    /// The region has not accepted the token. The attempt began at this time.
    Failed(Duration),
}

impl Default for ForwardedLogouts {
    fn default() -> Self {
        Self(Mutex::new(LruCache::sparse(TOKENS_MAX)))
    }
}

impl ForwardedLogouts {
    /// Sends a logout token to each region in `to` that has not accepted it, unless it was sent
    /// there a moment ago.
    ///
    /// # Errors
    /// Some region has not accepted the token. It can be sent again after this time.
    pub(crate) async fn forward(
        &self,
        fetch: &dyn DocumentFetcher,
        clock: &dyn Clock,
        to: &BTreeMap<RegionId, String>,
        form: &[(&str, &str)],
        key: [u8; 32],
    ) -> Result<(), Duration> {
        if to.is_empty() {
            return Ok(());
        }
        let due = self.begin(key, to, clock.monotonic());
        let body = Serializer::new(String::new())
            .extend_pairs(form)
            .append_pair(FORWARDED, "true")
            .finish();
        let sent = due.into_iter().map(async |(region, address)| {
            match post(fetch, address, &body).await {
                Ok(()) => self.accepted(key, region),
                Err(error) => tracing::warn!(%region, %error,
                    "cannot forward a logout to another region: the provider is asked to send it again"),
            }
        });
        join_all(sent).await;
        self.wait(key, to, clock.monotonic()).map_or(Ok(()), Err)
    }

    /// Returns the regions to which a token must be sent now, and remembers the attempts.
    fn begin<'r>(
        &self,
        key: [u8; 32],
        to: &'r BTreeMap<RegionId, String>,
        now: Duration,
    ) -> Vec<(&'r RegionId, &'r String)> {
        let mut tokens = lock(&self.0);
        let attempts = tokens.get_or_insert_mut(key, Attempts::new);
        let due = to.iter().filter(|(region, _)| match attempts.get(*region) {
            None => true,
            Some(Attempt::Accepted) => false,
            Some(Attempt::Failed(at)) => now.saturating_sub(*at) >= ATTEMPT_INTERVAL,
        });
        let due: Vec<_> = due.collect();
        // An attempt counts as failed from its beginning. So a simultaneous repetition sends
        // nothing, and a cancelled attempt is repeated later.
        attempts.extend(due.iter().map(|(region, _)| ((*region).clone(), Attempt::Failed(now))));
        due
    }

    fn accepted(&self, key: [u8; 32], region: &RegionId) {
        let mut tokens = lock(&self.0);
        tokens.get_or_insert_mut(key, Attempts::new).insert(region.clone(), Attempt::Accepted);
    }

    /// Returns the time until a token can be sent again to a region that has not accepted it, or
    /// `None` if all regions have accepted it.
    fn wait(
        &self,
        key: [u8; 32],
        to: &BTreeMap<RegionId, String>,
        now: Duration,
    ) -> Option<Duration> {
        let mut tokens = lock(&self.0);
        let attempts = tokens.get_or_insert_mut(key, Attempts::new);
        let waits = to.keys().filter_map(|region| match attempts.get(region) {
            None => Some(Duration::ZERO),
            Some(Attempt::Accepted) => None,
            Some(Attempt::Failed(at)) => Some((*at + ATTEMPT_INTERVAL).saturating_sub(now)),
        });
        waits.min()
    }
}

async fn post(fetch: &dyn DocumentFetcher, address: &str, body: &str) -> Result<(), String> {
    let address = RemoteUrl::configured(address).map_err(|error| with_causes(&error))?;
    let form = PostForm { authorization: None, body: body.to_owned().into(), is_question: false };
    fetch.fetch(&address, FetchRequest::Post(form)).await.map_err(|error| with_causes(&error))?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use exequatur_platform::clock::testing::HandClock;
    use exequatur_providers::FetchError;
    use futures_util::future::BoxFuture;

    use super::*;

    /// Two regions. Requests to the addresses in `down` fail.
    #[derive(Default)]
    struct Neighbours {
        down: Mutex<Vec<&'static str>>,
        received: Mutex<Vec<String>>,
    }

    const NEAR: &str = "https://near.example/logout";
    const FAR: &str = "https://far.example/logout";

    impl DocumentFetcher for Neighbours {
        fn fetch<'a>(
            &'a self,
            url: &'a RemoteUrl,
            _: FetchRequest,
        ) -> BoxFuture<'a, Result<Bytes, FetchError>> {
            let url = url.as_str().to_owned();
            let is_down = self.down.lock().unwrap().iter().any(|down| *down == url);
            self.received.lock().unwrap().push(url);
            let answer = if is_down { Err(FetchError::status(503)) } else { Ok(Bytes::new()) };
            Box::pin(async { answer })
        }
    }

    #[tokio::test]
    async fn repeated_logout_is_forwarded_only_where_missing() {
        let neighbours = Neighbours::default();
        let clock = HandClock::default();
        let forwarded = ForwardedLogouts::default();
        let region = |name| RegionId::new(name).unwrap();
        let to = [(region("near"), NEAR.to_owned()), (region("far"), FAR.to_owned())].into();
        let forward = |key| forwarded.forward(&neighbours, &clock, &to, &[], [key; 32]);
        let received = || {
            let mut received = std::mem::take(&mut *neighbours.received.lock().unwrap());
            received.sort_unstable();
            received
        };
        neighbours.down.lock().unwrap().push(FAR);
        assert_eq!(forward(1).await, Err(ATTEMPT_INTERVAL));
        assert_eq!(received(), [FAR, NEAR]);
        clock.pass(Duration::from_secs(9));
        for _ in 0..10 {
            assert_eq!(forward(1).await, Err(Duration::from_secs(1)));
        }
        assert!(received().is_empty());
        clock.pass(Duration::from_secs(1));
        assert_eq!(forward(1).await, Err(ATTEMPT_INTERVAL));
        assert_eq!(received(), [FAR]);
        neighbours.down.lock().unwrap().clear();
        clock.pass(ATTEMPT_INTERVAL);
        for _ in 0..10 {
            assert_eq!(forward(1).await, Ok(()));
        }
        assert_eq!(received(), [FAR]);
        assert_eq!(forward(2).await, Ok(()), "another token");
        assert_eq!(received(), [FAR, NEAR]);
    }

    #[test]
    fn the_number_of_tokens_is_bounded() {
        let forwarded = ForwardedLogouts::default();
        let to = [(RegionId::new("near").unwrap(), NEAR.to_owned())].into();
        for n in 0..=TOKENS_MAX.get() {
            let mut key = [0; 32];
            key[..8].copy_from_slice(&n.to_be_bytes());
            forwarded.begin(key, &to, Duration::ZERO);
        }
        assert_eq!(lock(&forwarded.0).len(), TOKENS_MAX.get());
    }
}
