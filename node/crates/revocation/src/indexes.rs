//! Assigns status list indexes to new tokens: a random index in a list that this process created,
//! never one that is reserved for a decoy. Two tokens never share an index, and there is no counter
//! that a restored backup could reset.

use std::sync::{Arc, Mutex};

use exequatur_core::time::{Ttl, UnixTime};
use exequatur_platform::{
    entropy::{Entropy, EntropyError, draw},
    failpoint,
    sync::lock,
};
use exequatur_verify::status_list::{LIST_SIZE, ListId, StatusReference};

use crate::decoys::DecoySeed;

/// The number of used indexes at which a list gets no more tokens. Beyond it, finding a free index
/// at random would take more than two attempts on average.
pub(crate) const USED_MAX: u32 = LIST_SIZE / 2;

/// The number of attempts to draw a free index. About half of a list is free, so they all fail only if
/// random numbers repeat. The search holds the lock that every new token needs, so it must end.
const DRAWS_MAX: usize = 128;

/// The age at which a list gets no new tokens. Its decoys last for a day. An unused list is soon no
/// longer published, while a list in permanent use would only grow.
const AGE_MAX: Ttl = Ttl::from_seconds(86_400);

/// Assigns indexes from one list after the other.
pub struct StatusIndexes {
    entropy: Arc<dyn Entropy>,
    state: Mutex<State>,
}

/// A list that this node created, saved in the region's database.
#[derive(Clone, Debug)]
pub struct CreatedList {
    /// The id of the list.
    pub id: ListId,
    /// The time at which the list was created.
    pub drawn_at: UnixTime,
    /// The seed of the decoys, whose indexes no token may get.
    pub decoys: DecoySeed,
}

struct State {
    current: UsedList,
    next: Option<CreatedList>,
}

struct UsedList {
    id: ListId,
    drawn_at: UnixTime,
    /// A bitmap of the indexes that are assigned to a token or reserved for a decoy.
    taken: Vec<u64>,
    /// The number of assigned indexes.
    count: u32,
}

/// An index for a token that is not recorded yet. Dropping it makes the index free again.
#[must_use]
pub struct ReservedIndex<'i> {
    indexes: &'i StatusIndexes,
    reference: StatusReference,
    is_assigned: bool,
}

/// The reason why a new token gets no index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IndexError {
    /// No random number can be generated, or the numbers repeat.
    #[error(transparent)]
    Entropy(#[from] EntropyError),
    /// The list is full and the next one is not saved yet.
    #[error("the status list is full and the next one is not saved yet")]
    Exhausted,
}

impl StatusIndexes {
    /// Starts with a list whose id is already saved in the region's database.
    #[must_use]
    pub fn new(first: &CreatedList, entropy: Arc<dyn Entropy>) -> Self {
        let state = State { current: UsedList::new(first), next: None };
        Self { entropy, state: Mutex::new(state) }
    }

    /// Reserves an index that no other token has.
    pub fn reserve(&self) -> Result<ReservedIndex<'_>, IndexError> {
        let reference = self.draw()?;
        Ok(ReservedIndex { indexes: self, reference, is_assigned: false })
    }

    fn draw(&self) -> Result<StatusReference, IndexError> {
        let mut state = lock(&self.state);
        failpoint!("place-twice", Ok(StatusReference { list: state.current.id, index: 7 }));
        if state.current.count >= USED_MAX {
            let next = state.next.take().ok_or(IndexError::Exhausted)?;
            state.current = UsedList::new(&next);
        }
        for _ in 0..DRAWS_MAX {
            // A random index reveals neither the order of tokens nor their number. `LIST_SIZE` is a
            // power of two, so all indexes are equally likely.
            let index = u32::from_be_bytes(draw(self.entropy.as_ref())?) % LIST_SIZE;
            if state.current.take(index) {
                state.current.count += 1;
                return Ok(StatusReference { list: state.current.id, index });
            }
        }
        Err(EntropyError.into())
    }

    /// Switches to the next list if the current one is too old. Returns true if another list should
    /// be created now, so that it is saved before it is needed.
    #[must_use]
    pub fn wants_next(&self, now: UnixTime) -> bool {
        let mut state = lock(&self.state);
        let old = now.since(state.current.drawn_at) >= u64::from(AGE_MAX.seconds());
        if old && let Some(next) = state.next.take() {
            state.current = UsedList::new(&next);
            return false;
        }
        state.next.is_none() && (old || state.current.count >= USED_MAX / 2)
    }

    /// Gives no further token an index in a list that is revoked as a whole.
    pub fn retire(&self, is_revoked: impl Fn(ListId) -> bool) {
        let mut state = lock(&self.state);
        state.next.take_if(|next| is_revoked(next.id));
        if is_revoked(state.current.id) {
            // No index that is released makes the list usable again.
            state.current.count = LIST_SIZE;
        }
    }

    /// Provides the next list.
    pub fn provide(&self, next: CreatedList) {
        lock(&self.state).next = Some(next);
    }

    /// Returns the ids of the current and the next list.
    #[must_use]
    pub fn in_use(&self) -> Vec<ListId> {
        let state = lock(&self.state);
        [Some(state.current.id), state.next.as_ref().map(|next| next.id)]
            .into_iter()
            .flatten()
            .collect()
    }

    fn release(&self, reference: StatusReference) {
        let mut state = lock(&self.state);
        // An index of an earlier list stays taken, because that list gets no more tokens.
        if state.current.id == reference.list && state.current.release(reference.index) {
            state.current.count = state.current.count.saturating_sub(1);
        }
    }
}

