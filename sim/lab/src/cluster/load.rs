//! Revocations that driven nodes propose, and the record of those that were acknowledged: none of
//! them may ever be missing.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use exequatur_core::region::RegionNumber;
use exequatur_ledger::{Ledger, LedgerPosition, StatusTarget};
use exequatur_verify::status_list::ListId;

use super::{lines::Lines, wait_until};
use crate::load::Threads;

/// Tokens that one proposal of the load revokes.
const TOKENS: u32 = 4;
/// Between two proposals of a node: the machine also has to run the nodes.
const EVERY: Duration = Duration::from_millis(5);

/// Whom to ask for a proposal: the nodes that run now.
#[derive(Default)]
pub struct Switchboard(Mutex<Vec<Line>>);

struct Line {
    region: u16,
    lines: Option<Arc<Lines>>,
    /// The next index that was never proposed.
    next: u32,
}

/// What became of a proposal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// It is agreed on, at this index.
    Decided(u64),
    /// The node says why not. It may still take effect if no quorum answered in time.
    Failed(String),
    /// The node is gone or says nothing.
    Unknown,
}

/// Revocations of tokens with successive indexes in one list.
#[derive(Clone, Copy, Debug)]
struct RevokedRange {
    owner: RegionNumber,
    list: ListId,
    first: u32,
}

/// Every revocation that was acknowledged.
#[derive(Default)]
pub struct AcknowledgedRevocations(Mutex<Vec<RevokedRange>>);

impl Switchboard {
    /// Adds a node of the region with this number. The node does not run yet.
    pub(crate) fn add(&self, region: u16) {
        self.0.lock().unwrap().push(Line { region, lines: None, next: 0 });
    }

    /// Sets the streams of a node that has started, or `None` for one that has ended.
    pub(crate) fn connect(&self, node: usize, lines: Option<Arc<Lines>>) {
        self.0.lock().unwrap()[node].lines = lines;
    }

    /// Returns the streams of a driven node. Fails the test if the node does not run.
    pub fn lines(&self, node: usize) -> Arc<Lines> {
        self.0.lock().unwrap()[node].lines.clone().unwrap()
    }

    /// Has a node propose to revoke tokens that were not revoked before.
    pub fn revoke(&self, node: usize, acknowledged: &AcknowledgedRevocations) -> Answer {
        let (lines, revoked) = {
            let mut all = self.0.lock().unwrap();
            let line = &mut all[node];
            let Some(lines) = line.lines.clone() else { return Answer::Unknown };
            let first = line.next;
            line.next += TOKENS;
            let owner = RegionNumber::new(line.region).unwrap();
            let list = ListId::new(u64::from(line.region) << 32 | node as u64);
            (lines, RevokedRange { owner, list, first })
        };
        let RevokedRange { list, first, .. } = revoked;
        let answer = lines.ask(&format!("revoke {:016x} {first} {TOKENS}", list.bits()));
        match answer.as_deref().map(|answer| answer.split_once(' ').unwrap_or((answer, ""))) {
            Some(("decided", index)) => {
                acknowledged.0.lock().unwrap().push(revoked);
                Answer::Decided(index.parse().unwrap())
            }
            Some(("failed", why)) => Answer::Failed(why.to_owned()),
            Some(other) => panic!("a driven node said {other:?}"),
            None => Answer::Unknown,
        }
    }
}

impl AcknowledgedRevocations {
    /// Returns the number of acknowledged proposals.
    fn count(&self) -> usize {
        self.0.lock().unwrap().len()
    }

    /// Waits until this many more are acknowledged than now.
    pub fn wait_for_more(&self, more: usize) {
        let enough = self.count() + more;
        wait_until("more acknowledged revocations", || self.count() >= enough);
    }

    /// Fails the test if a ledger lacks one of the revocations. `whose` names it in the message.
    pub(crate) fn require_all_in(&self, ledger: &Ledger, whose: &str) {
        // No token is as young as this one, so that only its own index covers it.
        let youngest = LedgerPosition { epoch: u32::MAX, index: u64::MAX };
        for RevokedRange { owner, list, first } in self.0.lock().unwrap().iter() {
            for index in *first..first + TOKENS {
                let token = StatusTarget { list: *list, index };
                let covered =
                    ledger.revocations(*owner).is_some_and(|owned| owned.covers(token, youngest));
                assert!(covered, "I-R1: {whose} lacks the acknowledged revocation {token:?}");
            }
        }
    }
}

/// Lets each of these nodes propose one revocation after the other.
pub(super) fn start(
    nodes: &[usize],
    switchboard: &Arc<Switchboard>,
    acknowledged: &Arc<AcknowledgedRevocations>,
) -> Threads {
    let mut callers = Threads::default();
    for &node in nodes {
        let switchboard = Arc::clone(switchboard);
        let acknowledged = Arc::clone(acknowledged);
        callers.spawn(EVERY, move || {
            switchboard.revoke(node, &acknowledged);
        });
    }
    callers
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_revocation_that_is_missing_is_noticed() {
        let acknowledged = AcknowledgedRevocations::default();
        let ledger = Ledger::new(exequatur_core::fixed::FixedBytes([1; 32]));
        acknowledged.require_all_in(&ledger, "an empty ledger");
        let owner = RegionNumber::new(1).unwrap();
        acknowledged.0.lock().unwrap().push(RevokedRange { owner, list: ListId::new(7), first: 0 });
        let missing = std::panic::AssertUnwindSafe(|| acknowledged.require_all_in(&ledger, "it"));
        assert!(std::panic::catch_unwind(missing).is_err());
    }
}
