//! A receiver of spans, which speaks OTLP over HTTP and over gRPC on one port.

use std::{
    collections::BTreeMap,
    net::{Ipv4Addr, SocketAddr},
    path::Path,
    sync::{Arc, Mutex},
};

use axum::{Router, body::Bytes, http::HeaderMap, routing::post};
use exequatur_platform::{
    clock::SystemClock,
    net::{
        certificate::{CertificateWatch, PairFiles},
        limits::Limits,
        listener::bind,
        serve::Server,
        tls::{Tls, any_client_certificate, no_client_certificates},
    },
    sync::lock,
    telemetry::metrics::Metrics,
};
use opentelemetry_proto::tonic::{
    collector::trace::v1::{
        ExportTraceServiceRequest, ExportTraceServiceResponse,
        trace_service_server::{TraceService, TraceServiceServer},
    },
    common::v1::{KeyValue, any_value::Value},
    trace::v1::{self, status::StatusCode},
};
use prost::Message as _;
use tokio::runtime::Runtime;

use crate::{certificate::Authority, node::runtime, wait::retry};

/// The values of `OTEL_EXPORTER_OTLP_PROTOCOL`.
pub const PROTOCOLS: [&str; 2] = ["http/protobuf", "grpc"];

/// The receiver. It stops when it is dropped.
pub struct Collector {
    url: String,
    inbox: Inbox,
    _runtime: Runtime,
}

/// A span as it has arrived. Ids are hexadecimal, and the parent of a root is empty.
#[derive(Clone, Debug)]
pub struct Span {
    pub trace: String,
    pub id: String,
    pub parent: String,
    pub name: String,
    /// Such as `SPAN_KIND_SERVER`.
    pub kind: &'static str,
    pub is_error: bool,
    pub attributes: BTreeMap<String, String>,
    pub resource: BTreeMap<String, String>,
}

#[derive(Clone, Default)]
struct Inbox(Arc<Mutex<Received>>);

#[derive(Default)]
struct Received {
    hangs: bool,
    exports: Vec<(HeaderMap, ExportTraceServiceRequest)>,
}

impl Inbox {
    async fn receive(&self, headers: HeaderMap, export: ExportTraceServiceRequest) {
        let hangs = {
            let mut received = lock(&self.0);
            received.exports.push((headers, export));
            received.hangs
        };
        if hangs {
            std::future::pending::<()>().await;
        }
    }
}

#[tonic::async_trait]
impl TraceService for Inbox {
    async fn export(
        &self,
        request: tonic::Request<ExportTraceServiceRequest>,
    ) -> Result<tonic::Response<ExportTraceServiceResponse>, tonic::Status> {
        let (metadata, _, export) = request.into_parts();
        self.receive(metadata.into_headers(), export).await;
        Ok(tonic::Response::new(ExportTraceServiceResponse::default()))
    }
}

impl Collector {
    /// Receives without TLS.
    pub fn start() -> Self {
        Self::serve(runtime(), Tls::Plain, "http://127.0.0.1")
    }

    /// Receives with TLS. The certificate of its authority is written to `ca.pem` in the directory.
    pub fn start_with_tls(directory: &Path) -> Self {
        Self::serve_tls(directory, false)
    }

    /// Does the same, and accepts only clients that present a certificate.
    pub fn start_with_mutual_tls(directory: &Path) -> Self {
        Self::serve_tls(directory, true)
    }

    fn serve_tls(directory: &Path, is_mutual: bool) -> Self {
        let authority = Authority::new("collectors");
        std::fs::write(directory.join("ca.pem"), &authority.pem).unwrap();
        authority.sign("localhost").write(directory, "collector");
        let files = PairFiles {
            certificates: directory.join("collector.pem"),
            key: directory.join("collector.key"),
        };
        let runtime = runtime();
        let opening =
            CertificateWatch::open(files, Arc::new(SystemClock::start()), Arc::new(Metrics::new()));
        let certificate = runtime.block_on(opening).unwrap().current();
        let clients = if is_mutual { any_client_certificate() } else { no_client_certificates() };
        let tls = Tls::terminate(certificate, clients).unwrap();
        Self::serve(runtime, tls, "https://localhost")
    }

