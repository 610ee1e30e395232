//! The endpoints of a region without a node around them. The audit log and the signatures are real.
//! Tests control the clock and the duration of a signature.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use axum::{body::Body, extract::Request, response::Response};
use bytes::Bytes;
use exequatur_consensus::consensus::SharedLedger;
use exequatur_control::Trial;
use exequatur_core::{
    fixed::FixedBytes,
    region::RegionNumber,
    time::{Ttl, UnixTime},
};
use exequatur_exchange::seal::{DigestKey, ReaderKey, SealKeys, Versions};
use exequatur_issuance::{
    audit::{CountedRefusals, faulty::FaultyStore, open_log},
    drills::Drills,
    issuance_gate::IssuanceGate,
    keyring::{HeldKeys, Signers},
    stored_tokens::StoredTokens,
};
use exequatur_keystore::{HeldKey, Outage, SignError, SignFuture, Signer};
use exequatur_ledger::KeyPurpose;
use exequatur_platform::{
    clock::{Clock, testing::HandClock},
    entropy::SystemEntropy,
    telemetry::metrics::{Endpoint, Metrics},
};
use exequatur_policy::config::KeyLocation;
use exequatur_policy::{region_policy::RegionPolicy, subject::PairwiseKey};
use exequatur_providers::{
    DocumentFetcher, FetchError, FetchRequest, IssuerSource, KeyAges, KeySets, RemoteUrl,
};
use exequatur_revocation::{
    CreatedList, Feed, IssuedAt, SharedView, StatusIndexes, ViewAge, decoys::DecoySeed,
};
use exequatur_store::Store;
use exequatur_testkit::{
    http::{Answer, FORM, basic},
    jwt::{self, with},
    keys::Key,
    region::{RegionFiles, SECRET},
};
use exequatur_verify::{
    jose::{Algorithm, KeyId, PublicKey, SigningInput},
    status_list::ListId,
};
use futures_util::future::BoxFuture;
use http::request::Builder;
use http_body_util::BodyExt as _;
use serde_json::{Value, json};
use tokio::{sync::oneshot, task::JoinSet};

use crate::facade::{
    pipeline::serve,
    state::{
        Facade, ServedRegion, SharedState, cache::CacheMemory, documents::Documents,
        exchanged_tokens::PendingExchanges,
    },
};
use exequatur_policy::rollout::StopLimits;

pub(crate) const GLOBAL: &str = "https://login.example.com/realms/global";
pub(crate) const ORDERS: &str = "https://api.eu.example/orders";
pub(crate) const BANK: &str = "https://api.eu.example/bank";
/// A resource whose tokens are opaque.
pub(crate) const PAYROLL: &str = "https://api.eu.example/payroll";
/// A resource whose tokens are opaque, and which calls another one.
pub(crate) const RELAY: &str = "https://api.eu.example/relay";
const TABLES: &str = r#"
[revocation]
max_staleness = "10s"
stale_ttl     = "30s"
local_max     = "10m"
[[provider]]
name   = "global"
preset = "keycloak"
issuer = "https://login.example.com/realms/global"
audience    = ["https://exequatur.example"]
home_region = { from = "/home_region", values = ["eu"], services = "here" }
[[resource]]
id            = "https://api.eu.example/orders"
introspect_as = ["gateway", "signer"]
[[resource]]
id            = "https://api.eu.example/bank"
introspect_as = ["gateway"]
on_stale      = "refuse"
[[resource]]
id            = "https://api.eu.example/payroll"
token         = "opaque"
introspect_as = ["gateway"]
[[resource]]
id            = "https://api.eu.example/relay"
token         = "opaque"
introspect_as = ["gateway"]
exchange_as   = ["gateway"]
calls         = [{ to = "https://api.eu.example/orders" }]
[[client]]
id           = "gateway"
auth         = { secret_sha256 = ["SECRET_HASH"] }
grants       = ["token-exchange"]
resources    = ["https://api.eu.example/orders", "https://api.eu.example/bank", "https://api.eu.example/payroll", "https://api.eu.example/relay"]
provider_ids = ["gateway"]
[[client]]
id     = "signer"
auth   = { private_key_jwt = "signer.jwks" }
grants = []
"#;

