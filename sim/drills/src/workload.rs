//! Clients of every region. Their requests are due at fixed times, whether or not earlier requests
//! were answered, so that a stall counts for its full duration (open loop).

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, ErrorKind, IsTerminal as _, stderr},
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use exequatur_drill::Class;
use exequatur_lab::{
    LabError,
    federation::{DrillLab, STAND_IN},
    load::{
        self, LoadError, Tasks, open_loop,
        request::{SecretClient, Target, in_place_of},
    },
    network::Place,
    provider::Provider,
    services::RESOURCE,
};
use exequatur_platform::sync::lock;
use exequatur_verify::jose::UnverifiedJws;
use serde_json::Value;
use tokio::time::Instant;

use super::stage::{GIVEN_UP_AFTER, cleared};

/// Interval between two requests of a region's clients.
const EVERY: Duration = Duration::from_millis(40);
/// Interval between two updates of the progress. `LATELY` is the period whose requests it counts.
const SHOWN_EVERY: Duration = Duration::from_millis(500);
const LATELY: Duration = Duration::from_secs(3);
/// Interval between two introspection requests for a token that was revoked in another region.
const ASK_EVERY: Duration = Duration::from_millis(50);
/// The same once the revocation is older than [`GIVEN_UP_AFTER`]. A region that is away for minutes
/// has hundreds of such tokens, and the requests for them would take all cores from the nodes.
const ASK_OLD_EVERY: Duration = Duration::from_secs(5);
/// Maximum number of introspection requests for one token at the end of a drill, until a region
/// gives an answer.
const ASKED_MAX: usize = 100;
/// The number of a user who sends several requests. All other users send one.
pub(super) const RETURNING_USER: u64 = 0xffff_ffff;
/// Maximum number of a region's tokens that are kept for introspection and revocation.
const TOKENS_KEPT: usize = 64;
/// Time after an acknowledgement from which no region may accept the token: `max_staleness`, and a
/// second for the request.
pub(super) const STALE_AFTER: Duration = Duration::from_secs(11);

/// The outcome of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Served,
    /// The region responded with an error status.
    Refused,
    /// The connection was refused, so the request had no effect.
    Unreachable,
    /// There was no response, so the effect of the request is unknown.
    Unknown,
}

/// One request. Times are since the drill began.
#[derive(Clone, Copy, Debug)]
pub(super) struct Operation {
    pub(super) region: usize,
    pub(super) class: Class,
    /// The time at which the request was due.
    pub(super) due: Duration,
    pub(super) took: Duration,
    pub(super) outcome: Outcome,
}

/// A revocation that the federation acknowledged.
#[derive(Clone, Debug)]
pub(super) struct AcknowledgedRevocation {
    home: usize,
    pub(super) token: String,
    /// The time of the acknowledgement.
    at: Duration,
}

/// The observations of the clients.
#[derive(Debug, Default)]
pub(super) struct ClientObservations {
    pub(super) operations: Vec<Operation>,
    /// The id of each token that a client got. It is empty if the token has none.
    pub(super) issued: Vec<String>,
    pub(super) revoked: Vec<AcknowledgedRevocation>,
    /// The time from each acknowledgement until another region refused the token.
    pub(super) visible: Vec<Duration>,
    /// The longest time after an acknowledgement at which a region was asked and still accepted the
    /// token.
    pub(super) last_accept: Duration,
    /// The number of responses that accepted a revoked token after [`STALE_AFTER`].
    pub(super) stale: u64,
}

/// The clients of all regions.
#[derive(Clone)]
pub(super) struct Clients(Arc<Parts>);

struct Parts {
    places: Vec<Place>,
    hosts: Vec<String>,
    client: SecretClient,
    provider: Arc<Provider>,
    began: Instant,
    seen: Mutex<ClientObservations>,
    /// Regions that are lost permanently. Clients send no more requests there.
    gone: Mutex<BTreeSet<usize>>,
    /// True once the clients send no more requests of their own.
    is_load_over: AtomicBool,
    /// Live tokens, by region.
    tokens: Mutex<BTreeMap<usize, Vec<String>>>,
    /// The tasks that introspect revoked tokens in other regions.
    watching: Mutex<Tasks>,
}

