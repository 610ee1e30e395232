//! Signs tokens and responses. No other module has access to the signers.
//!
//! A token is signed only for a [`RecordedValue`] authorization, and only a durable write creates
//! one. Code that issues a token without a record does not compile.

use std::sync::{Arc, Mutex};

use exequatur_core::{
    oauth::{TYP_EVIDENCE, TYP_INCIDENT, TYP_INTROSPECTION},
    time::UnixTime,
};
use exequatur_exchange::{
    authorization::Authorization,
    introspection::Introspection,
    signature_cache::{GenuineJws, SignatureCache},
    token::OpaqueToken,
};
use exequatur_keystore::{Outage, SignError, Signer};
use exequatur_ledger::KeyPurpose;
use exequatur_platform::{
    clock::Clock,
    failpoint,
    sync::lock,
    telemetry::{
        metrics::SignerMeters,
        spans::{Outcome, Span},
    },
};
use exequatur_policy::region_policy::RegionPolicy;
use exequatur_verify::jose::{SignedToken, SigningInput, UnverifiedJws};
use futures_util::future::join_all;
use prometheus_client::metrics::gauge::Gauge;
use serde::Serialize;

use crate::{
    audit::RecordedValue,
    keyring::{KeyRing, Signers},
    statement::{Evidence, IncidentReport, Statement},
};

/// Signs tokens, border grants and introspection responses.
pub struct Issuer {
    signers: Signers,
    meters: SignerMeters,
    clock: Arc<dyn Clock>,
    signed: Mutex<SignatureCache>,
}

/// Counts a signature in the gauge until it ends, even if no caller waits for it.
struct PendingSignature<'m>(&'m Gauge);

impl<'m> PendingSignature<'m> {
    fn begin(gauge: &'m Gauge) -> Self {
        gauge.inc();
        Self(gauge)
    }
}

impl Drop for PendingSignature<'_> {
    fn drop(&mut self) {
        self.0.dec();
    }
}

/// The reason why a token or response was not signed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IssueError {
    /// The key was retired after the decision, or does not exist.
    #[error("the key that was chosen to sign has been retired, or does not exist")]
    KeyEnded,
    /// The payload could not be serialised.
    #[error("cannot encode the payload as JSON")]
    Payload,
    /// The key store returned no signature.
    #[error(transparent)]
    Sign(#[from] SignError),
}

impl IssueError {
    /// Returns true if the key store works, but is too slow for the number of requests.
    #[must_use]
    pub const fn is_overload(&self) -> bool {
        matches!(self, Self::Sign(SignError::Unavailable(Outage::Overloaded)))
    }
}

/// The text of a token, as the client receives it.
#[derive(Debug)]
pub enum TokenText {
    /// A JWT that the region has signed.
    Signed(SignedToken),
    /// A random text. The claims of the token were saved with its record.
    Opaque(OpaqueToken),
}

impl TokenText {
    /// Returns the text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        match self {
            Self::Signed(token) => token.as_str(),
            Self::Opaque(token) => token.as_str(),
        }
    }
}

/// A token that may be sent, with its authorization.
#[derive(Debug)]
pub struct SignedAuthorization {
    /// The token.
    pub token: TokenText,
    /// The authorization for the token.
    pub authorization: Box<Authorization>,
}

impl Issuer {
    /// Creates an issuer with its keys.
    #[must_use]
    pub fn new(signers: Signers, meters: SignerMeters, clock: Arc<dyn Clock>) -> Self {
        Self { signers, meters, clock, signed: Mutex::default() }
    }

