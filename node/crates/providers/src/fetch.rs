//! The HTTP client of a node and its commands, and the trait by which a simulated network replaces
//! it. Each request has a deadline, and each response a maximum size.

use std::{error::Error as StdError, io, net::SocketAddr, path::PathBuf, time::Duration};

use bytes::Bytes;
use exequatur_core::remote_text::sanitise;
use exequatur_platform::{
    error_chain::{causes, with_causes},
    telemetry::{
        spans::{Outcome, Span},
        trace::TRACEPARENT,
    },
};
use futures_util::future::BoxFuture;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use reqwest::{Client, RequestBuilder, Response, redirect, retry};
use rustls::CertificateError;

use super::{
    Proxy, RemoteUrl, RootsError, ServerReason, TrustRoots,
    egress::{BearerToken, read_bearer_token},
};

/// The maximum size of an error response that is read.
const ERROR_BYTES_MAX: usize = 8 * 1024;
/// The maximum number of redirects that one request follows.
const REDIRECTS_MAX: usize = 5;
/// Kubernetes serves its keys only under the second type (RFC 7517 section 8.5.1).
const ACCEPT: &str = "application/json, application/jwk-set+json";
/// A SCIM server need only support the second type (RFC 7644 section 3.8).
const ACCEPT_OF_APIS: &str = "application/json, application/scim+json";
/// The time for which an unused connection stays open. It is shorter than the usual limits of servers,
/// because a request fails if the server closes the connection at the same moment.
const IDLE_MAX: Duration = Duration::from_secs(1);
const USER_AGENT: &str = concat!("exequatur/", env!("CARGO_PKG_VERSION"));

/// Fetches JSON documents of global issuers.
pub trait DocumentFetcher: Send + Sync {
    /// Returns the body of the document at `url`. It is complete, within the limits, and starts
    /// like a JSON object.
    ///
    /// Dropping the future cancels the request and closes its connection.
    fn fetch<'a>(
        &'a self,
        url: &'a RemoteUrl,
        request: FetchRequest,
    ) -> BoxFuture<'a, Result<Bytes, FetchError>>;
}

/// The method of a request, with its credentials and its body.
#[derive(Clone)]
pub enum FetchRequest {
    /// GET, with the fetcher's own bearer token if it has one for the server.
    Get,
    /// GET with this `Authorization` header. It is never printed.
    AuthorizedGet(HeaderValue),
    /// POST with a form.
    Post(PostForm),
}

/// The body of a POST request.
#[derive(Clone)]
pub struct PostForm {
    /// The `Authorization` header. It is never printed.
    pub authorization: Option<HeaderValue>,
    /// The encoded form.
    pub body: Bytes,
    /// True if the response must contain a document. Otherwise only the status matters, and the
    /// response counts as empty.
    pub is_question: bool,
}

/// The limits of one request.
#[derive(Clone, Copy, Debug)]
pub struct FetchLimits {
    /// The maximum size of a response body.
    pub body_bytes_max: usize,
    /// The time limit for the whole request: name resolution, connection, TLS handshake and
    /// response.
    pub deadline: Duration,
}

impl FetchLimits {
    /// The limits in production. Metadata and key sets of large providers are smaller than 40 KiB
    /// (Microsoft Entra's, with certificates, have about 15 KiB). The time limit is short because
    /// callers wait for the first fetch.
    pub const STANDARD: Self =
        Self { body_bytes_max: 256 * 1024, deadline: Duration::from_secs(5) };
}

