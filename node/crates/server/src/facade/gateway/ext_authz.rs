//! Envoy's external authorization over gRPC: the same decision as `/verify`, in Envoy's messages.
//! The context extension `query` has the parameters. Istio cannot set one, so without it the host of
//! the request selects them, as at `/verify/-`.

use std::{collections::HashMap, sync::Arc};

use axum::{
    Router, body::Body, extract::Request as HttpRequest, response::Response as HttpResponse,
};
use exequatur_exchange::gateway::PathQuestion;
use exequatur_platform::{net::read_body, telemetry::metrics::Endpoint};
use http::{
    HeaderMap, HeaderName, HeaderValue, StatusCode, Uri,
    header::{AUTHORIZATION, CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE},
};
use tonic::{Code, Request, Response, Status};
use tower::util::MapRequest;

use self::wire::{
    authorization_server::{Authorization, AuthorizationServer},
    check_response::HttpResponse as Outcome,
};
use super::{
    HOME,
    forwarded::{FORWARDED_HOST, FORWARDED_METHOD, FORWARDED_PROTO, FORWARDED_URI},
    request::{AskedByPath, FORWARDED_CERTIFICATE},
};
use crate::facade::{call::PROOF, message::credentials::OF_GATEWAY, pipeline, state::Facade};

/// The path of the only method.
const PATH: &str = "/envoy.service.auth.v3.Authorization/Check";
/// The context extension that contains the parameters of `/verify`.
const QUERY: &str = "query";
/// The context extension with which a gateway says that it forwards requests to other regions.
const FORWARD: &str = "forward";
/// Headers of a refusal that Envoy passes on.
const OF_REFUSAL: [HeaderName; 3] = [CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE];
/// `OVERWRITE_IF_EXISTS_OR_ADD`: the header replaces the one that the client has sent.
const OVERWRITE: i32 = 2;

/// The messages and stubs that are generated from `proto/ext_authz.proto`.
#[expect(
    unreachable_pub,
    unused_qualifications,
    clippy::allow_attributes,
    clippy::allow_attributes_without_reason,
    reason = "generated code; the protocol file documents it"
)]
mod wire {
    include!("../../../proto/ext_authz.rs");
}

/// The authorization service for Envoy.
struct ExtAuthz(Arc<Facade>);

/// Returns the route of the service. Envoy cannot put a prefix before the path of a method, so a
/// region has it at the root. At a stand-in, the balancer of the home region adds the prefix.
pub(crate) fn route(facade: &Arc<Facade>) -> Router<Arc<Facade>> {
    let prefix = facade.policy.home_elsewhere().map_or("", |_| &facade.documents.base_path);
    let server = AuthorizationServer::new(ExtAuthz(Arc::clone(facade)));
    let without_prefix = |mut request: HttpRequest| {
        *request.uri_mut() = Uri::from_static(PATH);
        request
    };
    Router::new().route_service(&format!("{prefix}{PATH}"), MapRequest::new(server, without_prefix))
}

#[tonic::async_trait]
impl Authorization for ExtAuthz {
    async fn check(
        &self,
        request: Request<wire::CheckRequest>,
    ) -> Result<Response<wire::CheckResponse>, Status> {
        let (metadata, extensions, message) = request.into_parts();
        let attributes = message.attributes.unwrap_or_default();
        let forwards = attributes.context_extensions.get(FORWARD).is_some_and(|is| is == "true");
        let mut question = question(attributes);
        // The extensions have the request id, and the address and certificates by which the gateway
        // may authenticate.
        question.extensions_mut().extend(extensions);
        let metadata = metadata.into_headers();
        // Only the metadata says who the gateway is. The headers in the message are its caller's.
        for name in OF_GATEWAY.into_iter().chain([FORWARDED_CERTIFICATE]) {
            for value in metadata.get_all(&name) {
                question.headers_mut().append(&name, value.clone());
            }
        }
        let answer = pipeline::serve(&self.0, Endpoint::Verify, question).await;
        Ok(Response::new(reply(answer, forwards).await))
    }
}

