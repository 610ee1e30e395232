//! A small HTTP client that trusts one certificate authority. It uses no trust store of the system,
//! no environment variables and no proxy, and follows no redirects. The endpoints are defined
//! elsewhere.

use std::{io, time::Duration};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use exequatur_platform::{error_chain::with_causes, net::tls::provider};
use http::{Method, Request, StatusCode, header};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::{
    client::legacy::{Client, connect::HttpConnector},
    rt::TokioExecutor,
};
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::{CertificateDer, pem::PemObject as _};
use serde_json::{Map, Value};

/// Timeout of a request. All servers are on this machine, but a node in a debugger may be slow, and
/// so may a loaded machine.
const DEADLINE: Duration = Duration::from_secs(60);
/// Maximum size of a response body. Responses are metadata, keys and tokens of a few KiB.
const BODY_BYTES_MAX: usize = 64 * 1024;
/// Maximum number of characters of a body that an error shows.
const EXCERPT_CHARS: usize = 300;

/// The client. It reuses connections.
#[derive(Clone, Debug)]
pub(crate) struct HttpClient {
    client: Client<HttpsConnector<HttpConnector>, Full<Bytes>>,
}

/// A client's credentials for `client_secret_basic` (RFC 6749 section 2.3.1).
#[derive(Clone)]
pub(crate) struct Credentials {
    /// The client's id.
    pub(crate) id: &'static str,
    /// The client's secret.
    pub(crate) secret: zeroize::Zeroizing<String>,
}

/// A complete response.
pub(crate) struct Answer {
    pub(crate) url: String,
    pub(crate) status: StatusCode,
    /// The nonce for the next DPoP proof.
    pub(crate) nonce: Option<String>,
    pub(crate) body: Bytes,
}

/// The reason why there is no usable response.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum HttpError {
    #[error("cannot use the demo's certificate authority: {0}")]
    Authority(String),
    #[error("no answer from `{url}`: {reason}")]
    Connection { url: String, reason: String },
    #[error("no complete response from `{url}` within {} s", DEADLINE.as_secs())]
    Deadline { url: String },
    /// The response violates the protocol. The response is not shown, because it may contain a
    /// token.
    #[error("`{url}` answered without {missing}")]
    Unexpected { url: String, missing: &'static str },
    #[error("`{url}` answered with {status}: {excerpt}")]
    Status { url: String, status: StatusCode, excerpt: String },
    #[error("cannot sign a request to `{url}`")]
    Unsigned { url: String },
}

impl HttpClient {
    /// Returns a client that trusts the authority in a PEM text. Without an authority, only `http`
    /// works.
    ///
    /// # Errors
    /// Returns [`HttpError::Authority`] if the certificate cannot be used.
    pub(crate) fn new(authority_pem: Option<&str>) -> Result<Self, HttpError> {
        let unusable = |reason: &dyn std::error::Error| HttpError::Authority(reason.to_string());
        let mut roots = RootCertStore::empty();
        if let Some(pem) = authority_pem {
            let certificate =
                CertificateDer::from_pem_slice(pem.as_bytes()).map_err(|e| unusable(&e))?;
            roots.add(certificate).map_err(|e| unusable(&e))?;
        }
        let tls = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .map_err(|e| unusable(&e))?
            .with_root_certificates(roots)
            .with_no_client_auth();
        let connector = HttpsConnectorBuilder::new()
            .with_tls_config(tls)
            .https_or_http()
            .enable_http1()
            .build();
        Ok(Self { client: Client::builder(TokioExecutor::new()).build(connector) })
    }

    /// Sends a `GET` request.
    ///
    /// # Errors
    /// See [`HttpError`]. No status is an error.
    pub(crate) async fn get(&self, url: &str) -> Result<Answer, HttpError> {
        let request = Request::builder().method(Method::GET).uri(url).body(Full::default());
        self.send(url, request).await
    }

    /// Sends a form in a `POST` request.
    ///
    /// # Errors
    /// See [`HttpError`]. No status is an error.
    pub(crate) async fn post(
        &self,
        url: &str,
        credentials: Option<&Credentials>,
        form: &[(&str, &str)],
    ) -> Result<Answer, HttpError> {
        self.post_proving(url, credentials, None, form).await
    }

    /// Does the same as [`Self::post`], with a DPoP proof if there is one.
    pub(crate) async fn post_proving(
        &self,
        url: &str,
        credentials: Option<&Credentials>,
        proof: Option<&str>,
        form: &[(&str, &str)],
    ) -> Result<Answer, HttpError> {
        let body = form_urlencoded::Serializer::new(String::new()).extend_pairs(form).finish();
        let mut request = Request::builder()
            .method(Method::POST)
            .uri(url)
            .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
        if let Some(credentials) = credentials {
            request = request.header(header::AUTHORIZATION, credentials.header_value());
        }
        if let Some(proof) = proof {
            request = request.header("dpop", proof);
        }
        self.send(url, request.body(Full::from(body))).await
    }

