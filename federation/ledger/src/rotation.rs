//! Key rotation of a region: a new key is published before it signs, so that all verifiers have it.
//! The old key verifies until the last token that it signed has expired.
//!
//! Keys for access tokens take turns: the newest one is published as a spare
//! ([`KeyPurpose::has_spare`]). The spare signs when the signing key is revoked, or when services have
//! the next spare too. So a rotation leaves no moment in which a revocation finds only a young key.
//!
//! Some services, such as Kubernetes and Vault, fetch the JWK set only for a token of a key that they
//! do not know. So a revocation starts a rotation, which ends when a later key signs access tokens. The
//! end of a failover window counts as a revocation.
//!
//! These rules decide what a node proposes. The ledger's own rules do not contain them, so nodes of
//! different releases may disagree about them.

use std::cmp::Ordering;

use exequatur_core::time::{Ttl, UnixTime};

use crate::{KeyPurpose, KeyState, PURGE_MARGIN, rules::DELEGATED_PER_REGION_MAX};

/// The time for which a key is published before it replaces another signing key.
///
/// Services are promised 15 minutes. jwx caches the JWK set for that long whatever its `max-age` is, and
/// does not fetch it for an unknown key. Its timer adds to that (922 s were measured with jwx 3.4), and
/// every node must learn of the key first, so there is a margin of two minutes.
pub const PUBLISHED_BEFORE: Ttl = Ttl::from_seconds(17 * 60);

/// The time after which the first key since a revocation gets a successor. Operators often revoke several
/// keys in a row, and each revocation would otherwise cost two new keys.
const REVOCATIONS_END_WITHIN: Ttl = Ttl::from_seconds(60);

/// The number of waiting keys of one purpose and key store from which on a revocation adds none: the
/// spare, a key from after a revocation, and the spare of that one.
///
/// A key waits for [`PUBLISHED_BEFORE`], and revocations may come much faster. The key for a further one
/// is created when one of these signs.
pub const WAITING_MAX: usize = 3;

/// The age at which a delegated key is replaced in a region of up to three nodes. Such a key exists
/// only in memory, and signs instead of the key store's key.
pub const DELEGATED_FOR: Ttl = Ttl::from_seconds(4 * 3_600);

/// The time for which a delegated key verifies, even if its region does not retire it.
pub const DELEGATED_LIFETIME: Ttl = Ttl::from_seconds(24 * 3_600);

/// The age up to which a delegated key may sign. The last tokens that it signs are valid for an
/// hour at most.
pub const DELEGATED_SIGNS: Ttl = Ttl::from_seconds(22 * 3_600);

/// The shortest time for which a key signs tree heads of audit logs. The ledger keeps such a key
/// for 400 days after its end, so a shorter time would fill the table of keys. Little is lost: a
/// head needs the cosignatures of other regions too, and a key that may be stolen is revoked.
pub const EVIDENCE_SIGNS_MIN: Ttl = Ttl::from_seconds(30 * 86_400);

/// The maximum number of times that a key is replaced within `overlap`. Each replaced key stays in
/// the JWK set for that time, and verifiers refuse a set of more than 100 keys.
pub const ROTATIONS_PER_OVERLAP_MAX: u32 = 7;

/// The time for which a delegated key takes a row of the ledger, rounded up to hours.
const DELEGATED_KEPT: Ttl = Ttl::from_seconds(26 * 3_600);
/// The number of rows for delegated keys that rotation may take. The others are for restarts, each
/// of which creates a key.
pub(crate) const DELEGATED_ROTATED_MAX: u32 = 26;

const _: () = {
    assert!(DELEGATED_LIFETIME.seconds() + PURGE_MARGIN.seconds() < DELEGATED_KEPT.seconds());
    assert!((DELEGATED_ROTATED_MAX as usize) < DELEGATED_PER_REGION_MAX);
    // Even the longest period ends while the key may still sign.
    assert!(DELEGATED_KEPT.seconds() / 2 + PUBLISHED_BEFORE.seconds() < DELEGATED_SIGNS.seconds());
};

/// Everything that decides how often a region replaces its keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Periods {
    /// The age at which the region wants a key to be replaced.
    pub rotate_every: Ttl,
    /// The time for which a replaced key verifies.
    pub overlap: Ttl,
    /// The number of the region's nodes. Each has delegated keys of its own.
    pub nodes: usize,
}

impl Periods {
    /// Returns the age at which a key of this purpose is replaced: `rotate_every`, or the shortest
    /// period at which the keys fit into the ledger and the JWK set. A key that was a spare counts from
    /// the time at which it began to sign.
    #[must_use]
    pub fn replaced_after(&self, purpose: KeyPurpose) -> Ttl {
        if purpose == KeyPurpose::AccessTokenDelegated {
            let nodes = u32::try_from(self.nodes).unwrap_or(u32::MAX).max(1);
            // A node needs a second row while its next key waits.
            let rows = (DELEGATED_ROTATED_MAX / nodes).max(2);
            let shortest = Ttl::from_seconds(DELEGATED_KEPT.seconds().div_ceil(rows));
            return self.rotate_every.min(DELEGATED_FOR).max(shortest);
        }
        let shortest =
            if purpose.signs_heads() { EVIDENCE_SIGNS_MIN } else { shortest_period(self.overlap) };
        self.rotate_every.max(shortest)
    }
}

