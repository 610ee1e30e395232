//! Client authentication (RFC 6749 section 2.3, RFC 7523 section 2.2 with RFC 10070, RFC 8705
//! section 2, draft-ietf-oauth-attestation-based-client-auth).
//!
//! All endpoints use this module. A client assertion that the client itself signed is accepted once:
//! the caller receives a replay entry, which it must save durably before it acts on the request.

mod attested;
mod secret;
pub(crate) mod workload;

use std::{fmt, sync::Arc};

use exequatur_core::{
    oauth::{CLIENT_ASSERTION_JWT_BEARER, CLIENT_ASSERTION_JWT_SPIFFE},
    refusal::{self, Refusal, RefusalCause, RefusalId},
    time::{Ttl, UnixTime},
};
use exequatur_policy::{
    client::{
        AssertionAudience, CertificateName, Client, ClientAuth, ClientId, ClientKeys,
        KnownCertificate, SecretHash,
    },
    region_policy::RegionPolicy,
    trust::{Provider, TimeFault, check_times},
};
use exequatur_verify::jose::{
    JwkSet, KeyId, UnverifiedJws, VerifiableAlgorithm, VerificationError,
};
use serde_json::Value;
use zeroize::Zeroizing;

use crate::{
    binding::{Confirmation, ProvedKey},
    cause,
    single_use::{Replay, replay_key},
};

pub use attested::{Attestation, challenged_until};
pub use secret::{SECRET_CHARS, SecretFault, check_secret};

/// Longest lifetime of a client assertion. Minutes would suffice, but Authlib sets an hour. Each
/// assertion can be used only once, which limits the value of a stolen one.
const ASSERTION_LIFETIME_MAX: Ttl = Ttl::from_seconds(3_600);
/// Maximum time that a client's clock may be ahead. FAPI 2.0 asks to accept 10 s and refuse 60 s.
const ASSERTION_SLACK: Ttl = Ttl::from_seconds(30);
/// Longest `jti` of an assertion, in bytes.
const JTI_BYTES_MAX: usize = 128;
/// Accepted `typ` values of an assertion. `typ` may be missing (RFC 10070 section 4).
const ASSERTION_TYP: [&str; 2] = ["client-authentication+jwt", "jwt"];
/// The hash that is checked for an unknown client, so that the response takes as long as for a
/// known one.
const NO_SECRET: SecretHash = SecretHash { salt: [0; 16], hash: [0; 32] };
/// The cause of a refusal whose client is not registered.
const UNKNOWN_CLIENT: &str = "no client of this region has the id in the request";

/// The source of the public keys that verify an assertion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeySource<'policy> {
    /// The client, or its attester, publishes them at this URL.
    Client(&'policy str),
    /// This provider publishes them.
    Provider(&'policy str),
}

/// How a request presents a signed credential. Its claims must not decide this, because its signer
/// chooses them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CredentialKind {
    /// `client_assertion`, which the client or its platform has signed.
    Assertion,
    /// `OAuth-Client-Attestation`, which only the client's attester may sign.
    Attestation,
}

impl CredentialKind {
    /// Returns the provider whose keys verify the credential, if it is the token of a platform.
    fn provider<'policy>(
        self,
        policy: &'policy RegionPolicy,
        jws: &UnverifiedJws,
    ) -> Option<&'policy Provider> {
        match self {
            Self::Assertion => workload::claimed_provider(policy, jws.payload()),
            Self::Attestation => None,
        }
    }
}

/// The key that an assertion or attestation claims. Nothing is verified.
#[derive(Clone, Debug)]
pub struct ClaimedKey<'policy> {
    /// Where the key is published.
    pub source: KeySource<'policy>,
    /// The `kid` of the header; `None` if the algorithm is not accepted, because no key helps then.
    pub kid: Option<String>,
}

