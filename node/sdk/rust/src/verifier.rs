//! Verifies requests, and keeps the documents up to date that this needs.

use std::{
    borrow::Cow,
    collections::HashMap,
    fmt,
    sync::{Arc, Mutex, MutexGuard, Once, PoisonError},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use exequatur_core::time::UnixTime;
use exequatur_verify::{
    jose::{JwkSetError, parse_object},
    status_list::ListId,
};
use http::{HeaderMap, HeaderName, Method, StatusCode, Uri, header};
use serde_json::{Map, Value};
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{Instant, sleep, timeout_at},
};

use crate::{
    Access, Config, ConfigError, Credentials, Refusal, Status,
    fetch::{FetchError, Fetcher},
    issuer::{Issuer, ListError},
    service::{Document, PresentedCredentials, Service},
    testing::Documents,
    used_proofs::PROOFS_KEPT,
};

const PROOF: HeaderName = HeaderName::from_static("dpop");
/// The member of the metadata with the address of the keys of status lists.
const LIST_KEYS: &str = "status_list_jwks_uri";
const DOCUMENT_BYTES_MAX: usize = 256 * 1024;
/// The maximum size of a status list: `ARRAY_BYTES_MAX`, encoded twice.
const LIST_BYTES_MAX: usize = 2_500_000;
/// The longest time for which a request waits for documents.
const WAIT: Duration = Duration::from_secs(2);
/// The minimum time between two requests for the keys, however many tokens name an unknown key. The
/// first tokens of a stand-in may be refused for this long.
const KEYS_PAUSE: Duration = Duration::from_secs(2);
/// The time after which a document that could not be fetched is requested again.
const FAILURE_PAUSE: Duration = Duration::from_secs(2);
const FEED_PAUSE: Duration = Duration::from_secs(1);
const FEED_PAUSE_MAX: Duration = Duration::from_secs(30);

/// Verifies requests to one service. It fetches documents when a request needs them, and renews
/// them in the background. Clones share everything. It needs a `tokio` runtime.
#[derive(Clone)]
pub struct Verifier {
    known: Arc<VerifierState>,
    /// The tasks end with the last clone.
    tasks: Arc<Mutex<Tasks>>,
}

/// The parts of an HTTP request that verification needs.
#[derive(Clone, Copy)]
pub struct Request<'a> {
    /// The method.
    pub method: &'a Method,
    /// The address. Only its path counts.
    pub uri: &'a Uri,
    /// The headers.
    pub headers: &'a HeaderMap,
    /// The certificate of the client's TLS connection, in DER.
    pub certificate: Option<&'a [u8]>,
}

struct VerifierState {
    service: Service,
    fetcher: Fetcher,
    /// The member of the metadata with the address of the keys of tokens.
    token_keys: &'static str,
    feed: Option<Credentials>,
    following: Once,
}

#[derive(Default)]
struct Tasks {
    running: JoinSet<()>,
    renewals: HashMap<Document, Renewal>,
}

/// The last attempt to fetch a document: the time from which it may be fetched again, or `None`
/// while it is in progress.
type Renewal = watch::Receiver<Option<Instant>>;

