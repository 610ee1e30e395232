//! Asks a provider whether the accounts of its users are still enabled.
//!
//! Refreshes of one user share one request and its answer. An account that is disabled or missing is
//! compared with the control account, and [`Absences`] decides whether its user has left.
//!
//! Refreshes continue during an outage, so nothing that a user can cause may count as one. A question
//! without an answer refuses its refresh, unless the request for the control account fails too, and
//! [`Load`] rules out an overload. During an outage no refresh waits for the API, and the API gets no load.

mod load;
mod requests;
#[cfg(test)]
mod tests;

use std::{
    convert::Infallible,
    num::NonZeroUsize,
    path::Path,
    sync::{Arc, Mutex},
    time::Duration,
};

use exequatur_core::time::{Ttl, UnixTime};
use exequatur_exchange::account::{Absences, Account, AccountFacts};
use exequatur_platform::{
    clock::{Clock, within},
    sync::lock,
};
use exequatur_policy::{
    trust::Provider,
    user_api::{AccountState, UserApi},
};
use exequatur_verify::jose::sha256;
use lru::LruCache;
use tokio::{
    sync::{Mutex as AsyncMutex, Notify, OnceCell, Semaphore},
    time::Instant,
};

use self::{
    load::Load,
    requests::{ApiFault, Doubt, Requests},
};
use crate::{DocumentFetcher, FetchError};

/// The longest time for which a question waits for its turn, and then for all the requests that its answer
/// needs. With one deadline for both, a long queue would send requests only to give them up at once.
const WAIT_MAX: Duration = Duration::from_secs(3);
/// The longest time for which a refresh waits in all. It covers one failed question and a control request.
const REFRESH_WAIT_MAX: Duration = Duration::from_secs(7);
/// The number of refreshes that wait for one API. Each takes a place among the node's requests in flight,
/// and exchanges need the others.
const WAITING_MAX: usize = 256;
/// The number of users whose answers are kept, in about 50 MiB.
const ANSWERS_MAX: NonZeroUsize = NonZeroUsize::new(262_144).unwrap();
/// The longest time after which a request in an outage, or one about an absent user, is sent again.
const RETRY_AFTER: Duration = Duration::from_secs(30);
/// The pause after a control request. It is the whole interval during an outage.
const CHECK_PAUSE: Duration = Duration::from_secs(5);
/// The shortest interval of control requests while nothing fails, and the shortest time for which a failed
/// question is reported.
const QUIET_MIN: Duration = Duration::from_secs(60);

/// The client for the user API of one issuer.
pub struct UserApiClient {
    /// The name of the `[[provider]]`, with the tenant.
    name: String,
    requests: Requests,
    /// The cached and the pending answers, by the SHA-256 of the user's id, the oldest one last.
    /// Refreshes of one user wait on the same cell.
    answers: Mutex<LruCache<[u8; 32], Arc<OnceCell<Answer>>>>,
    absences: Mutex<Absences>,
    health: Mutex<ApiHealth>,
    /// Signals that a question has failed.
    suspect: Notify,
    waiting: Semaphore,
    /// Lets failed questions share one control request.
    checking: AsyncMutex<()>,
}

#[derive(Clone, Copy)]
struct Answer {
    /// `None` in an outage.
    facts: Option<AccountFacts>,
    /// The end of its use, on the monotonic clock.
    until: Duration,
    /// The value of [`ApiHealth::recoveries`] at that time.
    recoveries: u64,
}

#[derive(Default)]
struct ApiHealth {
    outage: Option<Outage>,
    /// The number of outages that have ended.
    recoveries: u64,
    /// The last failed question about a user, on the monotonic clock.
    failure: Option<(Duration, ApiFault)>,
    /// The doubt that the last control request has left.
    control_doubt: Option<Doubt>,
    /// The last doubt about a user's answer, on the monotonic clock.
    doubt: Option<(Duration, Doubt)>,
}