impl<'policy> ClaimedKey<'policy> {
    /// Reads an assertion or attestation. Returns `None` if no keys need to be fetched for it.
    #[must_use]
    pub fn read(policy: &'policy RegionPolicy, kind: CredentialKind, text: &str) -> Option<Self> {
        let jws = UnverifiedJws::parse(text).ok()?;
        let source = match kind.provider(policy, &jws) {
            Some(provider) => KeySource::Provider(&provider.iss),
            None => {
                let client = ClientId::new(jws.payload().get("sub")?.as_str()?);
                KeySource::Client(policy.published_keys(&client)?)
            }
        };
        let is_accepted =
            accepted_algorithms(policy, kind, &jws).contains(&jws.claimed_algorithm());
        Some(Self { source, kid: jws.kid().filter(|_| is_accepted).map(str::to_owned) })
    }
}

/// Returns whether newer keys than these may verify an assertion or attestation. No key does if the
/// algorithm is not accepted.
#[must_use]
pub fn needs_newer_keys(
    policy: &RegionPolicy,
    kind: CredentialKind,
    text: &str,
    keys: &JwkSet,
) -> bool {
    let Ok(jws) = UnverifiedJws::parse(text) else { return false };
    let verified = keys.verify(&jws, accepted_algorithms(policy, kind, &jws));
    !matches!(verified, Ok(_) | Err(VerificationError::Algorithm))
}

/// Returns the algorithms of the party that an assertion or attestation names.
fn accepted_algorithms<'policy>(
    policy: &'policy RegionPolicy,
    kind: CredentialKind,
    jws: &UnverifiedJws,
) -> &'policy [VerifiableAlgorithm] {
    if let Some(provider) = kind.provider(policy, jws) {
        return &provider.algorithms;
    }
    let id = jws.payload().get("sub").and_then(Value::as_str).unwrap_or_default();
    let auth = policy.clients.get(&ClientId::new(id)).map(|client| &client.auth);
    let Some(
        ClientAuth::PrivateKeyJwt { algorithms, .. } | ClientAuth::Attested { algorithms, .. },
    ) = auth
    else {
        return &[];
    };
    algorithms
}

/// The client credentials of a request.
#[derive(Clone)]
pub enum ClientCredentials {
    /// No credentials.
    Absent,
    /// `client_assertion` and its type, and the `client_id` parameter if sent.
    Assertion {
        /// `client_assertion_type`
        kind: String,
        /// `client_assertion`
        assertion: Zeroizing<String>,
        /// `client_id`
        client_id: Option<String>,
        /// The keys that were fetched for the assertion, if any: see [`ClaimedKey`].
        published: Option<Arc<JwkSet>>,
    },
    /// An attestation of a client instance, and the instance's proof.
    Attestation(Attestation),
    /// The certificate of the connection, and the `client_id` parameter.
    Certificate {
        /// `client_id`
        client_id: String,
        /// The certificate.
        certificate: ProvedCertificate,
    },
    /// A client secret, from the `Authorization` header or the body.
    Secret {
        /// `client_id`
        client_id: String,
        /// `client_secret`
        secret: Zeroizing<String>,
    },
    /// More than one kind of credentials.
    Several,
}

/// A TLS client certificate. The peer has proved possession of its key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProvedCertificate {
    /// SHA-256 of its DER form.
    pub sha256: [u8; 32],
    /// The names in the certificate.
    pub names: Vec<CertificateName>,
    /// True if the certificate is valid now, is for client authentication, and was signed by an
    /// authority of the client that `client_id` names.
    pub signed_for_client: bool,
}

impl fmt::Debug for ClientCredentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Absent => "Absent",
            Self::Assertion { .. } => "Assertion(redacted)",
            Self::Attestation(_) => "Attestation(redacted)",
            Self::Certificate { .. } => "Certificate",
            Self::Secret { .. } => "Secret(redacted)",
            Self::Several => "Several",
        })
    }
}

/// An authenticated client. Only [`authenticate`] creates this value, and rehearsals, which issue
/// no tokens.
#[derive(Clone, Debug)]
pub struct AuthenticatedClient<'policy> {
    client: &'policy Client,
    replay: Option<Replay>,
    bound_to: Option<Confirmation>,
    /// The key of the client instance, if instances are attested.
    instance: Option<KeyId>,
}

