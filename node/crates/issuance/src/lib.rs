//! Issuance of tokens: the key ring, the audit log in which every token is recorded first, and the
//! conditions under which the federation allows the region to issue tokens.

pub mod audit;
pub mod drills;
pub mod issuance_gate;
pub mod issuer;
mod key_lease;
pub mod key_plan;
pub mod key_rotation;
pub mod key_store_watch;
pub mod keyring;
pub mod library_watch;
mod look_schedule;
pub mod refetch;
pub mod revoked_keys;
pub mod secrets;
pub mod start_record;
pub mod statement;
pub mod stored_tokens;
