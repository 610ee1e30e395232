//! Test doubles: documents in memory, and a small HTTP server on loopback that returns the faulty
//! responses that a test requests.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use axum::body::Body;
use bytes::Bytes;
use exequatur_fixtures::keys::Key;
use exequatur_platform::telemetry::trace::{TRACEPARENT, TraceParent};
use futures_util::future::BoxFuture;
use http::{HeaderMap, HeaderValue, Request, Response};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::Semaphore,
    task::JoinSet,
};
use tokio_rustls::TlsAcceptor;

use super::{DocumentFetcher, FetchError, FetchRequest, PostForm, RemoteUrl};

/// Returns the trace of a client's request, and the header that identifies it.
pub(super) fn trace() -> (Option<TraceParent>, &'static str) {
    const SENT: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
    let headers = HeaderMap::from_iter([(TRACEPARENT, HeaderValue::from_static(SENT))]);
    (TraceParent::from_headers(&headers), SENT)
}

/// Returns a new P-256 signing key as a JWK with this `kid`.
pub(super) fn jwk(kid: &str) -> Value {
    Key::ec().published(kid, "ES256")
}

/// Returns a JWK set of new keys.
pub(super) fn jwks(kids: &[&str]) -> String {
    let keys: Vec<Value> = kids.iter().map(|kid| jwk(kid)).collect();
    json!({"keys": keys}).to_string()
}

/// Documents in memory, and a list of the requested URLs with their requests.
pub(super) struct Pages {
    pages: Mutex<BTreeMap<String, Result<String, FetchError>>>,
    asked: Mutex<Vec<(String, FetchRequest)>>,
    gate: Semaphore,
    delay: Mutex<Option<Duration>>,
}

impl Pages {
    /// Creates an empty set of pages that responds immediately.
    pub(super) fn open() -> Arc<Self> {
        Self::with_permits(Semaphore::MAX_PERMITS)
    }

    /// Creates an empty set of pages where every fetch waits for [`Self::allow_fetches`].
    pub(super) fn closed() -> Arc<Self> {
        Self::with_permits(0)
    }

    fn with_permits(permits: usize) -> Arc<Self> {
        let pages = Mutex::default();
        let asked = Mutex::default();
        Arc::new(Self { pages, asked, gate: Semaphore::new(permits), delay: Mutex::default() })
    }

    pub(super) fn allow_fetches(&self, fetches: usize) {
        self.gate.add_permits(fetches);
    }

    /// Lets each further fetch take this time.
    pub(super) fn delay(&self, time: Duration) {
        *self.delay.lock().unwrap() = Some(time);
    }

    pub(super) fn put(&self, url: &str, page: impl Into<String>) {
        self.pages.lock().unwrap().insert(url.to_owned(), Ok(page.into()));
    }

    pub(super) fn fail(&self, url: &str, error: FetchError) {
        self.pages.lock().unwrap().insert(url.to_owned(), Err(error));
    }

    pub(super) fn asked(&self) -> Vec<String> {
        self.asked.lock().unwrap().iter().map(|(url, _)| url.clone()).collect()
    }

    /// Returns the last form that was sent.
    pub(super) fn last_form(&self) -> Option<PostForm> {
        self.asked.lock().unwrap().iter().rev().find_map(|(_, request)| match request {
            FetchRequest::Post(form) => Some(form.clone()),
            FetchRequest::Get | FetchRequest::AuthorizedGet(_) => None,
        })
    }

    /// Returns the last `Authorization` header of a GET request.
    pub(super) fn last_authorization(&self) -> Option<HeaderValue> {
        self.asked.lock().unwrap().iter().rev().find_map(|(_, request)| match request {
            FetchRequest::AuthorizedGet(value) => Some(value.clone()),
            FetchRequest::Get | FetchRequest::Post(_) => None,
        })
    }

    pub(super) fn fetches(&self) -> usize {
        self.asked.lock().unwrap().len()
    }
}

impl DocumentFetcher for Pages {
    fn fetch<'a>(
        &'a self,
        url: &'a RemoteUrl,
        request: FetchRequest,
    ) -> BoxFuture<'a, Result<Bytes, FetchError>> {
        Box::pin(async move {
            self.asked.lock().unwrap().push((url.to_string(), request));
            self.gate.acquire().await.unwrap().forget();
            let delay = *self.delay.lock().unwrap();
            if let Some(time) = delay {
                tokio::time::sleep(time).await;
            }
            let found = self.pages.lock().unwrap().get(url.as_str()).cloned();
            found.unwrap_or(Err(FetchError::status(404))).map(Bytes::from)
        })
    }
}

