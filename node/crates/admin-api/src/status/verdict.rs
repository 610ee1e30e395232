//! What `exequatur status` concludes from a node's replies.

use exequatur_consensus::consensus::control::ClusterStatus;
use exequatur_core::time::UnixTime;

use super::{Degradation, NextStep, next::next_step};
use crate::model::Overview;

/// The conclusions of `exequatur status` and of the status page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verdict {
    /// The degradations. The command exits with code 4 unless there is none.
    pub degraded: Vec<Degradation>,
    /// The step for the most urgent problem. There is one for every degradation, and there may be
    /// one without any: a region that is out of service degrades nothing, but should return.
    pub next: Option<NextStep>,
}

impl Verdict {
    /// Judges the replies of one node to `GetStatus`, with `check_voters`, and to `GetOverview`.
    #[must_use]
    pub fn new(status: &ClusterStatus, overview: &Overview, now: UnixTime) -> Self {
        let degraded = Degradation::find_all(status, overview, now);
        Self { next: next_step(status, overview, &degraded), degraded }
    }
}
