//! Asks a provider whether the accounts of its users are still enabled.
//!
//! Refreshes of one user share one request and its answer. A request for the control account runs in the
//! background, and tells an outage from the fault of one request. During an outage no refresh waits for
//! the API, and the API gets no load.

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

use exequatur_core::time::UnixTime;
use exequatur_exchange::account::{Account, AccountFacts, AccountState};
use exequatur_platform::{
    clock::{Clock, within},
    sync::lock,
};
use exequatur_policy::{trust::Upstream, user_api::UserApi};
use exequatur_verify::jose::sha256;
use lru::LruCache;
use tokio::sync::{Notify, OnceCell, Semaphore};

use self::requests::{ApiFault, Requests};
use crate::{DocumentFetcher, FetchError};

/// The longest time for which a refresh waits, for all the requests that its answer needs.
const WAIT_MAX: Duration = Duration::from_secs(3);
/// The maximum number of simultaneous requests to one API.
const QUESTIONS_MAX: usize = 16;
/// The number of refreshes that wait for one API. Each takes a place among the node's requests in flight,
/// and exchanges need the others.
const WAITING_MAX: usize = 256;
/// The number of users whose answers are kept, in about 50 MiB.
const ANSWERS_MAX: NonZeroUsize = NonZeroUsize::new(262_144).unwrap();
/// The time after which a failed request is sent again.
const RETRY_AFTER: Duration = Duration::from_secs(30);
/// The pause after a control request. It is the whole interval during an outage.
const CHECK_PAUSE: Duration = Duration::from_secs(5);
/// The shortest interval of control requests while nothing fails, and the shortest time for which a failed
/// question is reported.
const QUIET_MIN: Duration = Duration::from_secs(60);

/// The client for the user API of one issuer.
pub struct UserApiClient {
    /// The name of the `[[upstream]]`, with the tenant.
    name: String,
    requests: Requests,
    /// The cached and the pending answers, by the SHA-256 of the user's id, the oldest one last.
    /// Refreshes of one user wait on the same cell.
    answers: Mutex<LruCache<[u8; 32], Arc<OnceCell<Answer>>>>,
    health: Mutex<ApiHealth>,
    /// Signals that a question has failed.
    suspect: Notify,
    questions: Semaphore,
    waiting: Semaphore,
}

#[derive(Clone, Copy)]
struct Answer {
    /// `None` if the API gave none.
    state: Option<AccountState>,
    at: UnixTime,
    /// The end of its use, on the monotonic clock.
    until: Duration,
    /// The value of [`ApiHealth::recoveries`] at that time.
    recoveries: u64,
}

#[derive(Default)]
struct ApiHealth {
    /// The time since which the control request fails, and its last fault.
    outage: Option<(UnixTime, ApiFault)>,
    /// The number of outages that have ended.
    recoveries: u64,
    /// The last failed question about a user, on the monotonic clock.
    failure: Option<(Duration, ApiFault)>,
}

impl UserApiClient {
    /// Creates the client for the `api` of an upstream. The path of the credential is relative to
    /// `directory`. Nothing is read or sent yet.
    #[must_use]
    pub fn new(
        upstream: &Upstream,
        api: &UserApi,
        directory: &Path,
        fetch: Arc<dyn DocumentFetcher>,
        clock: Arc<dyn Clock>,
    ) -> Self {
        let tenant = upstream.tenant.as_ref().map(|tenant| format!(" (tenant {tenant})"));
        let issuers = std::iter::once(&upstream.issuer).chain(&upstream.aliases).cloned().collect();
        Self {
            name: format!("`{}`{}", upstream.name, tenant.unwrap_or_default()),
            requests: Requests {
                api: api.clone(),
                issuers,
                directory: directory.to_owned(),
                fetch,
                clock,
                access: None.into(),
            },
            answers: Mutex::new(LruCache::sparse(ANSWERS_MAX)),
            health: Mutex::default(),
            suspect: Notify::new(),
            questions: Semaphore::new(QUESTIONS_MAX),
            waiting: Semaphore::new(WAITING_MAX),
        }
    }

    /// Returns whether the client was created with the settings of this upstream.
    #[must_use]
    pub fn is_for(&self, upstream: &Upstream) -> bool {
        let issuers = std::iter::once(&upstream.issuer).chain(&upstream.aliases);
        upstream.user_api.as_ref() == Some(&self.requests.api) && issuers.eq(&self.requests.issuers)
    }

