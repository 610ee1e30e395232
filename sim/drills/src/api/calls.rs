//! The calls of the API, and the figures that follow from them. Times are since the drill began.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    time::Duration,
};

use exequatur_verify::jose::UnverifiedJws;
use serde::Serialize;

/// The kinds of users. Each alone would hide an outage: a region without its database still accepts
/// the token of a returning user, and a new user never shows the stand-in a token of the home region.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum User {
    /// A user who has just logged in, and needs a token.
    New,
    /// One user who keeps a token for as long as the API accepts it.
    Returning,
    /// A new user of one of the stock clients.
    Of(StockClient),
}

/// A client of `stock_clients.mjs`, which has these names for them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum StockClient {
    Secret,
    PrivateKeyJwt,
    Dpop,
}

/// The region that has issued a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Side {
    Home,
    StandIn,
}

/// A call that has reached the service.
#[derive(Clone, Debug)]
pub(super) struct Served {
    pub(super) side: Side,
    /// The user's name at the service.
    pub(super) subject: String,
}

impl Side {
    /// Returns the side of a token. Both have one `iss`, and only the stand-in's have `exq_home`.
    pub(super) fn of(token: &str) -> Result<Self, String> {
        let jws = UnverifiedJws::parse(token).map_err(|_| "a token is no JWS")?;
        Ok(if jws.payload().contains_key("exq_home") { Self::StandIn } else { Self::Home })
    }
}

impl Served {
    pub(super) fn new(subject: String, token: &str) -> Result<Self, String> {
        if subject.is_empty() {
            return Err("the service names no user".to_owned());
        }
        Ok(Self { side: Side::of(token)?, subject })
    }
}

/// The end of a call.
#[derive(Clone, Debug)]
pub(super) struct Answer {
    pub(super) at: Duration,
    /// The error says which server failed, and how.
    pub(super) result: Result<Served, String>,
}

#[derive(Clone, Debug)]
struct Call {
    due: Duration,
    user: User,
    /// `None` while the call is in progress.
    answer: Option<Answer>,
}

/// A call that has ended.
#[derive(Clone, Copy)]
struct Ended<'a> {
    due: Duration,
    user: User,
    answer: &'a Answer,
}

/// All calls, in the order in which they were due.
#[derive(Debug, Default)]
pub(super) struct Calls(Vec<Call>);

impl Calls {
    /// Adds a call, and returns its number.
    pub(super) fn begin(&mut self, due: Duration, user: User) -> usize {
        self.0.push(Call { due, user, answer: None });
        self.0.len() - 1
    }

    pub(super) fn end(&mut self, number: usize, answer: Answer) {
        if let Some(call) = self.0.get_mut(number) {
            call.answer = Some(answer);
        }
    }

