//! The routes of a region's public listener. All endpoints are below the issuer's path. All
//! well-known URLs serve the same metadata.
//!
//! The endpoints for a region that this one stands in for are below `/for/HOME`. They are closed until
//! the ledger gives this region the duty.

use std::sync::Arc;

use arc_swap::ArcSwap;
use axum::{
    Router,
    body::Body,
    extract::{Request, State},
    middleware::{Next, from_fn_with_state},
    response::Response,
    routing::{any, get, post},
};
use exequatur_core::{
    fixed::Digest,
    refusal::{self, RefusalId},
};
use exequatur_issuance::audit::CounterKey;
use exequatur_ledger::KeySet;
use exequatur_platform::{
    entropy::EntropyError,
    net::authority,
    telemetry::{metrics::Endpoint, spans::note_route},
};
use exequatur_privacy::PolicySource;
use http::{
    Uri,
    uri::{Authority, Scheme},
};
use tower::util::MapRequestLayer;

use super::{
    gateway::{ext_authz, read_path},
    message::{error_response::render, refused::internal_fault, request_id::RequestId},
    pipeline,
    public::{
        authorize, challenge, error_text, in_service, jwk_set, metadata, refuse, status_list,
    },
    stack::{Routes, StackRefusal, readable_from_any_origin},
    state::{Facade, refusal_log::RefusedRequest},
};

/// The paths at which a stand-in answers at all times. A provider does not know of a failover, and
/// `/in-service` is the question whether there is one.
const ALWAYS_OPEN: [&str; 4] = ["/logout", "/events", "/global-token-revocation", "/in-service"];

/// The state of the revision in force, with its routes. All clones share it.
#[derive(Clone)]
pub(crate) struct ActiveFacade(Arc<ArcSwap<States>>);

struct States {
    present: (Arc<Facade>, Router),
    /// The state under the federation's next policy. It serves requests as soon as the ledger has
    /// activated that policy.
    next: Option<(Digest, (Arc<Facade>, Router))>,
}

impl States {
    fn select(&self) -> &(Arc<Facade>, Router) {
        let gate = &self.present.0.issuance_gate;
        let next = self.next.as_ref().filter(|(policy, _)| gate.is_in_force(policy));
        next.map_or(&self.present, |(_, state)| state)
    }
}

impl ActiveFacade {
    pub(crate) fn new(facade: Facade) -> Self {
        Self(Arc::new(ArcSwap::from_pointee(States { present: with_routes(facade), next: None })))
    }

    pub(crate) fn load(&self) -> Arc<Facade> {
        Arc::clone(&self.0.load().select().0)
    }

    /// Replaces the state, and the one for the next policy. Requests that have begun keep theirs.
    pub(crate) fn store(&self, facade: Facade, next: Option<(Digest, Facade)>) {
        let present = with_routes(facade);
        let next = next.map(|(policy, facade)| (policy, with_routes(facade)));
        present.0.supersede();
        self.0.store(Arc::new(States { present, next }));
    }

    /// Returns the public endpoints of the state that is in force at each request.
    pub(crate) fn routes(&self) -> Routes {
        let active = Arc::clone(&self.0);
        Arc::new(move || active.load().select().1.clone())
    }

    /// Returns a router with only the JWK sets, for the listener with health checks and metrics.
    pub(crate) fn keys_router(&self) -> Router {
        let keys = |set: KeySet| {
            move |State(active): State<Self>| async move { jwk_set(&active.load(), set) }
        };
        Router::new()
            .route("/jwks", get(keys(KeySet::Tokens)))
            .route("/jwks/home", get(keys(KeySet::Home)))
            .route("/jwks/status-lists", get(keys(KeySet::StatusLists)))
            .route("/jwks/border-grants", get(keys(KeySet::BorderGrants)))
            .with_state(self.clone())
    }

    /// Returns a function that follows the policy in force, for parts that need nothing else of the state.
    pub(crate) fn policy_source(&self) -> PolicySource {
        let active = self.clone();
        Arc::new(move || active.load().shared_policy())
    }
}

fn with_routes(facade: Facade) -> (Arc<Facade>, Router) {
    let facade = Arc::new(facade);
    (Arc::clone(&facade), router(facade))
}

/// Returns the public endpoints of a region, and those of the regions that it stands in for.
pub fn router(facade: Arc<Facade>) -> Router {
    let foreign = foreign_hosts(&facade);
    let stand_ins = facade.stand_ins.iter().map(endpoints);
    let mut routes = stand_ins
        .fold(endpoints(&facade), Router::merge)
        .fallback(unknown_address)
        .method_not_allowed_fallback(wrong_method)
        .route_layer(MapRequestLayer::new(note_route::<Body>));
    if !facade.stand_ins.is_empty() {
        routes = routes.layer(from_fn_with_state(Arc::clone(&facade), check_duty));
    }
    if !foreign.is_empty() {
        routes = routes.layer(from_fn_with_state((Arc::clone(&facade), foreign), check_host));
    }
    routes.with_state(facade)
}

