//! The cached answers of an issuer's `/in-service`. The home region's answers decide whether the
//! tokens of a stand-in are accepted.

use exequatur_core::time::{Ttl, UnixTime};

/// The time in seconds for which an answer is used.
const ANSWER_SECONDS: u64 = 2;
/// A token may be issued this long after the region was last found out of service.
const ISSUED: Ttl = Ttl::from_seconds(5);
/// Such a token is accepted for this many seconds, also if the region has returned: the default
/// lifetime of a token.
const RETURN_SECONDS: u64 = 300;

/// The last answer, its time, and the time of the last one that found the region out of service.
#[derive(Clone, Copy, Default)]
pub(crate) struct InServiceAnswers {
    pub(crate) last: Option<bool>,
    answered: Option<UnixTime>,
    away: Option<UnixTime>,
}

impl InServiceAnswers {
    pub(crate) const fn take_answer(&mut self, is_in_service: bool, now: UnixTime) {
        if !is_in_service {
            self.away = Some(now);
        }
        self.last = Some(is_in_service);
        self.answered = Some(now);
    }

    /// Returns the last answer, unless it was already old when a request began.
    pub(crate) fn recent(self, began: UnixTime, now: UnixTime) -> Option<bool> {
        let at = self.answered?.seconds();
        let is_recent = began.seconds().saturating_sub(at) < ANSWER_SECONDS
            && at.saturating_sub(now.seconds()) < ANSWER_SECONDS;
        self.last.filter(|_| is_recent)
    }

    /// Returns whether the region should be asked again.
    pub(crate) fn is_old(self, now: UnixTime) -> bool {
        self.answered.is_none_or(|at| at.seconds().abs_diff(now.seconds()) >= ANSWER_SECONDS)
    }

    /// Returns whether a stand-in's token that is valid from `begins` is acceptable: the home
    /// region was recently found out of service, and the token was not issued more than a few
    /// seconds after that.
    pub(crate) fn admits(self, begins: UnixTime, now: UnixTime) -> bool {
        self.away.is_some_and(|away| {
            begins.min(now) <= away.plus(ISSUED)
                && away.seconds().abs_diff(now.seconds()) < RETURN_SECONDS
        })
    }
}
