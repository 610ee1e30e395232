//! A region on loopback: the documents of a [`TestRegion`], and a feed.

use std::{
    collections::HashMap,
    convert::Infallible,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU32, Ordering},
    },
};

use axum::{
    Router,
    body::Body,
    extract::State,
    http::{StatusCode, Uri},
    routing::get,
};
use exequatur_sdk::{Config, testing::TestRegion};
use exequatur_verify::jose::UnverifiedJws;
use futures_util::stream::unfold;
use serde_json::{Value, json};
use tokio::{
    net::TcpListener,
    sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel},
    task::JoinSet,
};

pub(crate) const AUDIENCE: &str = "https://api.eu.example/orders";
/// The path of the region's only status list.
pub(crate) const LIST: &str = "/statuslists/0000000000000001";

/// A running region. It ends when this value is dropped.
pub(crate) struct Region {
    pub(crate) issuer: String,
    pub(crate) feed: UnboundedSender<String>,
    state: Arc<RegionDouble>,
    _server: JoinSet<()>,
}

struct RegionDouble {
    issuer: String,
    region: TestRegion,
    keys_asked: AtomicU32,
    /// What paths are answered with, instead of the documents of `region`.
    answers: Mutex<HashMap<&'static str, Result<String, StatusCode>>>,
    events: Mutex<Option<UnboundedReceiver<String>>>,
}

impl Region {
    pub(crate) async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let issuer = format!("http://{}", listener.local_addr().unwrap());
        let (feed, events) = unbounded_channel();
        let state = Arc::new(RegionDouble {
            issuer: issuer.clone(),
            region: TestRegion::new(&Config::new(&issuer, AUDIENCE), 7).unwrap(),
            keys_asked: AtomicU32::new(0),
            answers: Mutex::default(),
            events: Mutex::new(Some(events)),
        });
        let routes = Router::new()
            .route("/revocations", get(revocations))
            .fallback(document)
            .with_state(Arc::clone(&state));
        let mut server = JoinSet::new();
        server.spawn(async move { axum::serve(listener, routes).await.unwrap() });
        Self { issuer, feed, state, _server: server }
    }

    /// Returns how often the keys were fetched.
    pub(crate) fn keys_asked(&self) -> u32 {
        self.state.keys_asked.load(Ordering::SeqCst)
    }

    /// Returns the JSON document that the region itself has at a path.
    pub(crate) fn document(&self, path: &str) -> Value {
        let text = self.state.region.document(&format!("{}{path}", self.issuer)).unwrap();
        serde_json::from_str(&text).unwrap()
    }

    /// Sets the answer at a path.
    pub(crate) fn answer(&self, path: &'static str, answer: Result<String, StatusCode>) {
        self.state.answers.lock().unwrap().insert(path, answer);
    }

    /// Returns the region that signs the tokens and has the documents.
    pub(crate) fn signer(&self) -> &TestRegion {
        &self.state.region
    }

    /// Answers as the balancer does after a failover, and returns the signer of the stand-in.
    pub(crate) fn fail_over(&self) -> TestRegion {
        let stand_in = TestRegion::new(&Config::new(&self.issuer, AUDIENCE), 8).unwrap();
        let theirs = stand_in.document(&format!("{}/jwks", self.issuer)).unwrap();
        let sets = [self.document("/jwks"), serde_json::from_str(&theirs).unwrap()];
        let keys = sets.map(|set: Value| set.pointer("/keys/0").cloned().unwrap());
        self.answer("/jwks", Ok(json!({ "keys": keys }).to_string()));
        self.answer("/jwks/home", Err(StatusCode::SERVICE_UNAVAILABLE));
        self.answer(LIST, Err(StatusCode::GONE));
        stand_in
    }

    /// Lets the region answer at every path again.
    pub(crate) fn bring_back(&self) {
        self.state.answers.lock().unwrap().clear();
    }

    pub(crate) fn token(&self, scope: &str) -> String {
        self.state.region.token(scope)
    }
}

/// Returns the event that reports the revocation of a token.
pub(crate) fn revoked(token: &str) -> String {
    let jws = UnverifiedJws::parse(token).unwrap();
    let status = jws.payload().get("status").and_then(|status| status.get("status_list")).unwrap();
    let data = json!({ "list": status.get("uri"), "index": status.get("idx") });
    format!("event: revoked\nid: a-2\ndata: {data}\n\n")
}

async fn document(State(state): State<Arc<RegionDouble>>, uri: Uri) -> Result<String, StatusCode> {
    if uri.path() == "/jwks" {
        state.keys_asked.fetch_add(1, Ordering::SeqCst);
    }
    let answer = state.answers.lock().unwrap().get(uri.path()).cloned();
    if let Some(answer) = answer {
        return answer;
    }
    state.region.document(&format!("{}{}", state.issuer, uri.path())).ok_or(StatusCode::NOT_FOUND)
}

/// Sends what the test sends, to the first client. Others get an empty feed.
async fn revocations(State(state): State<Arc<RegionDouble>>) -> Body {
    let Some(events) = state.events.lock().unwrap().take() else { return Body::empty() };
    let next = |mut events: UnboundedReceiver<String>| async move {
        let text = events.recv().await?;
        Some((Ok::<_, Infallible>(text), events))
    };
    Body::from_stream(unfold(events, next))
}
