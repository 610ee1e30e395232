//! The certificate that the node presents to the collector. Its files are read before each export, so
//! that they may be issued after the start, and renewed without a restart.

use std::{
    fmt,
    sync::{Arc, Mutex},
};

use exequatur_platform::{
    clock::Clock,
    net::certificate::{PairError, PairFiles, pair::PairContents},
    sync::lock,
};
use rustls::{SignatureScheme, client::ResolvesClientCert, sign::CertifiedKey};

pub(crate) struct ClientCertificate {
    files: PairFiles,
    clock: Arc<dyn Clock>,
    loaded: Mutex<Option<LoadedPair>>,
}

struct LoadedPair {
    /// The digest of both files. Checking an RSA key costs more than an export.
    digest: Vec<u8>,
    key: Arc<CertifiedKey>,
}

impl ClientCertificate {
    pub(crate) fn new(files: PairFiles, clock: Arc<dyn Clock>) -> Self {
        Self { files, clock, loaded: Mutex::default() }
    }

    /// Reads the files. After an error, the earlier certificate stays in use.
    pub(crate) async fn reload(&self) -> Result<(), PairError> {
        let contents = PairContents::read(&self.files).await?;
        let digest = contents.digest().as_ref().to_vec();
        let mut loaded = lock(&self.loaded);
        if loaded.as_ref().is_none_or(|pair| pair.digest != digest) {
            let key = Arc::new(contents.pair(&self.files, self.clock.now())?.key);
            *loaded = Some(LoadedPair { digest, key });
        }
        Ok(())
    }
}

impl ResolvesClientCert for ClientCertificate {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        lock(&self.loaded).as_ref().map(|pair| Arc::clone(&pair.key))
    }

    fn has_certs(&self) -> bool {
        lock(&self.loaded).is_some()
    }
}

impl fmt::Debug for ClientCertificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientCertificate").field("files", &self.files).finish_non_exhaustive()
    }
}
