//! The CA certificates that authenticate a server: those of the operating system, and
//! those in a `ca_file`. A server may also present a certificate of
//! that file as its own, such as a self-signed one.
//!
//! Others renew both, so a client reads them again while it runs.

use std::{
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
    time::Duration,
};

use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme,
    client::{
        Resumption,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::{
        CryptoProvider, WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature,
    },
    server::ParsedCertificate,
};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime, pem::PemObject as _};

use crate::{
    error_chain::causes,
    net::{
        certificate::{pair::validity, pem},
        tls,
    },
    renewed_file::RenewedFile,
    sync::lock,
    user_file::UserFile,
};

/// The time for which the CA certificates of the operating system are kept, in seconds. They are too many
/// to read for each handshake.
const SYSTEM_KEPT_S: u64 = 3_600;
/// The same after they have refused a server, whose CA may have been installed since.
const SYSTEM_KEPT_AFTER_REFUSAL_S: u64 = 5;

/// Certificate authorities that a TLS server's certificate may chain to.
#[derive(Clone, Debug)]
pub struct TrustRoots {
    system: Option<Arc<SystemAuthorities>>,
    /// The certificates that do not change.
    fixed: Vec<Arc<Authorities>>,
    files: Vec<Arc<RenewedFile<Authorities>>>,
}

/// The certificates of one `ca_file`.
#[derive(Debug)]
struct Authorities {
    store: RootCertStore,
    listed: Vec<CertificateDer<'static>>,
}

/// The CA certificates of the operating system, with the time at which they were read.
#[derive(Debug)]
struct SystemAuthorities(Mutex<(Arc<RootCertStore>, UnixTime)>);

/// Accepts a listed certificate for its names and its period of validity, and verifies the chain of
/// any other. The server proves the key in both cases.
#[derive(Debug)]
struct ListedOrChained {
    roots: TrustRoots,
    algorithms: WebPkiSupportedAlgorithms,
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
    pub const fn none() -> Self {
        Self { system: None, fixed: Vec::new(), files: Vec::new() }
    }

    /// Loads the CA certificates of the operating system. If there are none, this only logs a
    /// warning, because a provider may have its own `ca_file`. Fetches from a provider without
    /// one then fail with an error that names the cause.
    #[must_use]
    pub fn system() -> Self {
        let (store, errors) = read_system();
        if store.is_empty() {
            tracing::warn!(
                errors,
                "the system has no CA certificates: install ca-certificates, or set `ca_file`"
            );
        }
        let system = SystemAuthorities(Mutex::new((Arc::new(store), UnixTime::now())));
        Self { system: Some(Arc::new(system)), ..Self::none() }
    }

    /// Returns these CA certificates and those in the PEM file at `path`. Each handshake reads the file
    /// again.
    pub fn with_ca_file(&self, path: &Path) -> Result<Self, RootsError> {
        let mut roots = self.clone();
        roots.files.push(Arc::new(RenewedFile::open(path, Authorities::read)?));
        Ok(roots)
    }

    /// Returns these CA certificates and those in `pem`, which a revision carries. `path` only names the
    /// file in errors.
    pub fn with_ca_pem(&self, path: &Path, pem: &[u8]) -> Result<Self, RootsError> {
        // A stored revision must load with the blocks that can be read. `check_ca_pem` keeps others out
        // of a new one.
        let read = Authorities::parse(path, pem).or_else(|fault| {
            let readable: Result<_, _> = CertificateDer::pem_slice_iter(pem).collect();
            readable.ok().and_then(|listed| Authorities::new(path, listed).ok()).ok_or(fault)
        })?;
        let mut roots = self.clone();
        roots.fixed.push(Arc::new(read));
        Ok(roots)
    }