/// The reason why a document was not fetched. Remote text in a message is shortened and made
/// printable.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum FetchError {
    #[error("refused the client's credentials with status {status}{said}")]
    BadCredentials { status: u16, said: ServerReason },
    #[error("the response has more than {limit} bytes")]
    BodyTooLarge { limit: usize },
    #[error("no connection: {reason}")]
    Connect { reason: String },
    /// No program listens at the address.
    #[error("no connection: connection refused")]
    ConnectionRefused,
    #[error("the response has the unrequested content encoding `{got}`")]
    ContentEncoding { got: String },
    #[error("no complete response within {} ms", limit.as_millis())]
    Deadline { limit: Duration },
    #[error("`{}` cannot be used: {reason}", path.display())]
    File { path: PathBuf, reason: String },
    #[error("the response was interrupted: {reason}")]
    Interrupted { reason: String },
    #[error(
        "the response has {} and contains {found} instead of a JSON object",
        describe_content_type(media)
    )]
    NotJson { found: &'static str, media: String },
    /// A request through a proxy got no response from the server.
    #[error("through the proxy `{proxy}`: {cause}")]
    Proxied { proxy: String, cause: Box<Self> },
    #[error(
        "the proxy asks for credentials, or refuses them: write `USER:PASSWORD` into \
         `proxy.credentials_file`, or before the host in `HTTPS_PROXY`"
    )]
    ProxyCredentials,
    #[error(
        "the proxy refuses the connection, or does not reach the server: allow the host and its \
         port there, or list the host without its port in `proxy.no_proxy` or `NO_PROXY`. Some \
         proxies answer a wrong password this way too"
    )]
    ProxyRefused,
    /// The response is a redirect that is not followed. `to` has only scheme, host and port.
    #[error(
        "redirected to `{to}`: write the final address. A redirect is followed only within the same \
         scheme, host and port, {REDIRECTS_MAX} times at most, and if it keeps the method"
    )]
    Redirect { to: String },
    /// The request was not sent.
    #[error(
        "the copy of a rehearsal only reads published keys, and does not send this request: that \
         needs no repair"
    )]
    Rehearsal,
    #[error("answered with status {status}{said}")]
    Status { status: u16, said: ServerReason },
    #[error(
        "refused the bearer token with status {status}{said}: it must be valid, have that server as \
         its audience, and permit reading this address"
    )]
    TokenRefused { status: u16, said: ServerReason },
    #[error(
        "answered with status {status}{said} and got no bearer token, because the token is only \
         for `{server}`: write an address of the keys that may get it as `jwks_uri` (--jwks-uri of \
         `exequatur config new`)"
    )]
    TokenWithheld { status: u16, said: ServerReason, server: String },
    #[error(
        "the server's certificate is from an unknown authority: add the authority to those of the \
         system. For a provider, `ca_file` of its `[[provider]]` can name the authority or the \
         certificate itself (--ca-file of `exequatur config new`). TLS reports `{said}`"
    )]
    UnknownAuthority { said: &'static str },
}

impl FetchError {
    /// Returns the error for a response with this status that gives no reason.
    #[must_use]
    pub fn status(status: u16) -> Self {
        Self::Status { status, said: ServerReason::default() }
    }
}

/// Fetches over HTTP/1.1. It repeats no request.
#[derive(Clone, Debug)]
pub struct HttpFetcher {
    /// For documents and notices, with a new connection for each request. These requests are minutes
    /// apart, so a pool would contain only closed connections.
    single: Clients,
    /// For questions about a token or a user, of which there can be hundreds in a second. A connection
    /// for each would triple their round trips, and use up the machine's ports.
    pooled: Clients,
    proxy: Option<Proxy>,
    token: Option<BearerToken>,
    limits: FetchLimits,
}

#[derive(Clone, Debug)]
struct Clients {
    get: Client,
    /// It follows only the redirects that keep the method and the body (RFC 9110 section 15.4).
    post: Client,
}

impl HttpFetcher {
    /// Creates a fetcher that verifies servers with `roots`. [`RemoteUrl`] has already checked if
    /// plain HTTP is acceptable. It never goes through the proxy.
    ///
    /// # Errors
    /// Returns [`RootsError::Tls`] if the TLS library rejects the settings.
    pub fn new(
        roots: &TrustRoots,
        proxy: Option<Proxy>,
        limits: FetchLimits,
    ) -> Result<Self, RootsError> {
        let headers = [
            (header::ACCEPT, ACCEPT),
            // A small compressed body could expand to a very large one.
            (header::ACCEPT_ENCODING, "identity"),
            (header::USER_AGENT, USER_AGENT),
        ];
        let headers = headers.map(|(name, value)| (name, HeaderValue::from_static(value)));
        let tls = roots.client_config()?;
        let client = |is_pooled: bool, follows: fn(StatusCode) -> bool| {
            let mut headers = HeaderMap::from_iter(headers.clone());
            if !is_pooled {
                headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
            }
            let proxies = proxy.iter().map(Proxy::to_client_proxy);
            // `no_proxy` turns off the library's own reading of the environment, so that only
            // `Proxy` decides.
            proxies
                .fold(Client::builder().no_proxy(), reqwest::ClientBuilder::proxy)
                .tls_backend_preconfigured(tls.clone())
                .default_headers(headers)
                .http1_only()
                .redirect(within_the_server(follows))
                .referer(false)
                .retry(retry::never())
                // Callers limit their simultaneous requests, and so the size of a pool.
                .pool_max_idle_per_host(if is_pooled { usize::MAX } else { 0 })
                .pool_idle_timeout(IDLE_MAX)
                .timeout(limits.deadline)
                // The connector divides this time among the addresses of a host name, so that an
                // unreachable address leaves time for the next one.
                .connect_timeout(limits.deadline)
                .build()
                .map_err(|error| RootsError::Tls(with_causes(&error)))
        };
        let clients = |is_pooled: bool| -> Result<Clients, RootsError> {
            let get = client(is_pooled, |_| true)?;
            let post = client(is_pooled, |to| matches!(to.as_u16(), 307 | 308))?;
            Ok(Clients { get, post })
        };
        let single = clients(false)?;
        let pooled = clients(true)?;
        Ok(Self { single, pooled, proxy, token: None, limits })
    }

