//! Fetches the signing keys of global issuers: finds their URL (OpenID Connect Discovery 1.0, RFC
//! 8414), and fetches the keys (RFC 7517) over HTTPS, with a cache and limits.
//!
//! A fetch is a GET request with one deadline: no redirect to another server, no compression, and
//! plain HTTP only to loopback. If an issuer is down, slow or wrong, requests are not affected
//! while its last valid keys are fresh enough. After that, the result is "unavailable", never
//! "invalid". Other modules decide what a key may verify.

mod border;
mod credentials;
mod discovery;
mod egress;
mod endpoint_state;
mod fetch;
mod introspection;
mod issuer;
mod keys;
mod proxy;
mod questions;
mod report;
mod schedule;
mod server_reason;
mod source;
mod user_api;

pub use exequatur_policy::url::{RemoteUrl, UrlError};

pub use border::{BorderClient, Redemption, RedemptionError};
pub use discovery::{DiscoveryError, IssuerMetadata, discover, fetch_metadata};
pub use egress::{Egress, EgressError, read_bearer_token};
pub use exequatur_platform::net::roots::{RootsError, TrustRoots};
pub use fetch::{DocumentFetcher, FetchError, FetchLimits, FetchRequest, HttpFetcher, PostForm};
pub use introspection::{IntrospectionError, Introspector, IntrospectorError};
pub use issuer::KeyAges;
pub use keys::{DuplicateIssuer, IssuerStatus, KeyRequest, KeySets, KeysError, Sender};
pub use proxy::{Proxy, ProxyError};
pub use report::{ProviderClients, ProviderReport};
pub use server_reason::ServerReason;
pub use source::{IssuerSource, KeyFileRecorder, RefreshError, SavedKeys, read_key_file};
pub use user_api::UserApiClient;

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
