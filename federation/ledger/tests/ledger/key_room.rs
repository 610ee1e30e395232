//! Tests that rotation does not fill the table of keys, and what happens if it is full.

use exequatur_core::time::{Ttl, UnixTime};
use exequatur_ledger::{
    Bearer, Command, Join, KEYS_PER_REGION_MAX, KeyAlgorithm, KeyPurpose, KeyState, KeyThumbprint,
    NoRoomForKey, Objection, Outcome, OwnKey, OwnState, RaiseLevel, RevokeKey,
    membership::{LevelRange, NodeDescription, TEST_LEVEL},
    rotation::{KeyFacts, Schedule, next_steps},
};

use super::{
    failover_keys::{bring_back, enter, hand_over},
    world::{World, description, kid, ledger_key, node, publish, refused, region, signed_ticket},
};

/// Publishes keys of the first region until the ledger has this number.
fn fill(world: &mut World, purpose: KeyPurpose, rows: usize) {
    for number in world.ledger.keys().count()..rows {
        let command = Command::PublishKey(publish(&format!("key {number}"), purpose));
        assert_eq!(world.propose(1, command), Outcome::Applied);
    }
}

#[test]
fn last_rows_are_for_purposes_without_a_key() {
    let mut world = World::new(2, 1);
    let fits = |world: &World, purpose| world.ledger.check_room_for_key(region(1), purpose).is_ok();
    fill(&mut world, KeyPurpose::Audit, KEYS_PER_REGION_MAX - 65);
    assert!(fits(&world, KeyPurpose::Audit));
    fill(&mut world, KeyPurpose::Audit, KEYS_PER_REGION_MAX - 64);
    assert!(!world.ledger.key_room(region(1)).allows_rotation());
    assert!(world.ledger.key_room(region(2)).allows_rotation());
    assert!(!fits(&world, KeyPurpose::Audit) && fits(&world, KeyPurpose::AccessToken));
    fill(&mut world, KeyPurpose::Audit, KEYS_PER_REGION_MAX);
    assert!(!fits(&world, KeyPurpose::AccessToken));
}

#[test]
fn a_rule_of_the_next_level_waits_until_that_level_is_in_force() {
    let mut world = World::new(1, 1);
    fill(&mut world, KeyPurpose::Audit, KEYS_PER_REGION_MAX);
    let next = || Command::PublishKey(publish("next", KeyPurpose::AccessToken));
    assert_eq!(world.propose(1, next()), refused(Objection::TableFull));
    let usage = |world: &World| {
        world.ledger.table_usage().into_iter().find(|usage| usage.table == "keys").unwrap()
    };
    let advice = "`exequatur keys rotate` less often";
    assert!(usage(&world).is_high() && usage(&world).remedy.contains(advice));
    let error = world.ledger.check_room_for_key(region(1), KeyPurpose::Audit).unwrap_err();
    assert!(error.to_string().contains(advice), "{error}");

    let levels = LevelRange { lowest: 1, highest: TEST_LEVEL };
    let ticket = signed_ticket(NodeDescription { levels, ..description(1, 0) });
    world.propose(1, Command::Join(Join { ticket }));
    for level in 1..TEST_LEVEL {
        let early = world.make_at_level(1, level, next());
        assert_eq!(world.apply(&early), refused(Objection::TableFull));
        let raise =
            world.make_at_level(1, level, Command::RaiseLevel(RaiseLevel { level: level + 1 }));
        assert_eq!(world.apply(&raise), Outcome::Applied);
    }

    assert!(!usage(&world).is_high());
    assert_eq!(world.ledger.check_room_for_key(region(1), KeyPurpose::Audit), Ok(()));
    let proposal = world.make_at_level(1, TEST_LEVEL, next());
    assert_eq!(world.apply(&proposal), Outcome::Applied);
    assert_eq!(world.ledger.keys().count(), KEYS_PER_REGION_MAX + 1, "no key was forgotten");
}

#[test]
fn delegated_keys_take_no_room_of_the_others() {
    let mut world = World::new(1, 1);
    fill(&mut world, KeyPurpose::AccessTokenDelegated, 3);
    assert_eq!(world.ledger.key_room(region(1)).rows, 0);
}

#[test]
fn operators_cannot_overfill_the_jwk_set() {
    let mut world = World::new(1, 1);
    let check = |world: &World| world.ledger.check_room_for_key(region(1), KeyPurpose::Response);
    fill(&mut world, KeyPurpose::Response, 89);
    assert_eq!(check(&world), Ok(()));
    fill(&mut world, KeyPurpose::Response, 90);
    assert_eq!(check(&world), Err(NoRoomForKey::JwkSet(90)));
}

fn revoke(world: &mut World, kid: KeyThumbprint) {
    let command = Command::RevokeKey(RevokeKey { region: region(1), kid });
    assert_eq!(world.propose(1, command), Outcome::Applied);
}

