//! Verifies the access tokens of a region in a service (in OAuth: a resource server), without a
//! question to the region for each request.
//!
//! A [`Verifier`] fetches the region's keys and status lists, follows its feed of revocations, and
//! checks proofs of possession. [`Verifier::require`] is a layer for services built on `tower`,
//! such as `axum`. Nothing of a token is sent anywhere.
//!
//! ```
//! # use axum::{Extension, Router, routing::get};
//! use exequatur_sdk::{Access, Config, Verifier};
//!
//! async fn orders(Extension(caller): Extension<Access>) -> String {
//!     format!("orders of {}", caller.subject())
//! }
//!
//! let config = Config::new("https://eu.id.example", "https://api.eu.example/orders");
//! let reads = Verifier::new(&config)?.require(&["orders:read"]);
//! let app: Router = Router::new().route("/orders", get(orders)).layer(reads);
//! # Ok::<(), exequatur_sdk::ConfigError>(())
//! ```
//!
//! Both arguments are in the region's file: `issuer`, and `id` of the service's `[[resource]]`.
//! [`testing`] has a region for the tests of a service.
//!
//! The packages for Python, TypeScript, Java and Go in `node/sdk` decide in the same way. All pass
//! the cases of `node/sdk/vectors/verify.json`.

mod access;
mod fetch;
mod issuer;
mod layer;
mod refusal;
mod service;
#[doc(hidden)]
pub mod simulation;
pub mod testing;
mod used_proofs;
#[cfg(test)]
mod vectors_test;
mod verifier;

use std::{num::NonZeroUsize, time::Duration};

use http::Uri;

pub use access::Access;
pub use issuer::Status;
pub use layer::{ClientCertificate, RequireLayer, RequireService};
pub use refusal::{Reason, Refusal};
pub use verifier::{Request, Verifier};

/// The number of tokens that are not verified again, by default.
const TOKENS_KEPT: NonZeroUsize = NonZeroUsize::new(4_096).unwrap();

/// What a service accepts.
#[derive(Clone, Debug)]
pub struct Config {
    /// The region, exactly as in the claim `iss`.
    pub issuer: String,
    /// The `id` of the service's `[[resource]]`.
    pub audience: String,
    /// Accepts only the keys of the region itself, and so no token of a stand-in. The service is
    /// then unavailable in a failover.
    pub home_keys_only: bool,
    /// A client that `introspect_as` of the resource names. With it, the service learns of a
    /// revocation within milliseconds.
    pub feed: Option<Credentials>,
    /// The `typ` of tokens: `JWT` if the `[[resource]]` says so.
    pub typ: String,
    /// The address of the service's `/`, as clients use it. Proofs (DPoP) name it. By default, it
    /// is the host of the audience.
    pub base_url: Option<String>,
    /// The time for which revocations may be unknown. By default, twice the `ttl` of the region's
    /// status lists and 30 s. A stand-in's token is in no list, and is accepted for this time from
    /// its `iat`: by default for 150 s.
    pub max_staleness: Option<Duration>,
    /// Accepts tokens also after that time. [`Access::since`] then returns since when.
    pub accept_unknown: bool,
    /// The number of tokens that are remembered, so that they are not verified again.
    pub tokens_kept: NonZeroUsize,
}

/// The credentials of a client, for HTTP Basic.
#[derive(Clone)]
pub struct Credentials {
    /// The client's id.
    pub client: String,
    /// The client's secret.
    pub secret: String,
}

/// The reason why a configuration is not acceptable.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// An issuer is neither an HTTPS URL nor on loopback.
    #[error(
        "the issuer `{issuer}` is not an HTTPS URL: only a region on this machine may use `http://`"
    )]
    Insecure {
        /// The issuer.
        issuer: String,
    },
    /// An issuer has a spelling that no region uses, so it would match no token.
    #[error("the issuer `{issuer}` ends with a slash, a query or a fragment: write `{plain}`")]
    Spelling {
        /// The issuer.
        issuer: String,
        /// The issuer without that end.
        plain: String,
    },
    /// The TLS library rejects its default settings.
    #[error("cannot set up TLS: {0}")]
    Tls(String),
}

impl Config {
    /// Creates a configuration with the default settings.
    #[must_use]
    pub fn new(issuer: &str, audience: &str) -> Self {
        Self {
            issuer: issuer.to_owned(),
            audience: audience.to_owned(),
            home_keys_only: false,
            feed: None,
            typ: "at+jwt".to_owned(),
            base_url: None,
            max_staleness: None,
            accept_unknown: false,
            tokens_kept: TOKENS_KEPT,
        }
    }

    fn check(&self) -> Result<(), ConfigError> {
        check_issuer(&self.issuer)
    }
}

fn check_issuer(issuer: &str) -> Result<(), ConfigError> {
    if !is_secure(issuer) {
        return Err(ConfigError::Insecure { issuer: issuer.to_owned() });
    }
    let plain = issuer.split(['?', '#']).next().unwrap_or_default().trim_end_matches('/');
    if plain != issuer {
        return Err(ConfigError::Spelling { issuer: issuer.to_owned(), plain: plain.to_owned() });
    }
    Ok(())
}

fn is_secure(issuer: &str) -> bool {
    let Ok(uri) = issuer.parse::<Uri>() else { return false };
    match uri.scheme_str() {
        Some("https") => true,
        Some("http") => {
            matches!(uri.host(), Some("localhost" | "127.0.0.1" | "[::1]"))
        }
        _ => false,
    }
}

impl std::fmt::Debug for Credentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Credentials").field("client", &self.client).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_issuer_without_tls_is_refused_except_on_loopback() {
        for issuer in ["http://eu.id.example", "eu.id.example", "ftp://eu.id.example", ""] {
            let refused = Config::new(issuer, "https://api.eu.example").check();
            assert_eq!(refused, Err(ConfigError::Insecure { issuer: issuer.to_owned() }));
        }
        for issuer in ["https://eu.id.example", "http://127.0.0.1:8443", "http://[::1]:8443"] {
            assert_eq!(Config::new(issuer, "https://api.eu.example").check(), Ok(()), "{issuer}");
        }
    }

    #[test]
    fn an_issuer_that_no_token_can_name_is_refused() {
        let plain = "https://eu.id.example";
        for end in ["/", "/?a=1", "#a"] {
            let issuer = format!("{plain}{end}");
            let refused = Config::new(&issuer, "https://api.eu.example").check();
            assert_eq!(refused, Err(ConfigError::Spelling { issuer, plain: plain.to_owned() }));
        }
    }
}
