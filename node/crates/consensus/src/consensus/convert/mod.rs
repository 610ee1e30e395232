//! Converts between openraft's types and the ledger's records, one conversion per file. Only the
//! records are stored on disk and sent between nodes.
//!
//! Messages between nodes are encoded and decoded here as well. Decoding validates every message:
//! this node must know each entry, entries must have no gap, and nothing may be newer than its
//! sender.

mod append;
mod ballot;
mod check;
mod control;
mod entry;
mod forward;
mod gossip;
mod log_id;
mod membership;
#[cfg(test)]
mod messages_test;
mod offer;
mod probe;
pub(crate) mod proto;
mod stand_in;
mod transfer;
mod vote;
mod wire;

pub use append::ENTRIES_MAX;
pub(crate) use append::{read_append, read_append_result, wire_append, wire_append_result};
pub(crate) use ballot::{read_ballot, read_ballot_answer, wire_ballot, wire_ballot_answer};
pub use check::{MemberCheck, MembersCheck, VoterAnswer};
pub(crate) use check::{read_check, read_voter_answer, wire_check, wire_voter_answer};
pub(crate) use control::{read_done, read_successor, wire_done, wire_successor};
pub(crate) use entry::{from_entry, to_entry};
pub use forward::ForwardResponse;
pub(crate) use forward::{read_forwarded, read_proposals, wire_forwarded, wire_proposals};
pub use gossip::{GossipAnswer, GossipCall, PeerHealth};
pub(crate) use gossip::{read_gossip, read_gossip_answer, wire_gossip, wire_gossip_answer};
pub(crate) use log_id::{from_log_id, to_log_id};
pub(crate) use membership::{BadMembership, from_membership, to_membership};
pub(crate) use offer::{Offer, read_offer, wire_offer};
pub use probe::{ProbeConfirmation, ProbeReply};
pub(crate) use probe::{read_probe, read_probed, wire_probe, wire_probed};
pub use stand_in::{GatewayVerdicts, ServedClient, StandInAnswer, StandInQuestion};
pub(crate) use stand_in::{read_question, read_stand_in, wire_question, wire_stand_in};
pub(crate) use transfer::{
    read_transfer, read_transfer_answer, wire_transfer, wire_transfer_answer,
};
pub(crate) use vote::{from_vote, to_vote};
pub(crate) use wire::{WireError, read_vote, wire_vote};
