//! Rules for the table of logs: the anchored heads of the regions' audit logs, and their
//! cosignatures.
//!
//! The signed text is derived from values in the ledger, so no text is replicated. It is the note
//! body of a C2SP checkpoint with the log's [`origin`]. For a cosignature, the C2SP
//! `cosignature/v1` header precedes it.
//!
//! Witnesses cosign only the marked head of a log. Every ten seconds, the next head that is anchored
//! is marked. So all witnesses sign the same heads, however fast the log grows.

use std::collections::BTreeMap;

use exequatur_core::{fixed::Digest, region::RegionNumber, time::UnixTime};
use tlog_tiles::{Checkpoint, Hash, check_tree};

use super::{
    Case, Judgement, Verdict, effect::Effect, keys::current_key, regions::check_proposer_in_service,
};
use crate::{
    AnchorCheckpoint, Cosign, Cosignature, KeyPurpose, KeyThumbprint, LedgerKey, LogName,
    Objection, TreeHead,
    membership::ClusterId,
    note::origin,
    state::{AnchoredHead, Cosigner, LogRow, MarkedHead},
};

/// The maximum number of logs of a region: one for each node that ever kept a log, and one more for
/// each new origin. No log is removed, because its history could then be rewritten.
pub const LOGS_PER_REGION_MAX: usize = 256;
/// The maximum size of a tree. Larger sequence numbers would not fit into SQL's integers.
const TREE_SIZE_MAX: u64 = 1 << 62;

/// Returns the note body of a checkpoint (C2SP tlog-checkpoint), which an audit key signs.
#[must_use]
pub fn checkpoint_body(cluster: &ClusterId, log: LogName, head: &TreeHead) -> Vec<u8> {
    // An origin without spaces and plus signs is always valid.
    Checkpoint::new(&origin(cluster, log), head.size, Hash(head.root.0), "")
        .map(|checkpoint| checkpoint.to_bytes())
        .unwrap_or_default()
}

/// Returns the message that a witness signs (C2SP tlog-cosignature, `cosignature/v1`).
#[must_use]
pub fn cosignature_message(
    cluster: &ClusterId,
    log: LogName,
    head: &TreeHead,
    at: UnixTime,
) -> Vec<u8> {
    let mut message = crate::note::cosignature_header(at).into_bytes();
    message.extend_from_slice(&checkpoint_body(cluster, log, head));
    message
}

/// Judges a new head of a log. It must be signed, and must extend the last anchored head. The last
/// head can be anchored again to mark it, because a log that rests has no later one.
pub(super) fn anchor(case: &Case<'_>, command: &AnchorCheckpoint) -> Judgement {
    let name = LogName { region: case.header.region, log: command.log };
    let head = command.head;
    let at = case.header.proposed_at;
    if head.size == 0 || head.size > TREE_SIZE_MAX {
        return Err(Objection::Invalid);
    }
    let before = case.state.logs.get(&name);
    let again = before.filter(|row| row.anchor.head == head);
    if again.is_some_and(|row| !row.must_anchor_again(at)) {
        return Ok(Verdict::duplicate());
    }
    let key = current_key(case, name.region, command.kid, KeyPurpose::Audit)?;
    let body = checkpoint_body(&case.federation.cluster, name, &head);
    if !key.verify(&body, &command.signature) {
        return Err(Objection::Signature);
    }
    match before {
        None if !command.proof.items().is_empty() => return Err(Objection::Proof),
        None => room(case, name.region)?,
        Some(row) => follows(&row.anchor.head, &head, command.proof.items())?,
    }
    // Anchoring the same tree head again only marks it. The time of its first anchoring stays.
    let anchored_at = again.map_or(case.now, |row| row.anchor.anchored_at);
    let anchor = AnchoredHead { head, kid: command.kid, signature: command.signature, anchored_at };
    let marked = before.filter(|row| !row.is_mark_due(at)).map(|row| row.marked.clone());
    let marked = marked.unwrap_or(MarkedHead { anchor, at, cosigners: BTreeMap::new() });
    let settled = before.and_then(|row| row.settled);
    Ok(Verdict::take(Effect::Logs(vec![(name, LogRow { anchor, marked, settled })])))
}

