//! Remembers the tokens that this node signed recently, so that it need not verify their signatures
//! again. Most new tokens are introspected at once, and verification is the most expensive part of
//! introspection.

use std::{fmt, ops::Range};

use exequatur_verify::jose::{SignedToken, UnverifiedJws, sha256};

/// The number of remembered tokens: as many as a busy node signs in ten seconds.
const SLOTS: usize = 1 << 16;
/// The number of digests that share an index. With only one, a third of the last 50,000 tokens
/// would have been replaced by others.
const WAYS: usize = 8;

/// The SHA-256 digests of signed tokens. A newer digest replaces the oldest one with the same index.
/// The table uses 2 MiB of memory when it is full.
pub struct SignatureCache {
    slots: Vec<[u8; 32]>,
}

/// A JWS that is known to be signed with the key that it names. Only [`SignatureCache`] can create
/// this value without the key.
#[derive(Clone, Copy, Debug)]
pub struct GenuineJws<'a>(&'a UnverifiedJws);

impl SignatureCache {
    /// Creates an empty table.
    #[must_use]
    pub fn new() -> Self {
        Self::with_slots(SLOTS)
    }

    /// Creates an empty table whose size is a multiple of [`WAYS`].
    fn with_slots(count: usize) -> Self {
        // The operating system allocates zeroed memory only when it is first written.
        Self { slots: vec![[0; 32]; count] }
    }

    /// Remembers a token that this machine signed.
    pub fn remember(&mut self, token: &SignedToken) {
        let digest = sha256(token.as_str().as_bytes());
        let range = slots(&digest, self.slots.len());
        if let Some(slots) = self.slots.get_mut(range) {
            slots.rotate_right(1);
            slots.iter_mut().take(1).for_each(|newest| *newest = digest);
        }
    }

    /// Returns the JWS as genuine if its text is identical to a remembered token.
    #[must_use]
    pub fn recognise<'a>(&self, jws: &'a UnverifiedJws) -> Option<GenuineJws<'a>> {
        let digest = jws.digest();
        self.slots
            .get(slots(&digest, self.slots.len()))?
            .contains(&digest)
            .then_some(GenuineJws(jws))
    }
}

impl<'a> GenuineJws<'a> {
    /// Returns the JWS. Its content is trustworthy.
    #[must_use]
    pub const fn jws(self) -> &'a UnverifiedJws {
        self.0
    }
}

impl Default for SignatureCache {
    fn default() -> Self {
        Self::new()
    }
}

impl fmt::Debug for SignatureCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SignatureCache").finish_non_exhaustive()
    }
}

fn slots(digest: &[u8; 32], count: usize) -> Range<usize> {
    let [.., high, low] = *digest;
    let first = usize::from(u16::from_be_bytes([high, low])) % count / WAYS * WAYS;
    first..first + WAYS
}

#[cfg(test)]
mod tests {
    use exequatur_verify::jose::{Algorithm, KeyId, SigningInput};
    use serde_json::json;

    use super::*;

    fn token(subject: u32, signature: u8) -> SignedToken {
        let kid = KeyId::new("key");
        let input = SigningInput::new(Algorithm::Es256, "at+jwt", &kid, &json!({ "sub": subject }));
        input.unwrap().with_signature(&[signature; 64])
    }

    fn recognised(signed: &SignatureCache, token: &SignedToken) -> bool {
        signed.recognise(&UnverifiedJws::parse(token.as_str()).unwrap()).is_some()
    }

    #[test]
    fn cache_recognises_only_the_exact_token() {
        let mut signed = SignatureCache::new();
        assert!(!recognised(&signed, &token(1, 1)));
        signed.remember(&token(1, 1));
        assert!(recognised(&signed, &token(1, 1)));
        assert!(!recognised(&signed, &token(2, 1)), "another payload");
        assert!(!recognised(&signed, &token(1, 2)), "another signature");
    }

    #[test]
    fn overfilled_cache_recognises_the_newest_tokens_and_no_others() {
        let mut signed = SignatureCache::with_slots(WAYS);
        (0..20).for_each(|subject| signed.remember(&token(subject, 1)));
        assert!((0..40).filter(|subject| recognised(&signed, &token(*subject, 1))).eq(12..20));
    }

    #[test]
    fn quarter_full_cache_rarely_evicts() {
        let mut signed = SignatureCache::new();
        let tokens: Vec<_> = (0..16_384).map(|subject| token(subject, 1)).collect();
        tokens.iter().for_each(|token| signed.remember(token));
        let lost = tokens.iter().filter(|token| !recognised(&signed, token)).count();
        assert!(lost < 16, "{lost}");
    }
}
