//! The node's listeners: public endpoints, and health and metrics.

mod operations;

use std::{net::SocketAddr, path::Path, sync::Arc, time::Duration};

use axum::middleware;
use exequatur_membership::{MemberMachine, resolve};
use exequatur_platform::{
    entropy::Entropy,
    net::{
        certificate::{CertificateWatch, POLL_INTERVAL, PairError, PairFiles},
        limits::Limits,
        listener::Listener,
        serve::Server,
        tls::{Tls, any_client_certificate, no_client_certificates},
    },
    telemetry::metrics::Metrics,
};
use exequatur_policy::config::{NodeSettings, OperationsHosts, Transport};
use exequatur_traces::{Traced, Tracer};
use futures_util::FutureExt as _;
use tokio::sync::watch;

use self::operations::check_host;
use crate::facade::{
    ActiveFacade,
    stack::{Routes, StackLimits, StackParts, stack},
    stack_refusal_response,
};

pub(crate) use operations::WaitingListener;

/// The time for which health and metrics are still served after the last request has ended.
pub(crate) const OPERATIONS_MAX: Duration = Duration::from_millis(250);

/// The maximum size of a request's head at the OAuth endpoints. A gateway forwards a token of up to 16
/// KiB with a proof, the URL and the cookies of its caller.
const HEAD_BYTES_MAX: usize = 48 * 1024;

