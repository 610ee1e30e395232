//! The demo's global identity provider: discovery (OpenID Connect Discovery section 4), a JWK set
//! and access tokens shaped like Keycloak's, over real HTTP on loopback. It also signs logout
//! tokens.
//!
//! It stands in for the provider that users log in to. It has no login and issues a token for every
//! request, so it must listen only on loopback.

use std::{convert::Infallible, net::Ipv4Addr, sync::Arc};

use axum::{
    Json, Router,
    extract::State,
    response::{IntoResponse as _, Response},
    routing::{get, post},
};
use bytes::Bytes;
use exequatur_core::time::Ttl;
use exequatur_platform::{
    entropy::draw,
    net::{limits::Limits, serve::Server, tls::Tls},
    seams::Seams,
    telemetry::metrics::Metrics,
};
use exequatur_verify::jose::{Algorithm, base64url};
use http::{HeaderMap, StatusCode, header};
use serde_json::{Value, json};
use tokio::net::TcpListener;

use super::key::Es256Key;

/// The path of the realm in the issuer URL, as in Keycloak.
const REALM_PATH: &str = "/realms/global";
/// The default `aud` of tokens.
pub(crate) const AUDIENCE: &str = "exequatur";
/// The client that users log in with (`azp`).
pub(crate) const PARTY: &str = "gateway";
/// The default home region of users.
const HOME_REGION: &str = "eu-central";
/// The default roles of users.
const ROLES: &str = "reader EU-EDIT offline_access";
/// The default `scope` of tokens.
const SCOPE: &str = "openid profile email orders:read";
/// The default `sub` of tokens.
const SUBJECT: &str = "5f0b9d0e-0d6f-4f0c-9d55-2d2f6f7f3a10";
/// The lifetime of global tokens. It is longer than that of regional tokens, so that the region's
/// own limit applies.
const LIFETIME: Ttl = Ttl::from_seconds(600);
/// The lifetime of logout tokens.
const LOGOUT_LIFETIME: Ttl = Ttl::from_seconds(120);
/// Maximum length of a value that a request can choose. Names of regions and audiences are short.
const VALUE_BYTES_MAX: usize = 64;

/// The provider, listening but not serving yet.
pub(crate) struct GlobalIssuer {
    listener: TcpListener,
    /// The URL of the key set.
    keys: String,
    provider: Arc<Provider>,
}

/// The claims of a token that a request can choose.
struct Wanted {
    audience: String,
    home_region: String,
    /// The roles, separated by spaces.
    roles: String,
    scope: String,
    subject: String,
}

/// The keys and the name with which the provider signs tokens.
pub(crate) struct Provider {
    issuer: String,
    key: Es256Key,
    seams: Seams,
}

/// The reason why there is no global issuer.
#[derive(Debug, thiserror::Error)]
pub enum IssuerError {
    /// The key could not be created.
    #[error("cannot create the global issuer's key")]
    Key,
    /// No loopback port could be bound.
    #[error("the global issuer cannot listen on loopback")]
    Listen(#[from] std::io::Error),
}

impl GlobalIssuer {
    /// Creates a key and binds a loopback port. Connections wait until [`Self::serve`] runs.
    pub(crate) async fn bind(seams: &Seams) -> Result<Self, IssuerError> {
        Self::bind_as(seams, None).await
    }

    /// Does the same as [`Self::bind`], with a given `iss` for tokens. By default it is the address.
    pub(crate) async fn bind_as(seams: &Seams, issuer: Option<&str>) -> Result<Self, IssuerError> {
        let key = Es256Key::generate().map_err(|_| IssuerError::Key)?;
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let address = format!("http://{}{REALM_PATH}", listener.local_addr()?);
        let keys = format!("{address}/jwks");
        let issuer = issuer.map_or(address, str::to_owned);
        let provider = Provider { issuer, key, seams: seams.clone() };
        Ok(Self { listener, keys, provider: Arc::new(provider) })
    }

    /// Returns the `iss` of tokens.
    pub(crate) fn url(&self) -> &str {
        self.provider.issuer()
    }

    /// Returns the URL of the key set.
    pub(crate) fn keys_url(&self) -> &str {
        &self.keys
    }

    /// Returns the URL that responds to a `POST` request with a token.
    pub(crate) fn mint_url(&self) -> String {
        mint_url(self.url())
    }

    /// Returns the part that signs tokens.
    pub(crate) fn provider(&self) -> Arc<Provider> {
        Arc::clone(&self.provider)
    }

