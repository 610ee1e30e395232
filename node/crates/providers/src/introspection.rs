//! Introspects opaque tokens at their provider (RFC 7662). A response is cached briefly, so that a
//! client that requests several tokens in a row causes one introspection. Without a response, no
//! token is issued.

use std::{
    convert::Infallible,
    num::NonZeroUsize,
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use exequatur_core::user_text;
use exequatur_exchange::verified::{NoAnswer, VerifiedToken};
use exequatur_platform::{
    clock::Clock,
    private_file::{self, PrivateFileError},
    renewed_file::RenewedFile,
    sync::lock,
};
use exequatur_policy::{config::ProviderIntrospection, trust::Provider};
use exequatur_verify::jose::sha256;
use lru::LruCache;

use super::{
    DocumentFetcher, FetchError, FetchRequest, PostForm, RemoteUrl, UrlError,
    credentials::Credentials,
    endpoint_state::EndpointState,
    questions::{QUESTIONS_MAX, Questions},
};

/// The time for which a response is cached. A token that its provider has revoked remains valid for
/// up to this time.
const BELIEVED: Duration = Duration::from_secs(10);
/// The maximum number of cached responses of each kind. A token whose response was dropped is
/// introspected again.
const ANSWERS_MAX: NonZeroUsize = NonZeroUsize::new(4_096).unwrap();
/// The maximum number of tokens that are remembered as active before. Their digests use 24 MiB.
/// Gateways renew their tokens in turn, so with more active users than this, hardly any is remembered.
const PROVEN_MAX: NonZeroUsize = NonZeroUsize::new(262_144).unwrap();
/// The maximum length of a client secret.
const SECRET_BYTES_MAX: usize = 512;
/// The interval at which the endpoint is checked until it answers.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// The text with which the endpoint is checked. No provider issues it as a token.
const NO_TOKEN: &str = "exequatur-check";

/// Introspects tokens at one provider.
pub struct Introspector {
    /// The name of the `[[provider]]`.
    provider: String,
    endpoint: RemoteUrl,
    credentials: RenewedFile<Credentials>,
    fetch: Arc<dyn DocumentFetcher>,
    clock: Arc<dyn Clock>,
    /// The limit of requests about tokens that were active before. It is separate, so that made-up
    /// tokens cannot delay these requests.
    proven: Questions,
    /// The limit of requests about all other texts.
    unproven: Questions,
    answers: Mutex<Answers>,
    endpoint_state: Mutex<EndpointState>,
}

/// The token of a response, or `None` if the token is not active.
type Answer = Option<Arc<VerifiedToken>>;

/// The recent responses, by the SHA-256 of the token's text.
struct Answers {
    active: LruCache<[u8; 32], (Duration, Arc<VerifiedToken>)>,
    /// The texts that are not active tokens. They have their own cache, so that invented texts do
    /// not displace tokens.
    inactive: LruCache<[u8; 32], Duration>,
    /// The tokens that were active when they were last introspected.
    proven: LruCache<[u8; 32], ()>,
    /// The number of times that `active` was emptied.
    generation: u64,
}

/// The reason why a provider's introspection endpoint cannot be used.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum IntrospectorError {
    #[error("the introspection endpoint of a provider cannot be used")]
    Endpoint(#[from] UrlError),
    #[error("`{}` does not exist: write the secret of the region's client at the provider into it", path.display())]
    Missing { path: PathBuf },
    #[error("cannot read the secret for a provider's introspection endpoint")]
    Secret(#[source] PrivateFileError),
    #[error("the secret for a provider's introspection endpoint is not a single line of text")]
    NoText,
}

/// The reason why a token could not be introspected.
#[derive(Debug, thiserror::Error)]
pub enum IntrospectionError {
    /// Too many other requests are waiting for the provider.
    #[error(
        "the provider answers too slowly: {QUESTIONS_MAX} introspection requests are waiting, or half \
         as many for one client, or this one could not be sent within a second"
    )]
    Busy,
    /// The request failed.
    #[error(transparent)]
    Fetch(FetchError),
    /// The response is invalid.
    #[error(transparent)]
    NoAnswer(#[from] NoAnswer),
    /// The provider does not accept the region's credentials. The text has the status of its response,
    /// and its reason.
    #[error("the provider refuses the region's credentials with {0}")]
    RegionRefused(String),
}

impl IntrospectionError {
    /// Returns whether the response about the token exceeds a limit, so that asking again does not help.
    #[must_use]
    pub const fn exceeds_limit(&self) -> bool {
        matches!(
            self,
            Self::Fetch(FetchError::BodyTooLarge { .. }) | Self::NoAnswer(NoAnswer::TooLarge(_))
        )
    }
}

impl From<FetchError> for IntrospectionError {
    fn from(error: FetchError) -> Self {
        if let FetchError::BadCredentials { status, said } = &error {
            return Self::RegionRefused(format!("status {status}{said}"));
        }
        Self::Fetch(error)
    }
}

impl Introspector {
    /// Creates an introspector for the provider with this name. The secret is read from
    /// `secret_file` for each request. Other users must not be able to read that file.
    pub fn new(
        provider: &str,
        settings: &ProviderIntrospection,
        secret_file: &Path,
        fetch: Arc<dyn DocumentFetcher>,
        clock: Arc<dyn Clock>,
    ) -> Result<Self, IntrospectorError> {
        let client_id = settings.client_id.clone();
        let post = settings.post;
        let credentials =
            RenewedFile::open(secret_file, move |file| read_credentials(file, &client_id, post))?;
        Ok(Self {
            provider: provider.to_owned(),
            endpoint: RemoteUrl::configured(&settings.endpoint)?,
            credentials,
            fetch,
            clock,
            proven: Questions::default(),
            unproven: Questions::default(),
            answers: Mutex::new(Answers {
                active: LruCache::new(ANSWERS_MAX),
                inactive: LruCache::new(ANSWERS_MAX),
                proven: LruCache::sparse(PROVEN_MAX),
                generation: 0,
            }),
            endpoint_state: Mutex::default(),
        })
    }

    /// Introspects a token of `provider` for a client of the region. Returns its claims, or `None`
    /// if it is not active.
    ///
    /// # Errors
    /// The provider does not answer correctly, or too many requests are waiting for it.
    pub async fn ask(
        &self,
        provider: &Provider,
        client: &str,
        token: &str,
    ) -> Result<Option<Arc<VerifiedToken>>, IntrospectionError> {
        // The caches have only the digest, so they keep no usable token in memory.
        let digest = sha256(token.as_bytes());
        let (is_proven, generation) = {
            let answers = lock(&self.answers);
            if let Some(known) = answers.find(&digest, self.clock.monotonic()) {
                return Ok(known);
            }
            (answers.proven.contains(&digest), answers.generation)
        };
        let questions = if is_proven { &self.proven } else { &self.unproven };
        let _permit = questions.begin(client).await.ok_or(IntrospectionError::Busy)?;
        // The age of a response counts from the request, so that a slow provider does not prolong
        // the time for which a revoked token passes.
        let asked_at = self.clock.monotonic();
        let now = self.clock.now();
        lock(&self.endpoint_state).begin_request(asked_at)?;
        let verified = self.send(token).await.and_then(|response| {
            let Some(response) = response else { return Ok(None) };
            Ok(VerifiedToken::from_introspection(digest, provider, &response, now)?.map(Arc::new))
        });
        let is_refused = matches!(*lock(&self.endpoint_state), EndpointState::RefusesRegion { .. });
        // A firewall may have refused this text alone, and a stranger may have chosen it. Nor does
        // one user with many groups show that the endpoint fails.
        if !is_refused && matches!(verified, Err(IntrospectionError::RegionRefused(_)))
            || verified.as_ref().is_err_and(IntrospectionError::exceeds_limit)
        {
            self.check().await;
        } else {
            self.note(verified.as_ref().err());
        }
        let verified = verified?;
        let mut answers = lock(&self.answers);
        // The response may be about a person who was erased while the provider answered.
        if answers.generation == generation {
            answers.keep(digest, asked_at, verified.clone());
        }
        Ok(verified)
    }

    /// Removes the cached responses with claims, and keeps those in flight from being cached. Only
    /// digests of tokens stay.
    pub fn forget_answers(&self) {
        let mut answers = lock(&self.answers);
        answers.generation += 1;
        answers.active.clear();
    }

    /// Lowers the limits of the cached responses, and of the tokens that were active before.
    #[cfg(test)]
    pub(super) fn shrink(&self, responses: NonZeroUsize, proven: NonZeroUsize) {
        let mut answers = lock(&self.answers);
        answers.active.resize(responses);
        answers.inactive.resize(responses);
        answers.proven.resize(proven);
    }

    /// Checks the endpoint with a made-up token until it answers, so that wrong credentials are
    /// noticed before the first client needs them. Never returns.
    pub async fn keep_checked(&self) -> Infallible {
        // The task begins again whenever the node builds its state again. Refused credentials wait.
        if matches!(
            *lock(&self.endpoint_state),
            EndpointState::Unknown | EndpointState::Fails { .. }
        ) {
            self.check().await;
        }
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            if *lock(&self.endpoint_state) != EndpointState::Answers {
                self.check().await;
            }
        }
    }

    /// Returns the fault of the endpoint and what to do about it, or `None` if there is none. The
    /// text does not change while the fault remains.
    #[must_use]
    pub fn fault(&self) -> Option<String> {
        let provider = &self.provider;
        match &*lock(&self.endpoint_state) {
            EndpointState::Unknown | EndpointState::Answers => None,
            EndpointState::Fails { error, .. } => {
                Some(format!("`{provider}` does not introspect tokens: {error}"))
            }
            EndpointState::RefusesRegion { answer, .. } => Some(format!(
                "`{provider}` refuses the region's credentials for introspection with {answer}: {}",
                remedy(&self.credentials.current())
            )),
        }
    }

    /// Introspects a text that is no token, which tests the endpoint and the region's credentials.
    async fn check(&self) {
        match self.send(NO_TOKEN).await {
            Ok(_) => self.note(None),
            Err(error) => self.note(Some(&error)),
        }
    }

    /// Introspects a text. Returns `None` if the provider reports an error about the text. RFC 7662
    /// section 2.2 requires `active: false` instead, but not every provider sends that. An error
    /// about the credentials is a [`FetchError::BadCredentials`].
    async fn send(&self, token: &str) -> Result<Option<Bytes>, IntrospectionError> {
        match self.fetch.fetch(&self.endpoint, FetchRequest::Post(self.form(token))).await {
            Ok(response) => Ok(Some(response)),
            Err(FetchError::Status { status: 400, .. }) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Returns an introspection request (RFC 7662 section 2.1).
    fn form(&self, token: &str) -> PostForm {
        self.credentials.current().post([("token", token), ("token_type_hint", "access_token")])
    }

    fn note(&self, error: Option<&IntrospectionError>) {
        let now = self.clock.monotonic();
        match error {
            None => lock(&self.endpoint_state).answered(now),
            Some(error) => lock(&self.endpoint_state).failed(error, now),
        }
    }
}

fn read_credentials(
    file: &Path,
    client_id: &str,
    post: bool,
) -> Result<Credentials, IntrospectorError> {
    let bytes = private_file::read(file, 1, SECRET_BYTES_MAX).map_err(|error| {
        if let PrivateFileError::Missing { path } = error {
            IntrospectorError::Missing { path }
        } else {
            IntrospectorError::Secret(error)
        }
    })?;
    let secret = user_text::value(&bytes).map_err(|_| IntrospectorError::NoText)?;
    let secret = secret.as_str();
    if post {
        return Ok(Credentials::in_form(client_id, secret));
    }
    Credentials::in_header(client_id, secret).ok_or(IntrospectorError::NoText)
}

/// Returns what an operator can do if the provider refuses the credentials.
const fn remedy(credentials: &Credentials) -> &'static str {
    match credentials {
        Credentials::Header(_) => {
            "compare `client_id` and the secret with the provider's. If the secret has other \
                 characters than letters and digits, set `post = true` in `introspection`: some \
                 providers do not decode the `Authorization` header as RFC 6749 section 2.3.1 \
                 requires"
        }
        Credentials::Form(_) => {
            "compare `client_id` and the secret with the provider's. If the client is \
                 registered for `client_secret_basic`, remove `post` from `introspection`"
        }
    }
}

impl Answers {
    fn find(&self, digest: &[u8; 32], now: Duration) -> Option<Answer> {
        let is_young = |at: Duration| now.saturating_sub(at) < BELIEVED;
        // `peek` leaves the entries in the order of their age, on which `keep` relies.
        if let Some((at, token)) = self.active.peek(digest)
            && is_young(*at)
        {
            return Some(Some(Arc::clone(token)));
        }
        self.inactive.peek(digest).filter(|at| is_young(**at)).map(|_| None)
    }

    fn keep(&mut self, digest: [u8; 32], asked_at: Duration, answer: Answer) {
        let is_old = |at: Duration| asked_at.saturating_sub(at) >= BELIEVED;
        // Expired responses are deleted, because they contain personal data.
        while self.active.peek_lru().is_some_and(|(_, (at, _))| is_old(*at)) {
            self.active.pop_lru();
        }
        match answer {
            Some(token) => {
                self.active.put(digest, (asked_at, token));
                self.proven.put(digest, ());
            }
            None => {
                self.inactive.put(digest, asked_at);
                self.proven.pop(&digest);
            }
        }
    }
}
