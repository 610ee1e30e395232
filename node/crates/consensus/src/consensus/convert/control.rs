//! Converts the request to transfer leadership, and its response.

use exequatur_ledger::membership::NodeId;

use super::{
    WireError,
    proto::{self, control_response::Result as Reply},
    wire::required,
};
use crate::consensus::control::ControlError;

/// Encodes the voter that is to lead. Without one, the leader chooses.
pub(crate) fn wire_successor(to: Option<NodeId>) -> proto::ControlRequest {
    proto::ControlRequest { to: to.map(NodeId::bits) }
}

/// Decodes the voter that is to lead.
///
/// # Errors
/// The message contains an invalid node id.
pub(crate) fn read_successor(message: proto::ControlRequest) -> Result<Option<NodeId>, WireError> {
    let invalid = WireError::Field { what: "the next leader" };
    message.to.map(|bits| NodeId::new(bits).ok_or(invalid)).transpose()
}

/// Encodes the result of an action.
pub(crate) fn wire_done(done: &Result<(), ControlError>) -> proto::ControlResponse {
    let reply = match done {
        Ok(()) => Reply::Done(proto::Empty {}),
        Err(ControlError::NotLeader { leader }) => {
            Reply::NotLeader(proto::NotLeader { leader: leader.map(NodeId::bits) })
        }
        Err(ControlError::NoQuorum) => Reply::NoQuorum(proto::Empty {}),
        Err(ControlError::InProgress) => Reply::InProgress(proto::Empty {}),
        Err(ControlError::VoterRules(rule)) => Reply::VoterRules(rule.clone()),
        Err(ControlError::Unknown(node)) => Reply::Unknown(node.bits()),
        Err(
            error @ (ControlError::Refused(_)
            | ControlError::UnknownRegion(_)
            | ControlError::NoStandIn { .. }
            | ControlError::InDrill(_)
            | ControlError::Pending
            | ControlError::Overloaded
            | ControlError::NoEntry(_)
            | ControlError::NoLoss(_)
            | ControlError::NotHalted
            | ControlError::NotNextLevel { .. }
            | ControlError::LevelUnsupported { .. }
            | ControlError::Obstacle(_)
            | ControlError::DrillInProgress
            | ControlError::NoDrill
            | ControlError::Configuration(_)
            | ControlError::Local(_)),
        ) => Reply::Failed(error.to_string()),
    };
    proto::ControlResponse { result: Some(reply) }
}

/// Decodes the result of an action. The outer error means that the message contains no valid
/// result.
///
/// # Errors
/// The message is invalid.
pub(crate) fn read_done(
    message: proto::ControlResponse,
) -> Result<Result<(), ControlError>, WireError> {
    let error = match required("the result of an action", message.result)? {
        Reply::Done(_) => return Ok(Ok(())),
        Reply::NotLeader(proto::NotLeader { leader }) => {
            ControlError::NotLeader { leader: leader.and_then(NodeId::new) }
        }
        Reply::NoQuorum(_) => ControlError::NoQuorum,
        Reply::InProgress(_) => ControlError::InProgress,
        Reply::VoterRules(rule) => ControlError::VoterRules(rule),
        Reply::Unknown(bits) => {
            ControlError::Unknown(required("an unknown node", NodeId::new(bits))?)
        }
        Reply::Failed(text) => ControlError::Local(text),
    };
    Ok(Err(error))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(bits: u64) -> NodeId {
        NodeId::new(bits).unwrap()
    }

    #[test]
    fn requests_and_answers_round_trip() {
        for to in [None, Some(node(9))] {
            assert_eq!(read_successor(wire_successor(to)), Ok(to));
        }
        for done in [
            Ok(()),
            Err(ControlError::NotLeader { leader: Some(node(1)) }),
            Err(ControlError::NoQuorum),
            Err(ControlError::InProgress),
            Err(ControlError::VoterRules("a rule".to_owned())),
            Err(ControlError::Unknown(node(4))),
            Err(ControlError::Local("a cause".to_owned())),
        ] {
            assert_eq!(read_done(wire_done(&done)), Ok(done));
        }
    }

    #[test]
    fn node_zero_and_an_empty_answer_are_refused() {
        assert!(read_successor(proto::ControlRequest { to: Some(0) }).is_err());
        assert!(read_done(proto::ControlResponse { result: None }).is_err());
    }
}
