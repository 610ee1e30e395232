//! The clients that get tokens at the home region's address: by an exchange, by a refresh, and with an
//! assertion. None knows that there is a stand-in.

use std::{collections::BTreeSet, convert::Infallible, time::Duration};

use exequatur_core::oauth::CLIENT_ASSERTION_JWT_BEARER;
use exequatur_lab::{
    load::request::{Target, encode_form, exchange_body, post},
    services::RESOURCE,
};
use tokio::time::sleep;

use super::{HOME, OneAddress, Reply, balancers::Unanswered};
use crate::world::{
    LOOK_EVERY, WorldError,
    gateway::{error_in, host, member, name},
    invariants::{once_a_side, seamless_return},
    lock,
    provider::{Login, PEOPLE},
    time::elapsed,
};

/// The pause between two exchanges through one balancer.
const EXCHANGE_EVERY: Duration = Duration::from_secs(1);
/// The time after a return in which there is hardly a pause. A gap would be short then.
const CLOSE_FOR: Duration = Duration::from_secs(3);
/// The pause between two refreshes, and between two assertions.
const SELDOM: Duration = Duration::from_secs(2);
/// The number of the latest assertions that are presented again.
const ASSERTIONS_KEPT: usize = 8;

/// One request for a token through a balancer.
#[derive(Clone, Debug)]
pub(in crate::world) struct Attempt {
    pub(in crate::world) asked: Duration,
    pub(in crate::world) answered: Duration,
    /// The region that has issued the token, or the reason why there is none.
    pub(in crate::world) issuer: Result<usize, String>,
}

/// A login that the home region has stored.
struct StoredLogin {
    since: Duration,
    refresh_token: String,
}

/// A request with an assertion.
struct SignedRequest {
    made: Duration,
    request: Vec<u8>,
    /// The regions in which it has worked.
    accepted_in: BTreeSet<usize>,
}

impl Attempt {
    pub(in crate::world) fn is_served_by_stand_in(&self) -> bool {
        self.issuer.as_ref().is_ok_and(|region| *region != HOME)
    }
}

impl OneAddress {
    /// Logs a user of `home` in. Returns the login, and the request that exchanges its token.
    pub(super) fn log_in(&self, home: usize) -> Result<(Login, Vec<u8>), WorldError> {
        let person = elapsed().as_secs() % PEOPLE;
        let login = self.shared.provider.mint(&self.machine(home)?.site, person);
        let login = login.map_err(WorldError::prepared)?;
        let target = Target { host: &host(home), issuer: "", resource: RESOURCE };
        let request = self.shared.client.exchange(&target, &login.token);
        Ok((login, request))
    }

    /// Exchanges the token of a new login through one balancer, again and again.
    pub(super) async fn exchange_tokens(&self, balancer: usize) -> Result<Infallible, WorldError> {
        let trace = &self.shared.trace;
        let mut told = None;
        loop {
            let due = elapsed() + EXCHANGE_EVERY;
            self.pause(LOOK_EVERY).await;
            while elapsed() < due && !self.has_just_returned() {
                sleep(LOOK_EVERY).await;
            }
            let (login, request) = self.log_in(HOME)?;
            let asked = elapsed();
            let issuer = match self.ask_balancer(balancer, &request).await {
                Ok(reply) if reply.status == 200 => {
                    self.note_token(&reply, Some(login));
                    Ok(self.region_of(reply.machine))
                }
                Ok(reply) => Err(error_in(&reply.body)),
                Err(unanswered) => Err(format!("{unanswered:?}")),
            };
            if issuer.is_err() && self.stand_in_of(HOME).is_none() {
                trace.count("I-F1: not served without a duty");
            }
            if told.as_ref() != Some(&issuer) {
                let outcome = issuer.clone().map(name);
                trace
                    .note(format_args!("exchanges through balancer {}: {outcome:?}", balancer + 1));
                told = Some(issuer.clone());
            }
            if let Some(attempts) = self.attempts.borrow_mut().get_mut(balancer) {
                attempts.push(Attempt { asked, answered: elapsed(), issuer });
            }
        }
    }

    fn has_just_returned(&self) -> bool {
        let duties = self.duties.borrow();
        let last = duties.all.iter().rfind(|duty| duty.home == HOME && duty.is_returned);
        last.and_then(|duty| duty.until).is_some_and(|until| elapsed() < until + CLOSE_FOR)
    }

    /// Returns whether `region` has issued a token through a balancer, for a request since `since`.
    pub(super) fn has_served(&self, region: usize, since: Duration) -> bool {
        let attempts = self.attempts.borrow();
        let mut latest = attempts.iter().filter_map(|attempts| attempts.last());
        latest.any(|attempt| since <= attempt.asked && attempt.issuer == Ok(region))
    }

