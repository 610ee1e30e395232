//! A region for the tests of a service, without a process and without a network.
//!
//! ```
//! use axum::{Router, body::Body, http::Request, routing::get};
//! use exequatur_sdk::{Config, testing::TestRegion};
//! use tower::ServiceExt as _;
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() {
//! let config = Config::new("https://eu.id.example", "https://api.eu.example/orders");
//! let region = TestRegion::new(&config, 7).unwrap();
//! let reads = region.verifier().require(&["orders:read"]);
//! let app: Router = Router::new().route("/orders", get(|| async { "orders" })).layer(reads);
//!
//! let token = region.token("orders:read");
//! let status = async || {
//!     let request = Request::get("/orders").header("authorization", format!("Bearer {token}"));
//!     app.clone().oneshot(request.body(Body::empty()).unwrap()).await.unwrap().status()
//! };
//! assert_eq!(status().await, 200);
//! region.revoke(&token);
//! assert_eq!(status().await, 401);
//! # }
//! ```

#![expect(clippy::unwrap_used, reason = "a double for tests, which has no input from outside")]

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _};
use exequatur_core::{
    oauth::TYP_STATUS_LIST,
    time::{Ttl, UnixTime},
};
use exequatur_verify::{
    jose::{Algorithm, PublicKey, SigningInput, UnverifiedJws, base64url, sha256},
    status_list::{LIST_SIZE, ListId, Marks, Publication, StatusArray, StatusReference, uri},
};
use serde_json::{Map, Value, json};

use crate::{Config, ConfigError, Verifier, verifier::now};

const LIFETIME: Ttl = Ttl::from_seconds(300);
const LIST_TTL: Ttl = Ttl::from_seconds(60);

/// Issues tokens that only its own verifier accepts. The same seed gives the same keys, ids and
/// indexes.
pub struct TestRegion {
    documents: Arc<Documents>,
    verifier: Verifier,
    config: Config,
}

/// What the region publishes.
pub(crate) struct Documents {
    issuer: String,
    seed: String,
    token_key: Key,
    list_key: Key,
    list: ListId,
    state: Mutex<State>,
}

/// A signing key.
struct Key {
    pair: Ed25519KeyPair,
    public: PublicKey,
}

#[derive(Default)]
struct State {
    issued: u32,
    revoked: Marks,
    cut_off: Option<UnixTime>,
}

impl TestRegion {
    /// Creates a region for a service with this configuration. `feed` has no effect: the verifier
    /// learns of a revocation at once.
    pub fn new(config: &Config, seed: u64) -> Result<Self, ConfigError> {
        let documents = Arc::new(Documents::new(&config.issuer, seed));
        let config = Config { feed: None, ..config.clone() };
        let verifier = Verifier::create(&config, Some(Arc::clone(&documents)))?;
        Ok(Self { documents, verifier, config })
    }

    /// Returns the verifier that accepts the tokens, in place of the service's own.
    #[must_use]
    pub const fn verifier(&self) -> &Verifier {
        &self.verifier
    }

    /// Returns an access token of the user `alice` with these scopes.
    #[must_use]
    pub fn token(&self, scope: &str) -> String {
        self.token_with(&json!({ "scope": scope }))
    }

    /// Returns an access token. The members of `claims` are added, or replace those of the token.
    /// A member that is `null` is left out: a stand-in's token has no `status`.
    ///
    /// # Panics
    /// `claims` is not a JSON object.
    #[must_use]
    pub fn token_with(&self, claims: &Value) -> String {
        let Documents { issuer, seed, list, .. } = &*self.documents;
        let number = {
            let mut state = self.documents.state();
            state.issued += 1;
            state.issued
        };
        let identity = sha256(format!("{seed} {number}").as_bytes());
        let [a, b, c, d, ..] = identity;
        let status =
            StatusReference { list: *list, index: u32::from_be_bytes([a, b, c, d]) % LIST_SIZE };
        let now = now();
        let mut payload = members(&json!({
            "iss": issuer,
            "sub": "alice",
            "aud": self.config.audience,
            "client_id": "test-client",
            "iat": now,
            "exp": now.plus(LIFETIME),
            "jti": base64url(&identity),
            "status": status.to_claim(issuer),
        }));
        payload.extend(members(claims));
        payload.retain(|_, value| !value.is_null());
        self.documents.token_key.sign(&self.config.typ, &payload.into())
    }

