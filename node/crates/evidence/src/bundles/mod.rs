//! Bundles: the audit logs of a region as files, which anyone can verify with public keys alone.
//!
//! A [`BundleExport`] plans the logs, selects their tiles, and writes a tar file. A [`BundleCheck`] reads
//! such a file or an archive, and returns a [`Verdict`]. Both block, as [`crate::auditing`] does.

mod bucket;
mod completeness;
mod export;
mod files;
mod guarantees;
mod plan;
mod selection;
mod verdict;
mod verify;
mod wording;

pub use self::{
    bucket::BucketPlace,
    export::{BundleExport, ExportOutput, LeftOut},
    guarantees::PeriodGuarantees,
    selection::{Selection, SelectionError, Sink},
    verdict::Verdict,
    verify::{BundleCheck, read_keys},
    wording::{describe_loss_start, describe_records},
};