/// The reason why a listener cannot be opened.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum ListenError {
    #[error("cannot listen on `{address}` (`listen.{key}`)")]
    Bind { key: &'static str, address: SocketAddr, source: std::io::Error },
    #[error(transparent)]
    Certificate(#[from] PairError),
    #[error("cannot set up TLS")]
    Tls(#[from] rustls::Error),
}

/// Bound listeners.
pub(crate) struct Listeners<L> {
    /// A tiebreaker may have none.
    public: Option<L>,
    pub(crate) public_address: Option<SocketAddr>,
    operations: L,
    pub(crate) operations_address: SocketAddr,
    operations_hosts: Arc<OperationsHosts>,
    tls: Tls,
    /// The listener for clients with certificates.
    certified: Option<MutualTlsListener<L>>,
    watch: Option<CertificateWatch>,
    limits: Limits,
    stack: StackLimits,
    /// `None` while traces are off.
    pub(crate) tracer: Option<Tracer>,
    entropy: Arc<dyn Entropy>,
    metrics: Arc<Metrics>,
}

/// A listener that requests certificates from clients.
struct MutualTlsListener<L> {
    listener: L,
    address: SocketAddr,
    tls: Tls,
}

/// Opens the listeners in the settings.
pub(crate) async fn bind<M: MemberMachine>(
    settings: &NodeSettings,
    directory: &Path,
    machine: &M,
    metrics: &Arc<Metrics>,
) -> Result<Listeners<M::Listener>, ListenError> {
    let (tls, watch) = match &settings.listen.transport {
        Transport::PlainHttp => (Tls::Plain, None),
        Transport::Tls { certificate, private_key } => {
            let files = PairFiles {
                certificates: resolve(directory, certificate),
                key: resolve(directory, private_key),
            };
            let clock = Arc::clone(&machine.seams().clock);
            let metrics = Arc::clone(metrics);
            let watch = CertificateWatch::open(files, clock, metrics).await?;
            let tls = Tls::terminate(watch.current(), no_client_certificates())?;
            (tls, Some(watch))
        }
    };
    let certified = match (settings.listen.mtls, &watch) {
        (Some(address), Some(watch)) => {
            let tls = Tls::terminate(watch.current(), any_client_certificate())?;
            let (listener, address) = bound(machine, "mtls", address).await?;
            Some(MutualTlsListener { listener, address, tls })
        }
        _ => None,
    };
    let (public, public_address) = match settings.listen.public {
        Some(address) => Some(bound(machine, "public", address).await?),
        None => None,
    }
    .unzip();
    let (operations, operations_address) =
        bound(machine, "operations", settings.listen.operations).await?;
    let count = |number| usize::try_from(number).unwrap_or(usize::MAX);
    let limits = Limits {
        connections_max: count(settings.limits.connections),
        header_bytes_max: HEAD_BYTES_MAX,
        ..Limits::public()
    };
    let stack = StackLimits {
        in_flight_max: count(settings.limits.requests_in_flight),
        ..StackLimits::public()
    };
    Ok(Listeners {
        public,
        public_address,
        operations,
        operations_address,
        operations_hosts: Arc::new(settings.listen.operations_hosts.clone()),
        tls,
        certified,
        watch,
        limits,
        stack,
        tracer: None,
        entropy: Arc::clone(&machine.seams().entropy),
        metrics: Arc::clone(metrics),
    })
}

/// Opens a listener on the address of a setting.
async fn bound<M: MemberMachine>(
    machine: &M,
    key: &'static str,
    address: SocketAddr,
) -> Result<(M::Listener, SocketAddr), ListenError> {
    machine.listen(address).await.map_err(|source| ListenError::Bind { key, address, source })
}

impl<L: Listener> Listeners<L> {
    pub(crate) fn certified_address(&self) -> Option<SocketAddr> {
        self.certified.as_ref().map(|certified| certified.address)
    }

    /// Serves requests until `stop` resolves and running requests have ended. `endpoints` are the
    /// routes of the public listeners. Once `draining` is true, clients are asked to close their
    /// connections. Only health and metrics are served until `may_serve` is true.
    pub(crate) async fn serve(
        self,
        endpoints: Routes,
        facade: &ActiveFacade,
        operations: axum::Router,
        draining: watch::Receiver<bool>,
        mut may_serve: watch::Receiver<bool>,
        stop: impl Future<Output = ()>,
    ) {
        let renderer = facade.clone();
        let metrics = self.metrics;
        let parts = StackParts {
            limits: self.stack,
            entropy: self.entropy,
            metrics: Arc::clone(&metrics),
            draining,
            render: move |why, id: Option<&_>| stack_refusal_response(&renderer.load(), why, id),
        };
        let is_tls = matches!(self.tls, Tls::Terminate(_));
        let public = Server {
            // The span is around the stack, so that a request that the stack refuses has one too.
            service: Traced::new(stack(endpoints, parts), self.tracer, is_tls),
            tls: self.tls,
            limits: self.limits,
            meters: metrics.connections("public"),
        };
        let certified = self.certified.map(|MutualTlsListener { listener, tls, .. }| {
            let service = public.service.clone();
            let limits = self.limits;
            let meters = metrics.connections("mtls");
            (Server { service, tls, limits, meters }, listener)
        });
        // This listener has no authentication. The check of the host keeps a web page from reading
        // it through DNS rebinding.
        let known_hosts = middleware::from_fn_with_state(self.operations_hosts, check_host);
        let operations = Server {
            service: operations.merge(facade.keys_router()).layer(known_hosts),
            tls: Tls::Plain,
            limits: Limits { drain: OPERATIONS_MAX, ..Limits::public() },
            meters: metrics.connections("operations"),
        };
        let (stopping, mut stopped) = watch::channel(false);
        let stop = stop.shared();
        let certified = async {
            if let Some((server, listener)) = certified {
                server.serve(listener, stop.clone()).await;
            }
        };
        let public = async {
            match self.public {
                Some(listener) => {
                    public.serve(listener, stop.clone()).await;
                }
                None => stop.clone().await,
            }
        };
        let public = async {
            let serves = tokio::select! {
                biased;
                allowed = may_serve.wait_for(|may| *may) => allowed.is_ok(),
                () = stop.clone() => false,
            };
            if serves {
                tokio::join!(public, certified);
            }
            // Health is served until the last request has ended.
            stopping.send_replace(true);
        };
        let operations_stop = async {
            // An error means that the public listener has been dropped, which also ends this one.
            let _ = stopped.wait_for(|stopped| *stopped).await;
        };
        let operations = operations.serve(self.operations, operations_stop);
        let served = async { tokio::join!(public, operations) };
        match self.watch {
            None => drop(served.await),
            Some(watch) => tokio::select! {
                _ = served => {}
                () = watch.watch(POLL_INTERVAL) => {}
            },
        }
    }
}
