//! The requests to a user API: for an access token, for an account, and for the control account.

use std::{path::PathBuf, sync::Arc, time::Duration};

use exequatur_platform::clock::Clock;
use exequatur_policy::user_api::{
    AccountReport, AccountState, ApiCredential, UnreadableAccount, UserApi,
};
use exequatur_verify::jose::{UnverifiedJws, parse_object};
use http::HeaderValue;
use serde_json::Value;
use tokio::{sync::Mutex, time::Instant};
use zeroize::Zeroizing;

use super::load::Load;
use crate::{
    DocumentFetcher, FetchError, FetchRequest, RemoteUrl, ServerReason, credentials::Credentials,
    egress::read_secret,
};

/// The time for which a token of unknown lifetime is used, also one from a file.
const TOKEN_USE: Duration = Duration::from_secs(60);
/// The user name with which a directory behind Keycloak is tested. It need not exist.
const NO_USER: &str = "exequatur-check";

/// The reason why an API gave no answer, with the next step. No text names a user.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum ApiFault {
    #[error("too many refreshes wait for it: raise `cache_for`")]
    Busy,
    #[error(
        "it does not find the control account, so no user counts as deleted: check `url` and \
         `control_user`"
    )]
    ControlNotFound,
    #[error(
        "the client's access token is no JWT of the provider's `issuer` with `sub`, so no user counts as \
         deleted: check `token_endpoint`, or set `control_user`"
    )]
    ControlUnknown,
    #[error(
        "Keycloak cannot search the directory of the user federation provider `{0}`: repair that \
         connection"
    )]
    DirectoryDown(String),
    #[error("{0}: check `url` and the provider")]
    Fetch(FetchError),
    #[error("it refuses the credential with status {0}{1}: the credential needs {2}")]
    Forbidden(u16, ServerReason, &'static str),
    #[error("{}", FetchError::Rehearsal)]
    Rehearsal,
    #[error("the id of a user is only dots, or too long for `url`: give that user another id")]
    Url,
    #[error("the credential cannot be used: {0}")]
    Secret(String),
    #[error(
        "it limits the rate of requests (status 429): raise `cache_for`, or the limit at the provider"
    )]
    Throttled,
    #[error("the token endpoint: {0}: check `token_endpoint`, `client_id` and `secret_file`")]
    TokenEndpoint(String),
    #[error("the token endpoint: {0}: check `token_endpoint`, `client_id` and `secret_file`")]
    TokenFetch(FetchError),
    #[error(transparent)]
    Unreadable(#[from] UnreadableAccount),
}

impl ApiFault {
    /// Returns whether no load can cause the fault. Servers and their firewalls turn the excess away with
    /// nearly any status, so this lists what they cannot do.
    pub(super) const fn is_certain(&self) -> bool {
        matches!(
            self,
            Self::ControlNotFound
                | Self::ControlUnknown
                | Self::Fetch(FetchError::ConnectionRefused)
                | Self::Rehearsal
                | Self::Secret(_)
                | Self::TokenFetch(FetchError::ConnectionRefused)
        )
    }

    /// Returns whether load is the usual cause of the fault.
    pub(super) const fn is_overload(&self) -> bool {
        matches!(
            self,
            Self::Busy
                | Self::Throttled
                | Self::Fetch(
                    FetchError::Deadline { .. } | FetchError::Status { status: 502..=504, .. }
                )
        )
    }

    /// Returns whether a request has got no response that could be an answer. If the control request has
    /// such a fault, those about users would have it too.
    pub(super) const fn is_silence(&self) -> bool {
        matches!(
            self,
            Self::Fetch(_)
                | Self::Forbidden(..)
                | Self::Rehearsal
                | Self::Secret(_)
                | Self::TokenEndpoint(_)
                | Self::TokenFetch(_)
        )
    }
}

/// The reason why an answer "disabled" or "not found" may come from a fault, with the next step.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Doubt {
    #[error(
        "it reports the control account as disabled: repair the provider's connection to its \
         directory, or enable that account"
    )]
    ControlDisabled,
    #[error(
        "it finds no control account of the user federation provider `{0}`: add a user of that \
         directory to `control_user`, and check that the provider is enabled"
    )]
    ControlElsewhere(String),
    #[error("the request for the control account fails: {0}")]
    ControlFails(ApiFault),
    #[error("{}", ApiFault::DirectoryDown(.0.clone()))]
    DirectoryDown(String),
}