/// A key that takes as much time for a signature as a test requests.
struct SlowSigner {
    key: Key,
    public: PublicKey,
    id: KeyId,
    clock: Arc<HandClock>,
    takes_seconds: AtomicU64,
    is_overloaded: AtomicBool,
    /// Channels for the next signature if it fails: it reports its begin, and waits for its end.
    failing: Mutex<Option<(oneshot::Sender<()>, oneshot::Receiver<()>)>>,
}

impl SlowSigner {
    fn new(clock: &Arc<HandClock>) -> Arc<Self> {
        let key = Key::ec();
        let public = key.public();
        let id = public.thumbprint();
        let clock = Arc::clone(clock);
        let takes_seconds = AtomicU64::default();
        let is_overloaded = AtomicBool::default();
        let failing = Mutex::default();
        Arc::new(Self { key, public, id, clock, takes_seconds, is_overloaded, failing })
    }

    fn sign_jwt(&self, typ: &str, payload: &Value) -> String {
        let input = SigningInput::new(Algorithm::Es256, typ, &self.id, payload).unwrap();
        input.with_signature(&self.key.sign("ES256", input.as_bytes())).as_str().to_owned()
    }
}

impl Signer for SlowSigner {
    fn key_id(&self) -> &KeyId {
        &self.id
    }

    fn algorithm(&self) -> Algorithm {
        Algorithm::Es256
    }

    fn public_key(&self) -> &PublicKey {
        &self.public
    }

    fn sign<'a>(&'a self, message: &'a [u8]) -> SignFuture<'a> {
        Box::pin(async move {
            if self.is_overloaded() {
                return Err(SignError::Unavailable(Outage::Overloaded));
            }
            self.clock.sleep(Duration::from_secs(self.takes_seconds.load(Ordering::SeqCst)));
            let failing = self.failing.lock().unwrap().take();
            if let Some((begins, end)) = failing {
                begins.send(()).unwrap();
                end.await.unwrap();
                return Err(SignError::Unavailable(Outage::DeviceFailed));
            }
            Ok(self.key.sign("ES256", message))
        })
    }

    fn is_overloaded(&self) -> bool {
        self.is_overloaded.load(Ordering::SeqCst)
    }
}

/// A fetcher that returns the provider's key set.
struct Jwks(String);

impl DocumentFetcher for Jwks {
    fn fetch<'a>(
        &'a self,
        _: &'a RemoteUrl,
        _: FetchRequest,
    ) -> BoxFuture<'a, Result<Bytes, FetchError>> {
        Box::pin(async { Ok(Bytes::from(self.0.clone())) })
    }
}

fn provider_keys(jwks: String, clock: Arc<dyn Clock>) -> Arc<KeySets> {
    let location = KeyLocation::Url("https://login.example.com/keys".to_owned());
    let source = IssuerSource::new(GLOBAL, &location, "".as_ref(), Arc::new(Jwks(jwks)));
    Arc::new(KeySets::new([source.unwrap()], KeyAges::STANDARD, clock).unwrap())
}

pub(crate) struct Lab {
    pub(crate) facade: Arc<Facade>,
    parts: (ServedRegion, Signers),
    pub(crate) clock: Arc<HandClock>,
    signer: Arc<SlowSigner>,
    failover_signer: Arc<SlowSigner>,
    pub(crate) provider: Key,
    pub(crate) store: Arc<FaultyStore>,
    _writing: JoinSet<()>,
}

pub(crate) async fn read(response: Response) -> Answer {
    let (head, body) = response.into_parts();
    let headers = head.headers.iter().map(|(n, v)| (n.to_string(), v.to_str().unwrap().to_owned()));
    let body = body.collect().await.unwrap().to_bytes().to_vec();
    Answer::new(head.status.as_u16(), headers.collect(), String::from_utf8(body).unwrap())
}

pub(crate) fn files() -> RegionFiles {
    RegionFiles::minimal().append(TABLES).add_file("signer.jwks", &Key::named("signer").jwks())
}

pub(crate) fn policy() -> RegionPolicy {
    files().policy()
}

pub(crate) fn list() -> CreatedList {
    CreatedList {
        id: ListId::new(1),
        drawn_at: UnixTime::default(),
        decoys: DecoySeed::new(&[3; 32]),
    }
}

pub(crate) fn seal_keys() -> SealKeys {
    SealKeys {
        region: RegionNumber::FIRST,
        home: RegionNumber::FIRST,
        digest: Versions::only(DigestKey::new(&[1; 32])),
        own: Versions::only(ReaderKey::new(&[2; 32])),
        to: BTreeMap::new(),
        from: BTreeMap::new(),
    }
}

