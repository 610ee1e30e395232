//! Failover keys, as nodes read them. A stand-in signs access tokens under the issuer of the region
//! that it serves, with a key of its own that counts for one failover.
//!
//! ```text
//!            duty begins              duty ends   + 10 s           + 180 s
//! waiting ---------|------ open ----------|---------|--- closing ------|  destroyed
//! signs            |======================|=========| (after a return)
//! is listed        |===================================================|
//! ```

use std::collections::{BTreeMap, BTreeSet};

use exequatur_core::{
    region::RegionNumber,
    time::{Ttl, UnixTime},
};
use exequatur_verify::jose::Algorithm;

use crate::{
    CLOCK_SECONDS_APART_MAX, FAILOVER_WINDOW_AFTER, KeyThumbprint, Ledger, LedgerKey,
    state::{FailoverKeyRow, FailoverKeys, FailoverWindow, WindowEnd},
};

/// The time after its creation in which a node tries to enter a failover key.
pub const FAILOVER_KEY_ENTERED_WITHIN: Ttl = Ttl::from_seconds(5 * 60);

/// The age at which a failover key that the ledger lacks is destroyed. The node that has created it
/// gave up long before.
const ABANDONED_AFTER: Ttl = Ttl::from_seconds(2 * FAILOVER_KEY_ENTERED_WITHIN.seconds());

/// The algorithms with which a stand-in must be able to sign, for each region that it has a copy of.
pub type FailoverNeeds = BTreeMap<RegionNumber, BTreeSet<Algorithm>>;

/// A failover key in the ledger.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FailoverKey<'a> {
    /// The region under whose issuer the key signs.
    pub home: RegionNumber,
    /// The region that has the private key.
    pub stand_in: RegionNumber,
    /// The key's thumbprint.
    pub kid: KeyThumbprint,
    /// The algorithm of its signatures.
    pub algorithm: Algorithm,
    /// The key.
    pub key: &'a LedgerKey,
    /// The replicated time at which the key was entered.
    pub entered_at: UnixTime,
    /// The state of the key.
    pub state: FailoverKeyState,
}

/// The state of a failover key. A key that has stopped signing never signs again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailoverKeyState {
    /// The key neither signs nor verifies.
    Waiting,
    /// The stand-in is on duty. The key signs and verifies.
    Open,
    /// The duty has ended. The key keeps this state after `until`, and then verifies nothing.
    Closing {
        /// The last second in which the key signs, after a return.
        signs_until: Option<UnixTime>,
        /// The last second in which it verifies.
        until: UnixTime,
    },
    /// The key was revoked at this time, its window was closed early, or its region is no longer a stand-in.
    /// It verifies nothing.
    Revoked(UnixTime),
}

impl<'a> FailoverKey<'a> {
    fn new(
        ledger: &Ledger,
        home: RegionNumber,
        keys: &FailoverKeys,
        kid: KeyThumbprint,
        row: &'a FailoverKeyRow,
    ) -> Self {
        let state = match (row.revoked_at, keys.window_of(row).map(|window| window.end)) {
            (Some(at), _) => FailoverKeyState::Revoked(at),
            (None, None) => FailoverKeyState::Waiting,
            (None, Some(None)) => FailoverKeyState::Open,
            // The rest of a window is for the tokens of a stand-in that the region still trusts. This follows
            // from the tables and is not written into them, so nodes of all versions keep the same state.
            (None, Some(Some(end))) if !ledger.stand_ins(home).any(|of| of == row.stand_in) => {
                FailoverKeyState::Revoked(end.until.minus(FAILOVER_WINDOW_AFTER))
            }
            (None, Some(Some(WindowEnd { until, signs_until }))) => {
                FailoverKeyState::Closing { signs_until, until }
            }
        };
        let FailoverKeyRow { stand_in, algorithm, ref key, entered_at, .. } = *row;
        Self { home, stand_in, kid, algorithm: algorithm.to_jose(), key, entered_at, state }
    }

    /// Returns whether the key is in its window at `now`, by the clock of this node. Only then is it in
    /// the region's JWK set, and verifies tokens.
    #[must_use]
    pub fn is_listed(&self, now: UnixTime) -> bool {
        match self.state {
            FailoverKeyState::Open => true,
            FailoverKeyState::Closing { until, .. } => lasts_until(until, now),
            FailoverKeyState::Waiting | FailoverKeyState::Revoked(_) => false,
        }
    }

    /// Returns whether the key may sign at `now`: during the duty, and in the overlap after a return.
    #[must_use]
    pub fn signs(&self, now: UnixTime) -> bool {
        match self.state {
            FailoverKeyState::Open => true,
            FailoverKeyState::Closing { signs_until, until } => {
                WindowEnd { until, signs_until }.is_in_overlap(now)
            }
            FailoverKeyState::Waiting | FailoverKeyState::Revoked(_) => false,
        }
    }

    /// Returns whether the key signs in the present duty, or will in the next one.
    #[must_use]
    pub const fn is_current(&self) -> bool {
        matches!(self.state, FailoverKeyState::Waiting | FailoverKeyState::Open)
    }
}

impl WindowEnd {
    fn is_in_overlap(self, now: UnixTime) -> bool {
        self.signs_until.is_some_and(|last| now <= last) && lasts_until(self.until, now)
    }
}

