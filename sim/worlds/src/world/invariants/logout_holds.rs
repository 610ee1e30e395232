//! A provider sends a logout once. So the answer 200 must hold wherever the user is served later.

use std::time::Duration;

use super::Invariant;

pub(crate) static IS: Invariant = Invariant {
    id: "I-O4",
    holds: "a logout that the home region or its stand-in has acknowledged holds before, during and after a failover: \
            at once on the machine that answered, and elsewhere once the view is fresh",
    source: "`node/docs/reference/logouts.md`",
};

/// An answer 200 to a logout.
#[derive(Clone, Copy, Debug)]
pub(in super::super) struct Acknowledgement {
    pub(in super::super) machine: usize,
    pub(in super::super) at: Duration,
}

impl Acknowledgement {
    /// Returns whether `machine` must refuse the login in a request that is sent at `asked`, when its view is
    /// complete up to `known_until`.
    pub(in super::super) fn binds(
        self,
        machine: usize,
        asked: Duration,
        known_until: Option<Duration>,
    ) -> bool {
        machine == self.machine && self.at <= asked || Some(self.at) < known_until
    }
}
