//! The parties of the tests with their private keys: providers, clients and an attacker.

use std::cell::Cell;

use exequatur_core::oauth::{GRANT_TOKEN_EXCHANGE, TokenType};
use exequatur_exchange::request::ExchangeRequest;
use serde_json::{Value, json};

use super::{
    MARKER, Request, clients,
    jwt::{self, Jwt},
    keys::Key,
    region::{AUDIENCE, ISSUER, SECRET},
};

/// Private keys, named after their algorithms.
pub(crate) struct Keys {
    /// Keys of the global issuer, published as `es`, `rs` and `ps` (one key), and `ed`.
    pub(crate) es: Key,
    pub(crate) rsa: Key,
    pub(crate) ed: Key,
    /// Keys of the partner, published as `partner-es` and `partner-rs`. The region does not accept
    /// the algorithm of the latter. The platforms of workloads have the same keys.
    pub(crate) partner_es: Key,
    pub(crate) partner_rsa: Key,
    /// The key of both tenants.
    pub(crate) entra_es: Key,
    /// Keys of the clients `signer` and `lenient`.
    pub(crate) signer_es: Key,
    pub(crate) lenient_es: Key,
    /// A key that is in no JWK set.
    pub(crate) unknown_es: Key,
}

/// The keys of all parties, and functions that create their valid tokens.
pub(crate) struct Parties {
    pub(crate) keys: Keys,
    /// The address of the providers.
    providers: String,
    /// An address that tokens name. The node must never fetch it.
    pub(crate) elsewhere: String,
    /// The time in seconds since 1970.
    now: Box<dyn Fn() -> u64 + Send>,
    minted: Cell<u64>,
}

impl Keys {
    fn generate() -> Self {
        Self {
            es: Key::ec(),
            rsa: Key::rsa(),
            ed: Key::ed(),
            partner_es: Key::ec(),
            partner_rsa: Key::other_rsa(),
            entra_es: Key::ec(),
            signer_es: Key::ec(),
            lenient_es: Key::ec(),
            unknown_es: Key::ec(),
        }
    }

    /// Returns the keys that the global issuer publishes.
    pub(crate) fn global(&self) -> Vec<Value> {
        vec![
            self.es.published("es", "ES256"),
            self.rsa.published("rs", "RS256"),
            self.rsa.published("ps", "PS256"),
            self.ed.published("ed", "EdDSA"),
        ]
    }

