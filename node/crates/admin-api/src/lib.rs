//! The machinery of a node's admin API, and its client. The API is JSON over HTTP, on a Unix socket or
//! over mutual TLS.
//!
//! A request is one type that implements [`AdminRequest`], and [`RecordedRequest`] if it changes
//! something. The requests of a node and their handlers are in `exequatur_server::admin`. Each
//! passes the same steps:
//!
//! 1. [`AdminService`] identifies the caller, and finds the route in an [`Api`].
//! 2. The dispatcher checks the permission, the rate and the request id.
//! 3. The [`Recorder`] writes a record, runs the handler with a [`Recorded`] request, and records the
//!    outcome.
//!
//! [`exequatur_policy::operator`] defines the permissions of each role. The port for other nodes does not
//! serve this API.

mod api;
mod caller;
mod client;
mod clients;
mod connect;
mod dispatcher;
mod error;
mod listen;
mod memory;
pub mod model;
mod openapi;
mod protocol;
mod recorder;
mod request;
mod request_id;
mod service;
mod socket;
pub mod status;
#[cfg(test)]
mod tests;

pub use api::{Api, Routes};
pub use client::{AdminClient, CallError, Receipt};
pub use clients::ClientsError;
pub use connect::{ConnectError, OperatorCredentials, OperatorEndpoint};
pub use dispatcher::AdminWorker;
pub use error::{AdminError, Cause};
pub use listen::{AdminEndpoint, AdminListenError, AdminListener};
pub use memory::MemoryConnector;
pub use protocol::REQUEST_BYTES_MAX;
pub use recorder::{Durability, Intent, RecordedAction, Recorder};
pub use request::{
    AdminRequest, Authorized, Done, EmptyText, Lane, PersonalText, Recorded, RecordedRequest, Route,
};
pub use request_id::OperatorRequestId;
pub use service::{AdminService, RoleSource, ServiceParts};
pub use socket::{SocketError, check_socket_path};
