//! Converts the messages that nodes exchange outside of the ledger.

use std::time::Duration;

use bytes::Bytes;
use exequatur_core::fixed::{Digest, FixedBytes};
use exequatur_ledger::{NODES_MAX, membership::Registration};
use exequatur_platform::telemetry::health::Capability;

use super::{WireError, proto};
use crate::consensus::Election;

/// The capabilities in the order of their numbers on the wire.
const CAPABILITIES: [Capability; 4] =
    [Capability::Nothing, Capability::Documents, Capability::Introspection, Capability::Tokens];

/// What a node says about its own health.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerHealth {
    /// The requests that it can serve.
    pub capability: Capability,
    /// The time for which the leader has confirmed its view of revocations without a long gap.
    pub confirmed_for: Duration,
}

/// A gossip request: the sender's registrations, and its questions to the receiver.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GossipCall {
    /// The nodes of the sender's region.
    pub registrations: Vec<Registration>,
    /// The policy whose text the sender lacks.
    pub policy: Option<Digest>,
    /// True if the sender asks only for the receiver's health.
    pub asks_health: bool,
    /// True if the sender asks only for the receiver's summary.
    pub asks_summary: bool,
    /// True if the summary is to have the receiver's figures of trials and drills.
    pub asks_figures: bool,
}

/// The answer to a [`GossipCall`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GossipAnswer {
    /// All nodes that the receiver knows.
    pub registrations: Vec<Registration>,
    /// The text of that policy, if the receiver has it. It is not verified.
    pub policy: Option<String>,
    /// The election of the leader after the sender, if the receiver has seen one.
    pub election: Option<Election>,
    /// The receiver's health, if the sender has asked for it and the receiver serves.
    pub health: Option<PeerHealth>,
    /// The receiver's summary, under the same conditions. It is not verified.
    pub summary: Option<Bytes>,
}

/// Encodes a call.
pub(crate) fn wire_gossip(call: &GossipCall) -> proto::GossipRequest {
    proto::GossipRequest {
        registrations: encode_registrations(&call.registrations),
        policy: call.policy.map(|digest| Bytes::copy_from_slice(digest.bytes())),
        asks_health: call.asks_health,
        asks_summary: call.asks_summary,
        asks_figures: call.asks_figures,
    }
}

/// Decodes a call.
///
/// # Errors
/// The digest is invalid.
pub(crate) fn read_gossip(message: &proto::GossipRequest) -> Result<GossipCall, WireError> {
    let digest = |bytes: &Bytes| {
        let digest = bytes.as_ref().try_into().map(FixedBytes);
        digest.map_err(|_| WireError::Field { what: "the digest of a policy" })
    };
    Ok(GossipCall {
        registrations: decode_registrations(&message.registrations),
        policy: message.policy.as_ref().map(digest).transpose()?,
        asks_health: message.asks_health,
        asks_summary: message.asks_summary,
        asks_figures: message.asks_figures,
    })
}

/// Encodes an answer.
pub(crate) fn wire_gossip_answer(answer: GossipAnswer) -> proto::GossipResponse {
    let GossipAnswer { registrations, policy, election, health, summary } = answer;
    let milliseconds = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    let election = election.map(|Election { took, ago }| proto::Election {
        took_ms: milliseconds(took),
        ms_ago: milliseconds(ago),
    });
    let health = health.map(|PeerHealth { capability, confirmed_for }| proto::Health {
        capability: (0..)
            .zip(CAPABILITIES)
            .find(|(_, known)| *known == capability)
            .map_or(0, |pair| pair.0),
        confirmed_for_ms: milliseconds(confirmed_for),
    });
    proto::GossipResponse {
        registrations: encode_registrations(&registrations),
        policy,
        election,
        health,
        summary,
    }
}

/// Decodes an answer.
pub(crate) fn read_gossip_answer(message: proto::GossipResponse) -> GossipAnswer {
    let proto::GossipResponse { registrations, policy, election, health, summary } = message;
    let election = election.map(|proto::Election { took_ms, ms_ago }| Election {
        took: Duration::from_millis(took_ms),
        ago: Duration::from_millis(ms_ago),
    });
    let health = health.and_then(|proto::Health { capability, confirmed_for_ms }| {
        let capability = *CAPABILITIES.get(usize::try_from(capability).ok()?)?;
        Some(PeerHealth { capability, confirmed_for: Duration::from_millis(confirmed_for_ms) })
    });
    GossipAnswer {
        registrations: decode_registrations(&registrations),
        policy,
        election,
        health,
        summary,
    }
}

fn encode_registrations(registrations: &[Registration]) -> Vec<Bytes> {
    registrations.iter().map(|registration| registration.seal().into()).collect()
}

/// Returns the registrations that this release can read. A later release may add others.
fn decode_registrations(frames: &[Bytes]) -> Vec<Registration> {
    let opened = frames.iter().take(NODES_MAX).map(|frame| Registration::open(frame));
    opened.filter_map(Result::ok).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_and_answers_round_trip() {
        for policy in [None, Some(FixedBytes([9; 32]))] {
            let call = GossipCall {
                policy,
                asks_health: policy.is_none(),
                asks_figures: policy.is_some(),
                ..GossipCall::default()
            };
            assert_eq!(read_gossip(&wire_gossip(&call)), Ok(call));
        }
        let [took, ago] = [1_200, 40].map(Duration::from_millis);
        for (policy, election) in
            [(None, Some(Election { took, ago })), (Some("[federation]".to_owned()), None)]
        {
            let answer = GossipAnswer { policy, election, ..GossipAnswer::default() };
            assert_eq!(read_gossip_answer(wire_gossip_answer(answer.clone())), answer);
        }
        for capability in CAPABILITIES {
            let health = Some(PeerHealth { capability, confirmed_for: took });
            let answer = GossipAnswer { health, ..GossipAnswer::default() };
            assert_eq!(read_gossip_answer(wire_gossip_answer(answer.clone())), answer);
        }
    }

    #[test]
    fn a_digest_of_another_length_is_refused_and_an_unknown_registration_is_left_out() {
        let policy = Some(Bytes::from_static(b"short"));
        let request = proto::GossipRequest { policy, ..Default::default() };
        assert!(read_gossip(&request).is_err());
        let registrations = vec![Bytes::from_static(b"later")];
        let response = proto::GossipResponse { registrations, ..Default::default() };
        assert_eq!(read_gossip_answer(response), GossipAnswer::default());
    }
}
