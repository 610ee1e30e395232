//! The tokens of transmitters that have counted against their rate.
//!
//! A security event is no secret, and its signature stays valid. If a repetition counted again, a party
//! that has seen one event could use up the transmitter's rate, and so keep the next block out.

use std::{num::NonZeroUsize, sync::Mutex};

use exequatur_platform::{rate::RetryAfter, sync::lock};
use lru::LruCache;

/// The number of tokens that are remembered: about 1 MiB.
const TOKENS_MAX: NonZeroUsize = NonZeroUsize::new(16_384).unwrap();

/// The replay keys of the latest tokens.
pub(in crate::facade) struct CountedSignals(Mutex<LruCache<[u8; 32], ()>>);

impl Default for CountedSignals {
    fn default() -> Self {
        Self(Mutex::new(LruCache::sparse(TOKENS_MAX)))
    }
}

impl CountedSignals {
    /// Calls `count` for the token with this replay key, unless that has succeeded before.
    pub(in crate::facade) fn count_once(
        &self,
        key: [u8; 32],
        count: impl FnOnce() -> Result<(), RetryAfter>,
    ) -> Result<(), RetryAfter> {
        // The key is inserted only if `count` succeeds, so a token that the rate limit has refused
        // is checked again when it is repeated.
        lock(&self.0).try_get_or_insert(key, count).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_tokens_within_the_rate_displace_others_which_then_count_again() {
        let signals = CountedSignals(Mutex::new(LruCache::sparse(NonZeroUsize::new(2).unwrap())));
        let exceeded = Err(RetryAfter { seconds: 1 });
        let is_remembered = |n: u8| signals.count_once([n; 32], || exceeded).is_ok();
        for n in 0..3 {
            assert_eq!(signals.count_once([n; 32], || Ok(())), Ok(()));
        }
        assert!(!(3..9).any(is_remembered));
        assert_eq!([0, 1, 2].map(is_remembered), [false, true, true]);
    }
}
