//! The certificates and the key that the URL of a database names.
//!
//! The driver can read them itself, but only once, with any permissions and without a limit.

use std::{
    io,
    path::{Path, PathBuf},
};

use exequatur_core::{database_url::DatabaseUrl, user_text};
use exequatur_platform::{
    net::certificate::{pair::KEY_BYTES_MAX, pem::AUTHORITIES_BYTES_MAX},
    private_file::{self, PrivateFileError},
    user_file,
};
use sqlx::postgres::{PgConnectOptions, PgSslMode};
use zeroize::Zeroizing;

/// The paths in `sslrootcert`, `sslcert` and `sslkey`.
pub(super) struct TlsFiles {
    authorities: Option<PathBuf>,
    certificate: Option<PathBuf>,
    key: Option<PathBuf>,
}

/// The PEM blocks of the [`TlsFiles`].
#[derive(Clone, PartialEq, Eq)]
pub(super) struct TlsContent {
    authorities: Option<Zeroizing<String>>,
    certificate: Option<Zeroizing<String>>,
    key: Option<Zeroizing<String>>,
}

impl TlsFiles {
    /// Returns the files of a URL whose hosts have these modes. Like libpq, it ignores the CAs if no mode
    /// verifies the server.
    pub(super) fn new(url: &DatabaseUrl, mut modes: impl Iterator<Item = PgSslMode>) -> Self {
        let verifies =
            modes.any(|mode| matches!(mode, PgSslMode::VerifyCa | PgSslMode::VerifyFull));
        let path = |name| url.parameter(name).map(PathBuf::from);
        Self {
            authorities: path("sslrootcert").filter(|_| verifies),
            certificate: path("sslcert"),
            key: path("sslkey"),
        }
    }

    pub(super) async fn read(&self) -> Result<TlsContent, PrivateFileError> {
        let key = match &self.key {
            Some(path) => {
                Some(blocks(path, &private_file::read_async(path, 1, KEY_BYTES_MAX).await?)?)
            }
            None => None,
        };
        Ok(TlsContent {
            authorities: read_public(self.authorities.as_deref()).await?,
            certificate: read_public(self.certificate.as_deref()).await?,
            key,
        })
    }
}

impl TlsContent {
    /// Adds the content to the options of one connection.
    pub(super) fn add_to(&self, options: PgConnectOptions) -> PgConnectOptions {
        // All clones of the options share the TLS settings of their first connection, until one is set again.
        // That also concerns the files in `PGSSLROOTCERT` and the like, which the driver reads itself.
        let mode = options.get_ssl_mode();
        let mut options = options.ssl_mode(mode);
        if let Some(pem) = &self.authorities {
            options = options.ssl_root_cert_from_pem(pem.as_bytes().to_vec());
        }
        if let Some(pem) = &self.certificate {
            options = options.ssl_client_cert_from_pem(pem.as_bytes());
        }
        if let Some(pem) = &self.key {
            options = options.ssl_client_key_from_pem(pem.as_bytes());
        }
        options
    }
}

async fn read_public(path: Option<&Path>) -> Result<Option<Zeroizing<String>>, PrivateFileError> {
    let Some(path) = path else { return Ok(None) };
    let bytes = user_file::read_regular_async(path, AUTHORITIES_BYTES_MAX).await;
    blocks(path, &bytes.map_err(|error| PrivateFileError::from_io(path, "read", error))?).map(Some)
}

fn blocks(path: &Path, bytes: &[u8]) -> Result<Zeroizing<String>, PrivateFileError> {
    let fault = match user_text::pem(bytes) {
        Ok(blocks) if !blocks.is_empty() => return Ok(blocks),
        Ok(_) => io::Error::other("it has no PEM block: name the file with the certificate or key"),
        Err(error) => io::Error::other(error),
    };
    Err(PrivateFileError::from_io(path, "read", fault))
}
