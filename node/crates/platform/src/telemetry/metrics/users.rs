//! Metrics of the users who have asked a machine recently. They are counts, and name nobody.

use prometheus_client::registry::Registry;

use super::GaugeSet;

/// The gauges of recent users. Their labels are from the federation document and the error catalogue.
#[derive(Debug)]
pub struct UserMeters {
    /// By home region, and `served` or `refused`: the number of recent users.
    pub recent: GaugeSet<2>,
    /// By home region and the most frequent error id: the number of refused users. There is a series only
    /// during a lockout.
    pub lockout: GaugeSet<2>,
}

impl UserMeters {
    pub(super) fn register(r: &mut Registry) -> Self {
        let recent = ("recent_users", "A sample of the users of the last five minutes, by outcome");
        let lockout = ("lockout_users", "The recent users who are refused, while they are many");
        Self {
            recent: GaugeSet::register(r, recent, ["home", "outcome"]),
            lockout: GaugeSet::register(r, lockout, ["home", "error_id"]),
        }
    }
}
