//! Keeps all connections of a process on one server, the primary, and finds the next one.
//!
//! The connections to one primary form a generation. It ends when a session finds the server
//! read-only, silent or replaced. All sessions of the generation are then closed, and the next
//! connection probes every address of the URL. A running node also probes them periodically,
//! because an old primary may still accept writes.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, Weak},
    time::Duration,
};

use exequatur_platform::{clock::within, sync::lock};
use futures_util::{
    FutureExt as _, StreamExt as _,
    future::{BoxFuture, Shared},
    stream::{self, FuturesUnordered},
};
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{Instant, sleep, sleep_until, timeout_at},
};

use super::{
    choice::{Identity, Status, Timeline, choose, reason_to_leave},
    classify,
    endpoint::{Endpoint, Rank},
    fault::{Fault, Faults},
    login::{Host, Login},
    session::Session,
};
use crate::{
    LoginFiles, OpenError, OpenMode, StoreError,
    backend::contain_panic,
    error::{POOL_MODE, READ_ONLY},
    open::check_format,
};

/// The time limit for the server to answer a short query, and the default of `connect_timeout` in
/// a running node. Silence, a search that has just missed the promotion, and the next search take
/// less than ten seconds together.
pub(super) const ANSWER_MAX: Duration = Duration::from_secs(3);
/// The default of `connect_timeout` for commands and at a start.
const FIRST_CONNECT_MAX: Duration = Duration::from_secs(10);
/// The time for which a search waits for a better server after it has found one. Callers wait as
/// long for a search before they get the error of the previous one.
const SEARCH_WAIT: Duration = Duration::from_secs(1);
/// The minimum time between the starts of two searches.
const SEARCH_EVERY: Duration = Duration::from_millis(250);
/// The interval at which a running node probes all servers.
const WATCH_EVERY: Duration = Duration::from_secs(3);
/// The time for which a timeline excludes older ones after its server was last seen. An old primary
/// is not used while the new one restarts, but a restored backup needs no restart of the node.
const TIMELINE_KEPT: Duration = Duration::from_secs(30);

/// The routes of this process. The lock and the pool are opened separately, and meet here.
static ROUTES: Mutex<Vec<(Key, Weak<Route>)>> = Mutex::new(Vec::new());

type Key = (String, LoginFiles, OpenMode);
type Search = Shared<BoxFuture<'static, Option<Result<Arc<Primary>, Faults>>>>;

/// The connection state for the primary of one URL.
pub(super) struct Route {
    login: Login,
    pub(super) access: OpenMode,
    state: Mutex<State>,
    /// The cause for which the last generation ended.
    left: watch::Sender<StoreError>,
}

#[derive(Default)]
struct State {
    generation: u64,
    primary: Option<Arc<Primary>>,
    /// The search in progress. It is a task, so it outlasts the deadlines of its callers.
    search: Option<Search>,
    last_search: Option<Instant>,
    /// The result of the last search, if it failed.
    faults: Option<Faults>,
    /// The timelines, each with the moment at which it was last seen.
    timelines: BTreeMap<Timeline, Instant>,
    /// The user of the last login that succeeded.
    user: String,
}

struct Primary {
    generation: u64,
    endpoint: Endpoint,
    identity: Identity,
}

/// The answers of all addresses.
#[derive(Default)]
struct Survey {
    servers: Vec<(Endpoint, Status)>,
    faults: Vec<(String, Fault)>,
}

impl Route {
    /// Reads the URL and the files, and returns this process's route for them.
    pub(super) async fn shared(
        url: &str,
        files: &LoginFiles,
        access: OpenMode,
    ) -> Result<Arc<Self>, OpenError> {
        let login = Login::new(url, files).await?;
        let key = (url.to_owned(), files.clone(), access);
        let mut routes = lock(&ROUTES);
        routes.retain(|(_, route)| route.strong_count() > 0);
        let mut known = routes.iter().filter(|(other, _)| *other == key);
        if let Some(route) = known.find_map(|(_, route)| route.upgrade()) {
            return Ok(route);
        }
        let left = watch::Sender::new(StoreError::unavailable("closed"));
        let route = Arc::new(Self { login, access, state: Mutex::default(), left });
        routes.push((key, Arc::downgrade(&route)));
        Ok(route)
    }

