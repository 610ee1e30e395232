//! The users of the global provider. Their access tokens have the form of Keycloak's.

use std::{
    ops::Deref,
    sync::atomic::{AtomicU64, Ordering},
};

use exequatur_core::time::{Ttl, UnixTime};
use exequatur_dev::kit::{AUDIENCE, GlobalIssuer, KitError, key::KeyError};
use exequatur_platform::clock::{Clock as _, SystemClock};
use serde_json::{Value, json};

use crate::services::{AUTHORIZED_PARTY, SCOPE};

/// The lifetime of tokens. It is far longer than a run, so that no token expires.
const LIFETIME: Ttl = Ttl::from_seconds(3_600);

/// A running global issuer, and the number of its users.
pub struct Provider {
    issuer: GlobalIssuer,
    users: AtomicU64,
    clock: SystemClock,
}

/// Returns the beginning of the `sub` of all users of a region. No other value begins with it.
pub fn subject_prefix(region: &str) -> String {
    let mark = region.bytes().take(2).fold(0, |mark, byte| mark << 8 | u16::from(byte));
    format!("6f3a1c52-{mark:04x}-4000")
}

impl Provider {
    pub fn start() -> Result<Self, KitError> {
        let users = AtomicU64::new(0);
        let clock = SystemClock::start();
        Ok(Self { issuer: GlobalIssuer::start()?, users, clock })
    }

    pub fn now(&self) -> UnixTime {
        self.clock.now()
    }

    /// Issues an access token for a new user of a home region.
    pub fn mint(&self, region: &str) -> Result<String, KeyError> {
        self.mint_for(self.users.fetch_add(1, Ordering::Relaxed), region, self.now())
    }

    /// Issues an access token for a user by number and home region.
    pub fn mint_for(&self, number: u64, region: &str, now: UnixTime) -> Result<String, KeyError> {
        self.issuer.sign(&self.claims(number, region, now))
    }

    fn claims(&self, number: u64, region: &str, now: UnixTime) -> Value {
        let person = format!("{}-8000-{number:012x}", subject_prefix(region));
        json!({
            "exp": now.plus(LIFETIME),
            "iat": now,
            "auth_time": now,
            "jti": format!("onrtac:{person}"),
            "iss": self.issuer.issuer(),
            "aud": [AUDIENCE, "account"],
            "sub": person,
            "typ": "Bearer",
            "azp": AUTHORIZED_PARTY,
            "sid": format!("b1d7e0a4-0000-4000-8000-{number:012x}"),
            "acr": "1",
            "realm_access": { "roles": ["reader", "offline_access"] },
            "resource_access": { "account": { "roles": ["view-profile"] } },
            "scope": format!("openid email profile {SCOPE}"),
            "email_verified": true,
            "name": "Person of a benchmark",
            "preferred_username": format!("person-{number}"),
            "email": format!("person-{number}@example.com"),
            "birthdate": "1988-04-17",
            "region": region,
        })
    }
}

impl Deref for Provider {
    type Target = GlobalIssuer;

    fn deref(&self) -> &GlobalIssuer {
        &self.issuer
    }
}

#[cfg(test)]
mod tests {
    use exequatur_verify::jose::UnverifiedJws;

    use super::*;

    #[test]
    fn each_token_is_for_a_new_user() {
        let provider = Provider::start().unwrap();
        let subject = || {
            let jws = UnverifiedJws::parse(&provider.mint("eu-central").unwrap()).unwrap();
            jws.payload()["sub"].clone()
        };
        assert_ne!(subject(), subject());
    }
}
