//! The egress proxy, through which a node opens connections for `https` URLs (`CONNECT`, RFC 9110
//! section 9.3.6). TLS ends at the server, so the proxy learns only its host and port.

use std::{path::Path, sync::Arc};

use exequatur_core::user_text;
use exequatur_platform::{
    private_file::{self, PrivateFileError},
    renewed_file::RenewedFile,
};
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
    /// The credentials in the URL of an environment variable.
    authorization: Option<HeaderValue>,
    /// The credentials of the file, in the form that they have before the host in a URL.
    userinfo: Option<Arc<RenewedFile<Zeroizing<String>>>>,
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
        let open = |file| RenewedFile::open(&directory.join(file), read_userinfo).map(Arc::new);
        let userinfo = credentials_file.as_ref().map(open).transpose()?;
        let proxy = Self::new("proxy.url", url, &no_proxy.join(","))?;
        Ok(proxy.map(|proxy| Self { authorization: None, userinfo, ..proxy }))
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
        if no_proxy.split(',').any(|entry| entry.trim() == "*") {
            return Ok(None);
        }
        let matcher = |exceptions: &str| {
            let builder = Matcher::builder().https(url).no(exceptions);
            builder.build_strict().map_err(|_| ProxyError::Address(origin))
        };
        // The library names the proxy's address and credentials only for a URL that it intercepts.
        let found = matcher("")?.intercept(&Uri::from_static("https://example.com/"));
        let found =
            found.filter(|found| is_http(found.uri())).ok_or(ProxyError::Address(origin))?;
        Ok(Some(Self {
            address: found.uri().clone(),
            authorization: found.basic_auth().cloned(),
            userinfo: None,
            matcher: Arc::new(matcher(no_proxy)?),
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
            is_carried.then(|| this.url())
        });
        self.authorization.iter().cloned().fold(proxy, reqwest::Proxy::custom_http_auth)
    }

    /// Returns the URL for the next connection. The HTTP client fixes a header when it is built, so
    /// credentials that change reach it only in the URL.
    fn url(&self) -> String {
        let url = self.address.to_string();
        let Some(file) = &self.userinfo else { return url };
        url.replacen("://", &format!("://{}@", file.current().as_str()), 1)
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

/// Reads `USER:PASSWORD`, and returns it percent-encoded (RFC 3986 section 3.2.1).
fn read_userinfo(file: &Path) -> Result<Zeroizing<String>, ProxyError> {
    let bytes = private_file::read(file, 0, CREDENTIALS_BYTES_MAX)?;
    // A password need not be text.
    let text = user_text::value(&bytes);
    let line = text.as_ref().map_or_else(|_| bytes.trim_ascii_end(), |text| text.as_bytes());
    if !line.contains(&b':') || line.iter().any(u8::is_ascii_control) {
        return Err(ProxyError::NoCredentials);
    }
    // A form writes a space as `+`, which a URL would keep. It encodes a real `+`.
    let encode =
        |part| form_urlencoded::byte_serialize(part).collect::<String>().replace('+', "%20");
    let parts =
        Zeroizing::new(line.splitn(2, |byte| *byte == b':').map(encode).collect::<Vec<_>>());
    Ok(Zeroizing::new(parts.join(":")))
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

    #[tokio::test]
    async fn each_connection_has_the_credentials_that_the_file_has_then() {
        use base64::{Engine as _, engine::general_purpose::STANDARD};
        use tokio::io::{AsyncBufReadExt as _, BufReader};

        use crate::{FetchLimits, HttpFetcher, RemoteUrl, TrustRoots};

        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        // Only its owner can read a temporary file.
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "ada:first").unwrap();
        let settings = ProxySettings {
            url: format!("http://{}", listener.local_addr().unwrap()),
            no_proxy: Vec::new(),
            credentials_file: file.path().file_name().map(|name| name.display().to_string()),
        };
        let proxy = Proxy::select(Some(&settings), file.path().parent().unwrap()).unwrap();
        let limits =
            FetchLimits { deadline: std::time::Duration::from_secs(60), ..FetchLimits::STANDARD };
        let fetcher = HttpFetcher::new(&TrustRoots::none(), proxy, limits).unwrap();
        let url = RemoteUrl::configured("https://login.example/keys").unwrap();
        for credentials in ["ada:first", "CORP\\ada:p@ss: w+rd%41/ü#"] {
            std::fs::write(file.path(), format!("{credentials}\n")).unwrap();
            let authorization = async {
                let mut lines = BufReader::new(listener.accept().await.unwrap().0).lines();
                loop {
                    let line = lines.next_line().await.unwrap().unwrap();
                    if let Some((_, encoded)) = line.split_once("uthorization: Basic ") {
                        break STANDARD.decode(encoded).unwrap();
                    }
                }
            };
            let (sent, fetched) = tokio::join!(authorization, fetcher.get_status(&url, None));
            assert_eq!(sent, credentials.as_bytes());
            assert!(!format!("{} {fetcher:?}", fetched.unwrap_err()).contains("first"));
        }
    }

    #[test]
    fn credentials_from_windows_are_read() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("secret");
        private_file::write_new(&path, "\u{feff}user:secret\r\n".as_bytes()).unwrap();
        assert_eq!(read_userinfo(&path).unwrap().as_str(), "user:secret");
    }
}
