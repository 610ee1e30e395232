//! Data that nodes need about a token and that others must not read: digests of users and sessions,
//! one for each reader, and the sealed trailer that carries them.
//!
//! Everything here is a function of its arguments. Nothing here generates random numbers, stores
//! keys or knows which tokens are revoked. `node/docs/internals/token-exchange.md` defines the format.

mod actors;
mod block;
mod claims_digest;
mod digest;
mod keys;
mod open_error;
mod stored;
#[cfg(test)]
mod tests;

pub use actors::SEALED_ACTORS_CLAIM;
pub use block::{BLOCK_BYTES, KeyVersion, ReaderKey};
pub use claims_digest::ClaimsDigest;
pub use digest::DigestKey;
pub use keys::{SEALED_CLAIM, SEALED_READER_BYTES, SealError, SealKeys, Versions};
pub use open_error::UnsealError;