/// An authenticated client, apart from the policy that has its permissions. With it, another policy
/// can decide the same request.
#[derive(Clone, Debug)]
pub struct DetachedClient {
    id: ClientId,
    replay: Option<Replay>,
    bound_to: Option<Confirmation>,
    instance: Option<KeyId>,
}

impl DetachedClient {
    /// Copies the result of a client's authentication.
    #[must_use]
    pub fn new(client: &AuthenticatedClient<'_>) -> Self {
        let AuthenticatedClient { client, replay, bound_to, instance } = client.clone();
        Self { id: client.id.clone(), replay, bound_to, instance }
    }

    /// Returns the client's id.
    #[must_use]
    pub const fn id(&self) -> &ClientId {
        &self.id
    }

    /// Returns the client with the permissions that a policy gives it. Its credentials are not
    /// checked again, so nothing may be issued to it.
    ///
    /// # Errors
    /// The policy has no such client.
    pub fn attach<'p>(&self, policy: &'p RegionPolicy) -> Result<AuthenticatedClient<'p>, Refusal> {
        let Self { id, replay, bound_to, instance } = self.clone();
        let client =
            policy.clients.get(&id).ok_or_else(|| authentication_failure(UNKNOWN_CLIENT))?;
        Ok(AuthenticatedClient { client, replay, bound_to, instance })
    }
}

impl<'policy> AuthenticatedClient<'policy> {
    /// Treats a client as authenticated, for a rehearsal.
    pub(crate) const fn rehearsed(client: &'policy Client) -> Self {
        Self { client, replay: None, bound_to: None, instance: None }
    }

    /// Returns the registered client.
    #[must_use]
    pub const fn client(&self) -> &'policy Client {
        self.client
    }

    /// Returns the certificate with which the client authenticated. Tokens are bound to this
    /// certificate unless the request proves another key.
    #[must_use]
    pub fn proved(&self) -> Option<ProvedKey> {
        self.bound_to.clone().map(|confirmation| ProvedKey { confirmation, replay: None })
    }

    /// Returns the client instance, if instances have attested keys.
    #[must_use]
    pub const fn instance(&self) -> Option<&KeyId> {
        self.instance.as_ref()
    }

    /// Returns the replay entry of the credentials. It must be saved before the request takes
    /// effect.
    #[must_use]
    pub const fn replay(&self) -> Option<Replay> {
        self.replay
    }
}

/// Checks a client's credentials.
///
/// # Errors
/// Returns the refusal. An unknown client and a wrong secret have the same id.
pub fn authenticate<'policy>(
    policy: &'policy RegionPolicy,
    credentials: &ClientCredentials,
    now: UnixTime,
) -> Result<AuthenticatedClient<'policy>, Refusal> {
    match credentials {
        ClientCredentials::Absent => Err(refusal::CLIENT_AUTHENTICATION_MISSING.into()),
        ClientCredentials::Several => Err(refusal::CLIENT_AUTHENTICATION_REPEATED.into()),
        ClientCredentials::Certificate { client_id, certificate } => {
            by_certificate(policy, client_id, certificate)
        }
        ClientCredentials::Secret { client_id, secret } => by_secret(policy, client_id, secret),
        ClientCredentials::Attestation(brought) => attested::by_attestation(policy, brought, now),
        ClientCredentials::Assertion { kind, assertion, client_id, published } => {
            let jws = UnverifiedJws::parse(assertion)
                .map_err(|fault| authentication_failure(fault.to_string()))?;
            let client_id = client_id.as_deref();
            let keys = published.as_deref();
            // A client that signs its own assertions is both issuer and subject.
            let is_own = jws.payload().get("iss") == jws.payload().get("sub");
            match kind.as_str() {
                CLIENT_ASSERTION_JWT_BEARER if is_own => {
                    by_assertion(policy, &jws, client_id, keys, now)
                }
                CLIENT_ASSERTION_JWT_BEARER | CLIENT_ASSERTION_JWT_SPIFFE => {
                    if let Some(refusal) = wrong_subject(policy, &jws) {
                        return Err(refusal);
                    }
                    workload::by_token(policy, jws, client_id, keys, now)
                }
                _ => {
                    let accepted = [CLIENT_ASSERTION_JWT_BEARER, CLIENT_ASSERTION_JWT_SPIFFE];
                    let accepted = cause::format_names(accepted);
                    Err(authentication_failure(format!(
                        "`client_assertion_type` is none of {accepted}"
                    )))
                }
            }
        }
    }
}

