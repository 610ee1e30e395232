//! The steps that all OAuth endpoints share, in order: parse the form, authenticate the client,
//! apply its rate limit and its block, run the endpoint, record a refusal, write the response.

use std::sync::Arc;

use axum::{extract::Request, response::Response};
use bytes::Bytes;
use exequatur_core::refusal::{self, Refusal, RefusalId};
use exequatur_exchange::authenticate::{
    Attestation, AuthenticatedClient, ClaimedKey, ClientCredentials, CredentialKind, KeySource,
    ProvedCertificate, authenticate, challenged_until, needs_newer_keys,
};
use exequatur_issuance::audit::CounterKey;
use exequatur_platform::{
    net::{BodyError, listener::RemotePeer, read_body},
    telemetry::{
        metrics::Endpoint,
        spans,
        trace::{TraceParent, traced},
    },
};
use exequatur_policy::client::ClientId;
use exequatur_providers::{KeyRequest, KeysError, Sender};
use exequatur_verify::jose::JwkSet;
use http::{HeaderName, HeaderValue, Method, request::Parts};

use super::{
    call::{Call, PROOF, PROOF_NONCE, fresh_nonce},
    gateway,
    introspect::{self, offline},
    logout,
    message::{
        answer::Answer,
        certificates::read_leaf,
        credentials,
        error_response::{render, render_denial, render_for_transmitter},
        form::Form,
        refused::RequestRefusal,
    },
    revoke,
    state::Facade,
    token,
};

/// The challenge for the next proof of an attested client
/// (draft-ietf-oauth-attestation-based-client-auth section 6.2).
const CHALLENGE: HeaderName = HeaderName::from_static("oauth-client-attestation-challenge");

/// The endpoints that providers call. They have no client.
const FOR_PROVIDERS: [Endpoint; 3] =
    [Endpoint::Logout, Endpoint::SecurityEvents, Endpoint::GlobalRevocation];

/// Serves one request to an OAuth endpoint.
pub(super) async fn serve(facade: &Arc<Facade>, endpoint: Endpoint, request: Request) -> Response {
    let started = facade.shared.clock.monotonic();
    let (parts, body) = request.into_parts();
    let body = read_body(body).await;
    // After a pause of the machine, the requests that have waited in the sockets must not be
    // decided before the node has read the revocations that it missed.
    facade.shared.view_age.catch_up().await;
    // The request selects its state here, once. After a pause, a later revision may be in force
    // than the one whose router has received the request.
    let latest = facade.memory.latest();
    let facade = latest.as_ref().unwrap_or(facade);
    let call = Call::begin(facade, endpoint, started, &parts);
    let trace = spans::own_traceparent().or_else(|| TraceParent::from_headers(&parts.headers));
    let outcome = traced(trace.clone(), call.run(&parts, body)).await;
    let refused = outcome.as_ref().err().map(|refused| refused.refusal.id);
    let mut response = match outcome {
        Ok(answer) => {
            facade.memory.outages.answered(&*facade.shared.clock);
            answer.into_response()
        }
        Err(RequestRefusal { refusal, retry_after_seconds, fault }) => {
            if let Some(fault) = fault {
                facade.memory.outages.refused(refusal.id, &fault, &*facade.shared.clock);
            }
            // Gateways and transmitters expect other statuses and members than OAuth clients do.
            let render = if endpoint == Endpoint::Verify {
                render_denial
            } else if endpoint == Endpoint::SecurityEvents {
                render_for_transmitter
            } else {
                render
            };
            let mut response =
                render(&facade.policy.issuer, &refusal, &call.request_id, retry_after_seconds);
            if endpoint == Endpoint::Verify {
                gateway::name_home(&facade.policy, &refusal, response.headers_mut());
            }
            response
        }
    };
    // RFC 9449 section 8.2: a client that proves a key always gets the nonce for its next proof.
    let proves = endpoint == Endpoint::Token && parts.headers.contains_key(&PROOF);
    let attested = parts.headers.contains_key(&credentials::ATTESTATION);
    let wanted = [(PROOF_NONCE, proves), (CHALLENGE, attested)].into_iter().filter(|(_, is)| *is);
    for (name, _) in wanted {
        // Base64url is always a valid header value.
        if let Ok(nonce) = HeaderValue::try_from(fresh_nonce(facade)) {
            response.headers_mut().insert(name, nonce);
        }
    }
    let now = facade.shared.clock.monotonic();
    facade.memory.refusal_log.report(now);
    let took = now.saturating_sub(call.started);
    let requests = &facade.shared.metrics.requests;
    // The refusals of a drill have a metric of their own, so that they do not look like an outage.
    match refused
        .filter(|id| facade.issuance_gate.is_refused_by_drill(*id, facade.policy.region_number))
    {
        Some(id) => requests.refused_by_drill(endpoint, id, took),
        None => requests.answered(endpoint, refused, took),
    }
    if let Some(trace) = trace {
        tracing::debug!(
            trace_id = trace.trace_id(),
            request_id = call.request_id,
            endpoint = endpoint.name(),
            error_id = refused.map(RefusalId::as_str),
            "answered a request"
        );
    }
    response
}

