//! The table of erasures. Its rows are in pages, so that a change of a shared ledger copies one page and
//! the list of pages, and a snapshot has one small frame for each page.

use std::{collections::BTreeMap, ops::Bound, sync::Arc};

use exequatur_core::{fixed::FixedBytes, region::RegionNumber, replicable};
use serde::{Deserialize, Serialize};

use super::{ShardedMap, Table};
use crate::{
    ERASURE_DIGESTS_PER_REGION_MAX, ERASURES_PER_REGION_MAX, Erasure, ErasureId, ErasureProgress,
    ErasureRow,
};

/// The number of consecutive row numbers that share a page. It is part of the format of snapshots.
const PAGE_ROWS: u64 = 256;

/// The rows of a page, by their numbers.
pub(crate) type ErasurePage = Table<u64, Arc<ErasureRow>>;

replicable! {
    /// What the table has besides its rows.
    #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
    pub struct ErasureSummary {
        /// The number of the last row.
        pub last: u64,
        /// What each region has confirmed.
        pub regions: Table<RegionNumber, ErasureProgress>,
    }
}

/// The erasures of all regions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Erasures {
    pub(crate) head: ErasureSummary,
    /// No page is empty, so that equal tables are equal values.
    pages: Table<u64, ErasurePage>,
    /// Follows from the pages, and is not in snapshots. A region without rows has no entry.
    homes: Table<RegionNumber, HomeIndex>,
}

/// The rows of one region. Each region has its own shards, so that none can fill those of another.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct HomeIndex {
    numbers: ShardedMap<FixedBytes<16>, u64>,
    rows: u64,
    digests: u64,
}

impl Erasures {
    /// Returns the table that a snapshot has, or `None` if no ledger writes these pages.
    pub(crate) fn from_pages(head: ErasureSummary, pages: Vec<ErasurePage>) -> Option<Self> {
        let mut table = Self { head, ..Self::default() };
        for page in pages {
            let place = page.first_key_value()?.0 / PAGE_ROWS;
            if table.pages.last_key_value().is_some_and(|(last, _)| *last >= place) {
                return None;
            }
            for (number, row) in &*page {
                let is_in_place = *number == row.number && number / PAGE_ROWS == place;
                let was_given = (1..=table.head.last).contains(number);
                if !is_in_place || !was_given || table.find(row.home, &row.erasure.id).is_some() {
                    return None;
                }
                table.insert(Arc::clone(row));
            }
        }
        Some(table)
    }

    pub(crate) fn pages(&self) -> impl Iterator<Item = &ErasurePage> {
        self.pages.values()
    }

    pub(crate) fn after(&self, number: u64) -> impl Iterator<Item = &ErasureRow> {
        let later = (Bound::Excluded(number), Bound::Unbounded);
        let pages = self.pages.range(number / PAGE_ROWS..);
        pages.flat_map(move |(_, page)| page.range(later)).map(|(_, row)| &**row)
    }

    pub(crate) fn find(&self, home: RegionNumber, id: &ErasureId) -> Option<&ErasureRow> {
        let number = self.homes.get(&home)?.numbers.get(&id.0)?;
        self.pages.get(&(number / PAGE_ROWS))?.get(number).map(|row| &**row)
    }

    pub(crate) fn confirmed(&self, region: RegionNumber) -> ErasureProgress {
        self.head.regions.get(&region).copied().unwrap_or_default()
    }

    /// Returns the number of a region's rows, and how many more with `digests` digests each would fit.
    pub(crate) fn rows_and_room(&self, home: RegionNumber, digests: u64) -> (u64, u64) {
        let (rows, used) = self.homes.get(&home).map_or((0, 0), |home| (home.rows, home.digests));
        let room = ERASURE_DIGESTS_PER_REGION_MAX.saturating_sub(used) / digests.max(1);
        (rows, room.min(ERASURES_PER_REGION_MAX.saturating_sub(rows)))
    }

    pub(crate) fn has_room(&self, home: RegionNumber, erasure: &Erasure) -> bool {
        let (_, room) = self.rows_and_room(home, erasure.digests());
        room > 0 && self.homes.get(&home).is_none_or(|home| home.numbers.has_room(&erasure.id.0))
    }

    /// Adds a row with the next number. No row of that region may have the id.
    pub(crate) fn push(&mut self, home: RegionNumber, erasure: Erasure) {
        self.head.last = self.head.last.saturating_add(1);
        self.insert(Arc::new(ErasureRow { number: self.head.last, home, erasure }));
    }

    fn insert(&mut self, row: Arc<ErasureRow>) {
        let home = Arc::make_mut(&mut self.homes).entry(row.home).or_default();
        home.numbers.put(row.erasure.id.0, row.number);
        home.rows += 1;
        home.digests += row.erasure.digests();
        let page = Arc::make_mut(&mut self.pages).entry(row.number / PAGE_ROWS).or_default();
        Arc::make_mut(page).insert(row.number, row);
    }

