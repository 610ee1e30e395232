//! Loads the keys of one issuer: finds the address, fetches the set, and validates it. It does not
//! schedule fetches.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use exequatur_core::user_text;
use exequatur_policy::config::KeyLocation;
use exequatur_verify::jose::{JwkSet, JwkSetError, sha256};
use futures_util::future::BoxFuture;

use super::{
    DiscoveryError, DocumentFetcher, FetchError, FetchLimits, FetchRequest, RemoteUrl, UrlError,
    discover, egress::read_file,
};

/// An issuer and the way to fetch its keys.
#[derive(Clone)]
pub struct IssuerSource {
    issuer: String,
    location: Location,
    fetch: Arc<dyn DocumentFetcher>,
    recorder: Option<Arc<dyn KeyFileRecorder>>,
    saved: Option<Arc<dyn SavedKeys>>,
}

/// The last key set that was fetched from one source, in a place that outlasts a restart.
pub trait SavedKeys: Send + Sync {
    /// Replaces the saved set with a document that was fetched just now.
    fn save<'a>(&'a self, document: &'a [u8]) -> BoxFuture<'a, ()>;

    /// Returns the saved document and the time since its fetch.
    fn find(&self) -> Option<(Vec<u8>, Duration)>;
}

/// Keeps a trace of the keys that a node takes from files.
pub trait KeyFileRecorder: Send + Sync {
    /// Is called after each reading of a valid file, with the SHA-256 of its content.
    ///
    /// # Errors
    /// The content is new and cannot be recorded. Its keys are then not used.
    fn record_keys<'a>(
        &'a self,
        path: &'a Path,
        digest: [u8; 32],
        keys: &'a JwkSet,
    ) -> BoxFuture<'a, Result<(), FetchError>>;
}

/// A [`KeyLocation`] with its URL parsed and its path resolved.
#[derive(Clone)]
enum Location {
    Discovery(RemoteUrl),
    File(PathBuf),
    Url(RemoteUrl),
}

impl IssuerSource {
    /// Creates the source of the keys for tokens with this `iss`. A path is relative to `directory`.
    ///
    /// # Errors
    /// The URL is not acceptable.
    pub fn new(
        issuer: &str,
        keys: &KeyLocation,
        directory: &Path,
        fetch: Arc<dyn DocumentFetcher>,
    ) -> Result<Self, UrlError> {
        let location = match keys {
            KeyLocation::Discovery(issuer) => Location::Discovery(RemoteUrl::issuer(issuer)?),
            KeyLocation::File(path) => Location::File(directory.join(path)),
            KeyLocation::Url(url) => Location::Url(RemoteUrl::configured(url)?),
        };
        Ok(Self { issuer: issuer.to_owned(), location, fetch, recorder: None, saved: None })
    }

    /// Lets the keys of a file be used only after `recorder` has recorded them.
    #[must_use]
    pub fn with_recorder(self, recorder: Arc<dyn KeyFileRecorder>) -> Self {
        Self { recorder: Some(recorder), ..self }
    }

    /// Saves each key set that is fetched from a server, for a time when that server does not answer. The
    /// keys of a file are not saved, because removing the file withdraws them.
    #[must_use]
    pub fn with_saved_keys(self, saved: Arc<dyn SavedKeys>) -> Self {
        Self { saved: (!matches!(self.location, Location::File(_))).then_some(saved), ..self }
    }

    /// Returns the saved keys with their age.
    pub(super) fn saved_keys(&self) -> Option<(FetchedKeys, Duration)> {
        let (document, age) = self.saved.as_ref()?.find()?;
        Some((parse(&document, String::new()).ok()?, age))
    }

    /// Returns the exact issuer.
    #[must_use]
    pub fn issuer(&self) -> &str {
        &self.issuer
    }

    /// Fetches the keys once, as a node does.
    ///
    /// # Errors
    /// The keys were not found, not fetched, or are not usable.
    pub async fn fetch_keys(&self) -> Result<JwkSet, RefreshError> {
        Ok(self.load(None).await?.set)
    }

    /// Fetches the keys. `known` is the URL that an earlier discovery has found.
    pub(super) async fn load(&self, known: Option<RemoteUrl>) -> Result<FetchedKeys, RefreshError> {
        let (url, discovered) = match (&self.location, known) {
            (Location::File(path), _) => {
                let keys = load_file(path).await?;
                // A party that can write the file can add a key. So no key is used before the audit
                // log has it.
                if let Some(recorder) = &self.recorder {
                    recorder
                        .record_keys(path, keys.digest, &keys.set)
                        .await
                        .map_err(RefreshError::File)?;
                }
                return Ok(keys);
            }
            (Location::Url(url), _) => (url.clone(), false),
            (Location::Discovery(_), Some(url)) => (url, false),
            (Location::Discovery(issuer), None) => {
                (discover(&*self.fetch, issuer).await?.jwks_uri, true)
            }
        };
        let body = self.fetch.fetch(&url, FetchRequest::Get).await;
        // The error is logged, and the query may contain a secret.
        let body = body.map_err(|cause| RefreshError::Keys { url: url.without_query(), cause })?;
        let keys = parse(&body, url.without_query())?;
        // The set is saved before its first use, so that a crash brings back no key that it withdraws.
        if let Some(saved) = &self.saved {
            saved.save(&body).await;
        }
        Ok(FetchedKeys { discovered: discovered.then_some(url), ..keys })
    }
}

/// Reads a file with a JWK set, as a node does.
///
/// # Errors
/// The file cannot be read, or has no usable key.
pub async fn read_key_file(path: &Path) -> Result<JwkSet, RefreshError> {
    Ok(load_file(path).await?.set)
}

async fn load_file(path: &Path) -> Result<FetchedKeys, RefreshError> {
    let body = read_file(path, FetchLimits::STANDARD.body_bytes_max).await;
    let body = body.map_err(RefreshError::File)?;
    let text = user_text::decode(&body).map_err(|error| {
        RefreshError::File(FetchError::File { path: path.to_owned(), reason: error.to_string() })
    })?;
    // An auditor compares the recorded digest with that of the file.
    Ok(FetchedKeys { digest: sha256(&body), ..parse(text.as_bytes(), path.display().to_string())? })
}

fn parse(body: &[u8], url: String) -> Result<FetchedKeys, RefreshError> {
    let set = JwkSet::parse(body).map_err(|cause| RefreshError::Set { url, cause })?;
    Ok(FetchedKeys { set, digest: sha256(body), discovered: None })
}

/// The reason why the keys of an issuer were not loaded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum RefreshError {
    #[error(transparent)]
    Discovery(#[from] DiscoveryError),
    #[error(transparent)]
    File(FetchError),
    #[error("`{url}`: {cause}{}", super::discovery::token_advice(cause))]
    Keys { url: String, cause: FetchError },
    /// The key of the token may be newer than the last fetch.
    #[error("the keys were fetched recently and cannot be fetched again yet")]
    Paused,
    #[error("no fetch has completed yet")]
    Pending,
    /// The key set is malformed or contains no usable key. An issuer that withdraws all keys at
    /// once has more likely made a mistake.
    #[error("rejected the key set of `{url}`: {cause}")]
    Set { url: String, cause: JwkSetError },
}

/// The result of one fetch.
pub(super) struct FetchedKeys {
    pub(super) set: JwkSet,
    /// SHA-256 of the document.
    pub(super) digest: [u8; 32],
    /// The URL of the keys, if this fetch discovered it.
    pub(super) discovered: Option<RemoteUrl>,
}
