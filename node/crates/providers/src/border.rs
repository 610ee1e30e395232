//! Redeems border grants at the token endpoints of other regions (RFC 7523 section 2.1), for gateways.

use std::{path::PathBuf, sync::Arc};

use exequatur_core::{oauth::GRANT_JWT_BEARER, refusal::RefusalId};
use exequatur_verify::jose::parse_object;
use serde_json::Value;
use zeroize::Zeroizing;

use super::{
    DocumentFetcher, FetchError, FetchRequest, RemoteUrl, credentials::Credentials,
    egress::read_secret,
};

/// The client of other regions' token endpoints.
pub struct BorderClient {
    fetcher: Arc<dyn DocumentFetcher>,
    /// `folders.secrets`
    secrets: PathBuf,
}

/// The request for a token of another region.
#[derive(Clone, Copy)]
pub struct Redemption<'a> {
    /// The issuer of that region.
    pub issuer: &'a str,
    /// The id of the client there.
    pub client: &'a str,
    /// The name of the file with that client's secret.
    pub secret_file: &'a str,
    /// The border grant.
    pub grant: &'a str,
    /// The identifier of the service.
    pub resource: &'a str,
    /// The scopes, separated by spaces. If it is empty, the token gets all that the grant carries.
    pub scope: &'a str,
}

/// The reason why another region has issued no token. No message contains a token or a secret.
#[derive(Debug, thiserror::Error)]
pub enum RedemptionError {
    /// The request could not be made.
    #[error("{0}")]
    Unsent(String),
    /// The region has refused the request.
    #[error("the other region has answered `{0}`")]
    Refused(RefusalId),
    /// No answer of a region has arrived.
    #[error("the other region's token endpoint gives no answer of a region: {0}")]
    Unanswered(String),
}

impl BorderClient {
    /// Creates a client that reads its secrets in the folder `secrets`.
    #[must_use]
    pub const fn new(fetcher: Arc<dyn DocumentFetcher>, secrets: PathBuf) -> Self {
        Self { fetcher, secrets }
    }

    /// Returns the access token for a grant. It is not verified. The secret is read for each request, so a
    /// replaced file needs no restart.
    ///
    /// # Errors
    /// The secret cannot be read, or the other region refuses the grant or does not answer in time.
    pub async fn redeem(
        &self,
        request: Redemption<'_>,
    ) -> Result<Zeroizing<String>, RedemptionError> {
        use RedemptionError::{Refused, Unanswered, Unsent};
        let url = RemoteUrl::configured(&format!("{}/token", request.issuer));
        let url = url.map_err(|error| Unsent(error.to_string()))?;
        let secret = read_secret(&self.secrets.join(request.secret_file)).await.map_err(Unsent)?;
        let credentials = Credentials::in_header(request.client, &secret)
            .ok_or_else(|| Unsent("the credentials cannot be sent in a header".to_owned()))?;
        let parameters = [
            ("grant_type", GRANT_JWT_BEARER),
            ("assertion", request.grant),
            ("resource", request.resource),
            ("scope", request.scope),
        ];
        let form = credentials.post(parameters.into_iter().filter(|(_, value)| !value.is_empty()));
        let answer = self.fetcher.fetch(&url, FetchRequest::Post(form)).await.map_err(|error| {
            let said = if let FetchError::BadCredentials { said, .. }
            | FetchError::Status { said, .. } = &error
            {
                said.error_id
            } else {
                None
            };
            said.map_or_else(|| Unanswered(error.to_string()), Refused)
        })?;
        let answer = parse_object(&answer).unwrap_or_default();
        let token = answer.get("access_token").and_then(Value::as_str);
        let token = token.ok_or_else(|| Unanswered("it has no `access_token`".to_owned()))?;
        Ok(Zeroizing::new(token.to_owned()))
    }
}
