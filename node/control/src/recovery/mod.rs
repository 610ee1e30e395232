//! The recovery of a region that has lost its database, its key store or its machines.

pub(crate) mod inquiry;

pub use inquiry::{
    Inquirer, NodeFault, RegionAnswer, RegionReport, RegionStanding, ReportedMember,
    SealedRevision, ask_regions,
};
