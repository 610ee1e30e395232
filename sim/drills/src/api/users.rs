//! The users of the API. Their application does what the documentation says:
//!
//! - It chooses between the region and its stand-in as the client libraries do (`GlobalToken` in
//!   `node/sdk`), which exist only for Python and TypeScript.
//! - It exchanges the global token again when the API answers 401 (`node/docs/gateways.md`).
//!
//! It repeats nothing else, not even after `Retry-After`, so that every failure is counted. Calls are
//! due at fixed times, whether or not earlier ones were answered.

use std::{
    pin::pin,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use exequatur_dev::kit::{Authority, http_client};
use exequatur_drill::Class;
use exequatur_lab::{
    LabError,
    federation::{DrillLab, Parties},
    load::{
        open_loop,
        request::{SecretClient, exchange_body},
    },
    recipe::Issuer,
    services::RESOURCE,
};
use exequatur_platform::{error_chain::with_causes, sync::lock};
use reqwest::{
    Client, Method, RequestBuilder, StatusCode,
    header::{AUTHORIZATION, CONTENT_TYPE, HOST},
};
use serde::Deserialize;
use tokio::time::{Instant, timeout};

use super::{
    super::workload::{ClientObservations, Operation, Outcome, RETURNING_USER},
    HOME, OTHER,
    calls::{Answer, Calls, Served, Side, User},
    front::Front,
};

/// Interval between two calls. New users and the returning one take turns.
const EVERY: Duration = Duration::from_millis(250);
/// Maximum time to wait for an answer, as in the client libraries.
const ANSWER_WITHIN: Duration = Duration::from_secs(10);
/// The time without an answer of the home region after which the libraries ask its stand-in.
const SILENCE: Duration = Duration::from_secs(3);
/// The time that the libraries give the home region to say whether it serves.
const QUESTION_WITHIN: Duration = Duration::from_secs(2);
/// The time after which they ask a home region again that was silent.
const SILENT_PAUSE: Duration = Duration::from_secs(5);
/// The refusals by which the region and its stand-in send a client to each other.
const SENT_ON: [&str; 2] = ["region_out_of_service", "stand_in_not_asked"];

/// The users, and what they have observed.
#[derive(Clone)]
pub(super) struct Users(Arc<Parts>);

struct Parts {
    http: Client,
    api: String,
    home: Issuer,
    stand_in: Issuer,
    /// The name of the home region.
    region: &'static str,
    parties: Parties,
    began: Instant,
    /// The token of the returning user.
    kept: Mutex<Option<Token>>,
    outage: Mutex<Outage>,
    calls: Mutex<Calls>,
    /// The token requests, and the gateway's questions, by the region that issues the token.
    requests: Mutex<ClientObservations>,
}

/// What the application remembers of its home region.
#[derive(Default)]
struct Outage {
    is_away: bool,
    silent_until: Option<Instant>,
}

#[derive(Deserialize)]
struct Refusal {
    error_id: String,
}

#[derive(Clone)]
struct Token {
    text: String,
    side: Side,
    /// Half of its lifetime, so that no 401 is due to its expiry.
    renew_at: Instant,
}

#[derive(Deserialize)]
pub(super) struct TokenResponse {
    pub(super) access_token: String,
    pub(super) expires_in: u64,
}

/// The status and the body of a response.
pub(super) type Response = Result<(StatusCode, String), reqwest::Error>;

impl Users {
    pub(super) fn new(
        lab: &DrillLab,
        front: &Front,
        authority: &Authority,
        began: Instant,
    ) -> Result<Self, LabError> {
        Ok(Self(Arc::new(Parts {
            http: http_client(Some(&authority.pem))?,
            api: format!("http://{}/orders", front.api),
            home: front.home.clone(),
            stand_in: front.stand_in.clone(),
            region: lab.name(HOME),
            parties: lab.parties.clone(),
            began,
            kept: Mutex::default(),
            outage: Mutex::default(),
            calls: Mutex::default(),
            requests: Mutex::default(),
        })))
    }

    pub(super) fn calls(&self) -> MutexGuard<'_, Calls> {
        lock(&self.0.calls)
    }

    pub(super) fn take_requests(&self) -> ClientObservations {
        std::mem::take(&mut *lock(&self.0.requests))
    }

    /// Lets the returning user exchange a token at the next call.
    pub(super) fn forget_token(&self) {
        *lock(&self.0.kept) = None;
    }

    /// Calls the API until the future is dropped.
    pub(super) async fn run(self) {
        let turns = |turn: usize, due: Instant| {
            let user = if turn.is_multiple_of(2) { User::New } else { User::Returning };
            let number = self.calls().begin(due - self.0.began, user);
            let users = self.clone();
            [async move {
                let result = users.call(user).await;
                users.calls().end(number, Answer { at: users.0.began.elapsed(), result });
            }]
        };
        open_loop(EVERY, turns).await;
    }

    /// Sends a client's form to the token endpoint of a side, and returns the status. The request
    /// is not part of the load.
    pub(super) async fn try_client(
        &self,
        side: Side,
        client: &SecretClient,
        form: String,
    ) -> Option<StatusCode> {
        let response = send(self.token_request(side, client, form)).await;
        response.ok().map(|(status, _)| status)
    }

    async fn call(&self, user: User) -> Result<Served, String> {
        let kept = lock(&self.0.kept).clone();
        let kept = kept.filter(|token| user == User::Returning && Instant::now() < token.renew_at);
        let mut token = match kept {
            Some(token) => token,
            None => self.exchange(user).await?,
        };
        let mut response = self.ask_api(&token).await;
        let was_refused = matches!(response, Ok((StatusCode::UNAUTHORIZED, _)));
        if was_refused {
            token = self.exchange(user).await?;
            response = self.ask_api(&token).await;
        }
        let subject = body_of("the API", response)?;
        if subject.is_empty() {
            return Err("the gateway names no user".to_owned());
        }
        Ok(Served { side: token.side, subject, was_refused })
    }

    async fn ask_api(&self, token: &Token) -> Response {
        let request = self.0.http.get(&self.0.api).bearer_auth(&token.text);
        let sent = Instant::now();
        let response = send(request).await;
        self.count(token.side, Class::Introspect, sent, &response);
        response
    }

    async fn exchange(&self, user: User) -> Result<Token, String> {
        let number = (user == User::Returning).then_some(RETURNING_USER);
        let form = log_in(&self.0.parties, self.0.region, number)?;
        let sent = Instant::now();
        let (mut side, mut response) = self.ask_who_serves(&form).await;
        if is_sent_on(&response) {
            lock(&self.0.outage).is_away = false;
            (side, response) = self.ask_who_serves(&form).await;
        }
        self.count(side, Class::Issue, sent, &response);
        let server = if side == Side::Home { "the home region" } else { "the stand-in" };
        let body = body_of(server, response)?;
        let issued: TokenResponse =
            serde_json::from_str(&body).map_err(|_| "the answer has no token".to_owned())?;
        let renew_at = Instant::now() + Duration::from_secs(issued.expires_in) / 2;
        let token = Token { text: issued.access_token, side, renew_at };
        if user == User::Returning {
            *lock(&self.0.kept) = Some(token.clone());
        }
        Ok(token)
    }

    /// Sends a token request to the home region, or to its stand-in while only that serves.
    async fn ask_who_serves(&self, form: &str) -> (Side, Response) {
        let ask = |side| send(self.token_request(side, &self.0.parties.client, form.to_owned()));
        let was_away = lock(&self.0.outage).is_away;
        if !(was_away && self.is_stood_in_for().await) {
            let mut asking = pin!(ask(Side::Home));
            let early = timeout(SILENCE, &mut asking).await.ok();
            if early.is_some() || !self.is_stood_in_for().await {
                let response = match early {
                    Some(response) => response,
                    None => asking.await,
                };
                let status = response.as_ref().ok().map(|(status, _)| *status);
                if status == Some(StatusCode::OK) {
                    lock(&self.0.outage).is_away = false;
                }
                let is_outage = status.is_none_or(|status| status.is_server_error());
                if !(is_outage && self.is_stood_in_for().await) {
                    return (Side::Home, response);
                }
            }
            lock(&self.0.outage).is_away = true;
        }
        (Side::StandIn, ask(Side::StandIn).await)
    }

    /// Returns whether the stand-in says that it serves, and the home region does not.
    async fn is_stood_in_for(&self) -> bool {
        let ask = |side| send(self.request(side, Method::GET, "/in-service"));
        if !matches!(ask(Side::StandIn).await, Ok((StatusCode::NO_CONTENT, _))) {
            return false;
        }
        let silent_until = lock(&self.0.outage).silent_until;
        if silent_until.is_some_and(|until| Instant::now() < until) {
            return true;
        }
        let Ok(response) = timeout(QUESTION_WITHIN, ask(Side::Home)).await else {
            lock(&self.0.outage).silent_until = Some(Instant::now() + SILENT_PAUSE);
            return true;
        };
        response.ok().is_none_or(|(status, _)| status.is_server_error())
    }

    fn token_request(&self, side: Side, client: &SecretClient, form: String) -> RequestBuilder {
        with_form(self.request(side, Method::POST, "/token"), client, form)
    }

    /// Returns a request to a path below the issuer of a side.
    fn request(&self, side: Side, method: Method, path: &str) -> RequestBuilder {
        let (Issuer { address, host }, below) = match side {
            Side::Home => (&self.0.home, String::new()),
            Side::StandIn => (&self.0.stand_in, format!("/for/{}", self.0.region)),
        };
        self.0.http.request(method, format!("https://{address}{below}{path}")).header(HOST, host)
    }

    /// Adds a request to those of the report.
    pub(super) fn count(&self, side: Side, class: Class, sent: Instant, response: &Response) {
        let outcome = match response {
            Ok((StatusCode::OK, _)) => Outcome::Served,
            Ok(_) => Outcome::Refused,
            Err(error) if error.is_connect() => Outcome::Unreachable,
            Err(_) => Outcome::Unknown,
        };
        let region = if side == Side::Home { HOME } else { OTHER };
        let operation =
            Operation { region, class, due: sent - self.0.began, took: sent.elapsed(), outcome };
        lock(&self.0.requests).operations.push(operation);
    }
}

