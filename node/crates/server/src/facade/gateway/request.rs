//! Collects what a gateway's request says about the gateway and its requirements.
//! `exequatur_exchange::gateway` decides what counts.

#[cfg(test)]
mod tests;

use axum::extract::Request;
use exequatur_core::refusal::{self, Refusal};
use exequatur_exchange::{
    authenticate::{AuthenticatedClient, ClientCredentials},
    gateway::{GatewayEvidence, PathQuestion, identify, of_route, only_client_id, read_exchange},
};
use exequatur_platform::net::listener::RemotePeer;
use exequatur_policy::{client::ClientId, gateway::GatewayRequirements};
use http::{HeaderMap, HeaderName, HeaderValue, Uri, request::Parts, uri::PathAndQuery};

use super::forwarded::FORWARDED_HOST;
use crate::facade::{
    call::Call,
    message::{certificates::read_leaf, credentials::from_gateway_headers, form::Form},
};

/// The header in which a proxy in front of the node describes the certificate of its client.
pub(super) const FORWARDED_CERTIFICATE: HeaderName =
    HeaderName::from_static("x-forwarded-client-cert");

/// The parameters in a URL.
const OF_URL: [&str; 6] = ["route", "resource", "scope", "role", "exchange", "client_id"];
/// The parameters in a form. It also contains the token and all credentials.
const OF_FORM: [&str; 11] = [
    "route",
    "resource",
    "scope",
    "role",
    "exchange",
    "token",
    "token_type_hint",
    "client_id",
    "client_secret",
    "client_assertion",
    "client_assertion_type",
];

/// The request extension with the parameters that a gateway has put into the path. It keeps a parse
/// error too, so that the pipeline reports that error like one in a query or a form.
#[derive(Clone)]
pub(super) struct AskedByPath(pub(super) Result<PathQuestion, Refusal>);

/// Parses the parameters in a path below `/verify/`, and removes the URL. The rest of the URL is
/// the path and the query of the gateway's caller, which no later step may read or log.
pub(in crate::facade) fn read_path(issuer_path: &str, mut request: Request) -> Request {
    let uri = std::mem::replace(request.uri_mut(), Uri::from_static("/verify"));
    let target = uri.path_and_query().map_or("", PathAndQuery::as_str);
    let rest = target.strip_prefix(issuer_path).and_then(|path| path.strip_prefix("/verify/"));
    request.extensions_mut().insert(AskedByPath(PathQuestion::parse(rest.unwrap_or_default())));
    request
}

pub(in crate::facade) fn is_asked_by_path(parts: &Parts) -> bool {
    parts.extensions.get::<AskedByPath>().is_some()
}

fn path_question(parts: &Parts) -> Result<Option<&PathQuestion>, Refusal> {
    let asked = parts.extensions.get::<AskedByPath>();
    asked.map(|asked| asked.0.as_ref().map_err(Refusal::clone)).transpose()
}

/// Returns the parameters of a request without a form. If the path has the parameters, the result
/// contains only `client_id`.
pub(in crate::facade) fn url_parameters(parts: &Parts) -> Result<Form, Refusal> {
    match path_question(parts)? {
        Some(question) => {
            Ok(question.client_id().map(|id| ("client_id", id)).into_iter().collect())
        }
        None => Ok(Form::read(parts.uri.query().unwrap_or_default().as_bytes())?),
    }
}

/// Returns the credentials of a gateway whose parameters are in the URL. The result is never
/// `ClientCredentials::Absent`.
pub(in crate::facade) fn credentials(
    call: &Call<'_>,
    parts: &Parts,
    form: &Form,
) -> Result<ClientCredentials, Refusal> {
    let remote = parts.extensions.get::<RemotePeer>();
    let chain = remote.and_then(|remote| remote.certificates.as_deref()).unwrap_or_default();
    let forwarded = values(&parts.headers, &FORWARDED_CERTIFICATE);
    let evidence = GatewayEvidence {
        header: from_gateway_headers(&parts.headers)?,
        client_id: form.optional("client_id")?,
        certificate: read_leaf(chain),
        address: remote.and_then(RemotePeer::address),
        forwarded: &forwarded,
    };
    let is_signed_for =
        |client: &ClientId| call.facade.authorities.has_signed(client, chain, call.now);
    identify(call.policy(), evidence, is_signed_for).map_err(|refused| {
        // A certificate may have expired only by this node's clock.
        let depends_on_time =
            !chain.is_empty() && refused.id == refusal::CLIENT_AUTHENTICATION_FAILED;
        if depends_on_time { call.judged_by_clock(refused) } else { refused }
    })
}

/// Returns what the request that the gateway asks about needs to pass.
pub(super) fn requirements(
    gateway: &AuthenticatedClient<'_>,
    parts: &Parts,
    form: &Form,
    is_form: bool,
) -> Result<GatewayRequirements, Refusal> {
    if let Some(question) = path_question(parts)? {
        return question.requirements(gateway, &values(&parts.headers, &FORWARDED_HOST));
    }
    let is_known = if is_form { form.has_only(&OF_FORM) } else { form.has_only(&OF_URL) };
    // An unknown or empty parameter is refused, because a misspelt `scope` or `role` would
    // otherwise turn that requirement off.
    if !is_known {
        return Err(refusal::PARAMETER_NOT_ACCEPTED.into());
    }
    if let Some(name) = form.optional("route")? {
        let is_sent = |name| form.all(name).next().is_some();
        if ["resource", "scope", "role", "exchange"].into_iter().any(is_sent) {
            return Err(only_client_id());
        }
        return of_route(gateway, name);
    }
    Ok(GatewayRequirements {
        resource: form.required("resource")?.to_owned(),
        scopes: form.all("scope").flat_map(|list| list.split(' ')).map(str::to_owned).collect(),
        roles: form.all("role").map(str::to_owned).collect(),
        exchange: read_exchange(form.optional("exchange")?)?,
        border: None,
    })
}

fn values<'h>(headers: &'h HeaderMap, name: &HeaderName) -> Vec<&'h [u8]> {
    headers.get_all(name).iter().map(HeaderValue::as_bytes).collect()
}
