//! Logs, metrics and health: the operator's view of a running node.
//!
//! This module never outputs a token, a claim, a request body or a full client address. Labels come
//! from closed lists, so that clients cannot create time series. The module makes no decisions:
//! other modules report numbers and reasons to it.

pub mod address;
pub mod health;
mod log_queue;
pub mod logs;
pub mod metrics;
pub mod operations;
pub mod spans;
pub mod trace;
