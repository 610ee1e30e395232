//! The public documents: metadata (RFC 8414, OpenID Connect Discovery) and the JWK sets (RFC 7517).
//! Metadata changes only with the policy, so it is encoded once for each revision.

use std::collections::BTreeSet;

use bytes::Bytes;
use exequatur_core::{
    oauth::{
        GRANT_CLIENT_CREDENTIALS, GRANT_JWT_BEARER, GRANT_REFRESH_TOKEN, GRANT_TOKEN_EXCHANGE,
        PROFILE_IDENTITY_ASSERTION, TOKEN_TYPE_IDENTITY_ASSERTION, TokenType,
    },
    time::Ttl,
};
use exequatur_policy::{
    client::{ClientAuth, Grant, KnownCertificate},
    region_policy::RegionPolicy,
    residency::{BorderRule, PURPOSE_TYPE},
};
use exequatur_verify::jose::{Algorithm, PublicKey, VerifiableAlgorithm, base64_padded};
use http::{HeaderValue, Uri, uri::Scheme};
use serde_json::{Map, Value, json};

/// The longest time for which a cache serves a JWK set, in seconds, also while the region fails. It bounds
/// how long a revoked key stays there. New keys are published for longer than this before they sign: see
/// `rotation::PUBLISHED_BEFORE` of the ledger.
const KEYS_KEPT_MAX: u32 = 300;
/// The time after which a cache asks for a JWK set again. A verifier's own cache adds to it.
const KEYS_FRESH: u32 = 60;
/// The longest such time for a set that can get a failover key. That key signs as soon as it is published,
/// and an operator can evacuate a running region at once, whatever `failover.after` is.
const FAILOVER_KEYS_FRESH_MAX: u32 = 10;
/// The names of the metadata below `/.well-known`.
const METADATA_NAMES: [&str; 2] = ["oauth-authorization-server", "openid-configuration"];

/// The public documents and their paths.
#[derive(Clone, Debug)]
pub struct Documents {
    /// The metadata, which is the same at all its URLs.
    pub metadata: Bytes,
    /// The `Cache-Control` header of status lists, which allows caching until the next publication.
    pub list_cache: HeaderValue,
    /// The `Cache-Control` header of the JWK set at `jwks_uri`.
    pub token_keys_cache: HeaderValue,
    /// The same for the other sets, which no failover changes.
    pub other_keys_cache: HeaderValue,
    /// True if the JWK set contains a certificate of each key.
    pub certificates: bool,
    /// The path of the issuer or of the stand-in's address, without a trailing slash. Every endpoint
    /// is below it.
    pub base_path: String,
}

/// An error while encoding the documents.
#[derive(Debug, thiserror::Error)]
pub enum DocumentsError {
    /// The issuer is not a URI.
    #[error("the region's issuer `{issuer}` is not a URI")]
    Issuer {
        /// The issuer as configured.
        issuer: String,
        /// The parser's error.
        source: http::uri::InvalidUri,
    },
    /// A document cannot be encoded as JSON.
    #[error("cannot encode a document as JSON")]
    Json(#[from] serde_json::Error),
}

impl Documents {
    /// Creates the documents of a region. `signing` contains the algorithms of access tokens, and
    /// `answers` is the algorithm of signed introspection responses. `delegated` is true if access
    /// tokens are signed outside the key store.
    pub fn new(
        policy: &RegionPolicy,
        signing: &BTreeSet<Algorithm>,
        answers: Algorithm,
        delegated: bool,
        publish_every: Ttl,
    ) -> Result<Self, DocumentsError> {
        let uri: Uri = policy.address().parse().map_err(|source| DocumentsError::Issuer {
            issuer: policy.address().to_owned(),
            source,
        })?;
        let mut metadata = metadata(policy, signing, answers);
        if let Some(members) = metadata.as_object_mut().filter(|_| delegated) {
            members.insert("access_token_signing".to_owned(), json!("delegated"));
        }
        Ok(Self {
            metadata: serde_json::to_vec(&metadata)?.into(),
            list_cache: HeaderValue::from_str(&format!(
                "public, max-age={}",
                publish_every.seconds()
            ))
            .unwrap_or(HeaderValue::from_static("no-cache")),
            token_keys_cache: keys_cache(token_keys_fresh(policy)),
            other_keys_cache: keys_cache(KEYS_FRESH),
            certificates: false,
            base_path: uri.path().trim_end_matches('/').to_owned(),
        })
    }

    /// Returns the paths of the metadata. The well-known part is between host and path by RFC 8414 section
    /// 3.1, and follows the issuer by OpenID Connect Discovery section 4. Clients use either place with
    /// either name (RFC 8414 section 5).
    #[must_use]
    pub fn metadata_paths(&self) -> BTreeSet<String> {
        let base = &self.base_path;
        let places =
            |name| [format!("/.well-known/{name}{base}"), format!("{base}/.well-known/{name}")];
        METADATA_NAMES.into_iter().flat_map(places).collect()
    }