/// Returns the refusal of invalid credentials.
fn authentication_failure(cause: impl Into<RefusalCause>) -> Refusal {
    refusal::CLIENT_AUTHENTICATION_FAILED.because(cause)
}

fn by_certificate<'policy>(
    policy: &'policy RegionPolicy,
    client_id: &str,
    certificate: &ProvedCertificate,
) -> Result<AuthenticatedClient<'policy>, Refusal> {
    let client = policy.clients.get(&ClientId::new(client_id));
    let client = client.ok_or_else(|| authentication_failure(UNKNOWN_CLIENT))?;
    let unknown = match &client.auth {
        ClientAuth::Certificate(KnownCertificate::Itself(known)) => {
            let is_known = known.contains(&certificate.sha256);
            (!is_known).then_some("the certificate is not one that `auth` lists")
        }
        ClientAuth::Certificate(KnownCertificate::SignedFor { name, .. }) => {
            if !certificate.signed_for_client {
                Some("the certificate has expired, or no authority in `auth` has signed it")
            } else if !certificate.names.iter().any(|is| name.is(is)) {
                Some("the certificate does not have the name in `auth`")
            } else {
                None
            }
        }
        ClientAuth::Attested { .. }
        | ClientAuth::PrivateKeyJwt { .. }
        | ClientAuth::Secret { .. }
        | ClientAuth::Workload(_) => Some("it sent only a certificate, which `auth` does not list"),
    };
    if let Some(cause) = unknown {
        return Err(authentication_failure(cause).with_party(client.id.as_str()));
    }
    // The client has proved the certificate's key, so its tokens are bound to the certificate
    // (RFC 8705 section 3).
    let bound_to = Some(Confirmation::from_certificate_digest(&certificate.sha256));
    Ok(AuthenticatedClient { client, replay: None, bound_to, instance: None })
}

fn by_secret<'policy>(
    policy: &'policy RegionPolicy,
    client_id: &str,
    secret: &str,
) -> Result<AuthenticatedClient<'policy>, Refusal> {
    let client = policy.clients.get(&ClientId::new(client_id));
    let registered = match client.map(|client| &client.auth) {
        Some(ClientAuth::Secret { hashes }) => Some(hashes.as_slice()),
        Some(
            ClientAuth::Attested { .. }
            | ClientAuth::Certificate(_)
            | ClientAuth::PrivateKeyJwt { .. }
            | ClientAuth::Workload(_),
        )
        | None => None,
    };
    // The hash is computed before an unknown client is refused: see `NO_SECRET`.
    let hashes = registered.unwrap_or(&[NO_SECRET]);
    let form = check_secret(secret);
    // Every hash is compared, even after a match, so the duration does not show which one has
    // matched.
    let matches = hashes.iter().filter(|hash| hash.matches(secret)).count();
    let Some(client) = client else { return Err(authentication_failure(UNKNOWN_CLIENT)) };
    let refusal = match (registered, form) {
        (None, _) => authentication_failure("it sent a secret, but `auth` lists another method"),
        _ if matches == 0 => {
            authentication_failure("the secret does not match a hash in `secret_sha256`")
        }
        // Only the operator learns this. An answer that differed would confirm a guessed password.
        (_, Err(fault)) => authentication_failure(format!(
            "the secret matches its hash, but is not accepted, because {fault}. \
             `exequatur config rotate-secret` creates another one"
        )),
        (Some(_), Ok(())) => {
            return Ok(AuthenticatedClient {
                client,
                replay: None,
                bound_to: None,
                instance: None,
            });
        }
    };
    Err(refusal.with_party(client.id.as_str()))
}

