//! Reads the name of an operator from a client certificate.

use rustls_pki_types::CertificateDer;
use x509_parser::{extensions::GeneralName, prelude::X509Certificate};

/// Calls `then` with the SAN URIs of a certificate. A malformed certificate has none.
pub(super) fn with_uris<T>(leaf: &CertificateDer<'_>, then: impl FnOnce(&[&str]) -> T) -> T {
    let Ok((_, leaf)) = x509_parser::parse_x509_certificate(leaf) else { return then(&[]) };
    then(&uris(&leaf))
}

fn uris<'a>(leaf: &'a X509Certificate<'_>) -> Vec<&'a str> {
    let Ok(Some(names)) = leaf.subject_alternative_name() else { return Vec::new() };
    let names = names.value.general_names.iter();
    names
        .filter_map(|name| if let GeneralName::URI(uri) = name { Some(*uri) } else { None })
        .collect()
}