    async fn send(
        &self,
        url: &str,
        request: http::Result<Request<Full<Bytes>>>,
    ) -> Result<Answer, HttpError> {
        let broken = |error: &(dyn std::error::Error + 'static)| HttpError::Connection {
            url: url.to_owned(),
            reason: with_causes(error),
        };
        let request = request.map_err(|e| broken(&e))?;
        let exchange = async {
            let response = self.client.request(request).await.map_err(|e| broken(&e))?;
            let status = response.status();
            let nonce = response.headers().get("dpop-nonce").and_then(|nonce| nonce.to_str().ok());
            let nonce = nonce.map(str::to_owned);
            let body = Limited::new(response.into_body(), BODY_BYTES_MAX).collect().await;
            let body = body.map_err(|e| broken(&io::Error::other(e)))?.to_bytes();
            Ok(Answer { url: url.to_owned(), status, nonce, body })
        };
        let late = |_| HttpError::Deadline { url: url.to_owned() };
        tokio::time::timeout(DEADLINE, exchange).await.map_err(late)?
    }
}

impl Credentials {
    /// Returns the value of the `Authorization` header. The demo's ids and secrets need no
    /// percent-encoding.
    fn header_value(&self) -> String {
        format!("Basic {}", STANDARD.encode(format!("{}:{}", self.id, *self.secret)))
    }
}

impl Answer {
    /// Returns the response if its status is `expected`.
    ///
    /// # Errors
    /// Returns [`HttpError::Status`] if the status is different.
    pub(crate) fn require(self, expected: StatusCode) -> Result<Self, HttpError> {
        if self.status == expected {
            return Ok(self);
        }
        Err(HttpError::Status { status: self.status, excerpt: self.excerpt(), url: self.url })
    }

    /// Returns the body as a JSON object.
    ///
    /// # Errors
    /// Returns [`HttpError::Unexpected`] if the body is not a JSON object.
    pub(crate) fn object(&self) -> Result<Map<String, Value>, HttpError> {
        serde_json::from_slice(&self.body).map_err(|_| self.without("a JSON object"))
    }

    /// Returns the body as text.
    ///
    /// # Errors
    /// Returns [`HttpError::Unexpected`] if the body is not UTF-8.
    pub(crate) fn text(&self) -> Result<&str, HttpError> {
        std::str::from_utf8(&self.body).map_err(|_| self.without("text"))
    }

    /// Returns the error for a response that lacks `missing`.
    pub(crate) fn without(&self, missing: &'static str) -> HttpError {
        HttpError::Unexpected { url: self.url.clone(), missing }
    }

    fn excerpt(&self) -> String {
        let text = String::from_utf8_lossy(&self.body);
        text.chars().filter(|c| !c.is_control()).take(EXCERPT_CHARS).collect()
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    fn answer(status: StatusCode, body: &'static str) -> Answer {
        Answer {
            url: "http://localhost/x".to_owned(),
            status,
            nonce: None,
            body: Bytes::from_static(body.as_bytes()),
        }
    }

    #[test]
    fn an_unexpected_status_is_an_error_that_shows_the_beginning_of_the_answer() {
        let refused = answer(StatusCode::BAD_REQUEST, r#"{"error":"invalid_request"}"#);
        let error = refused.require(StatusCode::OK).err().unwrap().to_string();
        assert_eq!(
            error,
            r#"`http://localhost/x` answered with 400 Bad Request: {"error":"invalid_request"}"#
        );
    }

    #[test]
    fn an_answer_that_is_no_object_is_an_error_that_shows_nothing_of_it() {
        let error = answer(StatusCode::OK, r#""eyJ...""#).object().err().unwrap().to_string();
        assert_eq!(error, "`http://localhost/x` answered without a JSON object");
    }

    #[test]
    fn credentials_are_sent_as_rfc_6749_writes_them() {
        let secret = zeroize::Zeroizing::new("abc".to_owned());
        let credentials = Credentials { id: "orders-api", secret };
        assert_eq!(credentials.header_value(), "Basic b3JkZXJzLWFwaTphYmM=");
    }

    #[tokio::test]
    async fn a_port_without_a_listener_is_an_error_that_names_the_url() {
        // A port that was released could belong to another process by now.
        let silent = tokio::net::TcpSocket::new_v4().unwrap();
        silent.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let url = format!("http://{}/", silent.local_addr().unwrap());
        let error = HttpClient::new(None).unwrap().get(&url).await.err().unwrap().to_string();
        assert!(error.contains(&url) && error.contains("refused"), "{error}");
    }
}
