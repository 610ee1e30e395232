//! The endpoints for tests: `/test/token`, `/test/revoke` and `/test/cut-off`. They use the region's
//! own endpoints, which decide as in production.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};

use axum::{
    Json, Router,
    body::Body,
    extract::{Request, State},
    response::{IntoResponse as _, Response},
    routing::post,
};
use exequatur_core::{
    oauth::{GRANT_TOKEN_EXCHANGE, TokenType},
    time::Ttl,
};
use exequatur_platform::{clock::Clock, net::read_body, sync::lock};
use exequatur_policy::{
    client::{Client, ClientId},
    region_policy::{RegionPolicy, Resource},
};
use exequatur_revocation::Isolation;
use exequatur_server::facade::request_id::RequestId;
use http::{
    StatusCode,
    header::{CONTENT_TYPE, ORIGIN},
    request::Parts,
};
use serde_json::{Map, Value, json};
use tower::ServiceExt as _;

use super::{
    region::{CLAIMS, CLIENT, SECRET},
    seeded::Scope,
};
use crate::kit::{AUDIENCE, GlobalIssuer};

/// The parameters of `/test/token` with which the global token is made.
const OWN: [&str; 4] = ["age", "claims", "client_id", "user"];
/// The parameters of `/test/token` that the region's token endpoint gets unchanged.
const FORWARDED: [&str; 4] = ["audience", "authorization_details", "resource", "scope"];
/// The user of a token without `user`.
const USER: &str = "test-user";
/// The lifetime of global tokens, which must not shorten that of regional tokens.
const LIFETIME: Ttl = Ttl::from_seconds(2 * 3_600);
/// The maximum value of `age`: a day.
const AGE_MAX: u32 = 86_400;
/// The header with a proof of possession (RFC 9449 section 4.1).
const PROOF: &str = "dpop";

/// The dependencies of the endpoints.
pub(super) struct TestParts {
    pub(super) seed: u64,
    pub(super) policy: RegionPolicy,
    pub(super) provider: Arc<GlobalIssuer>,
    pub(super) isolation: Isolation,
    pub(super) clock: Arc<dyn Clock>,
}

struct TestEndpoints {
    parts: TestParts,
    /// The region's own endpoints.
    region: Router,
    /// The number of requests for a token with the same parameters.
    requests: Mutex<BTreeMap<String, u64>>,
}

/// A request that the endpoints cannot serve.
struct Fault {
    status: StatusCode,
    description: String,
}

/// The parameters of a request, in their order.
struct Parameters(Vec<(String, String)>);

/// Adds the endpoints for tests to those of a region.
pub(super) fn with_test_endpoints(region: Router, parts: TestParts) -> Router {
    let state = TestEndpoints { parts, region: region.clone(), requests: Mutex::default() };
    let added: Router = Router::new()
        .route("/test/token", post(token))
        .route("/test/revoke", post(revoke))
        .route("/test/cut-off", post(cut_off).delete(reconnect))
        .with_state(Arc::new(state));
    region.merge(added)
}

async fn token(State(test): State<Arc<TestEndpoints>>, request: Request) -> Response {
    test.token(request).await.unwrap_or_else(Fault::into_response)
}

async fn revoke(State(test): State<Arc<TestEndpoints>>, request: Request) -> Response {
    test.revoke(request).await.unwrap_or_else(Fault::into_response)
}

/// Isolates the region. `age` is the time since the last contact with other regions.
async fn cut_off(State(test): State<Arc<TestEndpoints>>, request: Request) -> Response {
    let read = Parameters::read(request, &["age"]).await;
    match read.and_then(|(_, asked)| asked.age()) {
        Ok(age) => {
            let as_of = test.parts.isolation.begin(age).await;
            Json(json!({ "as_of": as_of })).into_response()
        }
        Err(fault) => fault.into_response(),
    }
}

async fn reconnect(State(test): State<Arc<TestEndpoints>>, request: Request) -> Response {
    match Parameters::read(request, &[]).await {
        Ok(_) => {
            test.parts.isolation.end().await;
            Json(json!({ "as_of": test.parts.clock.now() })).into_response()
        }
        Err(fault) => fault.into_response(),
    }
}

