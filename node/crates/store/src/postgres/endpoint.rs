//! Connects to one address of a host. A name may have several addresses, each with its own server.

use std::{
    fmt, io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
};

use exequatur_core::database_url::DatabaseUrl;
use exequatur_platform::entropy::{SystemEntropy, draw};
use sqlx::{
    ConnectOptions as _, PgConnection,
    postgres::{PgConnectOptions, PgSslMode},
};
use tokio::{
    io::copy_bidirectional,
    net::{TcpStream, UdpSocket, UnixListener, lookup_host},
    task::JoinSet,
};

use super::login::{Credentials, Host};

/// A place at which a server may listen.
#[derive(Clone)]
pub(super) struct Endpoint {
    /// The position of the host in the URL.
    position: usize,
    host: Host,
    /// The address, unless the driver finds the only one by itself.
    address: Option<SocketAddr>,
}

/// The position of an endpoint among all. Each machine has the same order, whatever order its
/// resolver returns.
pub(super) type Rank = (usize, Option<SocketAddr>);

/// A new connection.
pub(super) struct Wire {
    pub(super) connection: PgConnection,
    pub(super) user: String,
    /// The task of [`bridge`], if the connection needs one.
    pub(super) bridge: JoinSet<()>,
}

impl Endpoint {
    /// Returns the endpoints of the host at a position of the URL.
    pub(super) async fn resolve(position: usize, host: &Host) -> io::Result<Vec<Self>> {
        let mut addresses = addresses(host).await?;
        // Resolvers return addresses in varying order, and all machines must rank them alike.
        addresses.sort_unstable();
        addresses.dedup();
        let at = |address| Self { position, host: host.clone(), address };
        if addresses.len() < 2 && host.place.address.is_none() {
            return Ok(vec![at(None)]);
        }
        Ok(addresses.into_iter().map(Some).map(at).collect())
    }

    pub(super) const fn rank(&self) -> Rank {
        (self.position, self.address)
    }

    /// Connects and logs in.
    pub(super) async fn connect(&self, credentials: &Credentials) -> Result<Wire, sqlx::Error> {
        let mut options = credentials.add_to(self.host.options.clone());
        let mut tasks = JoinSet::new();
        if let Some(address) = self.address {
            options = match options.get_ssl_mode() {
                // Without required TLS, the driver needs no name and can connect to the address
                // itself.
                PgSslMode::Disable | PgSslMode::Allow | PgSslMode::Prefer => {
                    options.host(&address.ip().to_string())
                }
                PgSslMode::Require | PgSslMode::VerifyCa | PgSslMode::VerifyFull => {
                    bridge(options, address, &mut tasks).await?
                }
            };
        }
        let connection = options.connect().await?;
        Ok(Wire { connection, user: options.get_username().to_owned(), bridge: tasks })
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.host.address())?;
        self.address.map_or(Ok(()), |address| write!(f, " [{}]", address.ip()))
    }
}

/// Returns the addresses of a host, or none for a socket.
async fn addresses(host: &Host) -> io::Result<Vec<SocketAddr>> {
    let name = host.place.name.as_str();
    let port = host.options.get_port();
    match host.place.address {
        Some(address) => Ok(vec![SocketAddr::new(address, port)]),
        None if name.starts_with('/') => Ok(Vec::new()),
        None => Ok(lookup_host((name, port)).await?.collect()),
    }
}

/// Returns options with which the driver reaches this address, and uses the host's name for TLS.
///
/// sqlx 0.9 has one setting for both, unless it connects to a Unix socket. So the connection passes
/// through an abstract socket that serves this process once. It carries only the bytes of TLS.
async fn bridge(
    options: PgConnectOptions,
    address: SocketAddr,
    tasks: &mut JoinSet<()>,
) -> io::Result<PgConnectOptions> {
    let mut server = TcpStream::connect(address).await?;
    server.set_nodelay(true)?;
    let id = u128::from_be_bytes(draw(&SystemEntropy::default()).map_err(io::Error::other)?);
    let directory = format!("\0exequatur-{id:032x}");
    let listener = UnixListener::bind(format!("{directory}/.s.PGSQL.{}", options.get_port()))?;
    let own = i32::try_from(std::process::id()).ok();
    tasks.spawn(async move {
        let mut driver = loop {
            let Ok((client, _)) = listener.accept().await else { return };
            // An abstract socket has no file permissions, so any local process could connect to it.
            if client.peer_cred().is_ok_and(|peer| peer.pid() == own) {
                break client;
            }
        };
        drop(listener);
        // The driver reports the end of the connection.
        drop(copy_bidirectional(&mut driver, &mut server).await);
    });
    Ok(options.socket(directory))
}

/// Implements [`store::local_address`](crate::local_address) for PostgreSQL. The first server on
/// another machine counts, because a standby may run on this one.
pub(crate) async fn local_address(url: &str) -> Option<IpAddr> {
    for host in Host::all(&DatabaseUrl::parse(url, false).ok()?).ok()? {
        for server in addresses(&host).await.unwrap_or_default() {
            let any: IpAddr = match server {
                SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
                SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
            };
            // This only selects a route. Nothing is sent.
            let Ok(socket) = UdpSocket::bind((any, 0)).await else { continue };
            if socket.connect(server).await.is_ok()
                && let Ok(own) = socket.local_addr()
                && !own.ip().is_loopback()
            {
                return Some(own.ip());
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::local_address;

    #[tokio::test]
    async fn local_database_does_not_reveal_the_machine_address() {
        for url in ["postgres://127.0.0.1,[::1]/region", "postgres:///region"] {
            assert_eq!(local_address(url).await, None, "{url}");
        }
    }
}