    /// Returns the keys that every issuer publishes, by the path of its address.
    pub(crate) fn of_issuers(&self) -> [(&'static str, Vec<Value>); 8] {
        let partner = vec![
            self.partner_es.published("partner-es", "ES256"),
            self.partner_rsa.published("partner-rs", "RS256"),
        ];
        let tenants = vec![self.entra_es.published("entra-es", "ES256")];
        [
            ("/global", self.global()),
            ("/partner", partner),
            ("/tenant-a/v2.0", tenants.clone()),
            ("/tenant-b/v2.0", tenants),
            ("/github-actions", vec![self.partner_rsa.published("k1", "RS256")]),
            ("/gitlab-ci", vec![self.partner_rsa.published("k1", "RS256")]),
            ("/kubernetes", vec![self.partner_rsa.published("k1", "RS256")]),
            ("/spiffe", vec![self.partner_es.published("k1", "ES256")]),
        ]
    }

    /// Returns the files with client keys that the region's file names.
    pub(crate) fn of_clients(&self) -> [(&'static str, String); 2] {
        let signer = [
            self.signer_es.published("signer-es", "ES256"),
            self.partner_rsa.published("signer-rs", "RS256"),
        ];
        let lenient = [self.lenient_es.published("lenient-es", "ES256")];
        [
            ("signer.jwks", json!({ "keys": signer }).to_string()),
            ("lenient.jwks", json!({ "keys": lenient }).to_string()),
        ]
    }
}

impl Parties {
    pub(crate) fn new(
        providers: String,
        elsewhere: String,
        now: impl Fn() -> u64 + Send + 'static,
    ) -> Self {
        let (keys, now, minted) = (Keys::generate(), Box::new(now), Cell::new(0));
        Self { keys, providers, elsewhere, now, minted }
    }

    pub(crate) fn now(&self) -> u64 {
        (self.now)()
    }

    /// Returns the address of a provider, given its path.
    pub(crate) fn provider(&self, path: &str) -> String {
        format!("{}{path}", self.providers)
    }

    /// Returns an unused id.
    pub(crate) fn jti(&self) -> String {
        self.minted.set(self.minted.get() + 1);
        format!("jti-{MARKER}-{}", self.minted.get())
    }

    /// Returns a valid access token of a person whose home is this region, unsigned.
    pub(crate) fn person(&self) -> Jwt {
        let now = self.now();
        Jwt {
            header: json!({"alg": "ES256", "typ": "JWT", "kid": "es"}),
            payload: json!({
                "iss": self.provider("/global"), "aud": AUDIENCE, "azp": "gateway-upstream",
                "sub": format!("person-{MARKER}"), "sid": format!("session-{MARKER}"),
                "jti": self.jti(), "iat": now, "exp": now + 300, "typ": "Bearer",
                "scope": "orders:read orders:write", "region": "eu", "acr": "gold",
                "auth_time": now - 10, "email": format!("{MARKER}@example.com"),
                "realm_access": {"roles": ["reader", MARKER]},
            }),
        }
    }

    /// Returns a token of a service, which every region accepts.
    pub(crate) fn service(&self) -> Jwt {
        let client = format!("service-{MARKER}");
        let marks = json!({"client_id": client, "clientHost": MARKER, "sid": null, "auth_time": null, "email": null});
        self.person().with(&marks)
    }

    /// Returns a valid ID token of the same person.
    pub(crate) fn id_token(&self) -> Jwt {
        self.person().claim("typ", "ID").claim("nonce", MARKER)
    }

    /// Returns a valid RFC 9068 access token of the partner.
    pub(crate) fn partner(&self) -> Jwt {
        self.person().headed(&json!({"typ": "at+jwt", "kid": "partner-es"})).with(&json!({
            "iss": self.provider("/partner"), "client_id": "gateway-upstream", "typ": null, "azp": null,
        }))
    }

    /// Returns a valid access token of a tenant.
    pub(crate) fn tenant(&self, tenant: &str) -> Jwt {
        let issuer = self.provider(&format!("/{tenant}/v2.0"));
        self.person().header("kid", "entra-es").with(&json!({
            "iss": issuer, "tid": tenant, "oid": format!("oid-{MARKER}"), "scp": "orders:read",
        }))
    }

    /// Returns a signed token of a person.
    pub(crate) fn subject_token(&self) -> String {
        self.person().sign(&self.keys.es)
    }

    /// Returns an unsigned assertion of the client `signer`.
    pub(crate) fn assertion(&self) -> Jwt {
        jwt::assertion("signer", ISSUER, self.now(), &self.jti())
    }

    /// Returns a request of the client `gateway` to exchange a token for the resource `orders`.
    pub(crate) fn exchange(&self, subject_token: &str) -> Request {
        let access_token = TokenType::AccessToken.urn().to_owned();
        let parameters = ExchangeRequest {
            grant_type: GRANT_TOKEN_EXCHANGE.to_owned(),
            subject_token_type: access_token,
            audience: vec!["orders".to_owned()],
            ..ExchangeRequest::default()
        };
        Request {
            credentials: clients::secret("gateway", SECRET, false),
            parameters,
            subject_token: subject_token.to_owned(),
            actor_token: None,
        }
    }

    /// Returns a request to exchange a token that the global issuer has signed, whatever its
    /// content.
    pub(crate) fn ask(&self, token: &Jwt) -> Request {
        self.exchange(&token.sign_as("ES256", &self.keys.es))
    }
}
