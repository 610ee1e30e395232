//! The clients of a region. They get, introspect and revoke tokens, and retry like real clients. At
//! the end, they introspect every revoked token.

mod body;
mod reuse;
mod stand_in;

use std::{collections::BTreeMap, io, sync::Arc, time::Duration};

use exequatur_core::{refusal::STAND_IN_NOT_ASKED, region::RegionNumber};
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use serde_json::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use turmoil::net::TcpStream;

pub(super) use self::body::{error_in, expiry_of, member, subject_in};
use exequatur_lab::{
    load::{
        request::{self, Target},
        response::{self, BODY_BYTES_MAX},
    },
    services::{BILLING, RESOURCE},
};

use self::body::{is_marked, is_postdated, place_in_list, token_in};
use super::{
    WorldError, WorldState,
    failovers::Issuance,
    invariants::{keys_known, one_token_a_grant},
    loss::Loss,
    provider::{Login, PEOPLE},
    region::PUBLIC_PORT,
    sites::{SITES, may_judge, neighbour},
    time::elapsed,
    tokens::{LogoutRecord, RevocationExtent, TokenIndex},
};

/// Timeout of a client's request.
const PATIENCE: Duration = Duration::from_secs(4);
/// Pause between two requests of a region's clients, in milliseconds.
const PAUSE_MS: (u64, u64) = (60, 400);

/// Percentage of client operations that get a token in another region.
const CROSSINGS: u32 = 8;
/// Percentage of client operations in which a service calls another one for a user.
const CALLS: u32 = 6;
/// Percentage of client operations that read a status list.
const LOOK_UPS: u32 = 5;
/// Number of the most recently revoked tokens. They are introspected more often.
const LATE: usize = 12;

/// The clients of one region.
pub(crate) struct Gateway {
    pub(crate) region: usize,
    pub(crate) shared: Arc<WorldState>,
    pub(crate) seed: u64,
    /// The time at which the clients stop their random requests, and the recovery begins.
    pub(crate) until: Duration,
}

pub(super) struct Answer {
    /// The machine that answered.
    machine: usize,
    pub(super) status: u16,
    pub(super) body: Vec<u8>,
}

/// The last token that a service has received for a user.
struct ReceivedToken {
    login: Login,
    token: TokenIndex,
    /// The service that the token is not for, which can be called.
    next: &'static str,
}

