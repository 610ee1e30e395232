//! Sends forms to the regions, and reads their responses.

use bytes::Bytes;
use exequatur_platform::error_chain::with_causes;
use http::{StatusCode, header};
use reqwest::{Client, RequestBuilder};
use serde_json::{Map, Value};

use crate::kit::{KitError, http_client};

/// Maximum number of characters of a body that an error shows.
const EXCERPT_CHARS: usize = 300;

/// The client. It reuses connections.
#[derive(Clone, Debug)]
pub(crate) struct HttpClient {
    client: Client,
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
pub(crate) enum HttpError {
    #[error("no answer from `{url}`: {reason}")]
    Connection { url: String, reason: String },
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
    pub(crate) fn new(authority_pem: Option<&str>) -> Result<Self, KitError> {
        Ok(Self { client: http_client(authority_pem)? })
    }

    /// Sends a `GET` request.
    ///
    /// # Errors
    /// See [`HttpError`]. No status is an error.
    pub(crate) async fn get(&self, url: &str) -> Result<Answer, HttpError> {
        send(url, self.client.get(url)).await
    }

    /// Does the same as [`Self::get`], with a bearer token.
    pub(crate) async fn get_as(&self, url: &str, token: &str) -> Result<Answer, HttpError> {
        send(url, self.client.get(url).bearer_auth(token)).await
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
        let request = self.client.post(url).body(body);
        let mut request = request.header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
        if let Some(Credentials { id, secret }) = credentials {
            // The demo's ids and secrets need no percent-encoding.
            request = request.basic_auth(id, Some(secret.as_str()));
        }
        if let Some(proof) = proof {
            request = request.header("dpop", proof);
        }
        send(url, request).await
    }
}

async fn send(url: &str, request: RequestBuilder) -> Result<Answer, HttpError> {
    let broken = |error: reqwest::Error| HttpError::Connection {
        url: url.to_owned(),
        reason: with_causes(&error.without_url()),
    };
    let response = request.send().await.map_err(broken)?;
    let nonce = response.headers().get("dpop-nonce").and_then(|nonce| nonce.to_str().ok());
    let status = response.status();
    let nonce = nonce.map(str::to_owned);
    Ok(Answer { url: url.to_owned(), status, nonce, body: response.bytes().await.map_err(broken)? })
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
    fn non_object_response_fails_without_echoing_it() {
        let error = answer(StatusCode::OK, r#""eyJ...""#).object().err().unwrap().to_string();
        assert_eq!(error, "`http://localhost/x` answered without a JSON object");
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
