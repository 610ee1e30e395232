//! The users of the global provider. Their access tokens have the form of Keycloak's.
//!
//! A load has numbered users, whose tokens have a realistic size. A test names its users, and chooses
//! the time of their login.

use std::{
    ops::Deref,
    sync::atomic::{AtomicU64, Ordering},
};

use exequatur_core::time::{Ttl, UnixTime};
use exequatur_dev::kit::{AUDIENCE, GlobalIssuer, KitError, key::KeyError};
use exequatur_platform::clock::{Clock as _, SystemClock};
use serde_json::{Value, json};

use crate::{
    harness::{files, process::require},
    services::{AUTHORIZED_PARTY, SCOPE},
};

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
    /// Starts a provider with a new key on a loopback port. It ends when the value is dropped.
    pub fn start() -> Result<Self, KitError> {
        let users = AtomicU64::new(0);
        let clock = SystemClock::start();
        Ok(Self { issuer: GlobalIssuer::start()?, users, clock })
    }

    /// Returns the time of the clock that dates new tokens.
    pub fn now(&self) -> UnixTime {
        self.clock.now()
    }

    /// Issues an access token for a new user of a home region.
    pub fn mint(&self, region: &str) -> Result<String, KeyError> {
        self.mint_for(self.users.fetch_add(1, Ordering::Relaxed), region, self.now())
    }

    /// Issues an access token for a user by number and home region.
    pub fn mint_for(&self, number: u64, region: &str, now: UnixTime) -> Result<String, KeyError> {
        self.issuer.sign(&self.numbered_claims(number, region, now))
    }

    /// Issues an access token with the [claims](Self::claims) of a named user.
    ///
    /// # Panics
    /// The cryptographic library fails.
    pub fn token(&self, person: &str, region: &str, seconds: u64) -> String {
        require(self.sign(&self.claims(person, region, seconds)).map_err(KitError::from))
    }

    /// Returns the claims of a named user who is at home in a region and logged in `seconds` ago.
    pub fn claims(&self, person: &str, region: &str, seconds: u64) -> Value {
        let now = self.now();
        json!({
            "exp": now.plus(LIFETIME), "iat": now, "auth_time": now.seconds() - seconds,
            "jti": format!("onrtac:{person}"), "iss": self.issuer(),
            "aud": [files::AUDIENCE, "account"], "sub": person, "typ": "Bearer",
            "azp": "gateway", "sid": format!("session-of-{person}"), "acr": "1",
            "realm_access": {"roles": ["reader"]}, "scope": "openid email orders:read",
            "email": format!("{person}@example.com"), "email_verified": true, "region": region,
        })
    }

    fn numbered_claims(&self, number: u64, region: &str, now: UnixTime) -> Value {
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
