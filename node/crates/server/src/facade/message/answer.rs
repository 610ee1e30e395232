//! Successful responses of the OAuth endpoints. No response may be stored.

use axum::{
    body::Body,
    response::{IntoResponse as _, Response},
};
use exequatur_core::time::UnixTime;
use exequatur_platform::net::LongLivedResponse;
use http::{
    HeaderMap, HeaderName, HeaderValue, StatusCode,
    header::{CACHE_CONTROL, CONTENT_TYPE},
};

/// The media type of responses that are not signed.
pub(crate) const JSON: &str = "application/json";
/// The header with the time up to which the node knows all revocations, in seconds since 1970.
pub(crate) const AS_OF: HeaderName = HeaderName::from_static("exequatur-as-of");
/// The header with the receipt of a revocation that the federation has accepted. Only this region
/// can interpret it.
const RECEIPT: HeaderName = HeaderName::from_static("exequatur-receipt");

/// The successful response of an endpoint.
#[derive(Debug)]
pub(crate) enum Answer {
    /// Status 200 without a body, but with headers that a gateway passes on.
    Allowed(HeaderMap),
    /// A status without a body.
    Status(StatusCode),
    /// Status 200 with an endless stream of events.
    Events(Body),
    /// Status 200 without a body, but with the receipt of a revocation.
    Receipt(String),
    /// Status 200 with JSON.
    Json(Vec<u8>),
    /// Status 200 with the introspection result of a token.
    Introspection {
        /// The media type of the result.
        media: &'static str,
        /// The result.
        body: Vec<u8>,
        /// The time up to which the node knows all revocations.
        as_of: UnixTime,
    },
}

impl Answer {
    pub(crate) fn into_response(self) -> Response {
        let long_lived = matches!(self, Self::Events(_));
        let (media, body, as_of) = match self {
            Self::Allowed(headers) => {
                let mut response = StatusCode::OK.into_response();
                *response.headers_mut() = headers;
                return no_store(response);
            }
            Self::Status(status) => return no_store(status.into_response()),
            Self::Events(body) => ("text/event-stream", body, None),
            Self::Json(body) => (JSON, body.into(), None),
            Self::Introspection { media, body, as_of } => (media, body.into(), Some(as_of)),
            Self::Receipt(receipt) => {
                let mut response = StatusCode::OK.into_response();
                // Base64url is always a valid header value.
                if let Ok(value) = HeaderValue::try_from(receipt) {
                    response.headers_mut().insert(RECEIPT, value);
                }
                return no_store(response);
            }
        };
        let mut response = Response::new(body);
        if long_lived {
            response.extensions_mut().insert(LongLivedResponse);
        }
        let headers = response.headers_mut();
        if long_lived {
            // Proxies that know this header forward each event immediately instead of buffering.
            headers.insert("x-accel-buffering", HeaderValue::from_static("no"));
        }
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(media));
        if let Some(as_of) = as_of {
            headers.insert(AS_OF, HeaderValue::from(as_of.seconds()));
        }
        no_store(response)
    }
}

/// Forbids caches to store a response, which may contain a token or its claims (RFC 6749
/// section 5.1).
fn no_store(mut response: Response) -> Response {
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}
