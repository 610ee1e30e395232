//! Reports differences between regions that an operator must resolve.

use exequatur_core::region::RegionNumber;

use super::{
    Ledger,
    rules::may_sign,
    state::{KeyRow, KeyState, StagedPolicy},
};

/// A difference between regions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Drift {
    /// An active region has not announced its configuration.
    NotAnnounced(RegionNumber),
    /// A region has staged a policy that is not in force yet.
    Staged {
        /// The region.
        region: RegionNumber,
        /// The version of the staged policy.
        version: u64,
    },
    /// An active region has not staged a policy that another region has staged.
    NotStaged {
        /// The region.
        region: RegionNumber,
        /// The version of the missing policy.
        version: u64,
    },
    /// Published keys of a region do not sign yet, because nodes have not acknowledged them.
    KeysWait {
        /// The region.
        region: RegionNumber,
        /// The number of keys.
        keys: usize,
    },
    /// A region is out of service.
    OutOfService {
        /// The region.
        region: RegionNumber,
        /// The region's stand-in, if it has one.
        stand_in: Option<RegionNumber>,
    },
}

impl Ledger {
    /// Returns all differences, first those of regions that are out of service. The list is empty
    /// before the genesis.
    #[must_use]
    pub fn drift(&self) -> Vec<Drift> {
        let staged = |region: RegionNumber| {
            self.config(region)
                .and_then(|row| row.staged.as_ref())
                .map(|StagedPolicy { policy, .. }| *policy)
        };
        let away = self.regions().filter(|(_, row)| !row.serves());
        let away = away.map(|(region, row)| Drift::OutOfService { region, stand_in: row.stand_in });
        let active: Vec<RegionNumber> = self.state.active().collect();
        let newest = active.iter().filter_map(|region| staged(*region)).max_by_key(|l| l.version);
        let mut found: Vec<Drift> = away.collect();
        for region in active {
            if self.config(region).and_then(|row| row.own).is_none() {
                found.push(Drift::NotAnnounced(region));
            }
            match (staged(region), newest) {
                (Some(policy), _) => found.push(Drift::Staged { region, version: policy.version }),
                (None, Some(policy)) => {
                    found.push(Drift::NotStaged { region, version: policy.version });
                }
                (None, None) => {}
            }
            let own = self.state.keys.iter().filter(|((of, _), _)| *of == region);
            let waits = |row: &KeyRow| {
                row.state == KeyState::Published && !may_sign(&self.state, region, row, self.time())
            };
            let keys = own.filter(|(_, row)| waits(row)).count();
            if keys > 0 {
                found.push(Drift::KeysWait { region, keys });
            }
        }
        found
    }
}
