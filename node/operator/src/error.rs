//! The error format of the operator service: a stable id next to gRPC's status code, and one
//! sentence for the operator.

use std::fmt;

use exequatur_cluster::consensus::control::ControlError;
use tonic::{Code, Status, metadata::MetadataValue};

/// The metadata key for the id of the cause.
const KEY: &str = "exequatur-cause";

/// The reason why an action was not carried out. Ids are stable: scripts and auditors depend on
/// them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    /// The audit log cannot be written, so nothing was done.
    AuditUnavailable,
    /// The action did not end in time. It may or may not have taken effect.
    Deadline,
    /// Another change of the members is in progress.
    InProgress,
    /// An error on this node.
    Local,
    /// The request is malformed.
    Malformed,
    /// The caller has no role.
    NoRole,
    /// Too few voters can be reached.
    NoQuorum,
    /// The node is not the leader, and only the leader can do this.
    NotLeader,
    /// The caller's role does not permit the action.
    NotPermitted,
    /// The object does not exist, or cannot be revoked in this way.
    NotRevocable,
    /// Too many actions are waiting.
    Overloaded,
    /// The action takes effect once another region requests the same.
    Pending,
    /// The operator sends too many requests.
    RateLimited,
    /// The ledger refused the action.
    Refused,
    /// The request id was used for another request.
    RequestIdReused,
    /// The node does not exist.
    Unknown,
    /// The node is the only voter, or cannot lead.
    VoterRules,
}

/// The reason why a request was not carried out: a stable cause for programs, and a message for
/// the operator.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct AdminError {
    /// The kind of the error.
    pub cause: Cause,
    /// What failed, and the next step. It contains neither secrets nor personal data.
    pub message: String,
}

impl Cause {
    /// All causes.
    pub const ALL: [Self; 17] = [
        Self::AuditUnavailable,
        Self::Deadline,
        Self::InProgress,
        Self::Local,
        Self::Malformed,
        Self::NoRole,
        Self::NoQuorum,
        Self::NotLeader,
        Self::NotPermitted,
        Self::NotRevocable,
        Self::Overloaded,
        Self::Pending,
        Self::RateLimited,
        Self::Refused,
        Self::RequestIdReused,
        Self::Unknown,
        Self::VoterRules,
    ];

    /// Returns the stable id.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        self.id_and_code().0
    }

    const fn id_and_code(self) -> (&'static str, Code) {
        match self {
            Self::AuditUnavailable => ("audit_unavailable", Code::Unavailable),
            Self::Deadline => ("deadline", Code::DeadlineExceeded),
            Self::InProgress => ("in_progress", Code::Aborted),
            Self::Local => ("local", Code::Internal),
            Self::Malformed => ("malformed", Code::InvalidArgument),
            Self::NoRole => ("no_role", Code::PermissionDenied),
            Self::NoQuorum => ("no_quorum", Code::Unavailable),
            Self::NotLeader => ("not_leader", Code::FailedPrecondition),
            Self::NotPermitted => ("not_permitted", Code::PermissionDenied),
            Self::NotRevocable => ("not_revocable", Code::FailedPrecondition),
            Self::Overloaded => ("overloaded", Code::ResourceExhausted),
            Self::Pending => ("pending", Code::FailedPrecondition),
            Self::RateLimited => ("rate_limited", Code::ResourceExhausted),
            Self::Refused => ("refused", Code::FailedPrecondition),
            Self::RequestIdReused => ("request_id_reused", Code::InvalidArgument),
            Self::Unknown => ("unknown_node", Code::NotFound),
            Self::VoterRules => ("voter_rules", Code::FailedPrecondition),
        }
    }

    /// Returns the cause in a status, or `None` if this service did not create the status.
    pub(super) fn from_status(status: &Status) -> Option<Self> {
        let id = status.metadata().get(KEY)?.to_str().ok()?;
        Self::ALL.into_iter().find(|cause| cause.as_str() == id)
    }
}

impl AdminError {
    /// Creates an error with any cause.
    pub fn new(cause: Cause, message: impl fmt::Display) -> Self {
        Self { cause, message: message.to_string() }
    }

    /// Creates the error for a request that the rules do not permit. Repeating it does not help.
    pub fn refused(message: impl fmt::Display) -> Self {
        Self::new(Cause::Refused, message)
    }

    /// Creates the error for a request that the node cannot carry out now.
    pub fn local(message: impl fmt::Display) -> Self {
        Self::new(Cause::Local, message)
    }

    /// Creates the error for a request that is invalid whatever the state of the node.
    pub fn malformed(message: impl fmt::Display) -> Self {
        Self::new(Cause::Malformed, message)
    }
}

impl From<ControlError> for AdminError {
    fn from(error: ControlError) -> Self {
        let cause = match &error {
            ControlError::NotLeader { .. } => Cause::NotLeader,
            ControlError::NoQuorum => Cause::NoQuorum,
            ControlError::InProgress => Cause::InProgress,
            ControlError::VoterRules(_) => Cause::VoterRules,
            ControlError::Unknown(_)
            | ControlError::UnknownRegion(_)
            | ControlError::NoEntry(_)
            | ControlError::NoLoss(_) => Cause::Unknown,
            ControlError::Refused(_)
            | ControlError::NoStandIn { .. }
            | ControlError::InDrill(_)
            | ControlError::NotHalted
            | ControlError::NotNextLevel { .. }
            | ControlError::LevelUnsupported { .. }
            | ControlError::Obstacle(_)
            | ControlError::DrillInProgress
            | ControlError::NoDrill
            | ControlError::Configuration(_) => Cause::Refused,
            ControlError::Pending => Cause::Pending,
            ControlError::Overloaded => Cause::Overloaded,
            ControlError::Local(_) => Cause::Local,
        };
        Self::new(cause, error)
    }
}

impl From<AdminError> for Status {
    fn from(AdminError { cause, message }: AdminError) -> Self {
        let (id, code) = cause.id_and_code();
        let mut status = Self::new(code, message);
        status.metadata_mut().insert(KEY, MetadataValue::from_static(id));
        status
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_cause_round_trips_through_grpc_status() {
        for cause in Cause::ALL {
            assert_eq!(Cause::from_status(&AdminError::new(cause, "why").into()), Some(cause));
        }
        let ids: BTreeSet<&str> = Cause::ALL.map(Cause::as_str).into();
        assert_eq!(ids.len(), Cause::ALL.len());
        assert_eq!(Cause::from_status(&Status::unavailable("a proxy says so")), None);
    }
}
