//! The options for logging in to PostgreSQL: those of the URL, and a user, a password and certificates
//! that may change while the node runs. Each new connection reads these files again.

use std::{
    io,
    path::Path,
    str::FromStr,
    sync::{
        Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use exequatur_core::{
    database_url::{DatabaseHost, DatabaseUrl, DatabaseUrlError},
    user_text,
};
use exequatur_platform::{
    error_chain::with_causes,
    private_file::{self, PrivateFileError},
    sync::lock,
};
use sqlx::{
    ConnectOptions as _,
    postgres::{PgConnectOptions, PgSslMode},
};
use zeroize::Zeroizing;

use super::tls_files::{TlsContent, TlsFiles};
use crate::{LoginFiles, OpenError};

/// The maximum size of a file with a credential. Tokens of cloud providers have about 1,000 bytes.
const CREDENTIAL_BYTES_MAX: usize = 4_096;

/// The maximum number of prepared statements of a connection.
const STATEMENTS: usize = 32;

/// The options of a node's connections to the servers of a URL.
pub(super) struct Login {
    /// The servers in the order of the URL.
    pub(super) hosts: Vec<Host>,
    pub(super) connect_timeout: Option<Duration>,
    files: LoginFiles,
    tls: TlsFiles,
    /// The credentials that were last read.
    last: Mutex<Credentials>,
    /// True if the last attempt to read the files failed.
    is_unreadable: AtomicBool,
}

/// One server of a URL.
#[derive(Clone)]
pub(super) struct Host {
    /// The options without the credentials of the files.
    pub(super) options: PgConnectOptions,
    /// The host with the defaults of the driver.
    pub(super) place: DatabaseHost,
}

/// The content of the [`LoginFiles`] and the [`TlsFiles`].
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Credentials {
    user: Option<Zeroizing<String>>,
    password: Option<Zeroizing<String>>,
    tls: TlsContent,
}

impl Login {
    /// Reads the URL and the files.
    pub(super) async fn new(url: &str, files: &LoginFiles) -> Result<Self, OpenError> {
        let url = DatabaseUrl::parse(url, files.user.is_some()).map_err(OpenError::Url)?;
        let hosts = Host::all(&url).map_err(OpenError::Url)?;
        let tls = TlsFiles::new(&url, hosts.iter().map(|host| host.options.get_ssl_mode()));
        Ok(Self {
            hosts,
            connect_timeout: url.connect_timeout,
            files: files.clone(),
            last: Mutex::new(Credentials::read(files, &tls).await?),
            tls,
            is_unreadable: AtomicBool::new(false),
        })
    }

    /// Reads the files again. If one of them cannot be read, the last content of all remains in use.
    pub(super) async fn credentials(&self) -> Credentials {
        let read = Credentials::read(&self.files, &self.tls).await;
        let was_unreadable = self.is_unreadable.swap(read.is_err(), Ordering::Relaxed);
        let mut last = lock(&self.last);
        match read {
            Ok(read) if read != *last => {
                tracing::info!("new connections to the database use the new credentials");
                *last = read;
            }
            Err(error) if !was_unreadable => tracing::warn!(
                error = with_causes(&error),
                "cannot read the credentials of the database: the last ones are used"
            ),
            Ok(_) | Err(_) => {}
        }
        last.clone()
    }

    /// Returns the user that was last read.
    pub(super) fn user(&self) -> String {
        let of_file = lock(&self.last).user.as_deref().cloned();
        let of_url = || self.hosts.first().map(|host| host.options.get_username().to_owned());
        of_file.or_else(of_url).unwrap_or_default()
    }

    /// Returns the servers and the database for messages.
    pub(super) fn location(&self) -> String {
        let hosts: Vec<String> = self.hosts.iter().map(Host::address).collect();
        let database = self.hosts.first().and_then(|host| host.options.get_database());
        let database = database.map_or_else(|| self.user(), str::to_owned);
        format!("postgres://{}/{database}", hosts.join(","))
    }
}

impl Host {
    /// Returns the hosts of a URL. A server on another machine must prove its name with a
    /// certificate, unless the URL contains an `sslmode`.
    pub(super) fn all(url: &DatabaseUrl) -> Result<Vec<Self>, DatabaseUrlError> {
        let host = |place: &DatabaseHost| {
            // The driver reads a URL with a single host, and some parameters only from a URL.
            let mut query = form_urlencoded::Serializer::new(String::new());
            query.append_pair("application_name", "exequatur").extend_pairs(&url.parameters);
            query.extend_pairs((!place.name.is_empty()).then_some(("host", &place.name)));
            query.extend_pairs(place.port.map(|port| ("port", port.to_string())));
            let mut options =
                PgConnectOptions::from_str(&format!("postgres://?{}", query.finish()))
                    .map_err(|_| DatabaseUrlError::Syntax)?
                    // PgBouncer refuses this parameter. It only changes how fractions are shown.
                    .extra_float_digits(None::<i8>)
                    .statement_cache_capacity(STATEMENTS)
                    .disable_statement_logging();
            let mut place = place.clone();
            if place.name.is_empty() {
                options.get_host().clone_into(&mut place.name);
            }
            if url.parameter("sslmode").is_none() && !place.is_local() {
                options = options.ssl_mode(PgSslMode::VerifyFull);
            }
            Ok(Self { options, place })
        };
        url.hosts.iter().map(host).collect()
    }

    /// Returns the name with the port, or the socket, for messages.
    pub(super) fn address(&self) -> String {
        let name = &self.place.name;
        let port = self.options.get_port();
        if name.starts_with('/') {
            format!("{name}/.s.PGSQL.{port}")
        } else if name.contains(':') {
            format!("[{name}]:{port}")
        } else {
            format!("{name}:{port}")
        }
    }
}

impl Credentials {
    /// Reads the files. While they are being replaced, a pair may be mixed. One login then fails, and the
    /// next one has the new pair.
    async fn read(files: &LoginFiles, tls: &TlsFiles) -> Result<Self, OpenError> {
        let user = read_line(files.user.as_deref()).await.map_err(OpenError::UserFile)?;
        let password = read_line(files.password.as_deref()).await;
        Ok(Self {
            user,
            password: password.map_err(OpenError::PasswordFile)?,
            tls: tls.read().await?,
        })
    }

    /// Adds the credentials to the options of a host.
    pub(super) fn add_to(&self, mut options: PgConnectOptions) -> PgConnectOptions {
        if let Some(user) = &self.user {
            options = options.username(user);
        }
        if let Some(password) = &self.password {
            options = options.password(password);
        }
        self.tls.add_to(options)
    }
}

async fn read_line(file: Option<&Path>) -> Result<Option<Zeroizing<String>>, PrivateFileError> {
    let Some(file) = file else { return Ok(None) };
    let bytes = private_file::read_async(file, 1, CREDENTIAL_BYTES_MAX).await?;
    let text = user_text::decode(&bytes)
        .map(Zeroizing::new)
        .map_err(|error| PrivateFileError::from_io(file, "read", io::Error::other(error)))?;
    // A password may begin or end with a space.
    Ok(Some(Zeroizing::new(text.trim_end_matches(['\r', '\n']).to_owned())))
}

#[cfg(test)]
mod tests {
    use super::{DatabaseUrl, Host};

    #[test]
    fn remote_server_is_verified_by_default() {
        for (url, expected) in [
            ("postgres://node@db.example/region", "VerifyFull"),
            ("postgres://node@192.0.2.7:5433/region", "VerifyFull"),
            ("postgres://node@[2001:db8::7]/region", "VerifyFull"),
            ("postgres:///region?host=db.example", "VerifyFull"),
            ("postgres://node@localhost.example/region", "VerifyFull"),
            ("postgres://node@localhost/region?hostaddr=192.0.2.7", "VerifyFull"),
            ("postgres://node@localhost,db.example/region", "Prefer VerifyFull"),
            ("postgres://node@db.example/region?sslmode=require", "Require"),
            ("postgres://node@db.example/region?sslmode=disable", "Disable"),
            ("postgres://node@db.example/region?sslmode=verify-ca", "VerifyCa"),
            ("postgres://node@127.0.0.1/region", "Prefer"),
            ("postgres://node@[::1]/region", "Prefer"),
            ("postgres://node@LOCALHOST/region", "Prefer"),
            ("postgres://node@%2Frun%2Fpostgresql/region", "Prefer"),
            ("postgres:///region?host=/run/postgresql", "Prefer"),
            ("postgres://node@localhost/region?sslmode=verify-full", "VerifyFull"),
        ] {
            let hosts = Host::all(&DatabaseUrl::parse(url, false).unwrap()).unwrap();
            let modes = hosts.iter().map(|host| format!("{:?}", host.options.get_ssl_mode()));
            assert_eq!(modes.collect::<Vec<_>>().join(" "), expected, "{url}");
            assert!(hosts.iter().all(|host| !host.options.get_host().contains('[')), "{url}");
        }
    }
}
