//! The users of the API. Their application knows one address, the home region's, and has no code for a
//! failover.
//!
//! It repeats no request, not even after 401 or `Retry-After`, so that every failure is counted. Calls
//! are due at fixed times, whether or not earlier ones were answered.

use std::{
    collections::BTreeMap,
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
        request::{SecretClient, exchange_body, token_body},
    },
    services::RESOURCE,
};
use exequatur_platform::{error_chain::with_causes, sync::lock};
use reqwest::{
    Client, RequestBuilder, StatusCode,
    header::{AUTHORIZATION, CONTENT_TYPE},
};
use serde::{Deserialize, de::DeserializeOwned};
use tokio::time::Instant;

use super::{
    super::workload::{ClientObservations, Operation, Outcome, RETURNING_USER},
    HOME, OTHER,
    calls::{Answer, Calls, Served, Side, User},
    front::{Admission, Front},
};

/// Interval between two calls. New users and the returning one take turns.
const EVERY: Duration = Duration::from_millis(250);
/// Maximum time to wait for an answer, as in the client libraries.
pub(super) const ANSWER_WITHIN: Duration = Duration::from_secs(10);
/// The reason in [`Calls::failures`] for a call whose token the gateway calls invalid.
pub(super) const TOKEN_REFUSED: &str = "the API answers 401 Unauthorized";

/// The users, and what they have observed.
#[derive(Clone)]
pub(super) struct Users(Arc<Parts>);

struct Parts {
    http: Client,
    api: String,
    issuer: String,
    /// The name of the home region.
    region: &'static str,
    parties: Parties,
    began: Instant,
    /// The token of the returning user.
    kept: Mutex<Option<Token>>,
    /// The last token that each side has issued to a new user.
    newest: Mutex<BTreeMap<Side, Token>>,
    calls: Mutex<Calls>,
    /// The token requests, and the gateway's questions, by the region that issues the token.
    requests: Mutex<ClientObservations>,
}

#[derive(Deserialize)]
struct Refusal {
    error_id: String,
}

/// A regional token.
#[derive(Clone)]
pub(super) struct Token {
    pub(super) text: String,
    pub(super) side: Side,
    /// It is valid at least until this time.
    until: Instant,
    /// Half of its lifetime, so that no 401 is due to its expiry.
    renew_at: Instant,
}

#[derive(Deserialize)]
struct TokenResponse {
    access_token: String,
    expires_in: u64,
}

#[derive(Deserialize)]
struct Introspection {
    active: bool,
}

/// The status and the body of a response.
pub(super) type Response = Result<(StatusCode, String), reqwest::Error>;

impl Token {
    /// Returns the token in the answer to a request that was sent at this time.
    fn read(body: &str, sent: Instant) -> Option<Self> {
        let TokenResponse { access_token: text, expires_in } = serde_json::from_str(body).ok()?;
        // The lifetime counts from the beginning of a second.
        let lifetime = Duration::from_secs(expires_in.saturating_sub(1));
        let side = Side::of(&text).ok()?;
        Some(Self { text, side, until: sent + lifetime, renew_at: sent + lifetime / 2 })
    }

    /// Returns whether the token is valid for this much longer.
    pub(super) fn lasts(&self, time: Duration) -> bool {
        Instant::now() + time < self.until
    }
}

impl Users {
    pub(super) fn new(
        lab: &DrillLab,
        front: &Front,
        authority: &Authority,
        began: Instant,
    ) -> Result<Self, LabError> {
        Ok(Self(Arc::new(Parts {
            http: http_client(Some(&authority.pem))?,
            api: front.api.clone(),
            issuer: front.issuer.clone(),
            region: lab.name(HOME),
            parties: lab.parties.clone(),
            began,
            kept: Mutex::default(),
            newest: Mutex::default(),
            calls: Mutex::default(),
            requests: Mutex::default(),
        })))
    }

    pub(super) fn http(&self) -> &Client {
        &self.0.http
    }

