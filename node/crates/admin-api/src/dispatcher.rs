//! The steps of every operator's request: check the permission, the rate and the request id, record
//! the intent, run the handler, and record the outcome.
//!
//! A recorded request runs in a task of the [`AdminWorker`], and not in that of its connection. So it
//! reaches its second record even if the operator disconnects.

use std::{
    collections::{BTreeMap, VecDeque},
    num::NonZeroU32,
    pin::Pin,
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use exequatur_audit::Event;
use exequatur_issuance::audit::{CountedRefusals, CounterKey};
use exequatur_platform::{
    clock::Clock,
    rate::{ClientRate, ClientRateLimiter},
    sync::lock,
};
use exequatur_policy::operator::{Operator, Permission, Role};
use exequatur_verify::jose::sha256;
use tokio::{
    sync::{Mutex as AsyncMutex, Semaphore, mpsc, oneshot},
    task::JoinSet,
    time::timeout,
};

use super::{
    AdminError, Cause, Durability, Intent, Lane, OperatorRequestId, Recorder,
    api::{Handler, Operation, ParsedRequest, Parser, RecordedHandler},
    recorder::unrecorded,
};

/// The maximum time of an exclusive action. A change of voters needs two commits across the slowest link.
const EXCLUSIVE_MAX: Duration = Duration::from_secs(30);
/// The maximum time of any other handler. An `apply` waits twice for machines that are silent.
const HANDLER_MAX: Duration = Duration::from_secs(60);
/// The maximum time until the reply, including the wait for earlier requests and for both records.
pub(super) const REPLY_MAX: Duration = Duration::from_secs(70);

/// The number of replies that are kept for each account. An operator repeats only a recent request.
const KEPT_MAX: usize = 128;
/// The maximum length of a reason in characters: one line of a report.
const REASON_CHARS_MAX: usize = 200;
/// The maximum length of an audit target in bytes.
const TARGET_BYTES_MAX: usize = 4 * 1024;

/// Admits, records and runs requests.
pub(super) struct Dispatcher {
    recorder: Recorder,
    counted: Arc<CountedRefusals>,
    clock: Arc<dyn Clock>,
    /// Only callers with a role get an entry, so strangers cannot fill the table.
    accounts: Mutex<BTreeMap<String, Account>>,
    ordinary_places: Arc<Semaphore>,
    exclusive_places: Arc<Semaphore>,
    urgent_places: Arc<Semaphore>,
    /// The lock that an exclusive action holds while it runs. Waiters get it in the order of their
    /// arrival.
    exclusive_turn: Arc<AsyncMutex<()>>,
    jobs: mpsc::UnboundedSender<Job>,
}

/// Runs recorded requests. The supervisor runs the worker, and dropping it stops them.
pub struct AdminWorker {
    jobs: mpsc::UnboundedReceiver<Job>,
}

type Job = Pin<Box<dyn Future<Output = ()> + Send>>;

/// A request of an authenticated operator.
pub(super) struct Call<'a> {
    pub(super) operator: Operator,
    pub(super) id: OperatorRequestId,
    pub(super) operation: &'a Operation,
    pub(super) parser: &'a Parser,
    /// The body or the query.
    pub(super) input: &'a [u8],
}

/// The JSON of a reply.
pub(super) struct Reply {
    pub(super) json: Bytes,
    /// True if an earlier request with the same id has had the effect.
    pub(super) is_repeated: bool,
}

struct Account {
    rates: ClientRateLimiter,
    requests: VecDeque<KnownRequest>,
}

struct KnownRequest {
    id: OperatorRequestId,
    /// The digest of the operator's name, the path and the body.
    digest: [u8; 32],
    reply: KeptReply,
}

/// The reply to a request id, once a request has succeeded. It is locked while a request with that id
/// runs, so a repetition waits for the outcome.
type KeptReply = Arc<AsyncMutex<Option<Bytes>>>;

impl Lane {
    /// Returns the name and the size of the operator's token bucket for the lane.
    fn rate(self) -> Option<(&'static str, ClientRate)> {
        let (bucket, per_second, burst) = match self {
            // Enough for a person, or for a script that reads the status. Each action writes records,
            // which must not displace those of clients.
            Self::Ordinary | Self::Exclusive => ("ordinary", 5, 30),
            Self::Urgent => ("urgent", 20, 100),
            Self::Bulk => ("bulk", 100, 200),
            Self::Probe => return None,
        };
        let per_second = NonZeroU32::new(per_second)?;
        Some((bucket, ClientRate { per_second, burst: NonZeroU32::new(burst)? }))
    }
}

impl Dispatcher {
    pub(super) fn new(
        recorder: Recorder,
        counted: Arc<CountedRefusals>,
        clock: Arc<dyn Clock>,
    ) -> (Self, AdminWorker) {
        // The semaphores limit the length of the channel, because each job holds a permit.
        let (sender, receiver) = mpsc::unbounded_channel();
        let dispatcher = Self {
            recorder,
            counted,
            clock,
            accounts: Mutex::default(),
            ordinary_places: Arc::new(Semaphore::new(64)),
            exclusive_places: Arc::new(Semaphore::new(16)),
            urgent_places: Arc::new(Semaphore::new(256)),
            exclusive_turn: Arc::default(),
            jobs: sender,
        };
        (dispatcher, AdminWorker { jobs: receiver })
    }

