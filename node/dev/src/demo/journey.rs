//! The journey of one token, with real requests to real processes. The token is issued, exchanged,
//! verified, introspected, revoked, and introspected again. After that, another token is refused,
//! the audit log is read, a user crosses a border, a user is logged out, and a signing key is
//! revoked. The story shows these results in the same order, and then those of the module
//! `federation`.
//!
//! Standards: RFC 8693 (exchange), RFC 9068 (verification), RFC 7662, RFC 7009.

use std::time::Duration;

use exequatur_platform::seams::Seams;
use exequatur_policy::residency::Step;
use http::StatusCode;
use serde_json::{Map, Value};

use super::{
    border::Border,
    bound::KeyClient,
    configuration::OTHER_REGION,
    files::Layout,
    http::{Credentials, HttpClient, HttpError},
    program::{Program, ProgramError},
    propagation::{RemoteRegion, Spread},
    requests::unverified_claims,
    rules::{self, RulesError},
    stolen::KeyReplacement,
};
use crate::kit::key::KeyError;

/// The user who is logged out. The other steps use another user.
pub(super) const LEAVER: &str = "0c9a4e52-6f1b-4b7e-8c1d-7f6a3c2b9d41";

/// The clients, endpoints and programs that the journey uses.
pub(crate) struct JourneyContext<'a> {
    pub(crate) http: &'a HttpClient,
    pub(crate) program: &'a Program,
    pub(crate) layout: &'a Layout,
    pub(crate) mint_url: &'a str,
    pub(crate) clients: &'a Clients,
    /// The other regions.
    pub(crate) abroad: &'a [RemoteRegion],
    pub(crate) seams: &'a Seams,
}

/// The clients' credentials.
pub(crate) struct Clients {
    /// The client that exchanges and revokes tokens.
    pub(crate) gateway: Credentials,
    /// The client that introspects tokens.
    pub(crate) introspector: Credentials,
    /// The client that represents the first service.
    pub(crate) orders: KeyClient,
    /// The client that represents the second service.
    pub(crate) billing: KeyClient,
}

/// The results of the journey.
pub(crate) struct Journey {
    pub(crate) endpoints: Endpoints,
    pub(crate) global_claims: Map<String, Value>,
    pub(crate) steps: Vec<Step>,
    pub(crate) exchange: Exchange,
    pub(crate) regional: VerifiedRegionalToken,
    /// The introspection response before the revocation.
    pub(crate) before: Map<String, Value>,
    /// The propagation of the revocation of a second token, which other regions may introspect.
    pub(crate) revocation: Spread,
    /// The introspection response after the revocation.
    pub(crate) after: Map<String, Value>,
    /// A visit to another region.
    pub(crate) border: Border,
    pub(crate) stolen: KeyReplacement,
    /// The propagation of another user's logout.
    pub(crate) logout: Spread,
    pub(crate) refused: RefusalResponse,
    pub(crate) audit: Audit,
}

/// The region's endpoints, from its metadata.
pub(crate) struct Endpoints {
    pub(crate) token: String,
    pub(crate) introspection: String,
    pub(crate) revocation: String,
    pub(crate) jwks: String,
}

/// The response of the token endpoint (RFC 8693 section 2.2.1).
pub(crate) struct Exchange {
    pub(crate) access_token: String,
    pub(crate) issued_token_type: String,
    pub(crate) token_type: String,
    pub(crate) expires_in: u64,
    pub(crate) scope: String,
    /// The time from the first byte of the request to the last byte of the response.
    pub(crate) took: Duration,
}

/// The verified regional token.
pub(crate) struct VerifiedRegionalToken {
    pub(crate) claims: Map<String, Value>,
    pub(crate) kid: String,
    pub(crate) algorithm: &'static str,
}

/// The response to an exchange that the region refuses.
pub(crate) struct RefusalResponse {
    pub(crate) status: StatusCode,
    pub(crate) error: String,
    pub(crate) error_id: String,
    pub(crate) description: String,
    pub(crate) request_id: String,
    pub(crate) home_issuer: Option<String>,
}

/// The verified audit log.
pub(crate) struct Audit {
    pub(crate) records: u64,
    pub(crate) root: String,
    /// The public part of the record that was saved before the regional token was signed.
    pub(crate) record: Map<String, Value>,
}

/// The reason why the journey ended early.
#[derive(Debug, thiserror::Error)]
pub(crate) enum JourneyError {
    #[error(transparent)]
    Http(#[from] HttpError),
    #[error(transparent)]
    Program(#[from] ProgramError),
    #[error(transparent)]
    Rules(#[from] RulesError),
    #[error(
        "introspection in `{region}` did not return `active: {expected}` for the regional token"
    )]
    Abroad { region: &'static str, expected: bool },
    #[error(transparent)]
    Key(#[from] KeyError),
    #[error("the border grant needs a second region, but the demo has only one")]
    NoBorder,
    #[error("introspection returned `active: {got}` {when}, expected `{expected}`")]
    State { got: String, expected: bool, when: &'static str },
    #[error("the audit log holds no record of the regional token")]
    Unrecorded,
    #[error("the {whose} token does not verify: {reason}")]
    Unverified { whose: &'static str, reason: String },
}

impl JourneyContext<'_> {
    /// Sends all requests, and returns the results.
    pub(crate) async fn travel(&self) -> Result<Journey, JourneyError> {
        let endpoints = self.discover().await?;
        let global_token = self.mint(&[]).await?;
        let global_claims = unverified_claims("global", &global_token)?;
        let steps = rules::steps(self.layout, &global_claims, self.seams)?;
        let exchange = self.exchange(&endpoints, &global_token).await?;
        let regional = self.verify(&endpoints, &exchange.access_token).await?;
        let token = &exchange.access_token;
        let before = self.introspect(&endpoints, token, true, "after the exchange").await?;
        self.revoke(&endpoints, token).await?;
        let after = self.introspect(&endpoints, token, false, "after the revocation").await?;
        let shared = self.catalogue_token(&endpoints, &global_token).await?;
        self.wait_until_taken(&shared).await?;
        let revocation = self.spread(&shared, self.revoke(&endpoints, &shared)).await?;
        let foreign_token = self.mint(&[("region", OTHER_REGION)]).await?;
        let refused = self.refused(&endpoints, &foreign_token).await?;
        let audit = self.audit(regional.claims.get("jti")).await?;
        let border = self.cross(&endpoints).await?;
        let logout = self.log_out(&endpoints).await?;
        let stolen = self.lose_key(&endpoints).await?;
        Ok(Journey {
            endpoints,
            global_claims,
            steps,
            exchange,
            regional,
            before,
            revocation,
            after,
            border,
            stolen,
            logout,
            refused,
            audit,
        })
    }

    /// Logs out a user who has a token, like an operator.
    async fn log_out(&self, endpoints: &Endpoints) -> Result<Spread, JourneyError> {
        let global_token = self.mint(&[("sub", LEAVER)]).await?;
        let token = self.catalogue_token(endpoints, &global_token).await?;
        self.wait_until_taken(&token).await?;
        self.spread(&token, async { Ok(self.program.end_logins(LEAVER).await?) }).await
    }
}
