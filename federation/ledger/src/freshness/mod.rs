//! The maximum age of the revocation view, and the requests that are allowed when it is older.
//!
//! A node regularly asks the leader for the length of the ledger. When the node's published view
//! has reached that length, the view is complete up to the time at which the question was *sent*:
//! it contains everything that was acknowledged before. Cross-border requests are allowed only
//! while that time is less than `max_staleness` ago. Requests for the region's own users may be
//! allowed for longer (`on_stale`), with short-lived tokens that mark the stale view, until that
//! time is `local_max` ago. A node that has had no answer since its start refuses every request: it
//! cannot know the age of its view, and otherwise each restart would begin a new `local_max`.
//!
//! The caller says whether the node is the only one. Such a node decides all revocations itself.

use std::time::Duration;

use exequatur_core::{
    refusal::{self, RefusalId},
    time::{Moment, Ttl, UnixTime},
};

/// The limits for the age of the revocation view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// The age at which the view is stale.
    pub max_staleness: Ttl,
    /// The handling of requests for this region's own users while the view is stale.
    pub on_stale: OnStale,
}

/// The handling of requests for the region's own users while the view is stale.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnStale {
    /// The requests are allowed for a limited time.
    Local {
        /// The maximum lifetime of tokens that are issued during this time.
        stale_ttl: Ttl,
        /// The age of the view at which all requests are refused.
        local_max: Ttl,
    },
    /// The requests are refused.
    Refuse,
}

/// The scope of the data that a response concerns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DataScope {
    /// Only users and services of this region.
    Resident,
    /// Data that comes from another region or goes to one.
    Border,
}

/// The time up to which the view is known to be complete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ViewCompleteness {
    /// There are no other regions, so only this region revokes anything.
    Alone,
    /// Another node of the region may have made revocations that this one has not read.
    Unheld,
    /// No probe has succeeded since the node started.
    Never,
    /// The time at which the last successful probe was sent.
    Probe(Moment),
}

/// The values that determine the age of the view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ViewFacts {
    /// The current time.
    pub now: Moment,
    /// The time up to which the view is complete.
    pub as_of: ViewCompleteness,
}

/// The requests that a view of this age allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freshness {
    /// Every request is allowed.
    Fresh,
    /// Requests for the region's own users are allowed, with short-lived tokens.
    Local {
        /// The maximum lifetime of a token.
        ttl_max: Ttl,
        /// The remaining time until all requests are refused.
        left: Duration,
    },
    /// No request is allowed.
    Stale,
}

/// Returns the requests that are allowed with the given age of the view.
#[must_use]
pub fn judge(bounds: &Bounds, data_scope: DataScope, facts: &ViewFacts) -> Freshness {
    let probed = match facts.as_of {
        ViewCompleteness::Alone => return Freshness::Fresh,
        // A view of unknown age gets no local mode: see the module's description.
        ViewCompleteness::Unheld | ViewCompleteness::Never => return Freshness::Stale,
        ViewCompleteness::Probe(at) => at,
    };
    // The boot clock never jumps, so a probe in the future must come from another machine's clock.
    let Some(age) = facts.now.boottime.checked_sub(probed.boottime) else {
        return Freshness::Stale;
    };
    if age < length(bounds.max_staleness) && probed.is_in_step_with(&facts.now) {
        return Freshness::Fresh;
    }
    match (data_scope, bounds.on_stale) {
        // Another region can revoke what crosses a border, and a stale view would miss that.
        (DataScope::Border, _) | (DataScope::Resident, OnStale::Refuse) => Freshness::Stale,
        (DataScope::Resident, OnStale::Local { stale_ttl, local_max }) => {
            let left = length(local_max).saturating_sub(age);
            if left.is_zero() {
                return Freshness::Stale;
            }
            Freshness::Local { ttl_max: stale_ttl, left }
        }
    }
}

impl ViewFacts {
    /// Returns the values for the only node of a ledger, or for a dry run.
    #[must_use]
    pub const fn alone(now: Moment) -> Self {
        Self { now, as_of: ViewCompleteness::Alone }
    }

    /// Returns the age of the view, or `None` if it is unknown.
    #[must_use]
    pub fn age(&self) -> Option<Duration> {
        match self.as_of {
            ViewCompleteness::Alone => Some(Duration::ZERO),
            ViewCompleteness::Unheld | ViewCompleteness::Never => None,
            ViewCompleteness::Probe(at) => self.now.boottime.checked_sub(at.boottime),
        }
    }

    /// Returns the time up to which the view is complete, by the wall clock at that time. Returns
    /// `None` if it is unknown.
    #[must_use]
    pub const fn as_of(&self) -> Option<UnixTime> {
        match self.as_of {
            ViewCompleteness::Alone => Some(self.now.unix_time()),
            ViewCompleteness::Unheld | ViewCompleteness::Never => None,
            ViewCompleteness::Probe(at) => Some(at.unix_time()),
        }
    }
}

impl Freshness {
    /// Allows the request unless the view is stale.
    ///
    /// # Errors
    /// The view is stale.
    pub fn permit(self) -> Result<(), RefusalId> {
        match self {
            Self::Fresh | Self::Local { .. } => Ok(()),
            Self::Stale => Err(refusal::VIEW_STALE),
        }
    }

    /// Checks whether a token that was prepared under this view may still be issued under the view
    /// `now`. A token that was prepared under a fresh view is valid for too long if the view is now
    /// stale.
    ///
    /// # Errors
    /// The view is stale, or it is no longer fresh.
    pub fn permit_token(self, now: Self) -> Result<(), RefusalId> {
        match (self, now) {
            (Self::Fresh, Self::Fresh) | (Self::Local { .. }, Self::Fresh | Self::Local { .. }) => {
                Ok(())
            }
            (Self::Fresh, Self::Local { .. }) | (Self::Stale, _) | (_, Self::Stale) => {
                Err(refusal::VIEW_STALE)
            }
        }
    }

    /// Returns the maximum lifetime of a token, if the view limits it.
    #[must_use]
    pub const fn ttl_max(self) -> Option<Ttl> {
        match self {
            Self::Local { ttl_max, .. } => Some(ttl_max),
            Self::Fresh | Self::Stale => None,
        }
    }

    /// Returns whether the view is not fresh.
    #[must_use]
    pub const fn is_stale(self) -> bool {
        !matches!(self, Self::Fresh)
    }
}

impl OnStale {
    /// Returns the name in configuration files.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Local { .. } => "local",
            Self::Refuse => "refuse",
        }
    }
}

/// Returns the time in minutes, rounded up, for display.
#[must_use]
pub const fn minutes_left(left: Duration) -> u64 {
    left.as_secs().saturating_add((left.subsec_nanos() > 0) as u64).div_ceil(60)
}

fn length(ttl: Ttl) -> Duration {
    Duration::from_secs(u64::from(ttl.seconds()))
}

#[cfg(test)]
mod tests;
