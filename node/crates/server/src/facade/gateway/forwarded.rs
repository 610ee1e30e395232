//! The headers in which a gateway describes the request that it asks about.

use http::HeaderName;

/// The method of the request that the gateway asks about.
pub(super) const FORWARDED_METHOD: HeaderName = HeaderName::from_static("x-forwarded-method");
/// The scheme of its URL.
pub(super) const FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
/// Its host, with the port.
pub(super) const FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
/// Its path and query.
pub(super) const FORWARDED_URI: HeaderName = HeaderName::from_static("x-forwarded-uri");