/// Returns the body of a request whose URL has no parameters. A query is refused and not ignored,
/// because URLs end up in logs, and so must not carry credentials (RFC 6749 section 2.3.1).
fn whole_body(parts: &Parts, body: Result<Bytes, BodyError>) -> Result<Bytes, RequestRefusal> {
    if parts.uri.query().is_some() {
        return Err(refusal::PARAMETER_IN_QUERY.into());
    }
    received_body(body)
}

/// Returns the body, or the refusal for one that did not arrive completely.
fn received_body(body: Result<Bytes, BodyError>) -> Result<Bytes, RequestRefusal> {
    Ok(body.map_err(|error| match error {
        BodyError::TooLong { .. } => refusal::BODY_TOO_LARGE,
        BodyError::TooSlow { .. } => refusal::BODY_TOO_SLOW,
        BodyError::Broken(_) => refusal::REQUEST_MALFORMED,
    })?)
}

impl<'f> Call<'f> {
    /// Runs the common steps, and then the endpoint.
    async fn run(
        &self,
        parts: &Parts,
        body: Result<Bytes, BodyError>,
    ) -> Result<Answer, RequestRefusal> {
        let counted = |refused| self.counted(refused);
        if self.facade.issuance_gate.is_silent() {
            // The refusal is the same, whatever is wrong with the request.
            let _ = Box::pin(self.count_in_silence(parts, body)).await;
            return Err(counted(refusal::REGION_OUT_OF_SERVICE.into()));
        }
        if FOR_PROVIDERS.contains(&self.endpoint) {
            let body = whole_body(parts, body).map_err(counted)?;
            return Box::pin(logout::answer(self, parts, &body)).await.map_err(counted);
        }
        let form = self.form(parts, body).map_err(counted)?;
        let outcome = self.answer_client(parts, &form).await;
        let refused = outcome.as_ref().err().map(|refused| refused.refusal.id);
        if self.endpoint == Endpoint::Token {
            self.count_user(refused, || form.optional("subject_token").ok()?);
        } else if self.endpoint == Endpoint::Verify {
            self.count_user(refused, || gateway::sent_text(self, parts, &form));
        }
        outcome
    }

    /// Counts a refusal instead of recording it: unauthenticated requests must not cause disk writes.
    fn counted(&self, refused: RequestRefusal) -> RequestRefusal {
        let reason = refused.refusal.id.as_str();
        self.shared.counted.count(CounterKey::Stranger(reason), self.now);
        self.log(None, &refused.refusal);
        refused
    }