/// Returns the request to `/verify` that asks the same question.
fn question(attributes: wire::Attributes) -> HttpRequest {
    let wire::Attributes { request, mut context_extensions } = attributes;
    let http = request.and_then(|request| request.http).unwrap_or_default();
    let mut question = HttpRequest::new(Body::empty());
    match context_extensions.remove(QUERY) {
        // A URL would drop the requirements that follow `#`. A text that is not a query is refused,
        // because the parameter `resource` is then missing: the host must not take its place.
        Some(query) => {
            let uri = Uri::try_from(format!("/verify?{query}")).ok();
            *question.uri_mut() = uri.filter(|_| !query.contains('#')).unwrap_or_default();
        }
        None => {
            question.extensions_mut().insert(AskedByPath(Ok(PathQuestion::by_host())));
        }
    }
    let headers = question.headers_mut();
    for (name, value) in [
        (FORWARDED_METHOD, &http.method),
        (FORWARDED_PROTO, &http.scheme),
        (FORWARDED_HOST, &http.host),
        (FORWARDED_URI, &http.path),
    ] {
        // A value that is not valid in a header is missing, and the proof that needs it is refused.
        if let Ok(value) = HeaderValue::from_str(value) {
            headers.insert(name, value);
        }
    }
    let raw = http.header_map.unwrap_or_default().headers;
    // Only the token and its proof are copied. The gateway's caller chooses these headers, so any
    // other one could pose as the credentials of the gateway.
    for name in [AUTHORIZATION, PROOF] {
        for value in header_values(&http.headers, &raw, &name) {
            headers.append(&name, value);
        }
    }
    question
}

/// Returns the values of a header of the client's request, which Envoy sends in one of two forms.
fn header_values(
    joined: &HashMap<String, String>,
    raw: &[wire::Header],
    name: &HeaderName,
) -> Vec<HeaderValue> {
    let joined = joined.get(name.as_str()).map(|value| HeaderValue::from_str(value));
    let raw = raw.iter().filter(|header| header.key == name.as_str());
    let raw = raw.map(|header| HeaderValue::from_maybe_shared(header.raw_value.clone()));
    // A token or a proof with other characters is not valid.
    joined
        .into_iter()
        .chain(raw)
        .map(|value| value.unwrap_or(HeaderValue::from_static("?")))
        .collect()
}

/// Converts the response of `/verify` into Envoy's message. A refusal is a successful gRPC call
/// too, so that Envoy passes its status and its challenge on to the client.
///
/// Envoy can give only an allowed request another route. So a gateway that `forwards` gets a permission
/// with the user's home region, and without a subject, which its routes to services require.
async fn reply(answer: HttpResponse, forwards: bool) -> wire::CheckResponse {
    let (parts, body) = answer.into_parts();
    if forwards && parts.headers.contains_key(HOME) {
        let headers = options(&parts.headers, |name| *name == HOME);
        return response(Code::Ok, Outcome::OkResponse(wire::OkResponse { headers }));
    }
    if parts.status == StatusCode::OK {
        let headers = options(&parts.headers, |name| {
            *name == AUTHORIZATION || name.as_str().starts_with("exequatur-")
        });
        let outcome = Outcome::OkResponse(wire::OkResponse { headers });
        return response(Code::Ok, outcome);
    }
    let body = read_body(body).await.unwrap_or_default();
    let outcome = Outcome::DeniedResponse(wire::DeniedResponse {
        status: Some(wire::HttpStatus { code: parts.status.as_u16().into() }),
        headers: options(&parts.headers, |name| OF_REFUSAL.contains(name)),
        body: String::from_utf8_lossy(&body).into_owned(),
    });
    response(Code::PermissionDenied, outcome)
}

fn response(code: Code, outcome: Outcome) -> wire::CheckResponse {
    wire::CheckResponse {
        status: Some(wire::Status { code: code.into() }),
        http_response: Some(outcome),
    }
}