    /// Returns a time as the time since the drill began.
    pub(super) fn since_beginning(&self, at: Instant) -> Duration {
        at - self.0.began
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

    /// Returns the last token that a side has issued to a new user. No drill revokes such a token.
    pub(super) fn newest_token(&self, side: Side) -> Option<Token> {
        lock(&self.0.newest).get(&side).cloned()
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

    /// Sends a client's form to the token endpoint, and returns the status. The request is not part of
    /// the load.
    pub(super) async fn try_client(
        &self,
        client: &SecretClient,
        form: String,
    ) -> Option<StatusCode> {
        self.post("/token", client, form).await.ok().map(|(status, _)| status)
    }

    async fn call(&self, user: User) -> Result<Served, String> {
        let kept = lock(&self.0.kept).clone();
        let kept = kept.filter(|token| user == User::Returning && Instant::now() < token.renew_at);
        let token = match kept {
            Some(token) => token,
            None if user == User::Returning => {
                let token = self.exchange(Some(RETURNING_USER), true).await?;
                lock(&self.0.kept).insert(token).clone()
            }
            None => {
                let token = self.exchange(None, true).await?;
                lock(&self.0.newest).insert(token.side, token.clone());
                token
            }
        };
        let sent = Instant::now();
        let response = self.ask_api(&self.0.api, &token.text).await;
        self.count(token.side, Class::Introspect, sent, &response);
        if user == User::Returning && matches!(response, Ok((StatusCode::UNAUTHORIZED, _))) {
            self.forget_token();
        }
        admitted(response)
    }

    /// Calls a service or its gateway with a token.
    pub(super) async fn ask_api(&self, url: &str, token: &str) -> Response {
        send(self.0.http.get(url).bearer_auth(token)).await
    }

    /// Returns the global token of the user with this number, or of a new user.
    pub(super) fn global_token(&self, user: Option<u64>) -> Result<String, String> {
        global_token(&self.0.parties, self.0.region, user)
    }

    /// Returns a token for a user who has just logged in, or for a new user. `is_counted` says whether
    /// the request is part of the load.
    pub(super) async fn exchange(
        &self,
        user: Option<u64>,
        is_counted: bool,
    ) -> Result<Token, String> {
        let form = log_in(&self.0.parties, self.0.region, user)?;
        let sent = Instant::now();
        let response = self.post("/token", &self.0.parties.client, form).await;
        let token = response.as_ref().ok().and_then(|(_, body)| Token::read(body, sent));
        if is_counted {
            // A client cannot tell which region has failed behind the balancer.
            let side = token.as_ref().map_or(Side::Home, |token| token.side);
            self.count(side, Class::Issue, sent, &response);
        }
        body_of("the region", response)?;
        token.ok_or_else(|| "the answer has no token".to_owned())
    }

    /// Returns whether the region that serves calls a token active.
    pub(super) async fn is_active(&self, token: &Token) -> Result<bool, String> {
        let response =
            self.post("/introspect", &self.0.parties.client, token_body(&token.text)).await;
        json_of("the region", response).map(|Introspection { active }| active)
    }

    /// Returns a public document at a path below the issuer.
    pub(super) async fn document<T: DeserializeOwned>(&self, path: &str) -> Result<T, String> {
        json_of("the region", send(self.0.http.get(format!("{}{path}", self.0.issuer))).await)
    }

    async fn post(&self, path: &str, client: &SecretClient, form: String) -> Response {
        send(with_form(self.0.http.post(format!("{}{path}", self.0.issuer)), client, form)).await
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

/// Returns what the service behind nginx has learned of a call.
pub(super) fn admitted(response: Response) -> Result<Served, String> {
    let Admission { subject, token } = json_of("the API", response)?;
    Served::new(subject, &token)
}

fn global_token(parties: &Parties, home: &str, user: Option<u64>) -> Result<String, String> {
    let provider = &parties.provider;
    let global = match user {
        Some(number) => provider.mint_for(number, home, provider.now()),
        None => provider.mint(home),
    };
    global.map_err(|error| error.to_string())
}

/// Logs in the user with this number, or a new user. Returns the form that exchanges the global token.
pub(super) fn log_in(parties: &Parties, home: &str, user: Option<u64>) -> Result<String, String> {
    Ok(exchange_body(RESOURCE, &global_token(parties, home, user)?))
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

/// Does the same as [`body_of`], and reads the body.
pub(super) fn json_of<T: DeserializeOwned>(server: &str, response: Response) -> Result<T, String> {
    let body = body_of(server, response)?;
    serde_json::from_str(&body).map_err(|error| format!("the answer of {server}: {error}"))
}
