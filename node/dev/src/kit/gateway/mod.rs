//! A gateway for development on loopback, in place of nginx with the file of `exequatur config export nginx`.
//!
//! It asks the region's `/verify` about each request as that file does, and passes the request on with the
//! region's token. It has no TLS and no CORS, and forwards no user to another region's gateway.

#[cfg(test)]
mod tests;

use std::{net::SocketAddr, sync::Arc};

use axum::{
    Json, Router,
    body::to_bytes,
    extract::{Request, State},
    response::{IntoResponse as _, Response},
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use exequatur_platform::net::{limits::Limits, tls::Tls};
use http::{HeaderMap, HeaderName, StatusCode, header, request::Parts};
use reqwest::Client;
use serde_json::json;
use zeroize::Zeroizing;

use super::{
    KitError, http_client,
    relay::{relay, target},
    server::ServerThread,
};

/// The headers of the region's permission that the service gets.
const PERMISSION: [&str; 6] = [
    "authorization",
    "exequatur-as-of",
    "exequatur-client",
    "exequatur-roles",
    "exequatur-scope",
    "exequatur-subject",
];

/// What a gateway serves, and whom it asks.
pub(crate) struct GatewayOptions {
    pub(crate) listen: SocketAddr,
    /// The issuer of the gateway's region.
    pub(crate) issuer: String,
    /// The id of the gateway's `[[client]]`.
    pub(crate) client_id: &'static str,
    pub(crate) secret: Zeroizing<String>,
    pub(crate) routes: Vec<GatewayRoute>,
    /// The authority that has certified the region and the services, as PEM. Without one, only `http` works.
    pub(crate) authority_pem: Option<String>,
}

/// The values of a `[[client.route]]` that a gateway needs. The region knows the others.
#[derive(Clone, Debug)]
pub(crate) struct GatewayRoute {
    pub(crate) host: &'static str,
    /// Whole segments, with a slash at each end.
    pub(crate) path: &'static str,
    /// The URL of the service, without a path.
    pub(crate) service: String,
    /// The region of the service, if the route crosses a border.
    pub(crate) border_to: Option<&'static str>,
}

/// A running gateway, with a thread of its own. Dropping the value stops it.
pub(crate) struct Gateway {
    _server: ServerThread,
}

struct Proxy {
    options: GatewayOptions,
    client: Client,
}

/// The reason why a request does not reach a service, or gets no answer there.
enum Refusal {
    NoRoute,
    AmbiguousPath,
    Body,
    /// The region has refused, with this status and these headers.
    ByRegion(StatusCode, Box<HeaderMap>),
    RegionUnreachable,
    ServiceUnreachable,
}

impl Gateway {
    pub(crate) fn start(options: GatewayOptions) -> Result<Self, KitError> {
        let listen = options.listen;
        let proxy = Proxy { client: http_client(options.authority_pem.as_deref())?, options };
        let router = Router::new().fallback(answer).with_state(Arc::new(proxy));
        let server = ServerThread::start("gateway", listen, Tls::Plain, router);
        Ok(Self { _server: server.map_err(KitError::Listen)? })
    }
}

impl GatewayRoute {
    /// Returns the name by which the region knows the route.
    fn name(&self) -> String {
        let Self { host, path, border_to, .. } = self;
        border_to.map_or_else(|| format!("{host}{path}"), |to| format!("{host}{path}@{to}"))
    }
}

async fn answer(State(proxy): State<Arc<Proxy>>, request: Request) -> Response {
    proxy.pass(request).await.unwrap_or_else(Refusal::response)
}

impl Proxy {
    async fn pass(&self, request: Request) -> Result<Response, Refusal> {
        let (mut request, body) = request.into_parts();
        let route = self.route(&request)?;
        let permission = self.ask_region(route, &request).await?;
        // Neither the provider's token nor a header that a client has forged may reach the service.
        let is_ours = |name: &&HeaderName| {
            *name == header::AUTHORIZATION || name.as_str().starts_with("exequatur")
        };
        for name in request.headers.keys().filter(is_ours).cloned().collect::<Vec<_>>() {
            request.headers.remove(name);
        }
        for name in PERMISSION {
            if let Some(value) = permission.get(name) {
                request.headers.insert(name, value.clone());
            }
        }
        let body = to_bytes(body, Limits::public().body_bytes_max).await;
        let url = format!("{}{}", route.service, target(&request));
        let answered = relay(&self.client, &url, request, body.map_err(|_| Refusal::Body)?).await;
        Ok(answered.map_err(|_| Refusal::ServiceUnreachable)?.into_response())
    }

    /// Returns the route with the longest path that matches.
    fn route(&self, request: &Parts) -> Result<&GatewayRoute, Refusal> {
        let path = format!("{}/", request.uri.path());
        // With a dot or an escape, a service could read the path as that of another route.
        if !path.chars().all(|c| c.is_ascii_alphanumeric() || "/-_".contains(c)) {
            return Err(Refusal::AmbiguousPath);
        }
        let host = host(request).split(':').next().unwrap_or_default();
        let routes = self.options.routes.iter();
        let matching = routes
            .filter(|route| route.host.eq_ignore_ascii_case(host) && path.starts_with(route.path));
        matching.max_by_key(|route| route.path.len()).ok_or(Refusal::NoRoute)
    }

    /// Returns the headers of the region's permission. The region gets the token and the address of the
    /// request, and neither its body nor its other headers.
    async fn ask_region(
        &self,
        route: &GatewayRoute,
        request: &Parts,
    ) -> Result<HeaderMap, Refusal> {
        let GatewayOptions { issuer, client_id, secret, .. } = &self.options;
        let credentials = STANDARD.encode(format!("{client_id}:{}", **secret));
        let mut question = self
            .client
            .get(format!("{issuer}/verify?route={}", route.name()))
            .header("exequatur-authorization", format!("Basic {credentials}"))
            .header("x-forwarded-method", request.method.as_str())
            .header("x-forwarded-proto", "http")
            .header("x-forwarded-host", host(request))
            .header("x-forwarded-uri", target(request));
        for name in ["authorization", "dpop"] {
            if let Some(value) = request.headers.get(name) {
                question = question.header(name, value);
            }
        }
        let decision = question.send().await.map_err(|_| Refusal::RegionUnreachable)?;
        let status = decision.status();
        let headers = decision.headers().clone();
        // A 2xx alone is no permission: a maintenance page at the region's address has one too.
        if status.is_success() && headers.contains_key("exequatur-subject") {
            Ok(headers)
        } else {
            Err(Refusal::ByRegion(status, Box::new(headers)))
        }
    }
}

fn host(request: &Parts) -> &str {
    request.headers.get(header::HOST).and_then(|host| host.to_str().ok()).unwrap_or_default()
}

impl Refusal {
    fn response(self) -> Response {
        let (status, error_id) = match self {
            Self::ByRegion(status, headers) => return refusal_of_region(status, &headers),
            Self::NoRoute => (StatusCode::NOT_FOUND, "gateway_no_route"),
            Self::AmbiguousPath => (StatusCode::BAD_REQUEST, "gateway_path_ambiguous"),
            Self::Body => return StatusCode::PAYLOAD_TOO_LARGE.into_response(),
            Self::RegionUnreachable => {
                (StatusCode::SERVICE_UNAVAILABLE, "gateway_region_unreachable")
            }
            Self::ServiceUnreachable => (StatusCode::BAD_GATEWAY, "gateway_service_unreachable"),
        };
        let error =
            if status.is_server_error() { "temporarily_unavailable" } else { "invalid_request" };
        (status, Json(json!({ "error": error, "error_id": error_id }))).into_response()
    }
}

/// Returns the region's own error. nginx cannot read the body of the decision, so a header has a copy.
fn refusal_of_region(status: StatusCode, headers: &HeaderMap) -> Response {
    let Some(error) = headers.get("exequatur-error") else {
        return Refusal::RegionUnreachable.response();
    };
    let is_decided = [StatusCode::UNAUTHORIZED, StatusCode::FORBIDDEN].contains(&status);
    let status = if is_decided { status } else { StatusCode::SERVICE_UNAVAILABLE };
    let json = [(header::CONTENT_TYPE, "application/json")];
    let mut response = (status, json, error.as_bytes().to_vec()).into_response();
    if let Some(challenge) = headers.get(header::WWW_AUTHENTICATE) {
        response.headers_mut().insert(header::WWW_AUTHENTICATE, challenge.clone());
    }
    response
}
