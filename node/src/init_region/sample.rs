//! Reads from a token of the provider what its metadata does not contain: the audience, the client
//! that the token was issued for, and how access tokens are marked. The token is not verified, so
//! its values are only written as texts.

use std::path::Path;

use serde_json::{Map, Value};

use super::super::{CliError, Exit, token::read_token};

/// The claims that name the client: RFC 9068, OpenID Connect, Okta, and version 1 tokens of Entra.
const CLIENT_CLAIMS: [&str; 4] = ["client_id", "azp", "cid", "appid"];
/// The claims of access tokens that ID tokens do not have (RFC 9068 section 2.2).
const ACCESS_CLAIMS: [&str; 2] = ["client_id", "scope"];

/// Values of a token that the two files need.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Sample {
    /// The `iss` of the token.
    pub(super) issuer: String,
    /// The first `aud` of the token. Tokens of Cognito have only a client.
    pub(super) audience: Option<String>,
    /// The client's id at the provider.
    pub(super) client: Option<String>,
    /// The preset that only the token reveals.
    pub(super) preset: Option<&'static str>,
    /// The `typ` header in lower case, if there is one.
    pub(super) typ: Option<String>,
    /// A claim that the token has and an ID token would not have.
    pub(super) access_claim: Option<&'static str>,
}

impl Sample {
    /// Reads a token from a file, or from standard input if the path is `-`.
    ///
    /// # Errors
    /// The file does not contain a JWT with `iss`, or the token has another issuer than `issuer`.
    pub(super) fn read(path: &Path, issuer: Option<&str>) -> Result<Self, CliError> {
        let token = read_token(path)?;
        let sample = Self::from_claims(token.short_typ(), token.payload()).ok_or_else(|| {
            let text = format_args!("the token in `{}` has no `iss`", path.display());
            CliError::new(Exit::Local, text)
        })?;
        match issuer {
            Some(issuer) if issuer != sample.issuer => {
                let text = format_args!(
                    "the token is from `{}`, but --from is `{issuer}`: leave out --from",
                    sample.issuer.escape_debug()
                );
                Err(CliError::new(Exit::Local, text))
            }
            Some(_) | None => Ok(sample),
        }
    }

    fn from_claims(typ: Option<String>, claims: &Map<String, Value>) -> Option<Self> {
        let text = |name: &str| claims.get(name).and_then(Value::as_str).map(str::to_owned);
        let client = CLIENT_CLAIMS.into_iter().find_map(text);
        let listed = claims.get("aud").and_then(Value::as_array);
        let first = listed.and_then(|all| all.first()).and_then(Value::as_str).map(str::to_owned);
        Some(Self {
            issuer: text("iss")?,
            audience: text("aud").or(first).or_else(|| client.clone()),
            client,
            // Access tokens of Keycloak have this claim, whatever the URL of the issuer is.
            preset: (text("typ").as_deref() == Some("Bearer")).then_some("keycloak"),
            typ,
            access_claim: ACCESS_CLAIMS.into_iter().find(|name| claims.contains_key(*name)),
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn audience_and_client_are_where_each_provider_writes_them() {
        let keycloak = json!({"iss": "i", "typ": "Bearer", "aud": ["a", "account"], "azp": "c"});
        let rfc9068 = json!({"iss": "i", "aud": "a", "client_id": "c", "azp": "x"});
        for (claims, audience, client, preset) in [
            (keycloak, Some("a"), Some("c"), Some("keycloak")),
            (rfc9068, Some("a"), Some("c"), None),
            (json!({"iss": "i", "aud": "a", "cid": "c"}), Some("a"), Some("c"), None),
            (json!({"iss": "i", "aud": "a", "appid": "c"}), Some("a"), Some("c"), None),
            (json!({"iss": "i", "client_id": "c"}), Some("c"), Some("c"), None),
            (json!({"iss": "i", "aud": [], "azp": 7}), None, None, None),
        ] {
            let expected = Sample {
                issuer: "i".to_owned(),
                audience: audience.map(str::to_owned),
                client: client.map(str::to_owned),
                preset,
                typ: None,
                access_claim: claims.get("client_id").map(|_| "client_id"),
            };
            assert_eq!(
                Sample::from_claims(None, claims.as_object().unwrap()),
                Some(expected),
                "{claims}"
            );
        }
        assert_eq!(Sample::from_claims(None, &Map::new()), None);
    }
}
