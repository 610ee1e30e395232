//! The listener for health and metrics: the hosts that it answers for, and its service while the node
//! cannot start yet.

use std::sync::Arc;

use axum::{
    extract::{Request, State},
    middleware::{self, Next},
    response::{IntoResponse as _, Response},
};
use exequatur_platform::{
    net::{limits::Limits, listener, serve::Server, target::authority, tls::Tls},
    telemetry::{health::Health, metrics::Metrics, operations::operations_router},
};
use exequatur_policy::config::{NodeSettings, OperationsHosts};
use futures_util::FutureExt as _;
use http::{StatusCode, header, request::Parts};
use tokio::{sync::Mutex, task::JoinSet};

/// Serves health and metrics while the node waits for its database or its key store. Dropping the
/// value closes the listener.
#[derive(Default)]
pub(crate) struct WaitingListener(Mutex<JoinSet<()>>);

impl WaitingListener {
    /// Listens at `listen.operations`, unless it does already.
    pub(crate) async fn open(
        &self,
        settings: &NodeSettings,
        health: &Arc<Health>,
        metrics: &Arc<Metrics>,
    ) {
        let mut task = self.0.lock().await;
        if !task.is_empty() {
            return;
        }
        // The node that this one replaces may still have the address. If the address stays taken, the
        // start reports that when it opens the node's own listener.
        let Ok(socket) = listener::bind(settings.listen.operations) else { return };
        let hosts = Arc::new(settings.listen.operations_hosts.clone());
        let routes = operations_router(Arc::clone(health), Arc::clone(metrics));
        let server = Server {
            service: routes.layer(middleware::from_fn_with_state(hosts, check_host)),
            tls: Tls::Plain,
            limits: Limits::public(),
            meters: metrics.connections("operations"),
        };
        task.spawn(server.serve(socket, std::future::pending()).map(drop));
    }

    /// Closes the listener, and waits until its address is free.
    pub(crate) async fn close(&self) {
        self.0.lock().await.shutdown().await;
    }
}

/// Refuses a request to the operations listener for a host that is not one of its own. Only HTTP/1.0 can
/// name none, as the checks of balancers do and browsers never do.
pub(super) async fn check_host(
    State(hosts): State<Arc<OperationsHosts>>,
    request: Request,
    next: Next,
) -> Response {
    let (parts, body) = request.into_parts();
    if authority(&parts).is_none_or(|named| hosts.admit(named.host(), may_be_browser(&parts))) {
        return next.run(Request::from_parts(parts, body)).await;
    }
    let text = "This listener does not answer for that host. Use its IP address or `localhost`, or add the \
                name to `listen.operations_hosts` and restart the node.\n";
    (StatusCode::MISDIRECTED_REQUEST, text).into_response()
}

/// Returns whether a request is for the status page, or has a header that browsers add and that probes
/// and collectors do not.
fn may_be_browser(parts: &Parts) -> bool {
    let agent = parts.headers.get(header::USER_AGENT);
    parts.uri.path() == "/"
        || [header::ACCEPT_LANGUAGE, header::ORIGIN, header::REFERER]
            .iter()
            .any(|name| parts.headers.contains_key(name))
        || agent.is_some_and(|agent| agent.as_bytes().starts_with(b"Mozilla/"))
}