fn is_sent_on(response: &Response) -> bool {
    let Ok((StatusCode::SERVICE_UNAVAILABLE, body)) = response else { return false };
    serde_json::from_str(body).is_ok_and(|Refusal { error_id }| SENT_ON.contains(&&*error_id))
}

/// Logs in the user with this number, or a new user. Returns the form that exchanges the global token.
pub(super) fn log_in(parties: &Parties, home: &str, user: Option<u64>) -> Result<String, String> {
    let provider = &parties.provider;
    let global = match user {
        Some(number) => provider.mint_for(number, home, provider.now()),
        None => provider.mint(home),
    };
    Ok(exchange_body(RESOURCE, &global.map_err(|error| error.to_string())?))
}

/// Adds a client's credentials and an encoded form to a request.
pub(super) fn with_form(
    request: RequestBuilder,
    client: &SecretClient,
    form: String,
) -> RequestBuilder {
    request
        .header(AUTHORIZATION, client.authorization())
        .header(CONTENT_TYPE, "application/x-www-form-urlencoded")
        .body(form)
}

pub(super) async fn send(request: RequestBuilder) -> Response {
    let response = request.timeout(ANSWER_WITHIN).send().await?;
    Ok((response.status(), response.text().await?))
}

/// Returns the body of a response with status 200, or else what `server` did.
pub(super) fn body_of(server: &str, response: Response) -> Result<String, String> {
    match response {
        Ok((StatusCode::OK, body)) => Ok(body),
        Ok((status, body)) => Err(match serde_json::from_str(&body) {
            Ok(Refusal { error_id }) => format!("{server} answers {status}, `{error_id}`"),
            Err(_) => format!("{server} answers {status}"),
        }),
        Err(error) => Err(format!("{server} does not answer: {}", with_causes(&error))),
    }
}
