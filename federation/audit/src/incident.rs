//! Summarises what was issued under one key, to assess the damage if the key is stolen. It contains
//! counts and times, and no personal data.

use std::collections::BTreeMap;

use exequatur_core::time::UnixTime;
use exequatur_verify::jose::KeyId;
use serde::Serialize;
use serde_json::Value;

/// Tokens that were recorded for a key. Tokens that no client received are included.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Incident {
    kid: KeyId,
    tokens: u64,
    /// The times of the first and the last record, and the latest expiry time of a token.
    #[serde(skip_serializing_if = "Option::is_none")]
    first: Option<UnixTime>,
    #[serde(skip_serializing_if = "Option::is_none")]
    last: Option<UnixTime>,
    #[serde(skip_serializing_if = "Option::is_none")]
    valid_until: Option<UnixTime>,
    /// The number of tokens by client, and by audience: a service, or the issuer of another region.
    clients: BTreeMap<String, u64>,
    resources: BTreeMap<String, u64>,
}

impl Incident {
    /// Creates a summary without tokens.
    #[must_use]
    pub const fn new(kid: KeyId) -> Self {
        Self {
            kid,
            tokens: 0,
            first: None,
            last: None,
            valid_until: None,
            clients: BTreeMap::new(),
            resources: BTreeMap::new(),
        }
    }

    /// Counts a record of the audit log if it is a `token_authorized` event for this key.
    pub fn note(&mut self, record: &Value) {
        let text = |name: &str| record.get(name).and_then(Value::as_str);
        if text("event") != Some("token_authorized") || text("kid") != Some(self.kid.as_str()) {
            return;
        }
        let time = |name: &str| record.get(name)?.as_u64().map(UnixTime::from_seconds);
        self.tokens = self.tokens.saturating_add(1);
        self.first = self.first.or_else(|| time("at"));
        self.last = time("at").or(self.last);
        self.valid_until = self.valid_until.max(time("expires"));
        for (table, name) in [(&mut self.clients, "client"), (&mut self.resources, "resource")] {
            let count = table.entry(text(name).unwrap_or_default().to_owned()).or_default();
            *count = count.saturating_add(1);
        }
    }

    /// Returns the number of tokens.
    #[must_use]
    pub const fn tokens(&self) -> u64 {
        self.tokens
    }

    /// Returns the number of tokens for each client.
    #[must_use]
    pub const fn clients(&self) -> &BTreeMap<String, u64> {
        &self.clients
    }

    /// Returns the latest expiry time of the tokens, or `None` if there are none.
    #[must_use]
    pub const fn valid_until(&self) -> Option<UnixTime> {
        self.valid_until
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn counts_what_a_key_signed_without_naming_subjects() {
        let token = |kid: &str, client: &str, at: u64| {
            json!({
                "at": at, "event": "token_authorized", "kid": kid, "client": client,
                "resource": "https://api.eu.example/orders", "token_id": "t", "expires": at + 300,
            })
        };
        let mut incident = Incident::new(KeyId::new("stolen"));
        for record in [
            token("stolen", "gateway", 100),
            token("other", "gateway", 101),
            json!({"at": 102, "event": "signing_failed", "kid": "stolen", "token_id": "t"}),
            token("stolen", "batch", 103),
            token("stolen", "gateway", 104),
        ] {
            incident.note(&record);
        }
        let expected = json!({
            "kid": "stolen", "tokens": 3, "first": 100, "last": 104, "valid_until": 404,
            "clients": {"batch": 1, "gateway": 2},
            "resources": {"https://api.eu.example/orders": 3},
        });
        assert_eq!(serde_json::to_value(&incident).unwrap(), expected);
    }
}
