//! What can leave a region: one [`Flow`] for each kind of data that each receiver can get.
//!
//! The register, a plan, the terms of an approval and the guarantees all read the same flows, so they
//! cannot disagree. The flows follow from the region's files and the federation document alone. They say
//! what the files *permit*, whether or not another region has approved it yet.
//!
//! [`NOT_COVERED`] lists the ways out that no configuration of this region decides.

mod change;
mod derive;
mod flow;
mod one_basis;
mod one_claim;
mod provider;
mod recipients;
mod register;
#[cfg(test)]
mod register_test;
mod source;
#[cfg(test)]
pub(crate) mod tests;

pub use change::FlowChange;
pub(crate) use derive::{DeclaredExit, derive, field_sources};
pub use flow::{Basis, Data, Exit, Flow, FlowPath, NOT_COVERED, Place, Receiver};
pub use one_basis::{BasisAnswer, BasisDependent};
pub use one_claim::{ClaimAnswer, ClaimQuestion};
pub use provider::{ProviderServer, provider_servers};
pub(crate) use recipients::{Recipient, Recipients};
pub use register::{FlowState, Register, RegisterEntry};
pub(crate) use source::claim_sources;
pub use source::{ClaimSources, Derivation, Source};