    /// Revokes a token. The verifier learns of it at once.
    ///
    /// # Panics
    /// The text is not a token of this region.
    pub fn revoke(&self, token: &str) {
        let jws = UnverifiedJws::parse(token).unwrap();
        let claim = jws.payload().get("status").unwrap();
        let status = StatusReference::from_claim(claim, &self.documents.issuer).unwrap();
        self.documents.state().revoked.add(status.index);
        let list = uri(&self.documents.issuer, status.list);
        let event = json!({ "list": list, "index": status.index });
        self.verifier.take_event("revoked", &members(&event));
    }

    /// Cuts the region off from the other ones, since that time. Revocations are then unknown.
    pub fn cut_off(&self, age: Duration) {
        let since = UnixTime::from_seconds(now().seconds().saturating_sub(age.as_secs()));
        self.documents.state().cut_off = Some(since);
        self.verifier.take_event("reset", &Map::new());
    }

    /// Ends [`Self::cut_off`].
    pub fn reconnect(&self) {
        self.documents.state().cut_off = None;
        self.verifier.take_event("reset", &Map::new());
    }

    /// Returns a document that the region publishes, for tests that serve it.
    #[must_use]
    pub fn document(&self, url: &str) -> Option<String> {
        self.documents.get(url)
    }
}

impl Documents {
    fn new(issuer: &str, seed: u64) -> Self {
        let seed = format!("{issuer} {seed}");
        Self {
            issuer: issuer.to_owned(),
            token_key: Key::new(&seed),
            list_key: Key::new(&format!("{seed} lists")),
            seed,
            list: ListId::new(1),
            state: Mutex::default(),
        }
    }

    pub(crate) fn get(&self, url: &str) -> Option<String> {
        let issuer = &self.issuer;
        match url.strip_prefix(issuer.as_str())? {
            "/.well-known/openid-configuration" => {
                let at = |path: &str| format!("{issuer}/{path}");
                let metadata = json!({
                    "issuer": issuer,
                    "jwks_uri": at("jwks"),
                    "home_jwks_uri": at("jwks/home"),
                    "status_list_jwks_uri": at("jwks/status-lists"),
                    "revocation_feed_endpoint": at("revocations"),
                });
                Some(metadata.to_string())
            }
            "/jwks" | "/jwks/home" => Some(self.token_key.jwk_set()),
            "/jwks/status-lists" => Some(self.list_key.jwk_set()),
            _ => (url == uri(issuer, self.list)).then(|| self.status_list()),
        }
    }

    fn status_list(&self) -> String {
        let now = now();
        let state = self.state();
        let publication = Publication {
            issuer: &self.issuer,
            list: self.list,
            issued: now,
            expires: now.plus(LIFETIME),
            ttl: LIST_TTL,
            as_of: Some(state.cut_off.unwrap_or(now)),
        };
        let payload = publication.payload(&StatusArray::from_marks(&state.revoked)).unwrap();
        self.list_key.sign(TYP_STATUS_LIST, &payload)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Key {
    fn new(seed: &str) -> Self {
        let pair = Ed25519KeyPair::from_seed_unchecked(&sha256(seed.as_bytes())).unwrap();
        let public = pair.public_key().as_ref().try_into().unwrap();
        Self { public: PublicKey::ed25519(public).unwrap(), pair }
    }

    fn jwk_set(&self) -> String {
        json!({ "keys": [self.public.to_jwk(Algorithm::EdDsa)] }).to_string()
    }

    fn sign(&self, typ: &str, payload: &Value) -> String {
        let kid = self.public.thumbprint();
        let input = SigningInput::new(Algorithm::EdDsa, typ, &kid, payload).unwrap();
        let signature = self.pair.sign(input.as_bytes());
        input.with_signature(signature.as_ref()).as_str().to_owned()
    }
}

/// Returns the members of a JSON object.
fn members(object: &Value) -> Map<String, Value> {
    object.as_object().unwrap().clone()
}
