//! Tests with three nodes on loopback, with real TLS and real consensus, that must withstand faults
//! and attacks.

mod cluster;
mod federation;
mod identity;
mod long;
mod messages;
mod paths;
mod probes;
mod proxy;
mod raw;
mod snapshots;
mod store;
mod streams;