/// The failure of the control request.
struct Outage {
    /// The time since which it fails.
    since: UnixTime,
    /// Its last fault.
    fault: ApiFault,
    /// True if the API was [calm](Load::is_calm) when that request began.
    was_calm: bool,
}

impl UserApiClient {
    /// Creates the client for the `api` of a provider. The path of the credential is relative to
    /// `directory`. Nothing is read or sent yet.
    #[must_use]
    pub fn new(
        provider: &Provider,
        api: &UserApi,
        directory: &Path,
        fetch: Arc<dyn DocumentFetcher>,
        clock: Arc<dyn Clock>,
    ) -> Self {
        let tenant = provider.tenant.as_ref().map(|tenant| format!(" (tenant {tenant})"));
        let issuers = std::iter::once(&provider.issuer).chain(&provider.aliases).cloned().collect();
        Self {
            name: format!("`{}`{}", provider.name, tenant.unwrap_or_default()),
            requests: Requests {
                api: api.clone(),
                issuers,
                directory: directory.to_owned(),
                fetch,
                clock,
                access: None.into(),
                load: Load::default(),
            },
            answers: Mutex::new(LruCache::sparse(ANSWERS_MAX)),
            absences: Mutex::default(),
            health: Mutex::default(),
            suspect: Notify::new(),
            waiting: Semaphore::new(WAITING_MAX),
            checking: AsyncMutex::default(),
        }
    }

    /// Returns whether the client was created with the settings of this provider.
    #[must_use]
    pub fn is_for(&self, provider: &Provider) -> bool {
        let issuers = std::iter::once(&provider.issuer).chain(&provider.aliases);
        provider.user_api.as_ref() == Some(&self.requests.api) && issuers.eq(&self.requests.issuers)
    }

