//! After the last fault, all regions recover without intervention.

use super::Invariant;

pub(crate) static IS: Invariant = Invariant {
    id: "I-R7",
    holds: "within 36 s of the last fault, every region serves its clients and refuses every revoked token; \
            delayed revocations are then known in every region",
    source: "`node/docs/reference/revocation.md`, how fresh a view is",
};

pub(in super::super) fn check(
    region: usize,
    served: bool,
    unanswered: usize,
) -> impl Iterator<Item = String> {
    let region = region + 1;
    let unserved =
        (!served).then(|| format!("region {region} serves no client after all faults have ended"));
    let unjudged = (unanswered > 0)
        .then(|| format!("region {region} does not answer for {unanswered} revoked tokens"));
    unserved.into_iter().chain(unjudged)
}