impl Clients {
    /// `balancer` is the address of the region that has a stand-in, if that is not its node's.
    pub(super) fn new(lab: &DrillLab, balancer: Option<&Place>, began: Instant) -> Self {
        let regions = 0..lab.len();
        let place = |region| {
            balancer.filter(|_| region == STAND_IN.0).cloned().unwrap_or_else(|| lab.public(region))
        };
        Self(Arc::new(Parts {
            places: regions.clone().map(place).collect(),
            hosts: regions.map(|region| lab.host(region).to_owned()).collect(),
            client: lab.parties.client.clone(),
            provider: Arc::clone(&lab.parties.provider),
            began,
            seen: Mutex::default(),
            gone: Mutex::default(),
            is_load_over: AtomicBool::new(false),
            tokens: Mutex::default(),
            watching: Mutex::default(),
        }))
    }

    pub(super) fn seen(&self) -> MutexGuard<'_, ClientObservations> {
        lock(&self.0.seen)
    }

    /// Stops the clients of a region that is lost permanently.
    pub(super) fn stop_region(&self, region: usize) {
        lock(&self.0.gone).insert(region);
    }

    /// Stops the clients of all regions. Requests that are in progress still count.
    pub(super) fn end_load(&self) {
        self.0.is_load_over.store(true, Ordering::Relaxed);
    }

    /// Returns the `Host` header for a region.
    fn host(&self, region: usize) -> Option<&str> {
        self.0.hosts.get(region).map(String::as_str)
    }

    /// Returns the name of a region.
    fn name(&self, region: usize) -> Option<&str> {
        Some(self.0.hosts.get(region)?.split_once('.')?.0)
    }

    fn exchange_request(&self, host: &str, subject: &str) -> Vec<u8> {
        // Only a client assertion names the issuer, and this client has a secret.
        self.0.client.exchange(&Target { host, issuer: "", resource: RESOURCE }, subject)
    }

    /// Sends a request to a region's address.
    async fn send(&self, region: usize, request: Vec<u8>) -> Result<Vec<u8>, LoadError> {
        let place = self.0.places.get(region).ok_or(io::Error::from(ErrorKind::NotFound))?;
        load::ask(place, &request).await
    }

    /// Returns the `sub` that a particular user gets at a region's address.
    pub(super) async fn sub_of_returning_user(&self, region: usize) -> Option<String> {
        let parts = &self.0;
        let home = self.name(region)?;
        let subject = parts.provider.mint_for(RETURNING_USER, home, parts.provider.now()).ok()?;
        let request = self.exchange_request(self.host(region)?, &subject);
        let answer = self.send(region, request).await.ok()?;
        let answer: Value = serde_json::from_slice(&answer).ok()?;
        let token = UnverifiedJws::parse(answer.get("access_token")?.as_str()?).ok()?;
        Some(token.payload().get("sub")?.as_str()?.to_owned())
    }

    /// Returns whether all nodes may introspect a node's tokens. That holds for the first region.
    fn is_read_everywhere(&self, home: usize) -> bool {
        self.name(home) == self.name(0)
    }

    fn is_gone(&self, region: usize) -> bool {
        lock(&self.0.gone).contains(&region)
    }

    fn tokens(&self) -> MutexGuard<'_, BTreeMap<usize, Vec<String>>> {
        lock(&self.0.tokens)
    }

    /// Shows the progress on a terminal. There is no total, because the length of a drill depends
    /// on what it observes.
    pub(super) async fn show(&self) {
        let mut looks = tokio::time::interval(SHOWN_EVERY);
        loop {
            looks.tick().await;
            let now = self.0.began.elapsed();
            let (all, lately, served) = {
                let seen = self.seen();
                let lately = seen.operations.iter().filter(|o| o.due + LATELY > now);
                let served = lately.clone().filter(|o| o.outcome == Outcome::Served).count();
                (seen.operations.len(), lately.count(), served)
            };
            if stderr().is_terminal() {
                let clear = cleared();
                let seconds = now.as_secs();
                eprint!(
                    "{clear}{seconds:4} s  {all} requests; {served} of the last {lately} served"
                );
            }
        }
    }

    /// Sends requests in every region until the future is dropped.
    pub(super) async fn run(self) {
        let turns = |number: usize, due: Instant| {
            let class = match number % 10 {
                0..5 => Class::Issue,
                5..9 => Class::Introspect,
                _ => Class::Revoke,
            };
            let turn = |region| {
                let clients = self.clone();
                async move {
                    clients.once(region, class, due).await;
                }
            };
            let regions = (0..self.0.places.len()).filter(|region| self.has_load(*region));
            regions.map(turn).collect::<Vec<_>>()
        };
        open_loop(EVERY, turns).await;
    }

    fn has_load(&self, region: usize) -> bool {
        !self.0.is_load_over.load(Ordering::Relaxed) && !self.is_gone(region)
    }

    /// Sends one request, which was due at `due`. Returns whether it was served.
    pub(super) async fn once(&self, region: usize, class: Class, due: Instant) -> bool {
        let parts = &self.0;
        let (Some(home), Some(host)) = (self.name(region), self.host(region)) else {
            return false;
        };
        let token = self.tokens().get_mut(&region).and_then(|tokens| {
            // One token stays for introspections, which continue while a region issues none.
            match class {
                Class::Revoke if tokens.len() > 1 => tokens.pop(),
                Class::Revoke => None,
                Class::Issue | Class::Introspect => tokens.last().cloned(),
            }
        });
        let request = match (class, &token) {
            (Class::Issue, _) => {
                let Ok(subject) = parts.provider.mint(home) else {
                    return false;
                };
                self.exchange_request(host, &subject)
            }
            // No token has been issued yet.
            (_, None) => return false,
            (Class::Introspect, Some(token)) => parts.client.introspect(host, token),
            (Class::Revoke, Some(token)) => parts.client.revoke(host, token),
        };
        let answer = self.send(region, request).await;
        let outcome = match &answer {
            Ok(_) => Outcome::Served,
            Err(LoadError::Status { .. }) => Outcome::Refused,
            Err(LoadError::Transport(error)) if error.kind() == ErrorKind::ConnectionRefused => {
                Outcome::Unreachable
            }
            Err(_) => Outcome::Unknown,
        };
        let took = due.elapsed();
        let due = due - parts.began;
        self.seen().operations.push(Operation { region, class, due, took, outcome });
        let Ok(body) = answer else { return false };
        match (class, token) {
            (Class::Issue, _) => self.keep(region, &body),
            (Class::Revoke, Some(token)) => self.revoked(region, &token),
            _ => {}
        }
        true
    }

    fn keep(&self, region: usize, body: &[u8]) {
        let body: Value = serde_json::from_slice(body).unwrap_or_default();
        if let Some(token) = body.get("access_token").and_then(Value::as_str) {
            let jws = UnverifiedJws::parse(token).ok();
            let id = jws.as_ref().and_then(|jws| jws.payload().get("jti")?.as_str());
            self.seen().issued.push(id.unwrap_or_default().to_owned());
            let mut tokens = self.tokens();
            let tokens = tokens.entry(region).or_default();
            tokens.insert(0, token.to_owned());
            tokens.truncate(TOKENS_KEPT);
        }
    }

    /// Records an acknowledged revocation, and introspects the token in other regions until they
    /// refuse it.
    fn revoked(&self, home: usize, token: &str) {
        let answered = Instant::now();
        let at = answered - self.0.began;
        self.seen().revoked.push(AcknowledgedRevocation { home, token: token.to_owned(), at });
        if !self.is_read_everywhere(home) {
            return;
        }
        let mut watching = lock(&self.0.watching);
        watching.discard_ended();
        for region in (0..self.0.places.len()).filter(|region| *region != home) {
            let clients = self.clone();
            let token = token.to_owned();
            watching.spawn(async move { clients.watch(region, &token, answered).await });
        }
    }

    async fn watch(&self, region: usize, token: &str, answered: Instant) {
        while !self.is_gone(region) {
            let asked = Instant::now();
            match self.is_active(region, token).await {
                Some(false) => {
                    self.seen().visible.push(answered.elapsed());
                    return;
                }
                Some(true) => {
                    let mut seen = self.seen();
                    let after = asked - answered;
                    seen.last_accept = seen.last_accept.max(after);
                    seen.stale += u64::from(after > STALE_AFTER);
                }
                // The region gives no answer, as it must if its view is too old.
                None => {}
            }
            let pause = if answered.elapsed() > GIVEN_UP_AFTER { ASK_OLD_EVERY } else { ASK_EVERY };
            tokio::time::sleep(pause).await;
        }
    }

    /// Returns whether a region refuses a user of another home region.
    pub(super) async fn refuses_foreign_user(&self, region: usize, home: &str) -> bool {
        let parts = &self.0;
        let Some(host) = self.host(region) else { return false };
        let Ok(subject) = parts.provider.mint(home) else { return false };
        let request = self.exchange_request(host, &subject);
        let answer = self.send(region, request).await;
        matches!(answer, Err(LoadError::Status { status: 400, body }) if body.contains("home_region_elsewhere"))
    }

    /// Returns a request to `host` for a token of a new user of a region.
    fn new_user_request(&self, region: usize, host: usize) -> Result<Vec<u8>, LabError> {
        let home = self.name(region).ok_or("there is no such region")?;
        let host = self.host(host).ok_or("there is no such region")?;
        Ok(self.exchange_request(host, &self.0.provider.mint(home)?))
    }

    /// Asks a region for a token of a new user.
    async fn exchange(&self, region: usize) -> Result<Vec<u8>, LabError> {
        Ok(self.send(region, self.new_user_request(region, region)?).await?)
    }

    /// Returns a new token of a region. The clients do not get it, so they never revoke it.
    pub(super) async fn new_token(&self, region: usize) -> Result<String, LabError> {
        let answer: Value = serde_json::from_slice(&self.exchange(region).await?)?;
        let token = answer.get("access_token").and_then(Value::as_str);
        Ok(token.ok_or("the answer has no `access_token`")?.to_owned())
    }

    /// Returns whether a region itself, and not its stand-in, issues the tokens at its address.
    pub(super) async fn is_served_at_home(&self, region: usize) -> bool {
        let token = self.new_token(region).await.ok();
        let jws = token.and_then(|token| UnverifiedJws::parse(&token).ok());
        jws.is_some_and(|jws| !jws.payload().contains_key("exq_home"))
    }

    /// Returns whether a region answers a request for a token with 503 and this error id.
    pub(super) async fn is_unavailable(&self, region: usize, error_id: &str) -> bool {
        let Ok(request) = self.new_user_request(region, region) else { return false };
        is_unavailable(&self.send(region, request).await, error_id)
    }

    /// Returns whether the stand-in refuses a region's user who asks it past the balancer, because it is
    /// not asked to serve.
    pub(super) async fn is_stand_in_idle(&self, region: usize) -> bool {
        let Ok(request) = self.new_user_request(region, STAND_IN.1) else { return false };
        let request = in_place_of(self.name(region).unwrap_or_default(), &request);
        is_unavailable(&self.send(STAND_IN.1, request).await, "stand_in_not_asked")
    }

    /// Asks a region once to revoke a token of [`Self::new_token`].
    pub(super) async fn revoke(&self, region: usize, token: &str) -> Result<(), LoadError> {
        let host = self.host(region).ok_or(io::Error::from(ErrorKind::NotFound))?;
        self.send(region, self.0.client.revoke(host, token)).await?;
        self.revoked(region, token);
        Ok(())
    }

    /// Returns a public document of a region.
    pub(super) async fn document(&self, region: usize, path: &str) -> Result<String, LabError> {
        let host = self.host(region).ok_or("there is no such region")?;
        Ok(String::from_utf8(self.send(region, load::request::get(host, path)).await?)?)
    }

    /// Waits until every region refuses a token of the first region.
    pub(super) async fn until_refused(&self, token: &str) {
        for region in 0..self.0.places.len() {
            while self.is_active(region, token).await != Some(false) {
                tokio::time::sleep(ASK_EVERY).await;
            }
        }
    }

    /// Returns whether a region reports a token as active, or `None` without an answer.
    pub(super) async fn is_active(&self, region: usize, token: &str) -> Option<bool> {
        let request = self.0.client.introspect(self.host(region)?, token);
        let answer = self.send(region, request).await.ok()?;
        let answer: Value = serde_json::from_slice(&answer).ok()?;
        answer.get("active")?.as_bool()
    }

    /// Returns the acknowledgement times of lost revocations. A revocation is lost if the token's
    /// own region does not know it, or, for tokens of the first region, if any region does not.
    pub(super) async fn lost(&self) -> Vec<Duration> {
        let revoked = self.seen().revoked.clone();
        let mut lost = Vec::new();
        for AcknowledgedRevocation { home, token, at } in revoked {
            let all =
                if self.is_read_everywhere(home) { 0..self.0.places.len() } else { home..home + 1 };
            for region in all.filter(|region| !self.is_gone(*region)) {
                // Retry if a region gives no answer, because the revocation may not be lost.
                let mut said = None;
                for _ in 0..ASKED_MAX {
                    said = self.is_active(region, &token).await;
                    if said.is_some() {
                        break;
                    }
                    tokio::time::sleep(ASK_EVERY).await;
                }
                if said != Some(false) {
                    lost.push(at);
                }
            }
        }
        lost
    }
}

fn is_unavailable(answer: &Result<Vec<u8>, LoadError>, error_id: &str) -> bool {
    matches!(answer, Err(LoadError::Status { status: 503, body }) if body.contains(error_id))
}
