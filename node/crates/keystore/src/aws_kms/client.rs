//! Sends one request in KMS's protocol, AWS JSON 1.1, and classifies a refusal.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use exequatur_aws::{Credentials, is_throttling};
use exequatur_platform::{
    clock::{Clock, within},
    error_chain::with_causes,
    net::roots::is_refused_certificate,
    sync::lock,
};
use reqwest::{Request, StatusCode, Url, header::CONTENT_TYPE};
use serde::de::DeserializeOwned;
use serde_json::Value;
use zeroize::Zeroizing;

use super::{KmsConfig, KmsError};
use crate::remote::{RequestThread, client_builder, one_line};

/// The maximum size of an answer in bytes. A page of aliases has less than 100 KiB.
const BODY_BYTES_MAX: usize = 1_024 * 1_024;
/// The time in which KMS must generate a key. An RSA key can take seconds.
const CREATE_MAX: Duration = Duration::from_secs(30);
/// The least time between two renewals of credentials that KMS has refused. Without it, each refused
/// signature would be a request to STS.
const RENEWAL_PAUSE: Duration = Duration::from_secs(5);
/// The one operation that must not be repeated after an unknown outcome: each call makes a key.
pub(super) const CREATE_KEY: &str = "CreateKey";
/// The words, in lower case, with which a message begins to quote a signed request.
const QUOTATIONS: [&str; 5] = ["the canonical", "x-amz-", "aws4-hmac", "credential=", "signature="];

/// A client whose calls block.
pub(super) struct Client {
    connection: Arc<Connection>,
    thread: RequestThread,
}

struct Connection {
    http: reqwest::Client,
    url: Url,
    credentials: Credentials,
    deadline: Duration,
    clock: Arc<dyn Clock>,
    next_renewal: Mutex<Duration>,
}

/// The body of a successful answer.
pub(super) struct Answer {
    operation: &'static str,
    body: Zeroizing<Vec<u8>>,
}

impl Answer {
    pub(super) fn json<T: DeserializeOwned>(&self) -> Result<T, KmsError> {
        serde_json::from_slice(&self.body).map_err(|_| self.malformed())
    }

    pub(super) const fn malformed(&self) -> KmsError {
        KmsError::Malformed { operation: self.operation, status: 200 }
    }
}

impl Client {
    pub(super) fn start(config: &KmsConfig, clock: Arc<dyn Clock>) -> Result<Self, KmsError> {
        let http = client_builder(config.ca_file.as_deref())?
            .build()
            .map_err(|error| KmsError::Setup(with_causes(&error)))?;
        let url = Url::parse(&config.url()).map_err(|error| KmsError::Setup(error.to_string()))?;
        let connection = Connection {
            credentials: Credentials::new(&config.credentials, &config.aws_region, &http)?,
            http,
            url,
            deadline: config.deadline,
            clock,
            next_renewal: Mutex::default(),
        };
        let thread =
            RequestThread::start("aws-kms").map_err(|error| KmsError::Setup(error.to_string()))?;
        Ok(Self { connection: Arc::new(connection), thread })
    }

    /// Returns the source of the credentials in words.
    pub(super) fn credentials(&self) -> String {
        self.connection.credentials.description()
    }

    pub(super) fn send(&self, operation: &'static str, body: &Value) -> Result<Answer, KmsError> {
        let connection = Arc::clone(&self.connection);
        let body = Zeroizing::new(body.to_string());
        let outcome = self.thread.wait(async move { connection.send(operation, &body).await });
        outcome.unwrap_or_else(|| Err(KmsError::Setup("its task has ended".to_owned())))
    }
}

