//! Clients of a region and their authentication methods (RFC 6749 section 2.3, RFC 7523).

use std::{collections::BTreeMap, fmt, net::IpAddr, sync::Arc};

use aws_lc_rs::constant_time::verify_slices_are_equal;
use exequatur_core::time::Ttl;
use exequatur_verify::jose::{JwkSet, VerifiableAlgorithm, sha256};
use schemars::JsonSchema;
use serde::Deserialize;
use serde::Serialize;
use serde_json::{Map, Value};
use zeroize::Zeroizing;

use crate::{gateway::Route, trust::Marker};

/// The longest time for which a client may refresh tokens after a login.
pub const REFRESH_FOR_MAX: Ttl = Ttl::from_seconds(24 * 3_600);

/// The id of a client. It is unique in the federation.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(transparent)]
pub struct ClientId(Arc<str>);

impl ClientId {
    /// Creates a client id from the text of a `client_id`.
    #[must_use]
    pub fn new(text: &str) -> Self {
        Self(text.into())
    }

    /// Returns the id as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the client's number, which revocations use because replicated data contains no text. It
    /// is derived from the id, so it does not depend on the order of clients and is never reassigned.
    /// The configuration refuses two ids with the same number.
    #[must_use]
    pub fn number(&self) -> u32 {
        id_number(&self.0)
    }
}

impl From<ClientId> for Arc<str> {
    fn from(id: ClientId) -> Self {
        id.0
    }
}

/// Returns the number that represents an id in data that must not contain text.
#[must_use]
pub fn id_number(id: &str) -> u32 {
    let [a, b, c, d, ..] = sha256(id.as_bytes());
    u32::from_be_bytes([a, b, c, d])
}

impl fmt::Display for ClientId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A registered client.
#[derive(Clone, Debug)]
pub struct Client {
    /// The client id.
    pub id: ClientId,
    /// The authentication method.
    pub auth: ClientAuth,
    /// The allowed grants. The list is empty for a resource server that only introspects tokens.
    pub grants: Vec<Grant>,
    /// The ids of the resources for which the client may get tokens.
    pub resources: Vec<String>,
    /// The scopes that the client may get for itself.
    pub scopes: Vec<String>,
    /// The ids of the borders that the client may use.
    pub borders: Vec<String>,
    /// The client's names in global tokens. One must be the token's audience or authorized party.
    pub provider_ids: ProviderIds,
    /// Controls whether tokens name the client as actor.
    pub acts_as: ActorMode,
    /// The key-bound global tokens that the client may exchange.
    pub bound_subject: BoundSubject,
    /// The maximum time after a login for which the client may refresh tokens. `None` if the client
    /// gets no refresh tokens and needs a valid global token.
    pub refresh_for: Option<Ttl>,
    /// The client's tenant, if any. The client then gets tokens only for users of that tenant.
    pub tenant: Option<String>,
    /// The limit on the client's requests that cost a signature or a write to the database.
    pub rate: Rate,
    /// The limit on its checks of tokens, which cost neither.
    pub check_rate: Rate,
    /// The routes by which the client, as a gateway, may name a service.
    pub routes: Vec<Route>,
    /// The origins of the browser applications whose preflights the exported gateway answers.
    pub origins: Vec<String>,
    /// The proxies that verify the client's certificate in place of the node, if it asks as a
    /// gateway. An IPv4 address is never in its IPv6 form.
    pub certificate_forwarded_by: Vec<IpAddr>,
}

impl Client {
    /// Returns whether the client authenticates with a key of its own, and not with a secret or a
    /// bearer token. Those can be stolen from a request, and a key cannot.
    #[must_use]
    pub const fn has_key(&self) -> bool {
        match self.auth {
            ClientAuth::Attested { .. }
            | ClientAuth::Certificate(_)
            | ClientAuth::PrivateKeyJwt { .. } => true,
            ClientAuth::Secret { .. } | ClientAuth::Workload(_) => false,
        }
    }

    /// Returns the tokens of a provider that authenticate the client, if that is its method.
    #[must_use]
    pub const fn workload(&self) -> Option<&Workload> {
        let ClientAuth::Workload(workload) = &self.auth else { return None };
        Some(workload)
    }
}