    /// Returns what the API says about an account. If this call asks the API, it calls `count` with the
    /// result: `active`, `disabled`, `locked`, `deleted`, `unmatched` or `failed`.
    pub async fn ask(
        &self,
        account: &Account<'_>,
        count: impl FnOnce(&'static str),
    ) -> AccountFacts {
        let question = self.question(account);
        let mut refused = None;
        if !question.initialized() && !self.is_down() {
            if let Ok(_place) = self.waiting.try_acquire() {
                // Most refreshes find an answer, and their futures need no room for the request.
                question.get_or_init(|| Box::pin(self.answer(account, count))).await;
            } else {
                self.note_failure(ApiFault::Busy);
                refused = Some(AccountFacts::Overloaded);
            }
        }
        match question.get().and_then(|answer| answer.facts) {
            facts @ Some(AccountFacts::Overloaded | AccountFacts::Failed) => refused = facts,
            Some(facts) => return facts,
            None => {}
        }
        let Requests { api, clock, .. } = &self.requests;
        if let Some(absence) = lock(&self.absences).note_silence(api, &key(account), clock.now()) {
            return AccountFacts::Absent(absence);
        }
        if let Some(refused) = refused {
            return refused;
        }
        // The caller tolerates an outage only for a limited time, which counts from the outage's
        // beginning.
        let since = lock(&self.health).outage.as_ref().map(|outage| outage.since);
        AccountFacts::Unanswered(since.unwrap_or_else(|| clock.now()))
    }

    /// Removes all answers, also those in flight. The next refresh of each user asks again.
    pub fn forget_answers(&self) {
        lock(&self.answers).clear();
        *lock(&self.absences) = Absences::default();
    }

    /// Removes the oldest answers, as far as they have expired.
    pub fn forget_expired(&self) {
        remove_expired(&mut lock(&self.answers), self.requests.clock.monotonic());
    }

    /// Sends the control request, and notes whether the API has an outage.
    pub async fn check(&self) {
        let now = self.requests.clock.now();
        let was_calm = self.requests.load.is_calm();
        let outcome = in_time(WAIT_MAX, self.requests.check_control(None)).await;
        let mut health = lock(&self.health);
        health.control_doubt = outcome.clone().unwrap_or_default();
        match (outcome, health.outage.take()) {
            (Err(fault @ ApiFault::Throttled), earlier) => {
                health.recoveries += u64::from(earlier.is_some());
                health.failure = Some((self.requests.clock.monotonic(), fault));
            }
            (Err(fault), earlier) => {
                // The outage keeps the time of its first failure, or it would never reach
                // `outage_max`.
                let since = earlier.map_or(now, |outage| outage.since);
                health.outage = Some(Outage { since, fault, was_calm });
            }
            (Ok(_), Some(_)) => {
                health.recoveries += 1;
                health.failure = None;
            }
            (Ok(_), None) => {}
        }
    }

    /// Checks the API now and then, and soon after a failure. Never returns.
    pub async fn keep_checked(&self) -> Infallible {
        loop {
            self.check().await;
            // The pause comes first, so that a series of failed questions cannot flood the API with
            // control requests.
            tokio::time::sleep(CHECK_PAUSE).await;
            let is_sound = {
                let health = lock(&self.health);
                health.outage.is_none() && health.control_doubt.is_none()
            };
            if is_sound {
                let _ = within(self.quiet_time(), self.suspect.notified()).await;
            }
        }
    }

    /// Returns the faults of the API with their effects and the next steps, or `None` if there is none.
    #[must_use]
    pub fn fault(&self) -> Option<String> {
        let faults: Vec<String> =
            [self.hold(), self.doubt(), self.failure()].into_iter().flatten().collect();
        (!faults.is_empty()).then(|| faults.join("; "))
    }

    /// Describes that too many users are absent, if they are.
    fn hold(&self) -> Option<String> {
        let Requests { api, clock, .. } = &self.requests;
        let mut absences = lock(&self.absences);
        absences.forget_expired(clock.now());
        // A new text is a new line in the log, so the number moves in steps.
        let enough = absences.count().saturating_mul(2).next_power_of_two();
        absences.is_held().then(|| {
            format!(
                "the user API of {} has reported more than {} users as disabled or missing together, \
                 which a fault can cause. Their refreshes get 503, and no further logins end. If they \
                 have not left, repair the provider or its directory. If they have, apply `leavers_max = \
                 {enough}` or more in `user_api` until their logins have ended",
                self.name, api.leavers_max
            )
        })
    }

    fn doubt(&self) -> Option<String> {
        let now = self.requests.clock.monotonic();
        let health = lock(&self.health);
        let recent = health.doubt.as_ref().filter(|(at, _)| now < *at + self.quiet_time());
        let doubt = health.control_doubt.as_ref().or(recent.map(|(_, doubt)| doubt))?;
        Some(format!(
            "the user API of {} cannot confirm that a user has left: {doubt}. Refreshes of disabled or \
             missing users get 503, and their logins do not end",
            self.name
        ))
    }

    fn failure(&self) -> Option<String> {
        let Requests { api, clock, .. } = &self.requests;
        let health = lock(&self.health);
        let recent = health
            .failure
            .as_ref()
            .filter(|(at, _)| clock.monotonic().saturating_sub(*at) < self.quiet_time());
        let goes_on = format!("continue for {}, and then get 503", api.outage_max);
        let (extent, fault, effect) = match (&health.outage, recent.map(|(_, fault)| fault)) {
            (Some(Outage { fault, .. }), _) => {
                ("fails", fault, format!("While it answers no request, refreshes {goes_on}"))
            }
            (None, Some(fault @ ApiFault::DirectoryDown(_))) => {
                ("has failed for some users", fault, format!("Their refreshes {goes_on}"))
            }
            (None, Some(fault)) => {
                ("has not answered for some users", fault, "Their refreshes get 503".to_owned())
            }
            (None, None) => return None,
        };
        Some(format!("the user API of {} {extent}: {fault}. {effect}", self.name))
    }

    /// Returns whether the refreshes of many users are refused, for a long outage or for too many
    /// absences.
    #[must_use]
    pub fn refuses_refreshes(&self) -> bool {
        let Requests { api, clock, .. } = &self.requests;
        let since = lock(&self.health).outage.as_ref().map(|outage| outage.since);
        since.is_some_and(|since| since.plus(api.outage_max) <= clock.now())
            || lock(&self.absences).is_held()
    }

    /// Returns the fault of the control request, unless load may have caused it.
    fn proven_outage(&self) -> Option<ApiFault> {
        let is_calm = self.requests.load.is_calm();
        let health = lock(&self.health);
        let Outage { fault, was_calm, .. } = health.outage.as_ref()?;
        (fault.is_certain() || *was_calm && is_calm).then(|| fault.clone())
    }

    /// Returns whether requests about users would fail. If only the control account fails, the API can
    /// still say who is disabled.
    fn is_down(&self) -> bool {
        self.requests.load.is_stalled()
            && self.proven_outage().is_some_and(|fault| fault.is_silence())
    }

    /// Returns the question about an account: one with an answer that counts, or an open one.
    fn question(&self, account: &Account<'_>) -> Arc<OnceCell<Answer>> {
        let now = self.requests.clock.monotonic();
        let recoveries = lock(&self.health).recoveries;
        let counts = |answer: &Answer| {
            now < answer.until
                && match answer.facts {
                    // A user who has logged in since may have been enabled again.
                    Some(AccountFacts::Absent(absence)) => account.login_began <= absence.at,
                    Some(_) => true,
                    // A failure is not reused once the outage has ended.
                    None => answer.recoveries == recoveries,
                }
        };
        let key = key(account);
        let mut answers = lock(&self.answers);
        // `peek` leaves the entries in the order of their age, on which `remove_expired` relies.
        if let Some(known) = answers.peek(&key).filter(|known| known.get().is_none_or(counts)) {
            return Arc::clone(known);
        }
        remove_expired(&mut answers, now);
        let question = Arc::default();
        answers.put(key, Arc::clone(&question));
        question
    }

    async fn answer(&self, account: &Account<'_>, count: impl FnOnce(&'static str)) -> Answer {
        let Requests { api, clock, .. } = &self.requests;
        let (asked, began) = (clock.monotonic(), Instant::now());
        let recoveries = lock(&self.health).recoveries;
        let (found, refused) = match self.find(account).await {
            Ok(found) => (Some(found), None),
            Err(fault) => {
                let left = REFRESH_WAIT_MAX.saturating_sub(began.elapsed());
                let is_outage =
                    Box::pin(within(left, self.is_outage(&fault))).await.unwrap_or(false);
                let refused = if fault.is_overload() {
                    AccountFacts::Overloaded
                } else {
                    AccountFacts::Failed
                };
                self.note_failure(fault);
                (None, (!is_outage).then_some(refused))
            }
        };
        count(match found.map(|(state, _)| state) {
            Some(AccountState::Active) => "active",
            Some(AccountState::Disabled) => "disabled",
            Some(AccountState::Locked) => "locked",
            Some(AccountState::Deleted) => "deleted",
            Some(AccountState::Unmatched) => "unmatched",
            None => "failed",
        });
        if refused.is_some() {
            // Only the refreshes that already wait get this answer. The next one asks again.
            return Answer { facts: refused, until: asked, recoveries };
        }
        let facts = found.map(|(state, is_credible)| {
            lock(&self.absences).note(api, key(account), state, is_credible, clock.now())
        });
        let kept = match facts {
            Some(AccountFacts::Absent(_)) => {
                self.period().min(RETRY_AFTER).min(duration(api.confirm_after))
            }
            Some(_) => self.period(),
            None => self.period().min(RETRY_AFTER),
        };
        // The answer expires by the time of the request, so that a slow API does not prolong
        // `cache_for`.
        Answer { facts, until: asked + kept, recoveries }
    }

