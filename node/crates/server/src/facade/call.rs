//! The context of one request to an endpoint, and the audit records that all endpoints write.

mod bearer;

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use exequatur_audit::{AuditRecord, Event, EventKind};
use exequatur_core::{
    refusal::{self, Refusal, RefusalId},
    time::UnixTime,
};
use exequatur_exchange::{
    authenticate::AuthenticatedClient,
    binding,
    record::refusal_record,
    single_use::{Replay, USED_BEFORE},
    token::RegionalToken,
};
use exequatur_issuance::{
    audit::{AuditItem, CounterKey, RecordError},
    issuer::IssueError,
};
use exequatur_ledger::freshness::ViewFacts;
use exequatur_platform::{
    net::listener::RemotePeer,
    rate::RetryAfter,
    telemetry::{metrics::Endpoint, trace::TraceParent},
};
use exequatur_policy::{client::ClientId, conditions::CallerAddress, region_policy::RegionPolicy};
use http::{HeaderName, request::Parts};

use self::bearer::Bearer;
use super::{
    lookup::SeenForgery,
    message::{
        refused::{RequestRefusal, internal_fault},
        request_id::RequestId,
    },
    state::{Facade, SharedState, refusal_log::RefusedRequest},
};

/// The header with a proof of possession (RFC 9449 section 4.1).
pub(super) const PROOF: HeaderName = HeaderName::from_static("dpop");

/// The header with the nonce for the next proof.
pub(super) const PROOF_NONCE: HeaderName = HeaderName::from_static("dpop-nonce");

/// The causes of `rate_limited`, which name the key to raise.
const ABOVE_RATE: &str = "the client exceeds its rate of requests that cost a signature or a \
                          record: raise `rate` of the client, or `limits.rate` if it has none";
const ABOVE_CHECK_RATE: &str = "the client exceeds its rate of checks: raise `check_rate` of the \
                                client, or `limits.check_rate` if it has none";

/// A request in the pipeline.
pub(super) struct Call<'f> {
    /// The state of the region.
    pub(super) facade: &'f Arc<Facade>,
    /// The part of that state which the endpoints for this region's users share with those for the
    /// users of other regions.
    pub(super) shared: &'f SharedState,
    /// The endpoint that received the request.
    pub(super) endpoint: Endpoint,
    /// A random id, with which an operator finds the audit record of a response.
    pub(super) request_id: String,
    pub(super) now: UnixTime,
    /// The address from which the request came. Behind a proxy, it is that of the proxy.
    pub(super) network: Option<CallerAddress>,
    /// The genuine token of this region that a service wants to exchange. The record of a refusal
    /// names it.
    pub(super) parent: OnceLock<Arc<RegionalToken>>,
    /// The number of the application whose request a gateway asks about, once its token is known to be
    /// genuine. Each application has its own limits on logged and recorded refusals.
    application: OnceLock<u32>,
    /// The user of the request, once its token is known to be genuine.
    bearer: OnceLock<Bearer>,
    /// The forged token that the request has presented, if any.
    pub(super) forgery: SeenForgery,
    pub(super) started: Duration,
    /// True once an audit record has saved the replay entry of the client's assertion. Saving the
    /// entry again would fail, and the request would be refused as a replay of itself.
    assertion_used: AtomicBool,
    /// True once the request has the record of a border grant for a gateway. Its refusal then needs a
    /// record too, or the log would show a success.
    has_grant: AtomicBool,
    /// True once the request has counted against the client's `rate`.
    has_used_rate: AtomicBool,
}

impl<'f> Call<'f> {
    /// Begins a call. The time of the decision is read after the whole request has arrived, because
    /// a body may take long.
    pub(super) fn begin(
        facade: &'f Arc<Facade>,
        endpoint: Endpoint,
        started: Duration,
        parts: &Parts,
    ) -> Self {
        Self {
            facade,
            shared: &facade.shared,
            endpoint,
            request_id: parts.extensions.get().map(RequestId::to_string).unwrap_or_default(),
            now: facade.shared.clock.now(),
            network: parts.extensions.get().and_then(RemotePeer::address).map(CallerAddress::new),
            parent: OnceLock::new(),
            application: OnceLock::new(),
            bearer: OnceLock::new(),
            forgery: OnceLock::new(),
            started,
            assertion_used: AtomicBool::new(false),
            has_grant: AtomicBool::new(false),
            has_used_rate: AtomicBool::new(false),
        }
    }

    /// Counts the request against the client's `check_rate`.
    pub(super) fn use_check_rate(
        &self,
        client: &AuthenticatedClient<'_>,
    ) -> Result<(), RequestRefusal> {
        let checked = self.facade.check_rates.check(client.client().id.as_str());
        checked.map_err(|wait| rate_limited(ABOVE_CHECK_RATE, wait))
    }

