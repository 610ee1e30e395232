//! Connection metrics by listener.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::add;

/// The connection metrics of a listener.
#[derive(Clone, Debug)]
pub struct ConnectionMeters {
    /// The number of open connections, including handshakes.
    pub open: Gauge,
    /// The number of connections that were closed because the listener was full.
    pub refused: Counter,
    /// The number of TLS handshakes that failed or took too long.
    pub handshake_failures: Counter,
    /// The number of connections that were closed because the peer was too slow.
    pub timeouts: Counter,
    /// The number of connections that ended with an HTTP protocol error.
    pub protocol_errors: Counter,
}

#[derive(Debug)]
pub(super) struct ConnectionFamilies {
    open: Family<ListenerLabels, Gauge>,
    refused: Family<ListenerLabels, Counter>,
    handshake_failures: Family<ListenerLabels, Counter>,
    timeouts: Family<ListenerLabels, Counter>,
    protocol_errors: Family<ListenerLabels, Counter>,
}

impl ConnectionFamilies {
    pub(super) fn register(r: &mut Registry) -> Self {
        Self {
            open: add(r, "connections_open", "Open connections"),
            refused: add(r, "connections_refused", "Connections closed at the limit"),
            handshake_failures: add(r, "tls_handshake_failures", "TLS handshakes that failed"),
            timeouts: add(r, "connection_timeouts", "Connections closed as slow or idle"),
            protocol_errors: add(r, "connection_protocol_errors", "HTTP protocol errors"),
        }
    }

    pub(super) fn for_listener(&self, listener: &'static str) -> ConnectionMeters {
        let labels = ListenerLabels { listener };
        ConnectionMeters {
            open: self.open.get_or_create_owned(&labels),
            refused: self.refused.get_or_create_owned(&labels),
            handshake_failures: self.handshake_failures.get_or_create_owned(&labels),
            timeouts: self.timeouts.get_or_create_owned(&labels),
            protocol_errors: self.protocol_errors.get_or_create_owned(&labels),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ListenerLabels {
    listener: &'static str,
}
