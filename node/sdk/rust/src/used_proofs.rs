//! Accepts each proof of possession once, in bounded memory (RFC 9449 section 11.1).
//!
//! If a proof must be dropped early, proofs of its key that are no newer are refused. If that key
//! must be dropped too, this holds for all keys. So one sender's proofs do not lock out other
//! senders.

use exequatur_core::time::UnixTime;
use exequatur_verify::jose::sha256;
use lru::LruCache;

use crate::{
    refusal::{Reason, Refusal},
    service::CLOCKS_APART,
};

/// The maximum number of proofs that are remembered, and of keys whose proofs were dropped.
pub(crate) const PROOFS_KEPT: usize = 65_536;

/// A valid proof: the digests of its key and of its `jti` with that key, and its `iat`.
#[derive(Clone, Copy)]
pub(crate) struct ProofUse {
    key: [u8; 32],
    id: [u8; 32],
    issued: UnixTime,
}

/// The proofs that were used.
pub(crate) struct UsedProofs {
    kept: usize,
    proofs: LruCache<[u8; 32], ProofUse>,
    /// For each key, `iat` of its newest proof that was dropped early.
    floors: LruCache<[u8; 32], UnixTime>,
    /// The same for the keys that were dropped.
    floor: UnixTime,
}

impl ProofUse {
    pub(crate) fn new(thumbprint: &str, jti: &str, issued: UnixTime) -> Self {
        // The id includes the key, so that one client cannot use up the `jti` of another. The
        // digest gives every entry the same size.
        let id = sha256(format!("{thumbprint} {jti}").as_bytes());
        Self { key: sha256(thumbprint.as_bytes()), id, issued }
    }
}

impl UsedProofs {
    pub(crate) fn new(kept: usize) -> Self {
        let proofs = LruCache::unbounded();
        let floors = LruCache::unbounded();
        Self { kept, proofs, floors, floor: UnixTime::default() }
    }

    /// Records the use of a proof.
    ///
    /// # Errors
    /// The proof was used before, or may have been.
    pub(crate) fn add(&mut self, proof: ProofUse, now: UnixTime) -> Result<(), Refusal> {
        if self.proofs.contains(&proof.id) {
            return Err(Reason::ProofReplayed.into());
        }
        let floor = self.floors.peek(&proof.key).copied().unwrap_or_default();
        if proof.issued <= floor.max(self.floor) {
            return Err(Refusal::proof("`iat`"));
        }
        self.proofs.put(proof.id, proof);
        while let Some(oldest) = self.proofs.peek_lru().map(|(_, oldest)| *oldest) {
            // A request that is in progress has read the clock earlier.
            if oldest.issued.plus(CLOCKS_APART).plus(CLOCKS_APART) >= now {
                if self.proofs.len() <= self.kept {
                    break;
                }
                self.raise_floor(oldest);
            }
            self.proofs.pop_lru();
        }
        Ok(())
    }

    fn raise_floor(&mut self, dropped: ProofUse) {
        let floor = self.floors.pop(&dropped.key).unwrap_or_default();
        self.floors.put(dropped.key, floor.max(dropped.issued));
        if self.floors.len() > self.kept
            && let Some((_, floor)) = self.floors.pop_lru()
        {
            self.floor = self.floor.max(floor);
        }
    }
}
