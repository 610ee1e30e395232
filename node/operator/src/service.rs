//! The gRPC methods of the operator service. Each method authenticates the caller, checks the role,
//! parses the request, and passes it to the worker.

use std::{fmt, num::NonZeroU32, sync::Arc, time::Duration};

use axum::{
    extract::{Request as HttpRequest, State},
    middleware::{Next, from_fn, from_fn_with_state},
    response::{IntoResponse as _, Response as HttpResponse},
};
use exequatur_audit::{AuditRecord, Event};
use exequatur_cluster::consensus::control::Cluster;
use exequatur_issuance::audit::{AuditLog, CountedRefusals, CounterKey};
use exequatur_platform::{
    clock::Clock,
    net::listener::RemotePeer,
    rate::{ClientRate, ClientRateLimiter},
};
use exequatur_policy::operator::{Action, Operator, Permission, Roles};
use http::{StatusCode, Version, header};
use tokio::{
    sync::{mpsc, oneshot},
    time::timeout,
};
use tonic::{Request, Response, Status, service::Routes};

use super::{
    ManageRequest, Manager, OperatorRequestId, Revoker,
    action::{self, Order, drill_plan},
    caller,
    clients::CurrentClients,
    convert,
    error::{AdminError, Cause},
    revoke,
    wire::{self, admin_server::AdminServer},
    worker::{self, AdminWorker, CompletedAction, Job},
};

/// The maximum size of a request in bytes: the files of a region with 10,000 clients fit.
pub(super) const REQUEST_BYTES_MAX: usize = 8 * 1024 * 1024;
/// The maximum size of an action or a revocation, which becomes part of an audit record.
pub(super) const ACTION_BYTES_MAX: usize = 4 * 1024;
/// The metadata with the name of an operator who has no login.
pub(super) const OPERATOR_NAME: &str = "exequatur-operator";

/// The maximum size of a response in bytes. The status of a thousand nodes fits, and so does a
/// plan that adds 10,000 clients.
pub(super) const REPLY_BYTES_MAX: usize = 32 * 1024 * 1024;

/// The maximum time of a request, including those queued before it. After that, the caller receives
/// an error that asks for a check of the status.
const ANSWER_MAX: Duration = Duration::from_secs(60);

/// The rate limit of each operator. It is sufficient for a person, or for a script that reads the
/// status. Each action writes two audit records, which must not displace the records of clients.
const RATE: ClientRate = ClientRate { per_second: FIVE, burst: THIRTY };
const FIVE: NonZeroU32 = NonZeroU32::MIN.saturating_add(4);
const THIRTY: NonZeroU32 = NonZeroU32::MIN.saturating_add(29);

/// The dependencies of the service.
pub struct AdminParts {
    /// The cluster that the actions read and change.
    pub cluster: Arc<dyn Cluster>,
    /// The implementation of revocations.
    pub revoker: Arc<dyn Revoker>,
    /// The region's configuration, and the overview of the federation.
    pub manager: Arc<dyn Manager>,
    /// The audit log, in which every action is recorded first.
    pub audit: AuditLog,
    /// The counter for refusals of unauthenticated callers.
    pub counted: Arc<CountedRefusals>,
    /// The clock for audit records.
    pub clock: Arc<dyn Clock>,
    /// The roles of operators that connect over TCP.
    pub roles: Roles,
}

/// The operator service of a node. It is cheap to clone.
#[derive(Clone)]
pub struct AdminService(Arc<ServiceState>);

struct ServiceState {
    cluster: Arc<dyn Cluster>,
    revoker: Arc<dyn Revoker>,
    manager: Arc<dyn Manager>,
    audit: AuditLog,
    counted: Arc<CountedRefusals>,
    clock: Arc<dyn Clock>,
    roles: Roles,
    own_uid: u32,
    rates: ClientRateLimiter,
    queue: mpsc::Sender<Job>,
}

