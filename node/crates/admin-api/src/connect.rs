//! Connects a client to a node's admin API, over its Unix socket or over TLS with an operator's
//! certificate.

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use exequatur_core::time::UnixTime;
use exequatur_platform::{
    clock::rfc3339,
    net::{
        certificate::{
            pair::{CHAIN_BYTES_MAX, KEY_BYTES_MAX, validity},
            pem,
        },
        tls::hybrid_first_provider,
    },
    private_file::{self, PrivateFileError},
    user_file,
};
use http_body_util::Full;
use hyper::client::conn::http2::{self, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use rustls::{ClientConfig, RootCertStore, version::TLS13};
use rustls_pki_types::{CertificateDer, ServerName};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpStream, UnixStream},
    task::JoinSet,
    time::timeout,
};
use tokio_rustls::TlsConnector;

/// The time limit from the first packet to the end of the handshake, even on the slowest
/// connection.
const CONNECT_MAX: Duration = Duration::from_secs(10);

/// The interval of pings, and the time limit for their answers. They reveal a lost node during a long
/// request.
const PING: Duration = Duration::from_secs(10);

/// The address of an admin API, and the credentials for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OperatorEndpoint {
    /// A Unix socket. The kernel identifies the caller.
    Unix(PathBuf),
    /// A TCP address. A certificate identifies the caller.
    Tcp {
        /// `host:port`.
        address: String,
        /// The files for the TLS connection.
        credentials: OperatorCredentials,
    },
}

/// The files with the credentials of an operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OperatorCredentials {
    /// The PEM file of the certificate chain, leaf first.
    pub certificate: PathBuf,
    /// The PEM file of the private key.
    pub private_key: PathBuf,
    /// The PEM file of the CAs that certify the service.
    pub ca: PathBuf,
}

