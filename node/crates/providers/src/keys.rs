//! The keys of all configured issuers. Looking up a cached key takes no lock, allocation or fetch.
//! A background loop, which the node's supervisor runs, refreshes the keys.

use std::{collections::BTreeMap, convert::Infallible, fmt, sync::Arc, time::Duration};

use exequatur_core::time::Ttl;
use exequatur_platform::clock::Clock;
use exequatur_verify::jose::JwkSet;
use futures_util::future::join_all;
use tokio::sync::Notify;

use super::{
    IssuerSource, KeyAges, RefreshError,
    issuer::{Issuer, KeysOutage, Snapshot},
};

/// The signing keys of all configured issuers, by the exact name of the issuer.
pub struct KeySets {
    issuers: BTreeMap<String, Arc<Issuer>>,
    clock: Arc<dyn Clock>,
    begun: Arc<Notify>,
}

/// The keys that are needed to verify a token.
#[derive(Clone, Copy, Debug)]
pub struct KeyRequest<'a> {
    /// The `kid` of the token's header.
    pub kid: Option<&'a str>,
    /// A set whose keys do not verify the token. The request then needs a newer set.
    pub failed: Option<&'a Arc<JwkSet>>,
    /// The sender of the token.
    pub sender: Sender,
}

/// The sender of a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sender {
    /// An authenticated client.
    Client,
    /// The sender of a logout token, which may be the provider. It counts as a stranger, but a
    /// provider does not repeat a logout after a final refusal.
    Logout,
    /// Any other sender. The token itself may be the only credential.
    Stranger,
}

/// An issuer is configured twice.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the issuer `{issuer}` is configured twice")]
pub struct DuplicateIssuer {
    /// The name of the issuer.
    pub issuer: String,
}

/// The reason why a request gets no keys.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeysError {
    /// The keys are not available now, or it is unknown if the requested key exists. Clients get
    /// status 503 with `Retry-After`.
    #[error("the keys of the issuer `{issuer}` are not available: {cause}")]
    Unavailable {
        /// The issuer.
        issuer: String,
        /// The time after which a retry may succeed; at least one second.
        retry_after: Ttl,
        /// The cause. It is for operators, not for clients, because it contains addresses.
        cause: Arc<RefreshError>,
    },
    /// No such issuer is configured.
    #[error("the issuer is not configured")]
    UnknownIssuer,
}

/// The state of one issuer's keys, for readiness, status and metrics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IssuerStatus {
    /// The issuer.
    pub issuer: String,
    /// The number of signing keys.
    pub keys: usize,
    /// The age of the keys in seconds, or `None` if no fetch has succeeded.
    pub age_seconds: Option<u64>,
    /// True if tokens can be verified: there are keys, and they are not too old.
    pub usable: bool,
    /// The number of fetches since the start.
    pub fetches: u64,
    /// The number of failed fetches since the start.
    pub failures: u64,
    /// The number of fetched key sets that were malformed or had no usable key. Each one deserves
    /// an alert.
    pub sets_refused: u64,
    /// The error of the last fetch; `None` if it succeeded.
    pub last_error: Option<Arc<RefreshError>>,
}

impl KeyRequest<'_> {
    /// Returns true if the request needs no other set than this one.
    pub(super) fn is_met_by(&self, set: &Arc<JwkSet>) -> bool {
        match self.failed {
            // A set without the token's key id was the final answer to the first request.
            Some(failed) => !Arc::ptr_eq(failed, set) || self.unknown_kid(set).is_some(),
            None => self.unknown_kid(set).is_none(),
        }
    }

    /// Returns the token's `kid`, if it has one that this set lacks.
    pub(super) fn unknown_kid(&self, set: &JwkSet) -> Option<&str> {
        self.kid.filter(|_| set.select(self.kid).is_none())
    }
}

impl KeySets {
    /// Creates a cache for the keys of these issuers, without fetching them.
    pub fn new(
        sources: impl IntoIterator<Item = IssuerSource>,
        freshness: KeyAges,
        clock: Arc<dyn Clock>,
    ) -> Result<Self, DuplicateIssuer> {
        Self::with_signal(sources, freshness, clock, Arc::default())
    }

    /// Creates the cache for another set of issuers. Those for which `is_unchanged` is true share
    /// their keys and their pauses with this cache.
    pub fn successor(
        &self,
        sources: impl IntoIterator<Item = IssuerSource>,
        freshness: KeyAges,
        is_unchanged: impl Fn(&str) -> bool,
    ) -> Result<Self, DuplicateIssuer> {
        let clock = Arc::clone(&self.clock);
        let begun = Arc::clone(&self.begun);
        let mut next = Self::with_signal(sources, freshness, clock, begun)?;
        // A new revision then needs no fetch, and keeps the keys of a provider that is down.
        for (name, issuer) in next.issuers.iter_mut().filter(|(name, _)| is_unchanged(name)) {
            if let Some(known) = self.issuers.get(name) {
                *issuer = Arc::clone(known);
            }
        }
        Ok(next)
    }

    /// Returns whether these key sets have the issuers of `earlier` and no others, each taken over
    /// unchanged by [`Self::successor`].
    #[must_use]
    pub fn has_sources_of(&self, earlier: &Self) -> bool {
        let mut pairs = self.issuers.values().zip(earlier.issuers.values());
        self.issuers.len() == earlier.issuers.len()
            && pairs.all(|(issuer, before)| Arc::ptr_eq(issuer, before))
    }

