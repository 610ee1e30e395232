//! Values that are valid once: assertions, proofs, border grants and refresh tokens.

use exequatur_core::{
    refusal::{Refusal, RefusalId},
    time::UnixTime,
};
use exequatur_verify::jose::{base64url, sha256};
use serde_json::Value;

use crate::seal::SealKeys;

/// The cause for a value that is not accepted again.
pub const USED_BEFORE: &str = "it is valid once, and an earlier request has used it, or may have: \
     its `iat` is missing or is before a recorded loss of audit records";

/// The record that a single-use value, such as an assertion, was used. It contains only a digest of
/// the value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Replay {
    /// SHA-256 over the kind, issuer and id of the value.
    pub key: [u8; 32],
    /// The time at which the value was made, if it grants something: it is refused if the region has
    /// lost replay entries since. `None` for a value that only takes away, such as a logout token,
    /// and for a refresh token, whose login ends with such a loss.
    pub made_at: Option<UnixTime>,
    /// The time from which the value is refused because of its age.
    pub expires: UnixTime,
    /// The refusal if it is used again.
    pub refusal: RefusalId,
}

impl Replay {
    /// Returns the refusal of a value that is used again.
    #[must_use]
    pub fn refused(&self) -> Refusal {
        self.refusal.because(USED_BEFORE)
    }
}

/// Returns the replay key of a single-use value.
pub(crate) fn replay_key(kind: &str, issuer: &str, id: &str) -> [u8; 32] {
    let mut input = Vec::with_capacity(kind.len() + issuer.len() + id.len() + 16);
    for part in [kind, issuer, id] {
        // The sender chooses `id`. The lengths keep it from forming the key of another kind or
        // issuer.
        input.extend_from_slice(&(part.len() as u64).to_be_bytes());
        input.extend_from_slice(part.as_bytes());
    }
    sha256(&input)
}

/// Returns the replay key of a value whose `identity` names a person. It depends on the region's key:
/// a reader of the database could otherwise confirm a guess of the person by computing the digest.
pub(crate) fn personal_replay_key(
    keys: &SealKeys,
    kind: &str,
    issuer: &str,
    identity: &Value,
) -> [u8; 32] {
    let (_, key) = keys.digest.newest();
    replay_key(kind, issuer, &base64url(&key.event_tag(&identity.to_string())))
}
