//! Removes expired rows, based on replicated time. A leader can forge that time, so a block also
//! stays until its owner has signed a time after its end.
//!
//! Each entry purges at most the part of one minute: the small tables, and the shards and pages whose
//! number modulo 60 equals the minute modulo 60. Every row is thus checked once an hour, and no entry
//! costs more than a sixtieth of the tables. After a pause the next entries catch up, by an hour at
//! most, which covers every part.

use std::sync::Arc;

use exequatur_core::{
    region::RegionNumber,
    time::{Ttl, UnixTime},
};

use super::{erasures, failover_keys, revocations::logout_lifetime, together::is_over};
use crate::{
    KeyPurpose,
    rotation::DELEGATED_LIFETIME,
    state::{CutRow, KeyRow, KeyState, Owner, PendingAction, PendingRow, SHARDS, State},
};

/// The time for which a row is kept after its end. It allows 60 s for differences between clocks,
/// and an hour for a disconnected region to return and request the row.
pub const PURGE_MARGIN: Ttl = Ttl::from_seconds(60 + 3_600);

/// The time for which a retired key that signed heads of audit logs is kept to verify old
/// signatures. It lasts until the audit of that year is complete.
pub(crate) const EVIDENCE_KEPT: Ttl = Ttl::from_seconds(400 * 86_400);

/// The number of minutes in which every row is checked once.
const ROUND: u64 = 60;

/// The times by which the rows of one owner expire.
#[derive(Clone, Copy)]
struct Times {
    /// Replicated time.
    now: UnixTime,
    /// The time of the owner's last signed proposal.
    signed_at: UnixTime,
}

/// Purges the next part, if a minute of replicated time has passed.
pub(crate) fn purge(state: &mut State) {
    let Some(federation) = &mut state.federation else { return };
    let minute = federation.time.seconds() / 60;
    if minute <= federation.purged {
        return;
    }
    let next = (federation.purged + 1).max(minute.saturating_sub(ROUND - 1));
    federation.purged = next;
    let now = federation.time;
    small_tables(state, now);
    failover_keys::purge(state, now);
    erasures::purge(state, now, |page| page % ROUND == next % ROUND);
    let regions = &state.regions;
    let times = |owner: &RegionNumber| Times {
        now,
        signed_at: regions.get(owner).map_or(now, |row| row.signed_at),
    };
    if state.revocations.iter().any(|(number, owner)| holds_expired(owner, next, times(number))) {
        let owners = Arc::make_mut(&mut state.revocations);
        for (number, owner) in owners.iter_mut() {
            if holds_expired(owner, next, times(number)) {
                purge_owner(Arc::make_mut(owner), next, times(number));
            }
        }
        owners.retain(|_, owner| !owner.is_empty());
    }
}

fn small_tables(state: &mut State, now: UnixTime) {
    let has_expired = |action: &PendingAction, row: &PendingRow| {
        // These two kinds of row record a state instead of a waiting proposal, so they do not
        // expire.
        !matches!(action, PendingAction::RemoveStandIn(_) | PendingAction::Return(_))
            && is_over(row, now)
    };
    if state.pending.iter().any(|(action, row)| has_expired(action, row)) {
        Arc::make_mut(&mut state.pending).retain(|action, row| !has_expired(action, row));
    }
    let forgotten = |row: &KeyRow| match row.state {
        // Each start of a node creates a delegated key. Those of ended processes are removed by
        // age, in any state.
        _ if row.purpose == KeyPurpose::AccessTokenDelegated => {
            is_past(row.published_at.plus(DELEGATED_LIFETIME), now)
        }
        KeyState::Retired(until) if row.purpose.signs_heads() => {
            is_past(until.plus(EVIDENCE_KEPT), now)
        }
        KeyState::Retired(until) => is_past(until, now),
        // A revoked key keeps its row, so that it cannot be published again.
        KeyState::Published | KeyState::Active | KeyState::Revoked(_) => false,
    };
    if state.keys.values().any(forgotten) {
        Arc::make_mut(&mut state.keys).retain(|_, row| !forgotten(row));
    }
}

pub(super) fn is_past(expires_at: UnixTime, now: UnixTime) -> bool {
    expires_at.plus(PURGE_MARGIN) < now
}

fn is_dead(row: &CutRow, Times { now, signed_at }: Times) -> bool {
    is_past(row.expires_at, now) && row.blocked_until.is_none_or(|until| until < signed_at)
}

fn is_due(shard: u16, minute: u64) -> bool {
    u64::from(shard) % ROUND == minute % ROUND
}

fn shards(minute: u64) -> impl Iterator<Item = u16> {
    (0..SHARDS).filter(move |shard| is_due(*shard, minute))
}

/// Returns a check whether a login that ended at a time is forgotten, if it is kept for `hours`.
fn is_forgotten(hours: u8, now: UnixTime) -> impl Fn(UnixTime) -> bool {
    move |ended_at| is_past(ended_at.plus(logout_lifetime(hours)), now)
}

/// Returns whether there is anything to purge. Without this check, shared tables would be copied
/// for no reason.
fn holds_expired(owner: &Owner, minute: u64, times: Times) -> bool {
    let now = times.now;
    owner.all_lists.as_ref().is_some_and(|row| is_dead(row, times))
        || owner.clients.values().chain(owner.rules.values()).any(|row| is_dead(row, times))
        || shards(minute).any(|shard| {
            owner.lists.any(shard, |row| is_past(row.expires_at, now))
                || owner.sessions.any(shard, |row| is_dead(row, times))
                || owner.subjects.any(shard, |row| is_dead(row, times))
                || owner.accounts.any(shard, |row| is_dead(row, times))
        })
        || owner.logouts.iter().any(|(table, logouts)| {
            logouts.holds_expired(|shard| is_due(shard, minute), is_forgotten(table.hours(), now))
        })
}

fn purge_owner(owner: &mut Owner, minute: u64, times: Times) {
    let now = times.now;
    owner.all_lists = owner.all_lists.filter(|row| !is_dead(row, times));
    for rows in [&mut owner.clients, &mut owner.rules] {
        if rows.values().any(|row| is_dead(row, times)) {
            Arc::make_mut(rows).retain(|_, row| !is_dead(row, times));
        }
    }
    for shard in shards(minute) {
        let dropped = owner.lists.retain(shard, |row| !is_past(row.expires_at, now));
        let indexes: u64 = dropped.iter().map(|row| row.indexes.len()).sum();
        owner.indexes = owner.indexes.saturating_sub(indexes);
        owner.sessions.retain(shard, |row| !is_dead(row, times));
        owner.subjects.retain(shard, |row| !is_dead(row, times));
        owner.accounts.retain(shard, |row| !is_dead(row, times));
    }
    if owner.logouts.is_empty() {
        return;
    }
    let kept = Arc::make_mut(&mut owner.logouts);
    for (table, logouts) in kept.iter_mut() {
        let removed =
            logouts.purge(|shard| is_due(shard, minute), is_forgotten(table.hours(), now));
        owner.ended_logins = owner.ended_logins.saturating_sub(removed);
    }
    kept.retain(|_, logouts| !logouts.is_empty());
}
