//! A global identity provider: discovery (OpenID Connect Discovery section 4), a JWK set, and access
//! tokens and logout tokens shaped like Keycloak's, over HTTP.
//!
//! It has no login and issues a token for every request, so it listens only on loopback.

use std::{
    io,
    net::SocketAddr,
    sync::{Arc, Mutex},
};

use axum::{
    Json, Router,
    extract::State,
    response::{IntoResponse as _, Response},
    routing::{get, post},
};
use bytes::Bytes;
use exequatur_core::time::Ttl;
use exequatur_platform::{
    clock::{Clock as _, SystemClock},
    entropy::{SystemEntropy, draw},
    net::{loopback::free_port, tls::Tls},
    sync::lock,
};
use exequatur_verify::jose::{Algorithm, base64url};
use http::{HeaderMap, StatusCode, header};
use serde_json::{Value, json};

use super::{
    KitError,
    key::{Es256Key, KeyError},
    server::ServerThread,
};

/// The path of the realm in the issuer URL, as in Keycloak.
const REALM_PATH: &str = "/realms/global";
/// The default `aud` of tokens.
pub const AUDIENCE: &str = "exequatur";
/// The client that users log in with (`azp`).
pub const PARTY: &str = "gateway";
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

/// A running provider, with a thread of its own. Dropping the value stops it.
pub struct GlobalIssuer {
    issuer: String,
    address: SocketAddr,
    provider: Mutex<Arc<Provider>>,
    /// `None` while the provider is stopped.
    server: Mutex<Option<ServerThread>>,
}

/// The claims of a token that a request can choose.
struct RequestedClaims {
    audience: String,
    home_region: String,
    /// The roles, separated by spaces.
    roles: String,
    scope: String,
    subject: String,
}

/// The key and the name with which the provider signs tokens.
struct Provider {
    issuer: String,
    key: Es256Key,
}

impl GlobalIssuer {
    /// Starts a provider with a new key. Its `iss` is its URL.
    ///
    /// # Errors
    /// The key cannot be created, or no port is free.
    pub fn start() -> Result<Self, KitError> {
        Self::start_as(None)
    }

    /// Starts a provider whose tokens may have another `iss`.
    pub(crate) fn start_as(issuer: Option<&str>) -> Result<Self, KitError> {
        Self::start_at(free_port().map_err(KitError::Listen)?, issuer)
    }

    /// Starts a provider at a loopback address.
    pub(crate) fn start_at(address: SocketAddr, issuer: Option<&str>) -> Result<Self, KitError> {
        let issuer = issuer.map_or_else(|| format!("http://{address}{REALM_PATH}"), str::to_owned);
        let provider = Arc::new(Provider { issuer: issuer.clone(), key: Es256Key::generate()? });
        let server = serve(address, Arc::clone(&provider)).map_err(KitError::Listen)?;
        let provider = Mutex::new(provider);
        let server = Mutex::new(Some(server));
        Ok(Self { issuer, address, provider, server })
    }

    /// Returns the `iss` of tokens.
    #[must_use]
    pub fn issuer(&self) -> &str {
        &self.issuer
    }

    /// Returns the address at which the provider listens.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the URL of the key set.
    #[must_use]
    pub fn keys_url(&self) -> String {
        format!("http://{}{REALM_PATH}/jwks", self.address)
    }

    /// Returns the URL that responds to a `POST` request with a token.
    #[must_use]
    pub fn mint_url(&self) -> String {
        format!("http://{}{REALM_PATH}/mint", self.address)
    }

    /// Returns the key set that the provider publishes.
    #[must_use]
    pub fn jwk_set(&self) -> Value {
        lock(&self.provider).key.to_jwk_set()
    }

    /// Returns a token with exactly these claims.
    ///
    /// # Errors
    /// The library failed.
    pub fn sign(&self, claims: &Value) -> Result<String, KeyError> {
        self.sign_as("JWT", claims)
    }

    /// Does the same as [`Self::sign`], with another `typ` in the header.
    ///
    /// # Errors
    /// The library failed.
    pub fn sign_as(&self, typ: &str, claims: &Value) -> Result<String, KeyError> {
        let provider = Arc::clone(&lock(&self.provider));
        provider.key.sign(typ, claims)
    }

    /// Closes the listener and all connections.
    pub fn stop(&self) {
        *lock(&self.server) = None;
    }

    /// Serves again at the same address, with a new key.
    ///
    /// # Errors
    /// The key cannot be created, or the port is taken.
    pub fn restart(&self) -> Result<(), KitError> {
        self.stop();
        let provider = Provider { issuer: self.issuer.clone(), key: Es256Key::generate()? };
        let provider = Arc::new(provider);
        let server = serve(self.address, Arc::clone(&provider)).map_err(KitError::Listen)?;
        *lock(&self.provider) = provider;
        *lock(&self.server) = Some(server);
        Ok(())
    }
}

