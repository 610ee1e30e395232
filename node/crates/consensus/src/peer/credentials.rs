//! A node's TLS credentials: its own certificate and key, and the CAs of each region. They are
//! replaced together while the node runs, when a file or the regions change, or when the node
//! renews its own certificate. Open connections continue. Invalid files are reported, and the old
//! credentials stay in use.

use std::{collections::BTreeMap, fmt, path::PathBuf, sync::Arc, time::Duration};

use arc_swap::ArcSwap;
use aws_lc_rs::digest::{self, Digest, SHA256};
use exequatur_core::{
    region::{RegionId, RegionNumber},
    time::{Ttl, UnixTime as Time},
};
use exequatur_keystore::{SignError, Signer};
use exequatur_ledger::membership::NodeId;
use exequatur_platform::{
    clock::Clock,
    failpoint,
    net::certificate::{
        PairError, PairFiles, gauge,
        pair::{Pair, PairContents},
    },
    telemetry::metrics::Metrics,
};
use rustls::{RootCertStore, sign::CertifiedKey};
use rustls_pki_types::{CertificateDer, UnixTime, pem::PemObject as _};

use super::{
    directory::{KnownRegion, Regions},
    identity_certificate::{CertifyError, RENEWED_AFTER, certify, trust_anchor},
    name::{PeerName, Usage},
};

/// The time until the next attempt if the region's identity key did not certify the node.
const CERTIFY_AGAIN: Ttl = Ttl::from_seconds(300);

/// The sources of a node's certificate and of the regions' CAs.
#[derive(Clone, Debug)]
pub struct CredentialFiles {
    /// The federation's name.
    pub federation: String,
    /// The name of the node, which its certificate must contain.
    pub own: PeerName,
    /// The source of the node's certificate.
    pub certificate: CertificateSource,
    /// The regions, with the CAs of their nodes.
    pub regions: Regions,
}

/// The source of a node's certificate.
#[derive(Clone)]
pub enum CertificateSource {
    /// The certificate and key that an operator has installed.
    Files(PairFiles),
    /// The identity key of the node's region. The node has the key of its certificate in memory,
    /// and renews both twice a day.
    Identity(Arc<dyn Signer>),
}

/// The credentials for the next handshake.
pub struct PeerCredentials {
    pub(super) own: Arc<CertifiedKey>,
    pub(super) authorities: Arc<Authorities>,
}

/// What verifies the certificates of a federation's nodes.
#[derive(Debug)]
pub(super) struct Authorities {
    pub(super) federation: String,
    pub(super) regions: BTreeMap<RegionId, Authority>,
}

/// The trust anchors of a region's nodes.
#[derive(Debug)]
pub(super) struct Authority {
    pub(super) number: RegionNumber,
    pub(super) roots: Arc<RootCertStore>,
}

/// The credentials for the next handshake. They are updated after each reload.
#[derive(Debug)]
pub struct CurrentCredentials(ArcSwap<PeerCredentials>);

/// Reloads the files, renews the node's own certificate, and updates the current credentials.
pub struct CredentialWatch {
    files: CredentialFiles,
    clock: Arc<dyn Clock>,
    metrics: Arc<Metrics>,
    current: Arc<CurrentCredentials>,
    seen: Digest,
    /// The time at which the region certifies the node again, or `None` for a certificate in files.
    renews_at: Option<Time>,
}

/// Reasons why the files cannot be used.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum CredentialError {
    #[error("the certificate of this node (`cluster.tls` of the region file)")]
    Pair(#[source] Box<PairError>),
    #[error("this node has no certificate for connections with other nodes")]
    NotCertified(#[source] Box<CertifyError>),
    #[error("the identity key of region `{region}`")]
    Identity { region: RegionId, source: Box<CertifyError> },
    #[error(
        "other nodes would refuse the certificate of node {node} in `{}`: it must name \
         `{expected}`, allow server and client authentication, and be signed by a CA in `region.ca`. \
         A new `region.ca` counts once it is applied and `exequatur approve` lists nothing", path.display()
    )]
    Own { node: NodeId, path: PathBuf, expected: String, source: Box<rustls::Error> },
    #[error(
        "other nodes would refuse the certificate that the identity key of `{region}` has signed"
    )]
    OtherIdentity { region: RegionId, source: Box<rustls::Error> },
}

impl CredentialError {
    /// Returns whether the key store is away or slow, so that a later attempt may succeed.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        let (Self::NotCertified(source) | Self::Identity { source, .. }) = self else {
            return false;
        };
        matches!(**source, CertifyError::Sign(SignError::Unavailable(_)))
    }
}

