//! Rules for the table of failover keys. A stand-in enters a key, which then waits. No command opens
//! or ends a window: [`synchronise`] derives both from the regions' states, so that no stand-in can
//! keep its key valid by staying silent.

use std::{collections::BTreeMap, sync::Arc};

use exequatur_core::{
    fixed::List,
    region::RegionNumber,
    time::{Ttl, UnixTime},
};

use super::{
    Case, Judgement, Verdict,
    effect::Effect,
    keys::check_key,
    purge::is_past,
    regions::check_proposer_in_service,
    together::{RequiredRegions, both},
};
use crate::{
    EnterFailoverKey, KeyThumbprint, Objection, RevokeKey,
    state::{
        FAILOVER_WINDOWS_MAX, FailoverKeyRow, FailoverKeys, FailoverWindow, PendingAction,
        RegionRow, State, WindowEnd,
    },
};

/// The time for which a window outlasts the duty. It covers [`RETURN_OVERLAP`], the 120 s for which
/// a stand-in's token lives, and the difference between two clocks.
pub const FAILOVER_WINDOW_AFTER: Ttl = Ttl::from_seconds(180);
/// The time for which a stand-in goes on serving after the region's return. The region's balancer
/// needs some checks to notice the return.
pub const RETURN_OVERLAP: Ttl = Ttl::from_seconds(10);
/// The maximum number of a stand-in's keys with one algorithm that wait for a region, or share a
/// window. Each key store of the stand-in has one.
pub const FAILOVER_KEYS_ALIKE_MAX: usize = 32;

/// Judges a stand-in's entry of a key.
pub(super) fn enter(case: &Case<'_>, command: &EnterFailoverKey) -> Judgement {
    let EnterFailoverKey { home, algorithm, kid, .. } = *command;
    let stand_in = case.header.region;
    if !case.state.stand_ins(home).any(|declared| declared == stand_in) {
        return Err(Objection::NotAuthorised);
    }
    check_key(&command.key, algorithm, kid)?;
    let mut keys = case.state.failover_keys.get(&home).cloned().unwrap_or_default();
    let window = keys.open_window().filter(|open| open.stand_in == stand_in);
    let window = window.map(|open| open.number);
    let is_alike = |row: &FailoverKeyRow| {
        (row.stand_in, row.algorithm, row.window) == (stand_in, algorithm, window)
    };
    if let Some(row) = keys.keys.get(&kid) {
        // A key that has ended must not get a second window by being entered again.
        let is_same = is_alike(row) && row.revoked_at.is_none();
        return if is_same { Ok(Verdict::duplicate()) } else { Err(Objection::Conflict) };
    }
    // A key signs for one issuer, and has one owner there.
    let is_own_key = |region| case.state.keys.contains_key(&(region, kid));
    if is_own_key(home) || is_own_key(stand_in) || find(case.state, stand_in, kid).is_some() {
        return Err(Objection::Conflict);
    }
    let alike = || keys.keys.iter().filter(|(_, row)| is_alike(row));
    if alike().count() >= FAILOVER_KEYS_ALIKE_MAX {
        // The ledger cannot tell that a key store is gone, so the oldest waiting key makes room. A
        // machine that still has it creates another one. A key in its window may have signed.
        let unused = alike().filter(|(_, row)| window.is_none() || row.revoked_at.is_some());
        let oldest = unused.min_by_key(|(_, row)| (row.revoked_at.is_none(), row.entered_at));
        let oldest = *oldest.ok_or(Objection::TableFull)?.0;
        keys.keys.remove(&oldest);
    }
    let key = command.key.clone();
    let entered_at = case.now;
    let row = FailoverKeyRow { stand_in, algorithm, key, entered_at, window, revoked_at: None };
    keys.keys.insert(kid, row);
    Ok(Verdict::take(Effect::FailoverKeys(home, Box::new(keys))))
}

/// Judges the revocation of a failover key. The stand-in decides alone, and so does the region whose
/// issuer the key signs under. Otherwise, two regions must agree, as for any key.
pub(super) fn revoke(case: &Case<'_>, command: &RevokeKey) -> Judgement {
    let found = find(case.state, command.region, command.kid);
    let (home, keys) = found.ok_or(Objection::Unknown)?;
    let decides_alone = [home, command.region].contains(&case.header.region);
    if !decides_alone {
        check_proposer_in_service(case)?;
    }
    let mut keys = keys.clone();
    let Some(row) = keys.keys.get_mut(&command.kid).filter(|row| row.revoked_at.is_none()) else {
        return Ok(Verdict::duplicate());
    };
    row.revoked_at = Some(case.header.proposed_at);
    let action = PendingAction::RevokeKey(*command);
    let effect = Effect::FailoverKeys(home, Box::new(keys));
    if decides_alone {
        return Ok(Verdict { settles: Some(action), ..Verdict::take(effect) });
    }
    both(case, action, RequiredRegions::Others(command.region), effect)
}

/// Returns the region for which a stand-in has entered a key, with all failover keys of that region.
pub(super) fn find(
    state: &State,
    stand_in: RegionNumber,
    kid: KeyThumbprint,
) -> Option<(RegionNumber, &FailoverKeys)> {
    let mut homes = state.failover_keys.iter().map(|(home, keys)| (*home, keys));
    homes.find(|(_, keys)| keys.keys.get(&kid).is_some_and(|row| row.stand_in == stand_in))
}