fn documents(policy: &RegionPolicy) -> Documents {
    let signing = Algorithm::Es256;
    let known = BTreeSet::from([signing]);
    Documents::new(policy, &known, signing, false, Ttl::from_seconds(10)).unwrap()
}

impl Lab {
    pub(crate) async fn start() -> Self {
        Self::start_with(SharedLedger::empty()).await
    }

    pub(crate) async fn start_with(ledger: SharedLedger) -> Self {
        Self::start_as(policy(), ledger).await
    }

    /// Starts the region of a policy. All regions have the same secrets, and keys of their own.
    pub(crate) async fn start_as(policy: RegionPolicy, ledger: SharedLedger) -> Self {
        let clock = Arc::new(HandClock::default());
        let time: Arc<dyn Clock> = Arc::<HandClock>::clone(&clock);
        let entropy = Arc::new(SystemEntropy::default());
        let metrics = Arc::new(Metrics::new());
        let region = policy.region_number;
        let policy = Arc::new(policy);
        let [signer, failover_signer] = [(); 2].map(|()| SlowSigner::new(&clock));
        let provider = Key::ec();
        let held = [KeyPurpose::AccessToken, KeyPurpose::Response].map(|purpose| {
            let made_at = UnixTime::default();
            (purpose, HeldKey { signer: Arc::<SlowSigner>::clone(&signer), made_at })
        });
        let failover = HeldKey {
            signer: Arc::<SlowSigner>::clone(&failover_signer),
            made_at: UnixTime::default(),
        };
        let held = HeldKeys::from_iter(held).with_failover([failover]);
        let signers = Signers::new(held, ledger.clone(), region, Arc::clone(&time));
        let store = FaultyStore::new().await;
        let database: Arc<dyn Store> = Arc::<FaultyStore>::clone(&store);
        let (audit, writer) =
            open_log(database, Arc::<SystemEntropy>::clone(&entropy), seal_keys().own)
                .await
                .unwrap();
        let mut writing = JoinSet::new();
        writing.spawn(async move { writer.run().await.unwrap() });
        let own = Arc::<SystemEntropy>::clone(&entropy);
        let feeds = metrics.status_lists.clone();
        let feed = Feed::new(&policy.issuer, own, feeds);
        let client_keys = KeySets::new([], KeyAges::STANDARD, Arc::clone(&time)).unwrap();
        let served = ServedRegion {
            documents: documents(&policy),
            policy,
            pairwise: PairwiseKey::new(&[7; 32]),
            seal: SealKeys { region, home: region, ..seal_keys() },
            faults: Vec::new(),
            expected_homes: [].into(),
            keyless_providers: Vec::new(),
            authorities: Arc::default(),
            introspector: None,
            user_apis: [].into(),
            keys: provider_keys(provider.jwks(), Arc::clone(&time)),
            client_keys: Arc::new(client_keys),
            neighbours: None,
            borders: None,
        };
        let shared = SharedState {
            audit,
            counted: Arc::new(CountedRefusals::default()),
            forgeries: Arc::default(),
            lacks_revision: Arc::default(),
            secret_uses: Arc::default(),
            stored_tokens: Arc::new(StoredTokens::new(
                Arc::<FaultyStore>::clone(&store),
                seal_keys(),
                Arc::<SystemEntropy>::clone(&entropy),
            )),
            store: Arc::<FaultyStore>::clone(&store),
            issued_at: IssuedAt::default(),
            revocations: Arc::new(SharedView::new(region, ledger)),
            view_age: Arc::new(ViewAge::for_member(Arc::clone(&time))),
            presence: Arc::default(),
            cache_memory: Arc::new(CacheMemory::new(1024 * 1024, metrics.token_cache.clone())),
            pending_exchanges: Arc::new(PendingExchanges::new(1_024)),
            outbox: None,
            logout_channels: Arc::default(),
            indexes: Arc::new(StatusIndexes::new(&list(), Arc::<SystemEntropy>::clone(&entropy))),
            lists: Arc::default(),
            feed: Arc::new(feed.unwrap()),
            metrics,
            clock: time,
            entropy,
        };
        let gate = IssuanceGate::default();
        let facade = Arc::new(Facade::new(served.clone(), gate, signers.clone(), shared, None));
        Self {
            parts: (served, signers),
            facade,
            clock,
            signer,
            failover_signer,
            provider,
            store,
            _writing: writing,
        }
    }

