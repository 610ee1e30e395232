//! The error of an auditor's command, which tells a finding from a failure to look.

use std::{
    error::Error,
    fmt::{self, Display},
    path::Path,
};

use exequatur_platform::error_chain::with_causes;
use exequatur_store::{LogId, VerifyError};

/// The kind of an [`AuditError`]. Each has its own exit code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// An argument or a file on this machine is wrong.
    Local,
    /// A node, a database or a bucket has failed, so something was not checked.
    Remote,
    /// A log was changed, or a bundle or a statement is not genuine.
    Refused,
    /// What was checked is genuine, but records or proofs are missing.
    Degraded,
}

/// The reason why an export or a verification has no good result.
///
/// It does not implement [`Error`], so that no general conversion of errors can drop its kind.
#[derive(Debug)]
pub struct AuditError {
    /// What the error says about the evidence.
    pub kind: Failure,
    message: String,
}

impl AuditError {
    /// Creates an error. The text says what failed, where, and what to do next.
    pub fn new(kind: Failure, message: impl Display) -> Self {
        Self { kind, message: message.to_string() }
    }

    /// Creates the error for a log that was changed. `how` is a clause.
    pub fn tampering(how: impl Display) -> Self {
        let text = format_args!(
            "the audit log was changed: {how}. Keep a copy of the database, and find out who has written \
             to it. A backup may have the true records"
        );
        Self::new(Failure::Refused, text)
    }

    /// Creates the error for a log that does not verify, or cannot be read.
    #[must_use]
    pub fn unverified(error: &VerifyError) -> Self {
        if let VerifyError::Store(error) = error {
            return Self::remote(error);
        }
        if matches!(error, VerifyError::AnchorDeleted { .. }) {
            return Self::new(
                Failure::Remote,
                format_args!("{error}: give a later checkpoint, or verify an archive"),
            );
        }
        Self::tampering(with_causes(error))
    }

    /// Creates the error for a log that a region or a database, named by `place`, does not have.
    #[must_use]
    pub fn unknown_log(place: &str, log: LogId) -> Self {
        let text = format_args!(
            "{place} has no audit log {log}: `exequatur audit show --logs` lists the logs. If `exequatur \
             status` lists this one, it was lost or deleted"
        );
        Self::new(Failure::Local, text)
    }

    pub(crate) fn local(error: &(dyn Error + 'static)) -> Self {
        Self::new(Failure::Local, with_causes(error))
    }

    pub(crate) fn remote(error: &(dyn Error + 'static)) -> Self {
        Self::new(Failure::Remote, with_causes(error))
    }

    pub(crate) fn unread(path: &Path, why: impl Display) -> Self {
        Self::new(Failure::Local, format_args!("`{}` cannot be read: {why}", path.display()))
    }

    pub(crate) fn unwritten(path: &Path, why: &dyn Display) -> Self {
        let text = format_args!("`{}` cannot be written: {why}: name another file", path.display());
        Self::new(Failure::Local, text)
    }
}

impl Display for AuditError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl<E: Error + 'static> From<E> for AuditError {
    /// Creates a local error with its chain of causes.
    fn from(error: E) -> Self {
        Self::local(&error)
    }
}