impl TestEndpoints {
    /// Exchanges a global token that contains what the test requests.
    async fn token(&self, request: Request) -> Result<Response, Fault> {
        let known = [OWN, FORWARDED].concat();
        let (caller, asked) = Parameters::read(request, &known).await?;
        let policy = &self.parts.policy;
        let id = asked.get("client_id").unwrap_or(CLIENT);
        let client = policy.clients.get(&ClientId::new(id)).ok_or_else(|| {
            let known: Vec<&str> = policy.clients.keys().map(ClientId::as_str).collect();
            format!("the region has no client `{id}`: choose from {}", known.join(", "))
        })?;
        let named = asked.get("resource").or_else(|| asked.get("audience"));
        let named = named.or_else(|| client.resources.first().map(String::as_str));
        let service = named.and_then(|name| policy.resource(name));
        let claims = asked.claims(service)?;
        let age = asked.age()?;
        let work = async {
            let subject = self.global_token(&asked, client, service, &claims)?;
            let own = [
                ("grant_type", GRANT_TOKEN_EXCHANGE),
                ("subject_token", subject.as_str()),
                ("subject_token_type", TokenType::AccessToken.urn()),
                ("client_id", id),
                ("client_secret", SECRET),
            ];
            let form: Vec<_> = own.into_iter().chain(asked.forwarded()).collect();
            self.send(&caller, "/token", &form).await
        };
        self.scope(&asked).with_clock_behind(age).run_async(work).await
    }

    /// Returns the scope of a request. The same parameters lead to the same tokens, whatever was
    /// requested before. A repeated request gets another token.
    fn scope(&self, asked: &Parameters) -> Scope {
        let text = encoded(asked.0.iter().map(|(name, value)| (name.as_str(), value.as_str())));
        let mut requests = lock(&self.requests);
        let count = requests.entry(text.clone()).or_default();
        *count += 1;
        Scope::new(self.parts.seed, &format!("token {count} {text}"))
    }

    fn global_token(
        &self,
        asked: &Parameters,
        client: &Client,
        service: Option<&Resource>,
        claims: &Map<String, Value>,
    ) -> Result<String, Fault> {
        let provider = &self.parts.provider;
        let now = self.parts.clock.now();
        let payload = json!({
            "iss": provider.issuer(),
            "sub": asked.get("user").unwrap_or(USER),
            "aud": AUDIENCE,
            "azp": client.id,
            "typ": "Bearer",
            "iat": now,
            "exp": now.plus(LIFETIME),
            "auth_time": now,
            "acr": service.and_then(|service| service.acr.as_deref()),
            (CLAIMS): claims,
        });
        provider.sign(&payload).map_err(|_| Fault {
            status: StatusCode::INTERNAL_SERVER_ERROR,
            description: "the global token cannot be signed".to_owned(),
        })
    }

    /// Revokes a token in the name of the client that got it. When this returns, the status list
    /// shows the revocation.
    async fn revoke(&self, request: Request) -> Result<Response, Fault> {
        let (caller, asked) = Parameters::read(request, &["token"]).await?;
        let token = asked.get("token").ok_or_else(|| "`token` is missing".to_owned())?;
        let answer = self.send(&caller, "/introspect", &token_form(token, CLIENT)).await?;
        if answer.status() != StatusCode::OK {
            return Ok(answer);
        }
        let answer = read_body(answer.into_body()).await.map_err(|error| error.to_string())?;
        let answer: Value = serde_json::from_slice(&answer).unwrap_or_default();
        let client = answer.get("client_id").and_then(Value::as_str).ok_or_else(|| {
            "the token is not active: it has expired, was revoked before, or is of another issuer"
                .to_owned()
        })?;
        let answer = self.send(&caller, "/revoke", &token_form(token, client)).await?;
        self.parts.isolation.publish().await;
        Ok(answer)
    }

