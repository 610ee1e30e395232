//! Gets a token of Vault, keeps it valid, and sends requests with it.
//!
//! Vault answers 403 both for a token that has ended and for a missing capability. Only the first is
//! cured by a login, and each login makes Vault store a token. So a lookup of the token tells the two
//! apart.

use std::{
    convert::Infallible,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use exequatur_core::user_text;
use exequatur_platform::{clock::Clock, error_chain::with_causes, private_file, sync::lock};
use exequatur_verify::jose::sha256;
use reqwest::{StatusCode, header::HeaderValue};
use serde::Deserialize;
use serde_json::json;
use zeroize::Zeroizing;

use super::{
    TransitError,
    servers::{Call, Operation, Response, Servers},
};
use crate::remote::one_line;

const LOOKUP: &str = "auth/token/lookup-self";
const RENEW: &str = "auth/token/renew-self";
/// The maximum size of a file with a credential, in bytes.
const CREDENTIAL_BYTES_MAX: usize = 64 * 1_024;
/// The interval at which the token's age is read, and the pause after most refused logins.
const PAUSE: Duration = Duration::from_secs(1);
/// The pause after a wrong secret ID, unless its file changes. By default, Vault locks a role for all
/// machines after five such logins, and forgets them after 15 minutes without another one.
const LOCKOUT_PAUSE: Duration = Duration::from_secs(16 * 60);
/// The age from which a token is replaced if it lacks a capability. Only a new token has the policies
/// that its role has got since.
const DENIED_AGE: Duration = Duration::from_secs(30);

/// The method of authenticating to Vault. Each file is read again at each login.
#[derive(Clone, Debug)]
pub enum AuthMethod {
    /// The auth method `approle`.
    AppRole {
        /// Its path below `auth/`.
        mount: String,
        /// The role ID.
        role_id: String,
        /// The file with the secret ID.
        secret_id_file: PathBuf,
    },
    /// The auth method `kubernetes`.
    Kubernetes {
        /// Its path below `auth/`.
        mount: String,
        /// The name of the role.
        role: String,
        /// The file with the token of a service account.
        token_file: PathBuf,
    },
    /// A file with a token of Vault.
    TokenFile(PathBuf),
}

/// An authenticated client for the servers of one cluster.
pub(super) struct Login {
    servers: Servers,
    method: AuthMethod,
    clock: Arc<dyn Clock>,
    token: Mutex<Option<Arc<Token>>>,
    /// The last login, if it was refused. It is locked during a login.
    refusal: tokio::sync::Mutex<Option<Refusal>>,
    /// True if an operator has asked for a login before the pause ends.
    is_retry_asked: AtomicBool,
}

/// A token. Its times are readings of the monotonic clock.
struct Token {
    header: HeaderValue,
    since: Duration,
    /// Its lifetime from then on, or zero if it has no end.
    ttl: Duration,
    is_renewable: bool,
}

struct Refusal {
    /// The SHA-256 of the credential.
    credential: [u8; 32],
    until: Duration,
    said: String,
    /// The next step, and the time of the next attempt.
    remedy: String,
}

impl Refusal {
    fn error(&self, call: &Call) -> TransitError {
        TransitError::LoginRefused {
            path: call.path.clone(),
            said: self.said.clone(),
            remedy: self.remedy.clone(),
        }
    }
}

#[derive(Deserialize)]
struct AuthBody<'a> {
    #[serde(borrow)]
    auth: Auth<'a>,
}

#[derive(Deserialize)]
struct Auth<'a> {
    client_token: &'a str,
    lease_duration: u64,
    renewable: bool,
}

#[derive(Deserialize)]
struct Lookup {
    ttl: u64,
    #[serde(default)]
    renewable: bool,
}

impl AuthMethod {
    fn file(&self) -> &Path {
        match self {
            Self::AppRole { secret_id_file: file, .. }
            | Self::Kubernetes { token_file: file, .. }
            | Self::TokenFile(file) => file,
        }
    }

    fn call(&self, credential: &str) -> Call {
        let (mount, body) = match self {
            Self::AppRole { mount, role_id, .. } => {
                (mount, json!({ "role_id": role_id, "secret_id": credential }))
            }
            Self::Kubernetes { mount, role, .. } => {
                (mount, json!({ "role": role, "jwt": credential }))
            }
            Self::TokenFile(_) => return Operation::Read.at(LOOKUP),
        };
        Operation::Update(body).at(format!("auth/{mount}/login"))
    }

    /// Returns whether Vault counts this refusal towards a lockout. It does so only for a wrong role
    /// ID or secret ID. The same status also refuses a right one, for example from another network.
    fn may_lock(&self, status: StatusCode, said: &str) -> bool {
        let said = said.to_ascii_lowercase();
        matches!(self, Self::AppRole { .. })
            && status == StatusCode::BAD_REQUEST
            && ["invalid role", "invalid secret", "invalid credentials"]
                .into_iter()
                .any(|words| said.contains(words))
    }

