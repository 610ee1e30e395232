//! The region's live tokens in memory, by expiry and by search key. This module does no I/O.
//!
//! The tokens of a segment stay together as they are stored, usually compressed. Such a block is
//! named by its digest, so adding it again changes nothing.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    sync::Arc,
};

use aws_lc_rs::digest::{SHA256, digest};
use exequatur_core::time::UnixTime;

use crate::{IssuedToken, segment::format::read_tokens};

/// The first bytes of the SHA-256 of a block.
type BlockId = [u8; 8];

/// A second in which tokens expire. All later times than it can hold share its greatest value.
pub(super) type Second = u32;

/// Blocks, each with a second in which some of its tokens expire.
pub(super) type Hits = BTreeSet<(Second, BlockId)>;

#[derive(Default)]
pub(super) struct Index {
    /// The columns `live`, each with the last second of its tokens.
    blocks: BTreeMap<BlockId, (Second, Arc<[u8]>)>,
    by_expiry: Hits,
    /// Keys are bytes, so that an element needs no padding.
    by_key: BTreeSet<([u8; 8], Second, BlockId)>,
}

pub(super) fn second(time: UnixTime) -> Second {
    Second::try_from(time.seconds()).unwrap_or(Second::MAX)
}

/// Returns the tokens of a block that expire in a second.
pub(super) fn expiring(block: &[u8], at: Second) -> impl Iterator<Item = IssuedToken> + use<> {
    // Only readable blocks are added.
    read_tokens(block).into_iter().flatten().filter(move |token| second(token.expires_at) == at)
}

impl Index {
    /// Adds the tokens of a column `live`. Returns false if it is malformed.
    pub(super) fn add(&mut self, live: &[u8]) -> bool {
        let id = digest(&SHA256, live).as_ref().first_chunk().copied().unwrap_or_default();
        let Entry::Vacant(vacant) = self.blocks.entry(id) else { return true };
        let tokens = read_tokens(live).unwrap_or_default();
        let Some(last) = tokens.iter().map(|token| second(token.expires_at)).max() else {
            return false;
        };
        vacant.insert((last, live.into()));
        for token in tokens {
            let at = second(token.expires_at);
            self.by_expiry.insert((at, id));
            self.by_key
                .extend(token.search_keys().into_iter().map(|key| (key.to_be_bytes(), at, id)));
        }
        true
    }

    /// Returns the blocks with tokens that have one of these keys, and expire at `from` or later.
    pub(super) fn search(&self, keys: &BTreeSet<u64>, from: Second) -> Hits {
        let ranges = keys.iter().map(|key| key.to_be_bytes()).flat_map(|key| {
            self.by_key.range((key, from, [0; 8])..=(key, Second::MAX, [u8::MAX; 8]))
        });
        ranges.map(|(_, at, id)| (*at, *id)).collect()
    }

    /// Returns the first second from `from` on in which tokens expire, and their blocks. With
    /// `hits`, only these count.
    pub(super) fn next(
        &self,
        hits: Option<&Hits>,
        from: Second,
    ) -> Option<(Second, Vec<Arc<[u8]>>)> {
        let mut later = hits.unwrap_or(&self.by_expiry).range((from, [0; 8])..).peekable();
        let (first, _) = **later.peek()?;
        let blocks =
            later.take_while(|(at, _)| *at == first).filter_map(|(_, id)| self.blocks.get(id));
        Some((first, blocks.map(|(_, block)| Arc::clone(block)).collect()))
    }

    /// Removes some tokens that expired before `now`. Returns their number, or `None` if no such
    /// token is left.
    pub(super) fn remove_expired(&mut self, now: Second) -> Option<u64> {
        self.by_expiry.first().filter(|(at, _)| *at < now)?;
        let (at, id) = self.by_expiry.pop_first()?;
        let Entry::Occupied(block) = self.blocks.entry(id) else { return Some(0) };
        let mut removed = 0;
        for token in expiring(&block.get().1, at) {
            for key in token.search_keys() {
                self.by_key.remove(&(key.to_be_bytes(), at, id));
            }
            removed += 1;
        }
        if block.get().0 == at {
            block.remove();
        }
        Some(removed)
    }
}

#[cfg(test)]
mod tests {
    use exequatur_core::fixed::FixedBytes;
    use exequatur_ledger::trailer::{SubjectDigest, Trailer};

    use super::*;
    use crate::{RowMac, segment::format::write_tokens};

    #[test]
    fn a_block_is_added_once_and_leaves_nothing_behind() {
        let subject = Some(SubjectDigest::from_fixed(FixedBytes([1; 16])));
        let token = |seconds| IssuedToken {
            list_id: 1,
            index: 2,
            expires_at: UnixTime::from_seconds(seconds),
            trailer: Trailer { subject, ..Trailer::default() }.to_bytes(),
            kid: None,
            abroad: false,
            mac: RowMac::default(),
        };
        let live = write_tokens(&[&token(7), &token(5), &token(5)]).unwrap();
        let mut index = Index::default();
        assert!(index.add(&live) && index.add(&live) && !index.add(&live[..9]));
        assert_eq!(index.search(&token(5).search_keys(), 0).len(), 2);
        assert_eq!([index.remove_expired(7), index.remove_expired(7)], [Some(2), None]);
        assert_eq!(index.next(None, 0).map(|(at, blocks)| (at, blocks.len())), Some((7, 1)));
        assert_eq!(index.remove_expired(8), Some(1));
        assert!(index.blocks.is_empty() && index.by_expiry.is_empty() && index.by_key.is_empty());
    }
}
