//! The endpoints that need no credentials: metadata, keys, status lists, nonces and the pages of
//! errors.

pub(super) mod status_list;

use std::sync::Arc;

use axum::{
    extract::{Path, Request, State},
    response::{IntoResponse as _, Response},
};
use bytes::Bytes;
use exequatur_core::refusal::{self, RefusalId};
use exequatur_issuance::audit::CounterKey;
use exequatur_ledger::KeySet;
use http::{
    HeaderValue, StatusCode,
    header::{CACHE_CONTROL, CONTENT_TYPE},
};
use serde_json::json;

use super::{
    call::{PROOF_NONCE, fresh_nonce},
    message::{answer::JSON, error_response::render, request_id::RequestId},
    state::Facade,
};

/// The `Cache-Control` of documents that grant nothing. A stand-in serves no metadata, so a cache may keep its
/// copy through a failover (RFC 5861 section 4).
const DOCUMENT_CACHE: HeaderValue =
    HeaderValue::from_static("public, max-age=300, stale-if-error=86400");

/// Returns a nonce for the next proof, so that clients can avoid a first refusal
/// (draft-ietf-oauth-attestation-based-client-auth section 6.3). The response does not depend on
/// the request.
pub(super) async fn challenge(State(facade): State<Arc<Facade>>) -> Response {
    let nonce = fresh_nonce(&facade);
    let body = json!({ "attestation_challenge": nonce }).to_string();
    let headers = [
        (CONTENT_TYPE, JSON.to_owned()),
        (CACHE_CONTROL, "no-store".to_owned()),
        (PROOF_NONCE, nonce),
    ];
    (headers, body).into_response()
}

/// Says whether this node serves the issuer's users now: 204, or the refusal that every token request
/// would get. The balancer of the home region asks both sides, and switches by their answers.
pub(super) async fn in_service(State(facade): State<Arc<Facade>>, request: Request) -> Response {
    facade.shared.view_age.catch_up().await;
    facade.note_check();
    exequatur_platform::failpoint!(
        "in-service-unasked",
        if facade.policy.home_elsewhere().is_some() => StatusCode::NO_CONTENT.into_response()
    );
    match facade.out_of_service() {
        // An idle stand-in gets this question all the time, so the audit log does not count it.
        Some(id) => refusal_response(&facade, &request, id),
        None => (StatusCode::NO_CONTENT, [(CACHE_CONTROL, "no-store")]).into_response(),
    }
}

/// Returns a JWK set (RFC 7517 section 5).
pub(super) fn jwk_set(facade: &Facade, set: KeySet) -> Response {
    let body = json!({ "keys": facade.jwks(set) }).to_string();
    let cache = match set {
        KeySet::Tokens => &facade.documents.token_keys_cache,
        KeySet::Home | KeySet::StatusLists | KeySet::BorderGrants => {
            &facade.documents.other_keys_cache
        }
    };
    document(body.into(), "application/jwk-set+json", cache.clone())
}

pub(super) async fn metadata(State(facade): State<Arc<Facade>>) -> Response {
    document(facade.documents.metadata.clone(), "application/json", DOCUMENT_CACHE)
}

/// Serves the page that `error_uri` points to: the entry in the error catalogue.
pub(super) async fn error_text(
    State(facade): State<Arc<Facade>>,
    Path(id): Path<String>,
    request: Request,
) -> Response {
    match RefusalId::find(&id) {
        Some(found) => explanation_response(found),
        None => refuse(&facade, &request, refusal::NOT_FOUND),
    }
}

/// Serves the authorization endpoint, which explains that the region has no login. The metadata
/// names it because OpenID Connect Discovery 1.0 section 3 requires it, and some clients refuse
/// metadata without it although they use other grants. It never redirects: no client has a
/// redirection URI here.
pub(super) async fn authorize(State(facade): State<Arc<Facade>>) -> Response {
    let refused = refusal::LOGIN_NOT_OFFERED;
    facade.shared.counted.count(CounterKey::Stranger(refused.as_str()), facade.shared.clock.now());
    (StatusCode::BAD_REQUEST, explanation_response(refused)).into_response()
}

/// Returns the entry of the error catalogue as plain text.
fn explanation_response(id: RefusalId) -> Response {
    let text = format!("{id}\n\n{}\n{}\n", id.description(), id.remedy());
    document(text.into(), "text/plain; charset=utf-8", DOCUMENT_CACHE)
}

/// Creates the refusal of a request without credentials, and counts it.
pub(super) fn refuse(facade: &Facade, request: &Request, id: RefusalId) -> Response {
    facade.shared.counted.count(CounterKey::Stranger(id.as_str()), facade.shared.clock.now());
    refusal_response(facade, request, id)
}

fn refusal_response(facade: &Facade, request: &Request, id: RefusalId) -> Response {
    let request_id = request.extensions().get().map(RequestId::to_string).unwrap_or_default();
    render(&facade.policy.issuer, &id.into(), &request_id, None)
}

/// Returns a public document, which clients and proxies may cache.
fn document(body: Bytes, media: &'static str, cache: HeaderValue) -> Response {
    let mut response = body.into_response();
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(media));
    headers.insert(CACHE_CONTROL, cache);
    response
}