    fn remedy(&self, may_lock: bool) -> String {
        let file = self.file().display();
        match self {
            Self::AppRole { .. } if may_lock => {
                format!("check `role_id` and `namespace`, or write a valid secret ID to `{file}`")
            }
            Self::AppRole { .. } => "correct in Vault what its answer names. If it only denies \
                 permission, check `namespace`, and that `vault read sys/locked-users` does not list \
                 the role"
                .to_owned(),
            Self::Kubernetes { role, .. } => format!(
                "check `namespace`, and that the role `{role}` accepts the service account and the \
                 audience of the token in `{file}`"
            ),
            Self::TokenFile(_) => format!(
                "write a valid token with `read` on `{LOOKUP}` to `{file}`, and check `namespace`"
            ),
        }
    }
}

impl Login {
    pub(super) fn new(servers: Servers, method: AuthMethod, clock: Arc<dyn Clock>) -> Self {
        Self {
            servers,
            method,
            clock,
            token: Mutex::default(),
            refusal: None.into(),
            is_retry_asked: AtomicBool::new(false),
        }
    }

    /// Ends the pause after a refused login.
    pub(super) fn retry(&self) {
        self.is_retry_asked.store(true, Ordering::Relaxed);
    }

    /// Sends a request, with a new token if the present one has ended.
    pub(super) async fn send(&self, call: &Call) -> Result<Response, TransitError> {
        let token = self.token().await?;
        match self.send_with(call, &token).await {
            Err(TransitError::Denied { .. }) if self.should_replace(&token).await? => {
                self.send_with(call, &*self.replace(Some(&token)).await?).await
            }
            outcome => outcome,
        }
    }

    /// Looks the token up and renews it, as a node does later. Returns its lifetime, or zero if it has
    /// no end.
    pub(super) async fn examine(&self) -> Result<Duration, TransitError> {
        let token = self.token().await?;
        self.send_with(&Operation::Read.at(LOOKUP), &token).await?.check()?;
        if token.is_renewable { self.renew(&token).await } else { Ok(token.ttl) }
    }

    /// Renews or replaces the token after half of its lifetime.
    pub(super) async fn keep_valid(&self) -> Infallible {
        let mut logged = None;
        loop {
            tokio::time::sleep(PAUSE).await;
            let is_due =
                |token: &Arc<Token>| !token.ttl.is_zero() && self.age(token) >= token.ttl / 2;
            let Some(token) = self.present().filter(is_due) else { continue };
            let fault = self.refresh(token).await.err().map(|error| with_causes(&error));
            if let Some(error) = fault.as_ref().filter(|_| fault != logged) {
                tracing::warn!(error, "cannot renew the token for Vault");
            }
            logged = fault;
        }
    }

    async fn refresh(&self, mut token: Arc<Token>) -> Result<(), TransitError> {
        // The file may have another token by now.
        if matches!(self.method, AuthMethod::TokenFile(_)) || !token.is_renewable {
            token = self.replace(Some(&token)).await?;
        }
        if !token.is_renewable {
            return Ok(());
        }
        let renewed = self.renew(&token).await;
        // A login would not be served either, and the token is still valid.
        if renewed.as_ref().is_err_and(TransitError::is_throttled) {
            return renewed.map(drop);
        }
        // A shorter lifetime shows that the token is near its maximum.
        if !renewed.as_ref().is_ok_and(|ttl| *ttl >= token.ttl) {
            self.replace(self.present().as_ref()).await?;
        }
        renewed.map(drop)
    }

    /// Renews a token, and returns its new lifetime.
    async fn renew(&self, token: &Token) -> Result<Duration, TransitError> {
        let response = self.send_with(&Operation::Update(json!({})).at(RENEW), token).await?;
        Ok(self.accept(&response)?.ttl)
    }

    async fn send_with(&self, call: &Call, token: &Token) -> Result<Response, TransitError> {
        let response = self.servers.send(call, Some(&token.header)).await?;
        if response.status == StatusCode::FORBIDDEN {
            return Err(TransitError::Denied {
                capability: call.operation.capability(),
                path: call.path.clone(),
                said: response.message(),
            });
        }
        Ok(response)
    }

    async fn should_replace(&self, token: &Token) -> Result<bool, TransitError> {
        if self.age(token) >= DENIED_AGE {
            return Ok(true);
        }
        let lookup = self.servers.send(&Operation::Read.at(LOOKUP), Some(&token.header)).await?;
        Ok(!lookup.status.is_success())
    }

    async fn token(&self) -> Result<Arc<Token>, TransitError> {
        match self.present() {
            Some(token) => Ok(token),
            None => self.replace(None).await,
        }
    }

