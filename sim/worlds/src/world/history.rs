//! Checks that the answers of the home region about one token are linearizable (Herlihy and Wing
//! 1990): they must be those of a single flag that is never reset. The search is that of Wing and
//! Gong, with Lowe's memory of visited states.
//!
//! A revocation without an answer may take effect at any time after it was sent, or never.

use std::{collections::HashSet, time::Duration};

/// Maximum number of steps of a search.
const STEPS_MAX: usize = 1_000_000;

/// The kind of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OperationKind {
    /// Revocation of the token.
    Revoke,
    /// Introspection, with the returned state.
    Ask {
        /// `true` if the token was reported as active.
        active: bool,
    },
}

/// An operation and its times.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Operation {
    pub(crate) deed: OperationKind,
    pub(crate) called: Duration,
    /// The time of the response, or `None` without a response.
    pub(crate) returned: Option<Duration>,
}

/// Returns whether one order of the operations explains all answers, or `None` if the search took
/// too long.
pub(crate) fn is_linearizable(history: &[Operation]) -> Option<bool> {
    let mut operations = history.to_vec();
    operations.sort_by_key(|operation| operation.called);
    let mut seen = HashSet::new();
    let mut open = vec![(vec![false; operations.len()], false)];
    while let Some((done, dead)) = open.pop() {
        if seen.len() > STEPS_MAX {
            return None;
        }
        let left = || operations.iter().zip(&done).filter(|(_, done)| !**done).map(|(o, _)| o);
        if left().all(|operation| operation.returned.is_none()) {
            return Some(true);
        }
        // The next operation must have started before any of the remaining operations ended.
        let end = left().filter_map(|operation| operation.returned).min().unwrap_or(Duration::MAX);
        for (place, operation) in operations.iter().enumerate() {
            if operation.called > end {
                break;
            }
            let explained = match operation.deed {
                OperationKind::Revoke => true,
                OperationKind::Ask { active } => active != dead,
            };
            if explained && done.get(place) == Some(&false) {
                let mut next = done.clone();
                next.iter_mut().skip(place).take(1).for_each(|done| *done = true);
                let state = (next, dead || operation.deed == OperationKind::Revoke);
                if seen.insert(state.clone()) {
                    open.push(state);
                }
            }
        }
    }
    Some(false)
}

#[cfg(test)]
mod tests {
    use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
    use stateright::semantics::{ConsistencyTester, LinearizabilityTester, SequentialSpec};

    use super::*;

    /// The same flag as a sequential specification for stateright.
    #[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
    struct Flag(bool);

    impl SequentialSpec for Flag {
        type Op = bool;
        type Ret = Option<bool>;

        /// Revokes the token if `revokes` is set. Otherwise returns whether the token is active.
        fn invoke(&mut self, revokes: &bool) -> Option<bool> {
            self.0 |= revokes;
            (!revokes).then_some(!self.0)
        }
    }

    /// An operation, and the number of its client.
    type ClientOperation = (usize, Operation);

    fn by_stateright(history: &[ClientOperation]) -> bool {
        let mut events = Vec::new();
        for (client, operation) in history {
            events.push((operation.called, 0, *client, operation.deed));
            events.extend(operation.returned.map(|at| (at, 1, *client, operation.deed)));
        }
        // At equal times, a call precedes a response, as in the search above.
        events.sort_by_key(|(at, kind, ..)| (*at, *kind));
        let mut tester = LinearizabilityTester::new(Flag::default());
        for (_, kind, client, deed) in events {
            let done = match (kind, deed) {
                (0, deed) => tester.on_invoke(client, deed == OperationKind::Revoke),
                (_, OperationKind::Revoke) => tester.on_return(client, None),
                (_, OperationKind::Ask { active }) => tester.on_return(client, Some(active)),
            };
            done.unwrap();
        }
        tester.is_consistent()
    }