impl Gateway {
    /// Sends random requests until `until`.
    pub(crate) async fn run(&self) -> Result<(), WorldError> {
        let mut draws = SmallRng::seed_from_u64(self.seed);
        let mut logins: BTreeMap<u64, Login> = BTreeMap::new();
        let mut received: BTreeMap<u64, ReceivedToken> = BTreeMap::new();
        // A world with operators has further clients.
        let slower = if self.shared.operations.is_some() { 3 } else { 1 };
        while elapsed() < self.until {
            let pause = slower * draws.random_range(PAUSE_MS.0..PAUSE_MS.1);
            tokio::time::sleep(Duration::from_millis(pause)).await;
            let known = self.shared.tokens.count();
            match draws.random_range(0..100_u32) {
                dice @ 0..30 => {
                    let person = draws.random_range(0..PEOPLE);
                    // A user logs in, or continues an earlier login.
                    let login = logins.get(&person).filter(|_| draws.random());
                    let mut login = match login {
                        Some(login) => login.clone(),
                        None => self.log_in(person)?,
                    };
                    if dice < CROSSINGS && self.shared.regions > 1 {
                        self.cross(person, &login, None, draws.random()).await;
                    } else if dice < CROSSINGS + CALLS
                        && let Some(by) = received.get_mut(&person)
                    {
                        self.call(person, by, draws.random()).await;
                    } else if let Some(token) = self.get_token(person, &mut login).await {
                        let login = login.clone();
                        received.insert(person, ReceivedToken { login, token, next: BILLING });
                    } else if self.shared.traits.has_stand_ins {
                        self.get_token_elsewhere(person, &login).await;
                    }
                    logins.insert(person, login);
                }
                _ if known == 0 => {}
                dice @ 30..60 => {
                    // The keys of a region that has just joined are the least likely to be known.
                    let newest = self.newest_of_new_region().filter(|_| dice < 45);
                    self.ask(newest.unwrap_or_else(|| draws.random_range(0..known))).await;
                }
                dice @ 60..85 => {
                    // Errors are most likely with revoked tokens, above all with the latest.
                    let dead = self.shared.tokens.dead();
                    let last = draws.random_range(0..dead.len().clamp(1, LATE));
                    match dead.iter().rev().nth(last) {
                        Some(token) if dice < 60 + LOOK_UPS => self.look_up(*token).await,
                        Some(token) => drop(self.ask(*token).await),
                        None => {}
                    }
                }
                85..92 if self.shared.traits.logs_out => {
                    let person = draws.random_range(0..PEOPLE);
                    if let Some(login) = logins.get(&person) {
                        self.log_out(person, login).await;
                    }
                }
                _ => {
                    let token = draws.random_range(0..known);
                    let stood_in_for = self.shared.tokens.stood_in_for(token);
                    let own = self.shared.tokens.get(token).filter(|(text, home)| {
                        let is_own = *home == self.region || stood_in_for == Some(self.region);
                        // The revocation of an expired token succeeds, and changes nothing.
                        is_own && !(stood_in_for.is_some() && may_expire_soon(text))
                    });
                    if let Some((text, _)) = own {
                        self.revoke(token, &text).await;
                    }
                }
            }
        }
        Ok(())
    }

    /// Returns the last token of the last region that joins in the world.
    fn newest_of_new_region(&self) -> Option<TokenIndex> {
        let (region, _) = self.shared.joins_at.last_key_value()?;
        self.shared.tokens.for_region(*region).pop()
    }

    /// Introspects the revoked tokens until the region has refused each of them, or until
    /// `deadline`. Returns the number of remaining tokens.
    pub(crate) async fn check_revoked_tokens(&self, deadline: Duration) -> usize {
        let mut open = self.shared.tokens.dead();
        while !open.is_empty() && elapsed() < deadline {
            let mut again = Vec::new();
            for token in open {
                // A revocation that waited in the home region for a majority still arrives, unless
                // the home region is lost.
                let home = self.shared.tokens.get(token).map(|(_, home)| home);
                let lost = home.is_some_and(|home| self.shared.lost.contains(&home));
                match self.ask(token).await {
                    Some(active) if !active || lost => {}
                    _ => again.push(token),
                }
            }
            open = again;
            tokio::time::sleep(Duration::from_millis(PAUSE_MS.1)).await;
        }
        open.len()
    }

    /// Returns whether the region's clients get a token.
    pub(crate) async fn is_served(&self) -> bool {
        let before = self.shared.tokens.count();
        // Operators log out the first `PEOPLE` users only.
        let people = PEOPLE + u64::from(self.shared.traits.locks_out);
        for person in 0..people {
            if let Ok(mut login) = self.log_in(person) {
                self.get_token(person, &mut login).await;
            }
        }
        self.shared.tokens.count() > before
    }

    fn log_in(&self, person: u64) -> Result<Login, WorldError> {
        let site =
            SITES.get(self.region).ok_or(WorldError::Prepared("no such region".to_owned()))?;
        self.shared.provider.mint(site, person).map_err(WorldError::prepared)
    }

