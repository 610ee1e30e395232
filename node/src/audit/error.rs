//! Converts between the errors of commands and those of [`exequatur_evidence`], and keeps the exit code.

use exequatur_evidence::auditing::{AuditError, Failure};

use crate::{CliError, Exit};

impl CliError {
    pub(super) fn from_audit(error: AuditError) -> Self {
        let exit = match error.kind {
            Failure::Local => Exit::Local,
            Failure::Remote => Exit::Remote,
            Failure::Refused => Exit::Refused,
            Failure::Degraded => Exit::Degraded,
        };
        Self::new(exit, error)
    }
}

impl From<CliError> for AuditError {
    fn from(error: CliError) -> Self {
        let kind = match error.exit {
            Exit::Local | Exit::Unread => Failure::Local,
            Exit::Remote => Failure::Remote,
            Exit::Refused => Failure::Refused,
            Exit::Degraded => Failure::Degraded,
        };
        Self::new(kind, error)
    }
}
