//! The egress proxy, through which a node opens connections for `https` URLs (`CONNECT`, RFC 9110
//! section 9.3.6). TLS ends at the server, so the proxy learns only its host and port.

use std::{path::Path, sync::Arc};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use exequatur_platform::private_file::{self, PrivateFileError};
use exequatur_policy::config::ProxySettings;
use http::{HeaderValue, Uri};
use hyper_util::client::proxy::matcher::Matcher;
use zeroize::Zeroizing;

/// The maximum size of a file with a user's name and password.
const CREDENTIALS_BYTES_MAX: usize = 4_096;

/// An HTTP proxy, and the hosts that are reached without it.
#[derive(Clone, Debug)]
pub struct Proxy {
    /// The scheme, host and port.
    address: Uri,
    authorization: Option<HeaderValue>,
    matcher: Arc<Matcher>,
}

/// The reason why a proxy cannot be used. No message contains the URL, which may have a password.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum ProxyError {
    #[error("`{0}` is not the URL of an HTTP proxy: write it as `http://HOST:PORT`")]
    Address(&'static str),
    #[error("cannot read `proxy.credentials_file`")]
    Credentials(#[from] PrivateFileError),
    #[error("`proxy.credentials_file` does not contain one line of the form `USER:PASSWORD`")]
    NoCredentials,
}

impl Proxy {
    /// Returns the proxy of the settings, whose paths are relative to `directory`. Without settings,
    /// returns that of `HTTPS_PROXY` and `NO_PROXY`, in upper or lower case.
    ///
    /// # Errors
    /// The URL or the credentials are invalid. Connections are then not made directly either.
    pub fn select(
        settings: Option<&ProxySettings>,
        directory: &Path,
    ) -> Result<Option<Self>, ProxyError> {
        let Some(ProxySettings { url, no_proxy, credentials_file }) = settings else {
            let variable = |name: &str| Some(std::env::var_os(name)?.to_string_lossy().into());
            return Self::from_variables(variable);
        };
        let credentials = credentials_file.as_ref().map(|file| credentials(&directory.join(file)));
        let authorization = credentials.transpose()?;
        let proxy = Self::new("proxy.url", url, &no_proxy.join(","))?;
        Ok(proxy.map(|proxy| Self { authorization, ..proxy }))
    }

    fn from_variables(read: impl Fn(&str) -> Option<String>) -> Result<Option<Self>, ProxyError> {
        let first = |names: [&'static str; 2]| {
            let values = names.into_iter().filter_map(|name| Some((name, read(name)?)));
            values.into_iter().find(|(_, value)| !value.trim().is_empty())
        };
        let Some((name, url)) = first(["HTTPS_PROXY", "https_proxy"]) else { return Ok(None) };
        let (_, no_proxy) = first(["NO_PROXY", "no_proxy"]).unwrap_or_default();
        Self::new(name, url.trim(), &no_proxy)
    }

    /// Returns `None` if `no_proxy` excepts every host. `origin` names the source of the URL.
    pub(super) fn new(
        origin: &'static str,
        url: &str,
        no_proxy: &str,
    ) -> Result<Option<Self>, ProxyError> {
        // The library applies `*` to names, but not to addresses.
        if no_proxy.split(',').any(|entry| entry.trim() == "*") {
            return Ok(None);
        }
        // The library ignores a URL that it cannot parse, and would then connect directly. So a
        // test URL shows whether it has understood this one.
        let all = Matcher::builder().https(url).build();
        let found = all.intercept(&Uri::from_static("https://example.com/"));
        let found =
            found.filter(|found| is_http(found.uri())).ok_or(ProxyError::Address(origin))?;
        Ok(Some(Self {
            address: found.uri().clone(),
            authorization: found.basic_auth().cloned(),
            matcher: Arc::new(Matcher::builder().https(url).no(no_proxy).build()),
        }))
    }

    /// Returns whether connections for this URL go through the proxy.
    pub(super) fn carries(&self, url: &Uri) -> bool {
        self.matcher.intercept(url).is_some()
    }

    /// Returns the host and the port of the proxy.
    pub(super) fn authority(&self) -> &str {
        self.address.authority().map_or("", |authority| authority.as_str())
    }

    /// Returns the proxy in the form of the HTTP client.
    pub(super) fn to_client_proxy(&self) -> reqwest::Proxy {
        let this = self.clone();
        let proxy = reqwest::Proxy::custom(move |url| {
            let is_carried = url.as_str().parse().is_ok_and(|url| this.carries(&url));
            is_carried.then(|| this.address.to_string())
        });
        self.authorization.iter().cloned().fold(proxy, reqwest::Proxy::custom_http_auth)
    }
}

/// Returns whether the HTTP client can connect to a proxy at this address. An `@` is the rest of a
/// password that was not percent-encoded.
fn is_http(address: &Uri) -> bool {
    let text = address.to_string();
    matches!(address.scheme_str(), Some("http" | "https"))
        && !text.contains('@')
        && reqwest::Url::parse(&text).is_ok()
}

/// Reads `USER:PASSWORD`, and returns the value of `Proxy-Authorization` (RFC 7617 section 2).
fn credentials(file: &Path) -> Result<HeaderValue, ProxyError> {
    let bytes = private_file::read(file, 0, CREDENTIALS_BYTES_MAX)?;
    let line = bytes.trim_ascii_end();
    if !line.contains(&b':') || line.iter().any(u8::is_ascii_control) {
        return Err(ProxyError::NoCredentials);
    }
    let text = Zeroizing::new(format!("Basic {}", STANDARD.encode(line)));
    let mut value = HeaderValue::from_str(&text).map_err(|_| ProxyError::NoCredentials)?;
    value.set_sensitive(true);
    Ok(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(variables: &[(&str, &str)]) -> Result<Option<Proxy>, ProxyError> {
        Proxy::from_variables(|name| {
            variables.iter().find(|(known, _)| *known == name).map(|(_, value)| (*value).to_owned())
        })
    }

    #[test]
    fn https_goes_through_the_proxy_except_for_listed_hosts() {
        let variables =
            [("https_proxy", "proxy:3128"), ("NO_PROXY", ".svc, 10.0.0.0/8,id.example")];
        let proxy = of(&variables).unwrap().unwrap();
        assert_eq!(proxy.authority(), "proxy:3128");
        for (url, is_carried) in [
            ("https://login.example/keys", true),
            ("https://127.0.0.1:8443/", true),
            ("https://notid.example/", true),
            ("https://id.example/", false),
            ("https://kubernetes.default.svc/", false),
            ("https://10.1.2.3:6443/", false),
            ("http://127.0.0.1:9000/", false),
        ] {
            assert_eq!(proxy.carries(&url.parse().unwrap()), is_carried, "{url}");
        }
    }

    #[test]
    fn empty_variables_and_a_star_mean_no_proxy() {
        assert!(of(&[("HTTPS_PROXY", ""), ("HTTP_PROXY", "http://proxy")]).unwrap().is_none());
        assert!(of(&[("HTTPS_PROXY", "http://proxy"), ("no_proxy", "a, *")]).unwrap().is_none());
        assert!(of(&[("HTTPS_PROXY", ""), ("https_proxy", "http://proxy")]).unwrap().is_some());
    }

    #[test]
    fn an_unreadable_url_is_an_error_without_its_password() {
        for url in [
            "socks5://ada:hunter2@proxy:1080",
            "htp://ada:hunter2@proxy",
            "http://ada:hunter2 @proxy",
            "http://ada:x@hunter2@proxy",
            "http://ada:hunter2/x@proxy",
            "http://proxy:hunter2",
        ] {
            let text = of(&[("HTTPS_PROXY", url)]).unwrap_err().to_string();
            assert!(text.contains("`HTTPS_PROXY`") && !text.contains("hunter2"), "{text}");
        }
        let proxy = of(&[("HTTPS_PROXY", "http://ada:hunter2@proxy")]).unwrap().unwrap();
        assert!(!format!("{proxy:?}").contains("hunter2") && proxy.authorization.is_some());
    }
}
