//! The HTTP side of the admin API. It identifies the caller, finds the route, and hands the request to
//! the dispatcher.

use std::{sync::Arc, time::Duration};

use axum::{
    body::Body,
    extract::Request,
    response::{IntoResponse as _, Response},
};
use bytes::Bytes;
use exequatur_audit::Event;
use exequatur_issuance::audit::CountedRefusals;
use exequatur_platform::{
    clock::Clock,
    login::user_name,
    net::listener::{RemoteOrigin, RemotePeer},
};
use exequatur_policy::operator::{NoRole, Operator, Person, Roles};
use http::{HeaderMap, HeaderValue, Method, StatusCode, header, request::Parts};
use http_body_util::{BodyExt as _, LengthLimitError, Limited};
use tokio::time::timeout;

use super::{
    AdminError, AdminWorker, Api, Cause, Durability, OperatorRequestId, Recorder,
    api::{Operation, Parser},
    caller::with_uris,
    clients::CurrentClients,
    dispatcher::{Call, Dispatcher, Reply},
    protocol::{ErrorBody, IDEMPOTENCY_KEY, JSON, OPERATOR_NAME, REPLAYED, REQUEST_ID},
};

/// The amount of a refused request's body that is read before the response, and the time for that.
const DISCARD_BYTES_MAX: usize = 64 * 1024;
const DISCARD_WAIT: Duration = Duration::from_secs(1);

/// Returns the roles that are in force. It is asked for each request, so that the removal of an operator
/// also applies to open connections.
pub type RoleSource = Arc<dyn Fn() -> Result<Arc<Roles>, AdminError> + Send + Sync>;

/// What the service needs besides its routes.
pub struct ServiceParts {
    /// The writer of the records of actions and refusals.
    pub recorder: Recorder,
    /// The counter for refusals that get no record of their own.
    pub counted: Arc<CountedRefusals>,
    /// The clock for rate limits and certificates.
    pub clock: Arc<dyn Clock>,
    /// The roles of operators that connect over TCP.
    pub roles: RoleSource,
}

/// The admin API of a node. It is cheap to clone.
#[derive(Clone)]
pub struct AdminService(Arc<ServiceState>);

struct ServiceState {
    endpoints: Vec<(Operation, Parser)>,
    dispatcher: Dispatcher,
    recorder: Recorder,
    clock: Arc<dyn Clock>,
    roles: RoleSource,
    own_uid: u32,
}

impl AdminService {
    /// Creates the service, and the worker that the supervisor runs. Both have a handle on the
    /// audit log, so the log's writer ends only after both are dropped.
    #[must_use]
    pub fn new<S>(api: Api<S>, state: &S, parts: ServiceParts) -> (Self, AdminWorker) {
        let ServiceParts { recorder, counted, clock, roles } = parts;
        let (dispatcher, worker) = Dispatcher::new(recorder.clone(), counted, Arc::clone(&clock));
        let endpoints = api.endpoints.into_iter().map(|(operation, bind)| (operation, bind(state)));
        let shared = ServiceState {
            endpoints: endpoints.collect(),
            dispatcher,
            recorder,
            clock,
            roles,
            own_uid: rustix::process::geteuid().as_raw(),
        };
        (Self(Arc::new(shared)), worker)
    }

    /// Returns the router for a listener's requests. `clients` has the CAs of a TLS listener.
    pub(super) fn router(self, clients: Option<Arc<CurrentClients>>) -> axum::Router {
        axum::Router::new().fallback(move |request: Request| async move {
            Box::pin(self.respond(request, clients.as_deref())).await
        })
    }

    /// Records an event that belongs to no request.
    pub(super) async fn record(&self, event: Event) -> Result<(), String> {
        let recorded = self.0.recorder.record(None, event, Durability::Required).await;
        recorded.map_err(|error| error.to_string())
    }

    async fn respond(&self, request: Request, clients: Option<&CurrentClients>) -> Response {
        let (head, mut body) = request.into_parts();
        let response = self.answer(&head, &mut body, clients).await;
        // A response before the end of the request makes HTTP/2 reset the stream (RFC 9113, section 8.1).
        // curl 7.88 then reports an error of the stream in place of the refusal.
        let _ = timeout(DISCARD_WAIT, Limited::new(body, DISCARD_BYTES_MAX).collect()).await;
        response
    }

    async fn answer(
        &self,
        head: &Parts,
        body: &mut Body,
        clients: Option<&CurrentClients>,
    ) -> Response {
        let admitted =
            refuse_browser(&head.headers).and_then(|()| self.authenticate(head, clients));
        let operator = match admitted {
            Ok(operator) => operator,
            Err(error) => return error_response(error),
        };
        // Routing follows authentication, so a caller without a role learns nothing about the
        // routes.
        let at_path = || self.0.endpoints.iter().filter(|(op, _)| op.route.path == head.uri.path());
        let Some(endpoint) = at_path().find(|(op, _)| op.route.method == head.method) else {
            return no_route(
                &at_path().map(|(op, _)| op.route.method.as_str()).collect::<Vec<_>>(),
            );
        };
        let id = match self.request_id(&head.headers) {
            Ok(id) => id,
            Err(error) => return error_response(error),
        };
        let (operation, parser) = endpoint;
        let dispatched = async {
            let input = read_input(head, body, operation.bytes_max).await?;
            self.0
                .dispatcher
                .dispatch(Call { operator, id, operation, parser, input: &input })
                .await
        };
        let mut response = match dispatched.await {
            Ok(Reply { json, is_repeated }) => {
                let replayed = is_repeated.then_some([(REPLAYED, "true")]);
                (replayed, json_response(StatusCode::OK, json)).into_response()
            }
            Err(error) => error_response(error),
        };
        response.headers_mut().extend(id.to_string().try_into().ok().map(|id| (REQUEST_ID, id)));
        response
    }