/// The authentication method of a client.
#[derive(Clone)]
pub enum ClientAuth {
    /// `private_key_jwt` (RFC 7523 section 2.2).
    PrivateKeyJwt {
        /// The client's public keys.
        keys: ClientKeys,
        /// The accepted signature algorithms.
        algorithms: Vec<VerifiableAlgorithm>,
        /// The accepted `aud` of client assertions.
        audience: AssertionAudience,
    },
    /// `attest_jwt_client_auth`: the client has many instances, each with an attested key
    /// (draft-ietf-oauth-attestation-based-client-auth).
    Attested {
        /// The public keys of the attester.
        attester: ClientKeys,
        /// The accepted signature algorithms.
        algorithms: Vec<VerifiableAlgorithm>,
    },
    /// Mutual TLS (RFC 8705 section 2): the client proves possession of a certificate's key.
    Certificate(KnownCertificate),
    /// `client_secret_basic` or `client_secret_post` (RFC 6749 section 2.3.1).
    ///
    /// Both are always accepted. Go's x/oauth2 repeats every refused request with the secret in the
    /// body, and reports only the second answer. A refusal of that place would hide the real one,
    /// and would protect nothing, because the secret has been sent by then.
    Secret {
        /// The salted hashes of the valid secrets. There can be two, so that the client can rotate
        /// its secret.
        hashes: Vec<SecretHash>,
    },
    /// A token that a provider issued to the client, such as the token of a Kubernetes service
    /// account (RFC 7523 section 2.2, with the provider as issuer).
    Workload(Workload),
}

/// The tokens of a provider that authenticate a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Workload {
    /// The name of the provider.
    pub provider: String,
    /// The accepted values of `sub`.
    pub subject: WorkloadSubject,
    /// Requirements on other claims. A token must meet all of them, and those of the provider.
    pub required_claims: Vec<Marker>,
    /// The accepted `aud`.
    pub audience: AssertionAudience,
}

/// The values of `sub` that authenticate a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WorkloadSubject {
    /// Every value. Requirements on other claims select the jobs.
    Any,
    /// This value.
    Exact(String),
    /// The values that start with this text.
    Prefix(String),
}

/// The source of the public keys of a client or its attester.
#[derive(Clone, Debug)]
pub enum ClientKeys {
    /// The keys are in a file of the region.
    Listed(JwkSet),
    /// The keys are at this URL (`jwks_uri` of RFC 7591 section 2), so that their owner can replace
    /// them.
    Published(String),
}

/// The certificates that authenticate a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KnownCertificate {
    /// `self_signed_tls_client_auth`: the SHA-256 digests of the accepted certificates in DER form.
    /// Their issuer is not checked.
    Itself(Vec<[u8; 32]>),
    /// `tls_client_auth`: a certificate for this name, issued by one of these authorities.
    SignedFor {
        /// The certificates of the authorities, in DER form.
        authorities: Vec<Vec<u8>>,
        /// The required name.
        name: CertificateName,
    },
}

/// A subject alternative name of a certificate (RFC 5280 section 4.2.1.6).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CertificateName {
    /// `dNSName`, compared without regard to case.
    Dns(String),
    /// `uniformResourceIdentifier`, compared byte for byte.
    Uri(String),
}

/// The accepted audience of client assertions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum AssertionAudience {
    /// The issuer as the only value (RFC 10070 section 4).
    Issuer,
    /// The issuer or the token endpoint, for libraries that still send the endpoint.
    IssuerOrTokenEndpoint,
}

/// A SHA-256 hash of a salt and a secret. Secrets are long and random, so a slow hash would add
/// nothing.
#[derive(Clone, PartialEq, Eq)]
pub struct SecretHash {
    /// The salt, random for each secret.
    pub salt: [u8; 16],
    /// The SHA-256 digest of the salt followed by the secret's text.
    pub hash: [u8; 32],
}

/// A grant type that a client may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Grant {
    /// `client_credentials` (RFC 6749 section 4.4).
    ClientCredentials,
    /// `urn:ietf:params:oauth:grant-type:jwt-bearer` (RFC 7523 section 2.1).
    JwtBearer,
    /// `urn:ietf:params:oauth:grant-type:token-exchange` (RFC 8693).
    TokenExchange,
}

/// The names of a client in global tokens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProviderIds {
    /// Every audience and authorized party is accepted.
    Any,
    /// The token's audience or authorized party must be in this list.
    Listed(Vec<String>),
    /// The names at each provider, by the name of its table. Tokens of other providers are
    /// refused.
    ByProvider(BTreeMap<String, Self>),
}

