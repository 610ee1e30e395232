//! What a request of the admin API declares about itself, and the values that its handler gets.

use std::{borrow::Cow, fmt, ops::Deref};

use exequatur_audit::Action;
use exequatur_policy::operator::{Operator, Permission};
use http::Method;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use zeroize::Zeroizing;

use super::{AdminError, Durability, RecordedAction};

/// A request of the admin API. The doc comment of the type is its description in the OpenAPI document.
pub trait AdminRequest: Serialize + DeserializeOwned + JsonSchema + Send + 'static {
    /// The body of a successful response.
    type Reply: Serialize + DeserializeOwned + JsonSchema + Send + 'static;

    /// The method and the path.
    const ROUTE: Route;

    /// What the operator needs.
    const PERMISSION: Permission;

    /// The maximum size of the body in bytes. The default has room for a token.
    const BYTES_MAX: usize = 16 * 1024;

    /// Returns the requests with which this one shares its limits.
    fn lane(&self) -> Lane {
        Lane::Ordinary
    }

    /// Checks what the types of the fields cannot express. It depends on nothing but the request.
    ///
    /// # Errors
    /// [`Cause::Malformed`](super::Cause::Malformed).
    fn check(&self) -> Result<(), AdminError> {
        Ok(())
    }
}

/// A request that changes something or shows personal data. The audit log has a record before its
/// handler runs, and another one with the outcome.
pub trait RecordedRequest: AdminRequest {
    /// The action in audit records. It never changes, because auditors search for it.
    const ACTION: Action;

    /// A valid body, for the OpenAPI document and for the test that sends each request with each role.
    const EXAMPLE: &'static str;

    /// Whether the request waits for the database.
    const DURABILITY: Durability = Durability::Required;

    /// Whether a request with the same id gets the first reply again. This must be false if the reply
    /// has personal data: the node must not keep it, and must record each reading.
    const KEEPS_REPLY: bool = true;

    /// Returns what the action applies to, as one line. It must not contain personal data, because
    /// audit records are kept for years.
    fn audit_target(&self) -> Option<String> {
        None
    }

    /// Returns the reason that the operator has given.
    fn reason(&self) -> Option<&str> {
        None
    }
}

/// The method and the path of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Route {
    /// `GET` or `POST`.
    pub method: Method,
    /// The path, which has no parameters.
    pub path: &'static str,
}

impl Route {
    /// Creates the route of a request whose fields are in the query. Proxies and shells keep URLs, so
    /// no field may be personal data.
    #[must_use]
    pub const fn get(path: &'static str) -> Self {
        Self { method: Method::GET, path }
    }

    /// Creates the route of a request whose fields are a JSON object in the body.
    #[must_use]
    pub const fn post(path: &'static str) -> Self {
        Self { method: Method::POST, path }
    }
}

/// A class of requests. Each has its own rate limit and its own limit of concurrent requests, so
/// that no class delays another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lane {
    /// Requests that need nothing special.
    Ordinary,
    /// Changes of the federation that run one at a time, because each decides by the result of the last.
    Exclusive,
    /// Revocations and rollbacks. They must work while everything else is busy or stuck.
    Urgent,
    /// Pages of a long result, of which one command reads thousands.
    Bulk,
    /// Probes. They have no rate limit, because a busy script of the same user must not make an
    /// orchestrator restart the node.
    Probe,
}

/// A request whose operator has the permission for it. Only the dispatcher makes one.
pub struct Authorized<R> {
    pub(super) request: R,
    pub(super) operator: Operator,
}

/// A permitted request whose beginning is in the audit log. Only the dispatcher makes one, so no handler
/// can act without its record.
pub struct Recorded<R> {
    pub(super) request: R,
    pub(super) action: RecordedAction,
}

impl<R> Authorized<R> {
    /// Returns the operator who has sent the request.
    pub const fn operator(&self) -> &Operator {
        &self.operator
    }

    /// Returns the request.
    pub fn into_inner(self) -> R {
        self.request
    }
}

impl<R> Recorded<R> {
    /// Returns the proof of the record, which functions that change something demand.
    pub const fn action(&self) -> &RecordedAction {
        &self.action
    }

    /// Returns the request and the proof of its record.
    pub fn into_parts(self) -> (R, RecordedAction) {
        (self.request, self.action)
    }
}

impl<R> Deref for Authorized<R> {
    type Target = R;

    fn deref(&self) -> &R {
        &self.request
    }
}

impl<R> Deref for Recorded<R> {
    type Target = R;

    fn deref(&self) -> &R {
        &self.request
    }
}

/// The reply to a request that has no result but its effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Done {}

/// A person's id or a token in a request. It has no readable `Debug`, and is wiped when it is dropped.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct PersonalText(Zeroizing<String>);

/// The error for an empty id or token. It is most likely an unset variable of a script, whose revocation
/// would succeed and match no one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the text is empty, but must be an id or a token")]
pub struct EmptyText;

impl PersonalText {
    /// Returns the text, which must reach no log, record or error.
    #[must_use]
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl TryFrom<String> for PersonalText {
    type Error = EmptyText;

    fn try_from(text: String) -> Result<Self, EmptyText> {
        if text.is_empty() { Err(EmptyText) } else { Ok(Self(Zeroizing::new(text))) }
    }
}

impl From<PersonalText> for String {
    fn from(mut text: PersonalText) -> Self {
        std::mem::take(&mut text.0)
    }
}

impl fmt::Debug for PersonalText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PersonalText(..)")
    }
}

impl JsonSchema for PersonalText {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "PersonalText".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({ "type": "string", "minLength": 1 })
    }
}