    pub(crate) fn facade_mut(&mut self) -> &mut Facade {
        self.facade.memory.latest.store(Arc::default());
        Arc::get_mut(&mut self.facade).unwrap()
    }

    /// Lets the node fetch these keys from the provider.
    pub(crate) async fn publish_provider_keys(&mut self, keys: &[Value]) {
        let jwks = json!({ "keys": keys }).to_string();
        let keys = provider_keys(jwks, Arc::clone(&self.facade.shared.clock));
        keys.refresh_due().await;
        self.facade_mut().keys = keys;
    }

    /// Puts another revision in force, and tries a candidate for a share of the subjects.
    pub(crate) fn install(&mut self, policy: RegionPolicy, trial: Option<(RegionPolicy, u16)>) {
        let (served, signers) = self.parts.clone();
        let served = ServedRegion { policy: Arc::new(policy), ..served };
        let gate = self.facade.issuance_gate();
        let shared = self.facade.shared.clone();
        let limits = StopLimits { refusals: 100, errors: 10, delay_us: 1_000 };
        let trial = trial
            .map(|(policy, share)| Arc::new(Trial::new(Arc::new(policy), share, limits, None)));
        let facade = Facade::new(served, gate, signers, shared, Some(&self.facade));
        self.facade = Arc::new(facade.with(Vec::new(), trial).continuing(Some(&self.facade)));
        self.facade.supersede();
    }

    /// Returns the endpoints with which this region stands in for the region of a policy.
    pub(crate) fn serve_copy(&self, home: RegionPolicy, gate: IssuanceGate) -> Arc<Facade> {
        let (served, signers) = self.parts.clone();
        let mut policy = home.served_by(&served.policy);
        for resource in policy.resources.values_mut() {
            resource.algorithm = Some(Algorithm::Es256);
        }
        let seal = SealKeys { home: policy.region_number, ..served.seal.clone() };
        let served = ServedRegion {
            documents: documents(&policy),
            policy: Arc::new(policy),
            seal,
            ..served
        };
        Arc::new(Facade::new(served, gate, signers, self.facade.shared.clone(), None))
    }

    /// Returns the region's own key, and its failover key.
    pub(crate) fn public_keys(&self) -> [PublicKey; 2] {
        [&self.signer, &self.failover_signer].map(|signer| signer.public.clone())
    }

    /// Records a successful probe at the current time.
    pub(crate) fn confirm(&self) {
        self.facade.shared.view_age.confirmed(self.clock.moment());
    }

    pub(crate) fn pass(&self, seconds: u64) {
        self.clock.pass(Duration::from_secs(seconds));
    }

    /// Signs anything with the region's key, as a party with access to the key store can.
    pub(crate) fn sign_as_region(&self, typ: &str, payload: &Value) -> String {
        self.signer.sign_jwt(typ, payload)
    }

    /// Signs any access token with the failover key, as a dishonest stand-in can.
    pub(crate) fn sign_as_stand_in(&self, payload: &Value) -> String {
        self.failover_signer.sign_jwt("at+jwt", payload)
    }

    pub(crate) fn signing_takes(&self, seconds: u64) {
        self.signer.takes_seconds.store(seconds, Ordering::SeqCst);
    }

    /// Makes the next signature fail. The first channel reports that it has begun, and the second
    /// one ends it.
    pub(crate) fn next_signature_fails(&self) -> (oneshot::Receiver<()>, oneshot::Sender<()>) {
        let (begins, begun) = oneshot::channel();
        let (end, ended) = oneshot::channel();
        *self.signer.failing.lock().unwrap() = Some((begins, ended));
        (begun, end)
    }

    /// Makes the key store too slow for the requests, or fast enough again.
    pub(crate) fn overload_signer(&self, is_overloaded: bool) {
        self.signer.is_overloaded.store(is_overloaded, Ordering::SeqCst);
    }

    pub(crate) async fn post(
        &self,
        endpoint: Endpoint,
        form: &[(&str, &str)],
        accept: &str,
    ) -> Answer {
        self.send(endpoint, form, by_gateway().header("accept", accept)).await
    }

    pub(crate) async fn send(
        &self,
        endpoint: Endpoint,
        form: &[(&str, &str)],
        request: Builder,
    ) -> Answer {
        read(serve(&self.facade, endpoint, with_form(request, form)).await).await
    }

