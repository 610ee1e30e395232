//! A drill never leaves the federation half-way: in the end, a region serves its users itself.

use super::Invariant;

pub(crate) static IS: Invariant = Invariant {
    id: "I-C11",
    holds: "after a drill, a region serves its users again, and its stand-in no longer does",
    source: "`node/docs/operate/drills.md`, run",
};

/// `served` and `served_elsewhere` are `true` if the region and its stand-in serve the region's
/// clients after the last fault.
pub(in super::super) fn check(
    region: usize,
    served: bool,
    served_elsewhere: bool,
) -> Option<String> {
    let left = match (served, served_elsewhere) {
        (true, false) => return None,
        (true, true) => "is back, and its stand-in still serves its clients",
        (false, true) => "is not back, and its stand-in serves its clients",
        (false, false) => "is not back, and no region serves its clients",
    };
    Some(format!("region {} {left}", region + 1))
}
