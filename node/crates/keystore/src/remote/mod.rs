//! Signs with keys outside the process. This part is the same for every kind of such key store, which
//! it calls the *device*.
//!
//! ```text
//! Signer::sign ─ breaker ─ queue ─ worker thread with a session ─ device ─ verified ─ released
//! ```

mod breaker;
mod failures;
mod http;
mod key;
pub(crate) mod lag;
mod session;
mod session_pool;
mod signer;
mod speed;
mod store;
pub(crate) mod throttling;

use std::time::Duration;

pub(crate) use self::{
    failures::LastFailures,
    http::{RequestThread, client_builder, one_line},
    key::KeyName,
    session::{Input, KeyReference, OpenSession, Request, SigningSession},
    session_pool::{PoolSettings, SessionPool},
    signer::{RemoteSigner, SignerState, WrongSignatures},
    speed::{MEASURED_FOR, examine_speed, measure, per_second},
};
pub use self::{
    key::public_key_from_der,
    store::{Intervals, RemoteStore},
};

/// The default deadline of a call. A device in the network answers in about 10 ms, and a client waits
/// for a few seconds.
pub const DEADLINE_DEFAULT: Duration = Duration::from_secs(2);
