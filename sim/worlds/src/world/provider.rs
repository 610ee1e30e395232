//! The global identity provider of the world: its tokens, its keys, and its outages.

use std::{
    sync::{
        Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use exequatur_core::time::Ttl;
use exequatur_dev::kit::{
    AUDIENCE,
    key::{Es256Key, KeyError},
};
use exequatur_lab::services::{AUTHORIZED_PARTY, LOGOUT_AUDIENCE, SCOPE};
use exequatur_providers::{DocumentFetcher, FetchError, FetchRequest, RemoteUrl};
use futures_util::future::BoxFuture;
use serde_json::{Value, json};

use super::{lock, sites::Site, time};

/// The issuer (`iss`) of the provider's tokens.
pub(crate) const ISSUER: &str = "https://login.example/realms/global";
/// The provider's name in the regions' files.
pub(crate) const PROVIDER_NAME: &str = "global";
/// The number of users of each region. It is small, so that each user returns.
pub(crate) const PEOPLE: u64 = 4;

/// A client that signs assertions, and the path below the issuer at which the provider publishes its keys.
pub(crate) const SIGNING_CLIENT: &str = "signer";
pub(crate) const SIGNING_CLIENT_KEYS: &str = "/clients/signer/jwks";

/// The paths of the discovery document and of the keys, below the issuer.
const DISCOVERY: &str = "/.well-known/openid-configuration";
const KEYS: &str = "/protocol/openid-connect/certs";
/// The lifetime of the provider's tokens, as long as the longest world.
const LIFETIME: Ttl = Ttl::from_seconds(3_600);
/// The lifetime of its logout tokens, and of the assertions of a client.
const SHORT_LIFETIME: Ttl = Ttl::from_seconds(120);
/// Round-trip time between a region and the provider.
const ROUND_TRIP: Duration = Duration::from_millis(40);

/// The simulated global identity provider.
pub(crate) struct Provider {
    key: Es256Key,
    client_key: Es256Key,
    minted: AtomicU64,
    down: AtomicBool,
    posted: Mutex<Vec<PostedForm>>,
}

/// A form that a node has posted to another server than the provider. Nodes have one HTTP client for both.
pub(crate) struct PostedForm {
    pub(crate) at: Duration,
    pub(crate) url: String,
    pub(crate) body: Bytes,
}

/// A login of a user.
#[derive(Clone, Debug)]
pub(crate) struct Login {
    /// The id of the session (`sid`).
    pub(crate) session: String,
    /// The provider's access token.
    pub(crate) token: String,
    /// The time of the login.
    pub(crate) at: Duration,
    /// The refresh token that the user's region has issued.
    pub(crate) refresh_token: Option<String>,
}

/// The personal data that only the user's home region may store.
pub(crate) fn markers(site: &Site, person: u64) -> [String; 3] {
    let region = site.name;
    [
        format!("Zx7Subject-{region}-{person}"),
        format!("Zx7Name-{region}-{person}"),
        format!("Zx7.Mail.{region}.{person}"),
    ]
}

impl Provider {
    pub(crate) fn new() -> Result<Self, KeyError> {
        let minted = AtomicU64::new(0);
        let down = AtomicBool::new(false);
        let key = Es256Key::generate()?;
        Ok(Self { key, client_key: Es256Key::generate()?, minted, down, posted: Mutex::default() })
    }

    /// Returns the forms that nodes have posted since the last call.
    pub(crate) fn take_posted_forms(&self) -> Vec<PostedForm> {
        std::mem::take(&mut *lock(&self.posted))
    }

    /// Makes the provider unavailable, or available again.
    pub(crate) fn set_down(&self, down: bool) {
        self.down.store(down, Ordering::Relaxed);
    }

    /// Creates a session and its access token for a user whose home region is `site`. The token has
    /// the form of Keycloak's tokens.
    pub(crate) fn mint(&self, site: &Site, person: u64) -> Result<Login, KeyError> {
        self.mint_with(site, person, &[])
    }

    /// The same, with further claims.
    pub(crate) fn mint_with(
        &self,
        site: &Site,
        person: u64,
        further: &[(&str, &str)],
    ) -> Result<Login, KeyError> {
        let number = self.minted.fetch_add(1, Ordering::Relaxed);
        let now = time::now();
        let [subject, name, mail] = markers(site, person);
        let session = format!("session-{number:08}");
        let claims = json!({
            "exp": now.plus(LIFETIME),
            "iat": now,
            "auth_time": now,
            "jti": format!("onrtac:{number:08}"),
            "iss": ISSUER,
            "aud": [AUDIENCE, "account"],
            "sub": subject,
            "typ": "Bearer",
            "azp": AUTHORIZED_PARTY,
            "sid": session,
            "realm_access": { "roles": ["reader"] },
            "scope": format!("openid email profile {SCOPE}"),
            "email_verified": true,
            "name": name,
            "email": format!("{mail}@example.com"),
            "region": site.name,
        });
        let token = self.key.sign("JWT", &extended(claims, further))?;
        let at = time::elapsed();
        Ok(Login { session, token, at, refresh_token: None })
    }

    /// Creates a logout token for a login (OpenID Connect Back-Channel Logout 1.0 section 2.4).
    pub(crate) fn log_out(&self, login: &Login) -> Result<String, KeyError> {
        self.log_out_with(login, &[])
    }

    /// The same, with further claims.
    pub(crate) fn log_out_with(
        &self,
        login: &Login,
        further: &[(&str, &str)],
    ) -> Result<String, KeyError> {
        let number = self.minted.fetch_add(1, Ordering::Relaxed);
        let now = time::now();
        let claims = json!({
            "iss": ISSUER,
            "aud": LOGOUT_AUDIENCE,
            "iat": now,
            "exp": now.plus(SHORT_LIFETIME),
            "jti": format!("logout:{number:08}"),
            "events": { "http://schemas.openid.net/event/backchannel-logout": {} },
            "sid": login.session,
        });
        self.key.sign("logout+jwt", &extended(claims, further))
    }

    /// Creates an assertion of [`SIGNING_CLIENT`] for the region at `site` (RFC 7523 section 2.2).
    pub(crate) fn assertion(&self, site: &Site) -> Result<String, KeyError> {
        let number = self.minted.fetch_add(1, Ordering::Relaxed);
        let now = time::now();
        let claims = json!({
            "iss": SIGNING_CLIENT,
            "sub": SIGNING_CLIENT,
            "aud": site.issuer(),
            "iat": now,
            "exp": now.plus(SHORT_LIFETIME),
            "jti": format!("assertion:{number:012}"),
        });
        self.client_key.sign("client-authentication+jwt", &claims)
    }

    fn document(&self, url: &str) -> Option<Value> {
        match url.strip_prefix(ISSUER)? {
            DISCOVERY => Some(json!({
                "issuer": ISSUER,
                "jwks_uri": format!("{ISSUER}{KEYS}"),
                "id_token_signing_alg_values_supported": ["ES256"],
            })),
            KEYS => Some(self.key.to_jwk_set()),
            SIGNING_CLIENT_KEYS => Some(self.client_key.to_jwk_set()),
            _ => None,
        }
    }
}

fn extended(mut claims: Value, further: &[(&str, &str)]) -> Value {
    if let Some(members) = claims.as_object_mut() {
        members.extend(further.iter().map(|(name, value)| ((*name).to_owned(), json!(value))));
    }
    claims
}

impl DocumentFetcher for Provider {
    fn fetch<'a>(
        &'a self,
        url: &'a RemoteUrl,
        request: FetchRequest,
    ) -> BoxFuture<'a, Result<Bytes, FetchError>> {
        Box::pin(async move {
            if let FetchRequest::Post(form) = request
                && !url.as_str().starts_with(ISSUER)
            {
                let url = url.as_str().to_owned();
                lock(&self.posted).push(PostedForm { at: time::elapsed(), url, body: form.body });
                return Ok(Bytes::new());
            }
            tokio::time::sleep(ROUND_TRIP).await;
            if self.down.load(Ordering::Relaxed) {
                return Err(FetchError::Connect { reason: "the provider is down".to_owned() });
            }
            let document = self.document(url.as_str()).ok_or(FetchError::status(404))?;
            Ok(Bytes::from(document.to_string()))
        })
    }
}
