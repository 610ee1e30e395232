//! Finds the URL of an issuer's keys with OpenID Connect Discovery 1.0 (section 4), then with RFC
//! 8414 (section 3). The metadata must name exactly the requested issuer (section 4.3; RFC 8414
//! section 3.3), or one issuer could impersonate another. Unknown members are ignored.

use exequatur_core::remote_text::sanitise;
use exequatur_verify::jose::{JsonError, parse_object};
use serde_json::{Map, Value};

use super::{DocumentFetcher, FetchError, FetchRequest, RemoteUrl, UrlError};

/// The maximum number of entries that are kept of a list. The longest list, `claims_supported`, has
/// a few dozen.
const LIST_ENTRIES_MAX: usize = 200;
/// The maximum length of a list entry that is kept, in bytes.
const LIST_ENTRY_BYTES_MAX: usize = 200;

/// The relevant part of an issuer's metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IssuerMetadata {
    /// The issuer that the metadata names.
    pub issuer: String,
    /// The `iss` of access tokens, if it differs. AD FS publishes it.
    pub access_token_issuer: Option<String>,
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
    #[error("`{url}`: {cause}{}", token_advice(cause))]
    Fetch { url: String, cause: Box<FetchError> },
    #[error("cannot derive the metadata address from the issuer: {0}")]
    Issuer(UrlError),
    #[error(
        "the metadata of `{expected}` names the issuer `{got}`: {}",
        mismatch_advice(got, jwks_uri)
    )]
    IssuerMismatch { expected: String, got: String, jwks_uri: String },
    #[error("`{url}` has no acceptable `jwks_uri`: {cause}")]
    JwksUri { url: String, cause: UrlError },
    #[error("`{url}`: {cause}")]
    Malformed { url: String, cause: JsonError },
    #[error(
        "no metadata at `{openid_url}` ({openid}) or `{oauth_url}` ({oauth}): set `jwks_uri` \
         (--jwks-uri of `exequatur config new`) if the issuer publishes none{}",
        token_advice(openid)
    )]
    NotPublished {
        openid_url: String,
        openid: Box<FetchError>,
        /// The RFC 8414 URL.
        oauth_url: String,
        oauth: Box<FetchError>,
    },
}

/// Returns the next step if a server asks for credentials, and otherwise nothing.
pub(super) const fn token_advice(cause: &FetchError) -> &'static str {
    if matches!(cause, FetchError::Status { status: 401 | 403, .. }) {
        ". If the server needs a token, as Kubernetes does, set `bearer_token_file` of the \
         `[[provider]]` (--bearer-token-file of `exequatur config new`)"
    } else {
        ""
    }
}

fn mismatch_advice(got: &str, jwks_uri: &str) -> String {
    let mut parts = got.split(['{', '}']);
    match (parts.next(), parts.next(), parts.next()) {
        (Some(before), Some(_), Some(after)) => format!(
            "it is for several tenants. Name the issuer of one, such as `{before}TENANT{after}`. \
             For several, write `issuer = \"{before}{{tenant}}{after}\"` and list them in `tenants`"
        ),
        _ => format!(
            "if that is `iss` of the provider's tokens, write it as `issuer`, and `{jwks_uri}` as \
             `jwks_uri` (--from and --jwks-uri of `exequatur config new`)"
        ),
    }
}

/// Fetches the metadata of `issuer`.
///
/// # Errors
/// There is no valid metadata, or it names another issuer.
pub async fn discover(
    fetch: &dyn DocumentFetcher,
    issuer: &RemoteUrl,
) -> Result<IssuerMetadata, DiscoveryError> {
    let metadata = fetch_metadata(fetch, issuer).await?;
    // The comparison is exact, without any normalisation (OpenID Connect Discovery section 4.3).
    if metadata.issuer == issuer.as_str() {
        return Ok(metadata);
    }
    Err(DiscoveryError::IssuerMismatch {
        expected: issuer.to_string(),
        // The name is text from a remote server, and goes into logs and terminals.
        got: sanitise(&metadata.issuer),
        jwks_uri: metadata.jwks_uri.to_string(),
    })
}

/// Fetches the metadata below a URL. The caller must check the issuer that it names.
///
/// # Errors
/// There is no valid metadata.
pub async fn fetch_metadata(
    fetch: &dyn DocumentFetcher,
    issuer: &RemoteUrl,
) -> Result<IssuerMetadata, DiscoveryError> {
    let openid_url = openid_address(issuer)?;
    let openid = match fetch.fetch(&openid_url, FetchRequest::Get).await {
        Ok(body) => return read(&body, &openid_url),
        Err(cause) if is_not_found(&cause) => Box::new(cause),
        Err(cause) => {
            return Err(DiscoveryError::Fetch {
                url: openid_url.to_string(),
                cause: Box::new(cause),
            });
        }
    };
    let oauth_url = oauth_address(issuer)?;
    match fetch.fetch(&oauth_url, FetchRequest::Get).await {
        Ok(body) => read(&body, &oauth_url),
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
    matches!(cause, FetchError::Status { status: 400..=499, .. } | FetchError::NotJson { .. })
}

fn openid_address(issuer: &RemoteUrl) -> Result<RemoteUrl, DiscoveryError> {
    // A trailing slash is removed first (OpenID Connect Discovery section 4.1).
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

fn read(body: &[u8], url: &RemoteUrl) -> Result<IssuerMetadata, DiscoveryError> {
    let document = parse_object(body)
        .map_err(|cause| DiscoveryError::Malformed { url: url.to_string(), cause })?;
    let text = |name| document.get(name).and_then(Value::as_str);
    // A document that came over HTTPS may not name a plain HTTP address, or a remote server could
    // direct requests to the loopback of this machine.
    let jwks_uri = RemoteUrl::named_by(url, text("jwks_uri").unwrap_or_default())
        .map_err(|cause| DiscoveryError::JwksUri { url: url.to_string(), cause })?;
    // Verifying tokens needs no token endpoint, so an unacceptable one is no error.
    let token_endpoint = text("token_endpoint").and_then(|t| RemoteUrl::named_by(url, t).ok());
    Ok(IssuerMetadata {
        issuer: text("issuer").unwrap_or_default().to_owned(),
        access_token_issuer: text("access_token_issuer").map(str::to_owned),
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