    /// Saves what a region has confirmed. The default has no row, so a ledger without erasures has no table.
    pub(crate) fn confirm(&mut self, region: RegionNumber, confirmed: ErasureProgress) {
        let regions: &mut BTreeMap<_, _> = Arc::make_mut(&mut self.head.regions);
        if confirmed == ErasureProgress::default() {
            regions.remove(&region);
        } else {
            regions.insert(region, confirmed);
        }
    }

    /// Returns the rows of the pages whose place in the table is due.
    pub(crate) fn due_rows(
        &self,
        is_due: impl Fn(u64) -> bool,
    ) -> impl Iterator<Item = &Arc<ErasureRow>> {
        let pages = self.pages.iter().filter(move |(place, _)| is_due(**place));
        pages.flat_map(|(_, page)| page.values())
    }

    /// Removes a row that the table has.
    pub(crate) fn remove(&mut self, row: &ErasureRow) {
        let place = row.number / PAGE_ROWS;
        let pages = Arc::make_mut(&mut self.pages);
        if let Some(page) = pages.get_mut(&place) {
            Arc::make_mut(page).remove(&row.number);
            if page.is_empty() {
                pages.remove(&place);
            }
        }
        let homes = Arc::make_mut(&mut self.homes);
        if let Some(home) = homes.get_mut(&row.home) {
            home.numbers.remove(&row.erasure.id.0);
            home.rows = home.rows.saturating_sub(1);
            home.digests = home.digests.saturating_sub(row.erasure.digests());
            if home.rows == 0 {
                homes.remove(&row.home);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use exequatur_core::time::UnixTime;

    use super::*;

    fn region(number: u16) -> RegionNumber {
        RegionNumber::new(number).unwrap()
    }

    /// The ids spread evenly over the shards.
    fn erasure(seed: u64, regions: u16) -> Erasure {
        Erasure {
            id: ErasureId(FixedBytes(u128::from(seed).reverse_bits().to_be_bytes())),
            at: UnixTime::from_seconds(1),
            expires_at: UnixTime::from_seconds(2),
            own: FixedBytes([1; 16]),
            guests: (2..=regions).map(|number| (region(number), FixedBytes([2; 32]))).collect(),
        }
    }

    fn table_of(rows: u64) -> Erasures {
        let mut table = Erasures::default();
        (0..rows).for_each(|seed| table.push(region(1), erasure(seed, 1)));
        table
    }

    #[test]
    fn a_full_table_refuses_only_its_own_region() {
        let mut table = table_of(ERASURES_PER_REGION_MAX - 1);
        let last = erasure(ERASURES_PER_REGION_MAX, 1);
        assert!(table.has_room(region(1), &last));
        table.push(region(1), last);
        let next = erasure(ERASURES_PER_REGION_MAX + 1, 1);
        assert!(!table.has_room(region(1), &next));
        assert!(table.has_room(region(2), &next));
        let first = table.after(0).next().unwrap().clone();
        table.remove(&first);
        assert!(table.has_room(region(1), &next));
    }

    /// The figures are those of `node/docs/reference/limits.md`.
    #[test]
    fn the_table_holds_the_documented_rates() {
        let mut table = Erasures::default();
        for (regions, per_day) in [(1, 655), (8, 655), (10, 524), (64, 81)] {
            assert_eq!(table.rows_and_room(region(1), regions).1 / 400, per_day);
        }
        table.push(region(1), erasure(0, 64));
        assert_eq!(table.rows_and_room(region(1), 64), (1, 32_767));
    }

    #[test]
    fn a_change_of_a_shared_table_copies_one_page() {
        let before = table_of(1_000);
        let mut after = before.clone();
        after.push(region(1), erasure(1_000, 1));
        let copied = before.pages().zip(after.pages()).filter(|(old, new)| !Arc::ptr_eq(old, new));
        assert_eq!(copied.count(), 1);
    }

    #[test]
    fn only_pages_that_a_ledger_writes_are_read() {
        let table = table_of(600);
        let pages: Vec<ErasurePage> = table.pages().cloned().collect();
        let read = |last, pages| {
            Erasures::from_pages(ErasureSummary { last, ..ErasureSummary::default() }, pages)
        };
        assert_eq!(read(600, pages.clone()), Some(table));
        assert_eq!(read(599, pages.clone()), None);
        assert_eq!(read(600, pages.iter().rev().cloned().collect()), None);
        let page = |rows: [(u64, u64, u64); 2]| {
            let row = |(key, number, seed)| {
                (key, Arc::new(ErasureRow { number, home: region(1), erasure: erasure(seed, 1) }))
            };
            vec![Arc::new(BTreeMap::from(rows.map(row)))]
        };
        assert!(read(600, page([(1, 1, 1), (2, 2, 2)])).is_some());
        for second in [(2, 3, 2), (2, 2, 1), (300, 300, 2), (0, 0, 2)] {
            assert_eq!(read(600, page([(1, 1, 1), second])), None, "{second:?}");
        }
    }
}
