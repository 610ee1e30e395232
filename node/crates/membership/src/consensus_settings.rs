//! Gives consensus the parts of the federation document that it uses. Consensus does not read the
//! document itself, so that a new key of the configuration does not rebuild Raft.

use std::collections::BTreeMap;

use exequatur_consensus::{
    identity::{FoundingError, GenesisSettings},
    peer::KnownRegion,
};
use exequatur_core::region::RegionId;
use exequatur_policy::federation::{FederationDocument, RegionDescription};

/// Returns what the connections between nodes must know of each region, by the region's name.
#[must_use]
pub fn peer_regions(document: &FederationDocument) -> BTreeMap<RegionId, KnownRegion> {
    let known = |(name, region): (&RegionId, &RegionDescription)| {
        let known = KnownRegion {
            number: region.number,
            identity: region.identity,
            ca: region.roles.ca.clone(),
            prefer_leader: region.roles.prefer_leader,
            is_tiebreaker: region.profile.tiebreaker,
        };
        (name.clone(), known)
    };
    document.regions.iter().map(known).collect()
}

/// Returns the settings with which a ledger for this document begins.
///
/// # Errors
/// The document has more regions than a ledger.
pub fn genesis_settings(document: &FederationDocument) -> Result<GenesisSettings, FoundingError> {
    Ok(GenesisSettings { policy: document.policy(), regions: document.regions_table()? })
}
