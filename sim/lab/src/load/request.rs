//! The requests of clients, as the bytes that go over the wire: token exchange
//! (RFC 8693 section 2.1) by `client_secret_basic` and by `private_key_jwt`, and introspection
//! (RFC 7662 section 2.1).

use base64::{Engine as _, engine::general_purpose::STANDARD};
use exequatur_core::{
    oauth::{
        CLIENT_ASSERTION_JWT_BEARER, GRANT_JWT_BEARER, GRANT_REFRESH_TOKEN, GRANT_TOKEN_EXCHANGE,
        TokenType,
    },
    time::{Ttl, UnixTime},
};
use exequatur_dev::kit::key::{Es256Key, KeyError};
use exequatur_exchange::authenticate::SECRET_CHARS;
use exequatur_platform::entropy::{Entropy, SystemEntropy, draw, draw_alphanumeric};
use exequatur_policy::client::SecretHash;
use exequatur_verify::jose::base64url;
use form_urlencoded::Serializer;
use serde_json::json;

use crate::services::SCOPE;

/// The lifetime of a client assertion. The last assertion is used only after all of them were
/// created, a warm-up, and the windows of its round.
const ASSERTION_LIFETIME: Ttl = Ttl::from_seconds(240);

/// A client that authenticates with `client_secret_basic` (RFC 6749 section 2.3.1).
#[derive(Clone)]
pub struct SecretClient {
    id: &'static str,
    secret: String,
    authorization: String,
    hash: SecretHash,
}

impl SecretClient {
    /// Creates a client with a random secret.
    pub fn generate(id: &'static str) -> Result<Self, KeyError> {
        Self::draw(id, &SystemEntropy::default())
    }

    /// Creates a client with a secret from `entropy`.
    pub fn draw(id: &'static str, entropy: &dyn Entropy) -> Result<Self, KeyError> {
        let secret = draw_alphanumeric(entropy, SECRET_CHARS).map_err(|_| KeyError)?;
        let salt = draw(entropy).map_err(|_| KeyError)?;
        let authorization = basic(id, &secret);
        let hash = SecretHash::compute(salt, &secret);
        Ok(Self { id, secret: secret.as_str().to_owned(), authorization, hash })
    }

    /// Returns the `client_id`.
    pub const fn id(&self) -> &'static str {
        self.id
    }

    /// Returns the secret.
    pub fn secret(&self) -> &str {
        &self.secret
    }

    /// Returns the value of the header `Authorization`.
    pub fn authorization(&self) -> &str {
        &self.authorization
    }

    /// Returns the hash of the secret, as the server stores it.
    pub const fn hash(&self) -> &SecretHash {
        &self.hash
    }

    /// Returns a request that exchanges a subject token for a token for `target`.
    pub fn exchange(&self, target: &Target<'_>, subject_token: &str) -> Vec<u8> {
        let form = exchange_body(target.resource, subject_token);
        post(target.host, "/token", Some(&self.authorization), &form)
    }

    /// Returns a request for the next token of a login (RFC 6749 section 6).
    pub fn refresh(&self, host: &str, resource: &str, refresh_token: &str) -> Vec<u8> {
        let mut form = Serializer::new(String::new());
        form.append_pair("grant_type", GRANT_REFRESH_TOKEN)
            .append_pair("resource", resource)
            .append_pair("refresh_token", refresh_token);
        post(host, "/token", Some(&self.authorization), &form.finish())
    }

    /// Returns a request for a border grant, which the region `issuer` exchanges for its own token.
    pub fn ask_for_grant(&self, host: &str, issuer: &str, subject_token: &str) -> Vec<u8> {
        post(host, "/token", Some(&self.authorization), &grant_body(issuer, subject_token))
    }

    /// Returns a request that exchanges a border grant for a token (RFC 7523 section 2.1).
    pub fn redeem(&self, host: &str, resource: &str, grant: &str) -> Vec<u8> {
        post(host, "/token", Some(&self.authorization), &redemption_body(resource, grant))
    }

    /// Returns a request that revokes a token.
    pub fn revoke(&self, host: &str, token: &str) -> Vec<u8> {
        post(host, "/revoke", Some(&self.authorization), &token_body(token))
    }

    /// Returns a request that introspects a token.
    pub fn introspect(&self, host: &str, token: &str) -> Vec<u8> {
        post(host, "/introspect", Some(&self.authorization), &token_body(token))
    }

    /// Returns a gateway's question about a request with a token.
    pub fn verify(&self, target: &Target<'_>, token: &str) -> Vec<u8> {
        self.question(target, token, &[])
    }

    /// Returns the question of a gateway that accepts global tokens too.
    pub fn check_with_exchange(&self, target: &Target<'_>, token: &str) -> Vec<u8> {
        self.question(target, token, &[("exchange", "true")])
    }

    fn question(&self, target: &Target<'_>, token: &str, further: &[(&str, &str)]) -> Vec<u8> {
        let mut query = Serializer::new(String::new());
        query.append_pair("resource", target.resource).append_pair("scope", SCOPE);
        query.extend_pairs(further);
        format!(
            "GET /verify?{} HTTP/1.1\r\nHost: {}\r\nExequatur-Authorization: {}\r\n\
             Authorization: Bearer {token}\r\n\r\n",
            query.finish(),
            target.host,
            self.authorization,
        )
        .into_bytes()
    }
}