    /// Logs in, unless another request has already replaced the token `old`.
    async fn replace(&self, old: Option<&Arc<Token>>) -> Result<Arc<Token>, TransitError> {
        // The lock is held for the whole login, so that concurrent requests cause only one.
        let mut refusal = self.refusal.lock().await;
        if let Some(new) =
            self.present().filter(|present| old.is_none_or(|old| !Arc::ptr_eq(old, present)))
        {
            return Ok(new);
        }
        let credential = read_credential(self.method.file())?;
        let call = self.method.call(&credential);
        let digest = sha256(credential.as_bytes());
        if self.is_retry_asked.swap(false, Ordering::Relaxed) {
            *refusal = None;
        }
        if let Some(last) = refusal.as_ref()
            && last.credential == digest
            && self.clock.monotonic() < last.until
        {
            return Err(last.error(&call));
        }
        let given = header(&credential).filter(|_| matches!(self.method, AuthMethod::TokenFile(_)));
        let response = self.servers.send(&call, given.as_ref()).await?;
        if !response.status.is_success() {
            let errors = response.errors().ok_or_else(|| response.malformed())?;
            // The credential is removed first, because a part of it would survive the shortening.
            let said = one_line(&errors.join("; ").replace(credential.as_str(), "[redacted]"));
            let may_lock = self.method.may_lock(response.status, &response.message());
            return Err(refusal.insert(self.refusal(digest, said, may_lock)).error(&call));
        }
        *refusal = None;
        let Some(given) = given else { return self.accept(&response) };
        let Lookup { ttl, renewable } = response.data()?;
        Ok(self.set(given, ttl, renewable))
    }

    /// Describes a refusal that has just happened, and sets the time of the next attempt.
    fn refusal(&self, credential: [u8; 32], said: String, may_lock: bool) -> Refusal {
        let pause = if may_lock { LOCKOUT_PAUSE } else { PAUSE };
        let next = if may_lock {
            // A time of day keeps the text the same during the pause, so it is logged only once.
            let second = self.clock.now().seconds().saturating_add(pause.as_secs());
            let time = jiff::Timestamp::from_second(i64::try_from(second).unwrap_or(i64::MAX));
            format!(
                "Vault locks the role after five such logins, so a running node tries again only at \
                 {}, when the file changes, or after SIGHUP",
                time.unwrap_or(jiff::Timestamp::MAX)
            )
        } else {
            "A running node tries again every second".to_owned()
        };
        Refusal {
            credential,
            until: self.clock.monotonic().saturating_add(pause),
            said,
            remedy: format!("{}. {next}", self.method.remedy(may_lock)),
        }
    }

    /// Takes the token from the answer to a login or a renewal.
    fn accept(&self, response: &Response) -> Result<Arc<Token>, TransitError> {
        let AuthBody { auth } = response.json()?;
        let header = header(auth.client_token).ok_or_else(|| response.malformed())?;
        Ok(self.set(header, auth.lease_duration, auth.renewable))
    }

    fn set(&self, header: HeaderValue, seconds: u64, is_renewable: bool) -> Arc<Token> {
        let since = self.clock.monotonic();
        let ttl = Duration::from_secs(seconds);
        Arc::clone(lock(&self.token).insert(Arc::new(Token { header, since, ttl, is_renewable })))
    }

    fn present(&self) -> Option<Arc<Token>> {
        lock(&self.token).clone()
    }

    fn age(&self, token: &Token) -> Duration {
        self.clock.monotonic().saturating_sub(token.since)
    }
}

fn read_credential(file: &Path) -> Result<Zeroizing<String>, TransitError> {
    let bytes = private_file::read(file, 0, CREDENTIAL_BYTES_MAX)?;
    user_text::token(&bytes)
        .ok()
        .filter(|text| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic()))
        .ok_or_else(|| TransitError::CredentialMalformed(file.to_owned()))
}

fn header(token: &str) -> Option<HeaderValue> {
    let mut header = HeaderValue::from_str(token).ok()?;
    header.set_sensitive(true);
    Some(header)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_wrong_credential_causes_the_long_pause() {
        let approle = AuthMethod::AppRole {
            mount: "approle".to_owned(),
            role_id: "role".to_owned(),
            secret_id_file: "secret-id".into(),
        };
        let network = "source address \"10.0.0.1\" unauthorized by CIDR restrictions on the role";
        for (status, said, expected) in [
            (StatusCode::BAD_REQUEST, "invalid role or secret ID", true),
            (StatusCode::BAD_REQUEST, "invalid secret id", true),
            (StatusCode::BAD_REQUEST, network, false),
            (StatusCode::FORBIDDEN, "permission denied", false),
        ] {
            let may_lock = approle.may_lock(status, said);
            assert_eq!(may_lock, expected, "{said}");
            assert_eq!(approle.remedy(may_lock).contains("secret ID"), expected, "{said}");
        }
    }

    #[test]
    fn a_credential_from_windows_is_read() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("secret");
        private_file::write_new(&path, "\u{feff}\"hvs.token\"\r\n".as_bytes()).unwrap();
        assert_eq!(read_credential(&path).unwrap().as_str(), "hvs.token");
    }
}
