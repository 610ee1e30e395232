//! Metrics of the region's configuration, and of the other regions.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::{GaugeSet, add};

/// The revision in force, and the silence of other regions.
#[derive(Debug)]
pub struct RegionMeters {
    /// The number of the revision that the node has loaded.
    pub revision: Gauge,
    silent_seconds: Family<SilentLabels, Gauge>,
    follower_lags: GaugeSet<3>,
    machine: Family<[(&'static str, String); 2], Gauge>,
}

impl RegionMeters {
    pub(super) fn register(r: &mut Registry) -> Self {
        Self {
            revision: add(r, "config_revision", "The revision of the configuration on this node"),
            silent_seconds: add(
                r,
                "region_silent_seconds",
                "The time for which another region in service has been silent, else 0",
            ),
            follower_lags: GaugeSet::register(
                r,
                (
                    "follower_lag_entries",
                    "Entries of the ledger that a follower has not confirmed; only the leader has it",
                ),
                ["follower_region", "follower", "follower_machine"],
            ),
            machine: add(r, "machine_info", "The name of this machine and the id of its node"),
        }
    }

    /// Sets the name of this machine and the id of its node.
    pub fn set_machine(&self, name: &str, node: &str) {
        // The label is not `node`, which collectors in Kubernetes give to the pod's host.
        let labels = [("machine", name.to_owned()), ("node_id", node.to_owned())];
        self.machine.get_or_create(&labels).set(1);
    }

    /// Replaces the lags of all followers. Each has its region, its node id and the name of its
    /// machine, and a number of entries.
    pub fn set_follower_lags(&self, lags: impl IntoIterator<Item = ([String; 3], u64)>) {
        self.follower_lags.show(lags);
    }

    /// Sets the time for which a region has been silent.
    pub fn set_silence(&self, region: &str, seconds: u64) {
        let labels = SilentLabels { other_region: region.to_owned() };
        self.silent_seconds.get_or_create(&labels).set(seconds.try_into().unwrap_or(i64::MAX));
    }
}

/// The labels of a silent region. The name is not `region`, which collectors often give to the
/// node's own region.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct SilentLabels {
    other_region: String,
}

#[cfg(test)]
mod tests {
    use crate::telemetry::metrics::Metrics;

    #[test]
    fn a_scrape_during_an_update_has_the_lags_of_followers_that_stay() {
        let metrics = Metrics::new();
        let lag = |node: &str| (["eu", node, "machine"].map(str::to_owned), 3);
        let has = |node: &str| metrics.text().unwrap().contains(&format!("follower=\"{node}\""));
        metrics.regions.set_follower_lags(["stays", "leaves"].map(lag));
        let scraped = ["stays"].into_iter().inspect(|node| assert!(has(node)));
        metrics.regions.set_follower_lags(scraped.map(lag));
        assert!(has("stays") && !has("leaves"));
    }
}
