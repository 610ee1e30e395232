//! Logs in to a PostgreSQL server: reads the URL, and a password that may change while the node
//! runs. New connections use the new password, and open connections continue.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    path::{Path, PathBuf},
    str::FromStr,
    sync::Mutex,
};

use exequatur_platform::{
    net::certificate::pair::KEY_BYTES_MAX,
    private_file::{self, PrivateFileError},
    sync::lock,
};
use sqlx::{
    ConnectOptions as _, PgConnection,
    error::DatabaseError,
    postgres::{PgConnectOptions, PgSslMode},
};
use tokio::net::{UdpSocket, lookup_host};
use zeroize::Zeroizing;

use super::{open::failed, reported};
use crate::OpenError;

/// The maximum size of a password file. Tokens of cloud providers have about 1,000 bytes.
const PASSWORD_BYTES_MAX: usize = 4_096;

/// The maximum number of prepared statements of a connection.
const STATEMENTS: usize = 32;

/// The SQLSTATE of a wrong password.
const WRONG_PASSWORD: &str = "28P01";
/// The class of SQLSTATEs for refused logins. If an external service checks the password, such as
/// that of a cloud provider, a wrong one has another code of this class.
const REFUSED_LOGIN: &str = "28";

/// The options of a node's connections to a server.
pub(super) struct Login {
    /// The options of the URL, without the password of the file.
    options: PgConnectOptions,
    password: Option<Password>,
}

struct Password {
    file: PathBuf,
    /// The password that was last read.
    last: Mutex<Zeroizing<String>>,
}

impl Login {
    /// Reads the URL and the password file.
    pub(super) async fn new(url: &str, password_file: Option<&Path>) -> Result<Self, OpenError> {
        let options = options(url)?;
        if let Some(key) = parameter(url, &["sslkey", "ssl-key"]) {
            drop(private_file::read_async(Path::new(&key), 1, KEY_BYTES_MAX).await?);
        }
        let password = match password_file {
            None => None,
            Some(file) => {
                let read = read_password(file).await.map_err(OpenError::PasswordFile)?;
                Some(Password { file: file.to_owned(), last: Mutex::new(read) })
            }
        };
        Ok(Self { options, password })
    }

    /// Returns the options with the password that was last read.
    pub(super) fn options(&self) -> PgConnectOptions {
        match &self.password {
            None => self.options.clone(),
            Some(password) => self.options.clone().password(&lock(&password.last)),
        }
    }

    /// Reads the password again. Returns the new options if it has changed. If the file cannot be
    /// read, the last password remains in use.
    pub(super) async fn renewed(&self) -> Option<PgConnectOptions> {
        let password = self.password.as_ref()?;
        match read_password(&password.file).await {
            Ok(read) => {
                let mut last = lock(&password.last);
                if *last == read {
                    return None;
                }
                tracing::info!("new connections to the database use the new password");
                *last = read;
                Some(self.options.clone().password(&last))
            }
            Err(error) => {
                tracing::warn!(%error, "cannot read the database password: the last one is used");
                None
            }
        }
    }

    /// Connects to the server.
    pub(super) async fn connect(&self) -> Result<PgConnection, OpenError> {
        self.options().connect().await.map_err(|error| self.unconnected(error))
    }

    /// Returns the server and the database for messages.
    pub(super) fn location(&self) -> String {
        let options = &self.options;
        let database = options.get_database().unwrap_or_else(|| options.get_username());
        format!("postgres://{}/{database}", self.address())
    }

    /// Returns the address or the socket of the server.
    fn address(&self) -> String {
        let (host, port) = (self.options.get_host(), self.options.get_port());
        match self.options.get_socket() {
            Some(socket) => format!("{}/.s.PGSQL.{port}", socket.display()),
            None if host.starts_with('/') => format!("{host}/.s.PGSQL.{port}"),
            None if host.contains(':') => format!("[{host}]:{port}"),
            None => format!("{host}:{port}"),
        }
    }

    fn unconnected(&self, error: sqlx::Error) -> OpenError {
        let (location, address) = (self.location(), self.address());
        let user = self.options.get_username().to_owned();
        match (reported(&error), error) {
            (Some(said), _) if said.starts_with(WRONG_PASSWORD) => {
                OpenError::PasswordRefused { user, location }
            }
            (Some(said), _) if said.starts_with(REFUSED_LOGIN) => {
                OpenError::UserRefused { user, location, said }
            }
            (_, sqlx::Error::Io(source)) => without_connection(address, source),
            (_, sqlx::Error::Tls(reason)) => {
                OpenError::NoTls { address, reason: reason.to_string() }
            }
            (_, error) => failed(&location, error),
        }
    }
}

/// Implements [`store::local_address`](crate::local_address) for PostgreSQL.
pub(crate) async fn local_address(url: &str) -> Option<IpAddr> {
    let options = options(url).ok()?;
    let host = options.get_host();
    if options.get_socket().is_some() || host.starts_with('/') {
        return None;
    }
    let servers: Vec<_> = lookup_host((host, options.get_port())).await.ok()?.collect();
    for server in servers {
        let any: IpAddr = match server {
            SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
            SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
        };
        // This only selects a route. Nothing is sent.
        let Ok(socket) = UdpSocket::bind((any, 0)).await else { continue };
        if socket.connect(server).await.is_ok()
            && let Ok(own) = socket.local_addr()
        {
            return Some(own.ip()).filter(|ip| !ip.is_loopback());
        }
    }
    None
}