    /// Returns the client that changes no method in a redirect.
    pub(super) fn into_client(self) -> Client {
        self.single.post
    }

    /// Returns a fetcher that sends this token in GET requests to its server.
    pub(super) fn with_token(self, token: BearerToken) -> Self {
        Self { token: Some(token), ..self }
    }

    /// Sends a GET request in plain HTTP to a listener of this machine. Returns the status and the
    /// body, whatever they are.
    pub async fn get_local(
        &self,
        address: SocketAddr,
        path: &str,
    ) -> Result<(StatusCode, Bytes), FetchError> {
        let response = self.send(self.single.get.get(format!("http://{address}{path}"))).await?;
        Ok((response.status(), self.read(response, self.limits.body_bytes_max).await?))
    }

    /// Sends a GET request, and returns only the status of the response.
    pub async fn get_status(
        &self,
        url: &RemoteUrl,
        authorization: Option<HeaderValue>,
    ) -> Result<StatusCode, FetchError> {
        let headers =
            authorization.map(|value| (header::AUTHORIZATION, value)).into_iter().collect();
        Ok(self.send_to(url, self.single.get.get(url.as_str()).headers(headers)).await?.status())
    }

    /// Sends a form. Returns the status and the body, whatever they are.
    pub async fn post(
        &self,
        url: &RemoteUrl,
        form: PostForm,
    ) -> Result<(StatusCode, Bytes), FetchError> {
        let response = self.send_form(&self.single, url, form).await?;
        Ok((response.status(), self.read(response, self.limits.body_bytes_max).await?))
    }

    async fn get_document(&self, url: &RemoteUrl) -> Result<Bytes, FetchError> {
        let mut request = self.single.get.get(url.as_str());
        if let Some(token) = self.token.as_ref().filter(|token| token.server.has_origin_of(url)) {
            // The file is read for each request, because its owner may replace the token at any
            // time, as Kubernetes does.
            request = request.header(header::AUTHORIZATION, read_bearer_token(&token.file).await?);
        }
        let response = self.send_to(url, request).await?;
        match (self.require_success(response).await, &self.token) {
            (Ok(response), _) => self.read_document(response).await,
            (Err(FetchError::Status { status: status @ (401 | 403), said }), Some(token)) => {
                let server = token.server.authority().to_owned();
                Err(match token.server.has_origin_of(url) {
                    true => FetchError::TokenRefused { status, said },
                    false => FetchError::TokenWithheld { status, said, server },
                })
            }
            (Err(error), _) => Err(error),
        }
    }

    async fn get_authorized(
        &self,
        url: &RemoteUrl,
        authorization: HeaderValue,
    ) -> Result<Bytes, FetchError> {
        let request =
            self.pooled.get.get(url.as_str()).header(header::AUTHORIZATION, authorization);
        let response = self.send_to(url, request.header(header::ACCEPT, ACCEPT_OF_APIS)).await?;
        // Status 404 of a page to which the server has redirected says nothing about the resource.
        let was_redirected = reqwest::Url::parse(url.as_str()).as_ref() != Ok(response.url());
        if was_redirected && response.status() == StatusCode::NOT_FOUND {
            return Err(FetchError::Redirect {
                to: sanitise(&response.url().origin().ascii_serialization()),
            });
        }
        let response = self.require_success(response).await?;
        self.read_document(response).await
    }

    async fn send_form(
        &self,
        clients: &Clients,
        url: &RemoteUrl,
        form: PostForm,
    ) -> Result<Response, FetchError> {
        let PostForm { authorization, body, .. } = form;
        let request = clients
            .post
            .post(url.as_str())
            .headers(authorization.map(|v| (header::AUTHORIZATION, v)).into_iter().collect())
            .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded")
            .body(body);
        self.send_to(url, request).await
    }

