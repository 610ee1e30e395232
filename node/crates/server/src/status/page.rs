//! `GET /` of the operations listener. A task asks what `exequatur status` asks, and a request only
//! renders its last observation: a client of the listener cannot cause a query or a call to another
//! node.

use std::{convert::Infallible, sync::Arc, time::Duration};

use arc_swap::ArcSwapOption;
use axum::{
    Router,
    extract::State,
    response::{Html, IntoResponse as _, Response},
    routing::get,
};
use exequatur_admin_api::{
    model::{CopyState, Overview},
    status::{Observation, due_evacuation},
};
use exequatur_consensus::consensus::control::{ClusterStatus, NodeState};
use exequatur_platform::{
    clock::{Clock, every},
    telemetry::metrics::{FailoverMeters, Metrics},
};
use exequatur_policy::machine::MachineNames;
use http::{HeaderValue, StatusCode, Uri, header};

use crate::admin::{NodeView, OverviewSource};

/// The interval of observations, and of a browser's reloads, in seconds.
const REFRESH_SECONDS: u64 = 5;
/// The page has no script, and loads nothing.
const CONTENT_POLICY: &str =
    "default-src 'none'; style-src 'unsafe-inline'; img-src data:; frame-ancestors 'none'";

/// The last observation of the federation.
pub(crate) struct StatusPage {
    last: ArcSwapOption<Observation>,
    clock: Arc<dyn Clock>,
    metrics: Arc<Metrics>,
}

impl StatusPage {
    pub(crate) fn new(clock: Arc<dyn Clock>, metrics: Arc<Metrics>) -> Arc<Self> {
        Arc::new(Self { last: ArcSwapOption::empty(), clock, metrics })
    }

    pub(crate) fn router(self: Arc<Self>) -> Router {
        Router::new().route("/", get(answer)).with_state(self)
    }

    /// Renews the observation and the metrics that follow from it. Never returns.
    pub(crate) async fn observe(
        self: Arc<Self>,
        view: Arc<NodeView>,
        overview: OverviewSource,
    ) -> Infallible {
        let mut due = every(Duration::from_secs(REFRESH_SECONDS));
        loop {
            due.tick().await;
            let at = self.clock.now();
            let (status, overview) = tokio::join!(view.checked_status(), overview());
            self.metrics.regions.set_follower_lags(follower_lags(&status, &overview.names()));
            show_failovers(&self.metrics.failover, &overview);
            self.last.store(Some(Arc::new(Observation { at, status, overview })));
        }
    }
}

/// Returns the region, the id, the name and the missing entries of each follower, if this node leads. One
/// that has not answered this leader has confirmed no entry.
fn follower_lags(status: &ClusterStatus, names: &MachineNames) -> Vec<([String; 3], u64)> {
    let leads = status.state == NodeState::Leader;
    let last = status.last_log_index.unwrap_or(0);
    let followers = status.nodes.iter().filter(|follower| leads && follower.node != status.node);
    let lags = followers.map(|follower| {
        let node = follower.node.to_string();
        let name = names.name(&node).map(ToString::to_string).unwrap_or_default();
        let lag = last.saturating_sub(follower.matched_index.unwrap_or(0));
        ([follower.region.clone(), node, name], lag)
    });
    lags.collect()
}

fn show_failovers(meters: &FailoverMeters, overview: &Overview) {
    let mut ready = Vec::new();
    let mut needed = Vec::new();
    let mut older = Vec::new();
    let mut requests = Vec::new();
    let mut checks = Vec::new();
    let mut windows = Vec::new();
    for home in &overview.regions {
        let due = due_evacuation(home, overview);
        for stand_in in &home.stand_ins {
            let series = |is_so: bool| ([home.region.clone(), stand_in.clone()], u64::from(is_so));
            ready.push(series(overview.stand_in_faults(stand_in, &home.region).is_empty()));
            needed.push(series(due.as_ref() == Some(stand_in)));
            older.push(series(
                overview.copy(stand_in, &home.region, CopyState::OlderAccepted).is_some(),
            ));
            let arrivals = overview.arrivals(stand_in, &home.region);
            requests.push(series(arrivals.has_requests()));
            checks.push(series(arrivals.has_checks()));
        }
        // A window can outlast the role of its stand-in.
        let open = home.open_windows.iter();
        windows.extend(open.map(|stand_in| ([home.region.clone(), stand_in.clone()], 1)));
    }
    meters.gets_requests.show(requests);
    meters.gets_checks.show(checks);
    meters.window_open.show(windows);
    meters.stand_in_ready.show(ready);
    meters.evacuation_needed.show(needed);
    meters.older_copy.show(older);
    meters.out_of_service.show(overview.regions.iter().filter(|home| !home.serves).map(|home| {
        let stand_in = home.served_by.clone().unwrap_or_default();
        ([home.region.clone(), stand_in, home.is_evacuated_automatically.to_string()], 1)
    }));
    let borders = overview.borders.iter().map(|border| {
        ([border.rule.clone(), border.from.clone(), border.to.clone()], border.expires.seconds())
    });
    // The parentheses set these series apart from those of borders.
    let stand_ins = overview.stand_in_ends.iter().map(|end| {
        (["(stand-in)".to_owned(), end.home.clone(), end.stand_in.clone()], end.expires.seconds())
    });
    meters.border_not_after.show(borders.chain(stand_ins));
}

async fn answer(State(page): State<Arc<StatusPage>>, uri: Uri) -> Response {
    let refreshes = uri.query() != Some("paused");
    let mut response =
        match page.last.load_full().map(|last| last.to_html(page.clock.now(), refreshes)) {
            Some(Ok(html)) => Html(html).into_response(),
            Some(Err(error)) => {
                tracing::error!(%error, "cannot render the status page");
                StatusCode::INTERNAL_SERVER_ERROR.into_response()
            }
            None => {
                let wait = [(header::RETRY_AFTER, REFRESH_SECONDS)];
                (StatusCode::SERVICE_UNAVAILABLE, wait, "The node is asking the others.\n")
                    .into_response()
            }
        };
    let headers = response.headers_mut();
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.insert(header::CONTENT_SECURITY_POLICY, HeaderValue::from_static(CONTENT_POLICY));
    if refreshes {
        headers.insert(header::REFRESH, REFRESH_SECONDS.into());
    }
    response
}
