//! Which stand-in the ledger has named, and when. The invariants derive the windows of failover keys from
//! that, and not from what the ledger says about the keys.

use std::{collections::BTreeMap, time::Duration};

use exequatur_ledger::Ledger;

use super::OneAddress;
use crate::world::{gateway::name, time::elapsed};

/// One time in which a region has stood in for another.
#[derive(Clone, Copy, Debug)]
pub(in crate::world) struct Duty {
    pub(in crate::world) home: usize,
    pub(in crate::world) stand_in: usize,
    /// The time at which the first node had applied its end.
    pub(in crate::world) until: Option<Duration>,
    /// The time from which every running machine of the stand-in has known that.
    pub(in crate::world) learned_end: Option<Duration>,
    /// The time at which `--end-stand-in` has succeeded.
    pub(in crate::world) closed_at: Option<Duration>,
    /// `true` if the return of the home region has ended it.
    pub(in crate::world) is_returned: bool,
}

/// All duties, in the order of their beginning.
#[derive(Debug, Default)]
pub(super) struct Duties {
    pub(super) all: Vec<Duty>,
    /// The index of the last entry that was read.
    applied: u64,
    /// Whether each region was in service after that entry.
    in_service: BTreeMap<usize, bool>,
}

impl Duty {
    pub(in crate::world) const fn new(home: usize, stand_in: usize) -> Self {
        Self { home, stand_in, until: None, learned_end: None, closed_at: None, is_returned: false }
    }
}

impl OneAddress {
    /// Returns all duties up to now.
    pub(super) fn duties(&self) -> Vec<Duty> {
        self.follow_ledger();
        self.duties.borrow().all.clone()
    }

    /// Returns the region that stands in for `home` now.
    pub(super) fn stand_in_of(&self, home: usize) -> Option<usize> {
        let duty = self.duties().into_iter().find(|duty| duty.home == home && duty.until.is_none());
        duty.map(|duty| duty.stand_in)
    }

    pub(super) fn is_in_service(&self, region: usize) -> bool {
        self.follow_ledger();
        self.duties.borrow().in_service.get(&region) == Some(&true)
    }

    /// Reads the newest ledger that any node has.
    pub(super) fn follow_ledger(&self) {
        let views: Vec<_> = self.shared.running().nodes.values().map(|node| node.view()).collect();
        let positioned = views.iter().filter_map(|view| Some((view.applied?.index, view)));
        let mut duties = self.duties.borrow_mut();
        if let Some((index, view)) = positioned.max_by_key(|(index, _)| *index)
            && index > duties.applied
        {
            duties.applied = index;
            self.read_duties(&mut duties, &view.ledger);
        }
        for duty in duties.all.iter_mut().filter(|duty| duty.learned_end.is_none()) {
            let knows = |machine: usize| duty.until < self.shared.known_until(machine);
            if duty.until.is_some() && self.shared.running_in(duty.stand_in).into_iter().all(knows)
            {
                duty.learned_end = Some(elapsed());
            }
        }
    }

    fn read_duties(&self, duties: &mut Duties, ledger: &Ledger) {
        let trace = &self.shared.trace;
        for (number, row) in ledger.regions() {
            let home = usize::from(number.number()) - 1;
            let named = row.stand_in.filter(|_| !row.serves());
            let named = named.map(|stand_in| usize::from(stand_in.number()) - 1);
            duties.in_service.insert(home, row.serves());
            let open = duties.all.iter_mut().find(|duty| duty.home == home && duty.until.is_none());
            if open.as_ref().map(|duty| duty.stand_in) == named {
                continue;
            }
            if let Some(duty) = open {
                duty.until = Some(elapsed());
                duty.is_returned = row.serves();
                trace.note(format_args!(
                    "the duty of {} for {} ends",
                    name(duty.stand_in),
                    name(home)
                ));
            }
            if let Some(stand_in) = named {
                duties.all.push(Duty::new(home, stand_in));
                trace.note(format_args!(
                    "the duty of {} for {} begins",
                    name(stand_in),
                    name(home)
                ));
                trace.count("duty");
            }
        }
    }
}
