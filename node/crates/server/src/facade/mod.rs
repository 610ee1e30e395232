//! The OAuth endpoints. This module parses requests, collects the data for a decision, calls
//! `exequatur_exchange` for the decision, records it, carries it out, and writes the response. It
//! contains no policy, no key and no SQL.
//!
//! All endpoints share one pipeline, so that no endpoint can omit a common step: parse the form,
//! authenticate the client, apply its rate limit and its block, then run the endpoint.
//!
//! From top to bottom: `router` and `stack` receive requests, and `pipeline` takes them to an endpoint
//! (`token`, `introspect`, `gateway`, `revoke`, `logout`). `public` needs no credentials. All use
//! `call`, `lookup` and `issuer_keys`, which build on `state` and `message`.

mod call;
mod gateway;
mod introspect;
mod issuer_keys;
mod logout;
mod lookup;
mod message;
mod neighbours;
mod pipeline;
mod public;
mod revoke;
mod router;
mod sessions;
pub mod stack;
mod state;
#[cfg(test)]
pub(crate) mod tests;
mod token;

pub(crate) use exequatur_ledger::KeySet;
pub use message::{
    certificates::{AuthorityError, ClientAuthorities},
    error_response::ErrorBody,
    form, request_id,
};
pub(crate) use neighbours::Neighbours;
pub(crate) use revoke::operator::RevokeError;
pub use revoke::operator::{RequestedRevocation, RevocationEffect, RevocationReceipt};
pub(crate) use router::ActiveFacade;
pub use router::{router, stack_refusal_response};
pub use sessions::EndedSessions;
pub use state::{
    Facade,
    documents::{Documents, DocumentsError},
};
pub(crate) use state::{
    ServedRegion, SharedState, cache::CacheMemory, exchanged_tokens::PendingExchanges,
    forgetting::forget_personal_data,
};
