//! The settings for a node's outgoing requests: the proxy, the CAs that verify the server, and the
//! bearer token that the server may ask for.

use std::path::{Path, PathBuf};

use exequatur_core::user_text;
use exequatur_platform::{error_chain::with_causes, private_file, user_file};
use exequatur_policy::config::{ProviderFetch, ProxySettings};
use http::HeaderValue;
use zeroize::Zeroizing;

use super::{
    FetchError, FetchLimits, HttpFetcher, Proxy, ProxyError, RemoteUrl, RootsError, TrustRoots,
    UrlError,
};

/// The maximum size of a bearer token, like that of a subject token.
pub(super) const TOKEN_BYTES_MAX: usize = 16 * 1024;

/// The settings for requests to one server.
#[derive(Clone, Copy, Debug)]
pub struct Egress<'a> {
    /// The directory that the paths are relative to.
    pub directory: &'a Path,
    /// The proxy of the region's file, or `None` for that of the environment.
    pub proxy: Option<&'a ProxySettings>,
    /// The PEM file of CA certificates that are trusted in addition to the system's.
    pub ca_file: Option<&'a Path>,
    /// The content of that file, or `None` to read it.
    pub ca_pem: Option<&'a str>,
    /// The file with a bearer token, and a URL of the only server that gets it.
    pub bearer_token: Option<(&'a Path, &'a str)>,
}

/// The reason why no request can be sent.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum EgressError {
    #[error(transparent)]
    Proxy(#[from] ProxyError),
    #[error(transparent)]
    Roots(#[from] RootsError),
    #[error(transparent)]
    Url(#[from] UrlError),
}

/// A bearer token in a file (RFC 6750 section 2.1), which its owner may replace at any time.
#[derive(Clone, Debug)]
pub(super) struct BearerToken {
    pub(super) file: PathBuf,
    /// Only this scheme, host and port get the token, whatever a fetched document names.
    pub(super) server: RemoteUrl,
}

impl<'a> Egress<'a> {
    /// Returns these settings with those of a provider.
    #[must_use]
    pub fn for_provider(self, provider: &'a ProviderFetch) -> Self {
        let token = provider.bearer_token_file.as_ref().map(Path::new);
        let ca_file = provider.ca_file.as_ref().map(Path::new);
        Self { ca_file, bearer_token: token.zip(provider.keys.url()), ..self }
    }

    /// Creates the HTTP client. `system` has the CA certificates of the operating system.
    ///
    /// # Errors
    /// The proxy or the file of authorities cannot be used.
    pub fn fetcher(&self, system: &TrustRoots) -> Result<HttpFetcher, EgressError> {
        let fetcher = self.fetcher_within(system, FetchLimits::STANDARD)?;
        let Some((file, server)) = self.bearer_token else { return Ok(fetcher) };
        let file = self.directory.join(file);
        let server = RemoteUrl::configured(server)?;
        Ok(fetcher.with_token(BearerToken { file, server }))
    }

    /// Creates the HTTP client for a library that makes its own requests. It has no bearer token, and
    /// of the limits only the deadline.
    ///
    /// # Errors
    /// As for [`Self::fetcher`].
    pub fn client(
        &self,
        system: &TrustRoots,
        limits: FetchLimits,
    ) -> Result<reqwest::Client, EgressError> {
        Ok(self.fetcher_within(system, limits)?.into_client())
    }

    fn fetcher_within(
        &self,
        system: &TrustRoots,
        limits: FetchLimits,
    ) -> Result<HttpFetcher, EgressError> {
        let own =
            self.ca_file.map(|file| self.directory.join(file)).map(|path| match self.ca_pem {
                Some(pem) => system.with_ca_pem(&path, pem.as_bytes()),
                None => system.with_ca_file(&path),
            });
        let own = own.transpose()?;
        let proxy = Proxy::select(self.proxy, self.directory)?;
        Ok(HttpFetcher::new(own.as_ref().unwrap_or(system), proxy, limits)?)
    }
}

/// Reads a file with a bearer token, and returns the value of `Authorization`.
///
/// # Errors
/// The file cannot be read, or does not contain one token.
pub async fn read_bearer_token(file: &Path) -> Result<HeaderValue, FetchError> {
    let bytes = read_file(file, TOKEN_BYTES_MAX).await?;
    let token = user_text::token(&bytes).map_err(|error| file_error(file, error.to_string()))?;
    let token = token.as_bytes();
    if token.is_empty() {
        return Err(file_error(file, "it is empty, but must contain a bearer token"));
    }
    let text = Zeroizing::new([b"Bearer ", token].concat());
    let value = HeaderValue::from_bytes(&text).ok();
    // A header value may contain spaces, but a file with more than one word is no bearer token, and
    // its content must not be sent.
    let mut value = value.filter(|_| token.iter().all(u8::is_ascii_graphic)).ok_or_else(|| {
        file_error(file, "it must contain one token alone, without spaces or further lines")
    })?;
    value.set_sensitive(true);
    Ok(value)
}

/// Reads a private file with one line of text. The error names the file, and has nothing of its content.
pub(super) async fn read_secret(file: &Path) -> Result<Zeroizing<String>, String> {
    let bytes = read_file(file, TOKEN_BYTES_MAX).await.map_err(|error| error.to_string())?;
    private_file::check(file).map_err(|error| with_causes(&error))?;
    let text = user_text::value(&bytes).ok();
    let text = text.filter(|text| !text.is_empty() && !text.contains('\n'));
    text.ok_or_else(|| format!("`{}` must contain one line of text", file.display()))
}

/// Reads a regular file of at most `limit` bytes, within the time of a fetch.
pub(super) async fn read_file(file: &Path, limit: usize) -> Result<Zeroizing<Vec<u8>>, FetchError> {
    let read = user_file::read_regular_async(file, limit);
    match tokio::time::timeout(FetchLimits::STANDARD.deadline, read).await {
        Ok(Ok(bytes)) => Ok(bytes),
        Ok(Err(error)) => Err(file_error(file, error.to_string())),
        Err(_) => Err(file_error(file, "its file system does not answer")),
    }
}

fn file_error(file: &Path, reason: impl Into<String>) -> FetchError {
    FetchError::File { path: file.to_owned(), reason: reason.into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_secret_and_a_token_from_windows_are_read() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("secret");
        private_file::write_new(&path, "\u{feff}secret\r\n".as_bytes()).unwrap();
        assert_eq!(read_secret(&path).await.unwrap().as_str(), "secret");
        std::fs::write(&path, "\u{feff}\"Bearer a.b.c\"\r\n").unwrap();
        assert_eq!(read_bearer_token(&path).await.unwrap(), "Bearer a.b.c");
    }
}