impl ProviderIds {
    /// Returns the client's names at a provider, or `None` if every name is accepted.
    #[must_use]
    pub fn at(&self, provider: &str) -> Option<&[String]> {
        match self {
            Self::Any => None,
            Self::Listed(names) => Some(names),
            Self::ByProvider(providers) => match providers.get(provider) {
                Some(names) => names.at(provider),
                // `None` would accept every name, so an unlisted provider gets an empty list.
                None => Some(&[]),
            },
        }
    }
}

/// Controls whether tokens from an exchange name the client as actor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ActorMode {
    /// The token has an `act` claim with the client (RFC 8693 section 4.1).
    Delegate,
    /// The token names only the subject.
    Subject,
}

/// The key-bound global tokens that a client may exchange.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum BoundSubject {
    /// Only tokens whose key the client proves.
    Holder,
    /// Also tokens of other clients that are intended for this client, such as a gateway.
    Recipient,
}

/// The parameters of a token bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rate {
    /// The average number of requests per second.
    pub per_second: u32,
    /// The number of requests that may come at once.
    pub burst: u32,
}

impl Workload {
    /// Returns whether a payload has an accepted `sub`, and meets the client's requirements.
    #[must_use]
    pub fn accepts(&self, payload: &Map<String, Value>) -> bool {
        payload.get("sub").and_then(Value::as_str).is_some_and(|sub| self.subject.matches(sub))
            && self.required_claims.iter().all(|condition| condition.holds(payload))
    }

    /// Returns whether a token without `iss` may authenticate the client. The `sub` of a JWT-SVID
    /// contains the trust domain, so its `iss` is optional
    /// (draft-ietf-oauth-spiffe-client-auth-02 section 3.1).
    #[must_use]
    pub fn is_spiffe(&self) -> bool {
        self.subject.start().starts_with("spiffe://")
    }
}

impl WorkloadSubject {
    /// Returns whether a token with this `sub` is accepted.
    #[must_use]
    pub fn matches(&self, subject: &str) -> bool {
        match self {
            Self::Exact(exact) => exact == subject,
            Self::Any | Self::Prefix(_) => subject.starts_with(self.start()),
        }
    }

    /// Returns whether both accept some value.
    pub(crate) fn overlaps(&self, other: &Self) -> bool {
        self.matches(other.start()) || other.matches(self.start())
    }

    /// Returns the text that every accepted value starts with.
    fn start(&self) -> &str {
        match self {
            Self::Any => "",
            Self::Exact(text) | Self::Prefix(text) => text,
        }
    }
}

impl fmt::Display for WorkloadSubject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Any => f.write_str("every service"),
            Self::Exact(subject) => write!(f, "`{subject}`"),
            Self::Prefix(prefix) => write!(f, "every `{prefix}…`"),
        }
    }
}

impl fmt::Debug for ClientAuth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Attested { .. } => "Attested",
            Self::Certificate(_) => "Certificate",
            Self::PrivateKeyJwt { .. } => "PrivateKeyJwt",
            Self::Secret { .. } => "Secret(redacted)",
            Self::Workload(_) => "Workload",
        })
    }
}

impl fmt::Debug for SecretHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretHash(redacted)")
    }
}

impl CertificateName {
    /// Returns whether two names are equal. DNS names are compared without regard to case.
    #[must_use]
    pub fn is(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Dns(one), Self::Dns(other)) => one.eq_ignore_ascii_case(other),
            (Self::Uri(one), Self::Uri(other)) => one == other,
            (Self::Dns(_), Self::Uri(_)) | (Self::Uri(_), Self::Dns(_)) => false,
        }
    }
}

impl SecretHash {
    /// Returns the hash of a secret under a salt.
    #[must_use]
    pub fn compute(salt: [u8; 16], secret: &str) -> Self {
        let input = Zeroizing::new([&salt, secret.as_bytes()].concat());
        Self { salt, hash: sha256(&input) }
    }

    /// Returns whether this is the hash of `secret`, in constant time.
    #[must_use]
    pub fn matches(&self, secret: &str) -> bool {
        let presented = Self::compute(self.salt, secret);
        verify_slices_are_equal(&presented.hash, &self.hash).is_ok()
    }
}
