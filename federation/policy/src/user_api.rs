//! The API at which a provider says whether an account is still enabled.

use exequatur_core::time::Ttl;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::Value;

use crate::url::{RemoteUrl, UrlError};

/// The placeholder for a user's id in a URL.
pub(crate) const USER_ID: &str = "{id}";

/// The user API of one issuer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UserApi {
    /// The format of its answers.
    pub format: UserFormat,
    /// The URL of an account, with `{id}` in its path.
    pub url: String,
    /// How the region authenticates.
    pub credential: ApiCredential,
    /// The id of an account that is known to exist, or `None` for the client's own service account.
    pub control_user: Option<String>,
    /// The time for which an answer counts.
    pub cache_for: Ttl,
    /// The time for which refreshes continue without an answer.
    pub outage_max: Ttl,
}

/// The product or standard whose documents a user API serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[schemars(description = "")]
#[expect(missing_docs, reason = "the names are those of products and of a standard")]
pub enum UserFormat {
    Auth0,
    Entra,
    Keycloak,
    Okta,
    Scim,
}

/// The region's credential for a user API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ApiCredential {
    /// A client that gets access tokens (RFC 6749 section 4.4).
    Client {
        /// The URL at which it gets them.
        token_endpoint: String,
        /// Its id at the provider.
        id: String,
        /// The path of the file with its secret.
        secret_file: String,
        /// True if id and secret are sent in the body.
        post: bool,
        /// The parameters of the request besides the grant type.
        parameters: Vec<(&'static str, String)>,
    },
    /// A token that the operator has got.
    Token {
        /// The scheme of the `Authorization` header.
        scheme: &'static str,
        /// The path of the file with the token.
        file: String,
    },
}

/// The reason why a document says nothing about an account. No text contains anything of the document.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum UnreadableAccount {
    #[error("the answer is not a JSON object whose `{0}` is the id that was asked for")]
    OtherAccount(&'static str),
    #[error("`{0}` of the answer is missing, or has an unknown value")]
    State(&'static str),
}

/// The members that any format needs. The others are skipped unread: users write their own profiles, and
/// must not make their state unreadable.
#[derive(Default, Deserialize)]
struct AccountDocument {
    id: Option<Value>,
    user_id: Option<Value>,
    #[serde(rename = "accountEnabled")]
    account_enabled: Option<Value>,
    active: Option<Value>,
    blocked: Option<Value>,
    enabled: Option<Value>,
    status: Option<Value>,
}

impl UserApi {
    /// Returns the URL of an account. The URL is personal data, and so is the error.
    ///
    /// # Errors
    /// The URL would be too long, or the id is a dot segment, which would name another resource.
    pub fn account_url(&self, id: &str) -> Result<RemoteUrl, UrlError> {
        if matches!(id, "." | "..") {
            return Err(UrlError::Malformed { url: id.to_owned() });
        }
        // A user may have chosen the id, so it must stay one segment (RFC 3986 section 2.3).
        let encode = |byte: u8| match byte {
            _ if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) => {
                char::from(byte).to_string()
            }
            _ => format!("%{byte:02X}"),
        };
        RemoteUrl::configured(
            &self.url.replace(USER_ID, &id.bytes().map(encode).collect::<String>()),
        )
    }

    /// Returns the file with the credential, and the URL that receives it.
    #[must_use]
    pub fn credential_use(&self) -> (&str, &str) {
        match &self.credential {
            ApiCredential::Client { secret_file, token_endpoint, .. } => {
                (secret_file, token_endpoint)
            }
            ApiCredential::Token { file, .. } => (file, &self.url),
        }
    }
}

impl UserFormat {
    /// Reads from a JSON document whether the account with this id is enabled. For SCIM, that is `active`
    /// (RFC 7643 section 4.1.1).
    ///
    /// # Errors
    /// The document is about another account, or does not say it.
    pub fn is_enabled(self, id: &str, document: &[u8]) -> Result<bool, UnreadableAccount> {
        let account: AccountDocument = serde_json::from_slice(document).unwrap_or_default();
        let (id_member, found) =
            if self == Self::Auth0 { ("user_id", account.user_id) } else { ("id", account.id) };
        // A wrong URL may give the same document for every user.
        if found.is_none_or(|found| found != id) {
            return Err(UnreadableAccount::OtherAccount(id_member));
        }
        let (state_member, state) = match self {
            Self::Auth0 => ("blocked", account.blocked.as_ref()),
            Self::Entra => ("accountEnabled", account.account_enabled.as_ref()),
            Self::Keycloak => ("enabled", account.enabled.as_ref()),
            Self::Okta => ("status", account.status.as_ref()),
            Self::Scim => ("active", account.active.as_ref()),
        };
        let is_enabled = match self {
            // An account that was never blocked lacks the member.
            Self::Auth0 => state.map_or(Some(false), Value::as_bool).map(|is_blocked| !is_blocked),
            Self::Entra | Self::Keycloak | Self::Scim => state.and_then(Value::as_bool),
            Self::Okta => match state.and_then(Value::as_str) {
                Some("SUSPENDED" | "DEPROVISIONED") => Some(false),
                // A stranger can lock an account with wrong passwords, and must not end its logins.
                Some(
                    "ACTIVE" | "LOCKED_OUT" | "PASSWORD_EXPIRED" | "PROVISIONED" | "RECOVERY"
                    | "STAGED",
                ) => Some(true),
                // An unknown status neither ends the user's logins nor confirms them.
                Some(_) | None => None,
            },
        };
        is_enabled.ok_or(UnreadableAccount::State(state_member))
    }

    /// Returns the least right with which a credential can read an account.
    #[must_use]
    pub const fn least_right(self) -> &'static str {
        match self {
            Self::Auth0 => "the scope `read:users` of the Management API",
            Self::Entra => "the application permission `User.Read.All` of Microsoft Graph",
            Self::Keycloak => "the service account role `view-users` of `realm-management`",
            Self::Okta => "an administrator role with the permission `okta.users.read`",
            Self::Scim => "the right to read `id` and `active` of all users",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::UserFormat::*;

    #[test]
    fn only_a_known_state_of_the_same_account_is_an_answer() {
        for (format, members, expected) in [
            (Auth0, r#""user_id": "7""#, Some(true)),
            (Auth0, r#""user_id": "7", "blocked": true"#, Some(false)),
            (Auth0, r#""user_id": "7", "blocked": "yes""#, None),
            (Auth0, "", None),
            (Entra, r#""id": "7", "accountEnabled": false"#, Some(false)),
            (Entra, r#""id": "7", "accountEnabled": null"#, None),
            (Keycloak, r#""id": "7", "enabled": true"#, Some(true)),
            (Keycloak, r#""id": "7", "enabled": false, "name": "\ud800""#, Some(false)),
            (Keycloak, r#""id": "8", "enabled": false"#, None),
            (Okta, r#""id": "7", "status": "LOCKED_OUT""#, Some(true)),
            (Okta, r#""id": "7", "status": "SUSPENDED""#, Some(false)),
            (Okta, r#""id": "7", "status": "DEPROVISIONED""#, Some(false)),
            (Okta, r#""id": "7", "status": "NEW""#, None),
            (Scim, r#""id": "7", "active": false"#, Some(false)),
            (Scim, r#""id": "7""#, None),
        ] {
            let found = format.is_enabled("7", format!("{{{members}}}").as_bytes());
            assert_eq!(found.ok(), expected, "{format:?} {members}");
        }
    }
}