/// Sends the requests. It keeps nothing of their answers but its access token.
pub(super) struct Requests {
    pub(super) api: UserApi,
    /// The provider's issuer and its aliases.
    pub(super) issuers: Vec<String>,
    /// The directory that the path of the credential is relative to.
    pub(super) directory: PathBuf,
    pub(super) fetch: Arc<dyn DocumentFetcher>,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) access: Mutex<Option<Access>>,
    pub(super) load: Load,
}

#[derive(Clone)]
pub(super) struct Access {
    authorization: HeaderValue,
    /// The id of the client's own account at the provider.
    service_account: Option<String>,
    renew_at: Duration,
}

impl Requests {
    /// Asks about one account.
    async fn account(&self, id: &str, ldap_id: Option<&str>) -> Result<AccountReport, ApiFault> {
        match self.request(id, ldap_id).await {
            // The provider may have ended the access token early, as with a new key.
            Err(ApiFault::Forbidden(401, ..)) => self.request(id, ldap_id).await,
            outcome => outcome,
        }
    }

    /// Asks about a user. Keycloak fails with status 500 for the users of a directory that is down, unless
    /// it has imported them.
    pub(super) async fn user(
        &self,
        id: &str,
        ldap_id: Option<&str>,
    ) -> Result<AccountReport, ApiFault> {
        let has_failed = |outcome: &Result<AccountReport, ApiFault>| {
            matches!(outcome, Err(ApiFault::Fetch(FetchError::Status { status: 500, .. })))
        };
        let outcome = self.account(id, ldap_id).await;
        if has_failed(&outcome)
            && let Some(directory) = self.api.not_found(id).directory
            && has_failed(&self.search(&directory).await)
        {
            return Err(ApiFault::DirectoryDown(directory));
        }
        outcome
    }

    /// Checks that the API can report an enabled account, and for a user of a `directory` an account of
    /// that directory. Returns the reason for doubt if it finds a control account, but not such a one.
    ///
    /// # Errors
    /// The API finds no control account.
    pub(super) async fn check_control(
        &self,
        directory: Option<&str>,
    ) -> Result<Option<Doubt>, ApiFault> {
        let mut ids = self.api.control_users.clone();
        if ids.is_empty() {
            ids.push(self.access().await?.service_account.ok_or(ApiFault::ControlUnknown)?);
        }
        let mut fault = ApiFault::ControlNotFound;
        let mut doubt = None;
        for id in &ids {
            let control = match self.account(id, None).await {
                Ok(control) => control,
                // Another directory may be the one that fails.
                Err(error) => {
                    fault = error;
                    continue;
                }
            };
            let other = directory.filter(|own| control.directory.as_deref() != Some(*own));
            match (control.state, other) {
                (AccountState::Deleted | AccountState::Unmatched, _) => {}
                (_, Some(own)) => doubt = doubt.or(Some(Doubt::ControlElsewhere(own.to_owned()))),
                (AccountState::Disabled | AccountState::Locked, None) => {
                    doubt = Some(Doubt::ControlDisabled);
                }
                (AccountState::Active, None) => return Ok(self.check_directory(directory).await),
            }
        }
        doubt.map(Some).ok_or(fault)
    }

    /// Checks that Keycloak reaches a directory. While it does not, it reports imported users as disabled,
    /// but may still have the control account in its cache. An unknown name is in no cache, and its lookup
    /// then fails with status 500.
    async fn check_directory(&self, directory: Option<&str>) -> Option<Doubt> {
        let directory = directory?;
        match self.search(directory).await {
            // An imported user with that name has another id.
            Ok(_) | Err(ApiFault::Unreadable(_)) => None,
            Err(ApiFault::Fetch(_)) => Some(Doubt::DirectoryDown(directory.to_owned())),
            Err(fault) => Some(Doubt::ControlFails(fault)),
        }
    }

    /// Makes Keycloak look for a name in a directory.
    async fn search(&self, directory: &str) -> Result<AccountReport, ApiFault> {
        self.account(&format!("f:{directory}:{NO_USER}"), None).await
    }

    async fn request(&self, id: &str, ldap_id: Option<&str>) -> Result<AccountReport, ApiFault> {
        let began = Instant::now();
        let outcome = self.send(id, ldap_id).await;
        // A server that limits the rate is up.
        if matches!(outcome, Ok(_) | Err(ApiFault::Throttled | ApiFault::Unreadable(_))) {
            self.load.note_answer(began.elapsed());
        }
        outcome
    }

