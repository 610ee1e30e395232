//! A source of choices that follows from one number, so that a seed names a whole case.

/// The generator SplitMix64.
pub(super) struct Dice(pub(super) u64);

impl Dice {
    /// Returns a number from 0 to `end`, without `end`.
    pub(super) fn below(&mut self, end: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut word = self.0;
        word = (word ^ (word >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        word = (word ^ (word >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        usize::try_from((word ^ (word >> 31)) % u64::try_from(end).unwrap()).unwrap()
    }

    /// Returns true in so many of a hundred calls.
    pub(super) fn chance(&mut self, percent: usize) -> bool {
        self.below(100) < percent
    }

    pub(super) fn one_of<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.below(items.len())]
    }

    /// Returns one of the items in so many of a hundred calls.
    pub(super) fn maybe<T: Copy>(&mut self, percent: usize, items: &[T]) -> Option<T> {
        self.chance(percent).then(|| self.one_of(items))
    }

    /// Returns each of the items in so many of a hundred calls.
    pub(super) fn some_of<T: Copy>(&mut self, percent: usize, items: &[T]) -> Vec<T> {
        items.iter().copied().filter(|_| self.chance(percent)).collect()
    }
}
