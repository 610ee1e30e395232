//! A global identity provider in the manner of Keycloak.

use exequatur_dev::kit::GlobalIssuer;
use exequatur_platform::clock::{Clock as _, SystemClock};
use serde_json::{Value, json};

use crate::harness::{files::AUDIENCE, process::require};

pub struct FakeProvider(GlobalIssuer);

impl FakeProvider {
    pub fn start() -> Self {
        Self(require(GlobalIssuer::start()))
    }

    pub fn issuer(&self) -> &str {
        self.0.issuer()
    }

    pub fn stop(&self) {
        self.0.stop();
    }

    /// A token of a person who is at home in a region and logged in `seconds` ago.
    pub fn token(&self, person: &str, region: &str, seconds: u64) -> String {
        self.sign(&self.claims(person, region, seconds))
    }

    /// The claims of such a token.
    pub fn claims(&self, person: &str, region: &str, seconds: u64) -> Value {
        let now = SystemClock::start().now().seconds();
        json!({
            "exp": now + 3_600, "iat": now, "auth_time": now - seconds,
            "jti": format!("onrtac:{person}"), "iss": self.issuer(),
            "aud": [AUDIENCE, "account"], "sub": person, "typ": "Bearer",
            "azp": "gateway", "sid": format!("session-of-{person}"), "acr": "1",
            "realm_access": {"roles": ["reader"]}, "scope": "openid email orders:read",
            "email": format!("{person}@example.com"), "email_verified": true, "region": region,
        })
    }

    /// A token with these claims.
    pub fn sign(&self, payload: &Value) -> String {
        self.0.sign(payload).unwrap()
    }

    /// A token of this type.
    pub fn sign_as(&self, typ: &str, payload: &Value) -> String {
        self.0.sign_as(typ, payload).unwrap()
    }
}