    /// Identifies the caller: by the user id at the other end of the Unix socket, or by the only SAN URI
    /// of the client's certificate.
    fn authenticate(
        &self,
        head: &Parts,
        clients: Option<&CurrentClients>,
    ) -> Result<Operator, AdminError> {
        let Some(remote) = head.extensions.get::<RemotePeer>() else {
            return Err(AdminError::new(Cause::NoRole, "the caller cannot be identified"));
        };
        let chain = remote.certificates.as_deref().unwrap_or_default();
        let operator = match (remote.origin, chain.first()) {
            (RemoteOrigin::Local { uid, login }, _) => {
                let given = head.headers.get(OPERATOR_NAME).and_then(|name| name.to_str().ok());
                let person = Person::select(login.map(user_name), given);
                Operator::local(uid, self.0.own_uid).map(|local| local.with_person(person.as_ref()))
            }
            (RemoteOrigin::Network(_), None) => Err(NoRole::NoCertificate),
            (RemoteOrigin::Network(_), Some(leaf)) => {
                // The handshake may be long ago: the certificate has expired, or its CA was removed.
                if !clients.is_some_and(|clients| clients.accept(chain, self.0.clock.now())) {
                    let text = "the operators' CA no longer accepts this certificate: renew it";
                    return Err(AdminError::new(Cause::NoRole, text));
                }
                let roles = (self.0.roles)()?;
                with_uris(leaf, |uris| roles.certified(uris))
            }
        };
        operator.map_err(|no_role| {
            self.0.dispatcher.count(no_role.as_str());
            AdminError::new(Cause::NoRole, no_role)
        })
    }

    fn request_id(&self, headers: &HeaderMap) -> Result<OperatorRequestId, AdminError> {
        let Some(key) = headers.get(IDEMPOTENCY_KEY) else { return self.0.recorder.draw_id() };
        key.to_str().ok().and_then(OperatorRequestId::from_hex).ok_or_else(|| {
            AdminError::malformed(
                "`Idempotency-Key` must be 32 hexadecimal digits in lower case: \
                 `openssl rand -hex 16` makes one",
            )
        })
    }
}

/// Refuses what a browser sends. A hostile page could otherwise use an operator's certificate that is
/// installed in the browser. Browsers add `Sec-Fetch-Site` to each request over TLS and `Origin` to each
/// `POST`, and no page can remove either (Fetch Metadata, section 2.3; RFC 6454, section 7).
fn refuse_browser(headers: &HeaderMap) -> Result<(), AdminError> {
    if !headers.contains_key(header::ORIGIN) && !headers.contains_key("sec-fetch-site") {
        return Ok(());
    }
    let text = "the admin API does not serve browsers: send the request without `Origin` and \
                `Sec-Fetch-Site`, for example with curl";
    Err(AdminError::new(Cause::NoRole, text))
}

/// Returns the query of a `GET`, or the body of a `POST`.
async fn read_input(head: &Parts, body: &mut Body, bytes_max: usize) -> Result<Bytes, AdminError> {
    let query = head.uri.query().unwrap_or_default();
    if head.method == Method::GET {
        return Ok(Bytes::copy_from_slice(query.as_bytes()));
    }
    // If the query were ignored, a request with `?dry_run=true` would be carried out.
    if !query.is_empty() {
        return Err(AdminError::malformed(
            "a POST has no query: send the fields as JSON in the body",
        ));
    }
    let body = Limited::new(body, bytes_max).collect().await.map_err(|error| {
        if error.is::<LengthLimitError>() {
            return AdminError::malformed(format_args!("the body has more than {bytes_max} bytes"));
        }
        AdminError::malformed(format_args!("the body cannot be read: {error}"))
    })?;
    let body = body.to_bytes();
    let is_json = media_type(&head.headers).is_some_and(|media| media.eq_ignore_ascii_case(JSON));
    if !body.is_empty() && !is_json {
        return Err(AdminError::malformed(format_args!("`Content-Type` must be `{JSON}`")));
    }
    Ok(body)
}

fn media_type(headers: &HeaderMap) -> Option<&str> {
    Some(headers.get(header::CONTENT_TYPE)?.to_str().ok()?.split(';').next()?.trim())
}

/// Answers a request for a path that has only the methods `allowed` (RFC 9110, section 15.5.6).
fn no_route(allowed: &[&str]) -> Response {
    if allowed.is_empty() {
        let text = "this node has no such request: check whether it runs an older release, or see \
                    `GET /v1/openapi.json`";
        return error_response(AdminError::new(Cause::NoRoute, text));
    }
    let allowed = allowed.join(", ");
    let error = AdminError::new(Cause::NoRoute, format_args!("this path takes only {allowed}"));
    (StatusCode::METHOD_NOT_ALLOWED, [(header::ALLOW, allowed)], error_response(error))
        .into_response()
}

fn error_response(AdminError { cause, message }: AdminError) -> Response {
    // A name and a text always have a JSON form.
    let json = serde_json::to_vec(&ErrorBody { cause, message }).unwrap_or_default();
    let mut response = json_response(cause.status(), json.into());
    if matches!(cause, Cause::RateLimited | Cause::Overloaded) {
        response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from(1));
    }
    response
}

fn json_response(status: StatusCode, json: Bytes) -> Response {
    (status, [(header::CONTENT_TYPE, JSON), (header::CACHE_CONTROL, "no-store")], json)
        .into_response()
}