    /// Returns the calls from a time on, up to the first one that is in progress: it may still fail.
    fn ended(&self, since: Duration) -> Vec<Ended<'_>> {
        let later = self.0.iter().filter(|call| call.due >= since);
        let ended = later.map_while(|Call { due, user, answer }| {
            Some(Ended { due: *due, user: *user, answer: answer.as_ref()? })
        });
        ended.collect()
    }

    /// Returns the time from a fault until the API answered again: until each kind of user had an
    /// answer to a call that was due after the last failed one.
    ///
    /// The result is `None` until a call has failed, and all calls of `lasting` have succeeded since.
    pub(super) fn answered_again(&self, fault: Duration, lasting: Duration) -> Option<Duration> {
        let ended = self.ended(fault);
        let successes = last_successes(&ended, lasting).filter(|last| last.len() < ended.len())?;
        let first_answer = |user: User| {
            successes.iter().filter(|call| call.user == user).map(|call| call.answer.at).min()
        };
        let users: BTreeSet<User> = ended.iter().map(|call| call.user).collect();
        let answers: Option<Vec<Duration>> = users.into_iter().map(first_answer).collect();
        Some(answers?.into_iter().max()? - fault)
    }

    /// Checks that the latest calls, from `since` on, have succeeded for the time `lasting`, and that
    /// the last new user got a token of this side.
    pub(super) fn check_served(
        &self,
        since: Duration,
        side: Side,
        lasting: Duration,
    ) -> Result<(), String> {
        let ended = self.ended(since);
        let successes = last_successes(&ended, lasting).unwrap_or_default();
        match successes
            .iter()
            .rfind(|call| call.user != User::Returning)
            .map(|call| &call.answer.result)
        {
            Some(Ok(served)) if served.side == side => Ok(()),
            Some(_) => Err("the other region issues the tokens".to_owned()),
            None => Err(format!("{:?}", self.failures(&(since..Duration::MAX)))),
        }
    }

    /// Returns the number of calls that were due in a period, or `None` until all have ended.
    pub(super) fn count_ended(&self, period: &Range<Duration>) -> Option<usize> {
        let ended = self.ended(period.start);
        ended.iter().position(|call| call.due >= period.end)
    }

    /// Counts the calls of a period that failed, by reason.
    pub(super) fn failures(&self, period: &Range<Duration>) -> BTreeMap<String, usize> {
        let mut failures = BTreeMap::new();
        for call in self.ended(period.start).iter().filter(|call| period.contains(&call.due)) {
            if let Err(reason) = &call.answer.result {
                *failures.entry(reason.clone()).or_default() += 1;
            }
        }
        failures
    }

    /// Returns whether a call of a period was served with a token of this side.
    pub(super) fn was_served_by(&self, side: Side, period: &Range<Duration>) -> bool {
        let ended = self.ended(period.start);
        let within = ended.iter().filter(|call| period.contains(&call.due));
        within.flat_map(|call| &call.answer.result).any(|served| served.side == side)
    }

    /// Returns the number of different names under which the service has seen the returning user.
    pub(super) fn names_of_returning_user(&self) -> usize {
        let ended = self.ended(Duration::ZERO);
        let own = ended.iter().filter(|call| call.user == User::Returning);
        let names = own.flat_map(|call| &call.answer.result).map(|served| &served.subject);
        names.collect::<BTreeSet<_>>().len()
    }
}

/// Returns the calls after the last failed one, if they span the time `lasting`.
fn last_successes<'a, 'b>(calls: &'a [Ended<'b>], lasting: Duration) -> Option<&'a [Ended<'b>]> {
    let successes = calls.rsplit(|call| call.answer.result.is_err()).next()?;
    (successes.last()?.due - successes.first()?.due >= lasting).then_some(successes)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Returns one call a second, of new users and the returning one in turn. Each takes half a
    /// second. `+` succeeds, `x` fails, and `?` is in progress.
    fn calls(pattern: &str) -> Calls {
        let mut calls = Calls::default();
        let users = [User::New, User::Returning].into_iter().cycle();
        for ((sign, user), second) in pattern.chars().zip(users).zip(0_u32..) {
            let due = SECOND * second;
            let number = calls.begin(due, user);
            let served = Served { side: Side::StandIn, subject: "ada".to_owned() };
            let result = if sign == 'x' { Err("503".to_owned()) } else { Ok(served) };
            if sign != '?' {
                calls.end(number, Answer { at: due + SECOND / 2, result });
            }
        }
        calls
    }

    #[test]
    fn an_outage_lasts_until_both_users_are_served_after_its_last_failure() {
        for (pattern, expected) in [
            ("xxx++++", Some(4.5)),
            // The returning user's token is accepted all the time.
            ("x+x+x++++", Some(6.5)),
            // A first success does not end it.
            ("xx+++x++++", Some(7.5)),
            ("xxx+++", None),
            ("xxx+?+++++", None),
            // The fault had no effect.
            ("+++++++", None),
        ] {
            let found = calls(pattern).answered_again(Duration::ZERO, SECOND * 3);
            assert_eq!(found.map(|took| took.as_secs_f64()), expected, "{pattern}");
        }
    }

    #[test]
    fn only_failures_of_the_period_count_and_an_open_call_delays_the_count() {
        let period = SECOND..SECOND * 5;
        let ended = calls("x+xx+x");
        assert_eq!(ended.count_ended(&period), Some(4));
        assert_eq!(ended.failures(&period).values().sum::<usize>(), 2);
        assert_eq!(calls("++?+++").count_ended(&period), None);
    }
}
