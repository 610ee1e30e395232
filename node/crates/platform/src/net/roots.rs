//! The CA certificates that authenticate a server: those of the operating system, and
//! those in a `ca_file`. A server may also present a certificate of
//! that file as its own, such as a self-signed one.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme,
    client::{
        WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_name,
    },
    crypto::CryptoProvider,
    server::ParsedCertificate,
};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime, pem::PemObject as _};
use x509_parser::parse_x509_certificate;

use crate::{error_chain::causes, net::tls};

/// Certificate authorities that a TLS server's certificate may chain to.
#[derive(Clone, Debug)]
pub struct TrustRoots {
    store: RootCertStore,
    /// The certificates of `ca_file`.
    listed: Vec<CertificateDer<'static>>,
}

/// Accepts a listed certificate for its names and its period of validity, and verifies the chain of
/// any other. The server proves the key in both cases.
#[derive(Debug)]
struct ListedOrChained {
    listed: Vec<CertificateDer<'static>>,
    chains: Arc<WebPkiServerVerifier>,
}

/// The reason why CA certificates were not loaded.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum RootsError {
    #[error("`{}` contains no certificate: it must be a PEM file with CERTIFICATE blocks", path.display())]
    Empty { path: PathBuf },
    #[error("cannot set up TLS: {0}")]
    Tls(String),
    #[error("certificate {index} of `{}` is not a usable CA certificate: {reason}", path.display())]
    Unusable {
        path: PathBuf,
        /// The position in the file, from 0.
        index: usize,
        reason: String,
    },
    #[error("`{}` cannot be read: {reason}", path.display())]
    Unreadable { path: PathBuf, reason: String },
}

impl TrustRoots {
    /// Returns an empty set of CA certificates, with which every HTTPS server is rejected.
    #[must_use]
    pub fn none() -> Self {
        Self { store: RootCertStore::empty(), listed: Vec::new() }
    }

    /// Loads the CA certificates of the operating system. If there are none, this only logs a
    /// warning, because an upstream may have its own `ca_file`. Fetches from an upstream without
    /// one then fail with an error that names the cause.
    #[must_use]
    pub fn system() -> Self {
        let loaded = rustls_native_certs::load_native_certs();
        let mut store = RootCertStore::empty();
        let (added, ignored) = store.add_parsable_certificates(loaded.certs);
        if added == 0 {
            let errors = loaded.errors.len();
            tracing::warn!(
                errors,
                ignored,
                "the system has no CA certificates: install ca-certificates, or set `ca_file`"
            );
        }
        Self { store, listed: Vec::new() }
    }

    /// Returns these CA certificates and those in the PEM file at `path`.
    pub fn with_ca_file(&self, path: &Path) -> Result<Self, RootsError> {
        let unreadable = |error: std::io::Error| RootsError::Unreadable {
            path: path.to_owned(),
            reason: error.to_string(),
        };
        self.with_ca_pem(path, &std::fs::read(path).map_err(unreadable)?)
    }

    /// Returns these CA certificates and those in `pem`. `path` only names the file in errors.
    pub fn with_ca_pem(&self, path: &Path, pem: &[u8]) -> Result<Self, RootsError> {
        let unreadable = |e: rustls_pki_types::pem::Error| RootsError::Unreadable {
            path: path.to_owned(),
            reason: e.to_string(),
        };
        let Self { mut store, mut listed } = self.clone();
        let before = store.len();
        for (index, certificate) in CertificateDer::pem_slice_iter(pem).enumerate() {
            let certificate = certificate.map_err(unreadable)?;
            listed.push(certificate.clone());
            store.add(certificate).map_err(|e| RootsError::Unusable {
                path: path.to_owned(),
                index,
                reason: e.to_string(),
            })?;
        }
        if store.len() == before {
            return Err(RootsError::Empty { path: path.to_owned() });
        }
        Ok(Self { store, listed })
    }

    /// Returns the TLS settings of a client that verifies servers with these CA certificates.
    pub fn client_config(&self) -> Result<ClientConfig, RootsError> {
        self.client_config_with(tls::provider())
    }

    /// Returns the settings of [`Self::client_config`] with another provider, such as
    /// [`tls::hybrid_first_provider`].
    pub fn client_config_with(
        &self,
        provider: Arc<CryptoProvider>,
    ) -> Result<ClientConfig, RootsError> {
        let store = self.store.clone();
        let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_safe_default_protocol_versions()
            .map_err(|e| RootsError::Tls(e.to_string()))?;
        if self.listed.is_empty() {
            return Ok(builder.with_root_certificates(store).with_no_client_auth());
        }
        let chains = WebPkiServerVerifier::builder_with_provider(store.into(), provider).build();
        let chains = chains.map_err(|e| RootsError::Tls(e.to_string()))?;
        let verifier = Arc::new(ListedOrChained { listed: self.listed.clone(), chains });
        Ok(builder.dangerous().with_custom_certificate_verifier(verifier).with_no_client_auth())
    }
}

impl ServerCertVerifier for ListedOrChained {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        if !self.listed.contains(certificate) {
            return self.chains.verify_server_cert(certificate, intermediates, name, ocsp, now);
        }
        let (_, parsed) =
            parse_x509_certificate(certificate).map_err(|_| CertificateError::BadEncoding)?;
        let validity = parsed.validity();
        let now = i128::from(now.as_secs());
        if now < validity.not_before.timestamp().into() {
            return Err(CertificateError::NotValidYet.into());
        }
        if now > validity.not_after.timestamp().into() {
            return Err(CertificateError::Expired.into());
        }
        verify_server_name(&ParsedCertificate::try_from(certificate)?, name)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.chains.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.chains.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.chains.supported_verify_schemes()
    }
}

/// Returns whether a client has failed because it does not accept the server's certificate.
#[must_use]
pub fn is_refused_certificate(error: &(dyn std::error::Error + 'static)) -> bool {
    causes(error).any(|cause| {
        matches!(cause.downcast_ref::<rustls::Error>(), Some(rustls::Error::InvalidCertificate(_)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_certificate_is_found_inside_errors_of_connections() {
        let wrapped = |error: rustls::Error| std::io::Error::other(std::io::Error::other(error));
        assert!(is_refused_certificate(&wrapped(CertificateError::UnknownIssuer.into())));
        assert!(!is_refused_certificate(&wrapped(rustls::Error::DecryptError)));
    }

    #[test]
    fn a_ca_file_that_is_missing_empty_or_wrong_is_named() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("ca.pem");
        let roots = TrustRoots::none();
        let missing = roots.with_ca_file(&path).unwrap_err();
        assert!(matches!(missing, RootsError::Unreadable { .. }), "{missing}");
        std::fs::write(&path, "no certificate").unwrap();
        let empty = roots.with_ca_file(&path).unwrap_err();
        assert!(matches!(empty, RootsError::Empty { .. }), "{empty}");
        let block = "-----BEGIN CERTIFICATE-----\nAQID\n-----END CERTIFICATE-----\n";
        std::fs::write(&path, block).unwrap();
        let wrong = roots.with_ca_file(&path).unwrap_err();
        assert!(matches!(wrong, RootsError::Unusable { index: 0, .. }), "{wrong}");
        for error in [missing, empty, wrong] {
            assert!(error.to_string().contains("ca.pem"), "{error}");
        }
    }
}
