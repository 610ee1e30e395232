//! The Token Status List of a region (draft-ietf-oauth-status-list-21), as pure functions: the
//! array of statuses and its compressed text, and the claims of the signed list.
//!
//! This module does not decide which tokens are revoked, when a list is published or who signs it.

mod array;
mod claims;
mod marks;
mod reference;
#[cfg(test)]
mod vectors_test;

pub use array::{ARRAY_BYTES_MAX, StatusArray, StatusListError, StatusSize};
pub use claims::{MEDIA_TYPE, Publication, uri};
pub use marks::Marks;
pub use reference::{LIST_SIZE, ListId, StatusClaim, StatusReference};
