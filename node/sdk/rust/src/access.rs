//! The contents of a valid token.

use std::{fmt, sync::Arc};

use exequatur_core::time::UnixTime;
use exequatur_verify::jose::numeric_date;
use serde_json::{Map, Value};

/// A valid token.
#[derive(Clone)]
pub struct Access {
    said: Arc<AccessClaims>,
    since: Option<u64>,
}

struct AccessClaims {
    payload: Map<String, Value>,
    subject: String,
    client: String,
    expires: UnixTime,
}

impl Access {
    /// Reads a verified token. Returns `None` if a claim is missing or malformed.
    pub(crate) fn read(payload: Map<String, Value>) -> Option<Self> {
        let text = |name: &str| payload.get(name)?.as_str().map(str::to_owned);
        let subject = text("sub")?;
        let client = text("client_id")?;
        let expires = payload.get("exp").and_then(numeric_date)?;
        let said = Arc::new(AccessClaims { payload, subject, client, expires });
        Some(Self { said, since: None })
    }

    pub(crate) fn with_since(self, since: u64) -> Self {
        Self { since: Some(since), ..self }
    }

    /// Returns who the token is about: a person's pseudonym, or a client.
    #[must_use]
    pub fn subject(&self) -> &str {
        &self.said.subject
    }

    /// Returns the client that uses the token.
    #[must_use]
    pub fn client(&self) -> &str {
        &self.said.client
    }

    /// Returns the scopes.
    pub fn scopes(&self) -> impl Iterator<Item = &str> {
        let scope = self.claim("scope").and_then(Value::as_str).unwrap_or_default();
        scope.split(' ').filter(|scope| !scope.is_empty())
    }

    /// Returns the roles.
    pub fn roles(&self) -> impl Iterator<Item = &str> {
        let roles = self.claim("roles").and_then(Value::as_array);
        roles.into_iter().flatten().filter_map(Value::as_str)
    }

    /// Returns a claim.
    #[must_use]
    pub fn claim(&self, name: &str) -> Option<&Value> {
        self.said.payload.get(name)
    }

    /// Returns the expiry time, in seconds since 1970.
    #[must_use]
    pub fn expires(&self) -> u64 {
        self.said.expires.seconds()
    }

    /// Returns the time since which revocations are not known, in seconds since 1970. `None` if
    /// they are. Only [`Config::accept_unknown`](crate::Config::accept_unknown) accepts such
    /// tokens.
    #[must_use]
    pub const fn since(&self) -> Option<u64> {
        self.since
    }
}

impl fmt::Debug for Access {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Access(redacted)")
    }
}
