//! A bounded HTTP request: the trait for all requests to a global issuer, and its implementation
//! over HTTP/1.1 (RFC 9112). The implementation is generic over the connector, so that a simulated
//! network can replace the real one.

use std::{error::Error as StdError, io, pin::pin, time::Duration};

use bytes::Bytes;
use exequatur_platform::{
    error_chain::with_causes,
    telemetry::trace::{TRACEPARENT, TraceParent},
};
use exequatur_policy::url::shown;
use exequatur_verify::jose::parse_object;
use futures_util::future::BoxFuture;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, StatusCode, Uri, header};
use http_body_util::{BodyExt as _, Full, LengthLimitError, Limited};
use hyper::{
    body::{Body as _, Incoming},
    client::conn::http1,
};
use rustls::CertificateError;
use tower::{Service, ServiceExt as _};

use super::RemoteUrl;

/// The maximum size of the read buffer, which also limits the response head.
const HEAD_BYTES_MAX: usize = 32 * 1024;
/// The maximum size of an error response that is read.
const ERROR_BYTES_MAX: usize = 8 * 1024;
const USER_AGENT: &str = concat!("exequatur/", env!("CARGO_PKG_VERSION"));

/// Fetches JSON documents of global issuers.
pub trait Fetch: Send + Sync {
    /// Returns the body of the document at `url`. It is complete, within the limits, and starts
    /// like a JSON object. With `form`, sends a POST request and returns the response's body.
    ///
    /// Dropping the future cancels the request and closes its connection.
    fn fetch<'a>(
        &'a self,
        url: &'a RemoteUrl,
        form: Option<PostForm>,
    ) -> BoxFuture<'a, Result<Bytes, FetchError>>;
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
    #[error("refused the client's credentials with status {status}")]
    BadCredentials { status: u16 },
    #[error("the response has more than {limit} bytes")]
    BodyTooLarge { limit: usize },
    #[error("no connection: {reason}")]
    Connect { reason: String },
    #[error("the response has the unrequested content encoding `{got}`")]
    ContentEncoding { got: String },
    #[error("no complete response within {} ms", limit.as_millis())]
    Deadline { limit: Duration },
    #[error("the response was interrupted: {reason}")]
    Interrupted { reason: String },
    #[error("the response has {} and contains {found} instead of a JSON object", declared(media))]
    NotJson { found: &'static str, media: String },
    /// The response is a redirect. Redirects are never followed, because they could lead to any
    /// host.
    #[error("redirected to host `{host}`, and redirects are not followed: write the final address")]
    Redirect { host: String },
    #[error("answered with status {status}")]
    Status { status: u16 },
    #[error(
        "the server's certificate is from an unknown authority: add the authority to those of the \
         system, or for a provider to `ca_file` of its `[[upstream]]` (--ca-file of `exequatur init \
         region`)"
    )]
    UnknownAuthority,
}

/// Fetches over HTTP/1.1, with a new connection for each request. Requests are minutes apart, so a
/// pool would contain only closed connections, and would need a background task.
#[derive(Clone, Debug)]
pub struct HttpFetcher<C> {
    connector: C,
    limits: FetchLimits,
}

impl<C> HttpFetcher<C> {
    /// Creates a fetcher. The `connector` connects to the host of a URL, with TLS if the scheme is
    /// `https`.
    pub const fn new(connector: C, limits: FetchLimits) -> Self {
        Self { connector, limits }
    }
}

impl<C> Fetch for HttpFetcher<C>
where
    C: Service<Uri> + Clone + Send + Sync,
    C::Response: hyper::rt::Read + hyper::rt::Write + Send + Unpin + 'static,
    C::Error: Into<Box<dyn StdError + Send + Sync>>,
    C::Future: Send,
{
    fn fetch<'a>(
        &'a self,
        url: &'a RemoteUrl,
        form: Option<PostForm>,
    ) -> BoxFuture<'a, Result<Bytes, FetchError>> {
        let limit = self.limits.deadline;
        Box::pin(async move {
            tokio::time::timeout(limit, self.exchange(url, form))
                .await
                .unwrap_or(Err(FetchError::Deadline { limit }))
        })
    }
}

impl<C> HttpFetcher<C>
where
    C: Service<Uri> + Clone + Send + Sync,
    C::Response: hyper::rt::Read + hyper::rt::Write + Send + Unpin + 'static,
    C::Error: Into<Box<dyn StdError + Send + Sync>>,
    C::Future: Send,
{
    async fn exchange(&self, url: &RemoteUrl, form: Option<PostForm>) -> Result<Bytes, FetchError> {
        let stream = self
            .connector
            .clone()
            .oneshot(url.uri().clone())
            .await
            .map_err(|e| unconnected(&*e.into()))?;
        let (mut sender, connection) = http1::Builder::new()
            .max_buf_size(HEAD_BYTES_MAX)
            .handshake(stream)
            .await
            .map_err(|e| interrupted(&e))?;
        let is_answered = form.as_ref().is_none_or(|form| form.is_question);
        let is_authenticated = is_answered && form.is_some();
        let request = request(url, form)?;
        let mut answer = pin!(async {
            let response = sender.send_request(request).await.map_err(|e| interrupted(&e))?;
            if let Err(error) = check_status(response.status(), response.headers()) {
                let status = response.status().as_u16();
                return match is_authenticated && refuses_credentials(response).await {
                    true => Err(FetchError::BadCredentials { status }),
                    false => Err(error),
                };
            }
            match is_answered {
                true => body(response, self.limits.body_bytes_max).await,
                false => Ok(Bytes::new()),
            }
        });
        tokio::select! {
            result = &mut answer => result,
            // The connection future ends when the last byte has been read; the response future may
            // still have to process it.
            _ = connection => answer.await,
        }
    }
}