/// Returns the shortest period of rotation for the key store's keys in the JWK set, if each verifies
/// for `overlap` after its end.
#[must_use]
pub const fn shortest_period(overlap: Ttl) -> Ttl {
    Ttl::from_seconds(overlap.seconds().div_ceil(ROTATIONS_PER_OVERLAP_MAX))
}

/// Returns the time until which a key of this purpose signs if it was published at `since`. A key
/// that is published as a spare first waits for as long as it signs afterwards.
#[must_use]
pub fn signs_until(purpose: KeyPurpose, since: UnixTime, periods: &Periods) -> UnixTime {
    let period = periods.replaced_after(purpose);
    let waits = if purpose.has_spare() { period } else { Ttl::default() };
    since.plus(waits).plus(period)
}

/// Returns the time at which age makes another key due. `signing` and `newest` are the times at which
/// the key that signs and the newest one were published.
#[must_use]
pub fn due_at(
    purpose: KeyPurpose,
    signing: UnixTime,
    newest: UnixTime,
    periods: &Periods,
) -> UnixTime {
    newest.plus(periods.replaced_after(purpose)).min(signs_until(purpose, signing, periods))
}

/// Returns the time from which services with default settings have a key that was published at `since`.
#[must_use]
pub const fn known_from(since: UnixTime) -> UnixTime {
    since.plus(PUBLISHED_BEFORE)
}

/// Returns whether an active delegated key signs at `common`, in replicated time. `stored_made_at` is the
/// creation time of the key store's key that would sign otherwise.
///
/// A ledger activates a delegated key at once if no other key is active, as after a recovery or when the
/// region joins a federation. Services then have only the key store's key, unless that is new too.
#[must_use]
pub fn delegated_takes_over(
    since: UnixTime,
    stored_made_at: Option<UnixTime>,
    common: UnixTime,
) -> bool {
    known_from(since) <= common || stored_made_at.is_none_or(|made_at| since < known_from(made_at))
}

/// The time that nodes with a shared key store need to find a key that one of them created.
const SHARED_WITHIN: Ttl = Ttl::from_seconds(60);

/// Returns the position of the key that signs among the keys of one purpose, which are ordered from
/// the oldest to the newest. This is the newest active key or, if there is none, the key that
/// becomes active next. `None` stands for a key that the federation does not know.
#[must_use]
pub fn signing_position(
    purpose: KeyPurpose,
    states: impl IntoIterator<Item = Option<KeyState>>,
) -> Option<usize> {
    let mut active = None;
    let mut newest = None;
    let mut before = None;
    let mut first_published = None;
    for (position, state) in states.into_iter().enumerate() {
        match state {
            Some(KeyState::Active) => active = Some(position),
            None | Some(KeyState::Published) => before = newest.replace(position),
            Some(KeyState::Retired(_) | KeyState::Revoked(_)) => {}
        }
        if state == Some(KeyState::Published) {
            first_published.get_or_insert(position);
        }
    }
    // Caches are most likely to contain the key that was published first. The newest key remains the
    // spare.
    let oldest = before.into_iter().chain(first_published).min();
    active.or(oldest.filter(|_| purpose.has_spare())).or(newest)
}

/// The next steps for the keys of one purpose.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RotationSteps {
    /// `true` if a new key must be created.
    pub due: bool,
    /// `true` if that key makes up for a revoked or missing one, and so must not wait.
    pub is_urgent: bool,
    /// The positions of the keys to be destroyed. Nothing that they signed can still be valid.
    pub over: Vec<usize>,
}

/// A key in a key store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyFacts {
    /// The state of the key; `None` if the federation does not know it.
    pub state: Option<KeyState>,
    /// The time at which the key was created.
    pub made_at: UnixTime,
    /// The time at which the key was published, in replicated time.
    pub since: UnixTime,
    /// `true` if the key has another algorithm than the required one.
    pub outdated: bool,
}

/// The schedule of key rotation, and the current time.
#[derive(Clone, Copy, Debug)]
pub struct Schedule {
    /// How often keys are replaced.
    pub periods: Periods,
    /// The time of the node's clock.
    pub now: UnixTime,
    /// Replicated time.
    pub common: UnixTime,
    /// The time of the revocation that a later key must follow. See
    /// [`Ledger::revocation_to_follow`](crate::Ledger::revocation_to_follow).
    pub revoked_at: Option<UnixTime>,
}