impl CurrentCredentials {
    /// Returns the credentials for the next handshake.
    #[must_use]
    pub fn load(&self) -> Arc<PeerCredentials> {
        self.0.load_full()
    }
}

/// The contents of all files.
struct Files<'a> {
    own: CertificateOrigin<'a>,
    regions: Arc<BTreeMap<RegionId, KnownRegion>>,
}

/// The origin of the node's next certificate.
enum CertificateOrigin<'a> {
    Read(&'a PairFiles, PairContents),
    Identity(&'a dyn Signer),
}

impl<'a> Files<'a> {
    async fn read(files: &'a CredentialFiles) -> Result<Self, CredentialError> {
        let own = match &files.certificate {
            CertificateSource::Files(paths) => {
                CertificateOrigin::Read(paths, PairContents::read(paths).await.map_err(pair_error)?)
            }
            CertificateSource::Identity(signer) => CertificateOrigin::Identity(signer.as_ref()),
        };
        Ok(Self { own, regions: files.regions.load() })
    }

    fn digest(&self) -> Digest {
        let mut context = digest::Context::new(&SHA256);
        if let CertificateOrigin::Read(_, contents) = &self.own {
            context.update(contents.digest().as_ref());
        }
        for (name, KnownRegion { number, identity, ca, .. }) in self.regions.iter() {
            let identity = identity.map(|key| key.to_string()).unwrap_or_default();
            context.update(format!("{name} {number} {identity} {ca:?}\n").as_bytes());
        }
        context.finish()
    }

    /// Returns the credentials, with the end of the node's certificate.
    async fn parse(
        &self,
        files: &CredentialFiles,
        now: Time,
    ) -> Result<(PeerCredentials, Time), CredentialError> {
        let federation = &files.federation;
        let Pair { key, not_after } = match &self.own {
            CertificateOrigin::Read(paths, contents) => {
                contents.pair(paths, now).map_err(pair_error)?
            }
            CertificateOrigin::Identity(signer) => {
                certify(&files.own.uri(federation), *signer, now)
                    .await
                    .map_err(|error| CredentialError::NotCertified(Box::new(error)))?
            }
        };
        let authorities = Authorities::new(federation, &self.regions)?;
        let credentials = PeerCredentials { own: Arc::new(key), authorities };
        credentials.check_own_certificate(files, now)?;
        Ok((credentials, not_after))
    }
}

impl Authorities {
    pub(super) fn new(
        federation: &str,
        known: &BTreeMap<RegionId, KnownRegion>,
    ) -> Result<Arc<Self>, CredentialError> {
        let mut regions = BTreeMap::new();
        for (region, known) in known {
            let roots = Arc::new(trust_roots(region, known)?);
            regions.insert(region.clone(), Authority { number: known.number, roots });
        }
        Ok(Arc::new(Self { federation: federation.to_owned(), regions }))
    }
}

/// Returns the identity key and the CAs of a region. Another region has written them, so one that is no
/// CA is left out, and affects only that region.
fn trust_roots(region: &RegionId, known: &KnownRegion) -> Result<RootCertStore, CredentialError> {
    let fault =
        |source| CredentialError::Identity { region: region.clone(), source: Box::new(source) };
    let identity = known.identity.as_ref().map(trust_anchor).transpose().map_err(fault)?;
    let mut roots = identity.unwrap_or_else(RootCertStore::empty);
    let pem = known.ca.as_deref().unwrap_or_default().as_bytes();
    let is_authority = |der: &CertificateDer<'_>| {
        x509_parser::parse_x509_certificate(der).is_ok_and(|(_, certificate)| certificate.is_ca())
    };
    roots.add_parsable_certificates(
        CertificateDer::pem_slice_iter(pem).flatten().filter(is_authority),
    );
    Ok(roots)
}

fn pair_error(error: PairError) -> CredentialError {
    CredentialError::Pair(Box::new(error))
}

impl PeerCredentials {
    /// Verifies the node's own certificate in the same way as the other nodes.
    fn check_own_certificate(
        &self,
        files: &CredentialFiles,
        now: Time,
    ) -> Result<(), CredentialError> {
        let now = UnixTime::since_unix_epoch(Duration::from_secs(now.seconds()));
        let refused = |source: rustls::Error| match &files.certificate {
            CertificateSource::Files(paths) => CredentialError::Own {
                node: files.own.node,
                path: paths.certificates.clone(),
                expected: files.own.uri(&files.federation),
                source: Box::new(source),
            },
            CertificateSource::Identity(_) => CredentialError::OtherIdentity {
                region: files.own.region.clone(),
                source: Box::new(source),
            },
        };
        let none = || rustls::Error::NoCertificatesPresented;
        let (leaf, intermediates) =
            self.own.cert.split_first().ok_or_else(none).map_err(refused)?;
        // Nodes connect in both directions, so the certificate needs both extended key usages.
        for usage in [Usage::Server, Usage::Client] {
            let (name, _) =
                self.authorities.verify(leaf, intermediates, usage, now).map_err(refused)?;
            if name != files.own {
                let got = name.uri(&files.federation);
                return Err(refused(rustls::Error::General(format!("it names `{got}`"))));
            }
        }
        Ok(())
    }
}