fn by_assertion<'policy>(
    policy: &'policy RegionPolicy,
    jws: &UnverifiedJws,
    client_id: Option<&str>,
    published: Option<&JwkSet>,
    now: UnixTime,
) -> Result<AuthenticatedClient<'policy>, Refusal> {
    let iss = jws.payload().get("iss").and_then(Value::as_str);
    let iss = iss.ok_or_else(|| {
        authentication_failure("`iss` of the assertion is missing or is not a text")
    })?;
    // An unknown id is refused sooner than a bad signature, which reveals registered ids. Client
    // ids are not secret (RFC 6749 section 2.2).
    let client = policy
        .clients
        .get(&ClientId::new(iss))
        .ok_or_else(|| authentication_failure(UNKNOWN_CLIENT))?;
    // If `client_id` is sent, it must name the same client (RFC 7521 section 4.2).
    if client_id.is_some_and(|id| id != iss) {
        return Err(authentication_failure("`client_id` is not `iss` of the assertion")
            .with_party(client.id.as_str()));
    }
    let checked = check_assertion(policy, client, jws, published, now);
    let replay = Some(checked.map_err(|refusal| refusal.with_party(client.id.as_str()))?);
    Ok(AuthenticatedClient { client, replay, bound_to: None, instance: None })
}

/// Returns the refusal of an assertion that a client has signed for another `sub`, or for none.
/// Published keys are fetched by `sub`, so only listed keys can show who has signed it.
fn wrong_subject(policy: &RegionPolicy, jws: &UnverifiedJws) -> Option<Refusal> {
    let client = policy.clients.get(&ClientId::new(jws.issuer()?))?;
    let ClientAuth::PrivateKeyJwt { keys: ClientKeys::Listed(keys), algorithms, .. } = &client.auth
    else {
        return None;
    };
    // The cause is disclosed to the sender, so the signature must show that it is the client.
    let is_wrong = jws.payload().get("sub") != jws.payload().get("iss")
        && workload::claimed_provider(policy, jws.payload()).is_none()
        && keys.verify(jws, algorithms).is_ok();
    is_wrong.then(|| {
        let refusal = authentication_failure("`sub` of the assertion must be the client's id");
        refusal.disclosed().with_party(client.id.as_str())
    })
}

/// Checks an assertion that a client has signed, and returns its replay entry.
fn check_assertion(
    policy: &RegionPolicy,
    client: &Client,
    jws: &UnverifiedJws,
    published: Option<&JwkSet>,
    now: UnixTime,
) -> Result<Replay, Refusal> {
    let ClientAuth::PrivateKeyJwt { keys, algorithms, audience } = &client.auth else {
        return Err(authentication_failure(
            "it signed an assertion, but `auth` lists another method",
        ));
    };
    let keys = match keys {
        ClientKeys::Listed(keys) => keys,
        ClientKeys::Published(_) => {
            published.ok_or_else(|| authentication_failure("it publishes no keys"))?
        }
    };
    keys.verify(jws, algorithms).map_err(|fault| {
        authentication_failure(cause::for_signature(fault, jws, algorithms, keys))
    })?;
    // The signature is the client's, so the client may learn what else is wrong.
    check_signed(policy, client, *audience, jws, now).map_err(Refusal::disclosed)
}