/// The server's response for one path.
#[derive(Clone)]
pub(super) enum Answer {
    /// A complete response: status, headers, body.
    Whole(u16, Vec<(&'static str, String)>, String),
    /// Status 200 and an endless JSON body without `Content-Length`.
    Endless,
    /// No response at all.
    Silence,
    /// A valid head and half a body, then nothing.
    Stall,
}

impl Answer {
    pub(super) fn json(body: impl Into<String>) -> Self {
        Self::typed("application/json", body)
    }

    pub(super) fn typed(content_type: &str, body: impl Into<String>) -> Self {
        Self::Whole(200, vec![("content-type", content_type.to_owned())], body.into())
    }

    pub(super) fn redirect(status: u16, target: &str) -> Self {
        Self::Whole(status, vec![("location", target.to_owned())], String::new())
    }
}

/// An HTTP server on loopback; it stops when it is dropped.
pub(super) struct Server {
    address: SocketAddr,
    site: Arc<Site>,
    _tasks: JoinSet<()>,
}

#[derive(Default)]
struct Site {
    answers: Mutex<BTreeMap<String, Answer>>,
    requests: Mutex<Vec<Request<()>>>,
    connections: AtomicUsize,
}

impl Server {
    pub(super) async fn start() -> Self {
        Self::serve(None).await
    }

    pub(super) async fn start_tls(tls: rustls::ServerConfig) -> Self {
        Self::serve(Some(TlsAcceptor::from(Arc::new(tls)))).await
    }

    /// Starts a listener that sends these bytes on every connection and closes it.
    pub(super) async fn start_raw(bytes: &'static [u8]) -> Self {
        use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let mut tasks = JoinSet::new();
        tasks.spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let mut request = [0; 4_096];
                let read = stream.read(&mut request).await.unwrap_or(0);
                assert!(read > 0, "the client sent a request");
                stream.write_all(bytes).await.unwrap();
            }
        });
        Self { address, site: Arc::default(), _tasks: tasks }
    }

    async fn serve(tls: Option<TlsAcceptor>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let site = Arc::new(Site::default());
        let mut tasks = JoinSet::new();
        tasks.spawn(accept(listener, tls, Arc::clone(&site)));
        Self { address, site, _tasks: tasks }
    }

    pub(super) fn port(&self) -> u16 {
        self.address.port()
    }

    pub(super) fn url(&self, path: &str) -> RemoteUrl {
        RemoteUrl::configured(&format!("http://{}{path}", self.address)).unwrap()
    }

    pub(super) fn answer(&self, path: &str, answer: Answer) {
        self.site.answers.lock().unwrap().insert(path.to_owned(), answer);
    }

    /// Returns the number of connections so far.
    pub(super) fn connections(&self) -> usize {
        self.site.connections.load(Ordering::Relaxed)
    }

    /// Returns the requests so far, without bodies.
    pub(super) fn requests(&self) -> Vec<Request<()>> {
        self.site.requests.lock().unwrap().clone()
    }
}

async fn accept(listener: TcpListener, tls: Option<TlsAcceptor>, site: Arc<Site>) {
    let mut connections = JoinSet::new();
    while let Ok((stream, _)) = listener.accept().await {
        site.connections.fetch_add(1, Ordering::Relaxed);
        connections.spawn(connection(stream, tls.clone(), Arc::clone(&site)));
    }
}

async fn connection(stream: TcpStream, tls: Option<TlsAcceptor>, site: Arc<Site>) {
    let service = hyper::service::service_fn(move |request: Request<hyper::body::Incoming>| {
        let site = Arc::clone(&site);
        async move { Ok::<_, std::convert::Infallible>(site.respond(request.map(drop)).await) }
    });
    let http = hyper::server::conn::http1::Builder::new();
    // Ignore errors: some tests close the connection early on purpose.
    match tls {
        None => drop(http.serve_connection(TokioIo::new(stream), service).await),
        Some(tls) => {
            if let Ok(stream) = tls.accept(stream).await {
                drop(http.serve_connection(TokioIo::new(stream), service).await);
            }
        }
    }
}

impl Site {
    async fn respond(&self, request: Request<()>) -> Response<Body> {
        let path = request.uri().path().to_owned();
        self.requests.lock().unwrap().push(request);
        let answer = self.answers.lock().unwrap().get(&path).cloned();
        let json = Response::builder().header("content-type", "application/json");
        match answer {
            None => Response::builder().status(404).body(Body::empty()).unwrap(),
            Some(Answer::Whole(status, headers, body)) => {
                let builder = Response::builder().status(status);
                let set = |builder: http::response::Builder, (n, v)| builder.header(n, v);
                headers.into_iter().fold(builder, set).body(Body::from(body)).unwrap()
            }
            Some(Answer::Silence) => std::future::pending().await,
            Some(Answer::Endless) => {
                let chunk = || Ok::<_, std::io::Error>(Bytes::from_static(&[b' '; 8_192]));
                let chunks = futures_util::stream::repeat_with(chunk);
                json.body(Body::from_stream(chunks)).unwrap()
            }
            Some(Answer::Stall) => {
                use futures_util::StreamExt as _;
                let half = Ok::<_, std::io::Error>(Bytes::from_static(b"{\"keys\":"));
                let chunks = futures_util::stream::iter([half]);
                json.body(Body::from_stream(chunks.chain(futures_util::stream::pending()))).unwrap()
            }
        }
    }
}
