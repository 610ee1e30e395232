//! The table of an admin API's routes. The dispatcher and the OpenAPI document both read it, so the
//! document cannot differ from what is served.

use std::pin::Pin;

use bytes::Bytes;
use exequatur_audit::Action;
use exequatur_policy::operator::{Operator, Permission};
use http::Method;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Serialize, de::DeserializeOwned};

use super::{
    AdminError, AdminRequest, Authorized, Durability, Intent, Lane, Recorded, RecordedAction,
    RecordedRequest, Route,
};

/// The routes of an admin API whose handlers take what they need from a state `S`.
pub struct Api<S> {
    pub(super) endpoints: Vec<(Operation, Binder<S>)>,
}

/// Adds routes whose handlers need the part `T` of the state.
pub struct Routes<'a, S, T> {
    api: &'a mut Api<S>,
    select: fn(&S) -> T,
}

/// The static description of a kind of request: its route, permission, size limit and schemas.
#[derive(Clone)]
pub(super) struct Operation {
    pub(super) route: Route,
    pub(super) permission: Permission,
    pub(super) bytes_max: usize,
    pub(super) recording: Option<Recording>,
    pub(super) name: String,
    pub(super) request_schema: fn(&mut SchemaGenerator) -> Schema,
    pub(super) reply_schema: fn(&mut SchemaGenerator) -> Schema,
}

/// The constants of a [`RecordedRequest`].
#[derive(Clone, Copy)]
pub(super) struct Recording {
    pub(super) action: Action,
    pub(super) example: &'static str,
    pub(super) durability: Durability,
    pub(super) keeps_reply: bool,
}

/// Gives a handler its part of the state.
pub(super) type Binder<S> = Box<dyn Fn(&S) -> Parser + Send + Sync>;

/// Reads a request from its body or query.
pub(super) type Parser = Box<dyn Fn(&[u8]) -> Result<ParsedRequest, AdminError> + Send + Sync>;

/// The JSON of a reply, once its handler has run.
pub(super) type ReplyFuture = Pin<Box<dyn Future<Output = Result<Bytes, AdminError>> + Send>>;

/// A valid request together with its handler.
pub(super) struct ParsedRequest {
    pub(super) lane: Lane,
    pub(super) handler: Handler,
}

/// A handler that is ready to run. One that changes something takes a [`RecordedAction`], so it
/// cannot run before its record exists.
pub(super) enum Handler {
    Reading(Box<dyn FnOnce(Operator) -> ReplyFuture + Send>),
    Recorded(Intent, RecordedHandler),
}

pub(super) type RecordedHandler = Box<dyn FnOnce(RecordedAction) -> ReplyFuture + Send>;

impl<S> Default for Api<S> {
    fn default() -> Self {
        Self { endpoints: Vec::new() }
    }
}

impl<S: 'static> Api<S> {
    /// Begins a group of routes. Their handlers get the part of the state that `select` returns.
    pub const fn with<T>(&mut self, select: fn(&S) -> T) -> Routes<'_, S, T> {
        Routes { api: self, select }
    }
}

impl<S: 'static, T: Clone + Send + Sync + 'static> Routes<'_, S, T> {
    /// Adds a request that leaves no audit record.
    pub fn read<R, F>(&mut self, handler: fn(T, Authorized<R>) -> F) -> &mut Self
    where
        R: AdminRequest,
        F: Future<Output = Result<R::Reply, AdminError>> + Send + 'static,
    {
        self.add::<R>(None, move |part, request| {
            Handler::Reading(Box::new(move |operator| {
                encode(handler(part, Authorized { request, operator }))
            }))
        })
    }

    /// Adds a request that is recorded before and after its handler.
    pub fn record<R, F>(&mut self, handler: fn(T, Recorded<R>) -> F) -> &mut Self
    where
        R: RecordedRequest,
        F: Future<Output = Result<R::Reply, AdminError>> + Send + 'static,
    {
        let recording = Recording {
            action: R::ACTION,
            example: R::EXAMPLE,
            durability: R::DURABILITY,
            keeps_reply: R::KEEPS_REPLY,
        };
        self.add::<R>(Some(recording), move |part, request| {
            let intent = Intent {
                action: R::ACTION,
                target: request.audit_target(),
                reason: request.reason().map(str::to_owned),
                durability: R::DURABILITY,
            };
            let run = move |action| encode(handler(part, Recorded { request, action }));
            Handler::Recorded(intent, Box::new(run))
        })
    }

    fn add<R: AdminRequest>(
        &mut self,
        recording: Option<Recording>,
        handler: impl Fn(T, R) -> Handler + Copy + Send + Sync + 'static,
    ) -> &mut Self {
        let operation = Operation {
            route: R::ROUTE,
            permission: R::PERMISSION,
            bytes_max: R::BYTES_MAX,
            recording,
            name: R::schema_name().into_owned(),
            request_schema: <R as JsonSchema>::json_schema,
            reply_schema: SchemaGenerator::subschema_for::<R::Reply>,
        };
        let select = self.select;
        let bind = move |state: &S| -> Parser {
            let part = select(state);
            Box::new(move |input| {
                let request: R = decode(&R::ROUTE.method, input)?;
                request.check()?;
                Ok(ParsedRequest { lane: request.lane(), handler: handler(part.clone(), request) })
            })
        };
        self.api.endpoints.push((operation, Box::new(bind)));
        self
    }
}

fn encode<T: Serialize>(
    reply: impl Future<Output = Result<T, AdminError>> + Send + 'static,
) -> ReplyFuture {
    Box::pin(async move {
        let json = serde_json::to_vec(&reply.await?);
        json.map(Bytes::from)
            .map_err(|error| AdminError::local(format_args!("cannot encode the reply: {error}")))
    })
}

/// Reads the query of a `GET`, or the body of a `POST`.
fn decode<R: DeserializeOwned>(method: &Method, input: &[u8]) -> Result<R, AdminError> {
    if method == Method::GET {
        let query = serde_urlencoded::Deserializer::new(form_urlencoded::parse(input));
        return serde_path_to_error::deserialize(query).map_err(|error| invalid(&error));
    }
    // `curl -X POST` sends no body, which is enough for a request without required fields.
    let input = if input.is_empty() { b"{}" } else { input };
    // serde would also take an array of the fields' values.
    if input.trim_ascii_start().first() != Some(&b'{') {
        return Err(AdminError::malformed("the body must be a JSON object"));
    }
    let mut json = serde_json::Deserializer::from_slice(input);
    let request = serde_path_to_error::deserialize(&mut json).map_err(|error| invalid(&error))?;
    json.end().map_err(|_| AdminError::malformed("the body has text after its JSON object"))?;
    Ok(request)
}

/// Names the field and what it must be. serde also quotes the value that it has found, but a value in
/// the wrong field may be a person's id or a token.
fn invalid(error: &serde_path_to_error::Error<impl std::fmt::Display>) -> AdminError {
    let text = error.inner().to_string();
    let quotes_value = ["invalid type", "invalid value", "unknown variant"]
        .into_iter()
        .find(|beginning| text.starts_with(beginning));
    let fault = match (quotes_value, text.rsplit_once(", expected ")) {
        (Some(kind), Some((_, expected))) => format!("{kind}, expected {expected}"),
        (Some(kind), None) => kind.to_owned(),
        (None, _) => text,
    };
    let place = match error.path().iter().next() {
        Some(_) => format!("`{}`", error.path()),
        None => "the request".to_owned(),
    };
    AdminError::malformed(format_args!(
        "{place} is not valid: {fault}. `GET /v1/openapi.json` describes each request"
    ))
}