impl AdminService {
    /// Creates the service, and the worker that the supervisor runs. Both have a handle on the
    /// audit log, so the log's writer ends only after both are dropped.
    #[must_use]
    pub fn new(parts: AdminParts) -> (Self, AdminWorker) {
        let AdminParts { cluster, revoker, manager, audit, counted, clock, roles } = parts;
        let (queue, worker) =
            AdminWorker::new(Arc::clone(&cluster), audit.clone(), Arc::clone(&clock));
        let own_uid = rustix::process::geteuid().as_raw();
        let local = [own_uid, 0].map(|uid| format!("unix:{uid}"));
        let names = roles.names().map(str::to_owned).chain(local);
        let rates = ClientRateLimiter::new(names.map(|name| (name, RATE)), Arc::clone(&clock));
        let shared = ServiceState {
            cluster,
            revoker,
            audit,
            counted,
            clock,
            roles,
            own_uid,
            rates,
            queue,
            manager,
        };
        (Self(Arc::new(shared)), worker)
    }

    /// Returns the router for a listener's requests. Over TLS, `clients` checks the certificate
    /// again for each request. So an expired certificate, or one of a removed CA, is also refused
    /// on an open connection.
    pub(super) fn router(self, clients: Option<Arc<CurrentClients>>) -> axum::Router {
        let clock = Arc::clone(&self.0.clock);
        let server = AdminServer::new(self)
            .max_decoding_message_size(REQUEST_BYTES_MAX)
            .max_encoding_message_size(REPLY_BYTES_MAX);
        let router = Routes::new(server).prepare().into_axum_router();
        let router = match clients {
            Some(clients) => router.layer(from_fn_with_state((clients, clock), still_certified)),
            None => router,
        };
        router.layer(from_fn(only_grpc))
    }

    /// Records an event that belongs to no request.
    pub(super) async fn record(&self, event: Event) -> Result<(), String> {
        let record = AuditRecord::new(self.0.clock.now(), None, event);
        self.0.audit.record_only(&record).await.map(drop).map_err(|error| error.to_string())
    }

    /// Authenticates the caller, and applies its rate limit.
    fn operator<T>(&self, request: &Request<T>) -> Result<Operator, AdminError> {
        let operator = self.authenticate(request)?;
        self.check_rate(&operator)?;
        Ok(operator)
    }

    /// Unknown callers are only counted, so that they cannot cause disk writes.
    fn authenticate<T>(&self, request: &Request<T>) -> Result<Operator, AdminError> {
        let shared = &self.0;
        let Some(remote) = request.extensions().get::<RemotePeer>() else {
            return Err(AdminError::new(Cause::NoRole, "the caller cannot be identified"));
        };
        let given = request.metadata().get(OPERATOR_NAME).and_then(|name| name.to_str().ok());
        let operator = caller::operator(remote, given, &shared.roles, shared.own_uid);
        operator.map_err(|no_role| {
            shared.counted.count(CounterKey::Stranger(no_role.as_str()), shared.clock.now());
            AdminError::new(Cause::NoRole, no_role)
        })
    }

    fn check_rate(&self, operator: &Operator) -> Result<(), AdminError> {
        let shared = &self.0;
        shared.rates.check(operator.account()).map_err(|early| {
            shared.counted.count(CounterKey::Stranger("admin_rate_limited"), shared.clock.now());
            AdminError::new(Cause::RateLimited, early)
        })
    }

    /// Passes an action to its worker, and waits for the outcome.
    async fn execute(
        &self,
        operator: Operator,
        id: OperatorRequestId,
        order: Order,
    ) -> Result<CompletedAction, AdminError> {
        let (answer, answered) = oneshot::channel();
        if self.0.queue.try_send(Job { operator, id, order, answer }).is_err() {
            let text = "too many actions are waiting on this node: try again later";
            return Err(AdminError::new(Cause::Overloaded, text));
        }
        match timeout(ANSWER_MAX, answered).await {
            Ok(Ok(outcome)) => outcome,
            Ok(Err(_stopped)) => {
                let text = "the node is stopping, and the action may or may not take effect: \
                            check the status of another node";
                Err(AdminError::new(Cause::Deadline, text))
            }
            Err(_late) => {
                let text = "no answer in time: check the status, then repeat the action";
                Err(AdminError::new(Cause::Deadline, text))
            }
        }
    }

