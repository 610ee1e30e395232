//! The application of the tour. It logs its users in at the provider, and sends the provider's token with
//! each request. It knows nothing of regions.

use std::{convert::Infallible, time::Duration};

use http::StatusCode;
use serde_json::{Map, Value};

use super::{
    configuration::AUDIENCE,
    scene::{ORDERS, ROLE, Scene},
};
use crate::demo::{
    http::{Answer, HttpClient, HttpError},
    requests::member,
};

/// The interval of requests while the demo stays up.
const CALL_EVERY: Duration = Duration::from_secs(5);

pub(super) type Claims = Map<String, Value>;

#[derive(Clone, Copy)]
pub(in crate::demo) struct Application<'a> {
    pub(in crate::demo) http: &'a HttpClient,
    pub(in crate::demo) mint_url: &'a str,
    pub(in crate::demo) scene: &'a Scene,
}

impl Application<'_> {
    /// Returns the provider's token for a user with the service's role. `changes` replace its values.
    pub(super) async fn log_in(&self, changes: &[(&str, &str)]) -> Result<String, HttpError> {
        // The provider takes the first value of each parameter.
        let form = [changes, &[("audience", AUDIENCE), ("roles", ROLE)]].concat();
        let answer = self.http.post(self.mint_url, None, &form).await?.require(StatusCode::OK)?;
        Ok(answer.text()?.to_owned())
    }

    /// Sends a request to the gateway.
    pub(super) async fn call(&self, path: &str, token: &str) -> Result<Answer, HttpError> {
        self.http.get_as(&format!("{}{path}", self.scene.api), token).await
    }

    /// Sends a request to the instance of the service that has not changed its settings.
    pub(super) async fn call_as_before(&self, token: &str) -> Result<Answer, HttpError> {
        self.http.get_as(&self.scene.former_service, token).await
    }

    /// Goes on calling the service, and never returns. A stand-in without requests is a sign of a broken
    /// balancer, so the status page would raise an alarm after two minutes.
    pub(in crate::demo) async fn keep_calling(&self) -> Infallible {
        loop {
            // A request can fail while the region returns. The status page shows a lasting failure.
            if let Ok(token) = self.log_in(&[]).await {
                self.call(ORDERS, &token).await.ok();
            }
            tokio::time::sleep(CALL_EVERY).await;
        }
    }
}

/// Returns the claims that the service has verified. Any other status than 200 is an error.
pub(super) fn accepted(answer: Answer) -> Result<Claims, HttpError> {
    let answer = answer.require(StatusCode::OK)?;
    let claims = answer.object()?.get("claims").and_then(Value::as_object).cloned();
    claims.ok_or_else(|| answer.without("claims"))
}

/// Returns the status and a member of a refusal, as in `401 login_revoked`. Any other status is an error.
pub(super) fn refused(
    answer: Answer,
    status: StatusCode,
    name: &'static str,
) -> Result<String, HttpError> {
    let answer = answer.require(status)?;
    Ok(format!("{} {}", status.as_u16(), member(&answer, &answer.object()?, name)?))
}
