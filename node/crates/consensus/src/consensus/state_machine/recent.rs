//! Keeps the ledger's digest after each recent entry, to compare it with the digests of other
//! nodes, whether they are ahead or behind.

use std::{collections::VecDeque, sync::Mutex};

use exequatur_core::fixed::Digest;
use exequatur_platform::sync::lock;

/// The number of entries whose digests are kept: several seconds of the highest load, in 160 KiB.
const ENTRIES_MAX: usize = 4_096;

/// The digests after the most recent entries.
#[derive(Debug, Default)]
pub(super) struct RecentDigests(Mutex<VecDeque<(u64, Digest)>>);

impl RecentDigests {
    /// Adds the digest after the next applied entry. If the entry does not follow the last one, as
    /// after a snapshot, the list starts again.
    pub(super) fn note(&self, index: u64, digest: Digest) {
        let mut digests = lock(&self.0);
        if digests.back().is_some_and(|(last, _)| last.checked_add(1) != Some(index)) {
            digests.clear();
        }
        if digests.len() == ENTRIES_MAX {
            digests.pop_front();
        }
        digests.push_back((index, digest));
    }

    /// Returns the digest after an entry, or `None` if it is not stored.
    pub(super) fn at(&self, index: u64) -> Option<Digest> {
        let digests = lock(&self.0);
        let (first, _) = digests.front()?;
        let position = usize::try_from(index.checked_sub(*first)?).ok()?;
        digests.get(position).map(|(_, digest)| *digest)
    }
}

#[cfg(test)]
mod tests {
    use exequatur_core::fixed::FixedBytes;

    use super::*;

    fn digest(index: u64) -> Digest {
        FixedBytes([u8::try_from(index % 251).unwrap(); 32])
    }

    #[test]
    fn the_last_digests_are_found_by_their_entries() {
        let recent = RecentDigests::default();
        assert_eq!(recent.at(0), None);
        let kept = ENTRIES_MAX as u64;
        for index in 5..5 + kept + 3 {
            recent.note(index, digest(index));
        }
        assert_eq!((recent.at(7), recent.at(8 + kept)), (None, None));
        for index in [8, 9, 7 + kept] {
            assert_eq!(recent.at(index), Some(digest(index)));
        }
    }

    #[test]
    fn snapshot_resets_recent_digests() {
        for next in [3, 5, 7, 9] {
            let recent = RecentDigests::default();
            recent.note(4, digest(4));
            recent.note(5, digest(5));
            recent.note(next, digest(next + 100));
            assert_eq!(recent.at(next), Some(digest(next + 100)));
            assert_eq!((recent.at(4), recent.at(5).is_some()), (None, next == 5));
        }
    }
}
