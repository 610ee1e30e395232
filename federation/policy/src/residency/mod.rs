//! Residency: decides which claims of a global token a region releases, and records the reasons.

mod apply;
mod coarsen;
mod import;
mod names;
mod project;
mod purpose;
mod rule;
mod step;
mod transfer;

pub use import::{AcceptedTransfer, ClaimedTransfer, ImportRule};
pub(crate) use names::{NESTING_MAX, nested_pointer};
pub use names::{
    PRIVATE_PREFIX, claim_path, is_linking_claim, is_protocol_claim, nest, outermost_member,
};
pub use project::{Explanation, Projection, ProjectionFault, ProjectionInput, explain, project};
pub use purpose::{
    PURPOSE_TYPE, TransferPurpose, UnknownDetails, purpose_parameter, requested_purpose,
};
pub use rule::{
    ClaimAction, ClaimClass, ClaimRule, Coarsening, ITEMS_MAX, Join, RuleRequirement, Selector,
    Separator, ValueBounds, ValueKind,
};
pub use step::{ClaimOutcome, DropCause, RuleEffect, Step};
pub(crate) use transfer::last_day;
pub use transfer::{
    Destination, LegalBasis, LegalBasisCode, TransferLimits, TransferRule, expiry_notice,
};
