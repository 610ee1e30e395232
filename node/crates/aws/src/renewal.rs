//! Caches and renews temporary credentials.
//!
//! The library asks for new credentials when the old ones have five minutes left. It lets every caller
//! wait for that, and fails if the server does, although the old ones are still valid. Here one caller
//! asks, for a limited time, and the old credentials serve the others.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use exequatur_platform::sync::lock;
use object_store::aws::{AwsCredential, AwsCredentialProvider};
use tokio::time::{Instant, timeout_at};

use crate::{chain::Endpoint, error::CredentialsError, transport::Transport};

/// The time for which a caller waits if there are no credentials.
const DEADLINE: Duration = Duration::from_secs(5);
/// The time for which a caller waits if it could also use the old credentials.
const RENEWAL_DEADLINE: Duration = Duration::from_secs(1);
/// The time for which an outcome is reused, so that a busy node does not flood the server.
const PAUSE: Duration = Duration::from_secs(1);
/// The time for which credentials serve after the library has last returned them. The library does not
/// show their expiry, but its cache returns none with less than five minutes left.
const GRACE: Duration = Duration::from_secs(4 * 60);

type Outcome = Result<Arc<AwsCredential>, CredentialsError>;

pub(crate) struct Renewing {
    transport: Transport,
    /// The caller that asks the library holds this lock.
    turn: tokio::sync::Mutex<()>,
    cache: Mutex<Cache>,
}

#[derive(Default)]
struct Cache {
    provider: Option<AwsCredentialProvider>,
    /// The credentials that the library has last returned, and when.
    key: Option<(Arc<AwsCredential>, Instant)>,
    /// The outcome for the last caller that has asked, and when it ended.
    last: Option<(Outcome, Instant)>,
    is_failing: bool,
}

impl Cache {
    fn valid_key(&self) -> Option<Arc<AwsCredential>> {
        self.key.as_ref().filter(|(_, at)| at.elapsed() < GRACE).map(|(key, _)| Arc::clone(key))
    }

    fn recent_outcome(&self) -> Option<Outcome> {
        self.last
            .as_ref()
            .filter(|(_, at)| at.elapsed() < PAUSE)
            .map(|(outcome, _)| outcome.clone())
    }
}

impl Renewing {
    pub(crate) fn new(
        endpoint: Endpoint,
        client: &reqwest::Client,
    ) -> Result<Self, CredentialsError> {
        let transport = Transport::new(endpoint, client)?;
        Ok(Self { transport, turn: tokio::sync::Mutex::new(()), cache: Mutex::default() })
    }

    pub(crate) async fn current(&self) -> Outcome {
        let old = lock(&self.cache).valid_key();
        let limit = if old.is_some() { RENEWAL_DEADLINE } else { DEADLINE };
        let deadline = Instant::now() + limit;
        let late = || self.transport.endpoint.unavailable(format!("no answer within {limit:?}"));
        let _turn = match (self.turn.try_lock(), old) {
            (Ok(turn), _) => turn,
            (Err(_), Some(old)) => return Ok(old),
            (Err(_), None) => timeout_at(deadline, self.turn.lock()).await.map_err(|_| late())?,
        };
        // This is read after the lock is taken, so callers that have waited share the outcome of
        // the one that asked.
        let recent = lock(&self.cache).recent_outcome();
        if let Some(outcome) = recent {
            return outcome;
        }
        let asked = timeout_at(deadline, self.ask()).await;
        self.record(asked.unwrap_or_else(|_| Err(late())))
    }

    async fn ask(&self) -> Outcome {
        let kept = lock(&self.cache).provider.clone();
        let provider = kept.map_or_else(|| self.transport.provider(), Ok)?;
        lock(&self.cache).provider = Some(Arc::clone(&provider));
        provider.get_credential().await.map_err(|error| self.transport.explain(&error))
    }

    /// Notes the library's answer, and returns the outcome for the caller.
    fn record(&self, answer: Outcome) -> Outcome {
        let mut cache = lock(&self.cache);
        let was_failing = cache.is_failing;
        cache.is_failing = answer.is_err();
        let outcome = match (answer, cache.valid_key()) {
            (Ok(key), _) => {
                cache.key = Some((Arc::clone(&key), Instant::now()));
                Ok(key)
            }
            (Err(error), Some(old)) => {
                if !was_failing {
                    tracing::warn!(%error, "credentials for AWS are not renewed, and expire soon");
                }
                Ok(old)
            }
            (Err(error), None) => Err(error),
        };
        cache.last = Some((outcome.clone(), Instant::now()));
        outcome
    }

    pub(crate) fn invalidate(&self) {
        // The provider is dropped too, because its own cache would return the rejected credentials
        // again.
        *lock(&self.cache) = Cache::default();
    }
}