    /// Gets a token for a login, with its refresh token if there is one, otherwise with the global
    /// token.
    async fn get_token(&self, person: u64, login: &mut Login) -> Option<TokenIndex> {
        let WorldState { client, trace, tokens, .. } = self.shared.as_ref();
        let host = self.host();
        let issuer = format!("https://{}", self.host());
        let target = Target { host: &host, issuer: &issuer, resource: RESOURCE };
        let asked = elapsed();
        let (what, request) = match &login.refresh_token {
            Some(token) => ("refresh", client.refresh(&host, RESOURCE, token)),
            None => ("exchange", client.exchange(&target, &login.token)),
        };
        let answer = self.send(&request).await;
        trace.count(what);
        match answer {
            Ok(Answer { status: 200, body, machine }) => {
                let token = token_in(&body);
                login.refresh_token = member(&body, "refresh_token");
                let region = self.region;
                let person = (self.region, person);
                tokens.was_due(machine, person, login, asked, trace);
                let session = login.session.clone();
                let index = tokens.issued(region, person, session, token, self.shared.homes.len());
                trace.note(format_args!("{} issued token {index}", self.shared.host(machine)));
                trace.count("issued");
                Some(index)
            }
            other => {
                // After a 400, the refresh token is dropped and the next request presents the
                // global token.
                if matches!(&other, Ok(Answer { status: 400, .. })) {
                    login.refresh_token = None;
                }
                self.report_unserved(what, &other);
                None
            }
        }
    }

    /// Exchanges the token that a service has received, for a service of this region or of the next
    /// one.
    async fn call(&self, person: u64, by: &mut ReceivedToken, abroad: bool) {
        let WorldState { client, trace, tokens, regions, .. } = self.shared.as_ref();
        if abroad && *regions > 1 {
            return self.cross(person, &by.login, Some(by.token), false).await;
        }
        let Some((text, _)) = tokens.get(by.token) else { return };
        let host = self.host();
        let issuer = format!("https://{}", self.host());
        let target = Target { host: &host, issuer: &issuer, resource: by.next };
        let asked = elapsed();
        let answer = self.send(&client.exchange(&target, &text)).await;
        trace.count("call");
        let Ok(Answer { status: 200, body, machine }) = answer else {
            return self.report_unserved("call", &answer);
        };
        let person = (self.region, person);
        let session = by.login.session.clone();
        tokens.was_due(machine, person, &by.login, asked, trace);
        let machines = self.shared.homes.len();
        let token = tokens.issued(self.region, person, session, token_in(&body), machines);
        tokens.derived(token, by.token);
        let name = self.shared.host(machine);
        trace.note(format_args!("{name} issued token {token} for {}", by.token));
        by.token = token;
        by.next = if by.next == BILLING { RESOURCE } else { BILLING };
    }

    /// Gets a border grant for a user in this region, and redeems it in the next region. The user
    /// presents the global token, or a service presents the regional token `received`. If `ends` is
    /// set, it then revokes the token by means of the grant.
    async fn cross(&self, person: u64, login: &Login, received: Option<TokenIndex>, ends: bool) {
        let WorldState { client, trace, tokens, wire, regions, .. } = self.shared.as_ref();
        let abroad = neighbour(self.region, *regions);
        let person = (self.region, person);
        let host = host(abroad);
        let asked = elapsed();
        let regional = received.and_then(|token| tokens.get(token));
        let subject = regional.as_ref().map_or(&login.token, |(text, _)| text);
        let request = client.ask_for_grant(&self.host(), &format!("https://{host}"), subject);
        let answer = self.send(&request).await;
        trace.count("grant");
        let (grant, machine) = match answer {
            Ok(Answer { status: 200, body, machine }) => (token_in(&body), machine),
            other => return self.report_unserved("grant", &other),
        };
        tokens.was_due(machine, person, login, asked, trace);
        self.shared.check_crossing(self.region, abroad);
        wire.keep(grant.as_bytes());
        // Redeem the grant twice, like clients that did not receive the first response. A grant
        // yields at most one token.
        let mut got = Vec::new();
        for _ in 0..2 {
            let asked = elapsed();
            let request = client.redeem(&host, RESOURCE, &grant);
            let answer = send(&self.shared, self.shared.machine_of(abroad), &request).await;
            trace.count("redemption");
            let Ok(Answer { status: 200, body, machine }) = answer else {
                self.report_unserved("redemption", &answer);
                continue;
            };
            tokens.was_due(machine, person, login, asked, trace);
            let session = login.session.clone();
            let machines = self.shared.homes.len();
            let token = tokens.issued(abroad, person, session, token_in(&body), machines);
            if let Some(received) = received {
                tokens.derived(token, received);
            }
            let name = self.shared.host(machine);
            trace.note(format_args!("{name} issued token {token} for a grant"));
            trace.count("issued abroad");
            got.push(token);
        }
        self.check_grant(person, &got);
        if let Some(token) = got.last().filter(|_| ends) {
            self.revoke(*token, &grant).await;
        }
    }

