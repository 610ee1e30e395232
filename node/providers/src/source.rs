//! Loads the keys of one issuer: finds the address, fetches the set, and validates it. It stores
//! nothing and does not schedule fetches.

use std::sync::Arc;

use exequatur_verify::jose::{JwkSet, JwkSetError, sha256};

use super::{DiscoveryError, DocumentFetcher, FetchError, RemoteUrl, UrlError, discover};

/// An issuer and the way to fetch its keys.
#[derive(Clone)]
pub struct IssuerSource {
    issuer: RemoteUrl,
    jwks_uri: Option<RemoteUrl>,
    fetch: Arc<dyn DocumentFetcher>,
}

/// The reason why an issuer's source is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SourceError {
    /// The issuer is not an acceptable URL.
    #[error("issuer: {0}")]
    Issuer(UrlError),
    /// The URL of the keys is not acceptable.
    #[error("jwks_uri: {0}")]
    JwksUri(UrlError),
}

impl IssuerSource {
    /// Creates a source that loads keys from `jwks_uri`, or from the address that discovery finds.
    pub fn new(
        issuer: &str,
        jwks_uri: Option<&str>,
        fetch: Arc<dyn DocumentFetcher>,
    ) -> Result<Self, SourceError> {
        Ok(Self {
            issuer: RemoteUrl::issuer(issuer).map_err(SourceError::Issuer)?,
            jwks_uri: jwks_uri
                .map(RemoteUrl::configured)
                .transpose()
                .map_err(SourceError::JwksUri)?,
            fetch,
        })
    }

    /// Returns the exact issuer.
    #[must_use]
    pub fn issuer(&self) -> &str {
        self.issuer.as_str()
    }

    /// Fetches the keys from `location` or the configured URL, otherwise from the URL that
    /// discovery returns.
    pub(super) async fn load(
        &self,
        location: Option<RemoteUrl>,
    ) -> Result<FetchedKeys, RefreshError> {
        let (url, discovered) = match location.or_else(|| self.jwks_uri.clone()) {
            Some(url) => (url, false),
            None => (discover(&*self.fetch, &self.issuer).await?.jwks_uri, true),
        };
        let body = match self.fetch.fetch(&url, None).await {
            Ok(body) => body,
            Err(cause) => return Err(RefreshError::Keys { url: url.to_string(), cause }),
        };
        match JwkSet::parse(&body) {
            Ok(set) => Ok(FetchedKeys {
                set,
                digest: sha256(&body),
                discovered: discovered.then_some(url),
            }),
            Err(cause) => Err(RefreshError::Set { url: url.to_string(), cause }),
        }
    }
}

/// The reason why the keys of an issuer were not loaded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum RefreshError {
    #[error(transparent)]
    Discovery(#[from] DiscoveryError),
    #[error("`{url}`: {cause}")]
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