    /// Counts a refusal that gets no record of its own, so that its caller cannot cause disk writes.
    pub(super) fn count(&self, refusal: &'static str) {
        self.counted.count(CounterKey::Stranger(refusal), self.clock.now());
    }

    pub(super) async fn dispatch(&self, call: Call<'_>) -> Result<Reply, AdminError> {
        let parsed = (call.parser)(call.input).and_then(check_intent);
        let target = match &parsed {
            Ok(ParsedRequest { handler: Handler::Recorded(intent, _), .. }) => {
                intent.target.clone()
            }
            Ok(_) | Err(_) => None,
        };
        // The request is parsed first so that the record of a refusal can name its target. A
        // missing permission still takes precedence over a malformed body.
        let admitted = check_permission(&call.operator, call.operation).and(parsed);
        // A refusal writes a record, so it counts against the rate too, and never in a better lane.
        let lane = admitted.as_ref().map_or(Lane::Ordinary, |request| request.lane);
        self.check_rate(&call.operator, lane)?;
        match admitted.map(|request| request.handler) {
            Ok(Handler::Reading(handler)) => {
                let json = timeout(HANDLER_MAX, handler(call.operator)).await;
                let late = "the node has not found the answer in time: see `exequatur status`";
                let json = json.map_err(|_| AdminError::new(Cause::Deadline, late))??;
                Ok(Reply { json, is_repeated: false })
            }
            Ok(Handler::Recorded(intent, handler)) => match self.kept_reply(&call) {
                Ok(kept) => self.run_recorded(call, lane, kept, intent, handler).await,
                Err(error) => Err(self.refuse(&call, target, error).await),
            },
            Err(error) => Err(self.refuse(&call, target, error).await),
        }
    }

    fn with_account<T>(&self, operator: &Operator, then: impl FnOnce(&mut Account) -> T) -> T {
        let mut accounts = lock(&self.accounts);
        then(accounts.entry(operator.account().to_owned()).or_insert_with(|| {
            let buckets = [Lane::Ordinary, Lane::Urgent, Lane::Bulk].into_iter();
            let rates = buckets.filter_map(Lane::rate).map(|(name, rate)| (name.to_owned(), rate));
            let rates = ClientRateLimiter::new(rates, Arc::clone(&self.clock));
            Account { rates, requests: VecDeque::new() }
        }))
    }

    fn check_rate(&self, operator: &Operator, lane: Lane) -> Result<(), AdminError> {
        let Some((bucket, _)) = lane.rate() else { return Ok(()) };
        self.with_account(operator, |account| account.rates.check(bucket)).map_err(|early| {
            self.count("admin_rate_limited");
            AdminError::new(Cause::RateLimited, early)
        })
    }

    /// Returns the slot for the reply to a request id, which an earlier request may have filled.
    fn kept_reply(&self, call: &Call<'_>) -> Result<KeptReply, AdminError> {
        if call.operation.recording.is_none_or(|recording| !recording.keeps_reply) {
            return Ok(KeptReply::default());
        }
        // Several people can share an account. With the name in the digest, one of them cannot get
        // the reply to another's request by repeating its id.
        let sender = format!("{} {} ", call.operator.name(), call.operation.route.path);
        let digest = sha256(&[sender.as_bytes(), &sha256(call.input)].concat());
        self.with_account(&call.operator, |Account { requests, .. }| {
            match requests.iter().find(|known| known.id == call.id) {
                Some(known) if known.digest == digest => Ok(Arc::clone(&known.reply)),
                Some(_) => Err(AdminError::new(
                    Cause::RequestIdReused,
                    "the request id was already used for another request: generate a new one",
                )),
                None => {
                    if requests.len() == KEPT_MAX {
                        requests.pop_front();
                    }
                    let reply = KeptReply::default();
                    requests.push_back(KnownRequest { id: call.id, digest, reply: reply.clone() });
                    Ok(reply)
                }
            }
        })
    }