/// An error while connecting to an admin API.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum ConnectError {
    #[error("nothing listens on `{}`: start the node, or name its region file with `--config` or its state directory with `--state`. The node of an invited region listens once all regions have approved it", path.display())]
    NotRunning { path: PathBuf },
    #[error(
        "`{}` is for the node's own user and root only: run this as one of them",
        path.display()
    )]
    OtherUser { path: PathBuf },
    #[error("`{}` cannot be used", path.display())]
    Socket { path: PathBuf, source: io::Error },
    #[error("`{address}` is not a host and port such as `eu1.example:8444`")]
    Address { address: String },
    #[error("`{}` is not the PEM file that is expected here", path.display())]
    File { path: PathBuf, source: io::Error },
    #[error(transparent)]
    Key(#[from] PrivateFileError),
    #[error(
        "nothing was sent, because certificate {number} in `{}` is valid from {} to {}, but it is {}: \
         renew the certificate, or set this machine's clock",
        path.display(), rfc3339(*not_before), rfc3339(*not_after), rfc3339(*now)
    )]
    OutOfDate {
        path: PathBuf,
        /// The position in the file, from 1.
        number: usize,
        not_before: UnixTime,
        not_after: UnixTime,
        now: UnixTime,
    },
    #[error("the certificate files cannot be used")]
    Tls(#[source] rustls::Error),
    #[error("`{address}` cannot be reached")]
    Unreachable { address: String, source: io::Error },
    #[error("the node in this process has ended")]
    Ended,
    #[error("`{place}` did not answer within {} s", CONNECT_MAX.as_secs())]
    Slow { place: String },
    #[error("the server is not the admin API of an Exequatur node, or it rejects the certificate")]
    Protocol(#[source] hyper::Error),
}

/// The sending half of a connection, and the task that drives it.
pub(super) type Connection = (SendRequest<Full<Bytes>>, JoinSet<()>);

/// Connects within [`CONNECT_MAX`].
pub(super) async fn open(target: &OperatorEndpoint) -> Result<Connection, ConnectError> {
    let place = match target {
        OperatorEndpoint::Unix(path) => path.display().to_string(),
        OperatorEndpoint::Tcp { address, .. } => address.clone(),
    };
    let connected = timeout(CONNECT_MAX, async {
        match target {
            OperatorEndpoint::Unix(path) => handshake(unix(path).await?).await,
            OperatorEndpoint::Tcp { address, credentials } => {
                handshake(tls(address, credentials).await?).await
            }
        }
    });
    connected.await.unwrap_or(Err(ConnectError::Slow { place }))
}

async fn unix(path: &Path) -> Result<UnixStream, ConnectError> {
    let place = || path.to_owned();
    UnixStream::connect(path).await.map_err(|source| {
        let kind = source.kind();
        if matches!(kind, io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused) {
            ConnectError::NotRunning { path: place() }
        } else if kind == io::ErrorKind::PermissionDenied {
            ConnectError::OtherUser { path: place() }
        } else {
            ConnectError::Socket { path: place(), source }
        }
    })
}

pub(super) async fn tls(
    address: &str,
    credentials: &OperatorCredentials,
) -> Result<tokio_rustls::client::TlsStream<TcpStream>, ConnectError> {
    let no_address = || ConnectError::Address { address: address.to_owned() };
    let (host, port) = address.rsplit_once(':').ok_or_else(no_address)?;
    // An IPv6 address has brackets before a port, but none as a server name.
    let host = host.strip_prefix('[').and_then(|h| h.strip_suffix(']')).unwrap_or(host);
    let port: u16 = port.parse().map_err(|_| no_address())?;
    let name = ServerName::try_from(host.to_owned()).map_err(|_| no_address())?;
    let connector = TlsConnector::from(Arc::new(client_config(credentials)?));
    let unreachable = |source| ConnectError::Unreachable { address: address.to_owned(), source };
    let stream = TcpStream::connect((host, port)).await.map_err(unreachable)?;
    stream.set_nodelay(true).map_err(unreachable)?;
    connector.connect(name, stream).await.map_err(unreachable)
}

fn client_config(files: &OperatorCredentials) -> Result<ClientConfig, ConnectError> {
    let file = |path: &Path| {
        let path = path.to_owned();
        move |source| ConnectError::File { path, source }
    };
    let certificates = |path: &Path, max| {
        user_file::read(path, max).and_then(|bytes| pem::certificates(&bytes)).map_err(file(path))
    };
    let mut roots = RootCertStore::empty();
    for certificate in certificates(&files.ca, pem::AUTHORITIES_BYTES_MAX)? {
        roots.add(certificate).map_err(ConnectError::Tls)?;
    }
    let key = private_file::read(&files.private_key, 1, KEY_BYTES_MAX)?;
    let key = pem::private_key(&key).map_err(file(&files.private_key))?;
    let chain = certificates(&files.certificate, CHAIN_BYTES_MAX)?;
    check_dates(&files.certificate, &chain)?;
    let mut config = ClientConfig::builder_with_provider(hybrid_first_provider())
        .with_protocol_versions(&[&TLS13])
        .map_err(ConnectError::Tls)?
        .with_root_certificates(roots)
        .with_client_auth_cert(chain, key)
        .map_err(ConnectError::Tls)?;
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(config)
}

/// Refuses a chain that the node would refuse for its dates. In TLS 1.3, a client sends its request before
/// it learns of a refusal, and often sees only a broken connection.
fn check_dates(path: &Path, chain: &[CertificateDer<'_>]) -> Result<(), ConnectError> {
    // This is the clock by which the handshake judges the node's certificate.
    let now = UnixTime::from_seconds(rustls_pki_types::UnixTime::now().as_secs());
    for (certificate, number) in chain.iter().zip(1..) {
        if let Some((not_before, not_after)) = validity(certificate)
            && (now < not_before || now > not_after)
        {
            let path = path.to_owned();
            return Err(ConnectError::OutOfDate { path, number, not_before, not_after, now });
        }
    }
    Ok(())
}

pub(super) async fn handshake<Io>(io: Io) -> Result<Connection, ConnectError>
where
    Io: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let mut builder = http2::Builder::new(TokioExecutor::new());
    builder.timer(TokioTimer::new()).keep_alive_interval(PING).keep_alive_timeout(PING);
    let handshake = builder.handshake(TokioIo::new(io)).await;
    let (sender, connection) = handshake.map_err(ConnectError::Protocol)?;
    let mut task = JoinSet::new();
    // Requests report the error of the connection.
    task.spawn(async move { drop(connection.await) });
    Ok((sender, task))
}