    /// Checks the content of a `ca_file` for a new revision.
    ///
    /// # Errors
    /// It has no certificate, or a block that is unusable.
    pub fn check_ca_pem(path: &Path, pem: &[u8]) -> Result<(), RootsError> {
        Authorities::parse(path, pem).map(drop)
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
        let algorithms = provider.signature_verification_algorithms;
        let verifier = Arc::new(ListedOrChained { roots: self.clone(), algorithms });
        let mut config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(|e| RootsError::Tls(e.to_string()))?
            .dangerous()
            .with_custom_certificate_verifier(verifier)
            .with_no_client_auth();
        config.kx_selector = &tls::PreferredShares;
        // A resumed session shows no certificate, so it would outlast the removal of its CA.
        if !self.files.is_empty() {
            config.resumption = Resumption::disabled();
        }
        Ok(config)
    }
}

fn unreadable(path: &Path, error: &std::io::Error) -> RootsError {
    RootsError::Unreadable { path: path.to_owned(), reason: error.to_string() }
}

impl Authorities {
    fn read(path: &Path) -> Result<Self, RootsError> {
        let file =
            UserFile::open_regular(path).and_then(|file| file.bytes(pem::AUTHORITIES_BYTES_MAX));
        Self::parse(path, &file.map_err(|error| unreadable(path, &error))?)
    }

    fn parse(path: &Path, file: &[u8]) -> Result<Self, RootsError> {
        Self::new(path, pem::certificates(file).map_err(|error| unreadable(path, &error))?)
    }

    fn new(path: &Path, listed: Vec<CertificateDer<'static>>) -> Result<Self, RootsError> {
        let mut store = RootCertStore::empty();
        for (index, certificate) in listed.iter().enumerate() {
            store.add(certificate.clone()).map_err(|e| RootsError::Unusable {
                path: path.to_owned(),
                index,
                reason: e.to_string(),
            })?;
        }
        if store.is_empty() {
            return Err(RootsError::Empty { path: path.to_owned() });
        }
        Ok(Self { store, listed })
    }
}

impl SystemAuthorities {
    /// Returns the certificates. Reads them again if they are `kept_s` seconds old.
    fn current(&self, now: UnixTime, kept_s: u64) -> Arc<RootCertStore> {
        let mut guard = lock(&self.0);
        let (store, read_at) = &mut *guard;
        if now.as_secs().abs_diff(read_at.as_secs()) >= kept_s {
            *read_at = now;
            let (found, _) = read_system();
            // The system's bundle is missing for a moment while a package replaces it.
            if !found.is_empty() {
                *store = Arc::new(found);
            }
        }
        Arc::clone(store)
    }
}

/// Returns the CA certificates of the operating system, and the number of those that are unusable.
fn read_system() -> (RootCertStore, usize) {
    let loaded = rustls_native_certs::load_native_certs();
    let mut store = RootCertStore::empty();
    let (_, ignored) = store.add_parsable_certificates(loaded.certs);
    (store, loaded.errors.len().saturating_add(ignored))
}

/// Checks the period of validity of a certificate that is trusted as it is.
fn check_dates(certificate: &CertificateDer<'_>, now: UnixTime) -> Result<(), CertificateError> {
    let period = validity(certificate).ok_or(CertificateError::BadEncoding)?;
    let [not_before, not_after] = [period.0, period.1]
        .map(|end| UnixTime::since_unix_epoch(Duration::from_secs(end.seconds())));
    if now < not_before {
        return Err(CertificateError::NotValidYetContext { time: now, not_before });
    }
    if now > not_after {
        return Err(CertificateError::ExpiredContext { time: now, not_after });
    }
    Ok(())
}

impl ServerCertVerifier for ListedOrChained {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let TrustRoots { system, fixed, files } = &self.roots;
        let own: Vec<_> =
            fixed.iter().cloned().chain(files.iter().map(|file| file.current())).collect();
        let parsed = ParsedCertificate::try_from(certificate)?;
        let verify_chain = |system_kept_s| {
            let system = system.as_ref().map(|system| system.current(now, system_kept_s));
            let stores = own.iter().map(|own| &own.store).chain(system.as_deref());
            let store: RootCertStore = stores.flat_map(|store| &store.roots).cloned().collect();
            let algorithms = self.algorithms.all;
            verify_server_cert_signed_by_trust_anchor(
                &parsed,
                &store,
                intermediates,
                now,
                algorithms,
            )
        };
        if own.iter().any(|own| own.listed.contains(certificate)) {
            check_dates(certificate, now)?;
        } else {
            verify_chain(SYSTEM_KEPT_S).or_else(|_| verify_chain(SYSTEM_KEPT_AFTER_REFUSAL_S))?;
        }
        verify_server_name(&parsed, name)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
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

