//! Converts snapshot offers: the metadata that a node receives before the snapshot's bytes.

use bytes::Bytes;
use exequatur_core::fixed::{CapacityError, Digest, FixedBytes};
use exequatur_ledger::{EntryPayload, LogEntry};
use openraft::alias::{LeaderIdOf, SnapshotMetaOf, StoredMembershipOf, VoteOf};

use super::{
    WireError, from_log_id, from_membership, proto, to_log_id, to_membership,
    wire::{read_log_id, read_vote, wire_log_id, wire_vote},
};
use crate::consensus::TypeConfig;

/// A snapshot that a leader offers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Offer {
    /// The leader's vote.
    pub(crate) vote: VoteOf<TypeConfig>,
    /// The ledger's digest after the last entry in the snapshot.
    pub(crate) digest: Digest,
    /// The number of the snapshot's bytes.
    pub(crate) length: u64,
    pub(crate) meta: SnapshotMetaOf<TypeConfig>,
}

/// Encodes an offer.
///
/// # Errors
/// The membership has too many nodes for a record.
pub(crate) fn wire_offer(offer: &Offer) -> Result<proto::SnapshotOffer, CapacityError> {
    let stored = &offer.meta.last_membership;
    let membership = match stored.log_id() {
        None => Bytes::new(),
        Some(id) => {
            let payload = EntryPayload::Membership(from_membership(stored.membership())?);
            LogEntry { id: from_log_id(id), payload }.seal().into()
        }
    };
    Ok(proto::SnapshotOffer {
        vote: wire_vote(&offer.vote),
        digest: Bytes::copy_from_slice(offer.digest.bytes()),
        length: offer.length,
        last: offer.meta.last_log_id.as_ref().map(wire_log_id),
        membership,
    })
}

/// Decodes an offer. The snapshot may not contain an entry that is newer than the leader.
///
/// # Errors
/// The message is invalid.
pub(crate) fn read_offer(message: &proto::SnapshotOffer) -> Result<Offer, WireError> {
    let vote = read_vote("the leader's vote", &message.vote)?;
    let digest = message.digest.as_ref().try_into().map(FixedBytes);
    let digest = digest.map_err(|_| WireError::Field { what: "the digest of the snapshot" })?;
    let what = "the last entry of the snapshot";
    let last_log_id = read_log_id(what, message.last)?;
    let leader: &LeaderIdOf<TypeConfig> = vote.leader_id();
    if last_log_id.is_some_and(|last| leader < last.committed_leader_id()) {
        return Err(WireError::Field { what });
    }
    let last_membership = read_stored_membership(&message.membership)?;
    if *last_membership.log_id() > last_log_id {
        return Err(WireError::Field { what: "the membership of the snapshot" });
    }
    let meta = SnapshotMetaOf::<TypeConfig> { last_log_id, last_membership };
    Ok(Offer { vote, digest, length: message.length, meta })
}

fn read_stored_membership(frame: &[u8]) -> Result<StoredMembershipOf<TypeConfig>, WireError> {
    let what = "the membership of the snapshot";
    if frame.is_empty() {
        return Ok(StoredMembershipOf::<TypeConfig>::default());
    }
    let entry =
        LogEntry::open(frame).map_err(|error| WireError::from_envelope_error(what, error))?;
    match entry.payload {
        EntryPayload::Membership(membership) => Ok(StoredMembershipOf::<TypeConfig>::new(
            Some(to_log_id(&entry.id)),
            to_membership(&membership).map_err(|_| WireError::Field { what })?,
        )),
        EntryPayload::Blank | EntryPayload::Batch(_) => Err(WireError::Field { what }),
    }
}