    /// Returns the servers and the database for messages.
    pub(super) fn location(&self) -> String {
        self.login.location()
    }

    /// Connects to the primary for a command or a start, and refuses a database from before release 0.4.0.
    /// Every use of a database begins here, so nothing has been locked or written by then.
    pub(super) async fn open(self: &Arc<Self>) -> Result<Session, OpenError> {
        const LOG_COLUMNS: &str =
            "SELECT attname::text FROM pg_attribute WHERE attrelid = to_regclass('audit_log')";
        let session = self.connect_within(FIRST_CONNECT_MAX).await;
        let mut session = session.map_err(|faults| faults.into_open_error(&self.login))?;
        let location = self.location();
        let columns: Vec<String> =
            sqlx::query_scalar(LOG_COLUMNS)
                .fetch_all(&mut *session)
                .await
                .map_err(|error| OpenError::from_store_error(&location, classify(error)))?;
        check_format(&columns, &location)?;
        Ok(session)
    }

    /// Connects to the primary for a database that is open.
    pub(super) async fn connect(self: &Arc<Self>) -> Result<Session, StoreError> {
        let limit = if self.access == OpenMode::Read { FIRST_CONNECT_MAX } else { ANSWER_MAX };
        self.connect_within(limit).await.map_err(|faults| faults.to_store_error())
    }

    /// Returns the number of the current generation.
    pub(super) fn generation(&self) -> u64 {
        lock(&self.state).generation
    }

    /// Returns true if a session belongs to the current generation and has the latest user. An
    /// earlier user may lose its rights at any time.
    pub(super) fn is_current(&self, session: &Session) -> bool {
        let state = lock(&self.state);
        session.generation == state.generation && session.user == state.user
    }

    /// Returns a receiver that changes whenever a generation ends, and then holds the cause.
    pub(super) fn departures(&self) -> watch::Receiver<StoreError> {
        self.left.subscribe()
    }

    /// Checks that a session may be used now. Call it inside [`ask`](Self::ask).
    pub(super) async fn check(&self, session: &mut Session) -> Result<(), StoreError> {
        if session.generation != self.generation() {
            return Err(self.left.borrow().clone());
        }
        let fault = match session.check().await {
            Ok(true) if self.access == OpenMode::Write => Fault::ReadOnly,
            Ok(_) => return Ok(()),
            Err(fault) => fault,
        };
        Err(StoreError::unavailable(fault.to_string()))
    }