impl ReservedIndex<'_> {
    /// Returns the reserved index.
    #[must_use]
    pub const fn reference(&self) -> StatusReference {
        self.reference
    }

    /// Assigns the index permanently, because a record with it may be saved.
    pub fn assign(mut self) {
        self.is_assigned = true;
    }
}

impl Drop for ReservedIndex<'_> {
    fn drop(&mut self) {
        if !self.is_assigned {
            self.indexes.release(self.reference);
        }
    }
}

impl UsedList {
    fn new(drawn: &CreatedList) -> Self {
        let taken = vec![0; (LIST_SIZE / u64::BITS) as usize];
        let mut list = Self { id: drawn.id, drawn_at: drawn.drawn_at, taken, count: 0 };
        for index in drawn.decoys.indexes() {
            list.take(index);
        }
        list
    }

    /// Marks an index as taken. Returns false if it was already taken.
    fn take(&mut self, index: u32) -> bool {
        let Some((word, bit)) = self.bit(index) else { return false };
        let free = *word & bit == 0;
        *word |= bit;
        free
    }

    /// Marks an index as free. Returns false if it was not taken.
    fn release(&mut self, index: u32) -> bool {
        let Some((word, bit)) = self.bit(index) else { return false };
        let taken = *word & bit != 0;
        *word &= !bit;
        taken
    }

    /// Returns the word of the bitmap with this index, and the bit in it.
    fn bit(&mut self, index: u32) -> Option<(&mut u64, u64)> {
        let word = self.taken.get_mut((index / u64::BITS) as usize)?;
        Some((word, 1 << (index % u64::BITS)))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use exequatur_platform::entropy::{NoEntropy, RepeatingEntropy, SystemEntropy};

    use super::*;

    const DAY: u64 = 86_400;

    fn created_list(id: u64, at: u64) -> CreatedList {
        let seed = [u8::try_from(id).unwrap(); 32];
        let id = ListId::new(id);
        let decoys = DecoySeed::new(&seed);
        CreatedList { id, drawn_at: UnixTime::from_seconds(at), decoys }
    }

    fn indexes() -> StatusIndexes {
        StatusIndexes::new(&created_list(1, 0), Arc::new(SystemEntropy::default()))
    }

    fn at(seconds: u64) -> UnixTime {
        UnixTime::from_seconds(seconds)
    }

    #[test]
    fn indexes_are_unique_and_skip_decoys() {
        let indexes = indexes();
        let mut seen: BTreeSet<u32> = created_list(1, 0).decoys.indexes().into_iter().collect();
        for _ in 0..USED_MAX {
            let reference = indexes.draw().unwrap();
            assert!(seen.insert(reference.index));
        }
        assert!(indexes.wants_next(at(0)));
        assert_eq!(indexes.draw(), Err(IndexError::Exhausted));
        indexes.provide(created_list(2, 0));
        assert_eq!(indexes.in_use(), [ListId::new(1), ListId::new(2)]);
        assert!(!indexes.wants_next(at(0)));
        assert_eq!(indexes.draw().unwrap().list, ListId::new(2));
        assert_eq!(indexes.in_use(), [ListId::new(2)]);
    }

    #[test]
    fn a_reserved_index_is_free_again_unless_a_token_gets_it() {
        let indexes = indexes();
        let is_free =
            |reference: StatusReference| lock(&indexes.state).current.take(reference.index);
        let dropped = indexes.reserve().unwrap().reference();
        assert!(is_free(dropped));
        let assigned = indexes.reserve().unwrap();
        let reference = assigned.reference();
        assigned.assign();
        assert!(!is_free(reference));
        assert_eq!(lock(&indexes.state).current.count, 1);
        // An index of a list that is no longer current changes nothing.
        let old = indexes.reserve().unwrap();
        indexes.provide(created_list(2, DAY));
        assert!(!indexes.wants_next(at(DAY)));
        indexes.draw().unwrap();
        drop(old);
        assert_eq!(lock(&indexes.state).current.count, 1);
    }

    #[test]
    fn list_is_retired_after_a_day_once_replaced() {
        let indexes = indexes();
        assert!(!indexes.wants_next(at(DAY - 1)));
        assert!(indexes.wants_next(at(DAY)));
        assert_eq!(indexes.draw().unwrap().list, ListId::new(1));
        indexes.provide(created_list(2, DAY));
        assert!(!indexes.wants_next(at(DAY)));
        assert_eq!(indexes.draw().unwrap().list, ListId::new(2));
    }

    #[test]
    fn revoked_list_gets_no_new_tokens() {
        let indexes = indexes();
        let reserved = indexes.reserve().unwrap();
        indexes.provide(created_list(2, 0));
        indexes.retire(|list| list.bits() < 3);
        drop(reserved);
        assert_eq!(indexes.draw(), Err(IndexError::Exhausted));
        assert!(indexes.wants_next(at(0)));
        indexes.provide(created_list(3, 0));
        indexes.retire(|list| list.bits() < 3);
        assert_eq!(indexes.draw().unwrap().list, ListId::new(3));
    }

    #[test]
    fn repeating_random_numbers_end_the_search_for_an_index() {
        let indexes = StatusIndexes::new(&created_list(1, 0), Arc::new(RepeatingEntropy(7)));
        indexes.draw().unwrap();
        assert_eq!(indexes.draw(), Err(IndexError::Entropy(EntropyError)));
    }

    #[test]
    fn without_randomness_there_is_no_index() {
        let indexes = StatusIndexes::new(&created_list(1, 0), Arc::new(NoEntropy));
        assert_eq!(indexes.draw(), Err(IndexError::Entropy(EntropyError)));
    }
}
