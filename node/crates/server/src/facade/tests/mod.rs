//! Tests of what holds for all endpoints.

mod blocked;
pub(crate) mod failover;
mod faults;
mod forged;
mod freshness;
mod junk;
mod keyless;
pub(crate) mod lab;
#[expect(dead_code, reason = "the ledger's own tests need more of it")]
#[path = "../../../../../../federation/ledger/tests/ledger/world.rs"]
mod ledger;
mod lockout;
mod rates;
mod room;
