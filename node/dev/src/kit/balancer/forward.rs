//! Answers a client's request along its route. No request is sent twice.

use std::sync::{Arc, atomic::Ordering};

use axum::{
    Json,
    body::to_bytes,
    extract::{Request, State},
    response::{IntoResponse as _, Response},
};
use bytes::Bytes;
use exequatur_platform::{net::limits::Limits, sync::lock};
use http::{HeaderMap, HeaderValue, Method, StatusCode, header, request::Parts};
use serde_json::json;

use super::{
    Backends,
    routing::{RequestKind, Route, route},
};
use crate::kit::relay::{Answer, relay, remove, target};

/// The headers with which a stand-in could keep clients, or its key, after the home region's return.
const LASTING: [&str; 5] =
    ["alt-svc", "expires", "location", "set-cookie", "strict-transport-security"];

pub(super) async fn answer(State(backends): State<Arc<Backends>>, request: Request) -> Response {
    let (request, body) = request.into_parts();
    let Ok(body) = to_bytes(body, Limits::public().body_bytes_max).await else {
        let error = json!({
            "error": "invalid_request",
            "error_description": "the request's body is too long or incomplete",
        });
        return (StatusCode::BAD_REQUEST, Json(error)).into_response();
    };
    let mut kind = RequestKind::of(&backends.issuer_path, request.uri.path(), &body);
    // A compressed body could hide a refresh token.
    if kind == RequestKind::Other && request.headers.contains_key(header::CONTENT_ENCODING) {
        kind = RequestKind::HomeOnly;
    }
    let route = route(kind, &lock(&backends.checks));
    let answered = match route {
        Route::Home(index) => backends.ask_home(index, kind, request, body).await,
        Route::StandIn(index) => backends.ask_stand_in(index, request, body).await,
        Route::SavedMetadata => backends.saved_metadata(),
        Route::Unavailable => Err(Refusal::NoServer),
    };
    answered.map_or_else(|refusal| refusal.response(), |answer| answer.into_response())
}

/// The reason why the balancer answers by itself.
#[derive(Debug, thiserror::Error)]
enum Refusal {
    #[error(
        "the balancer has found no node of the region for this request, and no stand-in that may \
         answer it: repeat it later, or run `exequatur status`"
    )]
    NoServer,
    #[error("the balancer has got no answer from the server that it chose: {0}")]
    NoAnswer(String),
    #[error("the stand-in has answered with a redirect, which the balancer does not pass on")]
    Redirect,
}

impl Refusal {
    fn response(&self) -> Response {
        let status = match self {
            Self::NoServer | Self::Redirect => StatusCode::SERVICE_UNAVAILABLE,
            Self::NoAnswer(_) => StatusCode::BAD_GATEWAY,
        };
        let error =
            json!({ "error": "temporarily_unavailable", "error_description": self.to_string() });
        let headers = [(header::CACHE_CONTROL, "no-store"), (header::RETRY_AFTER, "1")];
        (status, headers, Json(error)).into_response()
    }
}

impl Backends {
    async fn ask_home(
        &self,
        index: usize,
        kind: RequestKind,
        request: Parts,
        body: Bytes,
    ) -> Result<Answer, Refusal> {
        let node = self.nodes.get(index).ok_or(Refusal::NoServer)?;
        let url = format!("{}{}", node.origin, target(&request));
        let is_for_metadata = kind == RequestKind::Metadata && request.method == Method::GET;
        let answered = self.send(&url, request, body).await;
        match &answered {
            Ok((StatusCode::OK, _, metadata)) if is_for_metadata => {
                *lock(&self.metadata) = Some(metadata.clone());
            }
            // The node was lost since its last check.
            Err(_) if is_for_metadata => return self.saved_metadata(),
            Ok(_) | Err(_) => {}
        }
        answered
    }

    async fn ask_stand_in(
        &self,
        index: usize,
        request: Parts,
        body: Bytes,
    ) -> Result<Answer, Refusal> {
        let address = self.stand_ins.get(index).ok_or(Refusal::NoServer)?;
        let rest = target(&request).strip_prefix(&self.issuer_path).ok_or(Refusal::NoServer)?;
        let url = format!("{address}{rest}");
        self.requests_to_stand_ins.fetch_add(1, Ordering::Relaxed);
        let (status, mut headers, body) = self.send(&url, request, body).await?;
        if status.is_redirection() && status != StatusCode::NOT_MODIFIED {
            return Err(Refusal::Redirect);
        }
        remove(&mut headers, &LASTING);
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
        Ok((status, headers, body))
    }

    fn saved_metadata(&self) -> Result<Answer, Refusal> {
        let metadata = lock(&self.metadata).clone().ok_or(Refusal::NoServer)?;
        let headers = HeaderMap::from_iter([
            (header::CONTENT_TYPE, HeaderValue::from_static("application/json")),
            (header::ACCESS_CONTROL_ALLOW_ORIGIN, HeaderValue::from_static("*")),
        ]);
        Ok((StatusCode::OK, headers, metadata))
    }

    async fn send(&self, url: &str, request: Parts, body: Bytes) -> Result<Answer, Refusal> {
        relay(&self.client, url, request, body).await.map_err(Refusal::NoAnswer)
    }
}