    /// Authenticates the client, applies its limits, and runs the endpoint.
    async fn answer_client(&self, parts: &Parts, form: &Form) -> Result<Answer, RequestRefusal> {
        let counted = |refused| self.counted(refused);
        // A node that lacks the revision in force may know a client that was removed, so it grants
        // nothing. It still revokes, because that only takes access away.
        if self.endpoint != Endpoint::Revoke {
            self.facade.check_revision().map_err(|id| counted(id.into()))?;
        }
        let client = self.admit(parts, form).await.map_err(counted)?;
        spans::note_authenticated();
        self.facade.count_arrival();
        // The rate is checked after the authentication, so that a party that knows only a client's
        // id cannot use up its rate.
        let limited = if self.is_check(&client, parts) {
            self.use_check_rate(&client)
        } else {
            self.use_rate(&client)
        };
        if let Err(refused) = limited {
            self.log(Some(&client.client().id), &refused.refusal);
            self.shared.counted.count(self.counted_refusal(&client, refused.refusal.id), self.now);
            return Err(refused);
        }
        // A blocked client can still end its tokens.
        if self.endpoint != Endpoint::Revoke {
            let region = self.policy().region_number;
            let number = client.client().id.number();
            let checked =
                self.shared.revocations.current().check_not_blocked(region, number, self.now);
            if let Err(id) = checked {
                return Err(self.record_refusal(&client, id.into()).await);
            }
        }
        // A request's future is as large as its largest branch, and is copied several times. So the
        // branches that checks do not take are boxed.
        let outcome = match self.endpoint {
            Endpoint::Token => Box::pin(token::answer(self, &client, &parts.headers, form)).await,
            Endpoint::Introspect => introspect::answer(self, &client, parts, form).await,
            Endpoint::Verify => {
                let outcome = gateway::answer(self, &client, parts, form).await;
                let refused = outcome.as_ref().err().map(|refused| refused.refusal.id);
                self.facade.count_verdict(&client.client().id, refused);
                outcome
            }
            Endpoint::Revoke => Box::pin(revoke::answer(self, &client, form)).await,
            Endpoint::StatusLists => Box::pin(offline::lists(self, &client)).await,
            Endpoint::RevocationFeed => {
                Box::pin(offline::feed(self, &client, &parts.headers)).await
            }
            Endpoint::Document
            | Endpoint::GlobalRevocation
            | Endpoint::Logout
            | Endpoint::SecurityEvents
            | Endpoint::Unrouted => Err(refusal::NOT_FOUND.into()),
        };
        self.record_forgery(&client).await;
        match outcome {
            Ok(answer) => Ok(answer),
            Err(refused) => Err(self.record_refusal(&client, refused).await),
        }
    }

    /// Returns whether the request only asks about a token, so that its answer needs neither a
    /// signature nor a write to the database. A gateway's exchange is limited when it happens.
    fn is_check(&self, client: &AuthenticatedClient<'_>, parts: &Parts) -> bool {
        let is_unsigned = self.endpoint == Endpoint::Verify
            || (self.endpoint == Endpoint::Introspect && !introspect::wants_signed(&parts.headers));
        // Credentials that work only once cost a replay entry in each request.
        is_unsigned && client.replay().is_none()
    }

    /// Counts the client or gateway that a silent drill refuses, so that the drill's report shows
    /// whether it finds the stand-in.
    async fn count_in_silence(
        &self,
        parts: &Parts,
        body: Result<Bytes, BodyError>,
    ) -> Result<(), RequestRefusal> {
        if ![Endpoint::Token, Endpoint::Verify].contains(&self.endpoint) {
            return Ok(());
        }
        let form = self.form(parts, body)?;
        let client = self.admit(parts, &form).await?;
        if self.endpoint == Endpoint::Token {
            let counted = token::count_unserved(self, &client, &form).await;
            self.record_forgery(&client).await;
            return counted;
        }
        self.facade.count_verdict(&client.client().id, Some(refusal::REGION_OUT_OF_SERVICE));
        Ok(())
    }