/// Returns the wanted headers in Envoy's form. Each one replaces a header of the same name, so a
/// client cannot forge the headers that the service trusts.
fn options(
    headers: &HeaderMap,
    is_wanted: impl Fn(&HeaderName) -> bool,
) -> Vec<wire::HeaderOption> {
    let wanted = headers.iter().filter(|(name, _)| is_wanted(name));
    let option = |(name, value): (&HeaderName, &HeaderValue)| wire::HeaderOption {
        header: Some(wire::Header {
            key: name.as_str().to_owned(),
            value: String::from_utf8_lossy(value.as_bytes()).into_owned(),
            ..wire::Header::default()
        }),
        append_action: OVERWRITE,
    };
    wanted.map(option).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::{wire::authorization_client::AuthorizationClient, *};
    use crate::facade::{
        router::router,
        tests::{
            failover::serving,
            lab::{BANK, Lab, ORDERS, by_gateway, files, policy},
        },
    };

    /// Returns Envoy's question about a request with a token.
    fn asked(query: &str, token: &str) -> wire::CheckRequest {
        let extensions = HashMap::from([(QUERY.to_owned(), query.to_owned())]);
        let headers = HashMap::from([("authorization".to_owned(), format!("Bearer {token}"))]);
        let http = wire::HttpRequest { headers, ..wire::HttpRequest::default() };
        let request = Some(wire::Request { http: Some(http) });
        let attributes = wire::Attributes { request, context_extensions: extensions };
        wire::CheckRequest { attributes: Some(attributes) }
    }

    /// Returns a header for the service, which replaces the one of the client.
    fn header<'a>(headers: &'a [wire::HeaderOption], name: &str) -> &'a str {
        let named = headers.iter().filter(|option| option.append_action == OVERWRITE);
        let mut named = named.filter_map(|option| option.header.as_ref());
        named.find(|header| header.key == name).map_or("", |header| header.value.as_str())
    }

    #[tokio::test]
    async fn without_a_query_only_the_host_of_the_request_selects_the_service() {
        let mut lab = Lab::start().await;
        lab.confirm();
        let ids = "provider_ids = [\"gateway\"]";
        let hosts = format!(
            "{ids}\nroute = [{{ host = 'shop', resource = '{ORDERS}' }}, {{ host = 'bank', resource = '{BANK}' }}]"
        );
        lab.install(files().replace(ids, &hosts).policy(), None);
        let token = lab.token(ORDERS).await;
        let credentials = by_gateway();
        let credentials = credentials.headers_ref().unwrap()["authorization"].to_str().unwrap();
        let service: Router = route(&lab.facade).with_state(Arc::clone(&lab.facade));
        let mut client = AuthorizationClient::new(service);
        let new = "exequatur-authorization";
        let old = "proxy-authorization";
        let cases: [(Option<&str>, &str, &[&'static str], &str); 9] = [
            (None, "Shop:8080", &[new], ""),
            (None, "shop", &[old], ""),
            (None, "bank", &[new], "access_token_invalid"),
            (None, "other", &[new], "gateway_route_unknown"),
            (None, "", &[new], "gateway_route_unknown"),
            (Some(""), "shop", &[new], "parameter_missing"),
            (None, "shop", &[new, old], "client_authentication_repeated"),
            (None, "shop", &[new, new], "client_authentication_repeated"),
            (None, "shop", &[], "client_authentication_missing"),
        ];
        for (query, host, names, error_id) in cases {
            let mut question = asked(query.unwrap_or_default(), &token);
            let attributes = question.attributes.as_mut().unwrap();
            attributes.context_extensions.retain(|_, _| query.is_some());
            let http = attributes.request.as_mut().unwrap().http.as_mut().unwrap();
            host.clone_into(&mut http.host);
            // The caller chooses all of this.
            http.path = format!("/verify?resource={ORDERS}");
            http.headers.insert("x-forwarded-host".to_owned(), "shop".to_owned());
            http.headers.insert(new.to_owned(), credentials.to_owned());
            let mut request = Request::new(question);
            for name in names {
                request.metadata_mut().append(*name, credentials.parse().unwrap());
            }
            let answer = client.check(request).await.unwrap().into_inner();
            let found = match answer.http_response.unwrap() {
                Outcome::OkResponse(allowed) => {
                    assert_eq!(header(&allowed.headers, new), "");
                    Value::from("")
                }
                Outcome::DeniedResponse(denied) => {
                    serde_json::from_str::<Value>(&denied.body).unwrap()["error_id"].clone()
                }
            };
            assert_eq!(found, error_id, "{host} {names:?}");
        }
    }

    #[tokio::test]
    async fn a_stand_in_answers_for_the_home_region_only_below_its_path() {
        let lab = serving(policy()).await;
        let token = lab.token(ORDERS).await;
        let mut own = Lab::start().await;
        own.confirm();
        own.facade_mut().stand_ins.push(Arc::clone(&lab.facade));
        let credentials = by_gateway();
        let credentials = credentials.headers_ref().unwrap()["authorization"].to_str().unwrap();
        for (prefix, is_allowed) in [("/for/eu-central", true), ("/", false)] {
            let routes = router(Arc::clone(&own.facade));
            let mut client = AuthorizationClient::with_origin(routes, Uri::from_static(prefix));
            let mut request = Request::new(asked(&format!("resource={ORDERS}"), &token));
            request.metadata_mut().insert("exequatur-authorization", credentials.parse().unwrap());
            let outcome = client.check(request).await.unwrap().into_inner().http_response;
            assert_eq!(matches!(outcome, Some(Outcome::OkResponse(_))), is_allowed, "{prefix}");
        }
    }

    #[tokio::test]
    async fn ext_authz_responses_match_verify() {
        let lab = Lab::start().await;
        lab.confirm();
        let token = lab.token(ORDERS).await;
        let credentials = by_gateway();
        let credentials = credentials.headers_ref().unwrap()["authorization"].to_str().unwrap();
        let facade = Arc::new(lab.facade);
        let service: Router = route(&facade).with_state(Arc::clone(&facade));
        let mut client = AuthorizationClient::new(service);
        let query = format!("resource={ORDERS}");
        let mut raw = asked(&query, "");
        let http =
            raw.attributes.as_mut().unwrap().request.as_mut().unwrap().http.as_mut().unwrap();
        http.headers.clear();
        let header_map = wire::Header {
            key: "authorization".to_owned(),
            raw_value: format!("Bearer {token}").into(),
            ..wire::Header::default()
        };
        http.header_map = Some(wire::HeaderMap { headers: vec![header_map] });

        for (question, credentials, status, error_id) in [
            (asked(&query, &token), credentials, 200, ""),
            (raw, credentials, 200, ""),
            (asked(&query, "x"), credentials, 401, "access_token_invalid"),
            (asked("no query", &token), credentials, 500, "parameter_missing"),
            (asked(&format!("{query}#&role=admin"), &token), credentials, 500, "parameter_missing"),
            (
                asked(&format!("{query}&scope=+"), &token),
                credentials,
                500,
                "parameter_not_accepted",
            ),
            (asked(&query, &token), "Basic x", 500, "client_authentication_failed"),
        ] {
            let mut request = Request::new(question);
            request.metadata_mut().insert("exequatur-authorization", credentials.parse().unwrap());
            let answer = client.check(request).await.unwrap().into_inner();
            match answer.http_response.unwrap() {
                Outcome::OkResponse(allowed) => {
                    assert_eq!((answer.status.unwrap().code, status), (0, 200));
                    assert_eq!(
                        header(&allowed.headers, "authorization"),
                        format!("Bearer {token}")
                    );
                    assert_eq!(header(&allowed.headers, "exequatur-client"), "gateway");
                    assert_eq!(header(&allowed.headers, "exequatur-roles"), "\"\"");
                }
                Outcome::DeniedResponse(denied) => {
                    assert_ne!(answer.status.unwrap().code, 0);
                    assert_eq!(denied.status.unwrap().code, status);
                    let body: Value = serde_json::from_str(&denied.body).unwrap();
                    assert_eq!(body["error_id"], error_id);
                    let challenge = header(&denied.headers, "www-authenticate");
                    assert_eq!(challenge.is_empty(), status != 401, "{challenge}");
                }
            }
        }
    }
}