    /// Serves until the future is dropped.
    pub(crate) async fn serve(self) -> Infallible {
        let server = Server {
            service: router(self.provider),
            tls: Tls::Plain,
            limits: Limits::public(),
            meters: Metrics::new().connections("global_issuer"),
        };
        let _drained = server.serve(self.listener, std::future::pending()).await;
        std::future::pending().await
    }
}

fn mint_url(issuer: &str) -> String {
    format!("{issuer}/mint")
}

fn router(provider: Arc<Provider>) -> Router {
    let routes = Router::new()
        .route("/.well-known/openid-configuration", get(discovery))
        .route("/jwks", get(jwks))
        .route("/mint", post(mint))
        .route("/mint/logout", post(logout))
        .with_state(provider);
    Router::new().nest(REALM_PATH, routes)
}

async fn discovery(State(provider): State<Arc<Provider>>) -> Json<Value> {
    let issuer = &provider.issuer;
    Json(json!({
        "issuer": issuer,
        "jwks_uri": format!("{issuer}/jwks"),
        "response_types_supported": ["none"],
        "subject_types_supported": ["public"],
        "id_token_signing_alg_values_supported": [Algorithm::Es256],
        "claims_supported": [
            "birthdate", "email", "email_verified", "name", "phone_number", "preferred_username",
            "realm_access", "region", "sub",
        ],
    }))
}

async fn jwks(State(provider): State<Arc<Provider>>) -> Json<Value> {
    Json(provider.key.to_jwk_set())
}

/// Returns a token as plain text, so that a shell can store it in a variable. The form parameters
/// `audience`, `region`, `roles`, `scope` and `sub` replace the default values.
async fn mint(State(provider): State<Arc<Provider>>, headers: HeaderMap, body: Bytes) -> Response {
    let usual = [
        ("audience", AUDIENCE),
        ("region", HOME_REGION),
        ("roles", ROLES),
        ("scope", SCOPE),
        ("sub", SUBJECT),
    ];
    match chosen(&headers, &body, usual) {
        Ok([audience, home_region, roles, scope, subject]) => {
            token_response(provider.token(&Wanted { audience, home_region, roles, scope, subject }))
        }
        Err(status) => status.into_response(),
    }
}

/// Returns the logout token for the session in the form parameter `sid`. The caller sends it to a
/// region, as a provider does when a user logs out.
async fn logout(
    State(provider): State<Arc<Provider>>,
    headers: HeaderMap,
    body: Bytes,
) -> Response {
    match chosen(&headers, &body, [("sid", "")]) {
        Ok([session]) => token_response(provider.logout_token(&session)),
        Err(status) => status.into_response(),
    }
}

/// Returns the values of form parameters. `usual` has the name and the default value of each.
fn chosen<const N: usize>(
    headers: &HeaderMap,
    body: &[u8],
    usual: [(&str, &str); N],
) -> Result<[String; N], StatusCode> {
    // A web page can send a form to any address, but its browser then adds the header `Origin`.
    if headers.contains_key(header::ORIGIN) {
        return Err(StatusCode::FORBIDDEN);
    }
    let values = usual.map(|(name, usual)| {
        let found = form_urlencoded::parse(body).find(|(key, _)| key == name);
        found.map_or_else(|| usual.to_owned(), |(_, value)| value.into_owned())
    });
    if values.iter().any(|value| value.is_empty() || value.len() > VALUE_BYTES_MAX) {
        return Err(StatusCode::BAD_REQUEST);
    }
    Ok(values)
}

fn token_response(token: Option<String>) -> Response {
    match token {
        Some(token) => ([(header::CACHE_CONTROL, "no-store")], token).into_response(),
        None => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
    }
}

impl Provider {
    /// Returns the `iss` of tokens.
    pub(crate) fn issuer(&self) -> &str {
        &self.issuer
    }

    fn token(&self, wanted: &Wanted) -> Option<String> {
        self.sign(&self.payload(wanted)?)
    }

    /// Signs the payload of a token. Returns `None` if the library fails.
    pub(crate) fn sign(&self, payload: &Value) -> Option<String> {
        self.key.sign("JWT", payload).ok()
    }

    /// Returns a logout token that names a session (OpenID Connect Back-Channel Logout 1.0 section
    /// 2.4).
    fn logout_token(&self, session: &str) -> Option<String> {
        let issued = self.seams.clock.now();
        let payload = json!({
            "iss": self.issuer,
            "aud": AUDIENCE,
            "iat": issued,
            "exp": issued.plus(LOGOUT_LIFETIME),
            "jti": self.random()?,
            "sid": session,
            "events": { "http://schemas.openid.net/event/backchannel-logout": {} },
        });
        self.key.sign("logout+jwt", &payload).ok()
    }

    fn random(&self) -> Option<String> {
        draw::<16>(self.seams.entropy.as_ref()).ok().map(|bytes| base64url(&bytes))
    }