/// Opens and ends windows after a change of the tables. `before` has the regions before that change,
/// and `at` is its time.
pub(crate) fn synchronise(
    state: &mut State,
    before: &BTreeMap<RegionNumber, RegionRow>,
    at: UnixTime,
) {
    // An attacker may have the key store of a region that was revoked, removed, or given another
    // identity key.
    let is_trusted = |stand_in: RegionNumber| {
        state.regions.get(&stand_in).is_some_and(|row| {
            let earlier = before.get(&stand_in);
            !row.revoked && earlier.is_none_or(|was| was.entry.identity == row.entry.identity)
        })
    };
    let next = state.failover_keys.iter().filter_map(|(home, keys)| {
        let region = state.regions.get(home)?;
        let mut keys = keys.clone();
        end_windows(&mut keys, state, region, is_trusted, at);
        keys.keys.retain(|_, row| {
            row.window.is_some()
                || is_trusted(row.stand_in) && is_declared(state, *home, row.stand_in)
        });
        if let Some(stand_in) = state.serving_stand_in(*home) {
            open_window(&mut keys, stand_in, region, at);
        }
        Some((*home, keys))
    });
    let next = next.collect();
    if *state.failover_keys != next {
        state.failover_keys = Arc::new(next);
    }
}

fn end_windows(
    keys: &mut FailoverKeys,
    state: &State,
    region: &RegionRow,
    is_trusted: impl Fn(RegionNumber) -> bool,
    at: UnixTime,
) {
    let home = region.entry.region;
    let mut windows = keys.windows.items().to_vec();
    for window in windows.iter_mut().filter(|window| window.end.is_none_or(|end| at <= end.until)) {
        // `revoke region --end-stand-in` leaves this state: an attacker may have written the copy by
        // which the stand-in has issued tokens. A cut-off from before the window says nothing of it.
        let distrusts_copy = !region.serves()
            && region.stand_in.is_none()
            && (region.revoked || region.cutoff != window.cutoff);
        if distrusts_copy || !is_trusted(window.stand_in) {
            window.end = Some(WindowEnd { until: at, signs_until: None });
            // A revocation does not depend on the clock of the node that verifies.
            for row in keys.keys.values_mut().filter(|row| row.window == Some(window.number)) {
                row.revoked_at.get_or_insert(at);
            }
            continue;
        }
        if window.end.is_none() && state.serving_stand_in(home) != Some(window.stand_in) {
            let until = at.plus(FAILOVER_WINDOW_AFTER);
            window.end = Some(WindowEnd { until, signs_until: Some(at.plus(RETURN_OVERLAP)) });
        }
        // Only a return has an overlap. In any other case, someone has decided against this stand-in.
        if let Some(end) = &mut window.end
            && !(region.serves() && is_declared(state, home, window.stand_in))
        {
            end.signs_until = None;
        }
    }
    keys.windows = List::new(windows).unwrap_or_default();
}

/// Gives the waiting keys of the stand-in on duty their window.
fn open_window(keys: &mut FailoverKeys, stand_in: RegionNumber, region: &RegionRow, at: UnixTime) {
    let waits = |row: &FailoverKeyRow| {
        row.stand_in == stand_in && row.window.is_none() && row.revoked_at.is_none()
    };
    // If the window is open, `enter` has put every later key into it.
    if keys.open_window().is_some() || !keys.keys.values().any(waits) {
        return;
    }
    let mut windows = keys.windows.items().to_vec();
    let number = windows.last().map_or(0, |last| last.number.saturating_add(1));
    if windows.len() >= FAILOVER_WINDOWS_MAX {
        let oldest = windows.remove(0);
        keys.keys.retain(|_, row| row.window != Some(oldest.number));
    }
    windows.push(FailoverWindow { number, stand_in, since: at, cutoff: region.cutoff, end: None });
    keys.windows = List::new(windows).unwrap_or_default();
    for row in keys.keys.values_mut().filter(|row| waits(row)) {
        row.window = Some(number);
    }
}

fn is_declared(state: &State, home: RegionNumber, stand_in: RegionNumber) -> bool {
    state.stand_ins(home).any(|declared| declared == stand_in)
}

/// Removes the keys that have ended. Their windows stay. No node enters such a key again, because a
/// process enters only the keys that it has just created.
pub(super) fn purge(state: &mut State, now: UnixTime) {
    let ended = state.failover_keys.iter().flat_map(|(home, keys)| {
        let is_ended = move |row: &FailoverKeyRow| {
            let until = keys.window_of(row).and_then(|window| window.end).map(|end| end.until);
            row.revoked_at.into_iter().chain(until).any(|end| is_past(end, now))
        };
        keys.keys.iter().filter(move |(_, row)| is_ended(row)).map(move |(kid, _)| (*home, *kid))
    });
    let ended: Vec<_> = ended.collect();
    for (home, kid) in ended {
        if let Some(keys) = Arc::make_mut(&mut state.failover_keys).get_mut(&home) {
            keys.keys.remove(&kid);
        }
    }
}
