//! Checks the URL of a PostgreSQL database, and how a node verifies its servers. Without the
//! parameter `sslmode`, a server on another machine must prove its name.

use exequatur_core::database_url::{DatabaseHost, DatabaseUrl, DatabaseUrlError, VERIFY_FULL};

use super::{diagnostic::Report, key::At};

/// Reports a URL that a node would refuse, and an `sslmode` that is too weak for a server on
/// another machine. Returns `None` if the URL contains a password.
pub(super) fn check(url: &At<String>, has_user_file: bool, report: &mut Report<'_>) -> Option<()> {
    match DatabaseUrl::parse(&url.value, has_user_file) {
        Err(error @ DatabaseUrlError::Password) => {
            report.cover(url.location.span.clone());
            report.error(&url.location, error.to_string(), Some(error.hint()));
            return None;
        }
        Err(error) => report.error(&url.location, error.to_string(), Some(error.hint())),
        Ok(parsed) => {
            let mode = parsed.parameter("sslmode").unwrap_or(VERIFY_FULL);
            if mode != VERIFY_FULL && !parsed.hosts.iter().all(DatabaseHost::is_local) {
                let message = format!(
                    "with `sslmode={mode}` another server could pose as the database and receive \
                     its password"
                );
                let hint = "remove `sslmode`, so that the server must prove its name with a \
                            certificate; `sslrootcert=/path/to/ca.pem` names a private CA";
                report.warning(&url.location, message, Some(hint.to_owned()));
            }
        }
    }
    Some(())
}
