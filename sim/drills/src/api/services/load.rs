//! The users of the services. Their clients have no code for a failover: they get tokens from the
//! failover proxy, keep them, and replace a token after 401. They repeat nothing else.
//!
//! Each user calls one service. With a shared token, one service's 401 would replace the token for
//! all, and hide how the others treat it.

use std::{
    net::SocketAddr,
    ops::ControlFlow,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use exequatur_dev::kit::http_client;
use exequatur_drill::Class;
use exequatur_lab::{
    LabError,
    federation::{DrillLab, Parties},
    load::{Pacing, Tasks, closed_loop, request::token_body},
};
use exequatur_platform::{error_chain::with_causes, sync::lock};
use reqwest::{Client, StatusCode, header::CONNECTION};
use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::{
    super::{
        HOME, STEP_EVERY, STEP_WITHIN,
        calls::Side,
        recovery::claim,
        users::{Response, TokenResponse, Users, body_of, log_in, send, with_form},
    },
    programs::Endpoint,
    verdict::{Call, Caller, Calls, Reply},
};

/// The times of a user's calls. A user waits for each answer, and does not catch up.
const PACING: Pacing = Pacing::AtMostEvery(Duration::from_millis(500));
/// A client renews its token this long before the expiry, so that no 401 is due to that.
const RENEWED_BEFORE: Duration = Duration::from_secs(30);
/// The numbers of the users who keep their tokens. New users count from 0.
const RETURNING_USERS: [u64; 2] = [0xffff_ff00, 0xffff_ff01];
/// The number of the user who is revoked.
pub(super) const REVOKED_USER: u64 = 0xffff_fe00;

/// The users, and their calls so far.
#[derive(Clone)]
pub(super) struct Load(Arc<Parts>);

struct Parts {
    http: Client,
    proxy: SocketAddr,
    /// The name of the home region.
    region: &'static str,
    parties: Parties,
    began: Instant,
    calls: Mutex<Calls>,
    /// Counts the requests of valid users for the report's tables and charts.
    counter: Users,
}

#[derive(Clone)]
pub(super) struct Token {
    text: String,
    side: Side,
    /// It is valid at least until this time.
    until: Instant,
}

impl Token {
    /// Returns whether the token is valid for this much longer.
    pub(super) fn lasts(&self, time: Duration) -> bool {
        Instant::now() + time < self.until
    }
}

impl Load {
    pub(super) fn new(
        lab: &DrillLab,
        proxy: SocketAddr,
        counter: Users,
        began: Instant,
    ) -> Result<Self, LabError> {
        Ok(Self(Arc::new(Parts {
            http: http_client(None)?,
            proxy,
            region: lab.name(HOME),
            parties: lab.parties.clone(),
            began,
            calls: Mutex::default(),
            counter,
        })))
    }

    pub(super) fn calls(&self) -> MutexGuard<'_, Calls> {
        lock(&self.0.calls)
    }

    /// Starts the valid users of a service.
    pub(super) fn start_users(&self, endpoint: &Arc<Endpoint>, tasks: &mut Tasks) {
        for user in RETURNING_USERS.map(Some).into_iter().chain([None]) {
            tasks.spawn(self.clone().visit(Arc::clone(endpoint), user));
        }
    }

    /// Calls a service until the future is dropped: as one user, or each time as a new one.
    async fn visit(self, endpoint: Arc<Endpoint>, user: Option<u64>) {
        let caller = if user.is_some() { Caller::Returning } else { Caller::New };
        let mut kept: Option<Token> = None;
        let turn = async move || {
            let _open = endpoint.port.read().await;
            let sent = self.0.began.elapsed();
            kept = kept.take().filter(|token| user.is_some() && token.lasts(RENEWED_BEFORE));
            let mut reply = self.call(&endpoint, caller, user, &mut kept).await;
            let mut replaced = None;
            if let Reply::Status(side, StatusCode::UNAUTHORIZED) = reply {
                replaced = Some(side);
                kept = None;
                reply = self.call(&endpoint, caller, user, &mut kept).await;
            }
            let period = sent..self.0.began.elapsed();
            self.calls().add(Call { service: endpoint.service, caller, period, replaced, reply });
            ControlFlow::<()>::Continue(())
        };
        closed_loop(PACING, turn).await;
    }

    /// Calls a service until the future is dropped: with this token whatever the answer is, or each
    /// time after a new login of the revoked user.
    pub(super) async fn probe(self, endpoint: Arc<Endpoint>, caller: Caller, token: Option<Token>) {
        let service = endpoint.service;
        let turn = async move || {
            let _open = endpoint.port.read().await;
            let sent = self.0.began.elapsed();
            let mut held = token.clone();
            let reply = self.call(&endpoint, caller, Some(REVOKED_USER), &mut held).await;
            let period = sent..self.0.began.elapsed();
            self.calls().add(Call { service, caller, period, replaced: None, reply });
            ControlFlow::<()>::Continue(())
        };
        closed_loop(PACING, turn).await;
    }

    /// Calls a service with the token in `kept`. If there is none, it gets one and keeps it.
    async fn call(
        &self,
        endpoint: &Endpoint,
        caller: Caller,
        user: Option<u64>,
        kept: &mut Option<Token>,
    ) -> Reply {
        let is_counted = Caller::VALID.contains(&caller);
        let token = match kept.take() {
            Some(token) => token,
            None => match self.exchange(user, is_counted).await {
                Ok(token) => token,
                Err(reason) => return Reply::NoToken(reason),
            },
        };
        let side = token.side;
        let request = self.0.http.get(format!("http://{}/orders", endpoint.address));
        // A connection that is kept could belong to the process before a restart.
        let request = request.bearer_auth(&token.text).header(CONNECTION, "close");
        *kept = Some(token);
        let sent = Instant::now();
        let response = send(request).await;
        if is_counted {
            self.0.counter.count(side, Class::Introspect, sent, &response);
        }
        match response {
            Ok((status, _)) => Reply::Status(side, status),
            Err(error) => Reply::NoAnswer(side, with_causes(&error)),
        }
    }

    /// Repeats a user's exchange until this side issues the token.
    pub(super) async fn wait_for_token(&self, user: u64, side: Side) -> Result<Token, LabError> {
        let started = Instant::now();
        loop {
            let last = match self.exchange(Some(user), false).await {
                Ok(token) if token.side == side => return Ok(token),
                Ok(_) => "the other region issues the tokens".to_owned(),
                Err(reason) => reason,
            };
            if started.elapsed() > STEP_WITHIN {
                let seconds = STEP_WITHIN.as_secs();
                return Err(format!("waited {seconds} s for a token; last result: {last}").into());
            }
            sleep(STEP_EVERY).await;
        }
    }

    /// Returns whether the region that serves calls a token active.
    pub(super) async fn is_active(&self, token: &Token) -> Result<bool, LabError> {
        let response = self.post("/introspect", token_body(&token.text)).await;
        let answer: Value = serde_json::from_str(&body_of("the failover proxy", response)?)?;
        Ok(answer.get("active").and_then(Value::as_bool) == Some(true))
    }

    /// Returns a token for a user who has just logged in, or for a new user.
    async fn exchange(&self, user: Option<u64>, is_counted: bool) -> Result<Token, String> {
        let form = log_in(&self.0.parties, self.0.region, user)?;
        let sent = Instant::now();
        let response = self.post("/token", form).await;
        let token = response.as_ref().ok().and_then(|(_, body)| read_token(body, sent));
        if is_counted {
            // A client cannot tell which region has failed behind the proxy.
            let side = token.as_ref().map_or(Side::Home, |token| token.side);
            self.0.counter.count(side, Class::Issue, sent, &response);
        }
        body_of("the failover proxy", response)?;
        token.ok_or_else(|| "the answer has no token".to_owned())
    }

    async fn post(&self, path: &str, form: String) -> Response {
        let request = self.0.http.post(format!("http://{}{path}", self.0.proxy));
        send(with_form(request, &self.0.parties.client, form)).await
    }
}

/// Returns the token in the answer to a request that was sent at this time.
fn read_token(body: &str, sent: Instant) -> Option<Token> {
    let issued: TokenResponse = serde_json::from_str(body).ok()?;
    let issuer = claim(&issued.access_token, "iss").ok()?;
    let side = if issuer.as_str()?.contains("/for/") { Side::StandIn } else { Side::Home };
    // The lifetime counts from the beginning of a second.
    let until = sent + Duration::from_secs(issued.expires_in.saturating_sub(1));
    Some(Token { text: issued.access_token, side, until })
}
