//! Tests of key rotation: which key signs, and the steps that are due.

use super::*;

const HOUR: Ttl = Ttl::from_seconds(3_600);
const DAY: u64 = 86_400;
const DAILY: Periods =
    Periods { rotate_every: Ttl::from_seconds(24 * 3_600), overlap: HOUR, nodes: 1 };

/// A purpose without a spare key, and one with it.
const PLAIN: KeyPurpose = KeyPurpose::Response;
const SPARED: KeyPurpose = KeyPurpose::AccessToken;

fn at(seconds: u64) -> UnixTime {
    UnixTime::from_seconds(seconds)
}

#[test]
fn newest_eligible_key_signs() {
    let waits = Some(KeyState::Published);
    let signs = Some(KeyState::Active);
    let retired = Some(KeyState::Retired(at(9)));
    let revoked = Some(KeyState::Revoked(at(9)));
    for purpose in [PLAIN, SPARED] {
        assert_eq!(signing_position(purpose, [signs, signs, waits, None]), Some(1));
        assert_eq!(signing_position(purpose, [retired, waits]), Some(1));
        assert_eq!(signing_position(purpose, [retired, revoked]), None);
        assert_eq!(signing_position(purpose, []), None);
    }
    assert_eq!(signing_position(PLAIN, [retired, waits, None]), Some(2));
    assert_eq!(
        signing_position(SPARED, [retired, waits, None]),
        Some(1),
        "the newest is the spare"
    );
}

#[test]
fn without_an_active_key_the_longest_published_one_signs() {
    let waits = Some(KeyState::Published);
    let revoked = Some(KeyState::Revoked(at(9)));
    assert_eq!(signing_position(SPARED, [revoked, waits, waits, waits]), Some(1));
    assert_eq!(signing_position(SPARED, [revoked, waits, waits, None]), Some(1));
    assert_eq!(signing_position(SPARED, [None, waits, waits, waits]), Some(1), "it has ended");
}

#[test]
fn a_young_delegated_key_does_not_displace_a_key_that_services_have() {
    let signs = |made_at: Option<u64>, now| delegated_takes_over(at(DAY), made_at.map(at), at(now));
    assert!(!signs(Some(0), DAY + 1_019) && signs(Some(0), DAY + 1_020));
    assert!(signs(Some(DAY - 5), DAY), "the region is new");
    assert!(signs(None, DAY), "there is no other key");
}

fn kept(state: Option<KeyState>, since: u64) -> KeyFacts {
    KeyFacts { state, made_at: at(since), since: at(since), outdated: false }
}

fn signs(since: u64) -> KeyFacts {
    kept(Some(KeyState::Active), since)
}

fn waits(since: u64) -> KeyFacts {
    kept(Some(KeyState::Published), since)
}

const fn outdated(key: KeyFacts) -> KeyFacts {
    KeyFacts { outdated: true, ..key }
}

/// Returns the next steps if keys are replaced after a day.
fn daily_rotation_steps(
    purpose: KeyPurpose,
    keys: &[KeyFacts],
    elsewhere: &[UnixTime],
    now: u64,
) -> RotationSteps {
    let schedule = Schedule { periods: DAILY, now: at(now), common: at(now), revoked_at: None };
    next_steps(purpose, keys, elsewhere, &schedule)
}

fn is_due_at(purpose: KeyPurpose, keys: &[KeyFacts], now: u64) -> bool {
    daily_rotation_steps(purpose, keys, &[], now).due
}

#[test]
fn only_the_signing_key_rotates_by_age() {
    let due = |state, now| is_due_at(PLAIN, &[kept(state, 0)], now);
    assert!(due(Some(KeyState::Active), DAY) && !due(Some(KeyState::Active), DAY - 1));
    for state in [None, Some(KeyState::Published)] {
        assert!(!due(state, 99 * DAY), "{state:?}");
    }
}

#[test]
fn spare_key_is_created_when_missing_or_due() {
    assert!(is_due_at(SPARED, &[signs(0)], 0), "there is no spare");
    assert!(!is_due_at(SPARED, &[waits(0)], 99 * DAY), "no key signs yet");
    let both = [signs(0), waits(1)];
    assert!(!is_due_at(SPARED, &both, DAY) && is_due_at(SPARED, &both, DAY + 1));
    // The spare that was made for this signs soon.
    let three = [signs(0), waits(1), waits(DAY + 1)];
    assert!(!is_due_at(SPARED, &three, 99 * DAY));
    // A spare is younger than the key that signs, if the one before it was revoked.
    let renewed = [signs(0), waits(2 * DAY - 10)];
    assert!(!is_due_at(SPARED, &renewed, 2 * DAY - 1) && is_due_at(SPARED, &renewed, 2 * DAY));
}

