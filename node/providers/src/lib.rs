//! Fetches the signing keys of global issuers: finds their URL (OpenID Connect Discovery 1.0, RFC
//! 8414), and fetches the keys (RFC 7517) over HTTPS, with a cache and limits.
//!
//! A fetch is one GET request on one connection with one deadline: no redirect, no compression, and
//! plain HTTP only to loopback. If an issuer is down, slow or wrong, requests are not affected
//! while its last valid keys are fresh enough. After that, the result is "unavailable", never
//! "invalid". Other modules decide what a key may verify.

mod discovery;
mod endpoint_state;
mod fetch;
mod introspection;
mod issuer;
mod keys;
mod questions;
mod roots;
mod schedule;
mod source;

pub use exequatur_policy::url::{RemoteUrl, UrlError};

pub use discovery::{DiscoveryError, IssuerMetadata, discover};
pub use fetch::{DocumentFetcher, FetchError, FetchLimits, HttpFetcher, PostForm};
pub use introspection::{IntrospectionError, Introspector, IntrospectorError};
pub use issuer::KeyAges;
pub use keys::{DuplicateIssuer, IssuerStatus, KeyRequest, KeySets, KeysError, Sender};
pub use roots::{RootsError, TrustRoots};
pub use source::{IssuerSource, RefreshError, SourceError};

#[cfg(test)]
mod discovery_test;
#[cfg(test)]
mod fetch_test;
#[cfg(test)]
mod introspection_test;
#[cfg(test)]
mod keys_test;
#[cfg(test)]
mod testing;
