//! Asks the region's address about valid tokens of both sides, throughout the drill.

use std::{
    collections::BTreeMap,
    ops::Range,
    sync::{Arc, Mutex},
    time::Duration,
};

use exequatur_lab::load::open_loop;
use exequatur_platform::sync::lock;
use tokio::time::Instant;

use super::super::{
    calls::Side,
    users::{ANSWER_WITHIN, Token, Users},
};

/// Interval between two questions about a token of each side.
const EVERY: Duration = Duration::from_millis(250);

/// The questions that have ended.
#[derive(Clone, Default)]
pub(super) struct Witness(Arc<Mutex<Vec<Question>>>);

struct Question {
    due: Duration,
    /// The side that has issued the token.
    side: Side,
    /// `active` of the answer, or what the region did instead.
    answer: Result<bool, String>,
}

impl Witness {
    /// Asks until the future is dropped: in turn about the newest token of each side, and about one
    /// that it keeps until shortly before its expiry.
    pub(super) async fn run(self, users: Users) {
        let mut kept = BTreeMap::<Side, Token>::new();
        let turns = |turn: usize, due: Instant| {
            // No answer that arrives can be due to the token's expiry.
            kept.retain(|_, token| token.lasts(ANSWER_WITHIN));
            let tokens = [Side::Home, Side::StandIn].map(|side| {
                let newest = users.newest_token(side).filter(|token| token.lasts(ANSWER_WITHIN))?;
                let oldest = kept.entry(side).or_insert_with(|| newest.clone());
                Some(if turn.is_multiple_of(2) { newest } else { oldest.clone() })
            });
            let due = users.since_beginning(due);
            let ask = |token: Token| {
                let (witness, users) = (self.clone(), users.clone());
                async move {
                    let answer = users.is_active(&token).await;
                    lock(&witness.0).push(Question { due, side: token.side, answer });
                }
            };
            tokens.into_iter().flatten().map(ask).collect::<Vec<_>>()
        };
        open_loop(EVERY, turns).await;
    }

    /// Returns the number of answers that have called a token inactive.
    pub(super) fn count_inactive(&self) -> usize {
        lock(&self.0).iter().filter(|question| question.answer == Ok(false)).count()
    }

    /// Returns whether a question of a period about a token of this side was answered.
    pub(super) fn was_answered(&self, side: Side, period: &Range<Duration>) -> bool {
        let is_one = |question: &Question| {
            question.side == side && period.contains(&question.due) && question.answer.is_ok()
        };
        lock(&self.0).iter().any(is_one)
    }

    /// Counts the questions of a period that got no answer about the token, by reason.
    pub(super) fn failures(&self, period: &Range<Duration>) -> BTreeMap<String, usize> {
        let mut failures = BTreeMap::new();
        for question in lock(&self.0).iter().filter(|question| period.contains(&question.due)) {
            if let Err(reason) = &question.answer {
                *failures.entry(reason.clone()).or_default() += 1;
            }
        }
        failures
    }
}