    /// Runs short queries on a connection of this generation, with a timeout. If the server does
    /// not answer, all connections to it are closed.
    pub(super) async fn ask<T>(
        &self,
        generation: u64,
        queries: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, StoreError> {
        let Ok(answer) = within(ANSWER_MAX, contain_panic(Box::pin(queries))).await else {
            let error = StoreError::unavailable(Fault::silent().to_string());
            self.leave(generation, &error);
            return Err(error);
        };
        answer.inspect_err(|error| self.notice(generation, error))
    }

    /// Ends a generation if the error of one session shows that all its sessions are useless.
    pub(super) fn notice(&self, generation: u64, error: &StoreError) {
        if let StoreError::Unavailable { code } = error
            && (code.contains(POOL_MODE)
                || code.starts_with(READ_ONLY) && self.access == OpenMode::Write)
        {
            self.leave(generation, error);
        }
    }

    /// Ends the generation whenever new connections would choose another server. Never returns.
    pub(super) async fn watch(self: Arc<Self>) {
        loop {
            sleep(WATCH_EVERY).await;
            let Some(primary) = lock(&self.state).primary.clone() else { continue };
            let limit = self.login.connect_timeout.unwrap_or(ANSWER_MAX);
            let survey = self.survey(limit, limit).await;
            let own = (primary.endpoint.rank(), primary.identity);
            if let Some(fault) = reason_to_leave(own, &survey.ranked(), &self.timelines()) {
                self.leave(
                    primary.generation,
                    &Faults::at(&primary.endpoint, fault).to_store_error(),
                );
            }
        }
    }

    fn leave(&self, generation: u64, cause: &StoreError) {
        let mut state = lock(&self.state);
        // Several sessions report the same failure, and a late one must not end the next
        // generation.
        let Some(primary) = state.primary.take_if(|primary| primary.generation == generation)
        else {
            return;
        };
        state.generation += 1;
        state.timelines.insert(primary.identity.timeline, Instant::now());
        self.left.send_replace(cause.clone());
        drop(state);
        let server = primary.endpoint.to_string();
        tracing::warn!(server, %cause, "closing all connections to the database server");
    }

    /// Connects to the primary. If the known one has changed, tries the next one once.
    fn connect_within(self: &Arc<Self>, limit: Duration) -> BoxFuture<'_, Result<Session, Faults>> {
        let limit = self.login.connect_timeout.unwrap_or(limit);
        Box::pin(async move {
            let mut is_last = false;
            loop {
                let primary = self.primary(limit).await?;
                let fault = match self.log_in(&primary.endpoint, limit).await {
                    Err(fault) => fault,
                    Ok(mut session) => {
                        session.generation = primary.generation;
                        let is_same = session.status.identity == primary.identity;
                        match session.status.fault(self.access, &self.timelines()) {
                            None if is_same && session.generation == self.generation() => {
                                return Ok(session);
                            }
                            fault => {
                                self.end(session).await;
                                fault.unwrap_or(Fault::Replaced)
                            }
                        }
                    }
                };
                // A refused login or a full server says nothing against the connections that are
                // open.
                let is_final = fault.spares_sessions();
                let faults = Faults::at(&primary.endpoint, fault);
                if !is_final {
                    self.leave(primary.generation, &faults.to_store_error());
                }
                if is_final || std::mem::replace(&mut is_last, true) {
                    return Err(faults);
                }
            }
        })
    }

    /// Returns the primary of this generation, and searches for it if there is none.
    async fn primary(self: &Arc<Self>, limit: Duration) -> Result<Arc<Primary>, Faults> {
        let (search, faults) = {
            let mut state = lock(&self.state);
            if let Some(primary) = &state.primary {
                return Ok(Arc::clone(primary));
            }
            let search = state.search.get_or_insert_with(|| {
                let mut task = JoinSet::new();
                task.spawn(Arc::clone(self).search(limit));
                async move { task.join_next().await?.ok() }.boxed().shared()
            });
            (search.clone(), state.faults.clone())
        };
        let found = match faults {
            None => search.await,
            // A silent host makes each search slow, and callers would report only their deadline.
            Some(faults) => within(SEARCH_WAIT, search).await.unwrap_or(Some(Err(faults))),
        };
        found.unwrap_or_else(|| {
            lock(&self.state).search = None;
            Err(Faults::at(&self.location(), StoreError::unavailable("search ended").into()))
        })
    }

    /// Probes all addresses, and begins a generation with the best server.
    async fn search(self: Arc<Self>, limit: Duration) -> Result<Arc<Primary>, Faults> {
        let last_search = lock(&self.state).last_search;
        if let Some(last) = last_search {
            sleep_until(last + SEARCH_EVERY).await;
        }
        let started = Instant::now();
        let survey = self.survey(limit, SEARCH_WAIT).await;
        let chosen = survey.decide(self.access, &self.timelines());
        let mut state = lock(&self.state);
        let generation = state.generation;
        let found =
            chosen.map(|(endpoint, identity)| Arc::new(Primary { generation, endpoint, identity }));
        match &found {
            Ok(primary) if generation > 0 => {
                let server = primary.endpoint.to_string();
                let timeline = primary.identity.timeline;
                tracing::info!(server, timeline = timeline.number, "found the database's primary");
            }
            Err(faults) if generation > 0 && state.faults.as_ref() != Some(faults) => {
                let error = faults.to_store_error();
                tracing::warn!(%error, "found no database server that this node can use");
            }
            Ok(_) | Err(_) => {}
        }
        state.primary = found.clone().ok();
        state.faults = found.clone().err();
        state.search = None;
        state.last_search = Some(started);
        found
    }