    /// Returns whether an outage is the cause of a question's fault. It sends a control request if that
    /// can decide it, so that the first refresh of an outage need not wait for the background task.
    async fn is_outage(&self, fault: &ApiFault) -> bool {
        if matches!(fault, ApiFault::Busy) {
            // The outage may have been found while the question waited.
            return self.is_down();
        }
        if matches!(fault, ApiFault::DirectoryDown(_)) {
            return true;
        }
        let _alone = self.checking.lock().await;
        if !fault.is_certain() && !self.requests.load.is_calm() {
            return false;
        }
        if self.proven_outage().is_none() {
            self.check().await;
        }
        self.proven_outage().is_some()
    }

    /// Returns the state of an account, and whether the control account makes an absence credible.
    async fn find(&self, account: &Account<'_>) -> Result<(AccountState, bool), ApiFault> {
        let turn = within(WAIT_MAX, self.requests.load.turn()).await.map_err(|_| ApiFault::Busy)?;
        let found = self.find_in_turn(account).await;
        if found.as_ref().is_err_and(ApiFault::is_silence) {
            turn.stall();
        }
        found
    }

    async fn find_in_turn(&self, account: &Account<'_>) -> Result<(AccountState, bool), ApiFault> {
        let began = Instant::now();
        let report = in_time(WAIT_MAX, self.requests.user(account.id, account.ldap_id)).await?;
        if matches!(report.state, AccountState::Active | AccountState::Locked) {
            // A service account is in no directory. Operators should learn that before a user leaves.
            if let Some(directory) = report.directory
                && self.requests.api.control_users.is_empty()
            {
                self.note_doubt(Doubt::ControlElsewhere(directory));
            }
            return Ok((report.state, false));
        }
        let control = self.requests.check_control(report.directory.as_deref());
        let doubt = match in_time(WAIT_MAX.saturating_sub(began.elapsed()), control).await {
            Ok(doubt) => doubt,
            Err(fault) if report.state == AccountState::Disabled => {
                Some(Doubt::ControlFails(fault))
            }
            // A wrong URL, a removed realm and a proxy without its route find no user. So "not found" is
            // an answer only if a control account is found.
            Err(fault) => return Err(fault),
        };
        let Some(doubt) = doubt else { return Ok((report.state, true)) };
        self.note_doubt(doubt);
        Ok((report.state, false))
    }