    /// Introspects a token. Returns whether the token is active, or `None` if the region gives no
    /// answer. A region that may not introspect the token receives no request, and counts as
    /// refusing it.
    pub(super) async fn ask(&self, token: TokenIndex) -> Option<bool> {
        let WorldState { client, trace, tokens, .. } = self.shared.as_ref();
        let Some((text, home)) = tokens.get(token) else { return Some(false) };
        let stood_in_for = tokens.stood_in_for(token);
        let elsewhere = self.region != home && tokens.is_of_foreign_user(token);
        let is_for_others = elsewhere || !may_judge(self.region, home, self.shared.regions);
        if is_for_others && stood_in_for != Some(self.region) {
            return Some(false);
        }
        let asked = elapsed();
        let is_sealed = self.shared.is_sealed_for(home, self.region, token);
        let request = self.addressed(token, client.introspect(&self.host(), &text));
        let answer = self.send(&request).await;
        trace.count("introspection");
        let Ok(Answer { status: 200, body, machine }) = answer else {
            self.report_unserved("introspection", &answer);
            let error = answer.map(|Answer { body, .. }| error_in(&body)).unwrap_or_default();
            // After its duty a stand-in accepts no token, and the user's home region answers for them.
            if error == STAND_IN_NOT_ASKED.as_str() && stood_in_for.is_some() {
                return Some(false);
            }
            // The ledger may forget the keys of a lost key store, and no service accepts the token then.
            if error == keys_known::ERROR
                && tokens.ending_loss(token).is_some_and(Loss::takes_key_store)
            {
                return Some(false);
            }
            if let Some(seen) = keys_known::check(self.name(), token, &error)
                && !self.may_skip_acknowledgement(home)
                // A failover key signs while the home region is lost, so it cannot wait for that region.
                && stood_in_for != Some(self.region)
            {
                trace.violated(&keys_known::IS, elapsed(), seen);
            }
            return (!is_sealed).then_some(false);
        };
        let body: Value = serde_json::from_slice(&body).unwrap_or_default();
        let active = body.get("active").and_then(Value::as_bool) == Some(true);
        if active {
            self.shared.check_crossing(home, self.region);
        }
        let word = if active { "active" } else { "dead" };
        trace.note(format_args!("{} says: token {token} is {word}", self.shared.host(machine)));
        let clock = self.shared.clocks.get(machine);
        // With a wrong clock, a token can seem expired or not yet valid, and become active again
        // later.
        let is_timely = clock.is_some_and(|clock| clock.is_correct_since(asked));
        // Only a stand-in's tokens are shorter than a world, and are refused if its clock was fast.
        let is_untimely = stood_in_for.is_some()
            && (expiry_of(&text) <= Some(elapsed()) || is_postdated(&text, asked));
        if active || is_sealed && is_timely && !is_untimely && !self.shared.may_issue_expired(home)
        {
            tokens.judged(token, machine, active, asked, elapsed(), trace);
        }
        Some(active)
    }