impl Connection {
    /// Sends a request. Sends it once more if new credentials or another of KMS's servers may help.
    async fn send(&self, operation: &'static str, body: &str) -> Result<Answer, KmsError> {
        let started = self.clock.monotonic();
        let error = match Box::pin(self.attempt(operation, body)).await {
            Ok(answer) => return Ok(answer),
            Err(error) => error,
        };
        let now = self.clock.monotonic();
        if error.has_stale_credentials() {
            self.renew_credentials(now);
        } else {
            // After a slow failure, a second attempt would probably end after the caller's
            // deadline.
            let has_time = now.saturating_sub(started) < self.deadline / 2;
            let is_away = matches!(error, KmsError::Unavailable { .. });
            if !is_away || !has_time || operation == CREATE_KEY {
                return Err(error);
            }
        }
        Box::pin(self.attempt(operation, body)).await
    }

    fn renew_credentials(&self, now: Duration) {
        let mut next = lock(&self.next_renewal);
        if now >= *next {
            *next = now.saturating_add(RENEWAL_PAUSE);
            self.credentials.invalidate();
        }
    }

    async fn attempt(&self, operation: &'static str, body: &str) -> Result<Answer, KmsError> {
        let endpoint = || self.url.origin().ascii_serialization();
        let unavailable = |cause| KmsError::Unavailable { operation, endpoint: endpoint(), cause };
        let mut request = self
            .http
            .post(self.url.clone())
            .header(CONTENT_TYPE, "application/x-amz-json-1.1")
            .header("x-amz-target", format!("TrentService.{operation}"))
            .body(body.to_owned())
            .build()
            .map_err(|error| KmsError::Setup(with_causes(&error)))?;
        // The wait for credentials has a limit of its own. A shorter one would cancel each renewal.
        self.credentials.sign("kms", &mut request).await?;
        // The session token is kept so that it can be removed from an error message of KMS.
        let token = request.headers().get("x-amz-security-token").cloned();
        let deadline = if operation == CREATE_KEY { CREATE_MAX } else { self.deadline };
        let (status, body) = match within(deadline, self.exchange(request)).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(error)) if is_refused_certificate(&error) => {
                let cause = with_causes(&error.without_url());
                return Err(KmsError::Untrusted { endpoint: endpoint(), cause });
            }
            Ok(Err(error)) => return Err(unavailable(with_causes(&error.without_url()))),
            Err(_) => {
                return Err(unavailable(format!("no answer within {} s", deadline.as_secs())));
            }
        };
        if body.len() > BODY_BYTES_MAX {
            return Err(KmsError::Malformed { operation, status: status.as_u16() });
        }
        if status == StatusCode::OK {
            return Ok(Answer { operation, body });
        }
        let token = token.as_ref().and_then(|value| value.to_str().ok());
        Err(refusal(operation, &endpoint(), status, &body, token))
    }

    /// Returns the status and the body. It stops reading a body that is too long.
    async fn exchange(
        &self,
        request: Request,
    ) -> reqwest::Result<(StatusCode, Zeroizing<Vec<u8>>)> {
        let mut response = self.http.execute(request).await?;
        let mut body = Zeroizing::new(Vec::new());
        while body.len() <= BODY_BYTES_MAX
            && let Some(chunk) = response.chunk().await?
        {
            body.extend_from_slice(&chunk);
        }
        Ok((response.status(), body))
    }
}

/// Returns the first line of a message, up to where it quotes the request, and without the session token.
fn without_credentials(message: &str, token: Option<&str>) -> String {
    let line = message.lines().next().unwrap_or_default();
    let line = match token {
        Some(token) if !token.is_empty() => line.replace(token, "[session token]"),
        _ => line.to_owned(),
    };
    let lower = line.to_ascii_lowercase();
    let quotation = QUOTATIONS.into_iter().filter_map(|words| lower.find(words)).min();
    one_line(line.get(..quotation.unwrap_or(line.len())).unwrap_or_default())
}

