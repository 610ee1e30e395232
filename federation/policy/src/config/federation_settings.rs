//! The ledger's settings in `federation.toml`: the regions, and the version of the policy.

use std::{collections::BTreeMap, time::Duration};

use exequatur_core::{
    fixed::{CapacityError, List},
    region::{RegionId, RegionNumber},
};
use exequatur_ledger::{
    IdentityKey, PolicyVersion, REGIONS_MAX, RegionEntry, STAND_INS_MAX, membership::RaftTiming,
};

/// The ledger's settings, which all regions share.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FederationSettings {
    /// The name of the federation.
    pub name: String,
    /// The version of the policy, and the digest of its canonical form, which nodes compare.
    pub policy: PolicyVersion,
    /// The longest round trip between two regions.
    pub max_rtt: Duration,
    /// The regions.
    pub regions: BTreeMap<RegionId, FederationRegion>,
}

/// A region of the ledger.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FederationRegion {
    /// The region's number in the ledger.
    pub number: Option<RegionNumber>,
    /// The key that verifies the region's proposals.
    pub identity: Option<IdentityKey>,
    /// The path of the PEM file with the CA of the region's nodes, as written in the file.
    pub ca: Option<String>,
    /// The regions that may stand in for this region.
    pub stand_ins: Vec<RegionId>,
    /// True if the region cosigns audit checkpoints of other regions.
    pub witness: bool,
    /// True if the leader should be a node of this region.
    pub prefer_leader: bool,
}

/// An error in the ledger's table of regions.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum RegionsTableError {
    #[error(
        "`{stand_in}` is a stand-in of `{region}`, but lacks `number` or `identity` in \
        federation.toml"
    )]
    StandInMissing { region: RegionId, stand_in: RegionId },
    #[error(transparent)]
    TooMany(#[from] CapacityError),
}

impl FederationSettings {
    /// Returns the names of the regions that have a number.
    #[must_use]
    pub fn region_names(&self) -> BTreeMap<RegionNumber, String> {
        let regions = self.regions.iter();
        regions.filter_map(|(name, region)| Some((region.number?, name.to_string()))).collect()
    }

    /// Gives a region its number if no region of the file has one. The region then has a ledger of
    /// its own.
    pub(super) fn number_only(&mut self, region: &RegionId) {
        if self.regions.values().all(|region| region.number.is_none())
            && let Some(region) = self.regions.get_mut(region)
        {
            region.number = Some(RegionNumber::FIRST);
        }
    }

    /// Returns whether a region has a ledger of its own: no other region has a number.
    #[must_use]
    pub fn is_alone(&self, region: &RegionId) -> bool {
        let is_numbered =
            |(id, other): (&RegionId, &FederationRegion)| id != region && other.number.is_some();
        !self.regions.iter().any(is_numbered)
    }

    /// Returns the identity keys of the regions that have a number.
    #[must_use]
    pub fn identities(&self) -> BTreeMap<RegionNumber, IdentityKey> {
        let regions = self.regions.values();
        regions.filter_map(|region| Some((region.number?, region.identity?))).collect()
    }

    /// Returns the Raft timing.
    #[must_use]
    pub fn timing(&self) -> RaftTiming {
        RaftTiming::new(self.max_rtt)
    }

    /// Returns the region with this number.
    #[must_use]
    pub fn region(&self, number: RegionNumber) -> Option<(&RegionId, &FederationRegion)> {
        self.regions.iter().find(|(_, region)| region.number == Some(number))
    }

    /// Returns the regions in the ledger's format, by ascending number. Regions without a number
    /// or an identity key are left out.
    ///
    /// # Errors
    /// A region lacks a value that the ledger needs, or there are too many entries.
    pub fn regions_table(&self) -> Result<List<RegionEntry, REGIONS_MAX>, RegionsTableError> {
        let mut entries = Vec::new();
        for (name, region) in &self.regions {
            let (Some(number), Some(identity)) = (region.number, region.identity) else { continue };
            let (stand_ins, witness) = (self.stand_ins(name, region)?, region.witness);
            entries.push(RegionEntry { region: number, identity, stand_ins, witness });
        }
        entries.sort_by_key(|entry| entry.region);
        Ok(List::new(entries)?)
    }

    fn stand_ins(
        &self,
        name: &RegionId,
        region: &FederationRegion,
    ) -> Result<List<RegionNumber, STAND_INS_MAX>, RegionsTableError> {
        let number = |stand_in: &RegionId| {
            let there = self.regions.get(stand_in).filter(|other| other.identity.is_some());
            let (region, stand_in) = (name.clone(), stand_in.clone());
            let missing = RegionsTableError::StandInMissing { region, stand_in };
            there.and_then(|other| other.number).ok_or(missing)
        };
        let numbers: Vec<RegionNumber> =
            region.stand_ins.iter().map(number).collect::<Result<_, _>>()?;
        Ok(List::new(numbers)?)
    }
}