    /// Returns whether some node's ledger contains a reason to use new keys of the region `home`
    /// before this region knows them.
    fn may_skip_acknowledgement(&self, home: usize) -> bool {
        let number = |place: usize| u16::try_from(place + 1).ok().and_then(RegionNumber::new);
        let (Some(home), Some(own)) = (number(home), number(self.region)) else { return false };
        let running = self.shared.running();
        running
            .nodes
            .values()
            .any(|node| keys_known::may_skip_acknowledgement(&node.ledger(), home, own))
    }

    /// Looks a token up in the status list of its region, as services do that verify offline.
    async fn look_up(&self, token: TokenIndex) {
        let WorldState { trace, tokens, .. } = self.shared.as_ref();
        let Some((text, home)) = tokens.get(token) else { return };
        let Some((path, place)) = place_in_list(&text) else { return };
        let asked = elapsed();
        // Another machine of the region may publish a mark later than the first one.
        let answer = send(&self.shared, home, &request::get(&host(home), &path)).await;
        trace.count("status list");
        let marked = match &answer {
            Ok(Answer { status: 200, body, .. }) => {
                std::str::from_utf8(body).ok().and_then(|list| is_marked(list, place))
            }
            // A list that was lost with its node is unknown, so services refuse its tokens.
            Ok(Answer { status: 404, .. }) if self.may_be_lost(token) => Some(true),
            // So is one that was lost with the database.
            Ok(Answer { status: 404, .. })
                if tokens.ending_loss(token).is_some_and(Loss::takes_database) =>
            {
                Some(true)
            }
            _ => return self.report_unserved("status list", &answer),
        };
        let word = match marked {
            Some(true) => "marks",
            Some(false) => "does not mark",
            None => "cannot be read for",
        };
        trace.note(format_args!("the list of {} {word} token {token}", name(home)));
        if let Some(marked) = marked {
            tokens.listed(token, marked, asked, elapsed(), trace);
        }
    }

    /// Reads the region's status lists until they mark each of its revoked tokens, or until
    /// `deadline`. Returns the tokens that are not marked.
    pub(crate) async fn check_status_lists(&self, deadline: Duration) -> Vec<TokenIndex> {
        loop {
            let open = self.shared.tokens.unlisted(self.region);
            if open.is_empty() || elapsed() >= deadline {
                return open;
            }
            for token in open {
                self.look_up(token).await;
            }
            tokio::time::sleep(Duration::from_millis(PAUSE_MS.1)).await;
        }
    }

    /// Revokes a token. `text` is the token, or the grant that it was issued for.
    async fn revoke(&self, token: TokenIndex, text: &str) {
        let WorldState { client, trace, tokens, .. } = self.shared.as_ref();
        let concerned = tokens.families(&[token]);
        let request = self.addressed(token, client.revoke(&self.host(), text));
        let asked = elapsed();
        tokens.asked(&[token], asked);
        let mut answer = self.send(&request).await;
        trace.count("revocation");
        if answer.is_err() {
            // Retry, as clients do. The first request may have arrived, but a second revocation
            // does no harm.
            answer = self.send(&request).await;
            trace.count("second try");
        }
        let Some((how, machine)) = acknowledgement(&answer) else {
            return self.report_unserved("revocation", &answer);
        };
        let name = self.shared.host(machine);
        trace.note(format_args!("{name} revoked token {token}: {how:?}"));
        for token in concerned {
            tokens.revoked(token, machine, how, asked, elapsed());
        }
    }

