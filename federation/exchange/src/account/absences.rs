//! Tells a user who has left from a fault of the provider.
//!
//! An absence is confirmed if all answers about the account have agreed for `confirm_after`, and the API
//! has proved with each that it can still report an enabled account. A fault can pass both tests. It then
//! affects many users, so more than `leavers_max` absences at a time confirm none.

use std::collections::BTreeMap;

use exequatur_core::{
    refusal::{self, Refusal},
    time::{Ttl, UnixTime},
};
use exequatur_policy::user_api::{AccountState, UserApi};

use super::AccountFacts;

/// The time for which an absence is remembered after the user's last refresh, besides `confirm_after`.
const MEMORY: Ttl = Ttl::from_seconds(15 * 60);
/// The number of absences that are remembered, in about 25 MiB. It exceeds every `leavers_max`.
const ABSENCES_MAX: usize = 262_144;

/// An account that the API has not reported as enabled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Absence {
    /// The last answer.
    pub state: AccountState,
    /// Its time.
    pub at: UnixTime,
    /// The time of the first of the answers that agree, or `None` if the last one proves nothing.
    since: Option<UnixTime>,
}

impl Absence {
    /// Returns whether the user of a login that began at this time has left.
    #[must_use]
    pub fn is_confirmed(&self, api: &UserApi, login_began: UnixTime) -> bool {
        // A login shows that the account has existed since, and a replica may not have it yet.
        self.since.is_some_and(|since| since.max(login_began).plus(api.confirm_after) <= self.at)
    }

    pub(super) fn refusal(&self, api: &UserApi, login_began: UnixTime) -> Refusal {
        let id = if self.is_confirmed(api, login_began) {
            refusal::REFRESH_TOKEN_UNACCEPTABLE
        } else {
            refusal::ACCOUNT_IN_DOUBT
        };
        id.because(match self.state {
            AccountState::Locked => "the provider has locked the account after wrong passwords",
            AccountState::Unmatched => "the provider's user API has no account of this person",
            AccountState::Active | AccountState::Disabled | AccountState::Deleted => {
                "the provider's user API says that the account is disabled or deleted"
            }
        })
    }
}

/// The absences that one machine has seen at one user API, by a digest of the account's id.
///
/// Losing them, as at a restart, only delays a confirmation. Confirmed absences are kept too, so that
/// they count if a fault reaches one user after the other.
#[derive(Debug)]
pub struct Absences {
    /// Each absence, and the time at which it is forgotten.
    known: BTreeMap<[u8; 32], (Absence, UnixTime)>,
    /// True if too many users have been absent together.
    is_held: bool,
    capacity: usize,
}

impl Default for Absences {
    fn default() -> Self {
        Self { known: BTreeMap::new(), is_held: false, capacity: ABSENCES_MAX }
    }
}

impl Absences {
    /// Notes an answer. `is_credible` is true if the API has reported an enabled control account with it.
    pub fn note(
        &mut self,
        api: &UserApi,
        account: [u8; 32],
        state: AccountState,
        is_credible: bool,
        now: UnixTime,
    ) -> AccountFacts {
        let leavers_max = usize::try_from(api.leavers_max).unwrap_or(usize::MAX);
        let earlier = self.known.remove(&account).filter(|(_, until)| now < *until);
        let can_confirm = match state {
            AccountState::Active => {
                // Fewer absences alone do not end a hold, because most clients give up during a long
                // fault. A user who returns shows that the fault is over.
                self.is_held &= earlier.is_none() || self.known.len() > leavers_max;
                return AccountFacts::Active;
            }
            // It does not count, so that a stranger can neither delay cut-offs nor raise the alert.
            AccountState::Locked => {
                return AccountFacts::Absent(Absence { state, at: now, since: None });
            }
            AccountState::Unmatched => false,
            AccountState::Disabled | AccountState::Deleted => is_credible,
        };
        if !self.is_held && self.known.len() >= leavers_max {
            self.forget_expired(now);
            if self.known.len() >= leavers_max {
                self.is_held = true;
                self.known.values_mut().for_each(|(absence, _)| absence.since = None);
            }
        }
        let since = earlier.and_then(|(absence, _)| absence.since).unwrap_or(now);
        let absence =
            Absence { state, at: now, since: (can_confirm && !self.is_held).then_some(since) };
        if self.known.len() < self.capacity {
            self.known.insert(account, (absence, remembered_until(api, now)));
        }
        AccountFacts::Absent(absence)
    }

    /// Notes that the API has given no answer, and returns the account's earlier absence. Silence does
    /// not end an absence, but its confirmation begins again.
    pub fn note_silence(
        &mut self,
        api: &UserApi,
        account: &[u8; 32],
        now: UnixTime,
    ) -> Option<Absence> {
        let (absence, until) = self.known.get_mut(account).filter(|(_, until)| now < *until)?;
        absence.since = None;
        *until = remembered_until(api, now);
        Some(*absence)
    }

    /// Forgets the users who have not tried to refresh for a while.
    pub fn forget_expired(&mut self, now: UnixTime) {
        self.known.retain(|_, (_, until)| now < *until);
        self.is_held &= !self.known.is_empty();
    }

    /// Returns whether so many users have been absent together that no absence is confirmed.
    #[must_use]
    pub const fn is_held(&self) -> bool {
        self.is_held
    }

    /// Returns the number of absent users.
    #[must_use]
    pub fn count(&self) -> usize {
        self.known.len()
    }
}

const fn remembered_until(api: &UserApi, now: UnixTime) -> UnixTime {
    now.plus(api.confirm_after).plus(MEMORY)
}

#[cfg(test)]
mod tests {
    use exequatur_fixtures::region::RegionFiles;

    use super::*;

    const ISSUER: &str = "https://id.example/realms/a";

    #[test]
    fn an_absence_without_room_is_reported_but_neither_remembered_nor_confirmed() {
        let table = format!(
            "[[provider]]\nname = 'a'\npreset = 'keycloak'\nissuer = '{ISSUER}'\naudience = ['a']\n\
             user_api = {{ client_id = 'eu', secret_file = 'secret' }}\n"
        );
        let provider = RegionFiles::minimal().append(&table).policy().providers.remove(ISSUER);
        let api = provider.unwrap().user_api.unwrap();
        let mut absences = Absences { capacity: 8, ..Absences::default() };
        let first = UnixTime::from_seconds(1_000);
        let later = first.plus(api.confirm_after);
        for now in [first, later] {
            for n in 0..10 {
                let facts = absences.note(&api, [n; 32], AccountState::Disabled, true, now);
                let AccountFacts::Absent(absence) = facts else { panic!("{n} can refresh") };
                assert!(!absence.is_confirmed(&api, first));
            }
        }
        let remembered =
            (0..10).filter(|n| absences.note_silence(&api, &[*n; 32], later).is_some());
        assert!(remembered.eq(0..8));
    }
}
