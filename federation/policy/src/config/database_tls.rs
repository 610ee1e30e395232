//! Checks how a node verifies its PostgreSQL server: the parameter `sslmode` of the database's URL.
//! Without the parameter, a server on another machine must prove its name.

use super::{diagnostic::Report, table::At};
use crate::url::is_loopback;

/// The modes that do not check which server answers, or whether it is a server of this name.
const WEAKER: [&str; 5] = ["disable", "allow", "prefer", "require", "verify-ca"];

/// Reports an unknown `sslmode`, and one that is too weak for a server on another machine.
pub(super) fn check(url: &At<String>, report: &mut Report<'_>) {
    let text = url.value.split('#').next().unwrap_or_default();
    let (address, query) = text.split_once('?').unwrap_or((text, ""));
    let Some(mode) = parameter(query, ["sslmode", "ssl-mode"]) else { return };
    let mode = mode.to_ascii_lowercase();
    if mode == "verify-full" {
        return;
    }
    if !WEAKER.contains(&mode.as_str()) {
        let hint = format!("write verify-full, or one of {}", WEAKER.join(", "));
        report.error(&url.location, format!("`{mode}` is not an `sslmode`"), Some(hint));
    } else if !is_local(address, query) {
        let message = format!(
            "with `sslmode={mode}` another server could pose as the database and receive its \
             password"
        );
        let hint = "remove `sslmode`, so that the server must prove its name with a certificate; \
                    `sslrootcert=/path/to/ca.pem` names a private CA";
        report.warning(&url.location, message, Some(hint.to_owned()));
    }
}

/// Returns true if connections do not leave the machine.
fn is_local(address: &str, query: &str) -> bool {
    let authority = address.split_once("://").map_or("", |(_, rest)| rest).split('/').next();
    let host = authority.and_then(|text| text.rsplit('@').next()).unwrap_or_default();
    let host = match host.split_once(']') {
        Some((v6, _)) => format!("{v6}]"),
        None => host.split(':').next().unwrap_or_default().to_owned(),
    };
    let host = parameter(query, ["host", "hostaddr"]).map_or(host, str::to_owned);
    let is_socket = host.is_empty() || host.starts_with('/') || host.starts_with("%2F");
    is_socket || is_loopback(&host)
}

/// Returns the last value of a parameter, which is the one that the node uses.
fn parameter<'q>(query: &'q str, names: [&str; 2]) -> Option<&'q str> {
    let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
    let mut values = pairs.filter(|(name, _)| names.contains(name)).map(|(_, value)| value);
    values.next_back()
}