    /// Hands a request to the worker, and waits for its outcome.
    async fn run_recorded(
        &self,
        Call { operator, id, .. }: Call<'_>,
        lane: Lane,
        kept: KeptReply,
        intent: Intent,
        handler: RecordedHandler,
    ) -> Result<Reply, AdminError> {
        // Only exclusive actions share a lock. Every other action gets a new one, and never waits.
        let (places, turn, limit) = match lane {
            Lane::Exclusive => {
                (&self.exclusive_places, Arc::clone(&self.exclusive_turn), EXCLUSIVE_MAX)
            }
            Lane::Urgent => (&self.urgent_places, Arc::default(), HANDLER_MAX),
            Lane::Ordinary | Lane::Bulk | Lane::Probe => {
                (&self.ordinary_places, Arc::default(), HANDLER_MAX)
            }
        };
        let busy =
            "nothing was done, because too many actions are waiting on this node: try again later";
        let place = Arc::clone(places).try_acquire_owned();
        let place = place.map_err(|_| AdminError::new(Cause::Overloaded, busy))?;
        let (answer, answered) = oneshot::channel();
        let recorder = self.recorder.clone();
        let job = async move {
            let _place = place;
            let mut kept = kept.lock().await;
            if let Some(json) = kept.clone() {
                let _ = answer.send(Ok(Reply { json, is_repeated: true }));
                return;
            }
            let _turn = turn.lock().await;
            // The caller has gone before the action began. It must not take effect later, without the
            // operator's knowledge.
            if answer.is_closed() {
                return;
            }
            let limited = |action| async move {
                timeout(limit, handler(action)).await.unwrap_or_else(|_| Err(late(limit)))
            };
            let outcome = recorder.act_as(id, &operator, intent, limited).await;
            // Only a success is kept, so a failed request can be retried with the same id.
            *kept = outcome.clone().ok();
            // The caller may have gone by now. The audit log has the outcome.
            let _ = answer.send(outcome.map(|json| Reply { json, is_repeated: false }));
        };
        // Without a worker the job is dropped, which the wait below reports.
        let _ = self.jobs.send(Box::pin(job));
        let stops = "the node is stopping, and the action may or may not take effect: check the \
                     status of another node";
        let outcome = timeout(REPLY_MAX, answered).await.map_err(|_| late(REPLY_MAX))?;
        outcome.map_err(|_| AdminError::new(Cause::Deadline, stops))?
    }

    /// Records that a request was refused, and returns the error for its operator.
    async fn refuse(
        &self,
        call: &Call<'_>,
        target: Option<String>,
        error: AdminError,
    ) -> AdminError {
        let Operation { route, recording, .. } = call.operation;
        // A malformed read-only request is of no interest to an auditor, but a denied one is.
        if recording.is_none() && error.cause != Cause::NotPermitted {
            return error;
        }
        let event = Event::OperatorRefused {
            operator: call.operator.name().to_owned(),
            action: recording.map_or(route.path, |recording| recording.action.as_str()),
            target,
            cause: error.cause.as_str(),
        };
        let durability = recording.map_or(Durability::Required, |recording| recording.durability);
        match self.recorder.record(Some(call.id), event, durability).await {
            Ok(()) => error,
            Err(cause) => unrecorded(&cause),
        }
    }
}

impl AdminWorker {
    /// Runs requests until every [`AdminService`](super::AdminService) is dropped, and the last request
    /// has ended.
    pub async fn run(mut self) {
        let mut running = JoinSet::new();
        loop {
            tokio::select! {
                biased;
                Some(ended) = running.join_next() => if let Err(error) = ended {
                    // The message of a panic could quote the request.
                    tracing::error!(is_panic = error.is_panic(), "an operator's action ended unexpectedly");
                },
                Some(job) = self.jobs.recv() => drop(running.spawn(job)),
                else => return,
            }
        }
    }
}

fn check_permission(operator: &Operator, operation: &Operation) -> Result<(), AdminError> {
    let Operation { route, permission, .. } = operation;
    if !operator.may(*permission) {
        let has: Vec<String> = operator.roles().iter().map(|role| format!("`{role}`")).collect();
        let needed = match permission.role() {
            Role::Admin => "`admin`".to_owned(),
            role @ (Role::Viewer
            | Role::Deployer
            | Role::Responder
            | Role::Privacy
            | Role::Auditor) => {
                format!("`{role}` or `admin`")
            }
        };
        let text = format_args!(
            "{} {} needs the role {needed}, and this operator has {}: ask an admin",
            route.method,
            route.path,
            has.join(" and "),
        );
        return Err(AdminError::new(Cause::NotPermitted, text));
    }
    // Only what gets a record, or shows data about users, needs a person's name.
    if *permission == Permission::View
        || *permission == Permission::Audit && operation.recording.is_none()
    {
        return Ok(());
    }
    operator.check_named().map_err(|unnamed| AdminError::new(Cause::NotPermitted, unnamed))
}

/// Checks the texts that go into audit records. Readers show them on one line of a terminal.
fn check_intent(request: ParsedRequest) -> Result<ParsedRequest, AdminError> {
    let Handler::Recorded(Intent { target, reason, .. }, _) = &request.handler else {
        return Ok(request);
    };
    let is_line = |text: &str| !text.is_empty() && !text.contains(char::is_control);
    if !reason.iter().all(|text| is_line(text) && text.chars().count() <= REASON_CHARS_MAX) {
        let text = format_args!("a reason must be one line of 1 to {REASON_CHARS_MAX} characters");
        return Err(AdminError::malformed(text));
    }
    if !target.iter().all(|text| is_line(text) && text.len() <= TARGET_BYTES_MAX) {
        let text = format_args!(
            "what the request names must fit into one line of 1 to {TARGET_BYTES_MAX} bytes"
        );
        return Err(AdminError::malformed(text));
    }
    Ok(request)
}

fn late(limit: Duration) -> AdminError {
    let text = format_args!(
        "the action did not end within {} s and may or may not take effect: check `exequatur \
         status`, then repeat it",
        limit.as_secs()
    );
    AdminError::new(Cause::Deadline, text)
}
