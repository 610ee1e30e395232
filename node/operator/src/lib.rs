//! The operator service of a node, and its client, which the command line uses. The service speaks
//! gRPC over a Unix socket or over mutual TLS.
//!
//! [`exequatur_policy::operator`] defines the permissions of each role.
//! [`Cluster`](exequatur_cluster::consensus::control::Cluster) runs the actions. This module
//! authenticates callers, records every action before it takes effect, and runs one action at a
//! time. Revocations and changes of the configuration do not wait for other actions. The service offers no
//! reflection and no compression. The port for other nodes does not serve these methods.

mod action;
mod caller;
mod client;
mod clients;
mod connect;
mod convert;
mod error;
mod listen;
pub mod manage;
mod recorder;
mod request;
mod revoke;
mod service;
mod socket;
pub mod status;
#[cfg(test)]
mod tests;
mod worker;

// Tests of the command line use the cluster of these tests, by the names that this crate has there.
#[cfg(test)]
extern crate self as exequatur_operator;

pub use client::{ActionReceipt, AdminClient, CallError};
pub use clients::ClientsError;
pub use connect::{ConnectError, OperatorCredentials, OperatorEndpoint};
pub use error::{AdminError, Cause};
pub use listen::{AdminEndpoint, AdminListenError, AdminListener};
pub use manage::{ManageRequest, Manager};
pub use recorder::{Durability, Intent, RecordedAction, Recorder};
pub use request::OperatorRequestId;
pub use revoke::{
    RequestedRevocation, RevocationEffect, RevocationReceipt, RevokeError, RevokeFuture, Revoker,
};
pub use service::{AdminParts, AdminService};
pub use socket::{SocketError, check_socket_path};
pub use worker::AdminWorker;

/// The messages and stubs that are generated from `proto/admin.proto`.
#[expect(
    unreachable_pub,
    unnameable_types,
    unused_qualifications,
    clippy::allow_attributes,
    clippy::allow_attributes_without_reason,
    reason = "generated code; the protocol file documents it"
)]
mod wire {
    include!("../proto/admin.rs");
}
