//! The table of failover keys: the keys with which stand-ins sign under another region's issuer.
//!
//! These keys are not in the table of keys, so no lookup of a stand-in's own keys can find one.

use std::collections::BTreeMap;

use exequatur_core::{fixed::List, region::RegionNumber, replicable, time::UnixTime};
use serde::{Deserialize, Serialize};

use super::LedgerPosition;
use crate::{KeyAlgorithm, KeyThumbprint, LedgerKey};

/// The number of windows that the ledger remembers for each region.
pub const FAILOVER_WINDOWS_MAX: usize = 64;

replicable! {
    /// The failover keys for one region's issuer, and the windows in which they count.
    #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
    pub struct FailoverKeys {
        /// The last windows, oldest first. Only the last one can be without an end.
        pub windows: List<FailoverWindow, FAILOVER_WINDOWS_MAX>,
        /// The keys of all stand-ins.
        pub keys: BTreeMap<KeyThumbprint, FailoverKeyRow>,
    }
}

replicable! {
    /// The time in which keys of a stand-in count under a region's issuer. Each duty of a stand-in
    /// has one, unless the stand-in had no key.
    ///
    /// Its times are those that the deciding region has signed. Replicated time stands still while
    /// half of the active regions are down, and a leader can forge it.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub struct FailoverWindow {
        /// The number among the region's windows, from 0.
        pub number: u64,
        /// The stand-in.
        pub stand_in: RegionNumber,
        /// The time at which the window opened.
        pub since: UnixTime,
        /// The region's cut-off at that time.
        pub cutoff: Option<LedgerPosition>,
        /// `None` while the duty lasts.
        pub end: Option<WindowEnd>,
    }
}

replicable! {
    /// The end of a [`FailoverWindow`].
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub struct WindowEnd {
        /// The last second in which the keys verify.
        pub until: UnixTime,
        /// The last second in which they sign, if the region has returned and is still in service.
        pub signs_until: Option<UnixTime>,
    }
}

replicable! {
    /// A failover key.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub struct FailoverKeyRow {
        /// The region that has the private key.
        pub stand_in: RegionNumber,
        /// The algorithm of its signatures.
        pub algorithm: KeyAlgorithm,
        /// The key.
        pub key: LedgerKey,
        /// The replicated time at which the key was entered.
        pub entered_at: UnixTime,
        /// The number of its only window; `None` while it waits for one.
        pub window: Option<u64>,
        /// The time at which the key was revoked.
        pub revoked_at: Option<UnixTime>,
    }
}

impl FailoverKeys {
    /// Returns the window of a key.
    pub(crate) fn window_of(&self, row: &FailoverKeyRow) -> Option<&FailoverWindow> {
        let number = row.window?;
        self.windows.items().iter().rfind(|window| window.number == number)
    }

    /// Returns the window of the duty that lasts.
    pub(crate) fn open_window(&self) -> Option<&FailoverWindow> {
        self.windows.items().last().filter(|window| window.end.is_none())
    }
}
