//! Rules for the table of keys: a key is published before it signs, acknowledged by every node that
//! verifies with it, activated, then retired or revoked.

use exequatur_core::{
    fixed::List,
    region::RegionNumber,
    time::{Ttl, UnixTime},
};
use exequatur_verify::jose::from_base64url;

use super::{
    Case, Judgement, Verdict,
    effect::Effect,
    failover_keys,
    regions::check_proposer_in_service,
    together::{RequiredRegions, both},
};
use crate::{
    AcknowledgeKey, ActivateKey, KeyAlgorithm, KeyPurpose, KeyThumbprint, LedgerKey, Objection,
    PublishKey, RetireKey, RevokeKey,
    membership::{NodeId, TEST_LEVEL},
    state::{KeyRow, KeyState, PendingAction, State},
};

/// The maximum number of keys of a region, including revoked keys, which are never removed. Rotation
/// needs up to 93 rows; the rest is room for revoked keys, and for keys that operators replace early.
pub const KEYS_PER_REGION_MAX: usize = 1_024;
/// The maximum number of delegated keys of a region. They exist only in memory, and the ledger
/// removes them after a day. With a separate limit, a node that restarts again and again takes no
/// room from other keys.
pub(crate) const DELEGATED_PER_REGION_MAX: usize = 32;
/// The time after which acknowledgements from a majority of regions are enough to activate a key,
/// in replicated time. Otherwise, a region that is down for long would prevent the others from
/// rotating keys.
pub const ACTIVATION_WAIT: Ttl = Ttl::from_seconds(15 * 60);
/// The maximum time until the end of a retired key. Nothing that it signed is valid for longer.
pub const KEY_LIFETIME_MAX: Ttl = Ttl::from_seconds(400 * 24 * 3_600);

/// Returns the maximum number of a region's keys at a feature level, without delegated keys.
pub(crate) const fn keys_max(level: u16) -> usize {
    if level == TEST_LEVEL { 2 * KEYS_PER_REGION_MAX } else { KEYS_PER_REGION_MAX }
}

/// Judges the publication of a region's own key.
pub(super) fn publish(case: &Case<'_>, command: &PublishKey) -> Judgement {
    let region = case.header.region;
    if let Some(row) = case.state.keys.get(&(region, command.kid)) {
        // A retired or revoked key must not become usable by being published again.
        let same = (row.purpose, row.algorithm, &row.key)
            == (command.purpose, command.algorithm, &command.key)
            && row.is_current();
        return if same { Ok(Verdict::duplicate()) } else { Err(Objection::Conflict) };
    }
    check_key(&command.key, command.algorithm, command.kid)?;
    if !suits(command) {
        return Err(Objection::Invalid);
    }
    // A failover key signs only under the issuer of another region.
    if failover_keys::find(case.state, region, command.kid).is_some() {
        return Err(Objection::Conflict);
    }
    // Several regions may publish the same key. Keys are looked up by region, so a region gains
    // nothing from another region's key. If only the first region could publish a key, any region
    // could publish one from another region's JWK set and prevent that region from signing. Keys
    // that sign heads must be unique: a cosignature names no region, so its key identifies the
    // region.
    let elsewhere = |other: &RegionNumber| {
        let row = case.state.keys.get(&(*other, command.kid));
        row.is_some_and(|row| row.purpose.signs_heads())
    };
    if command.purpose.signs_heads() && case.state.regions.keys().any(elsewhere) {
        return Err(Objection::Conflict);
    }
    let delegated = command.purpose == KeyPurpose::AccessTokenDelegated;
    let alike = |row: &&KeyRow| (row.purpose == KeyPurpose::AccessTokenDelegated) == delegated;
    let max = if delegated { DELEGATED_PER_REGION_MAX } else { keys_max(case.federation.level) };
    if region_keys(case.state, region).filter(alike).count() >= max {
        return Err(Objection::TableFull);
    }
    Ok(put(
        region,
        command.kid,
        KeyRow {
            purpose: command.purpose,
            algorithm: command.algorithm,
            key: command.key.clone(),
            state: KeyState::Published,
            published_at: case.now,
            activated_at: None,
            acknowledged: List::empty(),
        },
    ))
}