    async fn post_form(&self, url: &RemoteUrl, form: PostForm) -> Result<Bytes, FetchError> {
        let is_question = form.is_question;
        let clients = if is_question { &self.pooled } else { &self.single };
        let response = self.send_form(clients, url, form).await?;
        match self.require_success(response).await {
            Ok(response) if is_question => self.read_document(response).await,
            Ok(_) => Ok(Bytes::new()),
            Err(FetchError::Status { status, said })
                if is_question && refuses_credentials(status, &said) =>
            {
                Err(FetchError::BadCredentials { status, said })
            }
            Err(error) => Err(error),
        }
    }

    /// Sends a request for `url`. An error names the proxy, if the request went through one.
    async fn send_to(
        &self,
        url: &RemoteUrl,
        request: RequestBuilder,
    ) -> Result<Response, FetchError> {
        let proxy = self.proxy.as_ref().filter(|proxy| proxy.carries(url.uri()));
        self.send(request).await.map_err(|cause| match proxy {
            Some(proxy) => {
                FetchError::Proxied { proxy: proxy.authority().to_owned(), cause: cause.into() }
            }
            None => cause,
        })
    }

    async fn send(&self, request: RequestBuilder) -> Result<Response, FetchError> {
        let (client, request) = request.build_split();
        let mut request = request.map_err(|error| self.classify(error))?;
        let span = Span::http(request.method(), request.url().as_str());
        if let Some(trace) = span.traceparent().and_then(|trace| trace.header()) {
            request.headers_mut().insert(TRACEPARENT, trace);
        }
        let sent = client.execute(request).await;
        span.end(match &sent {
            Ok(response) => Outcome::Answered(response.status()),
            Err(error) if error.is_timeout() => Outcome::TimedOut,
            Err(error) if error.is_connect() => Outcome::Unreachable,
            Err(_) => Outcome::Failed,
        });
        sent.map_err(|error| self.classify(error))
    }

    /// Reads a body of at most `limit` bytes. A longer one that is announced is not read.
    async fn read(&self, mut response: Response, limit: usize) -> Result<Bytes, FetchError> {
        if usize::try_from(response.content_length().unwrap_or(0)).map_or(true, |n| n > limit) {
            return Err(FetchError::BodyTooLarge { limit });
        }
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(|error| self.classify(error))? {
            // `Content-Length` may be missing, so the limit also applies to the bytes that arrive.
            if chunk.len() > limit - body.len() {
                return Err(FetchError::BodyTooLarge { limit });
            }
            body.extend_from_slice(&chunk);
        }
        Ok(body.into())
    }

    async fn read_document(&self, response: Response) -> Result<Bytes, FetchError> {
        let encoding = text(response.headers(), header::CONTENT_ENCODING);
        if !(encoding.is_empty() || encoding.eq_ignore_ascii_case("identity")) {
            return Err(FetchError::ContentEncoding { got: sanitise(encoding) });
        }
        let media = sanitise(text(response.headers(), header::CONTENT_TYPE));
        let body = self.read(response, self.limits.body_bytes_max).await?;
        // A parser may ignore a byte order mark (RFC 8259 section 8.1).
        let body = body.slice_ref(body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&body));
        // Object stores serve JSON files under other types, so only the content counts.
        match other_content(&body) {
            None => Ok(body),
            Some(found) => Err(FetchError::NotJson { found, media }),
        }
    }

    /// Returns a response with status 200. Any other one becomes an error with the server's reason.
    async fn require_success(&self, response: Response) -> Result<Response, FetchError> {
        check_redirect(&response)?;
        let status = response.status();
        if status == StatusCode::OK {
            return Ok(response);
        }
        let challenge = text(response.headers(), header::WWW_AUTHENTICATE).to_owned();
        let body = match self.read(response, ERROR_BYTES_MAX).await {
            // For introspection, status 400 alone would mean that the token is not active.
            Err(late @ FetchError::Deadline { .. }) if status == StatusCode::BAD_REQUEST => {
                return Err(late);
            }
            // The body only adds a reason. Without it, the status is still the error.
            body => body.unwrap_or_default(),
        };
        let said = ServerReason::read(&body, &challenge);
        Err(FetchError::Status { status: status.as_u16(), said })
    }

    /// Converts an error of the library. The result has no URL, whose query may contain a secret.
    fn classify(&self, error: reqwest::Error) -> FetchError {
        let error = error.without_url();
        if error.is_timeout() {
            return FetchError::Deadline { limit: self.limits.deadline };
        }
        if !error.is_connect() {
            let cause = causes(&error).find(|cause| !cause.is::<reqwest::Error>());
            let reason = sanitise(&with_causes(cause.unwrap_or(&error)));
            return FetchError::Interrupted { reason };
        }
        if let Some(said) = causes(&error).find_map(unknown_authority) {
            return FetchError::UnknownAuthority { said };
        }
        // The library does not export the type of these errors.
        match causes(&error).last().map(ToString::to_string).as_deref() {
            Some("tunnel error: proxy authorization required") => {
                return FetchError::ProxyCredentials;
            }
            Some("tunnel error: unsuccessful") => return FetchError::ProxyRefused,
            _ => {}
        }
        let mut system_errors = causes(&error).filter_map(|e| e.downcast_ref::<io::Error>());
        if system_errors.any(|e| e.kind() == io::ErrorKind::ConnectionRefused) {
            return FetchError::ConnectionRefused;
        }
        // The first two say only "error sending request" and "client error (Connect)".
        FetchError::Connect {
            reason: sanitise(&with_causes(causes(&error).nth(2).unwrap_or(&error))),
        }
    }
}

