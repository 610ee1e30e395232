//! Reads from a token of the provider what its metadata does not contain: the audience, the client
//! that the token was issued for, and how access tokens are marked. The token is not verified yet, so
//! its values are only written as quoted texts.

use std::path::Path;

use exequatur_policy::{claims::elements, config::preset_for_token};
use exequatur_verify::jose::{UnverifiedJws, numeric_date};
use serde_json::Value;

use crate::{CliError, Exit, token::read_token};

/// The claims that name the client: RFC 9068, OpenID Connect, Okta, and Microsoft.
const CLIENT_CLAIMS: [&str; 4] = ["client_id", "azp", "cid", "appid"];
/// The claims of access tokens (RFC 9068 section 2.2). Some ID tokens have the last one too.
const ACCESS_CLAIMS: [&str; 3] = ["scope", "scp", "client_id"];
/// The claims that only a login gives.
const LOGIN_CLAIMS: [&str; 3] = ["auth_time", "amr", "sid"];
/// The claims of ID tokens that access tokens do not have (OpenID Connect Core section 3.3.2.11).
const ID_CLAIMS: [&str; 2] = ["at_hash", "c_hash"];

/// Audiences of Keycloak's account service and of Microsoft Graph.
const OF_PROVIDERS: [&str; 3] =
    ["account", "00000003-0000-0000-c000-000000000000", "https://graph.microsoft.com"];

/// A token of the provider.
pub(super) struct Sample {
    pub(super) token: UnverifiedJws,
    /// The `iss` of the token.
    pub(super) issuer: String,
    /// The preset that its claims suggest.
    pub(super) preset: Option<&'static str>,
}

impl Sample {
    /// Reads a token from a file, or from standard input if the path is `-`.
    ///
    /// # Errors
    /// The file does not contain a JWT with `iss`.
    pub(super) fn read(path: &Path) -> Result<Self, CliError> {
        let token = read_token(path)?;
        let issuer = token.issuer().map(str::to_owned).ok_or_else(|| {
            let text = format_args!("the token in `{}` has no `iss`", path.display());
            CliError::new(Exit::Local, text)
        })?;
        Ok(Self { issuer, preset: preset_for_token(token.payload()), token })
    }

    pub(super) fn text(&self, name: &str) -> Option<&str> {
        self.token.payload().get(name)?.as_str()
    }

    /// Returns the claim that names the client, and the client's id at the provider.
    pub(super) fn client(&self) -> Option<(&'static str, &str)> {
        CLIENT_CLAIMS.into_iter().find_map(|name| Some((name, self.text(name)?)))
    }

    /// Returns the first `aud` that is no service of the provider itself. Tokens for other services
    /// have those too. One that every user's token has is preferred.
    pub(super) fn audience(&self) -> Option<&str> {
        let of_all_users = self.audiences().find(|name| !self.may_come_from_role(name));
        of_all_users.or_else(|| self.audiences().next())
    }

    /// Returns [`Self::audience`] if the tokens of other users may lack it.
    pub(super) fn personal_audience(&self) -> Option<&str> {
        self.audience().filter(|name| self.may_come_from_role(name))
    }

    /// Keycloak adds to `aud` each client in which the user has a role, except the one that has asked for the
    /// token. `resource_access` lists these clients.
    fn may_come_from_role(&self, audience: &str) -> bool {
        let roles = self.token.payload().get("resource_access");
        roles.is_some_and(|roles| roles.get(audience).is_some())
            && self.text("azp") != Some(audience)
    }

    pub(super) fn has_several_audiences(&self) -> bool {
        self.audiences().count() > 1
    }

    fn audiences(&self) -> impl Iterator<Item = &str> {
        let all = self
            .token
            .payload()
            .get("aud")
            .into_iter()
            .flat_map(elements)
            .filter_map(Value::as_str);
        all.filter(|name| !OF_PROVIDERS.contains(name) && !name.ends_with("/userinfo"))
    }

    /// Returns a claim that the token has, and that an ID token usually lacks.
    fn access_claim(&self) -> Option<&'static str> {
        ACCESS_CLAIMS.into_iter().find(|name| self.token.payload().contains_key(*name))
    }

    /// Returns the claims that distinguish tokens like this one from ID tokens, each with whether it
    /// is present. One token cannot show what the provider's ID tokens have, so a weak mark gets the
    /// support of others: ID tokens of zitadel/oidc have `client_id` and `azp`, but no `jti`.
    pub(super) fn access_markers(&self) -> Vec<(&'static str, bool)> {
        let mut wanted: Vec<_> =
            self.access_claim().map(|claim| (claim, true)).into_iter().collect();
        if self.token.short_typ().as_deref() != Some("at+jwt") {
            wanted.push(("at_hash", false));
            if self.access_claim() == Some("client_id") {
                wanted.extend([("jti", true), ("azp", false)]);
            }
        }
        wanted
            .retain(|(claim, is_present)| self.token.payload().contains_key(*claim) == *is_present);
        wanted
    }

    /// Returns a claim of the token that only a login gives.
    pub(super) fn login_claim(&self) -> Option<&'static str> {
        let is_own = self.client().is_some_and(|(_, client)| self.text("sub") == Some(client));
        LOGIN_CLAIMS.into_iter().find(|name| !is_own && self.token.payload().contains_key(*name))
    }

    /// Returns a claim that the token has, and that an access token would not have.
    pub(super) fn id_claim(&self) -> Option<&'static str> {
        ID_CLAIMS.into_iter().find(|name| self.token.payload().contains_key(*name))
    }

    /// Returns whether the standards would call it an ID token.
    pub(super) fn looks_like_id_token(&self) -> bool {
        self.token.short_typ().as_deref() != Some("at+jwt")
            && (self.id_claim().is_some() || self.access_claim().is_none())
    }

    /// Returns whether it is of a platform that by default gives all tokens of a job one audience: Azure
    /// DevOps, Bitbucket or CircleCI.
    pub(super) fn has_fixed_audience(&self) -> bool {
        let subject = self.text("sub").unwrap_or_default();
        ["sc://", "p://", "/eid1/"].iter().any(|start| subject.starts_with(start))
            || ["repositoryUuid", "oidc.circleci.com/project-id", "prj_id"]
                .iter()
                .any(|name| self.token.payload().contains_key(*name))
    }

    /// Returns `iat` or `exp` in seconds since 1970.
    pub(super) fn time(&self, name: &str) -> Option<u64> {
        Some(numeric_date(self.token.payload().get(name)?)?.seconds())
    }
}