    /// Returns the members of a JWK set (RFC 7517 section 4), with their certificates if the region
    /// publishes them.
    pub(crate) fn jwks(&self, published: Vec<(Algorithm, PublicKey)>) -> Vec<Value> {
        let jwk = |(algorithm, key): (Algorithm, PublicKey)| {
            let mut jwk = key.to_jwk(algorithm);
            if self.certificates
                && let (Some(members), Ok(certificate)) =
                    (jwk.as_object_mut(), key.to_certificate())
            {
                members.insert("x5c".to_owned(), json!([base64_padded(&certificate)]));
            }
            jwk
        };
        published.into_iter().map(jwk).collect()
    }
}

/// Returns the time after which a cache asks for the set at `jwks_uri` again, in seconds.
fn token_keys_fresh(policy: &RegionPolicy) -> u32 {
    if policy.stand_ins.is_empty() && policy.home_elsewhere().is_none() {
        return KEYS_FRESH;
    }
    // A copy from just before the loss is then stale well before the evacuation.
    let half = |after: Ttl| (after.seconds() / 2).clamp(1, FAILOVER_KEYS_FRESH_MAX);
    policy.failover_after.map_or(FAILOVER_KEYS_FRESH_MAX, half)
}

/// Returns the `Cache-Control` of a JWK set. With `stale-if-error` (RFC 5861 section 4), a cache bridges the
/// time between a loss and the evacuation.
fn keys_cache(fresh: u32) -> HeaderValue {
    let stale = KEYS_KEPT_MAX.saturating_sub(fresh);
    HeaderValue::from_str(&format!("public, max-age={fresh}, stale-if-error={stale}"))
        .unwrap_or(HeaderValue::from_static("no-cache"))
}

fn metadata(policy: &RegionPolicy, signing: &BTreeSet<Algorithm>, answers: Algorithm) -> Value {
    let base = &policy.issuer;
    let algorithms = VerifiableAlgorithm::ALL.map(VerifiableAlgorithm::as_str);
    let mut members = Map::new();
    let mut put = |name: &str, value: Value| members.insert(name.to_owned(), value);
    put("issuer", json!(base));
    put("token_endpoint", json!(policy.token_endpoint()));
    put("introspection_endpoint", json!(format!("{base}/introspect")));
    // RFC 7009 section 2: the URL of an endpoint over plain HTTP must not be published.
    let secure = base.parse::<Uri>().is_ok_and(|uri| uri.scheme() == Some(&Scheme::HTTPS));
    if secure {
        put("revocation_endpoint", json!(format!("{base}/revoke")));
    }
    put("status_list_aggregation_endpoint", json!(format!("{base}/statuslists")));
    put("revocation_feed_endpoint", json!(format!("{base}/revocations")));
    put("jwks_uri", json!(format!("{base}/jwks")));
    put("home_jwks_uri", json!(format!("{base}/jwks/home")));
    put("status_list_jwks_uri", json!(format!("{base}/jwks/status-lists")));
    put("border_grant_jwks_uri", json!(format!("{base}/jwks/border-grants")));
    put("grant_types_supported", json!(grants(policy)));
    if !policy.borders.is_empty() {
        let to_region = |rule: &BorderRule| rule.to.region().is_some();
        let types = policy.borders.values().map(|rule| match to_region(rule) {
            true => TokenType::Jwt.urn(),
            false => TOKEN_TYPE_IDENTITY_ASSERTION,
        });
        // OAuth Identity and Authorization Chaining (RFC 10092 section 3).
        let types = types.collect::<BTreeSet<_>>();
        put("identity_chaining_requested_token_types_supported", json!(types));
    }
    let details = detail_types(policy);
    if !details.is_empty() {
        put("authorization_details_types_supported", json!(details));
    }
    if policy.takes_identity_assertions() {
        put("authorization_grant_profiles_supported", json!([PROFILE_IDENTITY_ASSERTION]));
    }
    put("dpop_signing_alg_values_supported", json!(algorithms));
    put("challenge_endpoint", json!(format!("{base}/challenge")));
    let methods = auth_methods(policy);
    if methods.contains(&ATTESTED) {
        put("client_attestation_signing_alg_values_supported", json!(algorithms));
        put("client_attestation_pop_signing_alg_values_supported", json!(algorithms));
    }
    if let Some(base) = &policy.certificate_base {
        // RFC 8705 sections 3.3 and 5.
        put("tls_client_certificate_bound_access_tokens", json!(true));
        let aliases = ["token", "introspect", "revoke"].map(|path| format!("{base}/{path}"));
        let [token, introspection, revocation] = aliases;
        let aliases = json!({
            "token_endpoint": token,
            "introspection_endpoint": introspection,
            "revocation_endpoint": revocation,
        });
        put("mtls_endpoint_aliases", aliases);
    }
    // OpenID Connect Discovery 1.0 section 3 requires these members, and several libraries refuse
    // metadata without them. The region has no login and issues no ID tokens. Libraries verify its
    // access tokens with the algorithms of ID tokens.
    put("authorization_endpoint", json!(format!("{base}/authorize")));
    put("response_types_supported", json!(["none"]));
    put("subject_types_supported", json!(["pairwise"]));
    put("id_token_signing_alg_values_supported", json!(signing));
    put("introspection_signing_alg_values_supported", json!([answers]));
    for endpoint in ["token", "introspection", "revocation"] {
        if endpoint == "revocation" && !secure {
            continue;
        }
        let name = |suffix: &str| format!("{endpoint}_endpoint_auth_{suffix}");
        put(&name("methods_supported"), json!(methods));
        put(&name("signing_alg_values_supported"), json!(algorithms));
    }
    put("requested_token_types_supported", json!([TokenType::AccessToken]));
    put("federation_issuers", json!(policy.region_issuers.values().collect::<Vec<_>>()));
    Value::Object(members)
}

fn grants(policy: &RegionPolicy) -> Vec<&'static str> {
    let mut grants = vec![GRANT_TOKEN_EXCHANGE];
    let bearer = policy.takes_identity_assertions() || !policy.inbound_borders.is_empty();
    grants.extend(bearer.then_some(GRANT_JWT_BEARER));
    grants.extend(policy.grants(Grant::ClientCredentials).then_some(GRANT_CLIENT_CREDENTIALS));
    let refreshes = policy.clients.values().any(|client| client.refresh_for.is_some());
    grants.extend(refreshes.then_some(GRANT_REFRESH_TOKEN));
    grants
}