fn serve(address: SocketAddr, provider: Arc<Provider>) -> io::Result<ServerThread> {
    ServerThread::start("global_issuer", address, Tls::Plain, router(provider))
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
            token_response(provider.token(&RequestedClaims {
                audience,
                home_region,
                roles,
                scope,
                subject,
            }))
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

fn random_id() -> Option<String> {
    draw::<16>(&SystemEntropy::default()).ok().map(|bytes| base64url(&bytes))
}

impl Provider {
    fn token(&self, wanted: &RequestedClaims) -> Option<String> {
        self.key.sign("JWT", &self.payload(wanted)?).ok()
    }

    /// Returns a logout token that names a session (OpenID Connect Back-Channel Logout 1.0 section
    /// 2.4).
    fn logout_token(&self, session: &str) -> Option<String> {
        let issued = SystemClock::start().now();
        let payload = json!({
            "iss": self.issuer,
            "aud": AUDIENCE,
            "iat": issued,
            "exp": issued.plus(LOGOUT_LIFETIME),
            "jti": random_id()?,
            "sid": session,
            "events": { "http://schemas.openid.net/event/backchannel-logout": {} },
        });
        self.key.sign("logout+jwt", &payload).ok()
    }

    /// Returns the claims of a Keycloak access token for a fictitious user. The telephone number is
    /// one that Germany reserves for films.
    fn payload(&self, wanted: &RequestedClaims) -> Option<Value> {
        let roles: Vec<&str> = wanted.roles.split(' ').collect();
        let issued = SystemClock::start().now();
        Some(json!({
            "iss": self.issuer,
            "sub": wanted.subject,
            "aud": wanted.audience,
            "azp": PARTY,
            "typ": "Bearer",
            "iat": issued,
            "exp": issued.plus(LIFETIME),
            "jti": random_id()?,
            "sid": random_id()?,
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
    use std::net::TcpStream;

    use exequatur_verify::jose::{JwkSet, UnverifiedJws};

    use super::{super::blocking_http_client, *};

    fn get(url: &str) -> String {
        blocking_http_client(None).unwrap().get(url).send().unwrap().text().unwrap()
    }

    fn post(url: &str, form: &str) -> Result<UnverifiedJws, StatusCode> {
        let request = blocking_http_client(None).unwrap().post(url).body(form.to_owned());
        let response = request.send().unwrap();
        match response.status() {
            StatusCode::OK => Ok(UnverifiedJws::parse(&response.text().unwrap()).unwrap()),
            status => Err(status),
        }
    }

    #[test]
    fn tokens_verify_with_the_keys_that_discovery_names() {
        let provider = GlobalIssuer::start().unwrap();
        let document = get(&format!("{}/.well-known/openid-configuration", provider.issuer()));
        let document: Value = serde_json::from_str(&document).unwrap();
        assert_eq!(document["issuer"], provider.issuer());
        let keys = JwkSet::parse(get(document["jwks_uri"].as_str().unwrap()).as_bytes()).unwrap();

        let jws = post(&provider.mint_url(), "").unwrap();
        jws.verify(&keys.select(jws.kid()).unwrap().key, Algorithm::Es256).unwrap();
        assert_eq!((jws.typ(), jws.issuer()), (Some("JWT"), Some(provider.issuer())));
        assert_eq!(jws.payload()["typ"], "Bearer");
        assert_eq!(jws.payload()["azp"], PARTY);
        assert_eq!(jws.payload()["aud"], AUDIENCE);
    }

    #[test]
    fn a_request_chooses_audience_and_region_and_gets_new_ids() {
        let provider = GlobalIssuer::start().unwrap();
        let mint = || post(&provider.mint_url(), "audience=billing&region=us-east").unwrap();
        let [first, second] = [mint(), mint()].map(UnverifiedJws::into_payload);
        assert_eq!((&first["aud"], &first["region"]), (&json!("billing"), &json!("us-east")));
        assert!(first["jti"] != second["jti"] && first["sid"] != second["sid"]);
    }

    #[test]
    fn a_logout_token_names_the_session_and_needs_one() {
        let provider = GlobalIssuer::start().unwrap();
        let url = format!("{}/logout", provider.mint_url());
        let jws = post(&url, "sid=77").unwrap();
        assert_eq!((jws.typ(), &jws.payload()["sid"]), (Some("logout+jwt"), &json!("77")));
        assert_eq!(post(&url, "").err(), Some(StatusCode::BAD_REQUEST));
    }

    #[test]
    fn refuses_an_empty_or_overlong_value() {
        let provider = GlobalIssuer::start().unwrap();
        for value in ["", &"x".repeat(VALUE_BYTES_MAX + 1)] {
            let answer = post(&provider.mint_url(), &format!("audience={value}"));
            assert_eq!(answer.err(), Some(StatusCode::BAD_REQUEST));
        }
    }

    #[test]
    fn a_stopped_provider_refuses_connections_and_restarts_with_another_key() {
        let provider = GlobalIssuer::start().unwrap();
        let before = provider.jwk_set();
        provider.stop();
        assert!(TcpStream::connect(provider.address()).is_err());
        provider.restart().unwrap();
        assert_ne!(provider.jwk_set(), before);
        assert_eq!(get(&provider.keys_url()), provider.jwk_set().to_string());
    }
}