    /// Checks the requests around each return so far.
    pub(super) fn check_returns(&self) {
        let trace = &self.shared.trace;
        let faults = lock(&self.shared.faults).clone();
        let returns =
            self.duties().into_iter().filter(|duty| duty.home == HOME && duty.is_returned);
        for returned in returns.filter_map(|duty| duty.until) {
            let since = returned.saturating_sub(seamless_return::FAULTLESS_BEFORE);
            let faults = faults.iter().filter(|planned| since < planned.until);
            let commands = self.commands.borrow();
            let later = commands.iter().copied().filter(|began| returned <= *began);
            let disturbed = faults.map(|planned| planned.from).chain(later).min();
            let disturbed = disturbed.unwrap_or(Duration::MAX);
            for attempts in self.attempts.borrow().iter() {
                for attempt in seamless_return::binding_attempts(attempts, returned, disturbed) {
                    match &attempt.issuer {
                        Ok(HOME) => trace.count("I-F10: served at home"),
                        Ok(_) => trace.count("I-F10: served in the overlap"),
                        Err(why) => {
                            let seen =
                                format!("a request fails after the return at {returned:?}: {why}");
                            trace.violated(&seamless_return::IS, attempt.answered, seen);
                        }
                    }
                }
            }
        }
    }

    /// Keeps a login alive by its refresh token.
    pub(super) async fn refresh_logins(&self) -> Result<Infallible, WorldError> {
        let mut stored = None;
        loop {
            self.pause(SELDOM).await;
            stored = match stored {
                Some(login) => self.refresh(login).await,
                None => {
                    let (_, request) = self.log_in(HOME)?;
                    let since = elapsed();
                    let reply = self.ask_address(&request).await.ok();
                    let token = reply.and_then(|reply| member(&reply.body, "refresh_token"));
                    token.map(|refresh_token| StoredLogin { since, refresh_token })
                }
            };
        }
    }

    /// Refreshes at the address, and at the stand-in too, as a client behind a careless balancer would. Returns
    /// the login, unless it has ended or its next token may be lost.
    async fn refresh(&self, login: StoredLogin) -> Option<StoredLogin> {
        let trace = &self.shared.trace;
        let request = self.shared.client.refresh(&host(HOME), RESOURCE, &login.refresh_token);
        if let Some(stand_in) = self.stand_in_of(HOME)
            && let Some(reply) =
                self.ask_for(HOME, self.shared.machine_of(stand_in), &request).await
        {
            match reply.status {
                503 => trace.count("I-F8: refresh left to home"),
                _ => self.report_ended_login(&reply),
            }
        }
        let reply = match self.ask_address(&request).await {
            Ok(reply) => reply,
            Err(Unanswered::NotDelivered) => return Some(login),
            Err(Unanswered::Lost) => return None,
        };
        match reply.status {
            200 => {
                self.note_token(&reply, None);
                let has_outlived =
                    |duty: &super::Duty| duty.home == HOME && duty.until > Some(login.since);
                if self.duties().iter().any(has_outlived) {
                    trace.count("I-F8: login outlives a failover");
                }
                Some(StoredLogin { refresh_token: member(&reply.body, "refresh_token")?, ..login })
            }
            500.. => Some(login),
            _ => {
                if !self.may_be_cut_off(HOME, login.since) {
                    self.report_ended_login(&reply);
                }
                None
            }
        }
    }

    fn report_ended_login(&self, reply: &Reply) {
        let (machine, error) = (self.shared.host(reply.machine), error_in(&reply.body));
        let seen = format!("{machine} answers a valid refresh token with {} {error}", reply.status);
        self.shared.trace.violated(&once_a_side::IS, elapsed(), seen);
    }

    /// Sends requests with a new assertion, and earlier ones again, as a thief would.
    pub(super) async fn repeat_assertions(&self) -> Result<Infallible, WorldError> {
        let mut signed: Vec<SignedRequest> = Vec::new();
        loop {
            self.pause(SELDOM).await;
            let (login, _) = self.log_in(HOME)?;
            let assertion = self.shared.provider.assertion(&self.machine(HOME)?.site);
            let credentials = encode_form(&[
                ("client_assertion_type", CLIENT_ASSERTION_JWT_BEARER),
                ("client_assertion", &assertion.map_err(WorldError::prepared)?),
            ]);
            let form = format!("{}&{credentials}", exchange_body(RESOURCE, &login.token));
            let request = post(&host(HOME), "/token", None, &form);
            signed.insert(
                0,
                SignedRequest { made: elapsed(), request, accepted_in: BTreeSet::new() },
            );
            signed.truncate(ASSERTIONS_KEPT);
            // The new one, the one before it, and one that may be older than a restart.
            for place in [0, 1, ASSERTIONS_KEPT - 1] {
                if let Some(signed) = signed.get_mut(place) {
                    self.present(signed).await;
                }
            }
        }
    }

    async fn present(&self, signed: &mut SignedRequest) {
        let trace = &self.shared.trace;
        let Ok(reply) = self.ask_address(&signed.request).await else { return };
        let region = self.region_of(reply.machine);
        // A recovery forgets the values that the lost database had.
        let is_spent = signed.accepted_in.contains(&region)
            && !(region == HOME && self.has_lost_database_since(signed.made));
        match reply.status {
            200 if is_spent => {
                let seen =
                    format!("{} accepts the assertion of {:?} again", name(region), signed.made);
                trace.violated(&once_a_side::IS, elapsed(), seen);
            }
            200 => {
                self.note_token(&reply, None);
                signed.accepted_in.insert(region);
            }
            400..500 if is_spent && region == HOME => {
                trace.count("I-F8: repetition refused at home");
            }
            400..500 if is_spent => trace.count("I-F8: repetition refused by a stand-in"),
            _ => {}
        }
    }

    fn has_lost_database_since(&self, since: Duration) -> bool {
        let faults = lock(&self.shared.faults);
        faults.iter().any(|planned| planned.fault.is_permanent() && since <= planned.from)
    }
}
