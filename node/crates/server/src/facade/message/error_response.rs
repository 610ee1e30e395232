//! Maps refusals to OAuth error responses (RFC 6749 section 5.2).
//!
//! Common libraries keep only `error`, `error_description` and `error_uri`. So the stable id is the
//! end of `error_uri`, which links to its explanation. A response never repeats text from the
//! request.

use std::borrow::Cow;

use axum::{
    body::Body,
    response::{IntoResponse as _, Response},
};
use exequatur_core::{
    oauth::ErrorCode,
    refusal::{self, Hint, Refusal, RefusalId},
};
use exequatur_exchange::gateway::{Denial, advice};
use exequatur_platform::telemetry::spans::note_refusal;
use http::{
    HeaderName, HeaderValue, StatusCode,
    header::{CACHE_CONTROL, CONTENT_LANGUAGE, CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE},
};
use serde::Serialize;

/// The default time in seconds after which a client may retry.
pub(crate) const RETRY_AFTER_SECONDS: u32 = 2;

/// The header with the body of a refusal for a gateway. nginx drops that body, but can read a header.
const ERROR: HeaderName = HeaderName::from_static("exequatur-error");

/// The members of an error response.
#[derive(Serialize)]
pub struct ErrorBody<'a> {
    error: &'static str,
    error_id: &'static str,
    error_description: Cow<'static, str>,
    error_uri: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    request_id: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    acr_values: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    max_age: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    home_issuer: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    scope: Option<&'a str>,
}

impl<'a> ErrorBody<'a> {
    /// Creates the members of an error response. A dry run has no `request_id`.
    pub fn new(issuer: &str, refusal: &'a Refusal, request_id: Option<&'a str>) -> Self {
        let id = refusal.id;
        let mut body = Self {
            error: id.code().as_str(),
            error_id: id.as_str(),
            error_description: id.description().into(),
            error_uri: error_uri(issuer, id),
            request_id,
            acr_values: None,
            max_age: None,
            home_issuer: None,
            scope: None,
        };
        match &refusal.hint {
            None => {}
            Some(Hint::Authentication { acr_values, max_age }) => {
                body.acr_values = acr_values.as_deref();
                body.max_age = *max_age;
            }
            Some(Hint::Fault(fault)) => {
                let description = id.description().trim_end_matches('.');
                body.error_description = format!("{description}: {fault}.").into();
            }
            Some(Hint::HomeIssuer(issuer)) => body.home_issuer = Some(issuer),
            Some(Hint::Scope(scope)) => body.scope = Some(scope),
            Some(Hint::Parameter(name)) => {
                let description = id.description().trim_end_matches('.');
                body.error_description = format!("{description}: `{name}`.").into();
            }
        }
        body
    }
}

/// Returns the URL of the error's entry in the error catalogue.
pub(crate) fn error_uri(issuer: &str, id: RefusalId) -> String {
    format!("{issuer}/errors/{id}")
}

/// Creates the response for a refusal.
pub(crate) fn render(
    issuer: &str,
    refusal: &Refusal,
    request_id: &str,
    retry_after_seconds: Option<u32>,
) -> Response {
    let id = refusal.id;
    let body = ErrorBody::new(issuer, refusal, Some(request_id));
    let mut response = respond(id, id.status(), &body, retry_after_seconds);
    // RFC 6749 section 5.2: `invalid_client` has a challenge with the scheme that the endpoint
    // accepts.
    if id.code() == ErrorCode::InvalidClient {
        let challenge = HeaderValue::from_static(if id == refusal::TRANSMITTER_UNAUTHENTICATED {
            "Bearer realm=\"exequatur\""
        } else {
            "Basic realm=\"exequatur\""
        });
        response.headers_mut().insert(WWW_AUTHENTICATE, challenge);
    }
    response
}

