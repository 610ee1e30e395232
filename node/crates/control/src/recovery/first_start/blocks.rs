//! Finds the region's blocks that the ledger has and a recovered database lacks.
//!
//! Backups take revocations from the outbox, and a ledger that is founded again gets them from there. So
//! without these rows the next loss would end blocks, and bring lifted ones back. The sender proposes them
//! like any others, and the ledger finds that it has them. Cut-offs are not copied, because a repeated one
//! would end later tokens, such as those of the stand-in.

use std::collections::{BTreeMap, BTreeSet};

use exequatur_core::{region::RegionNumber, time::UnixTime};
use exequatur_ledger::{BlockId, CutRow, Ledger, Mode, Revoke, Target};
use exequatur_store::{Lease, OutboxKey, OutboxRow, OutboxState, StoredRow};
use exequatur_verify::jose::sha256;

/// Returns the rows with which `stored` gives the same blocks as the ledger. `at` is the time of the recovery.
pub(super) fn lacking_rows(
    ledger: &Ledger,
    owner: RegionNumber,
    stored: &[StoredRow],
    at: UnixTime,
) -> Vec<OutboxRow> {
    let Some(tables) = ledger.revocations(owner) else { return Vec::new() };
    let mut blocks: BTreeMap<Target, BTreeSet<(BlockId, UnixTime)>> = BTreeMap::new();
    let mut lifts: BTreeSet<(Target, BlockId)> = BTreeSet::new();
    for StoredRow { revoke, state, .. } in stored {
        if revoke.owner != owner || matches!(state, OutboxState::Rejected { .. }) {
            continue;
        }
        match revoke.mode {
            Mode::Block(id) => {
                blocks.entry(revoke.target).or_default().insert((id, revoke.expires_at));
            }
            Mode::Lift(id) => {
                lifts.insert((revoke.target, id));
            }
            Mode::Cutoff | Mode::Logout(_) => {}
        }
    }
    let mut cuts: Vec<(Target, &CutRow)> = Vec::new();
    cuts.extend(tables.sessions.iter().map(|(digest, cut)| (Target::Session(*digest), cut)));
    cuts.extend(tables.subjects.iter().map(|(digest, cut)| (Target::Subject(*digest), cut)));
    cuts.extend(tables.clients.iter().map(|(number, cut)| (Target::Client(*number), cut)));
    cuts.extend(tables.rules.iter().map(|(number, cut)| (Target::BorderRule(*number), cut)));
    // A provisional block is in the stand-in's outbox. If this region sent it, the stand-in could not lift it.
    let accounts = tables.accounts.iter().filter(|(_, cut)| !cut.is_provisional());
    cuts.extend(accounts.map(|(digest, cut)| (Target::Account(*digest), cut)));

    let mut rows = Vec::new();
    for (target, cut) in cuts {
        let Some(id) = cut.block else { continue };
        let known = blocks.get(&target);
        let has_block = |until: UnixTime| {
            known.into_iter().flatten().any(|(other, end)| *other == id && *end >= until)
        };
        let revoke = |mode, expires_at| Revoke { owner, target, mode, expires_at };
        let mut lacking = Vec::new();
        if let Some(until) = cut.blocked_until {
            if until > at && !has_block(until) {
                lacking.push(revoke(Mode::Block(id), until));
            }
        } else if known.is_some() && !lifts.contains(&(target, id)) {
            // A lift ends only the block with its id, under which the earlier ones merge.
            if !has_block(at) {
                lacking.push(revoke(Mode::Block(id), cut.expires_at));
            }
            lacking.push(revoke(Mode::Lift(id), cut.expires_at));
        }
        let Some(receipt) = lacking.first().map(|first| receipt(first, at)) else { continue };
        let lease = Lease { holder: 0, until: at };
        rows.extend((0..).zip(lacking).map(|(position, revoke)| {
            OutboxRow::new(OutboxKey { receipt, position }, revoke, at, lease)
        }));
    }
    rows
}

/// Returns a receipt with the time of the recovery, so that its rows are sent before those of later requests.
fn receipt(revoke: &Revoke, at: UnixTime) -> [u8; 16] {
    let digest = sha256(&revoke.to_bytes());
    let distinct = digest.first_chunk().copied().map_or(0, u128::from_be_bytes);
    ((u128::from(at.seconds()) << 96) | (distinct >> 52)).to_be_bytes()
}
