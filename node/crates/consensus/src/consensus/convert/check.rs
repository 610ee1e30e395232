//! Converts the leader's check of the members.

use std::collections::{BTreeMap, BTreeSet};

use exequatur_ledger::{NODES_MAX, membership::NodeId};

use super::{WireError, proto, wire::required};

/// The members, as the leader has found them after it was asked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MembersCheck {
    /// All members.
    pub members: BTreeMap<NodeId, MemberCheck>,
    /// True if a change of the voters has begun, and is not committed.
    pub is_changing: bool,
}

/// One member, as the leader has found it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberCheck {
    /// True if the member is a voter.
    pub votes: bool,
    /// True if the member votes when the leader has made the changes that are due.
    pub is_chosen: bool,
    /// True if the member has not responded for seconds.
    pub is_silent: bool,
    /// The reason why the member does not follow, or could not lead.
    pub problem: Option<String>,
}

/// A voter's answer to the leader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VoterAnswer {
    /// The reason why the voter does not follow, or could not lead.
    pub problem: Option<String>,
    /// The members that have just answered the voter, and itself, if the leader has asked for them.
    pub reached: Option<BTreeSet<NodeId>>,
}

/// Encodes a voter's answer.
pub(crate) fn wire_voter_answer(answer: VoterAnswer) -> proto::CheckVoterResponse {
    let reached = answer.reached.into_iter().flatten().map(NodeId::bits).collect();
    proto::CheckVoterResponse { problem: answer.problem, reached }
}

/// Decodes a voter's answer.
pub(crate) fn read_voter_answer(message: proto::CheckVoterResponse) -> VoterAnswer {
    let nodes = message.reached.into_iter().take(NODES_MAX);
    let reached: BTreeSet<NodeId> = nodes.filter_map(NodeId::new).collect();
    VoterAnswer { problem: message.problem, reached: (!reached.is_empty()).then_some(reached) }
}

impl MembersCheck {
    /// Returns the voters.
    pub(crate) fn voters(&self) -> BTreeSet<NodeId> {
        self.nodes(|member| member.votes)
    }

    /// Returns the voters without a problem.
    pub(crate) fn able_voters(&self) -> BTreeSet<NodeId> {
        self.nodes(|member| member.votes && member.problem.is_none())
    }

    /// Returns the members with a property.
    pub(crate) fn nodes(&self, has: impl Fn(&MemberCheck) -> bool) -> BTreeSet<NodeId> {
        self.members.iter().filter(|(_, member)| has(member)).map(|(node, _)| *node).collect()
    }
}

/// Encodes a check, or that the node does not lead.
pub(crate) fn wire_check(check: Option<MembersCheck>) -> proto::CheckMembersResponse {
    let Some(MembersCheck { members, is_changing }) = check else {
        return proto::CheckMembersResponse::default();
    };
    let member = |(node, member): (NodeId, MemberCheck)| {
        let MemberCheck { votes, is_chosen, is_silent, problem } = member;
        proto::MemberCheck { node: node.bits(), votes, is_chosen, is_silent, problem }
    };
    proto::CheckMembersResponse { members: members.into_iter().map(member).collect(), is_changing }
}

/// Decodes a check. It is `None` if the node does not lead.
///
/// # Errors
/// The message contains too many nodes, or an invalid node id.
pub(crate) fn read_check(
    message: proto::CheckMembersResponse,
) -> Result<Option<MembersCheck>, WireError> {
    let proto::CheckMembersResponse { members, is_changing } = message;
    if members.len() > NODES_MAX {
        return Err(WireError::Field { what: "the members of a check" });
    }
    let member = |proto::MemberCheck { node, votes, is_chosen, is_silent, problem }| {
        let node = required("a member of a check", NodeId::new(node))?;
        Ok((node, MemberCheck { votes, is_chosen, is_silent, problem }))
    };
    let members: BTreeMap<_, _> =
        members.into_iter().map(member).collect::<Result<_, WireError>>()?;
    Ok((!members.is_empty()).then_some(MembersCheck { members, is_changing }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn check_round_trips_and_invalid_one_is_refused() {
        let problem = Some("its disk is full".to_owned());
        let member = MemberCheck { votes: true, is_chosen: false, is_silent: true, problem };
        let members = [(NodeId::new(7).unwrap(), member)].into();
        for check in [None, Some(MembersCheck { members, is_changing: true })] {
            assert_eq!(read_check(wire_check(check.clone())), Ok(check));
        }
        for (node, count) in [(0, 1), (1, NODES_MAX + 1)] {
            let members = vec![proto::MemberCheck { node, ..Default::default() }; count];
            assert!(
                read_check(proto::CheckMembersResponse { members, is_changing: false }).is_err()
            );
        }
    }
}
