//! Metrics of the revocation view's age and of leader probes.

use std::sync::atomic::AtomicU64;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;

use super::{add, latency};

/// The age of the revocation view, with the state that follows from the region's own limits.
#[derive(Clone, Debug)]
pub struct ViewMeters {
    /// The seconds since the last successful probe was sent, or since the node started if there was
    /// none.
    pub age_seconds: Gauge<f64, AtomicU64>,
    /// The seconds until all requests are refused, while local mode is active.
    pub local_seconds_left: Gauge<f64, AtomicU64>,
    states: [Gauge; 3],
}

/// The metrics of leader probes.
#[derive(Clone, Debug)]
pub struct ProbeMeters {
    /// The time from sending a probe until the view is up to date, in seconds.
    pub seconds: Histogram,
    /// The number of probes that confirmed the view.
    pub confirmed: Counter,
    /// The number of probes that were not sent because no leader was known.
    pub no_leader: Counter,
    /// The number of probes that the leader answered without a quorum.
    pub no_quorum: Counter,
    /// The number of probes without an answer.
    pub no_answer: Counter,
    /// The number of probes after which the view was not up to date in time.
    pub behind: Counter,
    /// The number of probes that found a ledger that differs from the leader's.
    pub differs: Counter,
}

/// The states of a revocation view in metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ViewStateLabel {
    /// All requests are allowed.
    Fresh,
    /// Only requests for the region's own users are allowed.
    Local,
    /// No request is allowed.
    Stale,
}

impl ViewMeters {
    pub(super) fn register(r: &mut Registry) -> Self {
        let states: Family<StateLabels, Gauge> =
            add(r, "view_state", "1 for the state of the revocation view, 0 for the others");
        let of = |state| states.get_or_create_owned(&StateLabels { state });
        Self {
            age_seconds: add(r, "view_age_seconds", "Age of the revocation view"),
            local_seconds_left: add(r, "view_local_seconds_left", "Time until local mode ends"),
            states: [of("fresh"), of("local"), of("stale")],
        }
    }

    /// Sets the state of the view.
    pub fn state(&self, now: ViewStateLabel) {
        let labels = [ViewStateLabel::Fresh, ViewStateLabel::Local, ViewStateLabel::Stale];
        for (gauge, label) in self.states.iter().zip(labels) {
            gauge.set(i64::from(label == now));
        }
    }
}

impl ProbeMeters {
    pub(super) fn register(r: &mut Registry) -> Self {
        let probes: Family<OutcomeLabels, Counter> = add(r, "probes", "Leader probes by outcome");
        let seconds = latency();
        r.register("probe_seconds", "Time from a probe to an up-to-date view", seconds.clone());
        let of = |outcome| probes.get_or_create_owned(&OutcomeLabels { outcome });
        Self {
            seconds,
            confirmed: of("confirmed"),
            no_leader: of("no_leader"),
            no_quorum: of("no_quorum"),
            no_answer: of("no_answer"),
            behind: of("behind"),
            differs: of("differs"),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct StateLabels {
    state: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OutcomeLabels {
    outcome: &'static str,
}