    fn with_signal(
        sources: impl IntoIterator<Item = IssuerSource>,
        freshness: KeyAges,
        clock: Arc<dyn Clock>,
        begun: Arc<Notify>,
    ) -> Result<Self, DuplicateIssuer> {
        let mut issuers = BTreeMap::new();
        for source in sources {
            let name = source.issuer().to_owned();
            let issuer =
                Arc::new(Issuer::new(source, freshness, Arc::clone(&clock), Arc::clone(&begun)));
            if issuers.insert(name.clone(), issuer).is_some() {
                return Err(DuplicateIssuer { issuer: name });
            }
        }
        Ok(Self { issuers, clock, begun })
    }

    /// Returns true if no issuer is configured.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.issuers.is_empty()
    }

    /// Returns the keys of `issuer` to verify a token.
    ///
    /// Cached keys are returned immediately if they meet the request and are not older than
    /// [`KeyAges::stale_max`]. Otherwise the caller waits for a fetch that all callers share, if
    /// the pause between fetches allows one. If the token is to be refused finally, the current set
    /// is returned.
    ///
    /// # Errors
    /// Returns [`KeysError::Unavailable`] if the last fetch has failed, if no fetch has followed the
    /// first token with this `kid`, and for a logout token that could not cause a fetch.
    pub async fn keys_for(
        &self,
        issuer: &str,
        request: &KeyRequest<'_>,
    ) -> Result<Arc<JwkSet>, KeysError> {
        let found = self.issuers.get(issuer).ok_or(KeysError::UnknownIssuer)?;
        found.keys(request).await.map_err(|e| unavailable(issuer, e))
    }

    /// Returns the current keys of `issuer` if they are not too old, without a fetch. The same
    /// `Arc` is returned until the issuer publishes another set, so a cache of verified tokens can
    /// compare addresses to check that its keys are current.
    #[must_use]
    pub fn current(&self, issuer: &str) -> Option<Arc<JwkSet>> {
        self.issuers.get(issuer)?.current()
    }

    /// Starts all fetches that are due, concurrently, and completes fetches that requests have
    /// started.
    pub async fn refresh_due(&self) {
        join_all(self.issuers.values().map(Issuer::refresh_if_due)).await;
    }

    /// Keeps all keys fresh; never returns. The node's supervisor runs this loop. Without it, keys
    /// are still fetched when they are missing, unknown or too old, but requests wait for the
    /// fetch.
    pub async fn keep_fresh(&self) -> Infallible {
        loop {
            self.refresh_due().await;
            // Wake up when a fetch becomes due, or when a request starts one that the loop may have
            // to complete.
            drop(tokio::time::timeout(self.until_due(), self.begun.notified()).await);
        }
    }

    /// Returns the state of each issuer, in the order of their names.
    #[must_use]
    pub fn status(&self) -> Vec<IssuerStatus> {
        self.issuers
            .values()
            .map(|issuer| IssuerStatus::new(issuer.name(), issuer.snapshot()))
            .collect()
    }

    fn until_due(&self) -> Duration {
        /// The waiting time of a node without providers.
        const IDLE: Duration = Duration::from_secs(3_600);
        let now = self.clock.monotonic();
        let next = self.issuers.values().map(|issuer| issuer.due_at()).min();
        next.map_or(IDLE, |at| at.saturating_sub(now))
    }
}

impl fmt::Debug for KeySets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("IssuerKeys").field(&self.status()).finish()
    }
}

impl IssuerStatus {
    fn new(issuer: &str, snapshot: Snapshot) -> Self {
        Self {
            issuer: issuer.to_owned(),
            keys: snapshot.keys,
            age_seconds: snapshot.age.map(|a| a.as_secs()),
            usable: snapshot.usable,
            fetches: snapshot.tally.fetches,
            failures: snapshot.tally.failures,
            sets_refused: snapshot.tally.sets_refused,
            last_error: snapshot.tally.last_error,
        }
    }
}

impl fmt::Display for IssuerStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "issuer `{}`: ", self.issuer)?;
        // The text of an outage is constant, because each change of it is logged.
        match (self.age_seconds, &self.last_error) {
            (None, None) => write!(f, "no keys yet: {}", RefreshError::Pending),
            (None, Some(error)) => write!(f, "no keys yet: {error}"),
            (Some(age), None) if self.usable => write!(f, "{} keys, {age} s old", self.keys),
            (Some(age), None) => write!(f, "its keys are too old ({age} s)"),
            (Some(_), Some(error)) if self.usable => {
                write!(f, "the last {} keys are still used: {error}", self.keys)
            }
            (Some(_), Some(error)) => write!(f, "its keys are too old: {error}"),
        }
    }
}

fn unavailable(issuer: &str, error: KeysOutage) -> KeysError {
    // Round up, so that a client that waits for this time need not wait again.
    let seconds = error.retry_after.as_secs().saturating_add(1);
    KeysError::Unavailable {
        issuer: issuer.to_owned(),
        retry_after: Ttl::from_seconds(u32::try_from(seconds).unwrap_or(u32::MAX)),
        cause: error.cause,
    }
}
