//! What two regions send each other, and how they agree on it.
//!
//! The [`Terms`] of a border or a stand-in follow from the file of the region that sends. Both regions
//! approve them, and tell each other in a signed [`Statement`]. A region acts only on what both its
//! own file and these approvals allow. A change of the federation document needs every active region.
//! [`Agreements`] has the rules for both.

mod changes;
mod copies;
mod guarantees;
mod guests;
mod invites;
mod links;
mod onward;
mod renewal;
mod statement;
mod terms;
#[cfg(test)]
mod tests;

pub use crate::keeping::{Keeping, Recipient};
pub use crate::terms::{BasisTerms, BorderTerms, ClaimTerms, SourceTerms, StandInTerms, Terms};
pub use changes::{ChangeFacts, OpenChange};
pub use copies::{Acceptance, ArrivedCopy, CopyLabel, DepositedRevision, HeldCopy, StandInDuties};
pub use guests::{StandInDecisions, StandIns};
pub use invites::{INVITE_TTL, InvitedRegion};
pub use links::{
    AgreementFacts, Agreements, Approved, Awaited, Link, PROPOSAL_TTL, Progress, Proposal,
};
pub use onward::{HostTerms, OnwardStatement, OnwardTransfer};
pub use renewal::Renewal;
pub use statement::{SignedStatement, Statement};

/// Returns names in backticks, separated by commas. Those of another region become one line of ASCII
/// that cannot leave its backticks.
fn quoted<'a>(names: impl IntoIterator<Item = &'a String>) -> String {
    let escaped = |c: char| match c {
        ' '..='~' if c != '`' => c.to_string(),
        _ => c.escape_unicode().to_string(),
    };
    let quoted = |name: &String| format!("`{}`", name.chars().map(escaped).collect::<String>());
    names.into_iter().map(quoted).collect::<Vec<_>>().join(", ")
}
