//! What works in the federation: this node's summary for others, their answers, the overview for
//! `exequatur status`, and the status page.

mod federation;
mod inquiries;
mod inventory;
mod page;
mod readiness;
mod reporter;
mod summary;

pub(crate) use federation::FederationWatch;
pub(crate) use inquiries::answer_inquiries;
pub(crate) use page::StatusPage;
pub(crate) use reporter::Reporter;