/// Returns the next steps for the keys of one purpose, which are ordered from the oldest to the
/// newest. `elsewhere` contains the publication times of the region's current keys that are in
/// other key stores.
#[must_use]
pub fn next_steps(
    purpose: KeyPurpose,
    keys: &[KeyFacts],
    elsewhere: &[UnixTime],
    schedule: &Schedule,
) -> RotationSteps {
    let Schedule { periods, now, common, .. } = *schedule;
    let newest = keys.iter().rfind(|key| is_current(key.state));
    let need = match newest {
        // All keys have ended, so a new one is due. If there never was a key, this is a fault, and
        // no key is created.
        None => (!keys.is_empty()).then_some(Need::Urgent),
        Some(newest) => need_for_key(purpose, keys, newest, elsewhere, schedule),
    };
    let next = keys.iter().skip(1).map(Some).chain([None]);
    // A destroyed key cannot be restored, and either clock may be wrong. Both must have passed the
    // end.
    let past = now.min(common);
    let over = keys.iter().zip(next).map(|(key, next)| match key.state {
        Some(state) => newest.is_some() && is_over(state, past),
        // The ledger no longer knows the key, or the key was created before the region joined. The
        // key is over when everything that it signed has expired.
        None => next.is_some_and(|next| {
            let replaced = next.made_at.max(next.since).plus(PUBLISHED_BEFORE);
            // The ledger removes delegated keys by age, so it may have forgotten the next one too.
            let has_expired = purpose == KeyPurpose::AccessTokenDelegated
                && key.made_at.plus(DELEGATED_LIFETIME) < past;
            has_expired || (next.state.is_some() && replaced.plus(periods.overlap) < past)
        }),
    });
    let over = over.enumerate().filter_map(|(position, over)| over.then_some(position)).collect();
    RotationSteps { due: need.is_some(), is_urgent: need == Some(Need::Urgent), over }
}

/// How soon another key is needed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Need {
    /// The present keys work until then.
    Routine,
    /// A key was revoked, or is missing.
    Urgent,
}

/// Returns `None` if no other key must be created. `newest` is the newest key that signs or may sign
/// later.
fn need_for_key(
    purpose: KeyPurpose,
    keys: &[KeyFacts],
    newest: &KeyFacts,
    elsewhere: &[UnixTime],
    schedule: &Schedule,
) -> Option<Need> {
    let Schedule { periods, common, .. } = *schedule;
    // No key signs yet. One is waiting to be activated, and a further key would not help.
    let signs = keys.iter().rfind(|key| key.state == Some(KeyState::Active))?;
    let current = keys.iter().rev().filter(|key| is_current(key.state));
    let waiting = current.take_while(|key| key.state != Some(KeyState::Active)).count();
    let waiting_max = if purpose.has_spare() { WAITING_MAX } else { 1 };
    if let Some(revoked_at) = schedule.revoked_at
        && waiting < waiting_max
        && newest.state.is_some()
        && KeyPurpose::OF_TOKENS.contains(&purpose)
    {
        // Services may have fetched all keys of this purpose together with the revoked one.
        let is_cached = newest.since < revoked_at;
        // A later key makes them drop the revoked one when it signs, and for that it needs a spare. Of two
        // events in the same second, either may be the first.
        let later = keys
            .iter()
            .filter(|key| key.state == Some(KeyState::Published) && revoked_at <= key.since);
        let lacks_spare = purpose.has_spare()
            && signs.since <= revoked_at
            && later.count() == 1
            && newest.since.plus(REVOCATIONS_END_WITHIN) <= common;
        if is_cached || lacks_spare {
            return Some(Need::Urgent);
        }
    }
    match waiting.cmp(&usize::from(purpose.has_spare())) {
        // The spare is missing.
        Ordering::Less => return Some(Need::Urgent),
        Ordering::Equal => {}
        // No further key is created while one waits to become active, however long this takes.
        Ordering::Greater => return None,
    }
    let older_than = |age: Ttl| newest.since.plus(age) <= common;
    // Another node with its own key store has replaced the key, and will soon retire this one.
    // Delegated keys are retired by their age alone. If they followed each other, every restart would
    // cost a row for each node.
    let left_behind = purpose != KeyPurpose::AccessTokenDelegated
        && elsewhere.iter().any(|next| {
            newest.since.plus(PUBLISHED_BEFORE) < *next && next.plus(SHARED_WITHIN) <= common
        });
    // Nodes that require different algorithms must not replace each other's keys at once. A spare
    // with the required algorithm only needs a successor to sign.
    let outdated = if newest.outdated {
        older_than(periods.overlap)
    } else {
        signs.outdated && older_than(PUBLISHED_BEFORE)
    };
    let is_old = due_at(purpose, signs.since, newest.since, &periods) <= common;
    (is_old || outdated || left_behind).then_some(Need::Routine)
}

/// Returns whether a key signs now or may sign later.
#[must_use]
pub const fn is_current(state: Option<KeyState>) -> bool {
    matches!(state, None | Some(KeyState::Published | KeyState::Active))
}

/// Returns whether nothing that a key signed can still be valid. Such a key is only a risk.
#[must_use]
pub const fn is_over(state: KeyState, now: UnixTime) -> bool {
    match state {
        KeyState::Published | KeyState::Active => false,
        KeyState::Retired(until) => until.seconds() < now.seconds(),
        KeyState::Revoked(_) => true,
    }
}

#[cfg(test)]
#[path = "rotation_test.rs"]
mod tests;
