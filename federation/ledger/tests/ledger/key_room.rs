//! Tests that rotation does not fill the table of keys, and what happens if it is full.

use exequatur_core::time::Ttl;
use exequatur_ledger::{
    Bearer, KeyPurpose, Outcome, OwnKey, OwnState,
    rotation::{KeyFacts, Schedule, next_steps},
};

use super::world::{World, kid, ledger_key, node, region};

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
        let schedule = Schedule { periods, now, common: now, revoked_at: None };
        let steps = next_steps(purpose, &facts, &[], &schedule);
        self.keys.retain(|key| steps.over.iter().all(|position| held[*position] != key.kid));
        if steps.due || held.is_empty() {
            let key = ledger_key(&format!("key {}", self.made.len()));
            self.keys.push(OwnKey { purpose, kid: kid(&key), key });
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
                assert_eq!(self.world.propose(1, command), Outcome::Applied);
            }
        }
    }
}

mod long {
    use super::*;

    #[test]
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
