//! Tests that the heads of busy audit logs become final in time. Sealers and witnesses act at
//! different moments, and each proposal takes effect a little later.

use std::collections::BTreeMap;

use exequatur_ledger::{Bearer, Command};

use super::{
    checkpoints::{Log, anchor, cosign, cosignature, name, with_audit_keys},
    world::{NOW, World, at, node, region},
};

/// The time in milliseconds in which every record must be covered by a final checkpoint.
const FINAL_WITHIN: u64 = 20_000;
const DURATION: u64 = 60_000;
/// The time between a proposal and its effect.
const COMMIT: u64 = 300;
/// A node anchors its log after this time, or after 1,000 records.
const SEAL_INTERVAL: u64 = 2_000;
const COSIGN_INTERVAL: u64 = 1_000;

enum Event {
    /// Region 1 anchors its log.
    Seal,
    /// A witness looks for heads to cosign.
    Look(u16),
    /// A command takes effect that a region proposed at this time.
    Apply(u16, u64, Command),
}

struct Model {
    world: World,
    /// The log of region 1. A leaf stands for all records between two heads.
    tree: Log,
    /// The time at which each head was made. It covers the records from before.
    made: Vec<u64>,
    events: BTreeMap<(u64, usize), Event>,
    planned: usize,
}

impl Model {
    fn plan(&mut self, time: u64, event: Event) {
        self.planned += 1;
        self.events.insert((time, self.planned), event);
    }

    fn handle(&mut self, now: u64, event: Event, seal_interval: u64) {
        match event {
            Event::Seal => {
                let from = self.made.len() as u64;
                self.tree.grow(1, 1);
                self.made.push(now);
                let head = Command::AnchorCheckpoint(anchor(1, 1, &self.tree, from));
                self.plan(now + COMMIT, Event::Apply(1, now, head));
                self.plan(now + COMMIT + seal_interval, Event::Seal);
            }
            Event::Look(number) => {
                self.plan(now + COSIGN_INTERVAL, Event::Look(number));
                let own = Bearer { region: region(number), node: node(number, 0) };
                let heads =
                    self.world.ledger.heads_to_cosign(own, None, at(NOW + now / 1_000)).into_iter();
                let signed: Vec<_> =
                    heads.map(|head| cosignature(number, head.log, head.head)).collect();
                if !signed.is_empty() {
                    let command = cosign(number, signed);
                    self.plan(now + COMMIT, Event::Apply(number, now, command));
                }
            }
            Event::Apply(number, proposed, command) => {
                self.world.now = NOW + proposed / 1_000;
                self.world.propose(number, command);
            }
        }
    }

    /// Returns the longest time between a record and the final checkpoint that covers it.
    fn longest_wait(mut self, seal_interval: u64) -> u64 {
        let mut covered = 0;
        let mut longest = 0;
        while let Some(((now, _), event)) = self.events.pop_first() {
            if now > DURATION {
                break;
            }
            self.handle(now, event, seal_interval);
            let settled = self.world.ledger.log(name(1, 1)).and_then(|row| row.settled);
            let until =
                settled.map_or(0, |head| self.made[usize::try_from(head.size).unwrap() - 1]);
            if until > covered {
                longest = longest.max(now - covered);
                covered = until;
            }
        }
        longest.max(DURATION - covered)
    }
}

#[test]
fn every_record_is_covered_by_a_final_head_within_20_seconds() {
    for regions in [3, 5, 30] {
        let world = with_audit_keys(regions);
        for records_per_second in [1, 500, 5_000] {
            let seal_interval = SEAL_INTERVAL.min(1_000 * 1_000 / records_per_second);
            for phase in [0, 370, 840] {
                let mut model = Model {
                    world: world.clone(),
                    tree: Log::default(),
                    made: Vec::new(),
                    events: BTreeMap::new(),
                    planned: 0,
                };
                model.plan(phase, Event::Seal);
                for number in 1..=regions {
                    let first = (u64::from(number) * phase) % COSIGN_INTERVAL;
                    model.plan(first, Event::Look(number));
                }
                let longest = model.longest_wait(seal_interval);
                assert!(
                    longest <= FINAL_WITHIN,
                    "{longest} ms with {regions} regions, {records_per_second} records/s, {phase}"
                );
            }
        }
    }
}