#[test]
fn ended_keys_are_replaced_but_absent_ones_are_not() {
    for purpose in [PLAIN, SPARED] {
        let ended = [kept(Some(KeyState::Revoked(at(1))), 0)];
        let found = daily_rotation_steps(purpose, &ended, &[], 2);
        // The last key is kept until there is a new one.
        assert_eq!(found, RotationSteps { due: true, is_urgent: true, over: Vec::new() });
        assert_eq!(daily_rotation_steps(purpose, &[], &[], 99 * DAY), RotationSteps::default());
    }
}

#[test]
fn algorithm_change_waits_while_replaced_key_verifies() {
    let key = signs(0);
    assert!(is_due_at(PLAIN, &[outdated(key)], 3_600));
    assert!(!is_due_at(PLAIN, &[outdated(key)], 3_599) && !is_due_at(PLAIN, &[key], 3_600));
    let both = [outdated(signs(0)), outdated(waits(0))];
    assert!(is_due_at(SPARED, &both, 3_600) && !is_due_at(SPARED, &both, 3_599));
    // The spare has the right algorithm, and signs when it has a successor.
    let half = [outdated(signs(0)), waits(3_600)];
    assert!(is_due_at(SPARED, &half, 4_620) && !is_due_at(SPARED, &half, 4_619));
}

#[test]
fn node_replaces_a_key_of_another_node_once() {
    for (purpose, keys) in [(PLAIN, &[signs(0)][..]), (SPARED, &[signs(0), waits(0)])] {
        let due = |next, now| daily_rotation_steps(purpose, keys, &[at(next)], now).due;
        assert!(
            due(1_021, 1_081) && !due(1_021, 1_080),
            "those who share a key store find it first"
        );
        assert!(!due(1_020, 2_000), "it was made at the same time");
    }
}

#[test]
fn ended_keys_are_destroyed_and_unknown_ones_wait() {
    let next = signs(1_000);
    let before = |state| daily_rotation_steps(PLAIN, &[kept(state, 0), next], &[], 5_000).over;
    assert_eq!(before(Some(KeyState::Revoked(at(4_999)))), [0]);
    assert_eq!(before(Some(KeyState::Retired(at(4_999)))), [0]);
    assert_eq!(before(Some(KeyState::Retired(at(5_000)))), [0; 0]);
    // A region that joined a federation in between has published only its newest keys. They may be
    // old, but the ledger has known them only since then.
    for made_at in [at(0), at(1_000)] {
        let keys = [kept(None, 0), KeyFacts { made_at, ..next }];
        let unknown = |now| daily_rotation_steps(PLAIN, &keys, &[], now).over;
        assert_eq!(unknown(1_000 + 1_020 + 3_600), [0; 0]);
        assert_eq!(unknown(1_000 + 1_020 + 3_601), [0]);
    }
}

#[test]
fn a_key_is_destroyed_once_both_clocks_have_passed_its_end() {
    let over = |state, now, common| {
        let schedule =
            Schedule { periods: DAILY, now: at(now), common: at(common), revoked_at: None };
        next_steps(PLAIN, &[kept(state, 0), signs(1_000)], &[], &schedule).over
    };
    for state in [Some(KeyState::Retired(at(9_000))), None] {
        assert_eq!(over(state, 9_001, 9_001), [0], "{state:?}");
        assert_eq!(over(state, 4_000_000_000, 5_000), [0; 0], "{state:?}: its clock is ahead");
        assert_eq!(over(state, 5_000, 4_000_000_000), [0; 0], "{state:?}: replicated time is");
    }
}

#[test]
fn after_a_revocation_tokens_need_a_key_that_no_service_has_cached() {
    let is_due = |purpose, keys: &[KeyFacts]| {
        let now = at(200);
        let schedule = Schedule { periods: DAILY, now, common: now, revoked_at: Some(at(100)) };
        next_steps(purpose, keys, &[], &schedule).due
    };
    assert!(is_due(SPARED, &[signs(0), waits(99)]));
    assert!(is_due(KeyPurpose::AccessTokenDelegated, &[signs(0)]));
    assert!(!is_due(SPARED, &[signs(0), waits(141)]), "further revocations may follow");
    assert!(is_due(SPARED, &[signs(0), waits(140)]), "it signs only with a spare");
    assert!(is_due(SPARED, &[signs(0), waits(99), waits(100)]));
    assert!(!is_due(SPARED, &[signs(0), waits(100), waits(110)]));
    assert!(!is_due(SPARED, &[signs(101), waits(110)]), "a later key signs");
    assert!(!is_due(KeyPurpose::AccessTokenDelegated, &[signs(0), waits(100)]));
    assert!(!is_due(SPARED, &[signs(0), waits(99), kept(None, 99)]), "it is being published");
    assert!(!is_due(PLAIN, &[signs(0)]));
    assert!(is_due(SPARED, &[signs(0), waits(1), waits(99)]));
    assert!(!is_due(SPARED, &[signs(0), waits(1), waits(2), waits(99)]), "enough keys wait");
    assert!(!is_due(KeyPurpose::AccessTokenDelegated, &[signs(0), waits(99)]), "one waits");
}

