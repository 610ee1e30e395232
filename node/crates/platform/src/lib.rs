//! The platform layer of a node: clock, randomness, files with secrets, listeners, TLS, logs and
//! metrics.

pub mod blocking;
pub mod clock;
pub mod entropy;
pub mod error_chain;
pub mod failpoints;
pub mod host;
pub mod installation;
pub mod local_file;
pub mod login;
pub mod memory;
pub mod net;
pub mod private_file;
pub mod rate;
pub mod renewed_file;
pub mod seams;
pub mod sync;
pub mod telemetry;
#[cfg(any(test, feature = "testing"))]
pub mod test_certificates;
pub mod text;
pub mod user_file;