    fn form(&self, parts: &Parts, body: Result<Bytes, BodyError>) -> Result<Form, RequestRefusal> {
        // The body of such a request is at most a copy of the one that the gateway asks about.
        if self.is_asked_by_url(parts) {
            return Ok(gateway::url_parameters(parts)?);
        }
        let names_resource = self.endpoint == Endpoint::Introspect
            && introspect::resource_in_url(&parts.uri).is_some();
        let body = if names_resource { received_body(body)? } else { whole_body(parts, body)? };
        // GET requests have no form; their credentials are in the headers.
        match parts.method {
            Method::POST => Ok(Form::parse(&parts.headers, &body)?),
            _ => Ok(Form::default()),
        }
    }

    /// Returns whether the request is a gateway's question about another request. Its parameters
    /// are in the URL, because most gateways can send nothing else, and `Authorization` is not its
    /// own. Some gateways keep the method of the other request.
    pub(super) fn is_asked_by_url(&self, parts: &Parts) -> bool {
        self.endpoint == Endpoint::Verify
            && (parts.method != Method::POST
                || parts.uri.query().is_some()
                || gateway::is_asked_by_path(parts))
    }

    /// Authenticates the client of a request. This function collects the credentials and the
    /// published keys, and `authenticate` decides.
    async fn admit(
        &self,
        parts: &Parts,
        form: &Form,
    ) -> Result<AuthenticatedClient<'f>, RequestRefusal> {
        let mut credentials = if self.is_asked_by_url(parts) {
            gateway::credentials(self, parts, form)?
        } else {
            credentials::collect(&parts.headers, form)?
        };
        // A TLS certificate identifies the client only if the request has no other credentials. A
        // client may also present one just to get a certificate-bound token (RFC 8705 section 3).
        if matches!(credentials, ClientCredentials::Absent) {
            credentials = self.certificate(parts, form)?;
        }
        match &mut credentials {
            ClientCredentials::Assertion { assertion, published, .. } => {
                *published =
                    self.published_keys(CredentialKind::Assertion, assertion, None).await?;
            }
            ClientCredentials::Attestation(brought) => {
                brought.published = self
                    .published_keys(CredentialKind::Attestation, &brought.attestation, None)
                    .await?;
                let nonces = &self.facade.seal.digest;
                brought.challenged_until = challenged_until(&brought.proof, nonces, self.now);
            }
            ClientCredentials::Absent
            | ClientCredentials::Certificate { .. }
            | ClientCredentials::Secret { .. }
            | ClientCredentials::Several => {}
        }
        let mut client = authenticate(self.policy(), &credentials, self.now);
        // The client or its provider may have rotated its keys since the last fetch.
        if client.is_err() && self.renew_published_keys(&mut credentials).await? {
            client = authenticate(self.policy(), &credentials, self.now);
        }
        let client = client.map_err(|refusal| self.unauthenticated(&credentials, refusal))?;
        if let ClientCredentials::Secret { secret, .. } = &credentials {
            // Only a successful use counts, so that operators can see when an old secret is no
            // longer needed.
            self.shared.secret_uses.note(client.client(), secret, self.now);
        }
        Ok(client)
    }

    /// Fetches published keys once more if newer ones may verify the assertion.
    /// Returns true if there are newer keys.
    async fn renew_published_keys(
        &self,
        credentials: &mut ClientCredentials,
    ) -> Result<bool, RequestRefusal> {
        let (kind, assertion, published) = match credentials {
            ClientCredentials::Assertion { assertion, published, .. } => {
                (CredentialKind::Assertion, assertion.as_str(), published)
            }
            ClientCredentials::Attestation(Attestation { attestation, published, .. }) => {
                (CredentialKind::Attestation, attestation.as_str(), published)
            }
            ClientCredentials::Absent
            | ClientCredentials::Certificate { .. }
            | ClientCredentials::Secret { .. }
            | ClientCredentials::Several => return Ok(false),
        };
        let Some(failed) = published.clone() else { return Ok(false) };
        if !needs_newer_keys(self.policy(), kind, assertion, &failed) {
            return Ok(false);
        }
        *published = self.published_keys(kind, assertion, Some(&failed)).await?;
        Ok(published.as_ref().is_some_and(|newer| !Arc::ptr_eq(newer, &failed)))
    }

    /// Returns the published keys that verify an assertion: those of its client, of the client's
    /// attester, or of the provider that issued it. `failed` does not verify the assertion, so a
    /// newer set is needed.
    async fn published_keys(
        &self,
        kind: CredentialKind,
        assertion: &str,
        failed: Option<&Arc<JwkSet>>,
    ) -> Result<Option<Arc<JwkSet>>, RequestRefusal> {
        let facade = self.facade;
        let policy = self.policy();
        if facade.client_keys.is_empty() && !policy.authenticates_workloads() {
            return Ok(None);
        }
        let Some(claimed) = ClaimedKey::read(policy, kind, assertion) else { return Ok(None) };
        let (issuers, address, unavailable) = match claimed.source {
            KeySource::Client(url) => (&facade.client_keys, url, refusal::CLIENT_KEYS_UNAVAILABLE),
            KeySource::Provider(iss) => (&facade.keys, iss, refusal::ISSUER_KEYS_UNAVAILABLE),
        };
        // The sender has not authenticated yet, so it shares the pause between fetches with all
        // other strangers.
        let request = KeyRequest { kid: claimed.kid.as_deref(), failed, sender: Sender::Stranger };
        match issuers.keys_for(address, &request).await {
            Ok(keys) => Ok(Some(keys)),
            // The reason has already been logged once.
            Err(KeysError::Unavailable { retry_after, .. }) => {
                Err(RequestRefusal::until(unavailable, retry_after.seconds()))
            }
            Err(KeysError::UnknownIssuer) => Err(refusal::INTERNAL_FAULT
                .because("the policy has an issuer for which the node keeps no keys")
                .into()),
        }
    }

    /// Identifies a client that sends no credentials other than its TLS certificate (RFC 8705
    /// section 2).
    fn certificate(&self, parts: &Parts, form: &Form) -> Result<ClientCredentials, RequestRefusal> {
        let remote = parts.extensions.get::<RemotePeer>();
        let chain = remote.and_then(|remote| remote.certificates.as_deref());
        let (Some(chain), Some(client)) = (chain, form.optional("client_id")?) else {
            return Ok(ClientCredentials::Absent);
        };
        let signed_for_client =
            self.facade.authorities.has_signed(&ClientId::new(client), chain, self.now);
        Ok(read_leaf(chain).map_or(ClientCredentials::Absent, |leaf| {
            let certificate = ProvedCertificate { signed_for_client, ..leaf };
            ClientCredentials::Certificate { client_id: client.to_owned(), certificate }
        }))
    }

    /// Returns the refusal of a request without valid credentials. If there are no credentials, RFC
    /// 9701 section 4 requires status 400, and RFC 6749 section 5.2 requires 401.
    fn unauthenticated(&self, credentials: &ClientCredentials, refusal: Refusal) -> Refusal {
        let id = refusal.id;
        let introspects = self.endpoint == Endpoint::Introspect;
        let depends_on_time = match credentials {
            ClientCredentials::Assertion { .. } => id == refusal::CLIENT_ASSERTION_TIME,
            // These refusals do not say if the cause was the time.
            ClientCredentials::Attestation(_) | ClientCredentials::Certificate { .. } => true,
            ClientCredentials::Absent
            | ClientCredentials::Secret { .. }
            | ClientCredentials::Several => false,
        };
        if introspects && id == refusal::CLIENT_AUTHENTICATION_MISSING {
            refusal::INTROSPECTION_UNAUTHENTICATED.into()
        } else if depends_on_time {
            self.judged_by_clock(refusal)
        } else {
            refusal
        }
    }
}
