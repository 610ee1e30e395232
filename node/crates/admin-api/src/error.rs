//! The one error type of the admin API: a stable cause, and a message for the operator.

use std::fmt;

use exequatur_consensus::consensus::control::ControlError;
use http::StatusCode;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Defines [`Cause`] from one table, so that no cause lacks its id or its status.
macro_rules! causes {
    ($($(#[$doc:meta])* $name:ident = $id:literal, $status:ident;)*) => {
        /// The reason why a request was not carried out. The ids are stable: scripts and auditors depend
        /// on them.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
        pub enum Cause {
            $($(#[$doc])* #[serde(rename = $id)] $name,)*
        }

        impl Cause {
            /// All causes.
            pub const ALL: &[Self] = &[$(Self::$name),*];

            /// Returns the id in responses and audit records.
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$name => $id,)*
                }
            }

            /// Returns the status of the response (RFC 9110, section 15).
            #[must_use]
            pub const fn status(self) -> StatusCode {
                match self {
                    $(Self::$name => StatusCode::$status,)*
                }
            }
        }
    };
}

causes! {
    /// The audit log cannot be written, so nothing was done.
    AuditUnavailable = "audit_unavailable", SERVICE_UNAVAILABLE;
    /// The action did not end in time. It may or may not have taken effect.
    Deadline = "deadline", GATEWAY_TIMEOUT;
    /// Another change is in progress: of the members, or a rollback.
    InProgress = "in_progress", CONFLICT;
    /// The node, its database or its key store has failed.
    Local = "local", INTERNAL_SERVER_ERROR;
    /// The request is malformed.
    Malformed = "malformed", BAD_REQUEST;
    /// The caller has no role.
    NoRole = "no_role", FORBIDDEN;
    /// Too few voters can be reached.
    NoQuorum = "no_quorum", SERVICE_UNAVAILABLE;
    /// The node has no request with this method and path.
    NoRoute = "no_route", NOT_FOUND;
    /// The node is not the leader, and only the leader can do this.
    NotLeader = "not_leader", CONFLICT;
    /// The caller's roles do not permit the request.
    NotPermitted = "not_permitted", FORBIDDEN;
    /// The object does not exist, or cannot be revoked in this way.
    NotRevocable = "not_revocable", CONFLICT;
    /// Too many actions are waiting.
    Overloaded = "overloaded", SERVICE_UNAVAILABLE;
    /// The action takes effect once another region requests the same.
    Pending = "pending", CONFLICT;
    /// The operator sends too many requests.
    RateLimited = "rate_limited", TOO_MANY_REQUESTS;
    /// The ledger or the region's rules do not permit the action.
    Refused = "refused", CONFLICT;
    /// The request id was used for another request.
    RequestIdReused = "request_id_reused", UNPROCESSABLE_ENTITY;
    /// The node, region or entry does not exist.
    Unknown = "unknown_node", NOT_FOUND;
    /// The node is the only voter, or cannot lead.
    VoterRules = "voter_rules", CONFLICT;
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
