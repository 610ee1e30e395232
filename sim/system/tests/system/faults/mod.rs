//! Faults of what a node stands on: its database, its keys, the issuers it trusts. Each test breaks
//! one of them under a running or starting node, looks at what clients and the log see of it, mends
//! it, and sees the node recover by itself.

mod database_writer;
mod erasure;
/// What `make interop` runs.
mod interop {
    mod vault;
}
mod key_files;
mod lost_machine;
mod metrics;
mod program;
mod provider;
mod pseudonyms;
mod renewed_files;
mod rotation;
mod secrets;
mod silent_library;
mod softhsm;
mod storage_full;
mod store_stopped;
mod unread_log;

use exequatur_lab::harness::{process, region::arguments};
use exequatur_testkit::{
    Lab,
    http::{Answer, HttpRequest},
    request::OAuthRequest,
    wait::{wait_for, wait_until},
};

/// Status and error id of an answer.
fn outcome(answer: &Answer) -> (u16, &str) {
    (answer.status, answer.error_id())
}

fn exchange(lab: &Lab) -> OAuthRequest {
    lab.exchange(&lab.subject_token())
}

/// What `/readyz` says.
fn readiness(lab: &Lab) -> Answer {
    HttpRequest::new("GET", "/readyz").send(lab.operations())
}
