//! Three nodes of three regions as processes on one machine, and what must not bring them down.
//!
//! Every test forms a federation by invites, does one thing to it, heals it, and asks
//! whether what consensus promises was kept (the invariants). Waiting has a deadline and nothing
//! is measured. Namespaces and mounts need root; without it these tests fail and say so.

mod anchors;
mod approve;
mod clocks;
mod killed;
mod logout;
mod machines;
mod probe;
mod restart;
mod revocation;
mod security_events;
mod several;
mod stand_in;
mod tutorial;

/// What `make test-long` runs.
mod long {
    pub(super) mod abroad;
    mod advice;
    mod alerts;
    mod between_regions;
    pub(super) mod borders;
    mod certificates;
    mod checkpoints;
    mod copies;
    mod database;
    mod disk_full;
    mod diverged;
    mod document;
    mod drills;
    mod erasures;
    mod failover;
    mod failover_keys;
    mod formed;
    mod gateways;
    mod growth;
    mod keys;
    mod logins;
    mod logouts_in_failover;
    mod lost_disk;
    mod lost_region;
    mod machines;
    mod members;
    mod monitoring;
    mod moved;
    mod names;
    mod onward;
    mod partitions;
    mod paused;
    mod recover;
    mod replaced;
    mod residency;
    mod roles;
    mod rolling;
    mod routes_abroad;
    mod rules;
    mod stale;
    mod subjects;
    mod two_regions;
    mod update_under_load;
    mod updates;
}