/// A client that authenticates with `private_key_jwt` (RFC 7523 section 2.2).
pub struct KeyClient {
    id: &'static str,
    key: Es256Key,
}

impl KeyClient {
    /// Creates a client with a new key.
    pub fn generate(id: &'static str) -> Result<Self, KeyError> {
        Ok(Self { id, key: Es256Key::generate()? })
    }

    /// Returns the `client_id`.
    pub const fn id(&self) -> &'static str {
        self.id
    }

    /// Returns the key that signs the assertions. The region needs its public part.
    pub const fn key(&self) -> &Es256Key {
        &self.key
    }

    /// Returns a request that exchanges a subject token for a token for `target`, with a new
    /// assertion.
    pub fn exchange(
        &self,
        target: &Target<'_>,
        subject_token: &str,
        now: UnixTime,
    ) -> Result<Vec<u8>, KeyError> {
        let mut form = exchange_form(target.resource, subject_token);
        form.append_pair("client_assertion_type", CLIENT_ASSERTION_JWT_BEARER)
            .append_pair("client_assertion", &self.assertion(target.issuer, now)?);
        Ok(post(target.host, "/token", None, &form.finish()))
    }

    fn assertion(&self, audience: &str, now: UnixTime) -> Result<String, KeyError> {
        let id: [u8; 16] = draw(&SystemEntropy::default()).map_err(|_| KeyError)?;
        let claims = json!({
            "iss": self.id,
            "sub": self.id,
            "aud": audience,
            "iat": now,
            "exp": now.plus(ASSERTION_LIFETIME),
            "jti": base64url(&id),
        });
        self.key.sign("client-authentication+jwt", &claims)
    }
}

/// The server and the resource of a request.
#[derive(Clone, Copy, Debug)]
pub struct Target<'a> {
    /// The value of the header `Host`.
    pub host: &'a str,
    /// The region's issuer, which is an assertion's audience.
    pub issuer: &'a str,
    /// The resource that the token is for.
    pub resource: &'a str,
}

/// Returns the `Authorization` of a client whose id and secret need no encoding.
pub fn basic(id: &str, secret: &str) -> String {
    format!("Basic {}", STANDARD.encode(format!("{id}:{secret}")))
}

/// Returns a request for a client's own token (RFC 6749 section 4.4).
pub fn client_credentials(target: &Target<'_>, id: &str, secret: &str) -> Vec<u8> {
    post(target.host, "/token", Some(&basic(id, secret)), &client_credentials_body(target.resource))
}

/// Returns the form of [`client_credentials`].
pub fn client_credentials_body(resource: &str) -> String {
    let mut form = Serializer::new(String::new());
    form.append_pair("grant_type", "client_credentials").append_pair("resource", resource).finish()
}

/// Returns the form of [`SecretClient::exchange`].
pub fn exchange_body(resource: &str, subject_token: &str) -> String {
    exchange_form(resource, subject_token).finish()
}

/// Returns the form of [`SecretClient::ask_for_grant`].
pub fn grant_body(issuer: &str, subject_token: &str) -> String {
    let mut form = Serializer::new(String::new());
    form.append_pair("grant_type", GRANT_TOKEN_EXCHANGE).append_pair("audience", issuer);
    append_subject(&mut form, subject_token);
    form.finish()
}

/// Returns the form of [`SecretClient::redeem`].
pub fn redemption_body(resource: &str, grant: &str) -> String {
    let mut form = Serializer::new(String::new());
    form.append_pair("grant_type", GRANT_JWT_BEARER)
        .append_pair("resource", resource)
        .append_pair("assertion", grant)
        .finish()
}

/// Returns the form of [`SecretClient::introspect`] and [`SecretClient::revoke`].
pub fn token_body(token: &str) -> String {
    encode_form(&[("token", token)])
}

/// Returns names and values as `application/x-www-form-urlencoded`.
pub fn encode_form(pairs: &[(&str, &str)]) -> String {
    Serializer::new(String::new()).extend_pairs(pairs).finish()
}

