//! The names and attributes of spans, by OpenTelemetry's semantic conventions for HTTP, databases
//! and RPC. Every attribute that leaves the node is written in this file.
//!
//! The conventions require `url.path` and `url.full`, and recommend `client.address` and
//! `user_agent.original`. They are left out, because each may identify a person.

use std::time::{Duration, SystemTime};

use exequatur_platform::telemetry::{
    spans::{Child, Operation, Outcome, RequestFacts},
    trace::SpanIds,
};
use http::{HeaderValue, StatusCode, Version};
use opentelemetry::{
    InstrumentationScope, KeyValue,
    trace::{SpanContext, SpanId, SpanKind, Status, TraceFlags, TraceId, TraceState},
};
use opentelemetry_sdk::{
    Resource,
    trace::{SpanData, SpanEvents, SpanLinks},
};

const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The only gRPC method of the public listener.
const ENVOY_CHECK: &str = "envoy.service.auth.v3.Authorization/Check";

/// What the spans of a node have in common.
#[derive(Clone, Debug)]
pub struct NodeFacts {
    /// The name of the node's own region, also while it stands in for another one.
    pub region: String,
    /// The name of its machine, as in `exequatur status`.
    pub machine: Option<String>,
    /// The kind of its database.
    pub database: DatabaseSystem,
}

/// The kind of a region's database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DatabaseSystem {
    /// A PostgreSQL server.
    Postgres,
    /// An SQLite file.
    Sqlite,
}

/// What the listener knows of a request.
pub(crate) struct ServedRequest {
    pub(crate) ids: SpanIds,
    /// The id of the caller's span.
    pub(crate) parent: Option<u64>,
    /// `None` if HTTP does not define the method.
    pub(crate) method: Option<&'static str>,
    pub(crate) version: Version,
    pub(crate) is_tls: bool,
    /// The start on the wall clock. Later times count from it, so that a step of that clock changes
    /// no duration.
    pub(crate) start_time: SystemTime,
    /// The start on the monotonic clock.
    pub(crate) began: Duration,
    /// `None` if the caller has left before the response.
    pub(crate) response: Option<ResponseFacts>,
}

/// The parts of a response that the node itself has chosen.
pub(crate) struct ResponseFacts {
    pub(crate) status: StatusCode,
    /// The status of a gRPC call that has failed.
    pub(crate) grpc_status: Option<HeaderValue>,
    pub(crate) request_id: Option<HeaderValue>,
}

/// Returns the resource. The operator's attributes replace those of the node.
pub(crate) fn resource(node: &NodeFacts, configured: &[(String, String)]) -> Resource {
    let own = [
        KeyValue::new("service.name", "exequatur"),
        KeyValue::new("service.version", VERSION),
        KeyValue::new("exequatur.region", node.region.clone()),
    ];
    let machine = node.machine.clone().map(|name| KeyValue::new("host.name", name));
    let configured = configured.iter().cloned().map(|(name, value)| KeyValue::new(name, value));
    Resource::builder_empty()
        .with_attributes(own.into_iter().chain(machine))
        .with_attributes(configured)
        .build()
}

impl ServedRequest {
    /// Returns the spans of the request, which has ended at this time of the monotonic clock.
    pub(crate) fn spans(
        &self,
        facts: &RequestFacts,
        ended: Duration,
        database: DatabaseSystem,
    ) -> Vec<SpanData> {
        let children = facts.children.iter().map(|child| self.child(child, database));
        children.chain([self.server(facts, ended)]).collect()
    }

    fn time_of(&self, monotonic: Duration) -> SystemTime {
        self.start_time + monotonic.saturating_sub(self.began)
    }

    fn server(&self, facts: &RequestFacts, ended: Duration) -> SpanData {
        let mut span = empty_span(self.ids, self.start_time);
        span.span_kind = SpanKind::Server;
        span.end_time = self.time_of(ended);
        span.parent_span_id = self.parent.map_or(SpanId::INVALID, SpanId::from);
        span.parent_span_is_remote = self.parent.is_some();
        let route = facts.route.as_ref().map(|route| route.as_str().to_owned());
        let is_grpc = route.as_ref().is_some_and(|route| route.ends_with(ENVOY_CHECK));
        let mut failure = if is_grpc {
            self.describe_grpc(&mut span)
        } else {
            self.describe_http(&mut span, route)
        };
        if let Some((id, status)) = facts.refusal {
            span.attributes.push(KeyValue::new("exequatur.error_id", id.as_str()));
            if status.is_server_error() {
                failure = Some(id.as_str().to_owned());
            }
        }
        match &self.response {
            None => failure = Some("cancelled".to_owned()),
            Some(response) => {
                let id = response.request_id.as_ref().and_then(|id| id.to_str().ok());
                let id = id.map(|id| KeyValue::new("exequatur.request_id", id.to_owned()));
                span.attributes.extend(id);
            }
        }
        with_failure(span, failure)
    }

