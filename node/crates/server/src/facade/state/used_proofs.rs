//! The proofs of possession that requests to services have used. They are remembered in memory only:
//! a proof is valid for a minute, and an answer to a gateway must not cost a disk write. So each
//! node of a region accepts a proof once (RFC 9449 section 11.1).
//!
//! A full table drops a proof, and from then on refuses all proofs that are no newer, because it
//! could not detect their replay. By sending many proofs that are dated ahead, the holder of one
//! token could so have every other proof refused. So subjects are spread over groups, and only the
//! group with the most proofs loses one.

use std::{
    cmp::Reverse,
    collections::{BTreeSet, BinaryHeap},
    hash::{BuildHasher as _, RandomState},
    sync::Mutex,
};

use exequatur_core::{
    refusal::{self, Refusal},
    time::UnixTime,
};
use exequatur_exchange::single_use::Replay;
use exequatur_platform::sync::lock;

/// The maximum number of remembered proofs: 10,000 requests per second for a minute, in about 40 MiB.
/// A higher rate shortens the time by which the clock of a client may be slow.
const PROOFS_MAX: usize = 600_000;
/// The number of groups of subjects.
const GROUPS: usize = 1 << u8::BITS;

/// Half of a proof's digest. A collision could only have a proof refused.
type ProofId = [u8; 16];

/// The digests of used proofs.
pub(crate) struct UsedProofs {
    table: Mutex<Table>,
    capacity: usize,
    /// Assigns subjects to groups. It is random, so that no user can choose the group of another.
    groups: RandomState,
}

struct Table {
    used: BTreeSet<ProofId>,
    groups: Vec<Group>,
}

#[derive(Clone, Default)]
struct Group {
    /// The proofs with their last valid second, the oldest first.
    proofs: BinaryHeap<Reverse<(UnixTime, ProofId)>>,
    /// The last valid second of the newest proof that was dropped.
    dropped: Option<UnixTime>,
}

impl UsedProofs {
    fn new(capacity: usize) -> Self {
        let table = Table { used: BTreeSet::new(), groups: vec![Group::default(); GROUPS] };
        Self { table: Mutex::new(table), capacity, groups: RandomState::new() }
    }

    /// Remembers a proof that came with a token of `subject`.
    ///
    /// # Errors
    /// The proof was used before, or is no newer than one that was dropped.
    pub(crate) fn use_up(
        &self,
        proof: &Replay,
        subject: &str,
        now: UnixTime,
    ) -> Result<(), Refusal> {
        let group = self.group_index(subject);
        let mut table = lock(&self.table);
        let Table { used, groups } = &mut *table;
        let missing = || refusal::INTERNAL_FAULT.because("the table of used proofs lacks a group");
        let group = groups.get_mut(group).ok_or_else(missing)?;
        if group.dropped.is_some_and(|dropped| proof.expires <= dropped) {
            let text = "`iat` is no later than that of a proof that this node had no room for";
            return Err(refusal::PROOF_INVALID.because(text));
        }
        let id: ProofId = proof.key.first_chunk().copied().unwrap_or_default();
        if !used.insert(id) {
            return Err(proof.refused());
        }
        // Two for each new proof let the table shrink with the rate. Dropping all expired proofs at
        // once would hold the lock for long.
        for _ in 0..2 {
            if group.has_expired_proof(now) {
                group.drop_oldest(used);
            }
        }
        group.proofs.push(Reverse((proof.expires, id)));
        if used.len() > self.capacity {
            table.make_room(now);
        }
        Ok(())
    }

    fn group_index(&self, subject: &str) -> usize {
        let [group, ..] = self.groups.hash_one(subject).to_le_bytes();
        group.into()
    }
}

impl Table {
    /// Drops a proof that has expired, or else the oldest one of the largest group.
    fn make_room(&mut self, now: UnixTime) {
        let groups = self.groups.iter_mut();
        let loser = groups.max_by_key(|group| (group.has_expired_proof(now), group.proofs.len()));
        if let Some(group) = loser {
            group.drop_oldest(&mut self.used);
        }
    }
}

impl Group {
    fn has_expired_proof(&self, now: UnixTime) -> bool {
        self.proofs.peek().is_some_and(|Reverse((expires, _))| *expires < now)
    }