    /// Records that an operator was refused. If the record cannot be written, returns that error
    /// instead.
    async fn refuse(
        &self,
        operator: &Operator,
        action: Action,
        read: Option<(OperatorRequestId, Order)>,
        unmet: AdminError,
    ) -> AdminError {
        let (id, order) = read.unzip();
        let target = order.as_ref().and_then(Order::target);
        let event = Event::OperatorRefused {
            operator: operator.name().to_owned(),
            action: action.as_str(),
            target,
            cause: unmet.cause.as_str(),
        };
        let (audit, clock) = (&self.0.audit, self.0.clock.as_ref());
        let recorded = worker::record(audit, clock, id, event).await;
        recorded.err().unwrap_or(unmet)
    }
}

#[tonic::async_trait]
impl wire::admin_server::Admin for AdminService {
    async fn status(
        &self,
        request: Request<wire::StatusRequest>,
    ) -> Result<Response<wire::StatusReply>, Status> {
        let operator = self.operator(&request)?;
        if !operator.may(Permission::View) {
            return Err(
                AdminError::new(Cause::NotPermitted, "this role may not read the status").into()
            );
        }
        let (cluster, checks) = (&self.0.cluster, request.get_ref().check_voters);
        let status = if checks { cluster.checked_status().await } else { cluster.status() };
        Ok(Response::new(convert::reply(status)))
    }

    async fn act(
        &self,
        request: Request<wire::ActRequest>,
    ) -> Result<Response<wire::Done>, Status> {
        let operator = self.operator(&request)?;
        check_size(request.get_ref())?;
        let wire::ActRequest { request_id, action } = request.into_inner();
        let unknown = || Status::unimplemented("this node does not support the action");
        let (action, order) = action::read(action.ok_or_else(unknown)?);
        let read = order.and_then(|order| Ok((OperatorRequestId::read(&request_id)?, order)));
        if let Err(unmet) = check_permitted(&operator, action) {
            return Err(self.refuse(&operator, action, read.ok(), unmet).await.into());
        }
        let (id, order) = match read {
            Ok(read) => read,
            Err(unmet) => return Err(self.refuse(&operator, action, None, unmet).await.into()),
        };
        let CompletedAction { returned, repeated } = self.execute(operator, id, order).await?;
        Ok(Response::new(wire::Done { repeated, statement: returned.statement }))
    }

    async fn entry(
        &self,
        request: Request<wire::EntryRequest>,
    ) -> Result<Response<wire::EntryReply>, Status> {
        let operator = self.operator(&request)?;
        if !operator.may(Permission::Administer) {
            let text = "this role may not see the log: ask an admin";
            let unmet = AdminError::new(Cause::NotPermitted, text);
            return Err(self.refuse(&operator, Action::Entry, None, unmet).await.into());
        }
        let entry = self.0.cluster.entry(request.into_inner().index).await;
        let entry = entry.map_err(AdminError::from)?;
        Ok(Response::new(wire::EntryReply { entry: entry.seal().into() }))
    }

    async fn revoke(
        &self,
        request: Request<wire::RevokeRequest>,
    ) -> Result<Response<wire::RevokeReply>, Status> {
        let operator = self.operator(&request)?;
        check_size(request.get_ref())?;
        let message = request.into_inner();
        let asked =
            check_permitted(&operator, Action::Revoke).and_then(|()| revoke::read(&message));
        let (id, revocation) = match asked {
            Ok(asked) => asked,
            Err(unmet) => {
                return Err(self.refuse(&operator, Action::Revoke, None, unmet).await.into());
            }
        };
        match self.0.revoker.revoke(&operator, id, &revocation).await {
            Ok(revoked) => Ok(Response::new(revoked.into())),
            Err(error) => {
                let unmet = AdminError::from(error);
                // The audit log has just failed, so the refusal cannot be recorded either.
                if unmet.cause == Cause::AuditUnavailable {
                    return Err(unmet.into());
                }
                Err(self.refuse(&operator, Action::Revoke, None, unmet).await.into())
            }
        }
    }

