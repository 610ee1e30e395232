//! Authentication of client instances that each have their own key, attested by the client's
//! backend (draft-ietf-oauth-attestation-based-client-auth, sections 4, 5.1 and 7).

use std::{fmt, sync::Arc};

use exequatur_core::{
    refusal::{self, Refusal},
    time::{Ttl, UnixTime},
};
use exequatur_policy::{
    client::{AssertionAudience, Client, ClientAuth, ClientId, ClientKeys},
    region_policy::RegionPolicy,
    trust::{TimeFault, check_times},
};
use exequatur_verify::jose::{JwkSet, JwsError, PublicKey, UnverifiedJws, numeric_date};
use serde_json::Value;

use super::{
    AuthenticatedClient, JTI_BYTES_MAX, UNKNOWN_CLIENT, audience_fits, authentication_failure,
    out_of_time,
};
use crate::{
    binding::{CLIENT_CLOCK_SLACK, nonce_expiry},
    cause,
    seal::{DigestKey, Versions},
    single_use::{Replay, replay_key},
};

const TYP_ATTESTATION: &str = "oauth-client-attestation+jwt";
/// `typ` of an instance's proof.
const TYP_PROOF: &str = "oauth-client-attestation-pop+jwt";
/// Longest lifetime of an attestation: attestations cannot be revoked.
const ATTESTATION_LIFETIME_MAX: Ttl = Ttl::from_seconds(86_400);
/// Maximum time that the attester's clock may be ahead.
const ATTESTER_SLACK: Ttl = Ttl::from_seconds(60);

/// The attestation of a client instance, with the instance's proof.
#[derive(Clone)]
pub struct Attestation {
    /// `OAuth-Client-Attestation`
    pub attestation: String,
    /// `OAuth-Client-Attestation-PoP`
    pub proof: String,
    /// `client_id`
    pub client_id: Option<String>,
    /// The keys that the attester publishes, if any.
    pub published: Option<Arc<JwkSet>>,
    /// The expiry time of the proof's challenge: see [`challenged_until`].
    pub challenged_until: Option<UnixTime>,
}

impl fmt::Debug for Attestation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Attestation(redacted)")
    }
}

/// Returns the expiry time of the challenge in a proof, or `None` if the challenge has expired or
/// is not from this region.
#[must_use]
pub fn challenged_until(
    proof: &str,
    keys: &Versions<DigestKey>,
    now: UnixTime,
) -> Option<UnixTime> {
    let jws = UnverifiedJws::parse(proof).ok()?;
    nonce_expiry(jws.payload().get("challenge")?.as_str()?, keys, now)
}

/// Authenticates a client instance. The attester vouches for the client and the instance's key, and
/// the instance proves possession of the key.
pub(super) fn by_attestation<'policy>(
    policy: &'policy RegionPolicy,
    brought: &Attestation,
    now: UnixTime,
) -> Result<AuthenticatedClient<'policy>, Refusal> {
    let attestation = UnverifiedJws::parse(&brought.attestation)
        .map_err(|fault| authentication_failure(format!("the attestation: {fault}")))?;
    let id = attestation.payload().get("sub").and_then(Value::as_str);
    let id = id.ok_or_else(|| {
        authentication_failure("`sub` of the attestation is missing or is not a text")
    })?;
    let client = policy
        .clients
        .get(&ClientId::new(id))
        .ok_or_else(|| authentication_failure(UNKNOWN_CLIENT))?;
    let about = |refusal: Refusal| refusal.with_party(client.id.as_str());
    if brought.client_id.as_ref().is_some_and(|named| named != id) {
        return Err(about(authentication_failure("`client_id` is not `sub` of the attestation")));
    }
    let key = attested_key(client, &attestation, brought.published.as_deref(), now);
    let key = key.map_err(about)?;
    let replay = proved(policy, brought, &key, now).map_err(about)?;
    let instance = Some(key.thumbprint());
    Ok(AuthenticatedClient { client, replay: Some(replay), bound_to: None, instance })
}