    /// Returns `error.type` for a status of 500 or more. A lower one is no fault of the server.
    fn describe_http(&self, span: &mut SpanData, route: Option<String>) -> Option<String> {
        let method = self.method.unwrap_or("HTTP");
        span.name = match &route {
            Some(route) => format!("{method} {route}").into(),
            None => method.into(),
        };
        let versions =
            [(Version::HTTP_10, "1.0"), (Version::HTTP_11, "1.1"), (Version::HTTP_2, "2")];
        let version = versions.into_iter().find(|(version, _)| *version == self.version);
        span.attributes.extend([
            KeyValue::new("http.request.method", self.method.unwrap_or("_OTHER")),
            KeyValue::new("url.scheme", if self.is_tls { "https" } else { "http" }),
        ]);
        span.attributes.extend(route.map(|route| KeyValue::new("http.route", route)));
        span.attributes
            .extend(version.map(|(_, name)| KeyValue::new("network.protocol.version", name)));
        let status = self.response.as_ref()?.status;
        span.attributes.push(status_code(status));
        status.is_server_error().then(|| status.as_str().to_owned())
    }

    /// Returns `error.type` for a gRPC status that is a fault of the server.
    fn describe_grpc(&self, span: &mut SpanData) -> Option<String> {
        span.name = ENVOY_CHECK.into();
        span.attributes.extend([
            KeyValue::new("rpc.system.name", "grpc"),
            KeyValue::new("rpc.method", ENVOY_CHECK),
        ]);
        let response = self.response.as_ref()?;
        let (code, is_fault) = match response.grpc_status.as_ref().map(HeaderValue::as_bytes) {
            None if response.status == StatusCode::OK => ("OK", false),
            // The layers around the endpoints answer in plain HTTP, which a gRPC client reads so.
            None if response.status == StatusCode::SERVICE_UNAVAILABLE => ("UNAVAILABLE", true),
            Some(b"3") => ("INVALID_ARGUMENT", false),
            Some(b"5") => ("NOT_FOUND", false),
            Some(b"11") => ("OUT_OF_RANGE", false),
            Some(b"12") => ("UNIMPLEMENTED", true),
            Some(b"13") => ("INTERNAL", true),
            None | Some(_) => ("UNKNOWN", true),
        };
        span.attributes.push(KeyValue::new("rpc.response.status_code", code));
        is_fault.then(|| code.to_owned())
    }

    fn child(&self, child: &Child, database: DatabaseSystem) -> SpanData {
        let mut span =
            empty_span(SpanIds { span: child.id, ..self.ids }, self.time_of(child.began));
        span.end_time = self.time_of(child.ended);
        span.parent_span_id = SpanId::from(self.ids.span);
        match &child.operation {
            Operation::Http { method, host, port } => {
                span.name = method.unwrap_or("HTTP").into();
                span.attributes.extend([
                    KeyValue::new("http.request.method", method.unwrap_or("_OTHER")),
                    KeyValue::new("server.address", host.clone()),
                    KeyValue::new("server.port", i64::from(*port)),
                ]);
            }
            Operation::Database(operation) => {
                let system = match database {
                    DatabaseSystem::Postgres => "postgresql",
                    DatabaseSystem::Sqlite => "sqlite",
                };
                span.name = operation.name().into();
                span.attributes.extend([
                    KeyValue::new("db.system.name", system),
                    KeyValue::new("db.operation.name", operation.name()),
                ]);
            }
            Operation::Sign => {
                span.name = "sign".into();
                span.attributes.push(KeyValue::new("exequatur.key_store.operation", "sign"));
            }
            Operation::Wait(awaited) => {
                span.name = awaited.name().into();
                span.span_kind = SpanKind::Internal;
            }
        }
        let failure = match child.outcome {
            Outcome::Done => None,
            Outcome::Answered(status) => {
                span.attributes.push(status_code(status));
                (status.as_u16() >= 400).then(|| status.as_str().to_owned())
            }
            Outcome::Cancelled => Some("cancelled".to_owned()),
            Outcome::Failed => Some("_OTHER".to_owned()),
            Outcome::Overloaded => Some("overloaded".to_owned()),
            Outcome::TimedOut => Some("timeout".to_owned()),
            Outcome::Unreachable => Some("unreachable".to_owned()),
        };
        with_failure(span, failure)
    }
}

/// Returns a span of a client, without parent, name, duration and attributes.
pub(crate) fn empty_span(ids: SpanIds, start_time: SystemTime) -> SpanData {
    SpanData {
        span_context: SpanContext::new(
            TraceId::from(ids.trace),
            SpanId::from(ids.span),
            TraceFlags::new(ids.flags),
            false,
            TraceState::default(),
        ),
        parent_span_id: SpanId::INVALID,
        parent_span_is_remote: false,
        span_kind: SpanKind::Client,
        name: "".into(),
        start_time,
        end_time: start_time,
        attributes: Vec::new(),
        dropped_attributes_count: 0,
        events: SpanEvents::default(),
        links: SpanLinks::default(),
        status: Status::Unset,
        instrumentation_scope: InstrumentationScope::builder("exequatur")
            .with_version(VERSION)
            .build(),
    }
}

fn status_code(status: StatusCode) -> KeyValue {
    KeyValue::new("http.response.status_code", i64::from(status.as_u16()))
}

fn with_failure(mut span: SpanData, error_type: Option<String>) -> SpanData {
    if let Some(error_type) = error_type {
        span.status = Status::error("");
        span.attributes.push(KeyValue::new("error.type", error_type));
    }
    span
}
