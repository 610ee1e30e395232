//! The CA certificates for operators: a PEM file that is reloaded while the node runs. A changed
//! file applies from the next handshake and the next request. An invalid file is reported, and the
//! previous one stays in use. The file decides who is an operator, so a new content is used only after
//! the audit log has its digest.

use std::{
    fmt, io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use arc_swap::ArcSwap;
use exequatur_audit::Event;
use exequatur_core::time::UnixTime;
use exequatur_platform::{
    net::{certificate::pem, tls::provider},
    telemetry::metrics::Metrics,
    user_file,
};
use exequatur_verify::jose::sha256;
use rustls::{
    DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme,
    client::danger::HandshakeSignatureValid,
    server::{
        WebPkiClientVerifier,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
};
use rustls_pki_types::{CertificateDer, UnixTime as TlsTime};
use zeroize::Zeroizing;

use super::AdminService;

/// The verifier for the next handshake.
pub(super) struct CurrentClients(ArcSwap<Arc<dyn ClientCertVerifier>>);

/// Checks the file for changes and replaces the current verifier.
pub(super) struct ClientsWatch {
    path: PathBuf,
    metrics: Arc<Metrics>,
    current: Arc<CurrentClients>,
    seen: [u8; 32],
}

/// An error while loading the CA certificates for operators.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum ClientsError {
    #[error("`{}` (`admin.client_ca`) cannot be read", path.display())]
    Read { path: PathBuf, source: io::Error },
    #[error("`{}` (`admin.client_ca`) is not a PEM file", path.display())]
    Pem { path: PathBuf, source: io::Error },
    #[error("`{}` (`admin.client_ca`) contains no usable CA certificate: {reason}", path.display())]
    Unusable { path: PathBuf, reason: String },
    #[error("the audit log cannot record the new content of `{}` (`admin.client_ca`): {reason}", path.display())]
    Unrecorded { path: PathBuf, reason: String },
}

impl ClientsWatch {
    /// Reads the file for the first time.
    pub(super) async fn open(path: PathBuf, metrics: Arc<Metrics>) -> Result<Self, ClientsError> {
        let bytes = read(&path).await?;
        let current = Arc::new(CurrentClients(ArcSwap::from_pointee(verifier(&path, &bytes)?)));
        Ok(Self { path, metrics, current, seen: sha256(&bytes) })
    }

    /// Returns the event about the content that was read last.
    pub(super) fn event(&self) -> Event {
        Event::file_loaded("client_ca", &self.path.display().to_string(), self.seen, &[])
    }

    /// Returns the verifier for handshakes. It changes with later reloads.
    pub(super) fn current(&self) -> Arc<CurrentClients> {
        Arc::clone(&self.current)
    }

    /// Reads the file, and uses its content if it is new and valid, and `record` has saved the event
    /// about it. Returns whether it did. The error for the same invalid content is reported only once.
    pub(super) async fn reload_if_changed<F: Future<Output = Result<(), String>>>(
        &mut self,
        record: impl FnOnce(Event) -> F,
    ) -> Result<bool, ClientsError> {
        let bytes = read(&self.path).await?;
        let before = std::mem::replace(&mut self.seen, sha256(&bytes));
        if before == self.seen {
            return Ok(false);
        }
        let verifier = verifier(&self.path, &bytes)?;
        if let Err(reason) = record(self.event()).await {
            // The next round tries again.
            self.seen = before;
            return Err(ClientsError::Unrecorded { path: self.path.clone(), reason });
        }
        self.current.0.store(Arc::new(verifier));
        Ok(true)
    }

    /// Reloads the file every `interval`. This method never returns.
    pub(super) async fn watch(mut self, interval: Duration, service: AdminService) {
        loop {
            tokio::time::sleep(interval).await;
            match self.reload_if_changed(|event| service.record(event)).await {
                Ok(false) => {}
                Ok(true) => tracing::info!("reloaded the CA certificates for operators"),
                Err(error) => {
                    self.metrics.certificate_reload_failures.inc();
                    let error = exequatur_platform::error_chain::with_causes(&error);
                    tracing::error!(%error,
                        "cannot reload the CA certificates for operators: the previous ones stay \
                         in use");
                }
            }
        }
    }
}

impl CurrentClients {
    /// Returns true if a handshake at `now` would accept this chain, leaf first.
    pub(super) fn accept(&self, chain: &[CertificateDer<'_>], now: UnixTime) -> bool {
        let now = TlsTime::since_unix_epoch(Duration::from_secs(now.seconds()));
        let Some((leaf, intermediates)) = chain.split_first() else { return false };
        self.verify_client_cert(leaf, intermediates, now).is_ok()
    }
}

async fn read(path: &Path) -> Result<Zeroizing<Vec<u8>>, ClientsError> {
    let read = user_file::read_regular_async(path, pem::AUTHORITIES_BYTES_MAX).await;
    read.map_err(|source| ClientsError::Read { path: path.to_owned(), source })
}

fn verifier(path: &Path, bytes: &[u8]) -> Result<Arc<dyn ClientCertVerifier>, ClientsError> {
    let unusable = |reason: String| ClientsError::Unusable { path: path.to_owned(), reason };
    let mut roots = RootCertStore::empty();
    let listed = pem::certificates(bytes);
    for certificate in
        listed.map_err(|source| ClientsError::Pem { path: path.to_owned(), source })?
    {
        roots.add(certificate).map_err(|error| unusable(error.to_string()))?;
    }
    let built = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider()).build();
    built.map_err(|error| unusable(error.to_string()))
}

impl ClientCertVerifier for CurrentClients {
    /// Sends no hints. They would reveal the operators' CA to unauthenticated clients, and the
    /// command line has only one certificate.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: TlsTime,
    ) -> Result<ClientCertVerified, Error> {
        self.0.load().verify_client_cert(leaf, intermediates, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.load().verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.load().verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.load().supported_verify_schemes()
    }
}

impl fmt::Debug for CurrentClients {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("CurrentClients").finish_non_exhaustive()
    }
}