    fn serve(runtime: Runtime, tls: Tls, host: &str) -> Self {
        let inbox = Inbox::default();
        let of_http = inbox.clone();
        let over_http = move |headers: HeaderMap, body: Bytes| async move {
            of_http.receive(headers, ExportTraceServiceRequest::decode(body).unwrap()).await;
        };
        let service: Router = Router::new().route("/v1/traces", post(over_http)).route_service(
            "/opentelemetry.proto.collector.trace.v1.TraceService/Export",
            TraceServiceServer::new(inbox.clone()),
        );
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let listener = runtime.block_on(async { bind(address) }).unwrap();
        let url = format!("{host}:{}", listener.local_addr().unwrap().port());
        let meters = Metrics::new().connections("public");
        let server = Server { service, tls, limits: Limits::public(), meters };
        runtime.spawn(server.serve(listener, std::future::pending()));
        Self { url, inbox, _runtime: runtime }
    }

    /// The variables with which a node sends its spans here without delay. The batches are small,
    /// because the receiver has the limits of a public listener.
    pub fn variables(&self) -> Vec<(&str, &str)> {
        vec![
            ("OTEL_EXPORTER_OTLP_ENDPOINT", self.url.as_str()),
            ("OTEL_BSP_SCHEDULE_DELAY", "20"),
            ("OTEL_BSP_MAX_EXPORT_BATCH_SIZE", "16"),
        ]
    }

    /// From now on, exports are read and never answered, or are answered again.
    pub fn set_hanging(&self, hangs: bool) {
        lock(&self.inbox.0).hangs = hangs;
    }

    /// A header of the last export.
    pub fn header(&self, name: &str) -> String {
        let received = lock(&self.inbox.0);
        received.exports.last().unwrap().0[name].to_str().unwrap().to_owned()
    }

    /// All exports in their encoding, for searching.
    pub fn bytes(&self) -> Vec<u8> {
        lock(&self.inbox.0).exports.iter().flat_map(|(_, export)| export.encode_to_vec()).collect()
    }

    /// All spans so far.
    pub fn spans(&self) -> Vec<Span> {
        let received = lock(&self.inbox.0);
        let mut spans = Vec::new();
        for of_node in received.exports.iter().flat_map(|(_, export)| &export.resource_spans) {
            let resource = &of_node.resource.as_ref().unwrap().attributes;
            let all = of_node.scope_spans.iter().flat_map(|scope| &scope.spans);
            spans.extend(all.map(|span| Span::read(span, resource)));
        }
        spans
    }

    /// Waits for the span of the request with this `X-Request-Id`. Returns it and its children, which
    /// a node sends first.
    pub fn request(&self, id: &str) -> (Span, Vec<Span>) {
        retry("the span of a request", || {
            let mut spans = self.spans();
            let is_wanted = |span: &&Span| span.attribute("exequatur.request_id") == id;
            let Some(request) = spans.iter().find(is_wanted).cloned() else { return Err(spans) };
            spans.retain(|span| span.parent == request.id);
            Ok((request, spans))
        })
    }
}

impl Span {
    fn read(span: &v1::Span, resource: &[KeyValue]) -> Self {
        Self {
            trace: hex::encode(&span.trace_id),
            id: hex::encode(&span.span_id),
            parent: hex::encode(&span.parent_span_id),
            name: span.name.clone(),
            kind: span.kind().as_str_name(),
            is_error: span.status.as_ref().is_some_and(|status| status.code() == StatusCode::Error),
            attributes: texts(&span.attributes),
            resource: texts(resource),
        }
    }

    /// The value of an attribute; an empty text if it is not there.
    pub fn attribute(&self, name: &str) -> &str {
        self.attributes.get(name).map_or("", String::as_str)
    }
}

fn texts(attributes: &[KeyValue]) -> BTreeMap<String, String> {
    let text = |attribute: &KeyValue| match attribute.value.clone().and_then(|any| any.value) {
        Some(Value::StringValue(text)) => text,
        Some(Value::IntValue(number)) => number.to_string(),
        other => panic!("neither a text nor a number: {other:?}"),
    };
    attributes.iter().map(|attribute| (attribute.key.clone(), text(attribute))).collect()
}