#[test]
fn only_a_missing_key_is_urgent() {
    let steps = |keys: &[KeyFacts]| {
        let steps = daily_rotation_steps(SPARED, keys, &[], 2 * DAY);
        (steps.due, steps.is_urgent)
    };
    assert_eq!(steps(&[signs(0), waits(0)]), (true, false));
    assert_eq!(steps(&[signs(0), kept(Some(KeyState::Revoked(at(1))), 0)]), (true, true));
}

#[test]
fn evidence_keys_have_a_slower_schedule() {
    for purpose in [KeyPurpose::Audit, KeyPurpose::Witness] {
        assert!(!is_due_at(purpose, &[signs(0)], 30 * DAY - 1), "{purpose:?}");
        assert!(is_due_at(purpose, &[signs(0)], 30 * DAY), "{purpose:?}");
    }
}

#[test]
fn restart_of_another_node_replaces_no_delegated_key() {
    let purpose = KeyPurpose::AccessTokenDelegated;
    assert!(!daily_rotation_steps(purpose, &[signs(0)], &[at(1_021)], 2_000).due);
}

#[test]
fn delegated_keys_that_the_ledger_has_forgotten_end() {
    let keys = [kept(None, 0), kept(None, 4 * 3_600), signs(2 * DAY)];
    let periods = Periods { overlap: Ttl::from_seconds(30 * 86_400), ..DAILY };
    let now = at(2 * DAY);
    let schedule = Schedule { periods, now, common: now, revoked_at: None };
    assert_eq!(next_steps(KeyPurpose::AccessTokenDelegated, &keys, &[], &schedule).over, [0, 1]);
}

/// Returns the number of keys of a purpose that exist at a time, if each stays for `kept` seconds
/// after it was retired.
fn keys_at_a_time(purpose: KeyPurpose, periods: &Periods, kept: u64) -> u64 {
    // A key is retired at most 19 minutes after the next one was published.
    let life = signs_until(purpose, at(0), periods).seconds() + 19 * 60 + kept;
    life.div_ceil(periods.replaced_after(purpose).seconds().into())
}

/// The figures are those of `node/docs/reference/limits.md`.
#[test]
fn no_setting_fills_the_table_of_keys_or_the_jwk_set() {
    let margin = u64::from(PURGE_MARGIN.seconds());
    let evidence_kept = u64::from(crate::rules::EVIDENCE_KEPT.seconds());
    let stored =
        || KeyPurpose::ALL.into_iter().filter(|of| *of != KeyPurpose::AccessTokenDelegated);
    let hours = |last: u32| (1..=last).map(|hours| Ttl::from_seconds(hours * 3_600));
    let mut most_rows = 0_u64;
    let mut most_published = 0_u64;
    for rotate_every in hours(31 * 24).step_by(5).chain([Ttl::from_seconds(365 * 86_400)]) {
        for overlap in hours(30 * 24) {
            let periods = Periods { rotate_every, overlap, nodes: 1 };
            let overlap = u64::from(overlap.seconds());
            let rows = stored().map(|purpose| {
                let longer = if purpose.signs_heads() { evidence_kept } else { 0 };
                keys_at_a_time(purpose, &periods, overlap + longer + margin)
            });
            most_rows = most_rows.max(rows.sum::<u64>());
            let published = stored().filter(|purpose| !purpose.signs_heads());
            let published = published.map(|purpose| keys_at_a_time(purpose, &periods, overlap));
            most_published = most_published.max(published.sum::<u64>());
        }
    }
    assert_eq!((most_rows, most_published), (93, 57));
    assert!(most_rows * 2 < crate::KEYS_PER_REGION_MAX as u64);
    let in_jwk_set = most_published + DELEGATED_PER_REGION_MAX as u64;
    assert!(in_jwk_set < exequatur_verify::jose::JWK_SET_KEYS_MAX as u64);
}

#[test]
fn delegated_keys_of_sixteen_nodes_fit_their_table() {
    let kept = DELEGATED_LIFETIME.seconds() + PURGE_MARGIN.seconds();
    let period = |rotate_every, nodes| {
        let periods = Periods { rotate_every, overlap: HOUR, nodes };
        periods.replaced_after(KeyPurpose::AccessTokenDelegated)
    };
    for nodes in 1..=16 {
        for rotate_every in [HOUR, DAILY.rotate_every] {
            let rows = nodes * kept.div_ceil(period(rotate_every, nodes).seconds()) as usize;
            assert!(rows <= DELEGATED_PER_REGION_MAX, "{rows} rows for {nodes} nodes");
        }
    }
    assert_eq!(period(HOUR, 1), HOUR);
    assert_eq!(period(DAILY.rotate_every, 3), DELEGATED_FOR);
}
