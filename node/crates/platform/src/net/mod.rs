//! The transport interface and the server loop: TLS, deadlines, limits, graceful shutdown.
//!
//! Every listener of a node runs the same loop, [`serve`]. Listeners differ in their type, limits
//! and router. This module knows no endpoints and creates no OAuth errors. On protocol errors, the
//! HTTP library sends a response or closes the connection.

mod activity;
mod bodies;
pub mod body;
pub mod certificate;
mod connection;
pub mod limits;
pub mod listener;
pub mod loopback;
mod media_type;
mod preface;
mod protocol;
pub mod roots;
pub mod serve;
mod streaming;
pub mod target;
#[cfg(test)]
mod tests;
pub mod tls;

pub use body::{BodyError, read_body, whole};
pub use media_type::is_media_type;
pub use streaming::LongLivedResponse;
pub use target::authority;
