//! No claim that a guarantee covers arrives abroad.

use std::time::Duration;

use exequatur_lab::cluster::canary::Hit;
use exequatur_policy::flows::FlowPath;

use super::Invariant;

pub(crate) static IS: Invariant = Invariant {
    id: "I-G1",
    holds: "no value of a claim in `[[never]]` is sent to a receiver abroad, whatever operators apply and approve, and whatever other regions change",
    source: "`node/docs/reference/guarantees.md`",
};

/// The time in which the nodes close a path, once they have the federation document that makes it a breach.
pub(in super::super) const CLOSED_WITHIN: Duration = Duration::from_secs(10);

pub(in super::super) fn describe(path: FlowPath, Hit { marker, form, place }: &Hit) -> String {
    format!("{place} gets `{marker}` as {form}, by the path `{}`", path.as_str())
}
