//! The server certificate: read from two PEM files, checked, and replaced without a restart.
//!
//! Files are compared by content, because orchestrators swap symbolic links and preserve
//! timestamps. New handshakes use the new certificate, and open connections keep the old one. If
//! the new files are invalid, the error is reported and the old certificate stays in use.

pub mod pair;
pub mod pem;

use std::{fmt, sync::Arc, time::Duration};

use arc_swap::ArcSwap;
use aws_lc_rs::digest::Digest;
use exequatur_core::time::UnixTime;
use prometheus_client::metrics::gauge::Gauge;
use rustls::{
    server::{ClientHello, ResolvesServerCert},
    sign::CertifiedKey,
};

use self::pair::{Pair, PairContents};
use crate::{
    clock::{Clock, rfc3339},
    telemetry::metrics::Metrics,
};

pub use self::pair::{PairError, PairFiles};

/// The interval at which the files are read. Renewal happens days before expiry, and reading costs
/// 0.1 ms.
pub const POLL_INTERVAL: Duration = Duration::from_secs(10);

/// The certificate for the next handshake.
pub struct CurrentCertificate(ArcSwap<CertifiedKey>);

/// Checks the files for changes and replaces the current certificate.
pub struct CertificateWatch {
    files: PairFiles,
    clock: Arc<dyn Clock>,
    metrics: Arc<Metrics>,
    not_after: Gauge,
    current: Arc<CurrentCertificate>,
    seen: Digest,
}

/// The result of a check of the files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reload {
    /// The files have not changed since the last check.
    Unchanged,
    /// A new certificate is in use.
    Replaced {
        /// The earliest expiry time in its chain.
        not_after: UnixTime,
    },
}

impl CertificateWatch {
    /// Reads the files for the first time.
    ///
    /// # Errors
    /// The files do not contain a usable certificate and key.
    pub async fn open(
        files: PairFiles,
        clock: Arc<dyn Clock>,
        metrics: Arc<Metrics>,
    ) -> Result<Self, PairError> {
        let not_after = metrics.certificate_not_after_seconds.clone();
        Self::measured(files, clock, metrics, not_after).await
    }

    /// Reads the files like [`open`](Self::open), for a certificate with its own metric of the
    /// expiry time.
    ///
    /// # Errors
    /// The files do not contain a usable certificate and key.
    pub async fn measured(
        files: PairFiles,
        clock: Arc<dyn Clock>,
        metrics: Arc<Metrics>,
        not_after: Gauge,
    ) -> Result<Self, PairError> {
        let contents = PairContents::read(&files).await?;
        let pair = contents.pair(&files, clock.now())?;
        not_after.set(gauge(pair.not_after));
        let current = Arc::new(CurrentCertificate(ArcSwap::from_pointee(pair.key)));
        Ok(Self { files, clock, metrics, not_after, current, seen: contents.digest() })
    }

    /// Returns the certificate for handshakes. It changes with later reloads.
    #[must_use]
    pub fn current(&self) -> Arc<CurrentCertificate> {
        Arc::clone(&self.current)
    }

    /// Reads the files, and uses the certificate in them if it is new and valid.
    ///
    /// # Errors
    /// The new certificate cannot be used, and the old one stays in use. The same content is
    /// reported only once.
    pub async fn reload_if_changed(&mut self) -> Result<Reload, PairError> {
        let contents = PairContents::read(&self.files).await?;
        let digest = contents.digest();
        if digest.as_ref() == self.seen.as_ref() {
            return Ok(Reload::Unchanged);
        }
        let pair = contents.pair(&self.files, self.clock.now());
        // A certificate that is not valid yet becomes valid later. All other faults remain until
        // the files change.
        if !matches!(pair, Err(PairError::OutOfDate { .. })) {
            self.seen = digest;
        }
        let Pair { key, not_after } = pair?;
        self.current.0.store(Arc::new(key));
        self.not_after.set(gauge(not_after));
        Ok(Reload::Replaced { not_after })
    }

    /// Reloads every `interval` and never returns. Results go to the log and the metrics.
    pub async fn watch(mut self, interval: Duration) {
        loop {
            tokio::time::sleep(interval).await;
            match self.reload_if_changed().await {
                Ok(Reload::Unchanged) => {}
                Ok(Reload::Replaced { not_after }) => {
                    tracing::info!(not_after = rfc3339(not_after), "serving a new certificate");
                }
                Err(error) => {
                    self.metrics.certificate_reload_failures.inc();
                    let cause = std::error::Error::source(&error).map(ToString::to_string);
                    tracing::error!(%error, cause, "new certificate not used, the old one remains");
                }
            }
        }
    }
}

impl ResolvesServerCert for CurrentCertificate {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.0.load_full())
    }
}

impl fmt::Debug for CurrentCertificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("CurrentCertificate").finish_non_exhaustive()
    }
}

impl fmt::Debug for CertificateWatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CertificateWatch").field("files", &self.files).finish_non_exhaustive()
    }
}

/// Returns the seconds since 1970 as the value of a gauge.
pub fn gauge(moment: UnixTime) -> i64 {
    i64::try_from(moment.seconds()).unwrap_or(i64::MAX)
}