    fn drop_oldest(&mut self, used: &mut BTreeSet<ProofId>) {
        if let Some(Reverse((expires, id))) = self.proofs.pop() {
            used.remove(&id);
            // Also for an expired proof: it would be valid again if the clock were set back.
            self.dropped = Some(expires);
        }
        // The group may have been much larger.
        if self.proofs.capacity() > 4 * self.proofs.len() {
            self.proofs.shrink_to(2 * self.proofs.len());
        }
    }
}

impl Default for UsedProofs {
    fn default() -> Self {
        Self::new(PROOFS_MAX)
    }
}

#[cfg(test)]
mod tests {
    use exequatur_verify::jose::sha256;

    use super::*;

    const NOW: UnixTime = UnixTime::from_seconds(1_000);
    const CAPACITY: usize = 60;

    fn of_another_group(used: &UsedProofs, subject: &str) -> String {
        let mut names = (0..).map(|number: u32| number.to_string());
        names.find(|name| used.group_index(name) != used.group_index(subject)).unwrap()
    }

    fn proof(number: usize, expires: u64) -> Replay {
        let key = sha256(&number.to_be_bytes());
        let expires = UnixTime::from_seconds(expires);
        Replay { key, made_at: None, expires, refusal: refusal::PROOF_REPLAYED }
    }

    #[test]
    fn a_flood_does_not_make_a_used_proof_valid_again() {
        let used = UsedProofs::new(CAPACITY);
        assert!(used.use_up(&proof(0, 1_059), "ada", NOW).is_ok());
        for number in 1..=CAPACITY {
            assert!(used.use_up(&proof(number, 1_060), "ada", NOW).is_ok());
        }
        assert_eq!(lock(&used.table).used.len(), CAPACITY);
        for old in [proof(0, 1_059), proof(1, 1_060)] {
            assert!(used.use_up(&old, "ada", NOW).is_err());
        }
        assert!(used.use_up(&proof(usize::MAX, 1_060), "ada", NOW).is_ok());
    }

    #[test]
    fn future_dated_flood_spares_other_proof_groups() {
        let used = UsedProofs::new(CAPACITY);
        let other = of_another_group(&used, "eve");
        assert!(used.use_up(&proof(0, 1_060), &other, NOW).is_ok());
        let flood = (1..CAPACITY + 9).map(|n| used.use_up(&proof(n, 1_120), "eve", NOW));
        assert_eq!(flood.flatten().count(), CAPACITY);
        let replayed = used.use_up(&proof(0, 1_060), &other, NOW);
        assert_eq!(replayed.unwrap_err().id, refusal::PROOF_REPLAYED);
        assert!(used.use_up(&proof(usize::MAX, 1_060), &other, NOW).is_ok());
    }

    #[test]
    fn expired_proofs_make_room_first() {
        let used = UsedProofs::new(CAPACITY);
        let other = of_another_group(&used, "ada");
        assert!(used.use_up(&proof(0, 1_000), &other, NOW).is_ok());
        let later = UnixTime::from_seconds(1_001);
        // Ada's group is the largest. If it lost a proof, it would refuse the last of these.
        for number in 1..=CAPACITY + 1 {
            assert!(used.use_up(&proof(number, 1_060), "ada", later).is_ok());
        }
    }

    #[test]
    fn the_table_shrinks_with_the_rate() {
        let used = UsedProofs::new(CAPACITY);
        for number in 0..20 {
            assert!(used.use_up(&proof(number, 1_000), "ada", NOW).is_ok());
        }
        let later = UnixTime::from_seconds(1_001);
        for number in 20..30 {
            assert!(used.use_up(&proof(number, 1_060), "ada", later).is_ok());
        }
        assert_eq!(lock(&used.table).used.len(), 10);
        assert!(used.use_up(&proof(0, 1_000), "ada", NOW).is_err(), "the clock was set back");
    }

    #[test]
    fn ten_times_the_rate_refuses_only_proofs_of_slow_clocks() {
        let used = UsedProofs::new(CAPACITY);
        let rate = CAPACITY / 6;
        let mut numbers = 0..;
        for second in 1_000..1_030 {
            let now = UnixTime::from_seconds(second);
            let mut send = |slow: u64| {
                used.use_up(&proof(numbers.next().unwrap(), second + 60 - slow), "ada", now).is_ok()
            };
            assert!((0..rate).all(|_| send(0)));
            assert!(send(3));
            assert!(second < 1_010 || !send(10));
        }
    }
}