    /// Ends a login at the provider, which reports it to the region.
    async fn log_out(&self, person: u64, login: &Login) {
        let WorldState { trace, tokens, provider, .. } = self.shared.as_ref();
        let Ok(logout) = provider.log_out(login) else { return };
        let person = (self.region, person);
        let concerned = tokens.for_session(&login.session);
        // Without an answer, the login may end later, with the tokens that it yields until then.
        tokens.sentence(person);
        let asked = elapsed();
        tokens.asked(&concerned, asked);
        let answer = self.send(&request::log_out(&self.host(), &logout)).await;
        trace.count("logout");
        let Some((how, machine)) = acknowledgement(&answer) else {
            return self.report_unserved("logout", &answer);
        };
        let answered = elapsed();
        trace.note(format_args!("{} ended {}", self.shared.host(machine), login.session));
        let session = Some(login.session.clone());
        tokens.logged_out(LogoutRecord { person, session, asked, answered, how, by: machine });
        for token in concerned {
            tokens.revoked(token, machine, how, asked, answered);
        }
    }

    fn report_unserved(&self, what: &str, answer: &io::Result<Answer>) {
        let trace = &self.shared.trace;
        let name = self.name();
        match answer {
            Ok(Answer { status, body, .. }) => {
                let id = error_in(body);
                trace.note(format_args!("{name} refused the {what}: {status} {id}"));
                trace.count("refused");
            }
            Err(error) => {
                trace.note(format_args!("{name} did not answer the {what}: {}", error.kind()));
                trace.count("unanswered");
            }
        }
    }

    fn name(&self) -> &'static str {
        name(self.region)
    }

    fn host(&self) -> String {
        host(self.region)
    }

    async fn send(&self, request: &[u8]) -> io::Result<Answer> {
        send(&self.shared, self.shared.machine_of(self.region), request).await
    }
}

/// Returns whether a token may expire before a request and its repetition have arrived.
fn may_expire_soon(token: &str) -> bool {
    expiry_of(token).is_some_and(|end| end <= elapsed() + 2 * PATIENCE)
}

/// Returns what the answer to a revocation or a logout promises, and the machine that has given it.
fn acknowledgement(answer: &io::Result<Answer>) -> Option<(RevocationExtent, usize)> {
    match answer.as_ref().ok()? {
        Answer { status: 200, machine, .. } => Some((RevocationExtent::Everywhere, *machine)),
        // In a region with several machines, the error is `revocation_pending`.
        Answer { status: 503, body, machine }
            if error_in(body).starts_with("revocation_pending") =>
        {
            Some((RevocationExtent::AtHome, *machine))
        }
        Answer { .. } => None,
    }
}

pub(super) fn name(region: usize) -> &'static str {
    SITES.get(region).map_or("", |site| site.name)
}

pub(super) fn host(region: usize) -> String {
    format!("{}.id.example", name(region))
}

pub(super) async fn send(
    shared: &WorldState,
    machine: usize,
    request: &[u8],
) -> io::Result<Answer> {
    send_to(shared, machine, PUBLIC_PORT, request).await
}

pub(super) async fn send_to(
    shared: &WorldState,
    machine: usize,
    port: u16,
    request: &[u8],
) -> io::Result<Answer> {
    let exchange = async {
        let mut stream = TcpStream::connect((shared.host(machine), port)).await?;
        stream.write_all(request).await?;
        let mut received = Vec::new();
        let mut piece = vec![0; BODY_BYTES_MAX];
        loop {
            let head = response::head(&received).map_err(io::Error::other)?;
            let whole = head.map(|head| (head, head.bytes + head.body_bytes));
            if let Some((head, end)) = whole
                && let Some(body) = received.get(head.bytes..end)
            {
                return Ok(Answer { machine, status: head.status, body: body.to_vec() });
            }
            let read = stream.read(&mut piece).await?;
            if read == 0 {
                return Err(io::Error::from(io::ErrorKind::UnexpectedEof));
            }
            received.extend_from_slice(piece.get(..read).unwrap_or_default());
        }
    };
    let asked = elapsed();
    let answer = tokio::time::timeout(PATIENCE, exchange).await??;
    if let Some(token) = member(&answer.body, "access_token") {
        shared.failovers.note_issuance(token, Issuance { machine, asked, answered: elapsed() });
    }
    Ok(answer)
}
