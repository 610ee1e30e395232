//! `exequatur node` and `region`: the built binary against the admin API, with the region's real audit
//! log and a cluster in memory.

mod actions;
mod entry;
mod memory;
mod service;
mod status;