impl CredentialWatch {
    /// Reads the files for the first time, and has the node certified if it needs no files.
    ///
    /// # Errors
    /// The files cannot be used, or the region did not certify the node.
    pub async fn open(
        files: CredentialFiles,
        clock: Arc<dyn Clock>,
        metrics: Arc<Metrics>,
    ) -> Result<Self, CredentialError> {
        let contents = Files::read(&files).await?;
        let now = clock.now();
        let (credentials, not_after) = contents.parse(&files, now).await?;
        let current = Arc::new(CurrentCredentials(ArcSwap::from_pointee(credentials)));
        let seen = contents.digest();
        let mut watch = Self { files, clock, metrics, current, seen, renews_at: None };
        watch.certified(now, not_after);
        Ok(watch)
    }

    /// Returns the credentials for handshakes, which are updated after each reload.
    #[must_use]
    pub fn current(&self) -> Arc<CurrentCredentials> {
        Arc::clone(&self.current)
    }

    #[cfg(test)]
    pub(super) const fn regions(&self) -> &Regions {
        &self.files.regions
    }

    /// Records the node's new certificate.
    fn certified(&mut self, now: Time, not_after: Time) {
        match self.files.certificate {
            CertificateSource::Files(_) => {
                self.metrics.peer_certificate_not_after_seconds.set(gauge(not_after));
            }
            // The node renews it, so its end is no reason for an alert.
            CertificateSource::Identity(_) => self.renews_at = Some(now.plus(RENEWED_AFTER)),
        }
    }

    /// Reads the files, and renews a certificate of the region if it is due. If the result is new
    /// and valid, uses it and returns true.
    ///
    /// # Errors
    /// The new credentials cannot be used, and the old ones stay in use. Each invalid content is
    /// reported once.
    pub async fn reload_if_changed(&mut self) -> Result<bool, CredentialError> {
        let contents = Files::read(&self.files).await?;
        let now = self.clock.now();
        let digest = contents.digest();
        // The clock was ahead, so the certificate may not be valid yet for other nodes.
        let is_early = |at: Time| at > now.plus(RENEWED_AFTER);
        let is_due = self.renews_at.is_some_and(|at| at <= now || is_early(at));
        if digest.as_ref() == self.seen.as_ref() && !is_due {
            return Ok(false);
        }
        let parsed = contents.parse(&self.files, now).await;
        // A certificate that is not valid yet becomes valid later. All other faults remain until
        // the files change.
        let early = matches!(
            &parsed,
            Err(CredentialError::Pair(error)) if matches!(**error, PairError::OutOfDate { .. })
        );
        if !early {
            self.seen = digest;
        }
        if parsed.is_err() && self.renews_at.is_some() {
            self.renews_at = Some(now.plus(CERTIFY_AGAIN));
        }
        let (credentials, not_after) = parsed?;
        failpoint!("certificates-swap");
        self.current.0.store(Arc::new(credentials));
        self.certified(now, not_after);
        Ok(true)
    }

    /// Reloads every `interval` and when the regions change, and never returns. Results go to the log and the metrics.
    pub async fn watch(mut self, interval: Duration) {
        let mut changes = self.files.regions.changes();
        loop {
            let _ = tokio::time::timeout(interval, changes.changed()).await;
            match self.reload_if_changed().await {
                Ok(false) => {}
                Ok(true) => tracing::info!("new certificates between nodes are in use"),
                Err(error) => {
                    self.metrics.certificate_reload_failures.inc();
                    let cause = std::error::Error::source(&error).map(ToString::to_string);
                    tracing::error!(%error, cause, "new certificates between nodes cannot be used");
                }
            }
        }
    }
}

impl fmt::Debug for PeerCredentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials")
            .field("authorities", &self.authorities.regions.keys())
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for CertificateSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Files(paths) => f.debug_tuple("Files").field(paths).finish(),
            Self::Identity(signer) => f.debug_tuple("Identity").field(signer.key_id()).finish(),
        }
    }
}

impl fmt::Debug for CredentialWatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CredentialWatch").field("files", &self.files).finish_non_exhaustive()
    }
}
