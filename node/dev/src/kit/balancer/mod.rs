//! A region's balancer for development on loopback. It answers at the region's issuer, and sends each
//! request to a node of the region or to the stand-in that serves its users.
//!
//! It follows the rules of `node/docs/reference/balancer.md`, but it spreads no load, and forwards no gRPC.

mod checks;
mod forward;
pub mod routing;
#[cfg(test)]
mod tests;

use std::{
    net::SocketAddr,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
};

use axum::Router;
use bytes::Bytes;
use exequatur_core::issuer::STAND_IN_PATH;
use exequatur_platform::sync::lock;
use reqwest::Client;

use self::routing::{Check, Checks, NodeChecks, RequestKind, Route, route};
use super::{
    CertifiedKey, KitError, RegionFile, http_client,
    server::{ServerThread, listener_tls},
    wait_for,
};

/// What a balancer serves, and where it finds the servers.
pub struct BalancerOptions {
    /// The listener for clients.
    pub listen: SocketAddr,
    /// The issuer of the home region. Only its path is used.
    pub issuer: String,
    /// The nodes of the home region.
    pub nodes: Vec<HomeNode>,
    /// The addresses of its stand-ins, as in `http://127.0.0.1:8420/for/eu-central`.
    pub stand_ins: Vec<String>,
    /// The certificate for the issuer's host, or `None` for plain HTTP.
    pub certificate: Option<CertifiedKey>,
    /// The authority that has certified the nodes and stand-ins, as PEM. Without one, only `http` works.
    pub authority_pem: Option<String>,
}

/// A node of the home region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HomeNode {
    /// The URL of its listener for clients, without a path, as in `http://127.0.0.1:8413`.
    pub origin: String,
    /// Its listener for `/readyz`.
    pub operations: SocketAddr,
}

/// A running balancer, with a thread of its own. Dropping the value stops it.
pub struct Balancer {
    backends: Arc<Backends>,
    _server: ServerThread,
}

/// The servers behind a balancer, and what it has learnt about them.
struct Backends {
    client: Client,
    /// Empty, or with a slash at the beginning.
    issuer_path: String,
    nodes: Vec<HomeNode>,
    stand_ins: Vec<String>,
    checks: Mutex<Checks>,
    /// The metadata that a node of the home region has served last.
    metadata: Mutex<Option<Bytes>>,
    requests_to_stand_ins: AtomicU64,
}

impl BalancerOptions {
    /// Returns the options for a region of one machine, without TLS. The balancer reaches each machine
    /// at its own listener, whatever host its issuer names.
    #[must_use]
    pub fn for_region(listen: SocketAddr, home: &RegionFile, stand_ins: &[&RegionFile]) -> Self {
        let name = home.region.name;
        let address = |file: &&RegionFile| {
            format!("{}{}{STAND_IN_PATH}{name}", HomeNode::new(file).origin, path_of(&file.issuer))
        };
        Self {
            listen,
            issuer: home.issuer.clone(),
            nodes: vec![HomeNode::new(home)],
            stand_ins: stand_ins.iter().map(address).collect(),
            certificate: None,
            authority_pem: None,
        }
    }
}

impl HomeNode {
    /// Returns the listeners of the machine with this file.
    #[must_use]
    pub fn new(file: &RegionFile) -> Self {
        let scheme = if file.tls { "https" } else { "http" };
        Self { origin: format!("{scheme}://{}", file.public), operations: file.operations }
    }
}

impl Balancer {
    /// Starts a balancer. It answers 503 until its first checks have found a server.
    ///
    /// # Errors
    /// The port is taken, or a certificate cannot be used.
    pub fn start(options: BalancerOptions) -> Result<Self, KitError> {
        let BalancerOptions { listen, issuer, nodes, stand_ins, certificate, authority_pem } =
            options;
        let tls = listener_tls(certificate.as_ref())?;
        let backends = Arc::new(Backends {
            client: http_client(authority_pem.as_deref())?,
            issuer_path: path_of(&issuer).to_owned(),
            checks: Mutex::new(Checks {
                nodes: vec![NodeChecks::default(); nodes.len()],
                stand_ins: vec![Check::Pending; stand_ins.len()],
            }),
            nodes,
            stand_ins,
            metadata: Mutex::default(),
            requests_to_stand_ins: AtomicU64::new(0),
        });
        let service = Router::new().fallback(forward::answer).with_state(Arc::clone(&backends));
        let server =
            ServerThread::start("balancer", listen, tls, service).map_err(KitError::Listen)?;
        server.spawn(checks::repeat(Arc::clone(&backends)));
        Ok(Self { backends, _server: server })
    }

    /// Returns where a request for a token would go now.
    #[must_use]
    pub fn route(&self) -> Route {
        route(RequestKind::Other, &lock(&self.backends.checks))
    }

    /// Waits until requests go to a node of the home region, and that node is in service.
    ///
    /// # Errors
    /// That does not happen in time.
    pub fn wait_for_home(&self) -> Result<(), KitError> {
        self.wait_until("the balancer to find its region in service", |route, checks| {
            let Route::Home(node) = route else { return false };
            checks.nodes.get(node).is_some_and(|node| node.in_service == Check::Passed)
        })
    }

    /// Waits until requests go to a stand-in.
    ///
    /// # Errors
    /// That does not happen in time.
    pub fn wait_for_stand_in(&self) -> Result<(), KitError> {
        self.wait_until("the balancer to switch to a stand-in", |route, _| {
            matches!(route, Route::StandIn(_))
        })
    }

    /// Returns how many requests of clients the balancer has sent to stand-ins.
    #[must_use]
    pub fn requests_to_stand_ins(&self) -> u64 {
        self.backends.requests_to_stand_ins.load(Ordering::Relaxed)
    }

    fn wait_until(
        &self,
        what: &str,
        holds: impl Fn(Route, &Checks) -> bool,
    ) -> Result<(), KitError> {
        wait_for(what, || {
            let checks = lock(&self.backends.checks).clone();
            if holds(route(RequestKind::Other, &checks), &checks) { Ok(()) } else { Err(checks) }
        })
    }
}

/// Returns the path of an issuer URL: empty, or with a slash at the beginning.
fn path_of(issuer: &str) -> &str {
    let rest = issuer.split_once("://").map_or(issuer, |(_, rest)| rest);
    rest.find('/').and_then(|slash| rest.get(slash..)).unwrap_or_default().trim_end_matches('/')
}
