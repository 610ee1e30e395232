//! Claims of the tokens of a global provider.

use serde_json::{Value, json};

/// A moment at which the tokens are valid.
pub const NOW: &str = "1782000100";

/// Claims of a person's access token, as Keycloak writes them.
pub fn global() -> Value {
    json!({
        "iss": "https://login.example.com/realms/global",
        "aud": ["https://exequatur.example"],
        "sub": "f3a1c0de",
        "typ": "Bearer",
        "azp": "gateway",
        "scope": "openid orders:read",
        "email": "ada@example.com",
        "email_verified": true,
        "name": "Ada Example",
        "realm_access": {"roles": ["reader", "offline_access"]},
        "region": "eu",
        "iat": 1_782_000_000,
        "exp": 1_782_003_600,
    })
}

/// A global token with one claim changed.
pub fn global_with(name: &str, value: Value) -> Value {
    let mut claims = global();
    claims[name] = value;
    claims
}