/// Returns the types of authorization details that any service or border rule accepts (RFC 9396
/// section 10).
fn detail_types(policy: &RegionPolicy) -> BTreeSet<&str> {
    let known = policy.resources.values().flat_map(|r| r.details.iter().map(|(kind, _)| kind));
    known.chain((!policy.borders.is_empty()).then_some(PURPOSE_TYPE)).collect()
}

/// The authentication method of attested clients (draft-ietf-oauth-attestation-based-client-auth
/// section 8).
const ATTESTED: &str = "attest_jwt_client_auth";

fn auth_methods(policy: &RegionPolicy) -> Vec<&'static str> {
    let has_secret = policy.clients.values().any(|c| matches!(c.auth, ClientAuth::Secret { .. }));
    let mut methods = vec!["private_key_jwt", "client_secret_basic"];
    methods.extend(has_secret.then_some("client_secret_post"));
    let others = policy.clients.values().filter_map(|client| match &client.auth {
        ClientAuth::Attested { .. } => Some(ATTESTED),
        ClientAuth::Certificate(KnownCertificate::Itself(_)) => Some("self_signed_tls_client_auth"),
        ClientAuth::Certificate(KnownCertificate::SignedFor { .. }) => Some("tls_client_auth"),
        // draft-ietf-oauth-spiffe-client-auth-02 section 4. Other tokens are sent in the same way as
        // the assertions of `private_key_jwt`.
        ClientAuth::Workload(workload) => workload.is_spiffe().then_some("spiffe_jwt"),
        ClientAuth::PrivateKeyJwt { .. } | ClientAuth::Secret { .. } => None,
    });
    methods.extend(others.collect::<BTreeSet<_>>());
    methods
}

#[cfg(test)]
mod tests {
    use base64::{Engine as _, engine::general_purpose::STANDARD};
    use x509_parser::parse_x509_certificate;

    use super::*;
    use crate::facade::{KeySet, tests::lab::Lab};

    #[tokio::test]
    async fn a_key_has_a_certificate_only_on_request() {
        let lab = Lab::start().await;
        let listed = |certificates| {
            let documents = Documents { certificates, ..lab.facade.documents.clone() };
            let region = lab.facade.policy.region_number;
            documents.jwks(lab.facade.issuer.keys().published(region, KeySet::Tokens))
        };
        assert!(!listed(false).is_empty());
        assert!(listed(false).iter().all(|jwk| jwk["x5c"].is_null()));
        for jwk in listed(true) {
            let der = STANDARD.decode(jwk["x5c"][0].as_str().unwrap()).unwrap();
            let (rest, certificate) = parse_x509_certificate(&der).unwrap();
            let point = &certificate.public_key().subject_public_key.data;
            let key = PublicKey::p256_from_point(point).unwrap();
            assert!(rest.is_empty());
            assert_eq!(json!(key.thumbprint()), jwk["kid"]);
        }
    }
}
