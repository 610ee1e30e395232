//! What a stand-in does with the logouts and account events that it hears.
//!
//! A provider does not know of a failover, and often reports a logout once. No region can tell in
//! time that another one will miss it: the home region may answer a question, and fail before the
//! provider reaches it. So a stand-in applies every logout to the home region's users, also while
//! that region is in service. It may then only take access away, and undo its own blocks.

use exequatur_core::region::RegionNumber;

use super::{
    BlockId, CutRow, LOGOUTS_PER_REGION_MAX, Ledger, Mode, Owner, ROWS_PER_SHARD_MAX, Revoke,
    Target,
};

/// The ended logins of a region in service up to which its stand-ins may add more. The rest is the
/// region's own, so that a faulty stand-in cannot stop its logouts.
const LOGOUTS_MAX: u64 = LOGOUTS_PER_REGION_MAX / 2;
/// The same for a shard of sessions or persons, of which the region's providers may fill half.
const CUT_OFFS_PER_SHARD_MAX: usize = ROWS_PER_SHARD_MAX / 4;
/// The same for a shard of accounts.
const ACCOUNTS_PER_SHARD_MAX: usize = ROWS_PER_SHARD_MAX / 2;

/// What a region must do with a logout, for the users of another region.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogoutDuty {
    /// Nothing: the region is no stand-in of the other one.
    None,
    /// It applies the logout.
    Apply,
}

impl Ledger {
    /// Returns what region `here` must do with a logout, for the users of `home`. The age of its copy
    /// does not matter: an old copy gives no access, it only names the users.
    #[must_use]
    pub fn logout_duty(&self, here: RegionNumber, home: RegionNumber) -> LogoutDuty {
        if self.stand_ins(home).any(|stand_in| stand_in == here) {
            LogoutDuty::Apply
        } else {
            LogoutDuty::None
        }
    }
}

impl Owner {
    /// Returns whether a stand-in may add this revocation to the tables of a region in service.
    #[must_use]
    pub fn has_room_for_stand_in(&self, revoke: &Revoke) -> bool {
        match (revoke.mode, &revoke.target) {
            (Mode::Logout(_), _) => self.ended_logins < LOGOUTS_MAX,
            (_, Target::Session(digest)) => {
                self.sessions.has_room_below(digest, CUT_OFFS_PER_SHARD_MAX)
            }
            (_, Target::Subject(digest)) => {
                self.subjects.has_room_below(digest, CUT_OFFS_PER_SHARD_MAX)
            }
            (_, Target::Account(digest)) => {
                self.accounts.has_room_below(digest, ACCOUNTS_PER_SHARD_MAX)
            }
            (
                _,
                Target::Status(_) | Target::List(_) | Target::Client(_) | Target::BorderRule(_),
            ) => false,
        }
    }
}

/// Events about accounts are dated in whole milliseconds, so the last three digits of their ids are
/// free. They order what has the same time: 0 is a lift, 1 a block, and 2 a provisional block.
impl BlockId {
    /// Returns the time of the event about an account, in milliseconds since 1970.
    #[must_use]
    pub const fn millisecond(self) -> u64 {
        self.number / 1_000
    }

    /// Returns the id of this event as a block that the home region has made.
    pub(crate) const fn confirmed(self) -> Self {
        Self { number: (self.millisecond() * 1_000).saturating_add(1) }
    }

    /// Returns the id of this event as a block that only a stand-in has made.
    pub(crate) const fn provisional(self) -> Self {
        Self { number: (self.millisecond() * 1_000).saturating_add(2) }
    }
}

impl CutRow {
    /// Returns whether the row of an account has a *provisional* block: a stand-in has made it while
    /// the home region was in service, and the home region has made none. The stand-in may lift it.
    #[must_use]
    pub fn is_provisional(&self) -> bool {
        self.blocked_until.is_some() && self.block.is_some_and(|id| id == id.provisional())
    }
}
