//! The users of the services. Their clients have no code for a failover: they get tokens at the home
//! region's address, keep them, and replace a token after 401. They repeat nothing else.
//!
//! Each user calls one service. With a shared token, one service's 401 would replace the token for
//! all, and hide how the others treat it.

use std::{
    ops::ControlFlow,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use exequatur_drill::Class;
use exequatur_lab::{
    LabError,
    load::{Pacing, Tasks, closed_loop},
};
use exequatur_platform::{error_chain::with_causes, sync::lock};
use reqwest::{StatusCode, header::CONNECTION};
use tokio::time::{Instant, sleep};

use super::{
    super::{
        STEP_EVERY, STEP_WITHIN,
        calls::Side,
        programs::Endpoint,
        users::{Token, Users, send},
    },
    verdict::{Call, Caller, Calls, Reply, Service},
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
pub(super) struct Load {
    /// Gets the tokens, and counts the requests of valid users for the report's tables and charts.
    users: Users,
    calls: Arc<Mutex<Calls>>,
}

impl Load {
    pub(super) fn new(users: Users) -> Self {
        Self { users, calls: Arc::default() }
    }

    pub(super) fn calls(&self) -> MutexGuard<'_, Calls> {
        lock(&self.calls)
    }

    fn now(&self) -> Duration {
        self.users.since_beginning(Instant::now())
    }

    /// Starts the valid users of a service.
    pub(super) fn start_users(
        &self,
        service: Service,
        endpoint: &Arc<Endpoint>,
        tasks: &mut Tasks,
    ) {
        for user in RETURNING_USERS.map(Some).into_iter().chain([None]) {
            tasks.spawn(self.clone().visit(service, Arc::clone(endpoint), user));
        }
    }

    /// Calls a service until the future is dropped: as one user, or each time as a new one.
    async fn visit(self, service: Service, endpoint: Arc<Endpoint>, user: Option<u64>) {
        let caller = if user.is_some() { Caller::Returning } else { Caller::New };
        let mut kept: Option<Token> = None;
        let turn = async move || {
            let _open = endpoint.port.read().await;
            let sent = self.now();
            kept = kept.take().filter(|token| user.is_some() && token.lasts(RENEWED_BEFORE));
            let mut reply = self.call(&endpoint, caller, user, &mut kept).await;
            let mut replaced = None;
            if let Reply::Status(side, StatusCode::UNAUTHORIZED) = reply {
                replaced = Some(side);
                kept = None;
                reply = self.call(&endpoint, caller, user, &mut kept).await;
            }
            let period = sent..self.now();
            self.calls().add(Call { service, caller, period, replaced, reply });
            ControlFlow::<()>::Continue(())
        };
        closed_loop(PACING, turn).await;
    }

    /// Calls a service until the future is dropped: with this token whatever the answer is, or each
    /// time after a new login of the revoked user.
    pub(super) async fn probe(
        self,
        service: Service,
        endpoint: Arc<Endpoint>,
        caller: Caller,
        token: Option<Token>,
    ) {
        let turn = async move || {
            let _open = endpoint.port.read().await;
            let sent = self.now();
            let mut held = token.clone();
            let reply = self.call(&endpoint, caller, Some(REVOKED_USER), &mut held).await;
            let period = sent..self.now();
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
            None => match self.users.exchange(user, is_counted).await {
                Ok(token) => token,
                Err(reason) => return Reply::NoToken(reason),
            },
        };
        let side = token.side;
        let request = self.users.http().get(format!("http://{}/orders", endpoint.address));
        // A connection that is kept could belong to the process before a restart.
        let request = request.bearer_auth(&token.text).header(CONNECTION, "close");
        *kept = Some(token);
        let sent = Instant::now();
        let response = send(request).await;
        if is_counted {
            self.users.count(side, Class::Introspect, sent, &response);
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
            let last = match self.users.exchange(Some(user), false).await {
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
}
