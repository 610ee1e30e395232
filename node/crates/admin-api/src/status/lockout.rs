//! The regions whose users are refused, by the answers of the nodes that should serve them.

use exequatur_core::refusal::RefusalId;
use serde::Serialize;

use super::text::printable;
use crate::model::{Overview, RegionOverview};

/// Stands for an error id that this release does not know. The text of another node is not shown.
const UNKNOWN: &str = "unknown";

/// A region whose users are refused, as the machine that refuses the most of them reports it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Lockout {
    /// The home region of the users.
    pub home: String,
    /// The region that refuses them: that one, or its stand-in.
    pub region: String,
    /// The id of the machine's node.
    pub node: String,
    /// The most frequent cause.
    pub error_id: &'static str,
    /// The number of the machine's recent users whom it refuses.
    pub refused: u32,
    /// The number of those whom it serves.
    pub served: u32,
}

impl Lockout {
    /// Returns the lockouts of all regions.
    pub fn find_all(overview: &Overview) -> impl Iterator<Item = Self> {
        overview.regions.iter().filter_map(|home| Self::find(home, overview))
    }

    /// Returns the lockout of a region's users. Only the region that serves them now speaks for them.
    #[must_use]
    pub fn find(home: &RegionOverview, overview: &Overview) -> Option<Self> {
        let serving = if home.serves { home } else { overview.region(home.served_by.as_ref()?)? };
        let reports = serving.nodes.iter().filter_map(|(node, answer)| {
            Some((node, answer.as_ref()?.refused_users.get(&home.region)?))
        });
        let (node, worst) = reports.max_by_key(|(_, users)| users.refused)?;
        Some(Self {
            home: home.region.clone(),
            region: serving.region.clone(),
            node: node.clone(),
            error_id: known_id(&worst.error_id),
            refused: worst.refused,
            served: worst.served,
        })
    }

    /// Describes the lockout in one line, with its cause and the remedy.
    #[must_use]
    pub fn describe(&self, overview: &Overview) -> String {
        let Self { home, region, node, error_id, refused, served } = self;
        let whose = if home == region { String::new() } else { format!(" of {home}") };
        let cause = RefusalId::find(error_id)
            .map(|id| format!(" {} {}", id.description(), id.remedy()))
            .unwrap_or_default();
        printable(&format!(
            "{region} REFUSES USERS{whose}: {refused} of {} recent users on {}, most often with \
             `{error_id}`.{cause}",
            refused.saturating_add(*served),
            overview.names().label(node),
        ))
    }
}

/// Returns an error id from another node's answer, if the catalogue has it.
pub(super) fn known_id(error_id: &str) -> &'static str {
    RefusalId::find(error_id).map_or(UNKNOWN, RefusalId::as_str)
}
