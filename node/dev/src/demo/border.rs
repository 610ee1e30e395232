//! A user of the story's region uses a service in another region (OAuth Identity and Authorization
//! Chaining, RFC 10092). The home region issues a border grant, and the other region exchanges it
//! for a token. The token ends when the home region revokes the grant.

use std::time::Duration;

use exequatur_core::oauth::{GRANT_JWT_BEARER, GRANT_TOKEN_EXCHANGE, TokenType};
use http::StatusCode;
use serde_json::{Map, Value};

use super::{
    configuration::{BORDER, OTHER_REGION, VISITED},
    http::{Answer, Credentials},
    journey::{Endpoints, JourneyContext, JourneyError},
    propagation::ready_within,
    requests::{member, unverified_claims},
};

/// The tokens of a border grant, and the time until its revocation took effect.
pub(crate) struct Border {
    /// The region that the user visits.
    pub(crate) region: &'static str,
    /// The id of the `[[border]]` table.
    pub(crate) rule: &'static str,
    pub(crate) global_claims: Map<String, Value>,
    pub(crate) grant_claims: Map<String, Value>,
    pub(crate) regional_claims: Map<String, Value>,
    /// The time from the revocation of the grant until the other region refused its token.
    pub(crate) ended: Duration,
}

impl JourneyContext<'_> {
    /// Gets a border grant for a user, exchanges it for a token in the other region, and revokes
    /// it.
    pub(super) async fn cross(&self, at: &Endpoints) -> Result<Border, JourneyError> {
        let there = self.abroad.iter().find(|abroad| abroad.region == OTHER_REGION);
        let there = there.ok_or(JourneyError::NoBorder)?;
        let global_token = self.mint(&[]).await?;
        let form = grant_request(&global_token, &there.issuer);
        let gateway = &self.clients.gateway;
        let grant = self.token_once_ready(&at.token, gateway, &form).await?;
        let form = [
            ("grant_type", GRANT_JWT_BEARER),
            ("assertion", grant.as_str()),
            ("resource", VISITED),
        ];
        let endpoint = format!("{}/token", there.issuer);
        let token = self.token_once_ready(&endpoint, gateway, &form).await?;
        let clock = &self.seams.clock;
        self.wait_for_state(there, &token, true, clock.monotonic()).await?;
        let started = clock.monotonic();
        let (revoked, refused) = tokio::join!(
            self.revoke(at, &grant),
            self.wait_for_state(there, &token, false, started)
        );
        revoked?;
        Ok(Border {
            region: there.region,
            rule: BORDER,
            global_claims: unverified_claims("global", &global_token)?,
            grant_claims: unverified_claims("border", &grant)?,
            regional_claims: unverified_claims("regional", &token)?,
            ended: refused?.1,
        })
    }

    /// Repeats a token request while the response is 503, because the other regions learn of a new
    /// key for grants a moment later.
    async fn token_once_ready(
        &self,
        endpoint: &str,
        client: &Credentials,
        form: &[(&str, &str)],
    ) -> Result<String, JourneyError> {
        let ask = async || self.http.post(endpoint, Some(client), form).await;
        let is_ready = |answer: &Answer| answer.status != StatusCode::SERVICE_UNAVAILABLE;
        let answer = ready_within(self.seams, ask, is_ready).await?.require(StatusCode::OK)?;
        let members = answer.object()?;
        Ok(member(&answer, &members, "access_token")?)
    }
}

const fn grant_request<'a>(global_token: &'a str, issuer: &'a str) -> [(&'a str, &'a str); 4] {
    [
        ("grant_type", GRANT_TOKEN_EXCHANGE),
        ("subject_token", global_token),
        ("subject_token_type", TokenType::AccessToken.urn()),
        ("audience", issuer),
    ]
}