/// Checks an attestation, and returns the key of the instance.
fn attested_key(
    client: &Client,
    attestation: &UnverifiedJws,
    published: Option<&JwkSet>,
    now: UnixTime,
) -> Result<PublicKey, Refusal> {
    let ClientAuth::Attested { attester, algorithms } = &client.auth else {
        return Err(authentication_failure(
            "it sent an attestation, but `auth` lists another method",
        ));
    };
    let keys = match attester {
        ClientKeys::Listed(keys) => keys,
        ClientKeys::Published(_) => {
            published.ok_or_else(|| authentication_failure("its attester publishes no keys"))?
        }
    };
    // The attester's key may sign other JWTs too, which must not count as attestations.
    if attestation.short_typ().as_deref() != Some(TYP_ATTESTATION) {
        return Err(authentication_failure(format!(
            "`typ` of the attestation is not `{TYP_ATTESTATION}`"
        )));
    }
    keys.verify(attestation, algorithms).map_err(|fault| {
        authentication_failure(cause::for_signature(fault, attestation, algorithms, keys))
    })?;
    let of_time = |fault| cause::for_time(fault, ATTESTER_SLACK, ATTESTATION_LIFETIME_MAX);
    // Without `iat`, the lifetime of the attestation cannot be limited.
    if !attestation.payload().contains_key("iat") {
        return Err(authentication_failure(of_time(TimeFault::Missing("iat"))));
    }
    check_times(attestation.payload(), now, ATTESTER_SLACK, ATTESTATION_LIFETIME_MAX)
        .map_err(|fault| out_of_time(fault, refusal::ATTESTATION_NOT_FRESH, of_time(fault)))?;
    let key = attestation.payload().get("cnf").and_then(|cnf| cnf.get("jwk")?.as_object());
    let key = key.and_then(|key| PublicKey::from_jwk(key).ok());
    key.ok_or_else(|| {
        authentication_failure("`cnf` of the attestation has no `jwk` with a public key")
    })
}

/// Checks the instance's proof of possession, and returns its replay entry.
fn proved(
    policy: &RegionPolicy,
    brought: &Attestation,
    key: &PublicKey,
    now: UnixTime,
) -> Result<Replay, Refusal> {
    let unreadable =
        |fault: JwsError| authentication_failure(format!("the instance's proof: {fault}"));
    let proof = UnverifiedJws::parse(&brought.proof).map_err(unreadable)?;
    // The header can select only among the algorithms of the attested key's type.
    proof.verify(key, proof.claimed_algorithm()).map_err(unreadable)?;
    if proof.short_typ().as_deref() != Some(TYP_PROOF) {
        return Err(authentication_failure(format!(
            "`typ` of the instance's proof is not `{TYP_PROOF}`"
        )));
    }
    if !audience_fits(&proof, policy, AssertionAudience::Issuer) {
        let issuer = &policy.issuer;
        return Err(authentication_failure(format!(
            "`aud` of the instance's proof is not `{issuer}` alone"
        )));
    }
    let issued = proof.payload().get("iat").and_then(numeric_date);
    let apart_max = CLIENT_CLOCK_SLACK.seconds();
    if issued.is_none_or(|issued| issued.seconds().abs_diff(now.seconds()) > apart_max.into()) {
        let text = format!(
            "`iat` of the instance's proof is missing, or differs from this node's clock by more \
             than {apart_max} s"
        );
        return Err(authentication_failure(text));
    }
    let jti = proof.payload().get("jti").and_then(Value::as_str);
    let jti = jti.filter(|jti| (1..=JTI_BYTES_MAX).contains(&jti.len()));
    let jti = jti.ok_or_else(|| {
        authentication_failure(format!(
            "`jti` of the instance's proof is not a text of 1 to {JTI_BYTES_MAX} bytes"
        ))
    })?;
    // The challenge shows that the proof was not made in advance, and limits the time for which its
    // `jti` must be remembered. It is checked last, because a new challenge does not help a proof
    // with another fault.
    let expires = brought.challenged_until.ok_or(refusal::ATTESTATION_CHALLENGE_NEEDED)?;
    Ok(Replay {
        key: replay_key("client_attestation", key.thumbprint().as_str(), jti),
        made_at: issued,
        expires,
        refusal: refusal::CLIENT_ASSERTION_REPLAYED,
    })
}
