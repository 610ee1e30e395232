//! The requests that fail during a drill for other reasons than the drill.

use std::collections::BTreeMap;

use exequatur_core::refusal::{self, RefusalId};
use serde::{Deserialize, Serialize};

/// The name for failures whose error id this program does not know, or did not receive.
const UNKNOWN: &str = "unknown";

/// The refusals with which a region sends clients to its stand-in, and the stand-in sends them back.
/// Gateways ask both in turn, at any endpoint, so these are the drill and no failure.
const OF_DRILL: [RefusalId; 2] = [refusal::REGION_OUT_OF_SERVICE, refusal::STAND_IN_NOT_ASKED];

/// The numbers of failed requests by error id.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedRequests(BTreeMap<String, u64>);

impl FailedRequests {
    /// Adds requests that got this error id, unless a drill causes it. The id may come from another
    /// node, so only ids of the catalogue are kept.
    pub fn add(&mut self, error_id: &str, requests: u64) {
        let known = RefusalId::find(error_id);
        if requests == 0 || known.is_some_and(|id| OF_DRILL.contains(&id)) {
            return;
        }
        let sum = self.0.entry(known.map_or(UNKNOWN, RefusalId::as_str).to_owned()).or_default();
        *sum = sum.saturating_add(requests);
    }

    /// Adds the requests by which a counter has grown from `before` to `now`.
    pub fn add_since(&mut self, now: &Self, before: &Self) {
        for (error_id, requests) in now.iter() {
            let earlier = before.0.get(error_id).copied().unwrap_or_default();
            self.add(error_id, requests.saturating_sub(earlier));
        }
    }

    /// Returns the number of all requests.
    #[must_use]
    pub fn total(&self) -> u64 {
        self.0.values().copied().fold(0, u64::saturating_add)
    }

    /// Returns each error id with its number of requests.
    pub fn iter(&self) -> impl Iterator<Item = (&str, u64)> {
        self.0.iter().map(|(error_id, requests)| (error_id.as_str(), *requests))
    }
}

impl<Id: AsRef<str>> FromIterator<(Id, u64)> for FailedRequests {
    fn from_iter<I: IntoIterator<Item = (Id, u64)>>(counts: I) -> Self {
        let mut failed = Self::default();
        for (error_id, requests) in counts {
            failed.add(error_id.as_ref(), requests);
        }
        failed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_refusals_that_no_drill_causes_are_failures() {
        let failed = FailedRequests::from_iter([
            ("region_out_of_service", 500),
            ("stand_in_not_asked", 500),
            ("audit_unavailable", 7),
            ("<script>", 2),
        ]);
        assert_eq!(Vec::from_iter(failed.iter()), [("audit_unavailable", 7), ("unknown", 2)]);
        let mut since = FailedRequests::default();
        since.add_since(&failed, &FailedRequests::from_iter([("audit_unavailable", 4)]));
        assert_eq!(since.total(), 5);
    }
}