/// The reason why a document was not renewed.
#[derive(Debug, thiserror::Error)]
enum RenewError {
    #[error(transparent)]
    Fetch(#[from] FetchError),
    #[error("the keys are not acceptable: {0}")]
    Keys(#[from] JwkSetError),
    #[error(transparent)]
    List(#[from] ListError),
    #[error("its metadata names another issuer: configure the issuer exactly as it names itself")]
    Issuer,
    #[error("`{0}` of its metadata does not begin with the issuer")]
    Elsewhere(&'static str),
}

impl Verifier {
    /// Creates a verifier. It fetches nothing before the first request.
    pub fn new(config: &Config) -> Result<Self, ConfigError> {
        Self::create(config, None)
    }

    /// Creates a verifier, which reads the documents of a region for tests if there is one.
    pub(crate) fn create(
        config: &Config,
        test: Option<Arc<Documents>>,
    ) -> Result<Self, ConfigError> {
        config.check()?;
        let known = VerifierState {
            service: Service::new(config, PROOFS_KEPT),
            fetcher: Fetcher::new(test)?,
            token_keys: if config.home_keys_only { "home_jwks_uri" } else { "jwks_uri" },
            feed: config.feed.clone(),
            following: Once::new(),
        };
        Ok(Self { known: Arc::new(known), tasks: Arc::default() })
    }

    /// Returns who sends a request. All `scopes` are needed.
    ///
    /// # Errors
    /// Returns the reason why the request must not be served.
    pub async fn verify(&self, request: &Request<'_>, scopes: &[&str]) -> Result<Access, Refusal> {
        let authorization = joined_header(request.headers, header::AUTHORIZATION);
        let proof = joined_header(request.headers, PROOF);
        let presented = PresentedCredentials {
            authorization: &authorization,
            proof: &proof,
            method: request.method.as_str(),
            path: request.uri.path(),
            certificate: request.certificate,
        };
        let service = &self.known.service;
        let decide = |now, tried: &[Document]| service.verify(&presented, scopes, now, tried);
        let (access, due) = self.decide(decide).await?;
        for due in due {
            drop(self.renew(due));
        }
        Ok(access)
    }

    /// Returns the status of a token that another library has verified, given its claims.
    ///
    /// # Errors
    /// The claims are not from the configured issuer, no current status list is available, or the
    /// token is [stale](crate::Reason::Stale).
    pub async fn status(&self, claims: &Map<String, Value>) -> Result<Status, Refusal> {
        let service = &self.known.service;
        let (status, due) = self.decide(|now, _| service.status(claims, now)).await?;
        // The list is the first document.
        let renewals: Vec<Renewal> = due.into_iter().map(|due| self.renew(due)).collect();
        let Some(renewal) = renewals.into_iter().next().filter(|_| status != Status::Valid) else {
            return Ok(status);
        };
        wait_for_renewal(renewal, Instant::now() + WAIT).await;
        service.status(claims, now()).map(|(status, _)| status)
    }

    /// Returns the time up to which every revocation is known, in seconds since 1970.
    #[must_use]
    pub fn as_of(&self) -> Option<u64> {
        self.known.service.issuer.as_of().map(UnixTime::seconds)
    }

    /// Acts on an event, as if the feed had sent it.
    pub(crate) fn take_event(&self, name: &str, data: &Map<String, Value>) {
        self.known.service.issuer.take_event(name, data, now());
    }

    /// Runs `decide`. If a missing or old document could change a refusal, it waits for that
    /// document, and runs `decide` again.
    async fn decide<T>(
        &self,
        decide: impl Fn(UnixTime, &[Document]) -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        self.follow_feed();
        let deadline = Instant::now() + WAIT;
        let mut tried = Vec::new();
        loop {
            let refused = match decide(now(), &tried) {
                Ok(decided) => return Ok(decided),
                Err(refused) => refused,
            };
            // Each document is awaited once for a request, so the loop ends even if the issuer is
            // down.
            let Some(due) = refused.due().filter(|due| !tried.contains(due)) else {
                return Err(refused);
            };
            tried.push(due);
            wait_for_renewal(self.renew(due), deadline).await;
        }
    }

    /// Fetches a document in the background, unless that is in progress or was tried a moment ago.
    fn renew(&self, due: Document) -> Renewal {
        let mut tasks = self.tasks();
        if let Some(last) = tasks.renewals.get(&due) {
            let next = *last.borrow();
            // The sender is gone if the task ended early.
            let is_recent = next.map_or_else(|| last.has_changed().is_ok(), |n| Instant::now() < n);
            if is_recent {
                return last.clone();
            }
        }
        while tasks.running.try_join_next().is_some() {}
        let (sender, renewal) = watch::channel(None);
        let known = Arc::clone(&self.known);
        tasks.running.spawn(async move {
            let pause = known.renew(due).await;
            sender.send_replace(Some(Instant::now() + pause));
        });
        tasks.renewals.insert(due, renewal.clone());
        renewal
    }

    fn follow_feed(&self) {
        if self.known.feed.is_none() {
            return;
        }
        self.known.following.call_once(|| {
            let known = Arc::clone(&self.known);
            self.tasks().running.spawn(async move { known.follow().await });
        });
    }

    fn tasks(&self) -> MutexGuard<'_, Tasks> {
        self.tasks.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl VerifierState {
    /// Fetches a document. Returns the time before which it should not be fetched again.
    async fn renew(&self, document: Document) -> Duration {
        let issuer = &self.service.issuer;
        let (renewed, pause) = match document {
            Document::Keys => (self.fetch_keys(issuer).await, KEYS_PAUSE),
            Document::List(list) => (self.fetch_list(issuer, list).await, Duration::ZERO),
        };
        let Err(error) = renewed else { return pause };
        let issuer = &issuer.issuer;
        tracing::warn!(issuer, ?document, %error, "cannot renew a document of an issuer");
        FAILURE_PAUSE
    }

    /// Fetches the keys for tokens and those for lists.
    async fn fetch_keys(&self, issuer: &Issuer) -> Result<(), RenewError> {
        let metadata = self.metadata(issuer).await?;
        // Keys are dated before they are fetched, so that a slow response cannot extend the time
        // for which a revoked key is accepted.
        let requested = now();
        let url = address(issuer, &metadata, self.token_keys)?;
        let keys = self.fetcher.get(url, DOCUMENT_BYTES_MAX).await?;
        let url = address(issuer, &metadata, LIST_KEYS)?;
        let list_keys = self.fetcher.get(url, DOCUMENT_BYTES_MAX).await?;
        issuer.take_keys(&keys, &list_keys, requested)?;
        Ok(())
    }

    async fn fetch_list(&self, issuer: &Issuer, list: ListId) -> Result<(), RenewError> {
        // It may have been renewed after the request that needs it had begun.
        if issuer.is_new(list, now()) {
            return Ok(());
        }
        loop {
            let resets = issuer.resets();
            let body = match self.fetcher.get(&issuer.list_uri(list), LIST_BYTES_MAX).await {
                Err(FetchError::Status(StatusCode::GONE)) => {
                    issuer.take_gone(list, now());
                    return Ok(());
                }
                answer => answer?,
            };
            let text = str::from_utf8(&body).map_err(|_| FetchError::Malformed)?;
            let taken = match issuer.take_list(list, text, resets, now()) {
                // The issuer may have rotated its key for lists since the keys were fetched.
                Err(ListError::KeyUnknown) => {
                    self.fetch_keys(issuer).await?;
                    issuer.take_list(list, text, resets, now())
                }
                taken => taken,
            };
            // After a reset, the version that was on its way is too old.
            if !matches!(taken, Err(ListError::Overtaken)) {
                return taken.map_err(RenewError::List);
            }
        }
    }

    /// Fetches the metadata of an issuer (RFC 8414).
    async fn metadata(&self, issuer: &Issuer) -> Result<Map<String, Value>, RenewError> {
        let url = format!("{}/.well-known/openid-configuration", issuer.issuer);
        let metadata = self.fetcher.get(&url, DOCUMENT_BYTES_MAX).await?;
        let metadata = parse_object(&metadata).map_err(|_| FetchError::Malformed)?;
        // RFC 8414 section 3.3: metadata that names another issuer must not be used.
        if metadata.get("issuer").and_then(Value::as_str) != Some(issuer.issuer.as_str()) {
            return Err(RenewError::Issuer);
        }
        Ok(metadata)
    }

    /// Follows the feed, and connects again whenever it ends.
    async fn follow(&self) {
        let mut last = None;
        let mut pause = FEED_PAUSE;
        loop {
            let before = last.clone();
            if let Err(error) = self.follow_once(&mut last).await {
                tracing::warn!(%error, "the feed of revocations is interrupted");
            }
            pause = if last == before { (2 * pause).min(FEED_PAUSE_MAX) } else { FEED_PAUSE };
            sleep(pause).await;
        }
    }

    async fn follow_once(&self, last: &mut Option<String>) -> Result<(), RenewError> {
        let Some(credentials) = &self.feed else { return Ok(()) };
        let issuer = &self.service.issuer;
        let metadata = self.metadata(issuer).await?;
        let url = address(issuer, &metadata, "revocation_feed_endpoint")?;
        let mut events = self.fetcher.follow(url, credentials, last.as_deref()).await?;
        while let Some(event) = events.next().await? {
            issuer.take_event(&event.name, &event.data, now());
            *last = Some(event.id);
        }
        Ok(())
    }
}

/// Returns an address from the metadata of an issuer. It must begin with the issuer.
fn address<'a>(
    issuer: &Issuer,
    metadata: &'a Map<String, Value>,
    endpoint: &'static str,
) -> Result<&'a str, RenewError> {
    // The feed's endpoint gets the client's secret, and the key sets decide which tokens are valid,
    // so no address may lead elsewhere. The slash excludes a longer host name with the same
    // beginning.
    let is_below = |url: &&str| {
        url.strip_prefix(issuer.issuer.as_str()).is_some_and(|path| path.starts_with('/'))
    };
    let url = metadata.get(endpoint).and_then(Value::as_str);
    url.filter(is_below).ok_or(RenewError::Elsewhere(endpoint))
}

/// Waits until a renewal is finished, but not after the deadline.
async fn wait_for_renewal(mut renewal: Renewal, deadline: Instant) {
    drop(timeout_at(deadline, renewal.wait_for(Option::is_some)).await);
}

/// Returns a header. Several with the same name are joined (RFC 9110 section 5.3), and then are no
/// valid token.
fn joined_header(headers: &HeaderMap, name: HeaderName) -> Cow<'_, str> {
    let mut values = headers.get_all(name).iter().map(|value| value.to_str().unwrap_or_default());
    let first = values.next().unwrap_or_default();
    values.fold(Cow::Borrowed(first), |all, value| Cow::Owned(format!("{all}, {value}")))
}

#[expect(clippy::disallowed_methods, reason = "services have no other clock")]
pub(crate) fn now() -> UnixTime {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    UnixTime::from_seconds(since.as_secs())
}

impl fmt::Debug for Verifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Verifier").finish_non_exhaustive()
    }
}