/// Creates the response for a transmitter of security events. It has the members of RFC 8935
/// section 2.3 in addition to the usual ones.
pub(crate) fn render_for_transmitter(
    issuer: &str,
    refusal: &Refusal,
    request_id: &str,
    retry_after_seconds: Option<u32>,
) -> Response {
    #[derive(Serialize)]
    struct DeliveryError<'a> {
        err: &'a str,
        description: &'a str,
        #[serde(flatten)]
        usual: &'a ErrorBody<'a>,
    }
    const CODES: [(RefusalId, &str); 3] = [
        (refusal::EVENT_AUDIENCE, "invalid_audience"),
        (refusal::EVENT_ISSUER, "invalid_issuer"),
        (refusal::EVENT_SIGNATURE, "invalid_key"),
    ];
    let usual = &ErrorBody::new(issuer, refusal, Some(request_id));
    let err = CODES.iter().find(|(id, _)| *id == refusal.id).map_or(usual.error, |(_, code)| code);
    let body = DeliveryError { err, description: &usual.error_description, usual };
    let mut response = respond(refusal.id, refusal.id.status(), &body, retry_after_seconds);
    // RFC 8935 section 2.3 requires the language of `description`.
    response.headers_mut().insert(CONTENT_LANGUAGE, HeaderValue::from_static("en"));
    response
}

/// Creates the response for a gateway, which passes status and challenge on to its own client.
pub(crate) fn render_denial(
    issuer: &str,
    refusal: &Refusal,
    request_id: &str,
    retry_after_seconds: Option<u32>,
) -> Response {
    let denial = Denial::from_refusal(refusal.id);
    // The gateway's client sees the gateway as a resource server, so it gets the error codes of
    // RFC 6750 section 3.1.
    let error = match denial {
        Denial::Unauthorized(code) => code,
        Denial::Forbidden => ErrorCode::InsufficientScope,
        Denial::Unavailable => ErrorCode::TemporarilyUnavailable,
        Denial::Misconfigured => refusal.id.code(),
    };
    let mut body = ErrorBody::new(issuer, refusal, Some(request_id));
    body.error = error.as_str();
    body.error_description = advice(refusal.id, &body.error_description).into();
    let mut response = respond(refusal.id, denial.status(), &body, retry_after_seconds);
    if let Some(json) = serde_json::to_string(&body).ok().and_then(|json| json.try_into().ok()) {
        response.headers_mut().insert(ERROR, json);
    }
    if matches!(denial, Denial::Unauthorized(_) | Denial::Forbidden)
        && let Ok(challenge) = HeaderValue::try_from(challenge(&body, refusal.id))
    {
        response.headers_mut().insert(WWW_AUTHENTICATE, challenge);
    }
    response
}

fn respond(
    id: RefusalId,
    status: u16,
    body: &impl Serialize,
    retry_after_seconds: Option<u32>,
) -> Response {
    let text = serde_json::to_vec(body).unwrap_or_default();
    let code = StatusCode::from_u16(status).unwrap_or(StatusCode::BAD_REQUEST);
    note_refusal(id, code);
    let mut response = (code, Body::from(text)).into_response();
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    if matches!(status, 429 | 503) {
        // `Retry-After: 0` would invite an immediate retry.
        let seconds = retry_after_seconds.unwrap_or(RETRY_AFTER_SECONDS).max(1);
        headers.insert(RETRY_AFTER, HeaderValue::from(seconds));
    }
    response
}

/// Returns the challenge to a client whose token was refused (RFC 6750 section 3, RFC 9449 section
/// 7.1, RFC 9470 section 3). A client that sent no token gets no error.
fn challenge(body: &ErrorBody<'_>, id: RefusalId) -> String {
    const REALM: &str = "realm=\"exequatur\"";
    if id == refusal::ACCESS_TOKEN_MISSING {
        return format!("Bearer {REALM}");
    }
    let needs_proof = id == refusal::ACCESS_TOKEN_BOUND || id.code() == ErrorCode::InvalidDpopProof;
    let scheme = if needs_proof { "DPoP" } else { "Bearer" };
    let max_age = body.max_age.map(|seconds| seconds.to_string());
    let parameters = [
        ("error", Some(body.error)),
        ("error_uri", Some(body.error_uri.as_str())),
        ("scope", body.scope),
        ("acr_values", body.acr_values),
        ("max_age", max_age.as_deref()),
    ];
    let mut challenge = format!("{scheme} {REALM}");
    for (name, value) in parameters.into_iter().filter_map(|(name, value)| Some((name, value?))) {
        // Each value is a quoted string (RFC 9110 section 5.6.4), and must not end it early.
        let value = value.replace('\\', "\\\\").replace('"', "\\\"");
        challenge.push_str(&format!(", {name}=\"{value}\""));
    }
    challenge
}