/// Checks that a key is valid and can sign with `algorithm`. `kid` must be its thumbprint, so that it
/// cannot name another key.
pub(super) fn check_key(
    key: &LedgerKey,
    algorithm: KeyAlgorithm,
    kid: KeyThumbprint,
) -> Result<(), Objection> {
    let public = key.to_public().map_err(|_| Objection::Invalid)?;
    let thumbprint = from_base64url(public.thumbprint().as_str());
    let fits = public.signing_algorithms().contains(&algorithm.to_jose());
    if fits && thumbprint.as_deref() == Some(kid.bytes()) {
        Ok(())
    } else {
        Err(Objection::Invalid)
    }
}

/// Judges a node's acknowledgement of a key. The node must belong to the proposing region.
pub(super) fn acknowledge(case: &Case<'_>, command: &AcknowledgeKey) -> Judgement {
    // A region must not acknowledge for the nodes of another one, which may lack the key.
    let member = case.state.members.get(&command.node).ok_or(Objection::UnknownNode)?;
    if member.region != case.header.region {
        return Err(Objection::NotAuthorised);
    }
    let row = key(case, command.region, command.kid)?;
    // Acknowledgements are needed only until the key signs.
    if row.state == KeyState::Active || row.acknowledged.items().contains(&command.node) {
        return Ok(Verdict::duplicate());
    }
    if row.state != KeyState::Published {
        return Err(Objection::WrongState);
    }
    let mut nodes: Vec<NodeId> = row.acknowledged.items().to_vec();
    nodes.push(command.node);
    nodes.sort_unstable();
    let acknowledged = List::new(nodes).map_err(|_| Objection::TableFull)?;
    Ok(put(command.region, command.kid, KeyRow { acknowledged, ..row.clone() }))
}

/// Judges the activation of a key, which requires that all verifiers have it.
pub(super) fn activate(case: &Case<'_>, command: &ActivateKey) -> Judgement {
    let region = case.header.region;
    let row = key(case, region, command.kid)?;
    match row.state {
        KeyState::Active => return Ok(Verdict::duplicate()),
        KeyState::Published => {}
        KeyState::Retired(_) | KeyState::Revoked(_) => return Err(Objection::WrongState),
    }
    if !may_sign(case.state, region, row, case.now) {
        return Err(Objection::NotReady);
    }
    let next = KeyRow {
        state: KeyState::Active,
        activated_at: Some(case.now),
        acknowledged: List::empty(),
        ..row.clone()
    };
    Ok(put(region, command.kid, next))
}

/// Returns whether a published key may sign. All nodes of all active regions must have acknowledged
/// it. One node each of a majority of these regions is enough after [`ACTIVATION_WAIT`], or if the
/// region's keys of this purpose were revoked and none signs now: a machine that was replaced stays a
/// member for a while, and acknowledges nothing.
pub(crate) fn may_sign(state: &State, region: RegionNumber, row: &KeyRow, now: UnixTime) -> bool {
    let has = |node| row.acknowledged.items().contains(&node);
    let active = state.active().count();
    let everywhere = state.active().all(|region| state.nodes(region).all(has));
    let reached = state.active().filter(|region| state.nodes(*region).any(has)).count();
    let waited = row.published_at.plus(ACTIVATION_WAIT) <= now;
    let enough = waited || lacks_signing_key(state, region, row.purpose);
    everywhere || (reached > active / 2 && enough)
}

