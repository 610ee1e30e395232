//! Converts probes and the leader's responses.

use bytes::Bytes;
use exequatur_core::fixed::FixedBytes;
use exequatur_ledger::{DigestVerdict, StateDigest, membership::NodeId};

use super::{
    WireError,
    proto::{self, confirmed::Verdict as WireVerdict, probe_response::Result as Reply},
    wire::required,
};

/// A node's response to a request for the read index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProbeReply {
    /// The node is the leader. A quorum has confirmed this since the request arrived.
    Confirmed(ProbeConfirmation),
    /// The node is not the leader.
    NotLeader {
        /// The leader, if the node knows it.
        leader: Option<NodeId>,
    },
    /// The node may be the leader, but no quorum has confirmed this.
    NoQuorum,
}

/// The leader's confirmation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProbeConfirmation {
    /// The index of the last entry that may have been acknowledged before the request.
    pub read_index: u64,
    /// The comparison with the ledger of the requesting node.
    pub verdict: DigestVerdict,
}

/// Encodes a probe with the state of this node's ledger.
pub(crate) fn wire_probe(state: Option<&StateDigest>) -> proto::ProbeRequest {
    let state = state.map(|state| proto::StateDigest {
        index: state.index,
        digest: Bytes::copy_from_slice(state.digest.bytes()),
    });
    proto::ProbeRequest { state }
}

/// Decodes the state in a probe.
///
/// # Errors
/// The digest is invalid.
pub(crate) fn read_probe(message: &proto::ProbeRequest) -> Result<Option<StateDigest>, WireError> {
    let Some(state) = &message.state else { return Ok(None) };
    let digest = state.digest.as_ref().try_into();
    let digest = digest.map_err(|_| WireError::Field { what: "the digest of a state" })?;
    Ok(Some(StateDigest { index: state.index, digest: FixedBytes(digest) }))
}

/// Encodes the response to a probe.
pub(crate) fn wire_probed(probed: &ProbeReply) -> proto::ProbeResponse {
    let reply = match probed {
        ProbeReply::Confirmed(ProbeConfirmation { read_index, verdict }) => {
            let verdict = match verdict {
                DigestVerdict::Unknown => WireVerdict::Unknown(proto::Empty {}),
                DigestVerdict::Same => WireVerdict::Same(proto::Empty {}),
                DigestVerdict::Differs => WireVerdict::Differs(proto::Empty {}),
                DigestVerdict::Minority { index } => WireVerdict::Minority(*index),
            };
            Reply::Confirmed(proto::Confirmed { read_index: *read_index, verdict: Some(verdict) })
        }
        ProbeReply::NotLeader { leader } => {
            Reply::NotLeader(proto::NotLeader { leader: leader.map(NodeId::bits) })
        }
        ProbeReply::NoQuorum => Reply::NoQuorum(proto::Empty {}),
    };
    proto::ProbeResponse { result: Some(reply) }
}

/// Decodes the response to a probe.
///
/// # Errors
/// The message is invalid.
pub(crate) fn read_probed(message: &proto::ProbeResponse) -> Result<ProbeReply, WireError> {
    Ok(match required("the result of a probe", message.result.as_ref())? {
        Reply::Confirmed(proto::Confirmed { read_index, verdict }) => {
            let verdict = match required("how ledgers compare", verdict.as_ref())? {
                WireVerdict::Unknown(_) => DigestVerdict::Unknown,
                WireVerdict::Same(_) => DigestVerdict::Same,
                WireVerdict::Differs(_) => DigestVerdict::Differs,
                WireVerdict::Minority(index) => DigestVerdict::Minority { index: *index },
            };
            ProbeReply::Confirmed(ProbeConfirmation { read_index: *read_index, verdict })
        }
        Reply::NotLeader(proto::NotLeader { leader }) => {
            ProbeReply::NotLeader { leader: leader.and_then(NodeId::new) }
        }
        Reply::NoQuorum(_) => ProbeReply::NoQuorum,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn probes_and_answers_round_trip() {
        let state = StateDigest { index: u64::MAX, digest: FixedBytes([9; 32]) };
        for state in [None, Some(state)] {
            assert_eq!(read_probe(&wire_probe(state.as_ref())), Ok(state));
        }
        let verdicts = [
            DigestVerdict::Unknown,
            DigestVerdict::Same,
            DigestVerdict::Differs,
            DigestVerdict::Minority { index: u64::MAX },
        ];
        let confirmed = verdicts.map(|verdict| {
            ProbeReply::Confirmed(ProbeConfirmation { read_index: u64::MAX, verdict })
        });
        let others = [
            ProbeReply::NotLeader { leader: None },
            ProbeReply::NotLeader { leader: NodeId::new(7) },
            ProbeReply::NoQuorum,
        ];
        for probed in confirmed.into_iter().chain(others) {
            assert_eq!(read_probed(&wire_probed(&probed)), Ok(probed));
        }
    }

    #[test]
    fn short_digest_and_empty_answer_are_refused() {
        for length in [0, 31, 33] {
            let digest = vec![0; length].into();
            let state = Some(proto::StateDigest { index: 1, digest });
            assert!(read_probe(&proto::ProbeRequest { state }).is_err());
        }
        assert!(read_probed(&proto::ProbeResponse { result: None }).is_err());
        let confirmed = proto::Confirmed { read_index: 1, verdict: None };
        let result = Some(Reply::Confirmed(confirmed));
        assert!(read_probed(&proto::ProbeResponse { result }).is_err());
    }
}
