//! Residency: decides which claims of a global token a region releases, and records the reasons.

mod apply;
mod border;
mod coarsen;
mod copies;
mod inbound_border;
mod members;
mod names;
mod project;
mod purpose;
mod rule;
mod step;

pub(crate) use border::last_day;
pub use border::{
    BorderLimits, BorderRule, Destination, LegalBasis, LegalBasisCode, expiry_notice,
};
pub use copies::{Copies, CopyFault, GuardedClaims};
pub use inbound_border::{AcceptedBorder, ClaimedBorder, InboundBorder};
pub(crate) use names::{NESTING_MAX, nested_pointer};
pub use names::{
    PRIVATE_PREFIX, claim_path, is_linking_claim, is_protocol_claim, nest, outermost_member,
};
pub use project::{Explanation, Projection, ProjectionFault, ProjectionInput, explain, project};
pub use purpose::{
    BorderPurpose, PURPOSE_TYPE, UnknownDetails, purpose_parameter, requested_purpose,
};
pub use rule::{
    ClaimAction, ClaimClass, ClaimRule, Coarsening, ITEMS_MAX, Join, RuleRequirement, Selector,
    Separator, TEXT_BYTES_MAX, ValueBounds, ValueKind,
};
pub use step::{ClaimOutcome, DropCause, RuleEffect, Step};
