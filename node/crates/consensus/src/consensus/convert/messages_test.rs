//! Tests that every message survives encoding and decoding, and that invalid bytes are harmless.

use exequatur_core::{fixed::FixedBytes, region::RegionNumber, time::UnixTime};
use exequatur_ledger::{
    Batch, Command, EntryPayload, Header, LogEntry, LogId, Proposal, Tick, Vote, membership::NodeId,
};
use openraft::{
    alias::{SnapshotMetaOf, StoredMembershipOf},
    raft::{
        AppendEntriesRequest, AppendError, ConflictHint, TransferLeaderError,
        TransferLeaderRequest, VoteRequest, VoteResponse,
    },
};
use proptest::prelude::*;
use prost::Message as _;

use super::*;
use crate::consensus::{RaftId, TypeConfig};

fn node(number: u64) -> NodeId {
    NodeId::new(number).unwrap()
}

fn id(term: u64, index: u64) -> LogId {
    LogId { term, leader: node(2), index }
}

fn tick(serial: u64) -> Proposal {
    let region = RegionNumber::new(1).unwrap();
    let proposed_at = UnixTime::from_seconds(1_800_000_000);
    let header = Header { region, node: node(2), serial, level: 1, proposed_at };
    Proposal { header, command: Command::Tick(Tick {}), signature: None }
}

fn vote(term: u64, committed: bool) -> openraft::alias::VoteOf<TypeConfig> {
    to_vote(&Vote { term, node: node(2), committed })
}

fn round_trip<M: prost::Message + Default>(message: &M) -> M {
    M::decode(message.encode_to_vec().as_slice()).unwrap()
}

fn append() -> AppendEntriesRequest<TypeConfig> {
    let batch = Batch::from_proposal(&tick(1)).unwrap();
    let entry = |index, payload| to_entry(&LogEntry { id: id(5, index), payload }).unwrap();
    AppendEntriesRequest {
        vote: vote(5, true),
        prev_log_id: Some(to_log_id(&id(4, 6))),
        entries: vec![entry(7, EntryPayload::Blank), entry(8, EntryPayload::Batch(batch))],
        leader_commit: Some(to_log_id(&id(4, 6))),
    }
}

#[test]
fn appends_and_responses_round_trip() {
    let request = append();
    let read = read_append(&round_trip(&wire_append(&request).unwrap())).unwrap();
    assert_eq!(format!("{read:?}"), format!("{request:?}"));
    let empty = AppendEntriesRequest { prev_log_id: None, entries: vec![], ..append() };
    let read = read_append(&round_trip(&wire_append(&empty).unwrap())).unwrap();
    assert_eq!(format!("{read:?}"), format!("{empty:?}"));
    for result in [
        Ok(None),
        Ok(Some(to_log_id(&id(5, 8)))),
        Err(conflict(None)),
        Err(conflict(Some(&[]))),
        Err(conflict(Some(&[id(2, 1), id(2, 3), id(3, 5)]))),
        Err(AppendError::HigherVote(vote(6, false))),
    ] {
        let message = wire_append_result(&result);
        assert_eq!(read_append_result(round_trip(&message)).unwrap(), result);
    }
}

fn conflict(hint: Option<&[LogId]>) -> AppendError<TypeConfig> {
    let hint = hint.map(|ids| ConflictHint::new(ids.iter().map(to_log_id).collect()));
    AppendError::Conflict { log_id: to_log_id(&id(4, 6)), hint }
}

#[test]
fn a_conflict_loses_a_hint_that_describes_no_shorter_log() {
    for hint in [[id(2, 3), id(3, 3)], [id(3, 1), id(2, 3)], [id(2, 3), id(3, 6)]] {
        let message = wire_append_result(&Err(conflict(Some(&hint))));
        assert_eq!(read_append_result(message).unwrap(), Err(conflict(None)), "{hint:?}");
    }
}