    /// Draws up to 14 operations of up to 4 clients. The answers are those of a flag that is set at
    /// a random time, and some of them are wrong.
    fn draw(draws: &mut SmallRng) -> Vec<ClientOperation> {
        let clients = draws.random_range(1..5_usize);
        let rises = draws.random_range(0..120_u64);
        let wrong = draws.random_range(0..12_u32);
        let mut history = Vec::new();
        for client in 0..clients {
            let mut now = draws.random_range(0..10_u64);
            for _ in 0..draws.random_range(1..=14 / clients.max(2)) {
                let ends = now + draws.random_range(1..25);
                let deed = if draws.random_ratio(1, 6) {
                    OperationKind::Revoke
                } else {
                    let active = draws.random_range(now..=ends) < rises;
                    OperationKind::Ask { active: active != draws.random_ratio(wrong, 100) }
                };
                let unanswered = deed == OperationKind::Revoke && draws.random_ratio(1, 4);
                let returned = (!unanswered).then_some(Duration::from_millis(ends));
                history.push((
                    client,
                    Operation { deed, called: Duration::from_millis(now), returned },
                ));
                if unanswered {
                    break;
                }
                now = ends + draws.random_range(1..10);
            }
        }
        history
    }

    #[test]
    fn linearizability_checker_agrees_with_stateright() {
        let mut draws = SmallRng::seed_from_u64(1);
        let mut good = 0;
        for _ in 0..1_000 {
            let history = draw(&mut draws);
            let operations: Vec<Operation> = history.iter().map(|(_, o)| *o).collect();
            let judged = is_linearizable(&operations).unwrap();
            assert_eq!(judged, by_stateright(&history), "{history:?}");
            good += u32::from(judged);
        }
        assert!((100..=900).contains(&good), "{good} good ones are no test");
    }

    /// `r 1-3` is a revocation, `r 1-` one without an answer. `+` is a query with the answer
    /// "active", `-` with "dead".
    fn history(text: &str) -> Vec<Operation> {
        let operation = |text: &str| {
            let (what, times) = text.trim().split_once(' ').unwrap();
            let (called, returned) = times.split_once('-').unwrap();
            let deed = if what == "r" {
                OperationKind::Revoke
            } else {
                OperationKind::Ask { active: what == "+" }
            };
            let time = |text: &str| text.parse().ok().map(Duration::from_millis);
            Operation { deed, called: time(called).unwrap(), returned: time(returned) }
        };
        text.split(',').map(operation).collect()
    }

    #[test]
    fn linearizable_histories_are_accepted() {
        for text in [
            "+ 1-2, r 3-4, - 5-6",
            "r 1-9, + 2-3, - 4-5",
            "r 1-, + 2-3, - 4-5, - 6-7",
            "r 1-, + 2-3, + 9-10",
            "+ 1-9, r 2-3, - 4-5",
        ] {
            assert_eq!(is_linearizable(&history(text)), Some(true), "{text}");
        }
    }

    #[test]
    fn non_linearizable_histories_are_rejected() {
        for text in [
            "r 1-2, + 3-4",
            "- 1-2",
            "- 1-2, r 3-4",
            "r 1-9, - 2-3, + 4-5",
            "r 1-, - 2-3, + 4-5",
            "r 1-2, - 3-4, + 5-6",
            "r 1-2, + 3-9, - 4-5",
            "- 1-2, r 3-",
            "+ 1-2, - 3-4",
            "+ 1-2, - 3-4, r 5-6",
            "r 1-2, r 3-4, + 5-6",
            "r 1-5, + 6-7, - 8-9",
            "r 1-2, r 1-9, + 3-4",
            "r 4-5, - 1-3",
            "r 4-, - 1-3, - 5-6",
            "r 1-3, - 2-4, + 5-6, - 7-8",
            "+ 1-4, - 2-3, r 5-6",
            "r 1-2, - 3-4, - 5-6, - 7-8, + 9-10",
            "r 2-3, + 1-2, + 4-5",
            "r 1-20, - 2-3, - 4-5, + 6-7, - 8-9",
        ] {
            assert_eq!(is_linearizable(&history(text)), Some(false), "{text}");
        }
    }
}