fn exchange_form(resource: &str, subject_token: &str) -> Serializer<'static, String> {
    let mut form = Serializer::new(String::new());
    form.append_pair("grant_type", GRANT_TOKEN_EXCHANGE)
        .append_pair("resource", resource)
        .append_pair("scope", SCOPE);
    append_subject(&mut form, subject_token);
    form
}

fn append_subject(form: &mut Serializer<'static, String>, subject_token: &str) {
    form.append_pair("subject_token_type", TokenType::AccessToken.urn())
        .append_pair("subject_token", subject_token);
}

/// Returns the same request in the form for the stand-in of the region `region`.
pub fn in_place_of(region: &str, request: &[u8]) -> Vec<u8> {
    let path_at = request.iter().position(|byte| *byte == b'/').unwrap_or_default();
    let (method, rest) = request.split_at(path_at);
    [method, format!("/for/{region}").as_bytes(), rest].concat()
}

/// Returns a provider's report of a logout (OpenID Connect Back-Channel Logout 1.0 section 2.5).
pub fn log_out(host: &str, logout_token: &str) -> Vec<u8> {
    post(host, "/logout", None, &encode_form(&[("logout_token", logout_token)]))
}

/// Returns the push of a security event (RFC 8935 section 2.1).
pub fn push_event(host: &str, token: &str) -> Vec<u8> {
    format!(
        "POST /events HTTP/1.1\r\nHost: {host}\r\nContent-Type: application/secevent+jwt\r\n\
         Content-Length: {}\r\n\r\n{token}",
        token.len(),
    )
    .into_bytes()
}

/// Returns a request for a public document.
pub fn get(host: &str, path: &str) -> Vec<u8> {
    format!("GET {path} HTTP/1.1\r\nHost: {host}\r\n\r\n").into_bytes()
}

/// Returns a request with a form that is already encoded.
pub fn post(host: &str, path: &str, authorization: Option<&str>, form: &str) -> Vec<u8> {
    let authorization =
        authorization.map_or_else(String::new, |value| format!("Authorization: {value}\r\n"));
    format!(
        "POST {path} HTTP/1.1\r\nHost: {host}\r\n{authorization}\
         Content-Type: application/x-www-form-urlencoded\r\nContent-Length: {}\r\n\r\n{form}",
        form.len(),
    )
    .into_bytes()
}

#[cfg(test)]
mod tests {
    use exequatur_verify::jose::UnverifiedJws;

    use super::*;

    const TARGET: Target<'_> = Target {
        host: "localhost:1",
        issuer: "http://localhost:1",
        resource: "https://api.example/orders",
    };

    fn form(request: &[u8]) -> Vec<(String, String)> {
        let text = std::str::from_utf8(request).unwrap();
        let (head, body) = text.split_once("\r\n\r\n").unwrap();
        assert!(head.contains(&format!("\r\nContent-Length: {}", body.len())), "{head}");
        form_urlencoded::parse(body.as_bytes()).into_owned().collect()
    }

    fn value<'a>(form: &'a [(String, String)], name: &str) -> Option<&'a str> {
        form.iter().find(|(n, _)| n == name).map(|(_, value)| value.as_str())
    }

    #[test]
    fn secret_matches_the_stored_hash() {
        let client = SecretClient::generate("bench").unwrap();
        let encoded = client.authorization.strip_prefix("Basic ").unwrap();
        let decoded = String::from_utf8(STANDARD.decode(encoded).unwrap()).unwrap();
        let (id, secret) = decoded.split_once(':').unwrap();
        assert_eq!(id, "bench");
        assert!(SecretHash::compute(client.hash.salt, secret) == client.hash);
    }

    #[test]
    fn an_exchange_asks_for_one_resource_with_the_token_unchanged() {
        let request = SecretClient::generate("bench").unwrap().exchange(&TARGET, "a.b+c/d=.e");
        let form = form(&request);
        assert_eq!(value(&form, "subject_token"), Some("a.b+c/d=.e"));
        assert_eq!(value(&form, "resource"), Some(TARGET.resource));
        assert_eq!(value(&form, "client_assertion"), None);
    }

    #[test]
    fn no_assertion_is_sent_twice() {
        let client = KeyClient::generate("bench").unwrap();
        let jti = || {
            let request = client.exchange(&TARGET, "t", UnixTime::from_seconds(1)).unwrap();
            let form = form(&request);
            let jws = UnverifiedJws::parse(value(&form, "client_assertion").unwrap()).unwrap();
            assert_eq!(jws.payload()["aud"], TARGET.issuer);
            jws.payload()["jti"].clone()
        };
        assert_ne!(jti(), jti());
    }
}
