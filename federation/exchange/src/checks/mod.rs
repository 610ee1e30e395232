//! The checks that every grant shares. Each can only refuse a request or restrict its result.

pub(crate) mod acting;
pub(crate) mod actor;
pub(crate) mod authentication;
pub(crate) mod crossing;
pub(crate) mod release;
pub(crate) mod requester;
pub(crate) mod restrictions;
pub(crate) mod revocation_check;
pub(crate) mod scope;
pub(crate) mod target;

pub use crossing::Crossing;
pub use target::{TokenTarget, inferred_resource};
