//! What the service, its client and the OpenAPI document agree on besides the requests themselves.

use http::HeaderName;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Cause;

/// The id of a request, chosen by the client (draft-ietf-httpapi-idempotency-key-header).
pub(super) const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");
/// The id that the request has in the audit log.
pub(super) const REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");
/// The header that is `true` if the reply is a repetition of that to an earlier request with the
/// same id.
pub(super) const REPLAYED: HeaderName = HeaderName::from_static("idempotent-replayed");
/// The name of an operator on the Unix socket who has no login.
pub(super) const OPERATOR_NAME: HeaderName = HeaderName::from_static("exequatur-operator");

/// The media type of all bodies.
pub(super) const JSON: &str = "application/json";

/// The maximum size of any request in bytes: the files of a region with 10,000 clients fit.
pub const REQUEST_BYTES_MAX: usize = 8 * 1024 * 1024;

/// The body of every response whose status is not 200.
#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Error")]
pub(super) struct ErrorBody {
    /// The kind of the error, for programs.
    pub(super) cause: Cause,
    /// What failed and the next step, for people. The wording may change.
    pub(super) message: String,
}
