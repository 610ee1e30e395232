//! The keys of `auth` of a `[[client]]`. The modules `client_auth` and `workload` compile them.

use exequatur_verify::jose::VerifiableAlgorithm;
use schemars::JsonSchema;
use serde::Deserialize;

use super::{
    key::{Key, List},
    profile::MarkerTable,
    scalar::{OneOf, PolicyFile, SecretHashText},
};
use crate::client::AssertionAudience;

#[derive(Deserialize, JsonSchema)]
pub(super) struct AuthTable {
    /// File or URL of the client attester's public keys, as a JWK set. Each client instance proves
    /// a key of its own (`attest_jwt_client_auth`).
    pub(super) attester: Key<PolicyFile>,
    /// File or URL of the client's public keys, as a JWK set. The client signs assertions with a
    /// private key.
    pub(super) private_key_jwt: Key<PolicyFile>,
    /// File with one or two salted hashes of its secret, one a line, as `exequatur config add-client`
    /// writes them.
    pub(super) secret_hash_file: Key<PolicyFile>,
    /// The same hashes, written in this file.
    pub(super) secret_sha256: Key<List<SecretHashText>>,
    /// PEM file with the client's certificate, or with two during a replacement. Their issuer is
    /// not checked. The client connects to `listen.mtls`.
    pub(super) certificate: Key<PolicyFile>,
    /// PEM file with the CAs that sign the client's certificates. Add the name in the certificate
    /// as `dns_name` or `uri_name`. The client connects to `listen.mtls`.
    pub(super) certificate_authority: Key<PolicyFile>,
    /// DNS name in its certificates.
    pub(super) dns_name: Key<String>,
    /// URI in its certificates, such as a SPIFFE id.
    pub(super) uri_name: Key<String>,
    /// Name of the `[[provider]]` that issues the client's tokens, such as a Kubernetes cluster.
    /// The client sends such a token as `client_assertion`, with the region's issuer as its only
    /// `aud`. Add `subject`, `subject_prefix` or `required_claims`.
    pub(super) provider: Key<String>,
    /// The exact `sub` of its tokens from `provider`.
    pub(super) subject: Key<String>,
    /// The start of `sub`, for jobs whose `sub` contains a commit, a tag or a user. It must end with
    /// `:` or `/`, after the name of an owner, a project or a namespace.
    pub(super) subject_prefix: Key<String>,
    /// Requirements on other claims of its tokens from `provider`. All must be met, in addition to
    /// those of the `[[provider]]`.
    pub(super) required_claims: Key<List<MarkerTable>>,
    /// Accepted `aud` values of its assertions. "issuer-or-token-endpoint" is for libraries that
    /// still send the token endpoint.
    #[schemars(extend("default" = "issuer"))]
    pub(super) assertion_audience: Key<AssertionAudience>,
    /// Signature algorithms of its assertions or attestations. By default all that its keys can
    /// verify.
    pub(super) algorithms: Key<List<OneOf<VerifiableAlgorithm>>>,
}
