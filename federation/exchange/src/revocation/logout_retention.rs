//! The times for which a logout matters, and for which the ledger keeps it.

use exequatur_core::time::{Ttl, UnixTime};
use exequatur_ledger::LOGOUT_HOURS_MAX;
use exequatur_policy::{region_policy::RegionPolicy, trust::Provider};

/// The delay of a logout that needs no further hour: the ledger deletes rows an hour after their end.
const USUAL_DELAY_SECONDS: u64 = 60;

/// Returns the whole hours from a logout `at` a time until `kept` has passed from `now`, or `None` if
/// the ledger does not keep a logout for so long. Its logins got tokens until it arrived.
pub(super) fn hours(at: UnixTime, now: UnixTime, kept: Ttl) -> Option<u8> {
    let delay = Some(now.since(at)).filter(|delay| *delay > USUAL_DELAY_SECONDS).unwrap_or(0);
    let hours = u8::try_from((delay + u64::from(kept.seconds())).div_ceil(3_600)).ok()?;
    (hours <= LOGOUT_HOURS_MAX).then_some(hours)
}

/// Returns the time after a logout at which the provider's earlier tokens have expired, and all
/// tokens and stored logins that the region has issued for them.
pub(crate) fn logout_reach(policy: &RegionPolicy, provider: &Provider) -> Ttl {
    let issued = policy.issued_lifetime();
    Ttl::from_seconds(provider.lifetime_max.seconds().saturating_add(issued.seconds()))
}
