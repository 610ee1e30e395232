//! The users who have asked this machine recently, and whether they are served.
//!
//! A lockout is judged by users and not by requests, so one user weighs the same at any rate. The limits are
//! fixed: a baseline would learn a lockout that lasts, and a restart would forget the time before it.

use std::{
    collections::BTreeMap,
    hash::{DefaultHasher, Hash, Hasher as _},
    sync::Mutex,
    time::Duration,
};

use exequatur_core::refusal::RefusalId;
use exequatur_platform::sync::lock;

/// The number of users in the sample. Each user has one place, which others may share.
const PLACES: usize = 1_024;
/// The time for which a user counts after a request.
const WINDOW: Duration = Duration::from_secs(300);
/// The time after a success in which a refusal does not count. A page often has one part that its user may
/// not see. A user also keeps the place for so long, and no longer, so that a large region's sample is new.
const HOLDS_FOR: Duration = Duration::from_secs(20);
/// The least number of refused users in a lockout. One user can have two tags: that of global tokens, and
/// that of regional ones.
const REFUSED_MIN: u32 = 3;
/// In a lockout, at least one in so many users is refused.
const ONE_IN: u32 = 4;
/// The least time between the first refusal of a lockout and its last.
const LASTS_MIN: Duration = Duration::from_secs(10);
/// The time without a refusal after which a success ends a lockout. Its users may not come back soon.
const ENDS_AFTER: Duration = Duration::from_secs(60);

/// Tells users apart. It stays in memory, and no log, metric or message has it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct UserTag(u32);

impl UserTag {
    pub(crate) fn new(name: impl Hash) -> Self {
        let mut hasher = DefaultHasher::new();
        name.hash(&mut hasher);
        let [a, b, c, d, ..] = hasher.finish().to_le_bytes();
        Self(u32::from_le_bytes([a, b, c, d]))
    }
}

/// The beginning of the digest of a policy.
type PolicyTag = [u8; 4];

/// A user's last request that counts.
#[derive(Clone, Copy)]
struct Visit {
    user: UserTag,
    at: Duration,
    refused: Option<Refused>,
}

#[derive(Clone, Copy)]
struct Refused {
    id: RefusalId,
    /// The time of the first refusal at this place since the last success.
    since: Duration,
    /// The policy that has refused. The next one may be the repair, so the refusal then no longer counts.
    by: PolicyTag,
}

/// The sample of one region's users.
pub(crate) struct RecentUsers(Box<[Mutex<Option<Visit>>]>);

/// The recent users at one time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct UserCount {
    pub(crate) served: u32,
    pub(crate) refused: u32,
    /// The most frequent cause, if the refusals are a lockout.
    pub(crate) lockout: Option<RefusalId>,
}

impl Default for RecentUsers {
    fn default() -> Self {
        Self((0..PLACES).map(|_| Mutex::default()).collect())
    }
}

const fn policy_tag(digest: &[u8; 32]) -> PolicyTag {
    let [a, b, c, d, ..] = *digest;
    [a, b, c, d]
}

impl RecentUsers {
    /// Notes the outcome of a user's request under the policy with this digest. `now` is monotonic.
    pub(crate) fn note(
        &self,
        user: UserTag,
        refusal: Option<RefusalId>,
        policy: &[u8; 32],
        now: Duration,
    ) {
        let place = usize::try_from(user.0).ok().and_then(|number| self.0.get(number % PLACES));
        // No request waits for a statistic. The one that has the lock is mostly of the same user.
        let Some(Ok(mut place)) = place.map(Mutex::try_lock) else { return };
        let last = (*place).filter(|last| now.saturating_sub(last.at) < WINDOW);
        let held = last.filter(|last| now.saturating_sub(last.at) < HOLDS_FOR);
        if held.is_some_and(|held| held.user != user || held.refused.is_none() && refusal.is_some())
        {
            return;
        }
        let refused = refusal.map(|id| {
            let since = last.and_then(|last| last.refused).map_or(now, |earlier| earlier.since);
            Refused { id, since, by: policy_tag(policy) }
        });
        *place = Some(Visit { user, at: now, refused });
    }