impl DocumentFetcher for HttpFetcher {
    fn fetch<'a>(
        &'a self,
        url: &'a RemoteUrl,
        request: FetchRequest,
    ) -> BoxFuture<'a, Result<Bytes, FetchError>> {
        match request {
            FetchRequest::Get => Box::pin(self.get_document(url)),
            FetchRequest::AuthorizedGet(value) => Box::pin(self.get_authorized(url, value)),
            FetchRequest::Post(form) => Box::pin(self.post_form(url, form)),
        }
    }
}

/// Follows redirects with these statuses within the same scheme, host and port. Others could lead
/// into the node's own network, or take its credentials elsewhere.
fn within_the_server(follows: fn(StatusCode) -> bool) -> redirect::Policy {
    redirect::Policy::custom(move |attempt| {
        let before = attempt.previous();
        let is_same = before.iter().all(|url| url.origin() == attempt.url().origin());
        if is_same && before.len() <= REDIRECTS_MAX && follows(attempt.status()) {
            attempt.follow()
        } else {
            attempt.stop()
        }
    })
}

/// Describes a `Content-Type`.
fn describe_content_type(media: &str) -> String {
    match media {
        "" => "no content type".to_owned(),
        media => format!("the content type `{media}`"),
    }
}

/// Returns the kind of a body that is not a JSON object, by its first bytes. Messages contain no
/// text of the body.
fn other_content(body: &[u8]) -> Option<&'static str> {
    let body = body.trim_ascii_start();
    let begins = |with: &str| {
        let start = body.get(..with.len());
        start.is_some_and(|start| start.eq_ignore_ascii_case(with.as_bytes()))
    };
    if begins("{") {
        None
    } else if body.is_empty() {
        Some("nothing")
    } else if begins("<!doctype html") || begins("<html") {
        Some("an HTML page")
    } else if begins("<") {
        Some("XML")
    } else if begins("-----BEGIN ") {
        Some("PEM blocks")
    } else if begins("[") {
        Some("a JSON array")
    } else if std::str::from_utf8(body).is_ok() {
        Some("other text")
    } else {
        Some("binary data")
    }
}

fn text(headers: &HeaderMap, name: HeaderName) -> &str {
    headers.get(name).map_or("", |value| value.to_str().unwrap_or("?"))
}

/// Returns true if an error response is about the client's credentials (RFC 6749 section 5.2). Some
/// servers use status 403 for it.
fn refuses_credentials(status: u16, said: &ServerReason) -> bool {
    matches!(status, 401 | 403) || (status == 400 && said.blames_client())
}

/// Returns an error for a redirect that was not followed. It names only the target's origin,
/// because a path or a query may contain a secret.
fn check_redirect(response: &Response) -> Result<(), FetchError> {
    let status = response.status();
    let location = text(response.headers(), header::LOCATION);
    if status.is_redirection()
        && !location.is_empty()
        && let Ok(target) = response.url().join(location)
    {
        return Err(FetchError::Redirect { to: sanitise(&target.origin().ascii_serialization()) });
    }
    Ok(())
}

/// Returns the TLS library's name for the fault of a certificate, if the fault points to a CA that
/// is not trusted.
fn unknown_authority(error: &(dyn StdError + 'static)) -> Option<&'static str> {
    let Some(rustls::Error::InvalidCertificate(fault)) = error.downcast_ref() else { return None };
    if matches!(fault, CertificateError::UnknownIssuer) {
        Some("UnknownIssuer")
    } else if matches!(fault, CertificateError::BadSignature) {
        // A CA that got a new key has the name of a trusted one.
        Some("BadSignature")
    } else {
        // A self-signed certificate usually says that it is a CA.
        format!("{fault:?}").contains("CaUsedAsEndEntity").then_some("CaUsedAsEndEntity")
    }
}