    /// Returns a token that the provider has just issued.
    pub(crate) fn provider_token(&self, id: &str) -> String {
        self.provider_token_with(id, &json!({}))
    }

    /// Returns such a token with some claims replaced.
    pub(crate) fn provider_token_with(&self, id: &str, changes: &Value) -> String {
        let now = self.clock.now().seconds();
        let claims = json!({
            "iss": GLOBAL, "aud": "https://exequatur.example", "sub": "ada", "typ": "Bearer",
            "azp": "gateway", "home_region": "eu", "iat": now, "auth_time": now, "exp": now + 3_600,
            "jti": format!("onrtac:{id}"), "scope": "openid profile", "preferred_username": "ada",
        });
        self.provider.sign_jwt(&json!({"typ": "JWT"}), &with(&claims, changes))
    }

    /// Exchanges a token that the provider has just issued.
    pub(crate) async fn exchange(&self, resource: &str) -> Answer {
        let signed = self.provider_token(&self.clock.now().seconds().to_string());
        self.exchange_token(&signed, resource).await
    }

    pub(crate) async fn exchange_token(&self, subject_token: &str, resource: &str) -> Answer {
        let form = [
            ("grant_type", "urn:ietf:params:oauth:grant-type:token-exchange"),
            ("subject_token", subject_token),
            ("subject_token_type", "urn:ietf:params:oauth:token-type:access_token"),
            ("resource", resource),
        ];
        self.post(Endpoint::Token, &form, "*/*").await
    }

    /// Returns a new token for a resource.
    pub(crate) async fn token(&self, resource: &str) -> String {
        let said = self.exchange(resource).await;
        assert_eq!(said.status, 200, "{:?}", said.body);
        said.json["access_token"].as_str().unwrap().to_owned()
    }

    pub(crate) async fn introspect(&self, token: &str) -> Answer {
        self.post(Endpoint::Introspect, &[("token", token)], "application/json").await
    }

    pub(crate) async fn introspect_signed(&self, token: &str) -> Answer {
        let accept = "application/token-introspection+jwt";
        self.post(Endpoint::Introspect, &[("token", token)], accept).await
    }

    /// Introspects a token as the client `signer`, with an assertion that was made at this time.
    pub(crate) async fn introspect_by_assertion(&self, made: UnixTime) -> Answer {
        let made = made.seconds();
        let claims = jwt::assertion("signer", &self.facade.policy.issuer, made, &made.to_string());
        let assertion = Key::named("signer").sign_jwt(&json!({"typ": "JWT"}), &claims.payload);
        let form = [
            ("client_assertion_type", "urn:ietf:params:oauth:client-assertion-type:jwt-bearer"),
            ("client_assertion", assertion.as_str()),
            ("token", "no token at all"),
        ];
        self.send(Endpoint::Introspect, &form, Request::post("/")).await
    }

    /// Returns the conditions of a ledger for issuing tokens. It does not have the region's keys.
    pub(crate) fn gate(&self, ledger: SharedLedger) -> IssuanceGate {
        let time: Arc<dyn Clock> = Arc::<HandClock>::clone(&self.clock);
        let drills = Arc::new(Drills::new(Arc::clone(&time)));
        let keys = Arc::clone(self.facade.issuer.keys());
        let policy = FixedBytes([0; 32]);
        IssuanceGate::for_member(ledger, RegionNumber::FIRST, keys, policy, time, drills)
    }

    /// Returns the records of an event from the audit log.
    pub(crate) async fn records(&self, event: &str) -> Vec<Value> {
        let page = self.store.audit_page(0, 1_000).await.unwrap();
        let all = page.iter().map(|row| serde_json::from_slice::<Value>(&row.sealed.record));
        all.map(Result::unwrap).filter(|record| record["event"] == event).collect()
    }
}

/// Returns a request of the client `gateway` without a body.
pub(crate) fn by_gateway() -> Builder {
    Request::post("/").header("authorization", basic("gateway", SECRET))
}

pub(crate) fn with_form(request: Builder, form: &[(&str, &str)]) -> Request {
    let mut body = form_urlencoded::Serializer::new(String::new());
    let body = body.extend_pairs(form).finish();
    let request = request.header("content-type", FORM);
    request.body(Body::from(body)).unwrap()
}

/// Returns a request of the client `gateway` with a form.
pub(crate) fn request(form: &[(&str, &str)]) -> Request {
    with_form(by_gateway(), form)
}