    /// Counts the users, and forgets those who are no longer recent.
    pub(crate) fn count(&self, policy: &[u8; 32], now: Duration) -> UserCount {
        let mut count = UserCount::default();
        let mut causes = BTreeMap::<RefusalId, u32>::new();
        let mut first_refusal = now;
        let mut last_refusal = Duration::ZERO;
        let mut successes = Vec::new();
        for place in &self.0 {
            let mut place = lock(place);
            place.take_if(|visit| now.saturating_sub(visit.at) >= WINDOW);
            let Some(Visit { at, refused, .. }) = *place else { continue };
            match refused {
                None => {
                    count.served += 1;
                    successes.push(at);
                }
                Some(Refused { id, since, by }) if by == policy_tag(policy) => {
                    count.refused += 1;
                    *causes.entry(id).or_default() += 1;
                    first_refusal = first_refusal.min(since);
                    last_refusal = last_refusal.max(at);
                }
                Some(_) => {}
            }
        }
        // A user who was served before the refusals began, and has not asked since, may be refused too.
        let served_since = successes.iter().filter(|at| **at >= first_refusal).count();
        let served_since = u32::try_from(served_since).unwrap_or(count.served);
        let is_over = successes.iter().any(|at| *at > last_refusal)
            && now.saturating_sub(last_refusal) > ENDS_AFTER;
        let is_lockout = count.refused >= REFUSED_MIN
            && count.refused * ONE_IN >= count.refused + served_since
            && last_refusal.saturating_sub(first_refusal) >= LASTS_MIN
            && !is_over;
        let leading = causes.into_iter().max_by_key(|(_, users)| *users).map(|(id, _)| id);
        UserCount { lockout: leading.filter(|_| is_lockout), ..count }
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use exequatur_core::refusal::{ACCESS_TOKEN_ROLE, HOME_REGION_UNKNOWN};

    use super::*;

    const POLICY: [u8; 32] = [1; 32];
    const HOMELESS: Option<RefusalId> = Some(HOME_REGION_UNKNOWN);

    impl RecentUsers {
        fn visit(&self, users: Range<u32>, refusal: Option<RefusalId>, second: u64) {
            for user in users {
                self.note(UserTag(user), refusal, &POLICY, Duration::from_secs(second));
            }
        }

        fn lockout(&self, second: u64) -> Option<RefusalId> {
            self.count(&POLICY, Duration::from_secs(second)).lockout
        }
    }

    #[test]
    fn a_lockout_begins_within_half_a_minute_and_lasts_for_as_long_as_its_refusals() {
        let users = RecentUsers::default();
        users.visit(0..10, None, 0);
        for second in (5..86_400).step_by(25) {
            users.visit(0..10, HOMELESS, second);
            users.visit(0..10, HOMELESS, second + 10);
            assert_eq!(users.lockout(second + 10), HOMELESS.filter(|_| second > 5), "{second}");
        }
        assert_eq!(users.count(&[2; 32], Duration::from_secs(86_400)).lockout, None);
        users.visit(0..10, None, 86_401);
        assert_eq!(users.lockout(86_401), None);
    }

    #[test]
    fn a_quarter_of_the_users_is_a_lockout_and_two_users_are_none() {
        for (refused, served, expected) in [(2, 0, None), (3, 9, HOMELESS), (3, 10, None)] {
            let users = RecentUsers::default();
            for second in [0, 10] {
                users.visit(100..100 + served, None, second);
                users.visit(0..refused, HOMELESS, second);
            }
            assert_eq!(users.lockout(10), expected, "{refused} and {served}");
        }
    }

    #[test]
    fn users_who_were_served_before_hide_no_lockout() {
        let users = RecentUsers::default();
        users.visit(0..30, None, 0);
        users.visit(0..6, HOMELESS, 25);
        users.visit(0..6, HOMELESS, 35);
        assert_eq!(users.lockout(35), HOMELESS);
    }

    #[test]
    fn many_users_who_each_ask_once_show_a_lockout_within_a_minute() {
        let users = RecentUsers::default();
        for second in 0..160_u32 {
            for user in 0..100 {
                let refusal = HOMELESS.filter(|_| second >= 100);
                let now = Duration::from_secs(second.into());
                users.note(UserTag::new((second, user)), refusal, &POLICY, now);
            }
        }
        assert_eq!(users.lockout(160), HOMELESS);
    }

    #[test]
    fn users_who_lack_one_role_are_served() {
        let users = RecentUsers::default();
        for second in 0..100 {
            users.visit(0..10, None, second);
            users.visit(0..10, Some(ACCESS_TOKEN_ROLE), second);
        }
        assert_eq!([users.lockout(100), users.lockout(200)], [None, None]);
    }

    #[test]
    fn a_lockout_ends_when_others_are_served_although_its_users_stay_away() {
        let users = RecentUsers::default();
        users.visit(0..10, HOMELESS, 0);
        users.visit(0..10, HOMELESS, 10);
        assert_eq!(users.lockout(200), HOMELESS, "nothing shows a repair");
        users.visit(20..21, None, 200);
        assert_eq!(users.lockout(200), None);
    }
}
