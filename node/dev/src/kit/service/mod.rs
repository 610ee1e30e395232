//! A service on loopback that was written for a provider such as Keycloak. It knows one issuer and one key
//! set, and nothing of regions, stand-ins or revocations.

mod jwt;

use std::{
    net::SocketAddr,
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use axum::{
    Json, Router,
    extract::State,
    response::{IntoResponse as _, Response},
};
use exequatur_platform::{
    clock::{Clock as _, SystemClock},
    sync::lock,
};
use http::{HeaderMap, StatusCode, header};
use reqwest::Client;
use serde_json::{Value, json};

use self::jwt::{Expected, Jwt, contains};
use super::{
    CertifiedKey, KitError, http_client,
    server::{ServerThread, listener_tls},
};

/// The age at which the keys are fetched again: the longest for which a region lets a cache keep them.
const KEYS_KEPT_FOR: Duration = Duration::from_secs(300);

/// The settings of a service.
pub(crate) struct ServiceOptions {
    pub(crate) listen: SocketAddr,
    /// The `iss` that tokens must have.
    pub(crate) issuer: String,
    /// The URL of the issuer's JWK set.
    pub(crate) keys_url: String,
    /// The `aud` that tokens must have.
    pub(crate) audience: String,
    /// The role that tokens must have in `realm_access.roles`.
    pub(crate) role: Option<&'static str>,
    /// True if a response has all `claims` of the token, besides its `iss`, `sub` and `kid`.
    pub(crate) shows_claims: bool,
    /// The service's own certificate, or `None` for plain HTTP.
    pub(crate) certificate: Option<CertifiedKey>,
    /// The authority that has certified the issuer, as PEM. Without one, only `http` works.
    pub(crate) authority_pem: Option<String>,
}

/// A running service, with a thread of its own. Dropping the value stops it.
pub(crate) struct Service {
    _server: ServerThread,
}

struct Verifier {
    options: ServiceOptions,
    client: Client,
    /// The last key set, and the time at which it was fetched.
    keys: Mutex<Option<(Arc<Value>, Instant)>>,
}

impl Service {
    pub(crate) fn start(options: ServiceOptions) -> Result<Self, KitError> {
        let listen = options.listen;
        let tls = listener_tls(options.certificate.as_ref())?;
        let client = http_client(options.authority_pem.as_deref())?;
        let verifier = Verifier { options, client, keys: Mutex::default() };
        let router = Router::new().fallback(answer).with_state(Arc::new(verifier));
        let server = ServerThread::start("service", listen, tls, router);
        Ok(Self { _server: server.map_err(KitError::Listen)? })
    }
}

async fn answer(State(verifier): State<Arc<Verifier>>, headers: HeaderMap) -> Response {
    let (kid, claims) = match verifier.verify(&headers).await {
        Ok(verified) => verified,
        Err(reason) => return refusal(StatusCode::UNAUTHORIZED, "invalid_token", &reason),
    };
    let roles = claims.pointer("/realm_access/roles").unwrap_or(&Value::Null);
    if let Some(role) = verifier.options.role.filter(|role| !contains(roles, role)) {
        let reason = format!("`realm_access.roles` lacks `{role}`");
        return refusal(StatusCode::FORBIDDEN, "insufficient_scope", &reason);
    }
    let mut caller = json!({ "iss": claims.get("iss"), "sub": claims.get("sub"), "kid": kid });
    if let Some(members) = caller.as_object_mut().filter(|_| verifier.options.shows_claims) {
        members.insert("claims".to_owned(), claims);
    }
    Json(caller).into_response()
}

fn refusal(status: StatusCode, error: &str, reason: &str) -> Response {
    let body = json!({ "error": error, "error_description": reason });
    (status, [(header::WWW_AUTHENTICATE, "Bearer")], Json(body)).into_response()
}

impl Verifier {
    /// Returns the `kid` and the claims of a request's token, or the reason why it is not valid.
    async fn verify(&self, headers: &HeaderMap) -> Result<(Option<String>, Value), String> {
        let authorization =
            headers.get(header::AUTHORIZATION).and_then(|value| value.to_str().ok());
        let text = authorization.and_then(|value| value.strip_prefix("Bearer "));
        let text = text.ok_or("the request has no bearer token")?;
        let jwt = Jwt::parse(text).ok_or("the bearer token is not a JWT")?;
        let ServiceOptions { issuer, audience, .. } = &self.options;
        let now = SystemClock::start().now().seconds();
        let check = |keys: &Value| jwt.verify(Expected { keys, issuer, audience, now }).cloned();
        let known = lock(&self.keys).clone();
        let fresh = known.filter(|(_, fetched)| fetched.elapsed() < KEYS_KEPT_FOR);
        // A token that the known keys do not verify may have a new key, such as that of a stand-in.
        let claims = match fresh.and_then(|(keys, _)| check(&keys).ok()) {
            Some(claims) => claims,
            None => check(&*self.fetch_keys().await?)?,
        };
        Ok((jwt.kid().map(str::to_owned), claims))
    }

    async fn fetch_keys(&self) -> Result<Arc<Value>, String> {
        let url = &self.options.keys_url;
        let fetching =
            async { self.client.get(url).send().await?.error_for_status()?.bytes().await };
        let body = fetching.await.map_err(|error| format!("cannot fetch the keys: {error}"))?;
        let keys = serde_json::from_slice(&body);
        let keys = Arc::new(keys.map_err(|error| format!("`{url}` has no keys: {error}"))?);
        *lock(&self.keys) = Some((Arc::clone(&keys), Instant::now()));
        Ok(keys)
    }
}
