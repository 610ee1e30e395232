//! The keys of a `[[client]]` that only a gateway has: `origins` and `certificate_forwarded_by`. The
//! module `route` reads its routes.

use std::net::IpAddr;

use super::{
    diagnostic::Report,
    key::{Key, List},
    uri,
};
use crate::client::{CertificateName, ClientAuth, KnownCertificate};

/// Reads `origins`, in the form in which browsers send them (RFC 6454 section 6.2).
pub(super) fn origins(key: &Key<List<String>>, report: &mut Report<'_>) -> Vec<String> {
    refuse_empty(key, report);
    key.items().iter().filter_map(|text| uri::origin(text, report)).collect()
}

/// Reads `certificate_forwarded_by`. `auth` is `None` if it has an error.
pub(super) fn forwarders(
    key: &Key<List<String>>,
    auth: Option<&ClientAuth>,
    report: &mut Report<'_>,
) -> Vec<IpAddr> {
    refuse_empty(key, report);
    if key.is_set && auth.is_some_and(|auth| !matches!(auth, ClientAuth::Certificate(_))) {
        let message = "`certificate_forwarded_by` needs a client with a certificate";
        let hint = "set `certificate` or `certificate_authority` in `auth`, or remove the key";
        report.error(&key.location, message, Some(hint.to_owned()));
    }
    if key.is_set
        && let Some(ClientAuth::Certificate(KnownCertificate::SignedFor { name, .. })) = auth
    {
        check_forwarded_name(key, name, report);
    }
    let mut addresses = Vec::new();
    for text in key.items() {
        match text.value.parse::<IpAddr>().ok().filter(|address| !address.is_unspecified()) {
            Some(address) => addresses.push(address.to_canonical()),
            None => {
                let message = format!("`{}` is not the IP address of one proxy", text.value);
                let hint = "write, for example, 127.0.0.6, from which Istio's sidecar connects";
                report.error(&text.location, message, Some(hint.to_owned()));
            }
        }
    }
    addresses
}

/// Refuses a name that the node never accepts from `X-Forwarded-Client-Cert`.
fn check_forwarded_name(key: &Key<List<String>>, name: &CertificateName, report: &mut Report<'_>) {
    let message = match name {
        CertificateName::Dns(_) => "`certificate_forwarded_by` cannot be used with `dns_name`",
        CertificateName::Uri(uri) if uri.contains([';', ',', '"']) => {
            "`certificate_forwarded_by` needs a `uri_name` without semicolons, commas and quotation marks"
        }
        CertificateName::Uri(_) => return,
    };
    let hint = "only one plain URI is unambiguous in a proxy's header: set such a `uri_name`, or \
                `certificate`, in `auth`. Or remove the key, and let the gateway connect to `listen.mtls`";
    report.error(&key.location, message, Some(hint.to_owned()));
}

/// Refuses an empty array, which would look like a restriction and be none.
pub(super) fn refuse_empty<T>(key: &Key<List<T>>, report: &mut Report<'_>) {
    if key.get().is_some_and(Vec::is_empty) {
        let message = format!("`{}` has no valid element", key.name);
        report.error(&key.location, message, Some("add one, or remove the key".to_owned()));
    }
}