fn endpoints(facade: &Arc<Facade>) -> Router<Arc<Facade>> {
    let base = facade.documents.base_path.clone();
    let at = |path: &str| format!("{base}{path}");
    let keys =
        |set: KeySet| move |State(facade): State<Arc<Facade>>| async move { jwk_set(&facade, set) };
    let documents = Router::new()
        .route(&at("/jwks"), get(keys(KeySet::Tokens)))
        .route(&at("/jwks/status-lists"), get(keys(KeySet::StatusLists)));
    // These endpoints authenticate their callers.
    let serve = |endpoint: Endpoint| {
        move |State(facade): State<Arc<Facade>>, request: Request| async move {
            pipeline::serve(&facade, endpoint, request).await
        }
    };
    let verify = serve(Endpoint::Verify);
    let (documents, for_verifiers) = if facade.policy.home_elsewhere().is_none() {
        let mut documents = documents
            .route(&at("/jwks/home"), get(keys(KeySet::Home)))
            .route(&at("/jwks/border-grants"), get(keys(KeySet::BorderGrants)))
            .route(&at("/statuslists/{id}"), get(status_list::answer));
        for metadata_path in facade.documents.metadata_paths() {
            documents = documents.route(&metadata_path, get(metadata));
        }
        let lists = serve(Endpoint::StatusLists);
        let revocations = serve(Endpoint::RevocationFeed);
        let for_verifiers = Router::new()
            .route(&at("/statuslists"), get(lists).post(lists))
            .route(&at("/revocations"), get(revocations).post(revocations));
        (documents, for_verifiers)
    } else {
        (documents.merge(documents_of_home(&base)), Router::new())
    };
    let documents = documents.route_layer(from_fn_with_state(Arc::clone(facade), check_silence));
    for_verifiers
        .route(&at("/authorize"), get(authorize).post(authorize))
        .route(&at("/token"), post(serve(Endpoint::Token)))
        .route(&at("/introspect"), post(serve(Endpoint::Introspect)))
        .route(&at("/verify"), get(verify).post(verify))
        .route(&at("/verify/{*question}"), any(verify_by_path))
        .route(&at("/revoke"), post(serve(Endpoint::Revoke)))
        .route(&at("/logout"), post(serve(Endpoint::Logout)))
        .route(&at("/events"), post(serve(Endpoint::SecurityEvents)))
        .route(&at("/global-token-revocation"), post(serve(Endpoint::GlobalRevocation)))
        .route(&at("/challenge"), post(challenge))
        .route(&at("/in-service"), get(in_service))
        .route(&at("/errors/{id}"), get(error_text))
        .merge(readable_from_any_origin(documents))
        .merge(ext_authz::route(facade))
        .with_state(Arc::clone(facade))
}

/// Returns a stand-in's refusals for what only the home region can publish.
fn documents_of_home(base: &str) -> Router<Arc<Facade>> {
    // Only the home region's database maps a person to indexes, so a list from here would be wrong.
    // Verifiers read metadata once, so that of a stand-in would outlast the return.
    let refusals: [(&str, RefusalId); 7] = [
        ("/statuslists", refusal::STATUS_LIST_GONE),
        ("/statuslists/{id}", refusal::STATUS_LIST_GONE),
        ("/revocations", refusal::HOME_REGION_NEEDED),
        ("/jwks/home", refusal::HOME_REGION_NEEDED),
        ("/jwks/border-grants", refusal::HOME_REGION_NEEDED),
        ("/.well-known/openid-configuration", refusal::HOME_REGION_NEEDED),
        ("/.well-known/oauth-authorization-server", refusal::HOME_REGION_NEEDED),
    ];
    refusals.into_iter().fold(Router::new(), |routes, (path, id)| {
        let answer = move |State(facade): State<Arc<Facade>>, request: Request| async move {
            refuse(&facade, &request, id)
        };
        routes.route(&format!("{base}{path}"), any(answer))
    })
}

/// Refuses a request for the users of another region unless this one serves them. It comes before the
/// body and the credentials are read, so that an idle stand-in processes no token and no secret.
async fn check_duty(State(facade): State<Arc<Facade>>, request: Request, next: Next) -> Response {
    let is_closed = |home: &&Arc<Facade>| {
        let below = request.uri().path().strip_prefix(home.documents.base_path.as_str());
        below.is_some_and(|below| {
            (below.is_empty() || below.starts_with('/')) && !ALWAYS_OPEN.contains(&below)
        })
    };
    let home = facade.stand_ins.iter().find(is_closed).map(Arc::clone);
    if let Some(home) = home {
        // The duty may have begun or ended during a pause of the machine.
        home.shared.view_age.catch_up().await;
        let home = home.memory.latest().unwrap_or(home);
        if let Some(id) = home.issuance_gate.not_serving_refusal() {
            return refuse(&home, &request, id);
        }
    }
    next.run(request).await
}

