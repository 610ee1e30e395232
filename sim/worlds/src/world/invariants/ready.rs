//! "Ready" is a promise about the real event.

use std::time::Duration;

use super::Invariant;

pub(crate) static IS: Invariant = Invariant {
    id: "I-O3",
    holds: "if `status` says that a stand-in is ready, losing the home region at that moment ends with its users served",
    source: "`node/docs/reference/failover.md`",
};

/// The time after the loss within which the stand-in must serve. It includes the recovery from other faults
/// that have ended with the loss.
pub(in super::super) const SERVED_WITHIN: Duration = Duration::from_secs(60);

/// Describes that the stand-in of `home` does not serve, although `status` on `machine` had promised that.
pub(in super::super) fn describe(machine: &str, home: &str, is_automatic: bool) -> String {
    let means = if is_automatic { "by itself" } else { "after `region evacuate`" };
    format!(
        "`status` on {machine} said that the stand-in of {home} is ready, but it does not serve {means} within \
         {SERVED_WITHIN:?} of the loss"
    )
}