    async fn plan_drill(
        &self,
        request: Request<wire::DrillPlan>,
    ) -> Result<Response<wire::PlanDrillReply>, Status> {
        let operator = self.operator(&request)?;
        check_permitted(&operator, Action::Status)?;
        let plan = drill_plan(request.get_ref())?;
        let obstacle = self.0.cluster.plan_drill(plan).await.map_err(AdminError::from)?;
        let obstacle = obstacle.map(|obstacle| obstacle.to_string());
        Ok(Response::new(wire::PlanDrillReply { obstacle }))
    }

    async fn manage(
        &self,
        request: Request<wire::ManageRequest>,
    ) -> Result<Response<wire::ManageReply>, Status> {
        let operator = self.authenticate(&request)?;
        let unknown = |_| Status::unimplemented("this node does not support the request");
        let request: ManageRequest =
            serde_json::from_slice(&request.get_ref().request).map_err(unknown)?;
        // A busy script of the same user must not fail a liveness probe.
        if request != ManageRequest::Probe {
            self.check_rate(&operator)?;
        }
        let action = request.action();
        let answered = async {
            check_permitted(&operator, action)?;
            let answer = timeout(ANSWER_MAX, self.0.manager.answer(&operator, request)).await;
            let late = "no answer in time: `exequatur status` shows the revision in force";
            Ok(answer.map_err(|_| AdminError::new(Cause::Deadline, late))??)
        };
        match answered.await {
            Ok(reply) => Ok(Response::new(wire::ManageReply { reply: reply.to_string().into() })),
            Err(unmet @ AdminError { cause: Cause::NotPermitted | Cause::Refused, .. })
                if action.permission() != Permission::View && action != Action::BeginDrill =>
            {
                Err(self.refuse(&operator, action, None, unmet).await.into())
            }
            Err(unmet) => Err(unmet.into()),
        }
    }
}

impl fmt::Debug for AdminService {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AdminService").field("roles", &self.0.roles).finish_non_exhaustive()
    }
}

/// Accepts only HTTP/2 requests with gRPC's media type. An attacker could make a browser send other
/// requests with an operator's certificate.
async fn only_grpc(request: HttpRequest, next: Next) -> HttpResponse {
    if request.version() != Version::HTTP_2 {
        return StatusCode::HTTP_VERSION_NOT_SUPPORTED.into_response();
    }
    let media = request.headers().get(header::CONTENT_TYPE).map(http::HeaderValue::as_bytes);
    if !media.is_some_and(|media| media.starts_with(b"application/grpc")) {
        return StatusCode::UNSUPPORTED_MEDIA_TYPE.into_response();
    }
    next.run(request).await
}

async fn still_certified(
    State((clients, clock)): State<(Arc<CurrentClients>, Arc<dyn Clock>)>,
    request: HttpRequest,
    next: Next,
) -> HttpResponse {
    let certificates =
        request.extensions().get::<RemotePeer>().and_then(|r| r.certificates.as_ref());
    if certificates.is_some_and(|chain| clients.accept(chain, clock.now())) {
        return next.run(request).await;
    }
    let text = "the operators' CA no longer accepts this certificate: renew it";
    Status::from(AdminError::new(Cause::NoRole, text)).into_http()
}

fn check_permitted(operator: &Operator, action: Action) -> Result<(), AdminError> {
    if action.permission() == Permission::View {
        return Ok(());
    }
    if operator.may(action.permission()) {
        let named = operator.check_named();
        return named.map_err(|unnamed| AdminError::new(Cause::NotPermitted, unnamed));
    }
    let text = format!("the role `viewer` may not {}: ask an operator", words(action));
    Err(AdminError::new(Cause::NotPermitted, text))
}

fn check_size(message: &impl prost::Message) -> Result<(), Status> {
    let got = message.encoded_len();
    if got <= ACTION_BYTES_MAX {
        return Ok(());
    }
    Err(Status::out_of_range(format!(
        "the request has {got} bytes, but at most {ACTION_BYTES_MAX} fit"
    )))
}

fn words(action: Action) -> String {
    action.as_str().replace('_', " ")
}