/// Creates the response for a request that reached no handler.
pub fn stack_refusal_response(
    facade: &Facade,
    why: StackRefusal,
    id: Option<&RequestId>,
) -> Response {
    let refusal = match why {
        StackRefusal::ContentEncoded => refusal::CONTENT_TYPE_UNSUPPORTED.into(),
        StackRefusal::Overloaded | StackRefusal::TimedOut => refusal::OVERLOADED.into(),
        StackRefusal::NoEntropy => internal_fault("draw a request id")(EntropyError),
        StackRefusal::Panicked => {
            refusal::INTERNAL_FAULT.because("the handler panicked: standard error has its message")
        }
    };
    let shared = &facade.shared;
    // Any party can cause these refusals, so they are counted and cause no record each.
    shared.counted.count(CounterKey::Stranger(refusal.id.as_str()), shared.clock.now());
    shared.metrics.requests.unanswered(refusal.id);
    let id = id.map(RequestId::to_string).unwrap_or_default();
    let endpoint = Endpoint::Unrouted.name();
    let request =
        RefusedRequest { id: &id, trace_id: None, endpoint, client: None, application: None };
    facade.memory.refusal_log.add(request, &refusal, shared.clock.monotonic());
    render(&facade.policy.issuer, &refusal, &id, why.retry_after_seconds())
}

/// Answers a gateway's question in the path. It has any method, because Envoy keeps that of its caller.
async fn verify_by_path(State(facade): State<Arc<Facade>>, request: Request) -> Response {
    let request = read_path(&facade.documents.base_path, request);
    pipeline::serve(&facade, Endpoint::Verify, request).await
}

async fn unknown_address(State(facade): State<Arc<Facade>>, request: Request) -> Response {
    // A gateway whose prefix lacks the question asks at `/verify/` about the path `/`. Its operator
    // tries that path first, and needs the same line in the log as for any other.
    let asked = request.uri().path().strip_suffix("/verify/");
    let mut issuers = std::iter::once(&facade).chain(facade.stand_ins());
    let issuer = issuers.find(|issuer| asked == Some(issuer.documents.base_path.as_str()));
    if let Some(issuer) = issuer {
        return Box::pin(verify_by_path(State(Arc::clone(issuer)), request)).await;
    }
    refuse(&facade, &request, refusal::NOT_FOUND)
}

async fn wrong_method(State(facade): State<Arc<Facade>>, request: Request) -> Response {
    refuse(&facade, &request, refusal::METHOD_NOT_ALLOWED)
}

/// Refuses a request for a document during a silent drill. After a real loss, services have only the keys
/// and lists that they fetched before.
async fn check_silence(
    State(facade): State<Arc<Facade>>,
    request: Request,
    next: Next,
) -> Response {
    if facade.issuance_gate.is_silent() {
        return refuse(&facade, &request, refusal::REGION_OUT_OF_SERVICE);
    }
    next.run(request).await
}

/// Refuses a request for another region's host, because its sender expects that region's policy.
async fn check_host(
    State((facade, foreign)): State<(Arc<Facade>, Arc<[Host]>)>,
    request: Request,
    next: Next,
) -> Response {
    let (parts, body) = request.into_parts();
    let elsewhere = authority(&parts).is_some_and(|named| foreign.iter().any(|h| h.is(&named)));
    let request = Request::from_parts(parts, body);
    if elsewhere {
        return refuse(&facade, &request, refusal::WRONG_REGION);
    }
    next.run(request).await
}

/// The host and the port of a region. A missing port means the scheme's default port.
struct Host {
    authority: Authority,
    default_port: u16,
}

impl Host {
    fn from_issuer(issuer: &str) -> Option<Self> {
        let uri = issuer.parse::<Uri>().ok()?;
        let default_port = if uri.scheme() == Some(&Scheme::HTTP) { 80 } else { 443 };
        Some(Self { authority: uri.authority()?.clone(), default_port })
    }

    fn is(&self, named: &Authority) -> bool {
        let port = |authority: &Authority| authority.port_u16().unwrap_or(self.default_port);
        self.authority.host().eq_ignore_ascii_case(named.host())
            && port(&self.authority) == port(named)
    }
}

/// Returns the hosts of the other regions. A host that this region shares with another one is left
/// out, because `check_host` would refuse this region's own requests.
fn foreign_hosts(facade: &Facade) -> Arc<[Host]> {
    let own = Host::from_issuer(&facade.policy.issuer);
    let is_own = |host: &Host| own.as_ref().is_some_and(|own| own.is(&host.authority));
    let all = facade.policy.region_issuers.values().filter_map(|issuer| Host::from_issuer(issuer));
    all.filter(|host| !is_own(host)).collect()
}