    /// Asks all addresses at once. After the first usable server, the others have `wait` to answer.
    async fn survey(&self, limit: Duration, wait: Duration) -> Survey {
        let hosts = self.login.hosts.iter().enumerate();
        let hosts: Vec<_> = hosts.map(|(at, host)| self.probe_host(at, host, limit)).collect();
        let mut answers = stream::select_all(hosts);
        let mut survey = Survey::default();
        let mut until = None;
        loop {
            let answer = match until {
                None => answers.next().await,
                Some(until) => timeout_at(until, answers.next()).await.unwrap_or_default(),
            };
            match answer {
                None => return survey,
                Some(Err(fault)) => survey.faults.push(fault),
                Some(Ok((endpoint, status))) => {
                    if status.fault(self.access, &self.timelines()).is_none() {
                        until.get_or_insert_with(|| Instant::now() + wait);
                    }
                    survey.servers.push((endpoint, status));
                }
            }
        }
    }

    /// Returns the answers of all addresses of a host, as they arrive.
    fn probe_host<'a>(
        &'a self,
        position: usize,
        host: &'a Host,
        limit: Duration,
    ) -> stream::BoxStream<'a, Result<(Endpoint, Status), (String, Fault)>> {
        let probe = move |endpoint: Endpoint| async move {
            let session = self.log_in(&endpoint, limit).await;
            let session = session.map_err(|fault| (endpoint.to_string(), fault))?;
            let status = session.status;
            self.end(session).await;
            Ok((endpoint, status))
        };
        let probes = async move {
            let fault = match within(limit, Endpoint::resolve(position, host)).await {
                Ok(Ok(all)) => {
                    return all.into_iter().map(probe).collect::<FuturesUnordered<_>>().boxed();
                }
                Ok(Err(error)) => Fault::Unreachable(error.to_string()),
                Err(_) => Fault::Unreachable("the name was not resolved in time".to_owned()),
            };
            stream::iter([Err((host.address(), fault))]).boxed()
        };
        probes.flatten_stream().boxed()
    }

    /// Opens a session with the current credentials, and records the server's timeline and the
    /// user.
    async fn log_in(&self, endpoint: &Endpoint, limit: Duration) -> Result<Session, Fault> {
        let credentials = self.login.credentials().await;
        let opening = contain_panic(Box::pin(Session::open(endpoint, &credentials)));
        let session = within(limit, opening).await.map_err(|_| Fault::silent())??;
        let mut state = lock(&self.state);
        state.timelines.insert(session.status.identity.timeline, Instant::now());
        state.user.clone_from(&session.user);
        Ok(session)
    }

    /// Ends a session that has only asked for the state of its server.
    async fn end(&self, session: Session) {
        let is_usable = session.status.fault(self.access, &self.timelines()).is_none();
        let ending = async {
            let ended = if is_usable { session.close().await } else { session.reject().await };
            ended.map_err(Fault::from)
        };
        // The socket is closed in any case.
        drop(within(SEARCH_WAIT, contain_panic(Box::pin(ending))).await);
    }

    /// Returns the timelines that were seen recently.
    fn timelines(&self) -> Vec<Timeline> {
        let mut state = lock(&self.state);
        state.timelines.retain(|_, seen| seen.elapsed() < TIMELINE_KEPT);
        state.timelines.keys().copied().collect()
    }
}

impl Survey {
    fn ranked(&self) -> Vec<(Rank, Status)> {
        self.servers.iter().map(|(endpoint, status)| (endpoint.rank(), *status)).collect()
    }

    /// Returns the server to use, or the fault of each address.
    fn decide(
        mut self,
        access: OpenMode,
        timelines: &[Timeline],
    ) -> Result<(Endpoint, Identity), Faults> {
        let best = choose(&self.ranked(), access, timelines).map(|(rank, _)| rank);
        for (endpoint, status) in self.servers {
            if Some(endpoint.rank()) == best {
                return Ok((endpoint, status.identity));
            }
            let fault = status.fault(access, timelines);
            self.faults.extend(fault.map(|fault| (endpoint.to_string(), fault)));
        }
        Err(Faults::new(self.faults))
    }
}