/// Returns a region whose only key is revoked.
fn with_revoked_key(purpose: KeyPurpose) -> World {
    let mut world = World::new(1, 1);
    world.activate(1, "stolen", purpose);
    revoke(&mut world, kid(&ledger_key("stolen")));
    world
}

fn to_follow(world: &World) -> Option<UnixTime> {
    world.ledger.revocation_to_follow(region(1), KeyPurpose::AccessToken)
}

#[test]
fn only_a_revocation_in_the_set_for_tokens_starts_a_rotation() {
    for (purpose, expected) in [
        (KeyPurpose::AccessToken, true),
        (KeyPurpose::Response, true),
        (KeyPurpose::StatusList, false),
        (KeyPurpose::BorderGrant, false),
        (KeyPurpose::Audit, false),
    ] {
        let world = with_revoked_key(purpose);
        let found = to_follow(&world).is_some();
        assert_eq!(found, expected, "{purpose:?}");
    }
}

#[test]
fn a_revocation_starts_no_rotation_without_room() {
    // The revoked key has a row, and is not in the JWK set.
    for (purpose, rows) in
        [(KeyPurpose::Response, 50), (KeyPurpose::Audit, KEYS_PER_REGION_MAX - 65)]
    {
        let mut world = with_revoked_key(KeyPurpose::AccessToken);
        fill(&mut world, purpose, rows);
        assert!(to_follow(&world).is_some(), "{purpose:?}");
        fill(&mut world, purpose, rows + 1);
        assert_eq!(to_follow(&world), None, "{purpose:?}");
    }
}

/// A region of one node that replaces its keys every hour.
struct HourlyRegion {
    world: World,
    overlap: Ttl,
    keys: Vec<OwnKey>,
    /// The purpose of each key that was ever created.
    made: Vec<KeyPurpose>,
}

impl HourlyRegion {
    const ROTATE_EVERY: Ttl = Ttl::from_seconds(3_600);

    /// Creates and destroys the keys of a purpose, as the node does.
    fn rotate(&mut self, purpose: KeyPurpose) {
        let ledger = &self.world.ledger;
        let now = ledger.time();
        let held = self.keys.iter().filter(|key| key.purpose == purpose);
        let held: Vec<_> = held.map(|key| key.kid).collect();
        let facts = held.iter().map(|kid| {
            let row = ledger.key(region(1), *kid).unwrap();
            let since = row.published_at;
            KeyFacts { state: Some(row.state), made_at: since, since, outdated: false }
        });
        let facts: Vec<_> = facts.collect();
        let periods = ledger.key_periods(region(1), Self::ROTATE_EVERY, self.overlap);
        let revoked_at = ledger.revocation_to_follow(region(1), purpose);
        let schedule = Schedule { periods, now, common: now, revoked_at };
        let steps = next_steps(purpose, &facts, &[], &schedule);
        self.keys.retain(|key| steps.over.iter().all(|position| held[*position] != key.kid));
        if steps.due || held.is_empty() {
            let key = ledger_key(&format!("key {}", self.made.len()));
            self.keys.push(OwnKey { purpose, algorithm: KeyAlgorithm::EdDsa, kid: kid(&key), key });
            self.made.push(purpose);
        }
    }

    /// Makes the required proposals. The ledger must accept each.
    fn propose(&mut self) {
        loop {
            let due = self.world.ledger.due(&OwnState {
                bearer: Bearer { region: region(1), node: node(1, 0) },
                keys: &self.keys,
                rotate_every: Self::ROTATE_EVERY,
                overlap: self.overlap,
                configuration: None,
                now: self.world.ledger.time(),
            });
            if due.is_empty() {
                return;
            }
            for command in due {
                if let Command::AcknowledgeKey(key) = command {
                    self.world.acknowledge_all(1, key.kid);
                } else {
                    assert_eq!(self.world.propose(1, command), Outcome::Applied);
                }
            }
        }
    }
}

const SPARED: [KeyPurpose; 2] = [KeyPurpose::AccessToken, KeyPurpose::AccessTokenRs256];

impl HourlyRegion {
    /// Returns the keys in a state with the times of their publication, from the oldest to the newest.
    fn keys_in(&self, purpose: KeyPurpose, state: KeyState) -> Vec<(KeyThumbprint, UnixTime)> {
        let held = self.keys.iter().filter(|key| key.purpose == purpose);
        let found = held.filter_map(|key| {
            let row = self.world.ledger.key(region(1), key.kid)?;
            (row.state == state).then_some((key.kid, row.published_at))
        });
        found.collect()
    }

