//! The HTTP client with which commands fetch documents of other services.

use std::path::Path;

use exequatur_providers::{FetchLimits, HttpFetcher, TrustRoots};

use super::CliError;

/// Creates the client. It trusts the authorities of the system, and those in `ca_file`.
pub(super) fn fetcher(ca_file: Option<&Path>) -> Result<HttpFetcher, CliError> {
    let mut roots = TrustRoots::system();
    if let Some(file) = ca_file {
        roots = roots.with_ca_file(file)?;
    }
    Ok(HttpFetcher::new(&roots, FetchLimits::STANDARD)?)
}