/// Checks the type and the claims of an assertion whose signature is valid.
fn check_signed(
    policy: &RegionPolicy,
    client: &Client,
    audience: AssertionAudience,
    jws: &UnverifiedJws,
    now: UnixTime,
) -> Result<Replay, Refusal> {
    // The client's key may sign other JWTs too, such as DPoP proofs (RFC 8725 section 3.11).
    if !typ_fits(jws) {
        let accepted = cause::format_names(ASSERTION_TYP);
        return Err(authentication_failure(format!(
            "`typ` of the assertion is none of {accepted}"
        )));
    }
    // Another server that has received an assertion of this client must not be able to use it here.
    // So this region must be the only audience.
    if !audience_fits(jws, policy, audience) {
        let remedy = if audience_fits(jws, policy, AssertionAudience::IssuerOrTokenEndpoint) {
            "It is the token endpoint, which needs `assertion_audience` in `auth` of the client"
        } else {
            ""
        };
        return Err(wrong_audience(policy).with_remedy(remedy));
    }
    let of_time = |fault| cause::for_time(fault, ASSERTION_SLACK, ASSERTION_LIFETIME_MAX);
    let expires = check_times(jws.payload(), now, ASSERTION_SLACK, ASSERTION_LIFETIME_MAX);
    let expires = expires
        .map_err(|fault| out_of_time(fault, refusal::CLIENT_ASSERTION_TIME, of_time(fault)))?;
    // The replay entry is kept until `exp`, so `exp` is limited also if there is no `iat`.
    if expires > now.plus(ASSERTION_LIFETIME_MAX).plus(ASSERTION_SLACK) {
        let text = format!("`exp` is more than {ASSERTION_LIFETIME_MAX} in the future");
        return Err(refusal::CLIENT_ASSERTION_TIME.because(text));
    }
    let jti = jws.payload().get("jti");
    let jti = jti.ok_or_else(|| authentication_failure("`jti` of the assertion is missing"))?;
    let jti = jti.as_str().filter(|jti| (1..=JTI_BYTES_MAX).contains(&jti.len()));
    let jti = jti.ok_or_else(|| {
        authentication_failure(format!(
            "`jti` of the assertion is not a text of 1 to {JTI_BYTES_MAX} bytes"
        ))
    })?;
    // The key includes the client, so one client cannot use up the `jti` of another. It omits the
    // endpoint, so an assertion cannot be used again at another one.
    let key = replay_key("client_assertion", client.id.as_str(), jti);
    // `iat` is optional (RFC 7523 section 3). Without it, the assertion is as old as it can be.
    let not_before = || jws.payload().get("nbf").and_then(exequatur_verify::jose::numeric_date);
    let made_at = exequatur_policy::trust::issued_at(jws.payload()).or_else(not_before);
    let made_at = made_at.or(Some(expires.minus(ASSERTION_LIFETIME_MAX)));
    Ok(Replay { key, made_at, expires, refusal: refusal::CLIENT_ASSERTION_REPLAYED })
}

/// Returns the refusal of a signed credential with unacceptable times. `id` is for a credential that
/// is valid at another time.
fn out_of_time(fault: TimeFault, id: RefusalId, cause: RefusalCause) -> Refusal {
    if fault.is_malformed() { authentication_failure(cause) } else { id.because(cause) }
}

/// Returns the refusal of an assertion for another server.
fn wrong_audience(policy: &RegionPolicy) -> Refusal {
    let text = format!("`aud` is not `{}` alone", policy.issuer);
    refusal::CLIENT_ASSERTION_AUDIENCE.because(text)
}

fn typ_fits(jws: &UnverifiedJws) -> bool {
    jws.short_typ().is_none_or(|typ| ASSERTION_TYP.contains(&typ.as_str()))
}

fn audience_fits(jws: &UnverifiedJws, policy: &RegionPolicy, rule: AssertionAudience) -> bool {
    sole_audience(jws).is_some_and(|sole| {
        sole == policy.issuer
            || (rule == AssertionAudience::IssuerOrTokenEndpoint && sole == policy.token_endpoint())
    })
}

/// Returns `aud` if it has one value. Several libraries send a single value as an array.
fn sole_audience(jws: &UnverifiedJws) -> Option<&str> {
    let audience = jws.payload().get("aud")?;
    match audience.as_array().map(Vec::as_slice) {
        None => audience.as_str(),
        Some([one]) => one.as_str(),
        Some(_) => None,
    }
}
