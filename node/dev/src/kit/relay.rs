//! Passes a request on to another server, for the balancer and the gateway.

use bytes::Bytes;
use exequatur_platform::error_chain::with_causes;
use http::{HeaderMap, StatusCode, request::Parts, uri::PathAndQuery};
use reqwest::Client;

/// The headers of one connection (RFC 9110 section 7.6.1). Without `Host`, the HTTP client names the
/// server that it connects to, which is the name in that server's certificate.
const OF_ONE_CONNECTION: [&str; 7] =
    ["connection", "host", "keep-alive", "proxy-connection", "te", "transfer-encoding", "upgrade"];

/// A complete response of another server.
pub(super) type Answer = (StatusCode, HeaderMap, Bytes);

/// Sends a request to `url` once. The error says why there is no complete response.
pub(super) async fn relay(
    client: &Client,
    url: &str,
    request: Parts,
    body: Bytes,
) -> Result<Answer, String> {
    // The URL can have a token in its query.
    let silent = |error: reqwest::Error| with_causes(&error.without_url());
    let Parts { method, mut headers, .. } = request;
    remove(&mut headers, &OF_ONE_CONNECTION);
    // A server may believe this header of a proxy, and take the client for a gateway.
    headers.remove("x-forwarded-client-cert");
    let request = client.request(method, url).headers(headers).body(body);
    let response = request.send().await.map_err(silent)?;
    let (status, mut headers) = (response.status(), response.headers().clone());
    remove(&mut headers, &OF_ONE_CONNECTION);
    Ok((status, headers, response.bytes().await.map_err(silent)?))
}

/// Returns the path of a request, with its query.
pub(super) fn target(request: &Parts) -> &str {
    // Anything else, such as `*`, would become a part of the server's name.
    let target = request.uri.path_and_query().map(PathAndQuery::as_str);
    target.filter(|target| target.starts_with('/')).unwrap_or("/")
}

pub(super) fn remove(headers: &mut HeaderMap, names: &[&str]) {
    for name in names {
        headers.remove(*name);
    }
}