    fn note_doubt(&self, doubt: Doubt) {
        lock(&self.health).doubt = Some((self.requests.clock.monotonic(), doubt));
    }

    fn note_failure(&self, fault: ApiFault) {
        lock(&self.health).failure = Some((self.requests.clock.monotonic(), fault));
        self.suspect.notify_one();
    }

    fn period(&self) -> Duration {
        duration(self.requests.api.cache_for)
    }

    fn quiet_time(&self) -> Duration {
        self.period().max(QUIET_MIN)
    }
}

/// Returns the digest under which the answers about an account are kept.
fn key(account: &Account<'_>) -> [u8; 32] {
    let entry = account.ldap_id.unwrap_or_default();
    sha256(format!("{}:{entry}{}", entry.len(), account.id).as_bytes())
}

fn duration(time: Ttl) -> Duration {
    Duration::from_secs(time.seconds().into())
}

/// Gives up after `left`, which is what remains of [`WAIT_MAX`].
async fn in_time<T>(
    left: Duration,
    work: impl Future<Output = Result<T, ApiFault>>,
) -> Result<T, ApiFault> {
    within(left, work)
        .await
        .unwrap_or(Err(ApiFault::Fetch(FetchError::Deadline { limit: WAIT_MAX })))
}

fn remove_expired(answers: &mut LruCache<[u8; 32], Arc<OnceCell<Answer>>>, now: Duration) {
    let is_over = |question: &Arc<OnceCell<Answer>>| {
        // A cell without an answer to which only the cache refers has no request left that would
        // fill it.
        question.get().map_or(Arc::strong_count(question) == 1, |answer| answer.until <= now)
    };
    while answers.peek_lru().is_some_and(|(_, oldest)| is_over(oldest)) {
        answers.pop_lru();
    }
}