fn request(url: &RemoteUrl, form: Option<PostForm>) -> Result<Request<Full<Bytes>>, FetchError> {
    let target = url.uri().path_and_query().map_or("/", http::uri::PathAndQuery::as_str);
    let (mut request, body) = match form {
        None => (Request::get(target), Bytes::new()),
        Some(PostForm { authorization, body, .. }) => {
            let mut request = Request::post(target)
                .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
            if let Some(authorization) = authorization {
                request = request.header(header::AUTHORIZATION, authorization);
            }
            (request, body)
        }
    };
    let trace = TraceParent::current().and_then(|trace| trace.header());
    if let Some(trace) = trace {
        request = request.header(TRACEPARENT, trace);
    }
    request
        .header(header::HOST, url.authority())
        .header(header::ACCEPT, "application/json")
        .header(header::ACCEPT_ENCODING, "identity")
        .header(header::CONNECTION, "close")
        .header(header::USER_AGENT, USER_AGENT)
        .body(Full::new(body))
        .map_err(|e| FetchError::Interrupted { reason: shown(&e.to_string()) })
}

/// Returns true if an error response is about the client's credentials (RFC 6749 section 5.2).
/// Some servers use status 403 for it.
async fn refuses_credentials(response: Response<Incoming>) -> bool {
    match response.status() {
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => true,
        StatusCode::BAD_REQUEST => {
            let body = Limited::new(response.into_body(), ERROR_BYTES_MAX).collect().await;
            let members = body.ok().and_then(|body| parse_object(&body.to_bytes()).ok());
            let error = members.as_ref().and_then(|members| members.get("error")?.as_str());
            matches!(error, Some("invalid_client" | "unauthorized_client"))
        }
        _ => false,
    }
}

async fn body(response: Response<Incoming>, limit: usize) -> Result<Bytes, FetchError> {
    let headers = response.headers();
    let encoding = text(headers, header::CONTENT_ENCODING);
    if !(encoding.is_empty() || encoding.eq_ignore_ascii_case("identity")) {
        return Err(FetchError::ContentEncoding { got: shown(encoding) });
    }
    let media = shown(text(headers, header::CONTENT_TYPE));
    // Check an announced length before reading the body.
    if usize::try_from(response.body().size_hint().lower()).map_or(true, |n| n > limit) {
        return Err(FetchError::BodyTooLarge { limit });
    }
    let body = match Limited::new(response.into_body(), limit).collect().await {
        Ok(collected) => collected.to_bytes(),
        Err(e) if e.is::<LengthLimitError>() => return Err(FetchError::BodyTooLarge { limit }),
        Err(e) => return Err(FetchError::Interrupted { reason: chain(&*e) }),
    };
    // Object stores serve JSON files under other types, so only the content counts.
    match other_content(&body) {
        None => Ok(body),
        Some(found) => Err(FetchError::NotJson { found, media }),
    }
}

/// Describes a `Content-Type`.
fn declared(media: &str) -> String {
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

fn check_status(status: StatusCode, headers: &HeaderMap) -> Result<(), FetchError> {
    if status.is_redirection() {
        let target: Option<Uri> = text(headers, header::LOCATION).parse().ok();
        let host = target.as_ref().and_then(Uri::host).unwrap_or("the same");
        return Err(FetchError::Redirect { host: shown(host) });
    }
    if status != StatusCode::OK {
        return Err(FetchError::Status { status: status.as_u16() });
    }
    Ok(())
}

fn interrupted(error: &hyper::Error) -> FetchError {
    FetchError::Interrupted { reason: chain(error) }
}

/// Returns the error of a connector.
fn unconnected(error: &(dyn StdError + 'static)) -> FetchError {
    // An authority that got a new key has the name of a trusted one, but its signature is invalid.
    let unknown = [CertificateError::UnknownIssuer, CertificateError::BadSignature];
    if unknown.map(rustls::Error::InvalidCertificate).iter().any(|e| tls_error(error) == Some(e)) {
        return FetchError::UnknownAuthority;
    }
    FetchError::Connect { reason: chain(error) }
}

/// Returns the error of the TLS handshake, which connectors wrap several times.
fn tls_error<'e>(mut error: &'e (dyn StdError + 'static)) -> Option<&'e rustls::Error> {
    while let Some(inner) = error.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
        error = inner;
    }
    error.downcast_ref()
}

/// Returns the error with its causes. A connector's error alone says only "client error (Connect)".
fn chain(error: &(dyn StdError + 'static)) -> String {
    shown(&with_causes(error))
}