    /// Works for a minute. A key of the `promised` purposes must be 15 minutes old when it signs.
    fn work_for_a_minute(&mut self, promised: &[KeyPurpose]) {
        for _ in 0..3 {
            for purpose in SPARED.into_iter().chain([KeyPurpose::Response]) {
                self.rotate(purpose);
            }
            self.propose();
            for purpose in SPARED {
                let waiting = self.keys_in(purpose, KeyState::Published).len();
                assert!(waiting <= 3, "{waiting} keys wait for {purpose:?}");
                let active = self.keys_in(purpose, KeyState::Active);
                let (_, since) = active.last().unwrap();
                let age = self.world.ledger.time().since(*since);
                assert!(age >= 900 || !promised.contains(&purpose), "{purpose:?} after {age} s");
            }
            let regions = self.world.ledger.regions().count();
            self.world.pass(20, regions.try_into().unwrap());
        }
    }
}

#[test]
fn a_key_from_after_each_window_signs_while_drills_go_on() {
    let mut hourly = HourlyRegion {
        world: World::new(2, 1),
        overlap: Ttl::from_seconds(7_200),
        keys: Vec::new(),
        made: Vec::new(),
    };
    // The first keys sign at once.
    for _ in 0..20 {
        hourly.work_for_a_minute(&[]);
    }
    for minute in 0..90 {
        if minute % 2 == 0 {
            assert_eq!(hourly.world.propose(2, enter(1, &minute.to_string())), Outcome::Applied);
            hand_over(&mut hourly.world, 2);
            bring_back(&mut hourly.world);
        }
        hourly.work_for_a_minute(&SPARED);
        let (_, since) = hourly.keys_in(KeyPurpose::AccessToken, KeyState::Active).pop().unwrap();
        let windows = hourly.world.ledger.failover_windows(region(1));
        for until in windows.iter().map(|window| window.end.unwrap().until) {
            let waited = hourly.world.ledger.time().since(until);
            assert!(until < since || waited < 3 * 18 * 60, "no later key after {waited} s");
        }
    }
    let made = hourly.made.iter().filter(|purpose| **purpose == KeyPurpose::AccessToken);
    assert!(made.count() <= 20, "{:?}", hourly.made);
}

#[test]
fn twenty_revocations_in_a_row_leave_at_most_three_keys_waiting() {
    for (stolen, state, promised) in [
        (KeyPurpose::Response, KeyState::Active, SPARED.as_slice()),
        (KeyPurpose::AccessToken, KeyState::Published, SPARED.as_slice()),
        // No key lives for long enough to reach the services.
        (KeyPurpose::AccessToken, KeyState::Active, [KeyPurpose::AccessTokenRs256].as_slice()),
    ] {
        let mut hourly = HourlyRegion {
            world: World::new(1, 1),
            overlap: Ttl::from_seconds(7_200),
            keys: Vec::new(),
            made: Vec::new(),
        };
        for _ in 0..20 {
            hourly.work_for_a_minute(&[]);
        }
        for _ in 0..20 {
            let (kid, _) = hourly.keys_in(stolen, state).pop().expect("the last one was replaced");
            revoke(&mut hourly.world, kid);
            hourly.work_for_a_minute(promised);
        }
        for _ in 0..36 {
            hourly.work_for_a_minute(promised);
        }
        let last = hourly.world.ledger.key_revoked_at(region(1)).unwrap();
        for purpose in SPARED {
            let (_, since) = hourly.keys_in(purpose, KeyState::Active).pop().unwrap();
            assert!(
                last <= since,
                "no later key signs for {purpose:?} after {stolen:?}, {state:?}"
            );
            assert_eq!(hourly.keys_in(purpose, KeyState::Published).len(), 1, "{purpose:?}");
        }
        let made = hourly.made.iter().filter(|purpose| **purpose == KeyPurpose::AccessTokenRs256);
        assert!(made.count() <= 8, "{:?}", hourly.made);
    }
}

mod long {
    use super::*;

    #[test]
    #[ignore = "slow: make test-long"]
    fn a_week_of_hourly_rotation_leaves_room() {
        // With an overlap of 30 days, a key signs for 4.3 days.
        for (overlap, made_min) in [(7 * 3_600, 160), (30 * 86_400, 2)] {
            let mut hourly = HourlyRegion {
                world: World::new(1, 1),
                overlap: Ttl::from_seconds(overlap),
                keys: Vec::new(),
                made: Vec::new(),
            };
            for _ in 0..7 * 24 * 3 {
                for purpose in KeyPurpose::ALL {
                    if purpose != KeyPurpose::AccessTokenDelegated {
                        hourly.rotate(purpose);
                    }
                }
                hourly.propose();
                hourly.world.pass(1_200, 1);
                let rows = hourly.world.ledger.keys().count();
                assert!(rows <= 93, "{rows} rows");
            }
            let made = hourly.made.iter().filter(|purpose| **purpose == KeyPurpose::Response);
            assert!(made.count() >= made_min, "rotation has stopped");
        }
    }
}