    /// Returns the JWS as genuine if this node signed it recently. Its key may have been retired
    /// since.
    pub fn recognise<'a>(&self, jws: &'a UnverifiedJws) -> Option<GenuineJws<'a>> {
        lock(&self.signed).recognise(jws)
    }

    /// Returns the key ring, which cannot sign.
    #[must_use]
    pub const fn keys(&self) -> &Arc<KeyRing> {
        self.signers.ring()
    }

    /// Returns true if so many messages wait for a signature that this token must be refused, and
    /// counts it as an overload then. Ask once, before it is recorded.
    #[must_use]
    pub fn sheds(&self, authorization: &Authorization) -> bool {
        let is_overloaded = self.signers.is_overloaded(&authorization.key);
        if is_overloaded {
            self.meters.overloads.inc();
        }
        is_overloaded
    }

    /// Signs a recorded token, or returns the opaque text that was recorded in its place.
    ///
    /// # Errors
    /// See [`IssueError`]. The record remains, and the caller records the failure.
    pub async fn issue(
        &self,
        recorded: RecordedValue<Box<Authorization>>,
        opaque: Option<OpaqueToken>,
    ) -> Result<SignedAuthorization, (Box<Authorization>, IssueError)> {
        let authorization = recorded.into_inner();
        if let Some(opaque) = opaque {
            return Ok(SignedAuthorization { token: TokenText::Opaque(opaque), authorization });
        }
        match self.sign(&authorization).await {
            Ok(token) => Ok(SignedAuthorization { token: TokenText::Signed(token), authorization }),
            Err(error) => Err((authorization, error)),
        }
    }

    async fn sign(&self, authorization: &Authorization) -> Result<SignedToken, IssueError> {
        let signer = self.signers.for_key_id(&authorization.key).ok_or(IssueError::KeyEnded)?;
        let input = &authorization.signing_input;
        let signing = async {
            failpoint!("token-sign");
            signer.sign(input.as_bytes()).await
        };
        let signature = self.measured(signing).await?;
        failpoint!("token-signed");
        let token = input.with_signature(&signature);
        // The node recognises its own token later, and then need not verify the signature.
        lock(&self.signed).remember(&token);
        Ok(token)
    }

    /// Signs an introspection response for `caller` (RFC 9701 section 5). All revocations up to
    /// `as_of` are known.
    pub async fn sign_introspection(
        &self,
        policy: &RegionPolicy,
        caller: &str,
        answer: &Introspection,
        now: UnixTime,
        as_of: UnixTime,
    ) -> Result<SignedToken, IssueError> {
        let payload = answer.to_signed_payload(policy, caller, now, as_of);
        let signer = self.signers.for_purpose(KeyPurpose::Response).ok_or(IssueError::KeyEnded)?;
        let input =
            SigningInput::new(signer.algorithm(), TYP_INTROSPECTION, signer.key_id(), &payload)
                .map_err(|_| IssueError::Payload)?;
        let signature = self.measured(signer.sign(input.as_bytes())).await?;
        Ok(input.with_signature(&signature))
    }

    /// Signs a statement for auditors with the region's audit key.
    pub async fn sign_evidence(&self, evidence: &Evidence) -> Result<SignedToken, IssueError> {
        self.sign_statement(TYP_EVIDENCE, evidence).await
    }

    /// Signs a report that this node has made from the region's database, with the same key.
    pub async fn sign_incident(&self, report: &IncidentReport) -> Result<SignedToken, IssueError> {
        self.sign_statement(TYP_INCIDENT, report).await
    }

    async fn sign_statement<T: Serialize + Sync>(
        &self,
        typ: &str,
        content: &T,
    ) -> Result<SignedToken, IssueError> {
        let signer = self.signers.for_purpose(KeyPurpose::Audit).ok_or(IssueError::KeyEnded)?;
        let statement = Statement::new(content, signer.as_ref());
        let input = SigningInput::new(signer.algorithm(), typ, signer.key_id(), &statement)
            .map_err(|_| IssueError::Payload)?;
        let signature = self.measured(signer.sign(input.as_bytes())).await?;
        Ok(input.with_signature(&signature))
    }

    /// Signs a text that is no token with the keys for access tokens and status lists, and with
    /// `others`. The signatures are discarded.
    ///
    /// # Errors
    /// The first failure that is not caused by load.
    pub async fn test_keys(&self, others: Vec<Arc<dyn Signer>>) -> Result<(), SignError> {
        let purposes = [KeyPurpose::AccessToken, KeyPurpose::StatusList];
        let mut keys = others;
        keys.extend(purposes.into_iter().filter_map(|purpose| self.signers.for_purpose(purpose)));
        keys.sort_by(|one, other| one.key_id().cmp(other.key_id()));
        keys.dedup_by(|one, other| one.key_id() == other.key_id());
        let signed = join_all(keys.iter().map(|key| key.sign(b"exequatur test of a key"))).await;
        signed.into_iter().try_for_each(|signed| match signed {
            Ok(_) | Err(SignError::Unavailable(Outage::Overloaded)) => Ok(()),
            Err(error) => Err(error),
        })
    }

    async fn measured(
        &self,
        signing: impl Future<Output = Result<Vec<u8>, SignError>>,
    ) -> Result<Vec<u8>, SignError> {
        let started = self.clock.monotonic();
        let pending = PendingSignature::begin(&self.meters.pending);
        let span = Span::signature();
        let signed = signing.await;
        span.end(match &signed {
            Ok(_) => Outcome::Done,
            Err(SignError::Unavailable(Outage::Overloaded)) => Outcome::Overloaded,
            Err(SignError::Unavailable(Outage::DeadlinePassed)) => Outcome::TimedOut,
            Err(_) => Outcome::Failed,
        });
        drop(pending);
        match &signed {
            Ok(_) => {
                let took = self.clock.monotonic().saturating_sub(started);
                self.meters.sign_seconds.observe(took.as_secs_f64());
            }
            // The load is the cause, and not the key store.
            Err(SignError::Unavailable(Outage::Overloaded)) => {
                self.meters.overloads.inc();
            }
            Err(_) => {
                self.meters.failures.inc();
            }
        }
        signed
    }
}