/// Returns whether a window that ends at `until` contains `now`. The ledger corrects one wrong clock,
/// but a stand-in that leads can forge the others' reports, and so date the end of its duty years
/// ahead. Only this node's own clock shows that, so an end that it contradicts does not count.
fn lasts_until(until: UnixTime, now: UnixTime) -> bool {
    let ahead_max = u64::from(FAILOVER_WINDOW_AFTER.seconds()) + 2 * CLOCK_SECONDS_APART_MAX;
    now <= until && until.since(now) <= ahead_max
}

impl Ledger {
    /// Returns every failover key, in any state.
    pub fn failover_keys(&self) -> impl Iterator<Item = FailoverKey<'_>> {
        self.state.failover_keys.keys().flat_map(|home| self.failover_keys_of(*home))
    }

    /// Returns the failover keys for the issuer of `home`, in any state.
    pub fn failover_keys_of(&self, home: RegionNumber) -> impl Iterator<Item = FailoverKey<'_>> {
        self.state.failover_keys.get(&home).into_iter().flat_map(move |keys| {
            keys.keys.iter().map(move |(kid, row)| FailoverKey::new(self, home, keys, *kid, row))
        })
    }

    /// Returns a failover key for the issuer of `home`, in any state.
    #[must_use]
    pub fn failover_key_of(
        &self,
        home: RegionNumber,
        kid: KeyThumbprint,
    ) -> Option<FailoverKey<'_>> {
        let keys = self.state.failover_keys.get(&home)?;
        Some(FailoverKey::new(self, home, keys, kid, keys.keys.get(&kid)?))
    }

    /// Returns a failover key that `stand_in` has entered, in any state.
    #[must_use]
    pub fn failover_key(
        &self,
        stand_in: RegionNumber,
        kid: KeyThumbprint,
    ) -> Option<FailoverKey<'_>> {
        let homes = self.state.failover_keys.keys();
        let mut found = homes.filter_map(|home| self.failover_key_of(*home, kid));
        found.find(|key| key.stand_in == stand_in)
    }

    /// Returns the [last](crate::FAILOVER_WINDOWS_MAX) windows of a region's issuer, oldest first.
    #[must_use]
    pub fn failover_windows(&self, home: RegionNumber) -> &[FailoverWindow] {
        self.state.failover_keys.get(&home).map(|keys| keys.windows.items()).unwrap_or_default()
    }

    /// Returns whether `stand_in` still serves the users of `home` at `now`, although `home` has
    /// returned. See [`RETURN_OVERLAP`](crate::RETURN_OVERLAP).
    #[must_use]
    pub fn is_in_overlap(&self, stand_in: RegionNumber, home: RegionNumber, now: UnixTime) -> bool {
        let last = self.failover_windows(home).last().filter(|last| last.stand_in == stand_in);
        last.and_then(|last| last.end).is_some_and(|end| end.is_in_overlap(now))
    }

    /// Returns the first second after the last window of `home` that is over in replicated time.
    #[must_use]
    pub fn window_closed_at(&self, home: RegionNumber) -> Option<UnixTime> {
        let ends = self.failover_windows(home).iter().filter_map(|window| window.end);
        let closed = ends.map(|end| end.until.plus(Ttl::from_seconds(1)));
        closed.filter(|closed| *closed <= self.time()).max()
    }

    /// Returns the regions and algorithms for which a machine of `stand_in` must create a key. `held`
    /// says whether its key store has a key.
    #[must_use]
    pub fn missing_failover_keys(
        &self,
        stand_in: RegionNumber,
        needs: &FailoverNeeds,
        held: impl Fn(KeyThumbprint) -> bool,
    ) -> Vec<(RegionNumber, Algorithm)> {
        // The ledger would refuse the key of any other region.
        let declared = needs.iter().filter(|(home, _)| {
            self.state.may_propose(stand_in)
                && self.state.stand_ins(**home).any(|declared| declared == stand_in)
        });
        let all = declared.flat_map(|(home, of)| of.iter().map(|algorithm| (*home, *algorithm)));
        let has = |home, algorithm| {
            self.failover_keys_of(home).any(|key| {
                (key.stand_in, key.algorithm) == (stand_in, algorithm)
                    && key.is_current()
                    && held(key.kid)
            })
        };
        all.filter(|(home, algorithm)| !has(*home, *algorithm)).collect()
    }

    /// Returns whether `stand_in` must destroy a failover key that was created at `made_at`.
    ///
    /// A key that the ledger lacks comes from a backup of the key store, or from a process that ended
    /// before it entered the key. An old view lacks keys too, so this needs `is_view_fresh`.
    #[must_use]
    pub fn is_failover_key_over(
        &self,
        stand_in: RegionNumber,
        (kid, made_at): (KeyThumbprint, UnixTime),
        now: UnixTime,
        is_view_fresh: bool,
    ) -> bool {
        match self.failover_key(stand_in, kid).map(|key| key.state) {
            None => is_view_fresh && made_at.plus(ABANDONED_AFTER) < now,
            Some(FailoverKeyState::Waiting | FailoverKeyState::Open) => false,
            // Replicated time need not have passed the end too: only the public key verifies, and
            // the ledger has that.
            Some(FailoverKeyState::Closing { until, .. }) => until < now,
            Some(FailoverKeyState::Revoked(_)) => true,
        }
    }
}
