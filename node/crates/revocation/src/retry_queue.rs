//! The revocations that a node still has to send, and their order.

use std::{collections::BTreeMap, ops::Bound};

use exequatur_ledger::{Rejection, Revoke};
use exequatur_store::OutboxKey;

/// The maximum number of rows that are sent at once. One full ledger entry holds a few hundred.
const SEND_MAX: usize = 1_024;
/// The maximum number of lifts that are sent at once. The ledger remembers 64 serials of a node.
const LIFTS_MAX: usize = 16;

/// The reason why a revocation is postponed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum DelayReason {
    #[error(transparent)]
    Rejected(Rejection),
    #[error("the region's identity key cannot sign the lift of a block: check the key store")]
    Unsigned,
}

/// The revocations that one node has to send. A revocation that the federation cannot accept now is
/// postponed, so that rows that wait for days, for example because a table is full, do not delay
/// new ones.
#[derive(Default)]
pub(super) struct RetryQueue {
    due: BTreeMap<OutboxKey, Revoke>,
    put_off: BTreeMap<OutboxKey, Revoke>,
    /// The reason why the last postponed revocation was not accepted.
    why: Option<DelayReason>,
    /// The last postponed revocation that became due again.
    tried: Option<OutboxKey>,
}

impl RetryQueue {
    /// Adds rows to be sent. Rows that were postponed remain postponed.
    pub(super) fn extend(&mut self, rows: impl IntoIterator<Item = (OutboxKey, Revoke)>) {
        let put_off = &self.put_off;
        self.due.extend(rows.into_iter().filter(|(key, _)| !put_off.contains_key(key)));
    }

    /// Postpones a revocation that the federation did not accept but may accept later.
    pub(super) fn postpone(&mut self, key: OutboxKey, revoke: Revoke, why: DelayReason) {
        self.due.remove(&key);
        self.put_off.insert(key, revoke);
        self.why = Some(why);
    }

    /// Makes some of the postponed revocations due again, in turn, unless there are others to send.
    pub(super) fn try_again(&mut self) {
        if !self.due.is_empty() {
            return;
        }
        let after = self.tried.map_or(Bound::Unbounded, Bound::Excluded);
        let next = self.put_off.range((after, Bound::Unbounded)).take(SEND_MAX);
        let next: Vec<OutboxKey> = next.map(|(key, _)| *key).collect();
        // After the last row, it starts again from the first.
        self.tried = next.last().copied();
        for key in next {
            self.due.extend(self.put_off.remove(&key).map(|revoke| (key, revoke)));
        }
    }

    /// Returns whether this node already sends the row.
    pub(super) fn contains(&self, key: &OutboxKey) -> bool {
        self.due.contains_key(key) || self.put_off.contains_key(key)
    }

    /// Returns whether a full batch is waiting to be sent.
    pub(super) fn is_busy(&self) -> bool {
        self.due.len() >= SEND_MAX
    }

    /// Removes a revocation that was decided.
    pub(super) fn remove(&mut self, key: &OutboxKey) {
        self.due.remove(key);
        self.put_off.remove(key);
    }

    /// Keeps only the revocations for which `keeps` returns true.
    pub(super) fn retain(&mut self, keeps: impl Fn(&Revoke) -> bool) {
        self.due.retain(|_, revoke| keeps(revoke));
        self.put_off.retain(|_, revoke| keeps(revoke));
    }

    /// Returns the revocations to send next. The leader accepts the lift of a block only once it has
    /// applied the block, and no other revocation may wait for the signature of a lift. So a batch
    /// has only lifts, or none.
    pub(super) fn batch(&self) -> Vec<(OutboxKey, Revoke)> {
        let has_lifts = self.due.values().next().is_some_and(Revoke::is_lift);
        let rows = self.due.iter().take(if has_lifts { LIFTS_MAX } else { SEND_MAX });
        // The batch ends at the first row of the other kind, so that a lift never overtakes its
        // block.
        let rows = rows.take_while(|(_, revoke)| revoke.is_lift() == has_lifts);
        rows.map(|(key, revoke)| (*key, *revoke)).collect()
    }

