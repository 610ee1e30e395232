//! Metrics of status lists and the revocation feed.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::add;

/// The metrics of status lists and the revocation feed.
#[derive(Clone, Debug)]
pub struct StatusListMeters {
    /// The number of lists with unexpired tokens.
    pub live: Gauge,
    /// The number of published versions of lists.
    pub published: Counter,
    /// The number of times that a list could not be compressed or signed.
    pub failures: Counter,
    /// The number of open revocation feeds.
    pub feeds: Gauge,
}

impl StatusListMeters {
    pub(super) fn register(registry: &mut Registry) -> Self {
        Self {
            live: add(registry, "status_lists", "Status lists with unexpired tokens"),
            published: add(registry, "status_list_publications", "Published status lists"),
            failures: add(registry, "status_list_failures", "Status lists that failed to publish"),
            feeds: add(registry, "revocation_feeds", "Open revocation feeds"),
        }
    }
}
