//! The admin API's listener: a Unix socket, or TCP with mutual TLS. Binding and serving are
//! separate steps.

use std::{net::SocketAddr, path::PathBuf, sync::Arc, time::Duration};

use exequatur_audit::Event;
use exequatur_platform::{
    clock::Clock,
    entropy::Entropy,
    net::{
        certificate::{CertificateWatch, POLL_INTERVAL, PairError, PairFiles},
        limits::Limits,
        serve::{DrainOutcome, Server},
        tls::{Tls, provider},
    },
    telemetry::metrics::Metrics,
};
use rustls::{ServerConfig, server::NoServerSessionStorage, version::TLS13};
use tokio::net::TcpListener;

use super::{
    AdminService, SocketError,
    clients::{ClientsError, ClientsWatch},
    memory::{self, MemoryConnector, MemorySocket},
    protocol::REQUEST_BYTES_MAX,
    socket::OperatorSocket,
};

/// The maximum number of open connections. Each command uses one, and there are few operators.
const CONNECTIONS_MAX: usize = 64;

/// The maximum number of concurrent requests on a connection.
const STREAMS_MAX: u32 = 16;

/// The maximum time for running actions after the node was asked to stop: the limit of one action.
const DRAIN: Duration = Duration::from_secs(30);

/// The endpoint of the admin API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AdminEndpoint {
    /// A Unix socket.
    Unix(PathBuf),
    /// TCP with mutual TLS.
    Tcp {
        /// The address.
        address: SocketAddr,
        /// The service's certificate.
        certificate: PairFiles,
        /// The PEM file of the CAs that certify operators.
        client_ca: PathBuf,
    },
}

/// An error while opening the admin API's listener.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum AdminListenError {
    #[error("cannot listen on `{address}` (`listen.admin`)")]
    Bind { address: SocketAddr, source: std::io::Error },
    #[error(transparent)]
    Certificate(#[from] PairError),
    #[error(transparent)]
    Clients(#[from] ClientsError),
    #[error(transparent)]
    Socket(#[from] SocketError),
    #[error("cannot set up TLS")]
    Tls(#[from] rustls::Error),
}

/// A bound listener.
pub struct AdminListener {
    bound: BoundListener,
    metrics: Arc<Metrics>,
}

enum BoundListener {
    Unix(OperatorSocket),
    Memory(MemorySocket),
    Tcp { listener: TcpListener, tls: Tls, watches: Box<(CertificateWatch, ClientsWatch)> },
}

impl AdminListener {
    /// Binds the socket or address for operators.
    ///
    /// # Errors
    /// See [`AdminListenError`]. After an error, nothing stays open.
    pub async fn bind(
        endpoint: AdminEndpoint,
        clock: Arc<dyn Clock>,
        entropy: &dyn Entropy,
        metrics: &Arc<Metrics>,
    ) -> Result<Self, AdminListenError> {
        let bound = match endpoint {
            AdminEndpoint::Unix(path) => BoundListener::Unix(OperatorSocket::bind(&path, entropy)?),
            AdminEndpoint::Tcp { address, certificate, client_ca } => {
                let not_after = metrics.admin_certificate_not_after_seconds.clone();
                let certificate =
                    CertificateWatch::measured(certificate, clock, Arc::clone(metrics), not_after)
                        .await?;
                let clients = ClientsWatch::open(client_ca, Arc::clone(metrics)).await?;
                let tls = mutual(&certificate, &clients)?;
                let listener = TcpListener::bind(address)
                    .await
                    .map_err(|source| AdminListenError::Bind { address, source })?;
                BoundListener::Tcp { listener, tls, watches: Box::new((certificate, clients)) }
            }
        };
        Ok(Self { bound, metrics: Arc::clone(metrics) })
    }

    /// Creates a listener for operators in this process, and the means to
    /// [connect](super::AdminClient::connect_in_memory) to it. They have the role of the node's own user.
    #[must_use]
    pub fn in_memory(metrics: &Arc<Metrics>) -> (Self, MemoryConnector) {
        let (socket, connector) = memory::socket();
        (Self { bound: BoundListener::Memory(socket), metrics: Arc::clone(metrics) }, connector)
    }

    /// Returns the TCP address of the listener, or `None` for a Unix socket.
    #[must_use]
    pub fn address(&self) -> Option<SocketAddr> {
        match &self.bound {
            BoundListener::Unix(_) | BoundListener::Memory(_) => None,
            BoundListener::Tcp { listener, .. } => listener.local_addr().ok(),
        }
    }

    /// Returns the audit event about the CAs with which the listener begins, or `None` for a Unix socket.
    /// The listener records later contents of their file by itself.
    #[must_use]
    pub fn authorities_event(&self) -> Option<Event> {
        match &self.bound {
            BoundListener::Unix(_) | BoundListener::Memory(_) => None,
            BoundListener::Tcp { watches, .. } => Some(watches.1.event()),
        }
    }

    /// Serves requests until `stop` resolves and all running actions have ended. The service's
    /// worker must run at the same time.
    pub async fn serve(
        self,
        service: AdminService,
        stop: impl Future<Output = ()>,
    ) -> DrainOutcome {
        let meters = self.metrics.connections("admin");
        let limits = limits();
        match self.bound {
            BoundListener::Unix(socket) => {
                let service = service.router(None);
                Server { service, tls: Tls::Plain, limits, meters }.serve(socket, stop).await
            }
            BoundListener::Memory(socket) => {
                let service = service.router(None);
                Server { service, tls: Tls::Plain, limits, meters }.serve(socket, stop).await
            }
            BoundListener::Tcp { listener, tls, watches } => {
                let (certificate, clients) = *watches;
                let recorder = service.clone();
                let service = service.router(Some(clients.current()));
                let served = Server { service, tls, limits, meters }.serve(listener, stop);
                let certificate = certificate.watch(POLL_INTERVAL);
                let clients = clients.watch(POLL_INTERVAL, recorder);
                let watched = async { tokio::join!(certificate, clients) };
                tokio::select! {
                    drained = served => drained,
                    _ = watched => DrainOutcome { cut: 0 },
                }
            }
        }
    }
}

/// Returns a TLS 1.3 configuration that uses the current certificates at each handshake. Sessions
/// are not resumed, so each connection must prove its certificate.
fn mutual(certificate: &CertificateWatch, clients: &ClientsWatch) -> Result<Tls, rustls::Error> {
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])?
        .with_client_cert_verifier(clients.current())
        .with_cert_resolver(certificate.current());
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    // An attacker can replay early data (RFC 8446 section 8).
    config.max_early_data_size = 0;
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(Tls::Terminate(Arc::new(config)))
}

const fn limits() -> Limits {
    Limits {
        // The limit is twice the maximum size of a request, so that a request that is too long gets
        // a specific error.
        body_bytes_max: 2 * REQUEST_BYTES_MAX,
        connections_max: CONNECTIONS_MAX,
        streams_max: STREAMS_MAX,
        drain: DRAIN,
        ..Limits::public()
    }
}