    /// Returns the number of waiting revocations.
    pub(super) fn len(&self) -> usize {
        self.due.len().saturating_add(self.put_off.len())
    }

    /// Returns the reason why the last postponed revocation was postponed, if any is waiting.
    pub(super) fn delay_reason(&self) -> Option<DelayReason> {
        self.why.filter(|_| !self.put_off.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use exequatur_core::{fixed::FixedBytes, region::RegionNumber, time::UnixTime};
    use exequatur_ledger::{BlockId, Mode, Objection, Target};

    use super::*;

    const FULL: DelayReason = DelayReason::Rejected(Rejection::Objection(Objection::TableFull));

    fn row(number: u32) -> (OutboxKey, Revoke) {
        let mut receipt = [0; 16];
        receipt[..4].copy_from_slice(&number.to_be_bytes());
        let revoke = Revoke {
            owner: RegionNumber::new(1).unwrap(),
            target: Target::Session(FixedBytes(receipt)),
            mode: Mode::Cutoff,
            expires_at: UnixTime::from_seconds(number.into()),
        };
        (OutboxKey { receipt, position: 0 }, revoke)
    }

    fn refuse_all(waiting: &mut RetryQueue) -> Vec<OutboxKey> {
        let sent = waiting.batch();
        sent.iter().for_each(|(key, revoke)| waiting.postpone(*key, *revoke, FULL));
        sent.into_iter().map(|(key, _)| key).collect()
    }

    #[test]
    fn lifts_are_sent_after_their_blocks_and_apart_from_other_revocations() {
        let mut waiting = RetryQueue::default();
        let block = Mode::Block(BlockId::default());
        let lift = Mode::Lift(BlockId::default());
        let modes = [lift, lift, block, Mode::Cutoff, lift, block];
        waiting.extend((0..).zip(modes).map(|(number, mode)| {
            let (key, revoke) = row(number);
            (key, Revoke { mode, ..revoke })
        }));
        for expected in [2, 2, 1, 1] {
            let batch = waiting.batch();
            assert_eq!(batch.len(), expected);
            batch.iter().for_each(|(key, _)| waiting.remove(key));
        }
        assert!(waiting.batch().is_empty());
    }

    #[test]
    fn postponed_revocations_do_not_block_new_ones() {
        let mut waiting = RetryQueue::default();
        waiting.extend((0..3_000).map(row));
        while !refuse_all(&mut waiting).is_empty() {}
        assert_eq!((waiting.len(), waiting.delay_reason()), (3_000, Some(FULL)));
        waiting.extend([row(9_999), row(7)]);
        assert_eq!(waiting.batch(), [row(9_999)], "one that was put off is not sent twice");
        waiting.remove(&row(9_999).0);
        waiting.retain(|revoke| revoke.expires_at.seconds() >= 2_999);
        assert_eq!(waiting.len(), 1);
        waiting.remove(&row(2_999).0);
        assert_eq!((waiting.len(), waiting.delay_reason()), (0, None));
    }

    #[test]
    fn every_postponed_revocation_is_retried() {
        let mut waiting = RetryQueue::default();
        waiting.extend((0..3_000).map(row));
        while !refuse_all(&mut waiting).is_empty() {}
        let mut tried = Vec::new();
        while tried.len() < 3_000 {
            waiting.try_again();
            tried.extend(refuse_all(&mut waiting));
        }
        assert_eq!(tried, (0..3_000).map(|number| row(number).0).collect::<Vec<_>>());
        waiting.try_again();
        assert!(waiting.batch().is_empty(), "the end");
        waiting.try_again();
        assert_eq!(waiting.batch().first(), Some(&row(0)), "and from the beginning");
        // Without a leader, nothing is sent. Further calls must not make more rows due, or new
        // revocations would wait behind all of them.
        waiting.try_again();
        assert_eq!(waiting.due.len(), SEND_MAX);
    }
}