fn without_connection(address: String, source: io::Error) -> OpenError {
    let kind = source.kind();
    if matches!(kind, io::ErrorKind::ConnectionRefused | io::ErrorKind::NotFound) {
        OpenError::NotListening { address }
    } else if kind == io::ErrorKind::InvalidData {
        // The certificate of the server was refused.
        OpenError::NoTls { address, reason: source.to_string() }
    } else {
        OpenError::Unreachable { address, source }
    }
}

/// Returns true if the server has refused the user or the password.
pub(super) fn is_login_refused(error: &sqlx::Error) -> bool {
    let code = error.as_database_error().and_then(DatabaseError::code);
    code.is_some_and(|code| code.starts_with(REFUSED_LOGIN))
}

async fn read_password(file: &Path) -> Result<Zeroizing<String>, PrivateFileError> {
    let bytes = private_file::read_async(file, 1, PASSWORD_BYTES_MAX).await?;
    let text = std::str::from_utf8(&bytes)
        .map_err(|error| PrivateFileError::of(file, "read", io::Error::other(error)))?;
    Ok(Zeroizing::new(text.trim_end_matches(['\r', '\n']).to_owned()))
}

/// Returns the first parameter of a URL with one of these names.
fn parameter(url: &str, names: &[&str]) -> Option<String> {
    let (_, query) = url.split('#').next()?.split_once('?')?;
    let mut parameters = form_urlencoded::parse(query.as_bytes());
    let found = parameters.find(|(name, _)| names.contains(&name.as_ref()));
    found.map(|(_, value)| value.into_owned())
}

/// Reads the URL. A server on another machine must prove its name with a certificate, unless the
/// URL contains an `sslmode`.
fn options(url: &str) -> Result<PgConnectOptions, OpenError> {
    let wrong = |why| OpenError::Url { why };
    let rest = url
        .strip_prefix("postgres://")
        .or_else(|| url.strip_prefix("postgresql://"))
        .ok_or_else(|| wrong("it must start with postgres://"))?;
    let authority = rest.split(['/', '?']).next().unwrap_or_default();
    let in_authority = authority.rsplit_once('@').is_some_and(|(user, _)| user.contains(':'));
    if in_authority || rest.contains("password=") || parameter(url, &["password"]).is_some() {
        return Err(wrong("it contains a password: set `store.password_file` instead"));
    }
    let options = PgConnectOptions::from_str(url)
        .map_err(|_| wrong("write it as postgres://user@host:port/database"))?
        .application_name("exequatur")
        // PgBouncer refuses this parameter. It only changes how numbers with a fraction are shown.
        .extra_float_digits(None::<i8>)
        .statement_cache_capacity(STATEMENTS)
        .disable_statement_logging();
    // An IPv6 address has brackets in the URL, but not in a certificate.
    let host = options.get_host().trim_matches(['[', ']']).to_owned();
    let is_local = options.get_socket().is_some()
        || host.starts_with('/')
        || host.eq_ignore_ascii_case("localhost")
        || host.parse().is_ok_and(|address: IpAddr| address.is_loopback());
    let options = options.host(&host);
    if is_local || parameter(url, &["sslmode", "ssl-mode"]).is_some() {
        Ok(options)
    } else {
        Ok(options.ssl_mode(PgSslMode::VerifyFull))
    }
}

#[cfg(test)]
mod tests {
    use super::{local_address, options};

    #[tokio::test]
    async fn a_machine_does_not_know_its_address_from_a_database_of_its_own() {
        for url in ["postgres://127.0.0.1/region", "postgres://[::1]/region", "postgres:///region"]
        {
            assert_eq!(local_address(url).await, None, "{url}");
        }
    }

    #[test]
    fn a_server_on_another_machine_must_prove_its_name_by_default() {
        for (url, mode) in [
            ("postgres://node@db.example/region", "VerifyFull"),
            ("postgres://node@192.0.2.7:5433/region", "VerifyFull"),
            ("postgres://node@[2001:db8::7]/region", "VerifyFull"),
            ("postgres:///region?host=db.example", "VerifyFull"),
            ("postgres://node@localhost.example/region", "VerifyFull"),
            ("postgres://node@db.example/region#?sslmode=disable", "VerifyFull"),
            ("postgres://node@db.example/region?sslmode=require", "Require"),
            ("postgres://node@db.example/region?ssl-mode=disable", "Disable"),
            ("postgres://node@db.example/region?sslmode=verify-ca", "VerifyCa"),
            ("postgres://node@127.0.0.1/region", "Prefer"),
            ("postgres://node@[::1]/region", "Prefer"),
            ("postgres://node@LOCALHOST/region", "Prefer"),
            ("postgres://node@%2Frun%2Fpostgresql/region", "Prefer"),
            ("postgres:///region?host=/run/postgresql", "Prefer"),
            ("postgres://node@localhost/region?sslmode=verify-full", "VerifyFull"),
        ] {
            let options = options(url).unwrap();
            assert_eq!(format!("{:?}", options.get_ssl_mode()), mode, "{url}");
            assert!(!options.get_host().contains('['), "{url}");
        }
    }
}
