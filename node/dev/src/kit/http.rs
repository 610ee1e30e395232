//! HTTP clients that trust one certificate authority. They use no trust store of the system and no
//! proxy, and follow no redirects.

use std::fmt::Display;

use exequatur_platform::net::tls::provider;
use reqwest::{Client, blocking, redirect::Policy};
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::{CertificateDer, pem::PemObject as _};

use super::{KitError, PATIENCE};

/// Returns an async client that trusts the authority in a PEM text. Without one, only `http` works.
///
/// # Errors
/// The certificate cannot be used.
pub fn http_client(authority_pem: Option<&str>) -> Result<Client, KitError> {
    let builder = Client::builder().tls_backend_preconfigured(tls(authority_pem)?);
    builder.no_proxy().redirect(Policy::none()).timeout(PATIENCE).build().map_err(http_error)
}

/// Returns the same client for callers without a runtime.
///
/// # Errors
/// The certificate cannot be used.
pub fn blocking_http_client(authority_pem: Option<&str>) -> Result<blocking::Client, KitError> {
    let builder = blocking::Client::builder().tls_backend_preconfigured(tls(authority_pem)?);
    builder.no_proxy().redirect(Policy::none()).timeout(PATIENCE).build().map_err(http_error)
}

fn tls(authority_pem: Option<&str>) -> Result<ClientConfig, KitError> {
    let mut roots = RootCertStore::empty();
    if let Some(pem) = authority_pem {
        let certificate = CertificateDer::from_pem_slice(pem.as_bytes()).map_err(http_error)?;
        roots.add(certificate).map_err(http_error)?;
    }
    let builder = ClientConfig::builder_with_provider(provider());
    let builder = builder.with_safe_default_protocol_versions().map_err(http_error)?;
    Ok(builder.with_root_certificates(roots).with_no_client_auth())
}

fn http_error(reason: impl Display) -> KitError {
    KitError::HttpClient(reason.to_string())
}
