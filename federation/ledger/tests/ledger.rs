//! Tests of the ledger through its public interface: proposals go in, outcomes come out. Each theme
//! has its own file. `world` founds the federation with which the tests begin, and calls `check`
//! before every `apply`.
#![expect(
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    reason = "what these tests cannot find should fail them"
)]
mod ledger {
    mod admission;
    mod ballots;
    mod checkpoints;
    mod config;
    mod copies;
    mod drills;
    mod epochs;
    mod erasures;
    mod failover;
    mod failover_keys;
    mod finality;
    mod genesis;
    mod golden;
    mod required_proposals;

    mod key_room;
    mod keys;
    mod loss;
    mod members;

    mod properties;
    mod recovery;
    mod regions;
    mod revocations;
    mod snapshot;
    mod time;
    mod world;
}
