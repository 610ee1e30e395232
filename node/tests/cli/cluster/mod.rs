//! `exequatur node` and `region`: the built binary against the operator's service, with the region's real audit
//! log and a cluster in memory.

mod actions;
mod entry;
#[path = "../../../operator/src/tests/cluster.rs"]
#[expect(dead_code, reason = "the tests of the service need more of it")]
mod memory;
mod service;
mod status;
