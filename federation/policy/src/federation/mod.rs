//! What the regions of a federation share.
//!
//! Each region's file describes only that region. The [document](FederationDocument) has what all regions
//! have approved of these descriptions. A region acts only on what both its own file and the document
//! allow. [`crate::agreement`] has the rules by which the document [changes](DocumentChange).

mod change;
mod document;
mod homes;
#[cfg(test)]
mod tests;
mod users;

pub use change::DocumentChange;
pub use document::{
    DocumentError, FederationDocument, RTT_MS_MAX, RegionDescription, RegionGateway, RegionProfile,
    RegionRoles,
};
pub use homes::{ProfileFault, provider_beyond};
pub use users::{ClaimValues, Users};

/// Returns a text of another region in a form that is safe on a terminal: one line of ASCII.
pub(crate) fn printable(text: &str) -> String {
    let escaped = |c: char| match c {
        ' '..='~' => c.to_string(),
        _ => c.escape_unicode().to_string(),
    };
    text.chars().map(escaped).collect()
}