/// Returns the error for an answer that is no success. `token` is the request's session token.
fn refusal(
    operation: &'static str,
    endpoint: &str,
    status: StatusCode,
    body: &[u8],
    token: Option<&str>,
) -> KmsError {
    let json: Value = serde_json::from_slice(body).unwrap_or_default();
    let text = |name: &str| json.get(name).and_then(Value::as_str);
    // The protocol permits a namespace before the code, and a URL after it.
    let code = text("__type")
        .and_then(|name| name.split(':').next()?.rsplit('#').next())
        .map(one_line)
        .filter(|code| !code.is_empty());
    let message = text("message").or_else(|| text("Message")).unwrap_or_default();
    let status_text = || format!("status {}", status.as_u16());
    if is_throttling(status.as_u16(), code.as_deref()) {
        return KmsError::Throttled { operation, code: code.unwrap_or_else(status_text) };
    }
    if status.is_server_error() {
        let code = code.map(|code| format!(", {code}")).unwrap_or_default();
        let cause = format!("{}{code}", status_text());
        return KmsError::Unavailable { operation, endpoint: endpoint.to_owned(), cause };
    }
    let Some(code) = code else {
        return KmsError::Malformed { operation, status: status.as_u16() };
    };
    // A message about invalid input may quote a token or a secret anywhere.
    let may_quote = code == "IncompleteSignatureException"
        || (code == "ValidationException" && matches!(operation, "Encrypt" | "Sign"));
    let kept = without_credentials(message, token);
    let said = if message.is_empty() {
        "no message".to_owned()
    } else if may_quote || kept.is_empty() {
        "its message may quote the request".to_owned()
    } else {
        kept
    };
    let is_skew = ["Signature expired", "Signature not yet current"]
        .into_iter()
        .any(|words| message.starts_with(words));
    if is_skew || code == "RequestExpired" {
        return KmsError::ClockSkew { operation, code, said };
    }
    KmsError::Refused { operation, code, said }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn refused(status: u16, code: &str, message: &str) -> KmsError {
        let body = json!({ "__type": code, "Message": message }).to_string();
        refusal(
            "Sign",
            "https://kms",
            StatusCode::from_u16(status).unwrap(),
            body.as_bytes(),
            Some("planted-token"),
        )
    }

    #[test]
    fn a_refusal_has_the_code_of_kms() {
        let error = refused(400, "com.amazonaws.kms#DisabledException:http://x/", "k is disabled.");
        assert!(error.to_string().contains("(DisabledException: k is disabled.)"), "{error}");
        let error = refused(500, "KMSInternalException", "");
        assert!(error.is_transient() && error.to_string().contains("KMSInternalException"));
        assert!(refused(400, "ThrottlingException", "").is_throttled());
        let server = "STS".to_owned();
        let reason = "status 400".to_owned();
        let of_sts = KmsError::from(exequatur_aws::CredentialsError::Throttled { server, reason });
        assert!(of_sts.is_throttled() && of_sts.is_transient());
        assert!(!refused(400, "LimitExceededException", "").is_transient());
        let page = refusal("Sign", "https://kms", StatusCode::NOT_FOUND, b"<html>", None);
        assert!(matches!(page, KmsError::Malformed { status: 404, .. }));
    }

    #[test]
    fn a_refusal_does_not_quote_the_request() {
        for (code, message) in [
            ("InvalidSignatureException", "No match.\n\nx-amz-security-token:planted"),
            ("InvalidSignatureException", "No match. The Canonical String is 'POST / planted'"),
            ("InvalidSignatureException", "X-Amz-Security-Token:planted"),
            ("AccessDeniedException", "Denied for Credential=planted/20260615"),
            ("UnrecognizedClientException", "The token planted-token is invalid"),
            ("IncompleteSignatureException", "Authorization=planted"),
            ("ValidationException", "Value 'planted' at 'Message' failed"),
        ] {
            let said = refused(400, code, message).to_string();
            assert!(said.contains(code) && !said.contains("planted"), "{said}");
        }
        let skew = "Signature expired: 1 is now earlier than 2 x-amz-security-token:planted";
        let said = refused(400, "InvalidSignatureException", skew).to_string();
        assert!(said.contains("1 is now earlier than 2): set this machine's clock"), "{said}");
    }
}