    #[test]
    fn each_handshake_trusts_what_the_ca_file_has_then() {
        use crate::test_certificates::Authority;

        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("ca.pem");
        let [old, new] = ["old", "new"].map(Authority::new);
        std::fs::write(&path, &old.pem).unwrap();
        let roots = TrustRoots::none().with_ca_file(&path).unwrap();
        let algorithms = tls::provider().signature_verification_algorithms;
        let verifier = ListedOrChained { roots, algorithms };
        let accepts = |authority: &Authority, host: &str| {
            let certificate = authority.sign(host).certificate;
            let name = ServerName::try_from("vault.example").unwrap();
            verifier.verify_server_cert(certificate.der(), &[], &name, &[], UnixTime::now()).is_ok()
        };
        let trusted = || [&old, &new].map(|authority| accepts(authority, "vault.example"));
        assert_eq!(trusted(), [true, false]);
        for (content, expected) in [
            (format!("{}{}", old.pem, new.pem), [true, true]),
            (new.pem.clone(), [false, true]),
            (String::new(), [false, true]),
        ] {
            std::fs::write(&path, content).unwrap();
            assert_eq!(trusted(), expected);
        }
        assert!(!accepts(&new, "other.example"));
    }

    /// Returns the number of certificates that a `ca_file` with this content gives, or its error.
    fn count(content: &[u8]) -> Result<usize, String> {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("ca.pem");
        std::fs::write(&path, content).unwrap();
        Authorities::read(&path).map(|read| read.listed.len()).map_err(|error| error.to_string())
    }

    fn two_authorities() -> [String; 2] {
        ["one", "two"].map(|name| crate::test_certificates::Authority::new(name).pem)
    }

    #[test]
    fn a_ca_file_keeps_each_certificate_however_it_was_saved() {
        let [one, two] = two_authorities();
        let marked = format!("\u{feff}{one}{two}");
        for (how, content) in [
            ("a mark", marked.clone().into_bytes()),
            ("UTF-16", marked.encode_utf16().flat_map(u16::to_le_bytes).collect()),
            ("two marks", format!("\u{feff}{one}\u{feff}{two}").into_bytes()),
            ("no line end", format!("{}{two}", one.trim_end()).into_bytes()),
            ("indented", format!("{one}\n{two}").replace('\n', "\r\n  ").into_bytes()),
            ("Latin-1", [b"O=M\xfcller\n", one.as_bytes(), two.as_bytes()].concat()),
        ] {
            assert_eq!(count(&content), Ok(2), "{how}");
        }
    }

    #[test]
    fn a_ca_file_with_a_block_that_would_be_skipped_is_refused() {
        let [one, two] = two_authorities();
        let wide: Vec<u8> =
            format!("\u{feff}{one}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        for (content, cause) in [
            (one.replace("CERTIFICATE", "TRUSTED CERTIFICATE").into_bytes(), "openssl x509"),
            (one.replacen("-----BEGIN", "----BEGIN", 1).into_bytes(), "PEM block"),
            (one.replace("-----END CERTIFICATE-----", "").into_bytes(), "PEM block"),
            (wide, "UTF-8"),
        ] {
            for parts in [[&content, two.as_bytes()], [two.as_bytes(), &content]] {
                let error = count(&parts.concat()).unwrap_err();
                assert!(error.contains(cause), "{error}");
            }
        }
    }

    #[test]
    fn a_stored_revision_loads_with_a_block_that_is_skipped() {
        let [one, two] = two_authorities();
        let pem = one.replace("CERTIFICATE", "TRUSTED CERTIFICATE") + &two;
        TrustRoots::none().with_ca_pem(Path::new("ca.pem"), pem.as_bytes()).unwrap();
    }
}
