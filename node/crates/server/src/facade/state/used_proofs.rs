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

/// The maximum number of remembered proofs: 1,000 requests per second for a minute.
const PROOFS_MAX: usize = 65_536;
/// The number of groups of subjects.
const GROUPS: usize = 1 << u8::BITS;

/// The digests of used proofs.
pub(crate) struct UsedProofs {
    table: Mutex<Table>,
    /// Assigns subjects to groups. It is random, so that no user can choose the group of another.
    groups: RandomState,
}

struct Table {
    used: BTreeSet<[u8; 32]>,
    groups: Vec<Group>,
}

#[derive(Clone, Default)]
struct Group {
    /// The proofs with their last valid second, the oldest first.
    proofs: BinaryHeap<Reverse<(UnixTime, [u8; 32])>>,
    /// The last valid second of the newest proof that was dropped.
    dropped: Option<UnixTime>,
}

impl UsedProofs {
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
        if !used.insert(proof.key) {
            return Err(proof.refused());
        }
        group.proofs.push(Reverse((proof.expires, proof.key)));
        if used.len() > PROOFS_MAX {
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
    /// Drops the proofs that have expired, or else the oldest one of the largest group.
    fn make_room(&mut self, now: UnixTime) {
        for group in &mut self.groups {
            while group.proofs.peek().is_some_and(|Reverse((expires, _))| *expires < now) {
                group.drop_oldest(&mut self.used);
            }
            // The group may have been much larger.
            group.proofs.shrink_to(4 * group.proofs.len());
        }
        if self.used.len() > PROOFS_MAX
            && let Some(largest) = self.groups.iter_mut().max_by_key(|group| group.proofs.len())
        {
            largest.drop_oldest(&mut self.used);
        }
    }
}

impl Group {
    fn drop_oldest(&mut self, used: &mut BTreeSet<[u8; 32]>) {
        if let Some(Reverse((expires, key))) = self.proofs.pop() {
            used.remove(&key);
            // Also for an expired proof: it would be valid again if the clock were set back.
            self.dropped = Some(expires);
        }
    }
}

impl Default for UsedProofs {
    fn default() -> Self {
        let table = Table { used: BTreeSet::new(), groups: vec![Group::default(); GROUPS] };
        Self { table: Mutex::new(table), groups: RandomState::new() }
    }
}

#[cfg(test)]
mod tests {
    use exequatur_verify::jose::sha256;

    use super::*;

    const NOW: UnixTime = UnixTime::from_seconds(1_000);

    fn proof(number: usize, expires: u64) -> Replay {
        let key = sha256(&number.to_be_bytes());
        let expires = UnixTime::from_seconds(expires);
        Replay { key, made_at: None, expires, refusal: refusal::PROOF_REPLAYED }
    }

    #[test]
    fn a_flood_does_not_make_a_used_proof_valid_again() {
        let used = UsedProofs::default();
        assert!(used.use_up(&proof(0, 1_059), "ada", NOW).is_ok());
        for number in 1..=PROOFS_MAX {
            assert!(used.use_up(&proof(number, 1_060), "ada", NOW).is_ok());
        }
        assert_eq!(lock(&used.table).used.len(), PROOFS_MAX);
        for old in [proof(0, 1_059), proof(1, 1_060)] {
            assert!(used.use_up(&old, "ada", NOW).is_err());
        }
        assert!(used.use_up(&proof(usize::MAX, 1_060), "ada", NOW).is_ok());
    }

    #[test]
    fn future_dated_flood_spares_other_proof_groups() {
        let used = UsedProofs::default();
        let mut names = (0..).map(|number: u32| number.to_string());
        let other = names.find(|name| used.group_index(name) != used.group_index("eve")).unwrap();
        assert!(used.use_up(&proof(0, 1_060), &other, NOW).is_ok());
        let flood = (1..PROOFS_MAX + 9).map(|n| used.use_up(&proof(n, 1_120), "eve", NOW));
        assert_eq!(flood.flatten().count(), PROOFS_MAX);
        let replayed = used.use_up(&proof(0, 1_060), &other, NOW);
        assert_eq!(replayed.unwrap_err().id, refusal::PROOF_REPLAYED);
        assert!(used.use_up(&proof(usize::MAX, 1_060), &other, NOW).is_ok());
    }

    #[test]
    fn expired_proofs_make_room_first() {
        let used = UsedProofs::default();
        for number in 0..PROOFS_MAX {
            assert!(used.use_up(&proof(number, 1_000), &number.to_string(), NOW).is_ok());
        }
        let later = UnixTime::from_seconds(1_001);
        assert!(used.use_up(&proof(usize::MAX, 1_001), "ada", later).is_ok());
        assert_eq!(lock(&used.table).used.len(), 1);
    }
}