/// Judges the retirement of a key. Its end can be postponed, but never brought forward. To end a
/// key earlier, a region revokes it.
pub(super) fn retire(case: &Case<'_>, command: &RetireKey) -> Judgement {
    let region = case.header.region;
    let row = key(case, region, command.kid)?;
    let until = command.verifies_until.min(case.now.plus(KEY_LIFETIME_MAX));
    match row.state {
        KeyState::Revoked(_) => return Err(Objection::WrongState),
        KeyState::Retired(before) if until <= before => return Ok(Verdict::duplicate()),
        KeyState::Retired(_) | KeyState::Published | KeyState::Active => {}
    }
    if until < case.now {
        return Err(Objection::Expired);
    }
    let state = KeyState::Retired(until);
    Ok(put(region, command.kid, KeyRow { state, acknowledged: List::empty(), ..row.clone() }))
}

/// Judges the revocation of a key, by its own region, by two others, or by the only other one.
pub(super) fn revoke(case: &Case<'_>, command: &RevokeKey) -> Judgement {
    let Ok(row) = key(case, command.region, command.kid) else {
        return failover_keys::revoke(case, command);
    };
    let itself = command.region == case.header.region;
    if !itself {
        check_proposer_in_service(case)?;
    }
    if matches!(row.state, KeyState::Revoked(_)) {
        return Ok(Verdict::duplicate());
    }
    let state = KeyState::Revoked(case.now);
    let next = KeyRow { state, acknowledged: List::empty(), ..row.clone() };
    let action = PendingAction::RevokeKey(*command);
    let effect = Effect::Key(command.region, command.kid, Box::new(next));
    // A region need not wait for a second one to revoke its own stolen key.
    if itself {
        return Ok(Verdict { settles: Some(action), ..Verdict::take(effect) });
    }
    both(case, action, RequiredRegions::Others(command.region), effect)
}

/// Returns a region's key of this purpose that is neither retired nor revoked.
pub(super) fn current_key<'a>(
    case: &Case<'a>,
    region: RegionNumber,
    kid: KeyThumbprint,
    purpose: KeyPurpose,
) -> Result<&'a LedgerKey, Objection> {
    let row = key(case, region, kid)?;
    if row.purpose != purpose || !row.is_current() {
        return Err(Objection::WrongState);
    }
    Ok(&row.key)
}

fn put(region: RegionNumber, kid: KeyThumbprint, row: KeyRow) -> Verdict {
    Verdict::take(Effect::Key(region, kid, Box::new(row)))
}

fn key<'a>(
    case: &Case<'a>,
    region: RegionNumber,
    kid: KeyThumbprint,
) -> Result<&'a KeyRow, Objection> {
    case.state.keys.get(&(region, kid)).ok_or(Objection::Unknown)
}

fn region_keys(state: &State, region: RegionNumber) -> impl Iterator<Item = &KeyRow> {
    let first = (region, exequatur_core::fixed::FixedBytes([0; 32]));
    let last = (region, exequatur_core::fixed::FixedBytes([0xff; 32]));
    state.keys.range(first..=last).map(|(_, row)| row)
}

/// Checks whether the key's type suits its purpose. RSA keys are only for access tokens, for
/// resource servers that support nothing else. Their signatures are too long for checkpoints in the
/// ledger.
fn suits(command: &PublishKey) -> bool {
    match command.key {
        LedgerKey::P256(_) | LedgerKey::Ed25519(_) => true,
        LedgerKey::Rsa2048(_) | LedgerKey::Rsa3072(_) => {
            KeyPurpose::OF_TOKENS.contains(&command.purpose)
        }
    }
}

/// Returns whether a key of the purpose was revoked and no other one signs. The next key should
/// then sign as soon as possible.
fn lacks_signing_key(state: &State, region: RegionNumber, purpose: KeyPurpose) -> bool {
    let states =
        || region_keys(state, region).filter(|row| row.purpose == purpose).map(|r| r.state);
    states().any(|state| matches!(state, KeyState::Revoked(_)))
        && !states().any(|state| state == KeyState::Active)
}
