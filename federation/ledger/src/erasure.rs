//! The erasures of persons, and how far each region has carried them out.
//!
//! A database can go back to a time before an erasure, by a failover or a restore. So the ledger keeps
//! keyed digests of the person, from which every region repeats the erasure. The ledger does not know
//! which records there were, or whether there were any.

use std::{collections::BTreeMap, fmt};

use exequatur_core::{
    fixed::FixedBytes,
    region::RegionNumber,
    replicable,
    replicable::Replicable,
    time::{Ttl, UnixTime},
};
use serde::{Deserialize, Serialize};

use crate::{Command, Kind, Ledger, Proposal, envelope::FORMAT};

/// The maximum number of one region's erasures in the ledger: 655 a day for 400 days.
pub const ERASURES_PER_REGION_MAX: u64 = 1 << 18;
/// The maximum number of digests in them. An erasure has one for each region, so this is the lower limit
/// in a federation of more than eight regions.
pub const ERASURE_DIGESTS_PER_REGION_MAX: u64 = 1 << 21;
/// The longest time by which [`Erasure::at`] may be ahead of its proposal. It allows for the clocks of
/// two machines. With more, a region could have records erased that are not written yet.
pub const ERASURE_AHEAD_MAX: Ttl = Ttl::from_seconds(300);
/// The longest time after its proposal at which an erasure expires. The ledger reduces a later end.
pub const ERASURE_LIFETIME_MAX: Ttl = Ttl::from_seconds(30 * 366 * 86_400);

/// The random id of an erasure. It is displayed in hexadecimal, and says nothing of the person.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ErasureId(pub FixedBytes<16>);

impl Replicable for ErasureId {}

impl fmt::Display for ErasureId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

replicable! {
    /// Erases what all regions have of one user of the proposing region, at one issuer.
    #[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
    pub struct Erasure {
        /// The id. A second proposal of the same region with it changes nothing.
        pub id: ErasureId,
        /// Data up to this time is erased.
        pub at: UnixTime,
        /// The time from which the ledger may forget the erasure.
        pub expires_at: UnixTime,
        /// The person's digest in the proposing region, under a key that no other region has.
        pub own: FixedBytes<16>,
        /// The name that the person has or would have as a guest of each other region. Every region has
        /// one, so that the erasure shows no visit.
        pub guests: BTreeMap<RegionNumber, FixedBytes<32>>,
    }
}

impl Erasure {
    /// Returns the number of its digests, which count towards [`ERASURE_DIGESTS_PER_REGION_MAX`].
    pub(crate) fn digests(&self) -> u64 {
        self.guests.len() as u64 + 1
    }
}

/// Leaves the digests out, because they stand for a person.
impl fmt::Debug for Erasure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Erasure")
            .field("id", &self.id)
            .field("at", &self.at)
            .field("expires_at", &self.expires_at)
            .finish_non_exhaustive()
    }
}

replicable! {
    /// An erasure in the ledger.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub struct ErasureRow {
        /// 1, 2, 3 and so on, in the order of the ledger. A number is never reused within an epoch. The
        /// next epoch continues from its survivor's last row, so a number that is kept outside the ledger
        /// has a meaning only together with the [`Ledger::id`].
        pub number: u64,
        /// The region that has proposed it.
        pub home: RegionNumber,
        /// The erasure.
        pub erasure: Erasure,
    }
}

impl ErasureRow {
    /// Returns whether the row has a digest by which this region can search.
    #[must_use]
    pub fn concerns(&self, region: RegionNumber) -> bool {
        self.home == region || self.erasure.guests.contains_key(&region)
    }
}

replicable! {
    /// How far a region has carried out the erasures. It goes down when the region's database goes back.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
    pub struct ErasureProgress {
        /// The region has carried out all rows up to this number, as far as it may.
        pub through: u64,
        /// The number of those rows that a legal hold, `audit.minimum` or unreadable data keeps open.
        pub held_back: u32,
        /// The number of the first row that is held back, or 0 if none is.
        pub first_held_back: u64,
        /// The number of the last such row, or 0.
        pub last_held_back: u64,
    }
}

impl ErasureProgress {
    /// Returns the progress through a row. `held_back` has the numbers of the rows that stay open, each
    /// once.
    #[must_use]
    pub fn new(through: u64, held_back: impl IntoIterator<Item = u64>) -> Self {
        let numbers: Vec<u64> = held_back.into_iter().collect();
        Self {
            through,
            held_back: numbers.len().try_into().unwrap_or(u32::MAX),
            first_held_back: numbers.iter().copied().min().unwrap_or(0),
            last_held_back: numbers.iter().copied().max().unwrap_or(0),
        }
    }

    /// Returns whether the region has carried out a row, and certainly holds nothing of it back. Of a row
    /// between two that are held back, the ledger does not know that.
    #[must_use]
    pub fn has_settled(&self, number: u64) -> bool {
        number <= self.through && !(self.first_held_back..=self.last_held_back).contains(&number)
    }

    /// Returns whether some set of rows has this count and these ends.
    pub(crate) fn is_consistent(&self) -> bool {
        let Self { through, held_back, first_held_back: first, last_held_back: last } = *self;
        if held_back == 0 {
            return first == 0 && last == 0;
        }
        (1..=last).contains(&first)
            && last <= through
            && (held_back == 1) == (first == last)
            && u64::from(held_back) <= last - first + 1
    }
}

/// Returns the erasures that `home` has proposed, from the bytes of any file that contains log entries.
///
/// A proposal is found by its frame and its checksum alone. So the file may be damaged, and its node may be
/// writing it. The result can have an erasure twice, and one that was never committed. No signature is
/// verified.
#[must_use]
pub fn erasures_in_log(bytes: &[u8], home: RegionNumber) -> Vec<Erasure> {
    let [high, low] = Kind::Erase.number().to_be_bytes();
    let start = [FORMAT, high, low];
    let places = bytes.windows(start.len()).enumerate().filter(|(_, window)| **window == start);
    let read = |(place, _): (usize, &[u8])| {
        let (proposal, _) = Proposal::open(bytes.get(place..)?).ok()?;
        let Command::Erase(erasure) = proposal.command else { return None };
        (proposal.header.region == home).then_some(erasure)
    };
    places.filter_map(read).collect()
}

impl Ledger {
    /// Returns the erasures with a higher number, in their order. Purged ones leave gaps.
    pub fn erasures_after(&self, number: u64) -> impl Iterator<Item = &ErasureRow> {
        self.state.erasures.after(number)
    }

    /// Returns the erasure that `home` has proposed with this id. Each region has its own ids, so that a
    /// leader cannot take one that it sees in a proposal.
    #[must_use]
    pub fn erasure(&self, home: RegionNumber, id: &ErasureId) -> Option<&ErasureRow> {
        self.state.erasures.find(home, id)
    }

    /// Returns the number of the last erasure, even if it is purged; 0 if there was none.
    #[must_use]
    pub fn last_erasure(&self) -> u64 {
        self.state.erasures.head.last
    }

    /// Returns what a region has last confirmed. A region that has joined the federation begins after the
    /// erasures before that, and one with a new identity key begins at 0.
    #[must_use]
    pub fn erasure_progress(&self, region: RegionNumber) -> ErasureProgress {
        self.state.erasures.confirmed(region)
    }
}