    /// Returns the claims of a Keycloak access token for a fictitious user. The telephone number is
    /// one that Germany reserves for films.
    fn payload(&self, wanted: &Wanted) -> Option<Value> {
        let roles: Vec<&str> = wanted.roles.split(' ').collect();
        let issued = self.seams.clock.now();
        Some(json!({
            "iss": self.issuer,
            "sub": wanted.subject,
            "aud": wanted.audience,
            "azp": PARTY,
            "typ": "Bearer",
            "iat": issued,
            "exp": issued.plus(LIFETIME),
            "jti": self.random()?,
            "sid": self.random()?,
            "scope": wanted.scope,
            "region": wanted.home_region,
            "name": "Demo Person",
            "preferred_username": "demo.person",
            "email": "demo.person@example.com",
            "email_verified": true,
            "phone_number": "+493023125000",
            "birthdate": "1990-04-17",
            "realm_access": { "roles": roles },
        }))
    }
}

#[cfg(test)]
mod tests {
    use exequatur_verify::jose::{JwkSet, UnverifiedJws};

    use super::*;
    use crate::{http::HttpClient, testing};

    /// Runs `ask` while the issuer serves.
    async fn with_issuer<T>(ask: impl AsyncFnOnce(String, HttpClient) -> T) -> T {
        let issuer = GlobalIssuer::bind(&testing::seams()).await.unwrap();
        let url = issuer.url().to_owned();
        tokio::select! {
            never = issuer.serve() => match never {},
            answer = ask(url, HttpClient::new(None).unwrap()) => answer,
        }
    }

    #[tokio::test]
    async fn its_tokens_verify_with_the_keys_that_its_discovery_document_points_to() {
        with_issuer(async |issuer, http| {
            let well_known = format!("{issuer}/.well-known/openid-configuration");
            let document = http.get(&well_known).await.unwrap().object().unwrap();
            assert_eq!(document["issuer"], issuer);
            let jwks = http.get(document["jwks_uri"].as_str().unwrap()).await.unwrap();
            let keys = JwkSet::parse(&jwks.body).unwrap();

            let token = http.post(&mint_url(&issuer), None, &[]).await.unwrap();
            let jws = UnverifiedJws::parse(std::str::from_utf8(&token.body).unwrap()).unwrap();
            let key = keys.select(jws.kid()).unwrap();
            jws.verify(&key.key, Algorithm::Es256).unwrap();
            assert_eq!(jws.typ(), Some("JWT"));
            assert_eq!(jws.issuer(), Some(issuer.as_str()));
            assert_eq!(jws.payload()["typ"], "Bearer");
            assert_eq!(jws.payload()["azp"], PARTY);
            assert_eq!(jws.payload()["aud"], AUDIENCE);
        })
        .await;
    }

    #[tokio::test]
    async fn a_token_for_another_audience_or_region_can_be_had() {
        with_issuer(async |issuer, http| {
            let form = [("audience", "billing"), ("region", "us-east")];
            let token = http.post(&mint_url(&issuer), None, &form).await.unwrap();
            let jws = UnverifiedJws::parse(std::str::from_utf8(&token.body).unwrap()).unwrap();
            assert_eq!(jws.payload()["aud"], "billing");
            assert_eq!(jws.payload()["region"], "us-east");
        })
        .await;
    }

    #[tokio::test]
    async fn a_logout_token_names_the_session_and_needs_one() {
        with_issuer(async |issuer, http| {
            let url = format!("{}/logout", mint_url(&issuer));
            let token = http.post(&url, None, &[("sid", "77")]).await.unwrap();
            let jws = UnverifiedJws::parse(token.text().unwrap()).unwrap();
            assert_eq!(jws.typ(), Some("logout+jwt"));
            assert_eq!(jws.payload()["sid"], "77");
            assert_eq!(http.post(&url, None, &[]).await.unwrap().status, StatusCode::BAD_REQUEST);
        })
        .await;
    }

    #[tokio::test]
    async fn two_tokens_share_neither_id_nor_session() {
        with_issuer(async |issuer, http| {
            let mut seen = std::collections::BTreeSet::new();
            for _ in 0..2 {
                let token = http.post(&mint_url(&issuer), None, &[]).await.unwrap();
                let jws = UnverifiedJws::parse(std::str::from_utf8(&token.body).unwrap()).unwrap();
                assert!(seen.insert(jws.payload()["jti"].to_string()));
                assert!(seen.insert(jws.payload()["sid"].to_string()));
            }
        })
        .await;
    }

    #[tokio::test]
    async fn refuses_an_empty_or_overlong_value() {
        with_issuer(async |issuer, http| {
            for value in ["", &"x".repeat(VALUE_BYTES_MAX + 1)] {
                let answer = http.post(&mint_url(&issuer), None, &[("audience", value)]).await;
                assert_eq!(answer.unwrap().status, StatusCode::BAD_REQUEST);
            }
        })
        .await;
    }
}
