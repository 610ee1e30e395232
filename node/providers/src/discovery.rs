//! Finds the URL of an issuer's keys with OpenID Connect Discovery 1.0 (section 4), then with RFC
//! 8414 (section 3). The metadata must name exactly the requested issuer (section 4.3; RFC 8414
//! section 3.3), or one issuer could impersonate another. Unknown members are ignored.

use exequatur_policy::url::sanitise;
use exequatur_verify::jose::{JsonError, parse_object};
use serde_json::{Map, Value};

use super::{DocumentFetcher, FetchError, RemoteUrl, UrlError};

/// The maximum number of entries that are kept of a list. The longest list, `claims_supported`, has
/// a few dozen.
const LIST_ENTRIES_MAX: usize = 200;
/// The maximum length of a list entry that is kept, in bytes.
const LIST_ENTRY_BYTES_MAX: usize = 200;

/// The relevant part of an issuer's metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IssuerMetadata {
    /// The issuer, equal to the requested one.
    pub issuer: RemoteUrl,
    /// The URL of the issuer's keys.
    pub jwks_uri: RemoteUrl,
    /// The token endpoint, or `None` if the metadata names no acceptable one.
    pub token_endpoint: Option<RemoteUrl>,
    /// The signing algorithms of the issuer's ID tokens, as the metadata spells them.
    pub id_token_signing_alg_values_supported: Vec<String>,
    /// The claims that the issuer may send.
    pub claims_supported: Vec<String>,
}

/// The reason why an issuer's metadata is not available.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum DiscoveryError {
    #[error("`{url}`: {cause}")]
    Fetch { url: String, cause: Box<FetchError> },
    #[error("cannot derive the metadata address from the issuer: {0}")]
    Issuer(UrlError),
    #[error(
        "`{url}` names the issuer `{got}` where `{expected}` is configured: they must be equal byte for byte"
    )]
    IssuerMismatch { url: String, expected: String, got: String },
    #[error("`{url}` has no acceptable `jwks_uri`: {cause}")]
    JwksUri { url: String, cause: UrlError },
    #[error("`{url}`: {cause}")]
    Malformed { url: String, cause: JsonError },
    #[error(
        "no metadata at `{openid_url}` ({openid}) or `{oauth_url}` ({oauth}): set `jwks_uri` if \
         the issuer publishes none"
    )]
    NotPublished {
        openid_url: String,
        openid: Box<FetchError>,
        /// The RFC 8414 URL.
        oauth_url: String,
        oauth: Box<FetchError>,
    },
}

/// Fetches the metadata of `issuer`.
pub async fn discover(
    fetch: &dyn DocumentFetcher,
    issuer: &RemoteUrl,
) -> Result<IssuerMetadata, DiscoveryError> {
    let openid_url = openid_address(issuer)?;
    let openid = match fetch.fetch(&openid_url, None).await {
        Ok(body) => return read(&body, &openid_url, issuer),
        Err(cause) if is_not_found(&cause) => Box::new(cause),
        Err(cause) => {
            return Err(DiscoveryError::Fetch {
                url: openid_url.to_string(),
                cause: Box::new(cause),
            });
        }
    };
    let oauth_url = oauth_address(issuer)?;
    match fetch.fetch(&oauth_url, None).await {
        Ok(body) => read(&body, &oauth_url, issuer),
        Err(oauth) => Err(DiscoveryError::NotPublished {
            openid_url: openid_url.to_string(),
            openid,
            oauth_url: oauth_url.to_string(),
            oauth: Box::new(oauth),
        }),
    }
}

/// Returns true if another URL is worth trying after this error. An unreachable or failing host
/// would fail for the other URL too. Some sites return an HTML page instead of status 404.
const fn is_not_found(cause: &FetchError) -> bool {
    matches!(cause, FetchError::Status { status: 400..=499 } | FetchError::NotJson { .. })
}

fn openid_address(issuer: &RemoteUrl) -> Result<RemoteUrl, DiscoveryError> {
    let base = issuer.as_str().strip_suffix('/').unwrap_or(issuer.as_str());
    address(issuer, &format!("{base}/.well-known/openid-configuration"))
}

/// Returns the RFC 8414 metadata URL, in which the well-known part stands between host and path
/// (section 3.1).
fn oauth_address(issuer: &RemoteUrl) -> Result<RemoteUrl, DiscoveryError> {
    let path = issuer.uri().path();
    let path = path.strip_suffix('/').unwrap_or(path);
    let scheme = issuer.uri().scheme_str().unwrap_or("https");
    let authority = issuer.authority();
    let text = format!("{scheme}://{authority}/.well-known/oauth-authorization-server{path}");
    address(issuer, &text)
}

fn address(issuer: &RemoteUrl, text: &str) -> Result<RemoteUrl, DiscoveryError> {
    RemoteUrl::named_by(issuer, text).map_err(DiscoveryError::Issuer)
}

fn read(
    body: &[u8],
    url: &RemoteUrl,
    issuer: &RemoteUrl,
) -> Result<IssuerMetadata, DiscoveryError> {
    let document = parse_object(body)
        .map_err(|cause| DiscoveryError::Malformed { url: url.to_string(), cause })?;
    let text = |name| document.get(name).and_then(Value::as_str);
    let got = text("issuer").unwrap_or_default();
    if got != issuer.as_str() {
        return Err(DiscoveryError::IssuerMismatch {
            url: url.to_string(),
            expected: issuer.to_string(),
            got: sanitise(got),
        });
    }
    let jwks_uri = RemoteUrl::named_by(url, text("jwks_uri").unwrap_or_default())
        .map_err(|cause| DiscoveryError::JwksUri { url: url.to_string(), cause })?;
    let token_endpoint = text("token_endpoint").and_then(|t| RemoteUrl::named_by(url, t).ok());
    Ok(IssuerMetadata {
        issuer: issuer.clone(),
        jwks_uri,
        token_endpoint,
        id_token_signing_alg_values_supported: list(
            &document,
            "id_token_signing_alg_values_supported",
        ),
        claims_supported: list(&document, "claims_supported"),
    })
}

/// Returns the strings of a list, without those that are too long. They are only shown to
/// operators, so an unusual entry is ignored and is not an error.
fn list(document: &Map<String, Value>, name: &str) -> Vec<String> {
    let entries = document.get(name).and_then(Value::as_array).map_or(&[][..], Vec::as_slice);
    let texts = entries.iter().filter_map(Value::as_str);
    let ordinary = texts.filter(|t| t.len() <= LIST_ENTRY_BYTES_MAX);
    ordinary.take(LIST_ENTRIES_MAX).map(str::to_owned).collect()
}
