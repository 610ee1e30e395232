//! Requests to a region: bounded documents, and the stream of revocations.

use std::{error::Error as StdError, sync::Arc, time::Duration};

use bytes::Bytes;
use exequatur_verify::jose::{base64_padded, parse_object};
use form_urlencoded::byte_serialize;
use http::{Request, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Empty, Limited};
use hyper::body::Incoming;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::{
    client::legacy::{Client, connect::HttpConnector},
    rt::TokioExecutor,
};
use rustls::{ClientConfig, RootCertStore, crypto::aws_lc_rs::default_provider};
use serde_json::{Map, Value};
use tokio::time::{error::Elapsed, timeout};

use crate::{ConfigError, Credentials, testing::Documents};

const DEADLINE: Duration = Duration::from_secs(5);
/// The time after which a silent feed is broken. It sends something every 5 s.
const SILENCE: Duration = Duration::from_secs(15);
/// The maximum length of an event in bytes.
const EVENT_BYTES_MAX: usize = 4_096;

/// Fetches the documents of a region. It follows no redirects, because they could lead to any host.
pub(crate) struct Fetcher {
    client: Client<HttpsConnector<HttpConnector>, Empty<Bytes>>,
    /// The documents of a region for tests, which are read without a connection.
    test: Option<Arc<Documents>>,
}

/// The reason why a document was not fetched. It contains no text of the answer.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FetchError {
    #[error("no connection, or it was interrupted: {0}")]
    Connection(#[from] Box<dyn StdError + Send + Sync>),
    #[error("no complete answer in time")]
    Deadline(#[from] Elapsed),
    #[error("the answer is not of the expected form")]
    Malformed,
    #[error("the answer has status {0}")]
    Status(StatusCode),
}

/// An event of the feed (WHATWG HTML section 9.2.6).
#[derive(Debug, PartialEq)]
pub(crate) struct Event {
    pub(crate) name: String,
    pub(crate) id: String,
    pub(crate) data: Map<String, Value>,
}

/// The events of a feed that is connected.
pub(crate) struct Events {
    body: Incoming,
    received: Vec<u8>,
}

impl Fetcher {
    pub(crate) fn new(test: Option<Arc<Documents>>) -> Result<Self, ConfigError> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        let tls = ClientConfig::builder_with_provider(default_provider().into())
            .with_safe_default_protocol_versions()
            .map_err(|error| ConfigError::Tls(error.to_string()))?
            .with_root_certificates(roots)
            .with_no_client_auth();
        // The configuration accepts plain HTTP only for loopback.
        let builder = HttpsConnectorBuilder::new().with_tls_config(tls);
        let connector = builder.https_or_http().enable_http1().build();
        Ok(Self { client: Client::builder(TokioExecutor::new()).build(connector), test })
    }

    /// Returns a document of at most `bytes_max` bytes, past any cache on the way.
    pub(crate) async fn get(&self, url: &str, bytes_max: usize) -> Result<Bytes, FetchError> {
        if let Some(test) = &self.test {
            let document = test.get(url).ok_or(FetchError::Status(StatusCode::NOT_FOUND))?;
            return Ok(document.into());
        }
        let request = Request::get(url).header(header::CACHE_CONTROL, "no-cache");
        let answer = async {
            let body = self.send(request).await?.into_body();
            Ok(Limited::new(body, bytes_max).collect().await?.to_bytes())
        };
        timeout(DEADLINE, answer).await?
    }

    /// Connects to a feed. `last` is the id of the last event that arrived.
    pub(crate) async fn follow(
        &self,
        url: &str,
        credentials: &Credentials,
        last: Option<&str>,
    ) -> Result<Events, FetchError> {
        // RFC 6749 section 2.3.1: both are form-encoded first.
        let encoded = |text: &str| byte_serialize(text.as_bytes()).collect::<String>();
        let pair = format!("{}:{}", encoded(&credentials.client), encoded(&credentials.secret));
        let basic = format!("Basic {}", base64_padded(pair.as_bytes()));
        let request = Request::get(url)
            .header(header::AUTHORIZATION, basic)
            .header(header::ACCEPT, "text/event-stream");
        let request = last.into_iter().fold(request, |r, id| r.header("last-event-id", id));
        let response = timeout(DEADLINE, self.send(request)).await??;
        Ok(Events { body: response.into_body(), received: Vec::new() })
    }

    async fn send(
        &self,
        request: http::request::Builder,
    ) -> Result<Response<Incoming>, FetchError> {
        let request =
            request.body(Empty::new()).map_err(|error| FetchError::Connection(error.into()))?;
        let response = self.client.request(request).await;
        let response = response.map_err(|error| FetchError::Connection(error.into()))?;
        match response.status() {
            StatusCode::OK => Ok(response),
            status => Err(FetchError::Status(status)),
        }
    }
}

impl Events {
    /// Returns the next event, or `None` when the feed ends.
    ///
    /// # Errors
    /// The feed is silent for too long, was interrupted, or sends something else than events.
    pub(crate) async fn next(&mut self) -> Result<Option<Event>, FetchError> {
        loop {
            while let Some(text) = take_block(&mut self.received) {
                if let Some(event) = Event::read(&text)? {
                    return Ok(Some(event));
                }
            }
            // Only an incomplete event is left here. Without a limit, a feed that never ends one
            // would exhaust the memory.
            if self.received.len() > EVENT_BYTES_MAX {
                return Err(FetchError::Malformed);
            }
            let Some(frame) = timeout(SILENCE, self.body.frame()).await? else { return Ok(None) };
            let frame = frame.map_err(|error| FetchError::Connection(error.into()))?;
            self.received.extend(frame.into_data().unwrap_or_default());
        }
    }
}

/// Removes the text up to the first empty line.
fn take_block(received: &mut Vec<u8>) -> Option<Vec<u8>> {
    let end = received.windows(2).position(|pair| pair == b"\n\n")?;
    let rest = received.split_off(end + 2);
    Some(std::mem::replace(received, rest))
}

impl Event {
    /// Reads an event. Returns `None` for a block of comments and retry times.
    fn read(text: &[u8]) -> Result<Option<Self>, FetchError> {
        let text = str::from_utf8(text).map_err(|_| FetchError::Malformed)?;
        let member = |name: &str| {
            let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
            value.map(|value| value.strip_prefix(' ').unwrap_or(value))
        };
        let Some(data) = member("data") else { return Ok(None) };
        let data = parse_object(data.as_bytes()).map_err(|_| FetchError::Malformed)?;
        let text = |name: &str| member(name).unwrap_or_default().to_owned();
        Ok(Some(Self { name: text("event"), id: text("id"), data }))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_event_stream_is_read_block_by_block() {
        let mut received =
            b"retry: 1000\n\n: x\nevent:revoked\nid: a-2\ndata: {\"index\":7}\n\nev".to_vec();
        let comment = take_block(&mut received).unwrap();
        assert!(Event::read(&comment).unwrap().is_none());
        let event = Event::read(&take_block(&mut received).unwrap()).unwrap().unwrap();
        let data = json!({"index": 7}).as_object().cloned().unwrap();
        assert_eq!(event, Event { name: "revoked".to_owned(), id: "a-2".to_owned(), data });
        assert_eq!(take_block(&mut received), None);
        assert_eq!(received, b"ev");
    }
}