/// Judges the cosignatures of a witness. A head that is no longer marked is skipped, because another
/// one may be marked while the command is on its way. A head that contradicts an anchored one, or an
/// invalid signature, refuses the whole command.
pub(super) fn cosign(case: &Case<'_>, command: &Cosign) -> Judgement {
    check_proposer_in_service(case)?;
    if !case.region.entry.witness {
        return Err(Objection::NotAuthorised);
    }
    let witness = case.header.region;
    let key = current_key(case, witness, command.kid, KeyPurpose::Witness)?;
    let mut rows: BTreeMap<LogName, LogRow> = BTreeMap::new();
    let mut known = false;
    for cosignature in command.cosignatures.items() {
        let name = cosignature.log;
        let head = cosignature.head;
        // A region cannot witness its own log.
        if name.region == witness {
            return Err(Objection::NotAuthorised);
        }
        verify(case, key, cosignature)?;
        let Some(row) = case.state.logs.get(&name) else { continue };
        let contradicts = |kept: &AnchoredHead| kept.head.size == head.size && kept.head != head;
        if contradicts(&row.anchor) || contradicts(&row.marked.anchor) {
            return Err(Objection::Fork);
        }
        if row.marked.anchor.head != head {
            continue;
        }
        if row.marked.cosigners.contains_key(&witness) {
            known = true;
        } else {
            rows.insert(name, with_cosigner(case, row, command.kid, cosignature));
        }
    }
    if !rows.is_empty() {
        return Ok(Verdict::take(Effect::Logs(rows.into_iter().collect())));
    }
    if known { Ok(Verdict::duplicate()) } else { Err(Objection::WrongState) }
}

/// Returns the row of a log with one more cosigner of its marked head.
fn with_cosigner(
    case: &Case<'_>,
    row: &LogRow,
    kid: KeyThumbprint,
    cosignature: &Cosignature,
) -> LogRow {
    let mut row = row.clone();
    let by = Cosigner { kid, at: cosignature.at, signature: cosignature.signature };
    row.marked.cosigners.insert(case.header.region, by);
    if row.marked.cosigners.len() >= cosignature_quorum(case, cosignature.log.region) {
        row.settled = Some(row.marked.anchor.head);
    }
    row
}

/// Returns the number of cosignatures that settle a head. It is a majority of the other witness
/// regions, so that any two settled heads of a log have a witness in common. A checkpoint does not
/// depend on it: see [`Ledger::final_head`](crate::Ledger::final_head).
fn cosignature_quorum(case: &Case<'_>, own: RegionNumber) -> usize {
    let witnesses = case.state.regions.values();
    let others = witnesses.filter(|row| row.entry.witness && row.entry.region != own).count();
    others / 2 + 1
}

fn verify(case: &Case<'_>, key: &LedgerKey, cosignature: &Cosignature) -> Result<(), Objection> {
    let Cosignature { log, head, at, signature } = cosignature;
    let message = cosignature_message(&case.federation.cluster, *log, head, *at);
    if key.verify(&message, signature) { Ok(()) } else { Err(Objection::Proof) }
}

/// Checks whether the tree of `new` is the tree of `old` or extends it (RFC 6962 section 2.1.2).
fn follows(old: &TreeHead, new: &TreeHead, proof: &[Digest]) -> Result<(), Objection> {
    if new == old {
        return if proof.is_empty() { Ok(()) } else { Err(Objection::Proof) };
    }
    // An append-only log never shrinks, and has only one root for each size.
    if new.size <= old.size {
        return Err(Objection::Fork);
    }
    let proof: Vec<Hash> = proof.iter().map(|hash| Hash(hash.0)).collect();
    check_tree(&proof, new.size, Hash(new.root.0), old.size, Hash(old.root.0))
        .map_err(|_| Objection::Proof)
}

fn room(case: &Case<'_>, region: RegionNumber) -> Result<(), Objection> {
    let first = LogName { region, log: 0 };
    let last = LogName { region, log: u64::MAX };
    if case.state.logs.range(first..=last).count() >= LOGS_PER_REGION_MAX {
        return Err(Objection::TableFull);
    }
    Ok(())
}