#[test]
fn ballots_and_transfers_round_trip() {
    let mut request = VoteRequest::new(vote(6, false), Some(to_log_id(&id(5, 8))));
    for from in [None, Some(vote(5, true))] {
        request.leadership_transfer_from = from;
        assert_eq!(read_ballot(&round_trip(&wire_ballot(&request))), Ok(request.clone()));
    }
    for granted in [false, true] {
        let answer = VoteResponse::new(vote(6, false), None, granted);
        assert_eq!(read_ballot_answer(&round_trip(&wire_ballot_answer(&answer))), Ok(answer));
    }
    let last = Some(to_log_id(&id(5, 8)));
    let request = TransferLeaderRequest::new(vote(5, true), RaftId(node(3)), last);
    assert_eq!(read_transfer(&round_trip(&wire_transfer(&request))), Ok(request.clone()));
    for answer in [
        Ok(()),
        Err(TransferLeaderError::VoteChanged { expected: vote(5, true), actual: vote(6, true) }),
        Err(TransferLeaderError::LogNotFlushed { expected: last, actual: None }),
    ] {
        let read = read_transfer_answer(round_trip(&wire_transfer_answer(&answer)), &request);
        assert_eq!(read, Ok(answer));
    }
}

#[test]
fn snapshot_offer_round_trips() {
    let at = Some(to_log_id(&id(4, 3)));
    let nodes = std::collections::BTreeMap::from([(
        RaftId(node(2)),
        crate::consensus::RaftMember::default(),
    )]);
    let membership = openraft::Membership::new_with_defaults(
        vec![std::collections::BTreeSet::from([RaftId(node(2))])],
        nodes.into_keys(),
    );
    let last_membership = StoredMembershipOf::<TypeConfig>::new(at, membership);
    let last_log_id = Some(to_log_id(&id(5, 8)));
    for meta in [
        SnapshotMetaOf::<TypeConfig> { last_log_id, last_membership },
        SnapshotMetaOf::<TypeConfig>::default(),
    ] {
        let offer = Offer { vote: vote(5, true), digest: FixedBytes([7; 32]), length: 9, meta };
        assert_eq!(read_offer(&round_trip(&wire_offer(&offer).unwrap())), Ok(offer));
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    #[test]
    fn decoded_append_reencodes_to_the_same_value(
        at in 0_usize..400,
        bit in 0_u8..8,
        cut in 0_usize..400,
    ) {
        let mut bytes = wire_append(&append()).unwrap().encode_to_vec();
        let at = at % bytes.len();
        bytes[at] ^= 1 << bit;
        bytes.truncate(bytes.len().saturating_sub(cut / 4));
        if let Ok(message) = proto::AppendRequest::decode(bytes.as_slice())
            && let Ok(append) = read_append(&message)
        {
            // If the changed bytes are accepted, the result is a valid append with consecutive
            // entries.
            let again = read_append(&wire_append(&append).unwrap()).unwrap();
            prop_assert_eq!(format!("{again:?}"), format!("{append:?}"));
        }
    }

    #[test]
    fn random_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..256)) {
        if let Ok(message) = proto::AppendRequest::decode(bytes.as_slice()) {
            let _ = read_append(&message); // Any result will do: the test looks only for panics.
        }
        if let Ok(message) = proto::VoteRequest::decode(bytes.as_slice()) {
            let _ = read_ballot(&message);
        }
        if let Ok(message) = proto::TransferLeaderRequest::decode(bytes.as_slice()) {
            let _ = read_transfer(&message);
        }
        if let Ok(message) = proto::SnapshotOffer::decode(bytes.as_slice()) {
            let _ = read_offer(&message);
        }
        if let Ok(message) = proto::ProposeRequest::decode(bytes.as_slice()) {
            let _ = read_proposals(&message);
        }
        if let Ok(message) = proto::ProposeResponse::decode(bytes.as_slice()) {
            let _ = read_forwarded(message, 1);
        }
    }
}