    /// Returns what the API says about an account. If this call asks the API, it calls `count` with the
    /// result: `active`, `disabled`, `deleted` or `failed`.
    pub async fn ask(
        &self,
        account: &Account<'_>,
        count: impl FnOnce(&'static str),
    ) -> AccountFacts {
        let question = self.question(account);
        if !question.initialized() && !self.is_down() {
            if let Ok(_place) = self.waiting.try_acquire() {
                // Most refreshes find an answer, and their futures need no room for the request.
                question.get_or_init(|| Box::pin(self.answer(account.id, count))).await;
            } else {
                self.note_failure(ApiFault::Busy);
            }
        }
        if let Some(Answer { state: Some(state), at, .. }) = question.get() {
            return AccountFacts::Answered(*state, *at);
        }
        // The caller tolerates an outage only for a limited time, which counts from the outage's
        // beginning.
        let since = lock(&self.health).outage.as_ref().map(|(since, _)| *since);
        AccountFacts::Unanswered(since.unwrap_or_else(|| self.requests.clock.now()))
    }

    /// Removes all answers, also those in flight. The next refresh of each user asks again.
    pub fn forget_answers(&self) {
        lock(&self.answers).clear();
    }

    /// Removes the oldest answers, as far as they have expired.
    pub fn forget_expired(&self) {
        remove_expired(&mut lock(&self.answers), self.requests.clock.monotonic());
    }

    /// Sends the control request, and notes whether the API has an outage.
    pub async fn check(&self) {
        let now = self.requests.clock.now();
        let outcome = in_time(self.requests.find_control()).await;
        let mut health = lock(&self.health);
        match (outcome, health.outage.take()) {
            (Err(fault), earlier) => {
                // The outage keeps the time of its first failure, or it would never reach
                // `outage_max`.
                health.outage = Some((earlier.map_or(now, |(since, _)| since), fault));
            }
            (Ok(()), Some(_)) => {
                health.recoveries += 1;
                health.failure = None;
            }
            (Ok(()), None) => {}
        }
    }

    /// Checks the API now and then, and soon after a failure. Never returns.
    pub async fn keep_checked(&self) -> Infallible {
        loop {
            self.check().await;
            // The pause comes first, so that a series of failed questions cannot flood the API with
            // control requests.
            tokio::time::sleep(CHECK_PAUSE).await;
            if lock(&self.health).outage.is_none() {
                let _ = within(self.quiet_time(), self.suspect.notified()).await;
            }
        }
    }

    /// Returns the fault of the API with its effect and the next step, or `None` if there is none.
    #[must_use]
    pub fn fault(&self) -> Option<String> {
        let Requests { api, clock, .. } = &self.requests;
        let health = lock(&self.health);
        let recent = health
            .failure
            .as_ref()
            .filter(|(at, _)| clock.monotonic().saturating_sub(*at) < self.quiet_time());
        let (extent, fault) = match (&health.outage, recent) {
            (Some((_, fault)), _) => ("fails", fault),
            (None, Some((_, fault))) => ("has failed for some users", fault),
            (None, None) => return None,
        };
        Some(format!(
            "the user API of {} {extent}: {fault}. Refreshes without an answer continue for {}, and then get 503",
            self.name, api.outage_max
        ))
    }

    /// Returns whether an outage has lasted so long that refreshes are refused.
    #[must_use]
    pub fn refuses_refreshes(&self) -> bool {
        let Requests { api, clock, .. } = &self.requests;
        lock(&self.health)
            .outage
            .as_ref()
            .is_some_and(|(since, _)| since.plus(api.outage_max) <= clock.now())
    }

    /// Returns whether requests about users would fail. If only the control account is not found,
    /// the API can still say who is disabled.
    fn is_down(&self) -> bool {
        lock(&self.health).outage.as_ref().is_some_and(|(_, fault)| {
            matches!(
                fault,
                ApiFault::Fetch(_)
                    | ApiFault::Forbidden(401, ..)
                    | ApiFault::Secret(_)
                    | ApiFault::TokenEndpoint(_)
            )
        })
    }

    /// Returns the question about an account: one with an answer that counts, or an open one.
    fn question(&self, account: &Account<'_>) -> Arc<OnceCell<Answer>> {
        let now = self.requests.clock.monotonic();
        let recoveries = lock(&self.health).recoveries;
        let counts = |answer: &Answer| {
            now < answer.until
                && match answer.state {
                    Some(AccountState::Active) => true,
                    // A user who has logged in since may have been enabled again.
                    Some(AccountState::Disabled | AccountState::Deleted) => {
                        account.login_began <= answer.at
                    }
                    // A failure is not reused once the outage has ended.
                    None => answer.recoveries == recoveries,
                }
        };
        let key = sha256(account.id.as_bytes());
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

    async fn answer(&self, id: &str, count: impl FnOnce(&'static str)) -> Answer {
        let clock = &self.requests.clock;
        let asked = clock.monotonic();
        let recoveries = lock(&self.health).recoveries;
        let outcome = in_time(async {
            let _turn = self.questions.acquire().await;
            self.requests.account_state(id).await
        });
        let state = outcome.await.map_err(|fault| self.note_failure(fault)).ok();
        count(match state {
            Some(AccountState::Active) => "active",
            Some(AccountState::Disabled) => "disabled",
            Some(AccountState::Deleted) => "deleted",
            None => "failed",
        });
        let kept = if state.is_some() { self.period() } else { self.period().min(RETRY_AFTER) };
        // The answer expires by the time of the request, so that a slow API does not prolong
        // `cache_for`.
        Answer { state, at: clock.now(), until: asked + kept, recoveries }
    }

    fn note_failure(&self, fault: ApiFault) {
        lock(&self.health).failure = Some((self.requests.clock.monotonic(), fault));
        self.suspect.notify_one();
    }

    fn period(&self) -> Duration {
        Duration::from_secs(self.requests.api.cache_for.seconds().into())
    }

    fn quiet_time(&self) -> Duration {
        self.period().max(QUIET_MIN)
    }
}

async fn in_time<T>(work: impl Future<Output = Result<T, ApiFault>>) -> Result<T, ApiFault> {
    within(WAIT_MAX, work)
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