    async fn send(&self, id: &str, ldap_id: Option<&str>) -> Result<AccountReport, ApiFault> {
        let url = self.api.account_url(id).map_err(|_| ApiFault::Url)?;
        let authorization = self.access().await?.authorization;
        match self.fetch.fetch(&url, FetchRequest::AuthorizedGet(authorization.clone())).await {
            Ok(document) => Ok(self.api.read(id, ldap_id, &document)?),
            Err(FetchError::Status { status: 404, .. }) => Ok(self.api.not_found(id)),
            Err(FetchError::Status { status: 429, .. }) => Err(ApiFault::Throttled),
            Err(FetchError::Status { status: status @ (401 | 403), said }) => {
                // A right that an operator adds is only in the next token. Another request may have
                // fetched that one already, and it stays.
                self.access.lock().await.take_if(|access| access.authorization == authorization);
                Err(ApiFault::Forbidden(status, said, self.api.format.least_right()))
            }
            Err(FetchError::Rehearsal) => Err(ApiFault::Rehearsal),
            Err(error) => Err(ApiFault::Fetch(error)),
        }
    }

    /// Returns the access token for the API, and gets a new one if that is due.
    async fn access(&self) -> Result<Access, ApiFault> {
        // The lock is held during the token request, so that simultaneous callers share one.
        let mut kept = self.access.lock().await;
        let now = self.clock.monotonic();
        if let Some(access) = kept.as_ref().filter(|access| now < access.renew_at) {
            return Ok(access.clone());
        }
        let (scheme, token, usable_for) = self.token().await?;
        let mut authorization =
            HeaderValue::from_str(&Zeroizing::new(format!("{scheme} {}", *token)))
                .map_err(|_| ApiFault::Secret("the token must be one line of text".to_owned()))?;
        authorization.set_sensitive(true);
        // The service account of another realm would prove a URL at which none of our users exists.
        let is_own =
            |jws: &UnverifiedJws| self.issuers.iter().any(|issuer| jws.issuer() == Some(issuer));
        // The signature is not verified, because the token comes straight from the configured token
        // endpoint or file.
        let own = UnverifiedJws::parse(&token).ok().filter(is_own);
        let service_account =
            own.and_then(|jws| Some(jws.payload().get("sub")?.as_str()?.to_owned()));
        Ok(kept
            .insert(Access {
                authorization,
                service_account,
                renew_at: now.saturating_add(usable_for),
            })
            .clone())
    }

    /// Returns a new token with its scheme, and the time for which it is used.
    async fn token(&self) -> Result<(&'static str, Zeroizing<String>, Duration), ApiFault> {
        let secret = self.secret().await?;
        let (endpoint, id, post, parameters) = match &self.api.credential {
            ApiCredential::Token { scheme, .. } => return Ok((scheme, secret, TOKEN_USE)),
            ApiCredential::Client { token_endpoint, id, post, parameters, .. } => {
                (token_endpoint, id, *post, parameters)
            }
        };
        let failed = |reason: &dyn ToString| ApiFault::TokenEndpoint(reason.to_string());
        let credentials = if post {
            Some(Credentials::in_form(id, &secret))
        } else {
            Credentials::in_header(id, &secret)
        };
        let credentials = credentials.ok_or_else(|| failed(&"the secret fits no header"))?;
        let parameters = parameters.iter().map(|(name, value)| (*name, value.as_str()));
        let form = credentials.post(parameters.chain([("grant_type", "client_credentials")]));
        let endpoint = RemoteUrl::configured(endpoint).map_err(|error| failed(&error))?;
        let answer = self.fetch.fetch(&endpoint, FetchRequest::Post(form)).await;
        if matches!(answer, Err(FetchError::Rehearsal)) {
            return Err(ApiFault::Rehearsal);
        }
        if let Err(FetchError::Status { status: 429, .. }) = answer {
            return Err(ApiFault::Throttled);
        }
        let answer = parse_object(&answer.map_err(ApiFault::TokenFetch)?).unwrap_or_default();
        let token = answer.get("access_token").and_then(Value::as_str);
        let token = token.ok_or_else(|| failed(&"the answer has no `access_token`"))?;
        let lifetime = answer.get("expires_in").and_then(Value::as_u64).map(Duration::from_secs);
        Ok((
            "Bearer",
            Zeroizing::new(token.to_owned()),
            // The token is renewed early, so that it does not expire during a request.
            lifetime.map_or(TOKEN_USE, |time| time / 4 * 3),
        ))
    }

    /// Reads the credential. It is read for each new token, so a replaced file needs no restart.
    async fn secret(&self) -> Result<Zeroizing<String>, ApiFault> {
        let path = self.directory.join(self.api.credential_use().0);
        read_secret(&path).await.map_err(ApiFault::Secret)
    }
}
