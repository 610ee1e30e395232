//! Decoys: indexes that belong to no token but are marked in a published list, so that the number
//! of marks does not reveal how many tokens were revoked (the privacy considerations of the draft).
//!
//! All decoys of a list are derived from a random seed that is stored with the list's id. So every
//! node of a region marks the same decoys at the same time, and no decoy is ever removed. A new
//! list has between 64 and 1,087 decoys. After that, time is divided into steps of ten seconds.
//! Three out of four steps add nothing. The others add 1, 2, 4 … 256 decoys, each number half as
//! often as the one before. So marks that appear at the same time may all be decoys, often if they
//! are few and sometimes if they are many. Decoys cannot hide a revocation of thousands of tokens.

use std::fmt;

use aws_lc_rs::hmac;
use exequatur_verify::status_list::LIST_SIZE;
use roaring::RoaringBitmap;

/// The number of indexes that are reserved for decoys in each list. A list is in use for a day,
/// which needs about 11,400 decoys (standard deviation 900).
pub const DECOYS_MAX: usize = 1 << 14;
/// The length of a step in seconds.
pub const STEP_SECONDS: u64 = 10;
/// The minimum number of decoys in a new list.
const FIRST_MIN: usize = 64;
/// The number of bits of the random number that is added to the minimum.
const FIRST_BITS: u32 = 10;
/// The maximum number of decoys that a step adds, as a power of two.
const STEP_POWER_MAX: u32 = 8;
/// The number of steps for which one HMAC output provides the random numbers.
const STEPS_A_BLOCK: u64 = 16;

/// The seed of a list's decoys. It is secret, because it reveals which marks are decoys.
#[derive(Clone)]
pub struct DecoySeed(hmac::Key);

impl DecoySeed {
    /// Creates a seed from 32 random bytes.
    #[must_use]
    pub fn new(bytes: &[u8; 32]) -> Self {
        Self(hmac::Key::new(hmac::HMAC_SHA256, bytes))
    }

    /// Returns all indexes that are reserved for decoys, in the order in which they are marked.
    #[must_use]
    pub fn indexes(&self) -> Vec<u32> {
        let mut taken = RoaringBitmap::new();
        let mut indexes = Vec::with_capacity(DECOYS_MAX);
        for block in 0_u64.. {
            let bytes = self.block("index", block);
            let (words, _) = bytes.as_chunks::<4>();
            for word in words {
                // `LIST_SIZE` is a power of two, so all indexes are equally likely.
                let index = u32::from_be_bytes(*word) % LIST_SIZE;
                // The indexes must differ, or a step would add fewer marks than it should.
                if taken.insert(index) {
                    indexes.push(index);
                }
                if indexes.len() == DECOYS_MAX {
                    return indexes;
                }
            }
        }
        indexes
    }

    /// Returns the number of decoys that are marked when the list is `age_seconds` old.
    #[must_use]
    pub fn marked(&self, age_seconds: u64) -> usize {
        let steps = age_seconds / STEP_SECONDS;
        let mut marked = self.first();
        let mut block = [0; 32];
        for step in 0..steps {
            if marked >= DECOYS_MAX {
                return DECOYS_MAX;
            }
            if step % STEPS_A_BLOCK == 0 {
                block = self.block("step", step / STEPS_A_BLOCK);
            }
            let (words, _) = block.as_chunks::<2>();
            let place = usize::try_from(step % STEPS_A_BLOCK).unwrap_or_default();
            marked += words.get(place).map_or(0, |word| decoys_per_step(u16::from_be_bytes(*word)));
        }
        marked.min(DECOYS_MAX)
    }

    fn first(&self) -> usize {
        let [high, low, ..] = self.block("first", 0);
        FIRST_MIN + usize::from(u16::from_be_bytes([high, low])) % (1 << FIRST_BITS)
    }

