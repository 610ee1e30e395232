//! Tokens that make a service fetch the JWK set again, so that it drops a revoked key.
//!
//! Many verifiers fetch only for a token with an unknown `kid`, and some examine the token first:
//!
//! | verifier | looks up the key only if |
//! |---|---|
//! | go-oidc 2.3 (Kubernetes 1.34) | `iss`, `aud`, `exp` and `alg` fit, and the set's `max-age` is nearly over |
//! | go-oidc 3.22, Vault (cap 0.16) | `alg` is one that it accepts |
//! | keyfunc 3.9 | it has not fetched for an unknown `kid` within five minutes |
//! | zitadel/oidc 3.53 | `iss` and `alg` fit |
//! | Spring Security 7.2 | `alg` fits, and `typ` if it validates types |
//!
//! So such a token looks like one for the service. It is no secret: it names no subject and no scope, and
//! no key has signed it.

use std::collections::BTreeMap;

use exequatur_core::time::{Ttl, UnixTime};
use exequatur_policy::region_policy::Resource;
use exequatur_verify::jose::{Algorithm, base64url};
use serde_json::json;

/// The time for which a token has its effect: long enough to reach every service.
pub const LIFETIME: Ttl = Ttl::from_seconds(86_400);
/// The maximum number of audiences of a token, which must fit into an HTTP header.
const AUDIENCES_MAX: usize = 20;

/// Returns tokens for the resources of an issuer, each with the ids of the resources that it suits.
/// `default` is the algorithm of resources that name none.
#[must_use]
pub fn tokens<'a>(
    issuer: &str,
    resources: impl IntoIterator<Item = &'a Resource>,
    default: Algorithm,
    now: UnixTime,
) -> Vec<(Vec<String>, String)> {
    let mut groups: BTreeMap<(Algorithm, &str), Vec<String>> = BTreeMap::new();
    for resource in resources {
        let header = (resource.algorithm.unwrap_or(default), resource.typ);
        groups.entry(header).or_default().push(resource.id.clone());
    }
    let mut tokens = Vec::new();
    for ((algorithm, typ), ids) in groups {
        for audiences in ids.chunks(AUDIENCES_MAX) {
            tokens.push((audiences.to_vec(), token(issuer, audiences, algorithm, typ, now)));
        }
    }
    tokens
}

fn token(
    issuer: &str,
    audiences: &[String],
    algorithm: Algorithm,
    typ: &str,
    now: UnixTime,
) -> String {
    // The id of a real key is a thumbprint. The time defeats verifiers that remember unknown ids.
    let kid = format!("refetch-{}", now.seconds());
    let header = json!({"alg": algorithm.as_str(), "typ": typ, "kid": kid});
    let expires = now.plus(LIFETIME).seconds();
    let claims = json!({"iss": issuer, "aud": audiences, "iat": now.seconds(), "exp": expires});
    let length = match algorithm {
        Algorithm::EdDsa | Algorithm::Es256 => 64,
        Algorithm::Ps256 | Algorithm::Rs256 => 256,
    };
    // These bytes exceed the order of each curve and every modulus of their length. Zeros would not be
    // harmless: some Java releases accept them as an ECDSA signature of anything (CVE-2022-21449).
    let signature = vec![0xff; length];
    let parts = [header.to_string().into_bytes(), claims.to_string().into_bytes(), signature];
    parts.map(|part| base64url(&part)).join(".")
}