    /// Counts the request against the client's `rate`, unless it has counted before. This precedes
    /// each signature, and each write to the database that a client can repeat at will.
    pub(super) fn use_rate(&self, client: &AuthenticatedClient<'_>) -> Result<(), RequestRefusal> {
        if !self.has_used_rate.load(Ordering::Relaxed) {
            let checked = self.facade.rates.check(client.client().id.as_str());
            checked.map_err(|wait| rate_limited(ABOVE_RATE, wait))?;
            self.has_used_rate.store(true, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Notes that an audit record of this request has saved the replay entry of the client's
    /// assertion.
    pub(super) fn assertion_is_used(&self) {
        self.assertion_used.store(true, Ordering::Relaxed);
    }

    /// Notes that the request has the record of a border grant for a gateway.
    pub(super) fn note_grant(&self) {
        self.has_grant.store(true, Ordering::Relaxed);
    }

    /// Notes the application whose request a gateway asks about.
    pub(super) fn note_application(&self, application: Option<u32>) {
        if let Some(number) = application {
            self.application.get_or_init(|| number);
        }
    }

    /// Returns the application whose request a gateway asks about, if it is known.
    pub(super) fn application(&self) -> Option<u32> {
        self.application.get().copied()
    }

    /// Returns the region's policy.
    pub(super) fn policy(&self) -> &'f RegionPolicy {
        &self.facade.policy
    }

    /// Returns the current age of the revocation view. A request reads it before the view itself,
    /// for the decision, and again before the response is sent, because a slow signature or a
    /// paused machine may have aged the view.
    pub(super) fn view(&self) -> ViewFacts {
        self.shared.view_age.facts()
    }

    /// Returns `clock_apart` instead of a refusal that depends on time, if this node's clock
    /// disagrees with the region's database or with the times that regions have reported, because this
    /// node may be wrong.
    pub(super) fn judged_by_clock(&self, refusal: Refusal) -> Refusal {
        if self.facade.issuance_gate.is_in_step() {
            refusal
        } else {
            Refusal { id: refusal::CLOCK_APART, ..refusal }
        }
    }

    /// Logs the cause of a refusal. `client` is the client that has authenticated.
    pub(super) fn log(&self, client: Option<&ClientId>, refusal: &Refusal) {
        let trace = TraceParent::current();
        let request = RefusedRequest {
            id: &self.request_id,
            trace_id: trace.as_ref().map(TraceParent::trace_id),
            endpoint: self.endpoint.name(),
            client,
            application: self.application(),
        };
        self.facade.memory.refusal_log.add(request, refusal, self.shared.clock.monotonic());
    }

    /// Saves the replay entry of a client assertion, so that the assertion works only once
    /// (RFC 7523 section 3). This is for requests that write no other audit record.
    pub(super) async fn save_replay(
        &self,
        client: &AuthenticatedClient<'_>,
    ) -> Result<(), RequestRefusal> {
        let is_used = self.assertion_used.load(Ordering::Relaxed);
        let Some(replay) = client.replay().filter(|_| !is_used) else { return Ok(()) };
        let client = client.client().id.clone();
        let endpoint = self.endpoint.name();
        let kind = CounterKey::Authentication(client.clone(), endpoint);
        let event = Event::ClientAuthenticated { client: client.into(), endpoint };
        let record = AuditRecord::new(self.now, Some(self.request_id.clone()), event);
        self.record(&record, Some(kind), Some(replay)).await?;
        self.assertion_is_used();
        Ok(())
    }

    /// Records the refusal of an authenticated client's request. Returns another refusal if that
    /// fails.
    pub(super) async fn record_refusal(
        &self,
        client: &AuthenticatedClient<'_>,
        refused: RequestRefusal,
    ) -> RequestRefusal {
        let id = refused.refusal.id;
        self.log(Some(&client.client().id), &refused.refusal);
        self.facade.count_refused(&client.client().id, self.endpoint, id);
        // The audit log is unavailable, so the refusal cannot be recorded.
        if id == refusal::AUDIT_UNAVAILABLE {
            return refused;
        }
        let name = &client.client().id;
        let endpoint = self.endpoint.name();
        // A node that cannot keep up must not write a record for each request. A gateway asks about
        // requests of others, who must not cause a record each.
        let is_of_others = id.concerns_presented_token() || self.endpoint == Endpoint::Verify;
        // A blocked service continues to ask about each request that it gets.
        let is_blocked = id == refusal::CLIENT_BLOCKED && self.endpoint != Endpoint::Token;
        // Clients repeat such a request for as long as a failover lasts.
        let is_deferred = id == refusal::HOME_REGION_NEEDED;
        let is_counted = is_of_others || is_blocked || is_deferred || id == refusal::OVERLOADED;
        let is_counted = is_counted && !self.has_grant.load(Ordering::Relaxed);
        // A check has counted only against `check_rate`, which permits far more requests than the
        // log should get records.
        let is_counted = is_counted || self.use_rate(client).is_err();
        let kind = is_counted.then(|| self.counted_refusal(client, id));
        let parent = self.parent.get().map(Arc::as_ref);
        let record = refusal_record(self.now, &self.request_id, name, endpoint, id, parent);
        // The refusal uses the client's assertion, unless an earlier request or record has used it.
        // When a client is asked for a nonce, many libraries repeat the request with the same
        // assertion.
        let keeps = [refusal::CLIENT_ASSERTION_REPLAYED, refusal::PROOF_NONCE_NEEDED].contains(&id);
        let used = self.assertion_used.load(Ordering::Relaxed);
        let replay = client.replay().filter(|_| !used && !keeps);
        let Err(failed) = self.record(&record, kind, replay).await else { return refused };
        // The client gets this refusal in place of the first, so the log needs its cause too.
        self.log(Some(name), &failed.refusal);
        failed
    }

    /// Reports and records the forged token of this request, if it has one. The answer stays that for an
    /// altered token, so the forger does not learn of the alert.
    pub(super) async fn record_forgery(&self, client: &AuthenticatedClient<'_>) {
        let Some(forgery) = self.forgery.get() else { return };
        let client = &client.client().id;
        let endpoint = self.endpoint.name();
        let event = self.facade.report_forgery(forgery, Some(client), endpoint);
        let record = AuditRecord::new(self.now, Some(self.request_id.clone()), event);
        // A forger can repeat the token at will, and must not cause a disk write each time.
        let kind = CounterKey::Refusal(client.clone(), endpoint, EventKind::TokenForged.as_str());
        if let Err(failed) = Box::pin(self.record(&record, Some(kind), None)).await {
            self.log(Some(client), &failed.refusal);
        }
    }

    /// Returns the key under which this client's refusals with this id are counted.
    pub(super) fn counted_refusal(
        &self,
        client: &AuthenticatedClient<'_>,
        id: RefusalId,
    ) -> CounterKey {
        CounterKey::Refusal(client.client().id.clone(), self.endpoint.name(), id.as_str())
    }

    /// Saves a record and marks the client's assertion as used. After the first few events of a
    /// kind, further ones are only counted, and only the assertion is saved. The same holds while the
    /// log cannot be written, so that a gateway still learns that a token is invalid.
    async fn record(
        &self,
        record: &AuditRecord,
        kind: Option<CounterKey>,
        replay: Option<Replay>,
    ) -> Result<(), RequestRefusal> {
        let SharedState { audit, counted, .. } = self.shared;
        if let Some(kind) =
            kind.clone().filter(|kind| !counted.reserve_record(kind, self.application()))
        {
            // The limit applies only to records. An assertion without a replay entry could be used
            // again.
            if let Some(replay) = replay {
                audit.use_up(replay).await.map_err(|e| audit_refusal(&e))?;
            }
            counted.count(kind, self.now);
            return Ok(());
        }
        let item =
            AuditItem::from_record(record).map_err(internal_fault("encode the audit record"))?;
        let item = match replay {
            Some(replay) => item.once(replay),
            None => item,
        };
        match (audit.record(item).await, kind) {
            (Ok(_), _) => {}
            // A count in memory can replace the record, but not the replay entry of an assertion.
            (Err(_), Some(kind)) if replay.is_none() => counted.count(kind, self.now),
            (Err(error), _) => return Err(audit_refusal(&error)),
        }
        Ok(())
    }
}

fn rate_limited(cause: &'static str, wait: RetryAfter) -> RequestRefusal {
    let refusal = refusal::RATE_LIMITED.because(cause);
    RequestRefusal { refusal, ..RequestRefusal::after(refusal::RATE_LIMITED, wait) }
}

/// Returns a nonce for the next DPoP proof or client attestation proof.
pub(super) fn fresh_nonce(facade: &Facade) -> String {
    binding::nonce(&facade.seal.digest, facade.shared.clock.now())
}

/// Returns the refusal of a request whose record could not be saved.
pub(super) fn audit_refusal(error: &RecordError) -> RequestRefusal {
    match error {
        RecordError::Replayed { .. } => {
            refusal::CLIENT_ASSERTION_REPLAYED.because(USED_BEFORE).into()
        }
        RecordError::Halted => refusal::AUDIT_HALTED.into(),
        RecordError::Overloaded
        | RecordError::TooLarge { .. }
        | RecordError::Full
        | RecordError::Fenced
        | RecordError::Unavailable => RequestRefusal::because(refusal::AUDIT_UNAVAILABLE, error),
    }
}

/// Returns the refusal of a request for which the key store made no signature.
pub(super) const fn signing_refusal(error: &IssueError) -> RefusalId {
    if error.is_overload() { refusal::OVERLOADED } else { refusal::SIGNING_UNAVAILABLE }
}
