//! Prints an error and its causes in one line, for logs and terminals.

use std::{error::Error, io, iter::successors};

use exequatur_core::time::UnixTime;
use rustls::CertificateError;

use crate::clock::rfc3339;

/// Returns the error and its causes, outermost first. Unlike [`Error::source`], this includes the error
/// that an [`io::Error`] wraps, so that callers can look for its type.
pub fn causes<'e>(
    error: &'e (dyn Error + 'static),
) -> impl Iterator<Item = &'e (dyn Error + 'static)> {
    successors(Some(error), |&error| {
        match error.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
            Some(wrapped) => Some(wrapped),
            None => error.source(),
        }
    })
}

/// Returns the texts of the error and its causes, outermost first, without repetitions.
pub fn with_causes(error: &(dyn Error + 'static)) -> String {
    let refusal = causes(error).find_map(reword_refused_certificate);
    let mut texts = vec![error.to_string()];
    let mut cause = error.source();
    while let Some(error) = cause {
        texts.push(error.to_string());
        cause = error.source();
    }
    // An `io::Error` shows the text of the error that it wraps, and also returns it as its source.
    texts.dedup();
    let text = texts.join(": ");
    match refusal {
        Some((debug, readable)) => text.replace(&debug, &readable),
        None => text,
    }
}

/// Returns the text of rustls for a refused certificate, and a readable one. rustls prints times as seconds
/// since 1970, and a verifier's own error with `Debug`.
fn reword_refused_certificate(error: &(dyn Error + 'static)) -> Option<(String, String)> {
    let boxed = error.downcast_ref::<Box<rustls::Error>>().map(Box::as_ref);
    let tls = error.downcast_ref::<rustls::Error>().or(boxed)?;
    let rustls::Error::InvalidCertificate(fault) = tls else { return None };
    let date = |time: &rustls_pki_types::UnixTime| rfc3339(UnixTime::from_seconds(time.as_secs()));
    let reason = if let CertificateError::Other(reason) = fault {
        reason.to_string()
    } else if let CertificateError::ExpiredContext { time, not_after } = fault {
        format!(
            "certificate expired: it is valid until {}, but it is {}",
            date(not_after),
            date(time)
        )
    } else if let CertificateError::NotValidYetContext { time, not_before } = fault {
        format!(
            "certificate not valid yet: it is valid from {}, but it is {}",
            date(not_before),
            date(time)
        )
    } else {
        return None;
    };
    Some((tls.to_string(), format!("invalid peer certificate: {reason}")))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use rustls::OtherError;

    use super::*;

    #[derive(Debug, thiserror::Error)]
    enum Failure {
        #[error("it names another node")]
        OtherNode,
        #[error("cannot connect")]
        Connect(#[source] io::Error),
        #[error("cannot start")]
        Start(#[source] Box<rustls::Error>),
    }

    #[test]
    fn a_verifiers_own_error_is_printed_in_its_words() {
        let reason = OtherError(Arc::new(Failure::OtherNode));
        let tls = rustls::Error::InvalidCertificate(CertificateError::Other(reason));
        assert_eq!(
            with_causes(&Failure::Connect(io::Error::other(tls.clone()))),
            "cannot connect: invalid peer certificate: it names another node"
        );
        assert_eq!(
            with_causes(&Failure::Start(Box::new(tls))),
            "cannot start: invalid peer certificate: it names another node"
        );
    }

    #[test]
    fn a_peers_certificate_is_refused_with_dates() {
        let at = |seconds| {
            rustls_pki_types::UnixTime::since_unix_epoch(std::time::Duration::from_secs(seconds))
        };
        let time = at(1_800_000_000);
        for fault in [
            CertificateError::ExpiredContext { time, not_after: at(946_684_800) },
            CertificateError::NotValidYetContext { time, not_before: at(946_684_800) },
        ] {
            let tls = rustls::Error::InvalidCertificate(fault);
            let said = with_causes(&Failure::Connect(io::Error::other(tls)));
            assert!(
                said.contains("2000-01-01T00:00:00Z, but it is 2027-01-15T08:00:00Z"),
                "{said}"
            );
        }
    }
}