    /// Sends a form to an endpoint of the region, with the id and the proof of the caller's
    /// request.
    async fn send(
        &self,
        caller: &Parts,
        path: &str,
        form: &[(&str, &str)],
    ) -> Result<Response, Fault> {
        let mut request =
            http::Request::post(path).header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        for proof in caller.headers.get_all(PROOF) {
            request = request.header(PROOF, proof);
        }
        if let Some(id) = caller.extensions.get::<RequestId>() {
            request = request.extension(*id);
        }
        let request = request.body(Body::from(encoded(form.iter().copied())));
        let request = request.map_err(|error| error.to_string())?;
        match self.region.clone().oneshot(request).await {
            Ok(answer) => Ok(answer),
            Err(never) => match never {},
        }
    }
}

/// Returns the form of a client's request about a token.
const fn token_form<'a>(token: &'a str, client: &'a str) -> [(&'a str, &'a str); 3] {
    [("token", token), ("client_id", client), ("client_secret", SECRET)]
}

fn encoded<'p>(pairs: impl Iterator<Item = (&'p str, &'p str)>) -> String {
    form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish()
}

impl Parameters {
    /// Reads the form of a request, which may contain only `known` parameters.
    async fn read(request: Request, known: &[&str]) -> Result<(Parts, Self), Fault> {
        let (parts, body) = request.into_parts();
        // A web page can send a form to any address, but its browser then adds the header `Origin`.
        if parts.headers.contains_key(ORIGIN) {
            let description = "web pages may not use the endpoints for tests".to_owned();
            return Err(Fault { status: StatusCode::FORBIDDEN, description });
        }
        let body = read_body(body).await.map_err(|error| error.to_string())?;
        let all: Vec<(String, String)> = form_urlencoded::parse(&body).into_owned().collect();
        if let Some((name, _)) = all.iter().find(|(name, _)| !known.contains(&name.as_str())) {
            let name: String = name.chars().take(32).collect();
            let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
            let text = format!("`{name}` is not a parameter: send a form with any of: {known}");
            return Err(text.into());
        }
        Ok((parts, Self(all)))
    }

    /// Returns the value of a parameter that is not empty.
    fn get(&self, name: &str) -> Option<&str> {
        let mut values = self.0.iter().filter(|(known, value)| known == name && !value.is_empty());
        values.next().map(|(_, value)| value.as_str())
    }

    fn age(&self) -> Result<Ttl, Fault> {
        let Some(text) = self.get("age") else { return Ok(Ttl::default()) };
        let seconds = text.parse::<u32>().ok().filter(|seconds| *seconds <= AGE_MAX);
        let seconds = seconds.ok_or_else(|| {
            format!("`age` is `{text}`, but must be a number of seconds up to {AGE_MAX}")
        })?;
        Ok(Ttl::from_seconds(seconds))
    }

    /// Returns the claims for a service. The region would drop all others without an error.
    fn claims(&self, service: Option<&Resource>) -> Result<Map<String, Value>, Fault> {
        let Some(text) = self.get("claims") else { return Ok(Map::new()) };
        let claims: Map<String, Value> = serde_json::from_str(text)
            .map_err(|error| format!("`claims` is not a JSON object: {error}"))?;
        let Some(service) = service else { return Ok(claims) };
        let is_single =
            |value: &Value| value.is_string() || value.is_number() || value.is_boolean();
        for (name, value) in &claims {
            if !service.claims.contains(name) {
                let id = &service.id;
                let known = service.claims.join(", ");
                let known = if known.is_empty() { "none".to_owned() } else { known };
                return Err(format!("`{id}` gets no claim `{name}`. Its `claims`: {known}").into());
            }
            let is_released = value
                .as_array()
                .map_or_else(|| is_single(value), |values| values.iter().all(is_single));
            if !is_released {
                let text = "must be a text, a number, a flag, or a list of them";
                return Err(format!("the claim `{name}` {text}").into());
            }
        }
        Ok(claims)
    }

    /// Returns the parameters for the region's token endpoint.
    fn forwarded(&self) -> impl Iterator<Item = (&str, &str)> {
        let all = self.0.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        all.filter(|(name, _)| FORWARDED.contains(name))
    }
}

impl From<String> for Fault {
    fn from(description: String) -> Self {
        Self { status: StatusCode::BAD_REQUEST, description }
    }
}

impl Fault {
    fn into_response(self) -> Response {
        let body = json!({ "error": "invalid_request", "error_description": self.description });
        (self.status, Json(body)).into_response()
    }
}