    /// Returns 32 pseudorandom bytes: the HMAC of a purpose and a counter under the seed.
    fn block(&self, purpose: &str, number: u64) -> [u8; 32] {
        let mut context = hmac::Context::with_key(&self.0);
        // The length prefix keeps the inputs of different purposes apart.
        context.update(&(purpose.len() as u64).to_be_bytes());
        context.update(purpose.as_bytes());
        context.update(&number.to_be_bytes());
        let mut out = [0; 32];
        out.copy_from_slice(context.sign().as_ref());
        out
    }
}

/// Returns the number of decoys that a step adds: none unless the word begins with two zero bits,
/// and twice as many for each further zero bit.
const fn decoys_per_step(word: u16) -> usize {
    match word.leading_zeros().checked_sub(2) {
        None => 0,
        Some(power) if power < STEP_POWER_MAX => 1 << power,
        Some(_) => 1 << STEP_POWER_MAX,
    }
}

impl fmt::Debug for DecoySeed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("DecoySeed(redacted)")
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    /// A day in seconds, which is 8,640 steps.
    const DAY: u64 = 86_400;

    #[test]
    fn decoys_are_distinct_and_depend_on_the_seed() {
        let seed = DecoySeed::new(&[7; 32]);
        let indexes = seed.indexes();
        let distinct: BTreeSet<u32> = indexes.iter().copied().collect();
        assert_eq!(distinct.len(), DECOYS_MAX);
        assert!(distinct.iter().all(|index| *index < LIST_SIZE));
        assert_eq!(seed.indexes(), indexes);
        // On average, 1 in 64 indexes of another seed is the same.
        let other = DecoySeed::new(&[8; 32]).indexes();
        assert!(other.iter().filter(|index| distinct.contains(index)).count() < DECOYS_MAX / 32);
    }

    #[test]
    fn decoys_match_the_recorded_vector() {
        // The values must be the same on every node and in every release.
        let seed = DecoySeed::new(&[7; 32]);
        assert_eq!(seed.indexes()[..4], GOLDEN_INDEXES);
        assert_eq!([0, 600, DAY].map(|age| seed.marked(age)), GOLDEN_MARKED);
    }

    const GOLDEN_INDEXES: [u32; 4] = [385_098, 560_362, 462_932, 534_680];
    const GOLDEN_MARKED: [usize; 3] = [624, 667, 12_899];

    #[test]
    fn daily_decoys_fit_their_reserve() {
        for seed in 0..64 {
            let marked = DecoySeed::new(&[seed; 32]).marked(DAY + 3_600);
            assert!((7_000..DECOYS_MAX).contains(&marked), "{marked} by seed {seed}");
        }
        assert_eq!(DecoySeed::new(&[1; 32]).marked(30 * DAY), DECOYS_MAX);
    }

    #[test]
    fn a_step_adds_small_numbers_often_and_large_ones_rarely() {
        assert_eq!(decoys_per_step(0xffff), 0);
        assert_eq!(decoys_per_step(0x7fff), 0);
        assert_eq!([0x3fff, 0x1fff, 0x0fff].map(decoys_per_step), [1, 2, 4]);
        assert_eq!([0x001f, 0x000f, 0].map(decoys_per_step), [256, 256, 256]);
        let steps: Vec<usize> = (0..=u16::MAX).map(decoys_per_step).collect();
        let share = |of: &dyn Fn(usize) -> bool| steps.iter().filter(|n| of(**n)).count();
        assert_eq!(share(&|n| n == 0), 3 * 16_384);
        assert_eq!(share(&|n| n == 1), 8_192);
        assert_eq!(share(&|n| n == 256), 64);
    }

    proptest! {
        #[test]
        fn decoys_only_accumulate(seed: [u8; 32], age in 0..DAY, later in 0..DAY) {
            let seed = DecoySeed::new(&seed);
            let marked = seed.marked(age);
            prop_assert!((FIRST_MIN..=DECOYS_MAX).contains(&marked));
            prop_assert!(seed.marked(age + later) >= marked);
        }
    }
}
