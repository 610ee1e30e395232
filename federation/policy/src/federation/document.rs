//! The federation document: the regions, as all of them have approved them. Nodes generate it, and
//! the ledger has its version and its digest. Its canonical form is JSON without white space, with
//! the members in the order of these types and the keys of maps in ascending order.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use exequatur_core::{
    fixed::{CapacityError, FixedBytes, List},
    issuer::tiebreaker_issuer,
    region::{Jurisdiction, RegionId, RegionNumber},
};
use exequatur_ledger::{
    IdentityKey, PolicyVersion, REGIONS_MAX, RegionEntry, STAND_INS_MAX, identity_text,
    membership::RaftTiming,
};
use exequatur_verify::jose::sha256;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Users, printable};
use crate::{
    claims::Pointer,
    naming::{is_name, shortened},
    url::{RemoteUrl, normal_origin},
};

/// The maximum round-trip time in milliseconds. With this value, a failover takes almost two
/// minutes.
pub const RTT_MS_MAX: u32 = 5_000;
/// The length in bytes beyond which the parser's error, which quotes keys and values, is cut.
const QUOTED_BYTES_MAX: usize = 400;

/// The regions of a federation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct FederationDocument {
    /// The name of the federation.
    pub name: String,
    /// The version, from 1. Each change adds one.
    pub version: u64,
    /// The highest number of a region that has left. No other region gets it, or a lower one.
    pub retired: u16,
    /// The regions.
    pub regions: BTreeMap<RegionId, RegionDescription>,
}

/// One region of the document.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RegionDescription {
    /// The region's number in the ledger. No other region ever gets it.
    pub number: RegionNumber,
    /// The key that verifies what the region signs; `None` before `exequatur init`.
    #[serde(with = "identity_text")]
    #[schemars(schema_with = "identity_text::schema")]
    pub identity: Option<IdentityKey>,
    /// What every region approves.
    pub profile: RegionProfile,
    /// What the region decides by itself.
    pub roles: RegionRoles,
}

/// The part of a description that changes only if every region approves.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RegionProfile {
    /// The region's jurisdiction.
    pub jurisdiction: Jurisdiction,
    /// `iss` of the region's tokens.
    pub issuer: String,
    /// The region's users, by the issuer of their provider.
    pub users: BTreeMap<String, Users>,
    /// The longest round trip to another region, in milliseconds.
    pub max_rtt_ms: u32,
    /// True if the region only votes and witnesses: it has no users, borders or stand-ins, and
    /// stands in for no region.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub tiebreaker: bool,
}

/// The part of a description that follows the region's file. A new stand-in has approved it before.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RegionRoles {
    /// The regions that may stand in for this one.
    pub stand_ins: BTreeSet<RegionId>,
    /// The PEM certificates of the CAs that certify the region's nodes, as its identity key does.
    pub ca: Option<String>,
    /// True if the region cosigns audit checkpoints of other regions.
    pub witness: bool,
    /// True if the leader should be a node of this region.
    pub prefer_leader: bool,
    /// The region's gateway, if those of other regions may forward requests to it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gateway: Option<RegionGateway>,
}

/// The gateway to which other regions forward the requests of a region's users.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RegionGateway {
    /// The origin at which other gateways reach it: `https://host[:port]`, or plain HTTP on loopback.
    pub address: String,
    /// The regions whose gateways may forward requests. A region may only while it has this jurisdiction.
    pub forwarded_by: BTreeMap<RegionId, Jurisdiction>,
}

impl RegionGateway {
    /// Returns whether a text can be [`Self::address`]. Other regions write it into the files of their
    /// gateways, and send tokens there.
    pub(crate) fn is_address(text: &str) -> bool {
        RemoteUrl::issuer(text).is_ok() && normal_origin(text).is_some_and(|normal| normal == text)
    }
}

/// The reason why a text or a change does not give a valid document.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum DocumentError {
    #[error("it is not a federation document: {0}")]
    Malformed(String),
    #[error("a federation has 1 to {REGIONS_MAX} regions")]
    Size,
    #[error("`{region}` has {fault}")]
    Invalid { region: RegionId, fault: &'static str },
    #[error("`{one}` and `{other}` have the same {what}")]
    Shared { one: RegionId, other: RegionId, what: &'static str },
    #[error(
        "`{one}` and `{other}` could have the same users of {provider}: `home_region` of both must \
         name the same claims in the same order, with different values. Only one can have \
         `missing = \"here\"`, and that one must name every claim in `otherwise` of the other"
    )]
    SharedUsers { one: RegionId, other: RegionId, provider: String },
    #[error("`{0}` has joined already, with another number")]
    Joined(RegionId),
    #[error("the federation has no region `{0}`")]
    Unknown(RegionId),
}

impl RegionDescription {
    /// The maximum size of a description as JSON, in bytes.
    pub(crate) const BYTES_MAX: usize = 16 * 1024;

    /// Returns the size of the description as JSON, also if `exequatur init` has yet to add the identity key.
    pub(crate) fn size_with_identity(&self) -> usize {
        /// What the longest text of an identity key adds.
        const IDENTITY_BYTES: usize = 49;
        self.to_json().len() + if self.identity.is_some() { 0 } else { IDENTITY_BYTES }
    }

    /// Returns the description as the document has it.
    #[must_use]
    pub fn to_json(&self) -> String {
        // All keys of its maps are texts.
        serde_json::to_string(self).unwrap_or_default()
    }
}

impl FederationDocument {
    /// Reads and checks a document.
    ///
    /// # Errors
    /// The text is no document, or its regions contradict each other.
    pub fn parse(text: &str) -> Result<Self, DocumentError> {
        let malformed =
            |error: serde_json::Error| printable(&shortened(&error.to_string(), QUOTED_BYTES_MAX));
        let document: Self =
            serde_json::from_str(text).map_err(malformed).map_err(DocumentError::Malformed)?;
        document.check()?;
        Ok(document)
    }

    /// Returns the canonical form.
    #[must_use]
    pub fn canonical(&self) -> String {
        // All keys of its maps are texts.
        serde_json::to_string(self).unwrap_or_default()
    }

    /// Returns the version and the SHA-256 digest of the canonical form, as the ledger has them.
    #[must_use]
    pub fn policy(&self) -> PolicyVersion {
        let digest = FixedBytes(sha256(self.canonical().as_bytes()));
        PolicyVersion { digest, version: self.version }
    }

    /// Returns whether no other region has an identity key. The file of this one then needs no approval.
    #[must_use]
    pub fn is_alone(&self, region: &RegionId) -> bool {
        self.regions.iter().all(|(name, other)| name == region || other.identity.is_none())
    }

    /// Returns the number after those of all present and past regions, and after `taken`.
    #[must_use]
    pub fn next_number(&self, taken: impl Iterator<Item = RegionNumber>) -> Option<RegionNumber> {
        let numbers = self.regions.values().map(|region| region.number).chain(taken);
        let highest = numbers.map(RegionNumber::number).fold(self.retired, u16::max);
        RegionNumber::new(highest.checked_add(1)?)
    }

    /// Returns the names of the regions by number.
    #[must_use]
    pub fn region_names(&self) -> BTreeMap<RegionNumber, String> {
        self.regions.iter().map(|(name, region)| (region.number, name.to_string())).collect()
    }

    /// Returns the identity keys of the regions.
    #[must_use]
    pub fn identities(&self) -> BTreeMap<RegionNumber, IdentityKey> {
        self.regions.values().filter_map(|region| Some((region.number, region.identity?))).collect()
    }

    /// Returns the Raft timing, which the longest round trip of any region determines.
    #[must_use]
    pub fn timing(&self) -> RaftTiming {
        let longest = self.regions.values().map(|region| region.profile.max_rtt_ms).max();
        RaftTiming::new(Duration::from_millis(longest.unwrap_or(1).into()))
    }

    /// Returns the region with this number.
    #[must_use]
    pub fn region(&self, number: RegionNumber) -> Option<(&RegionId, &RegionDescription)> {
        self.regions.iter().find(|(_, region)| region.number == number)
    }

    /// Returns whether the document has this region as a [tiebreaker](RegionProfile::tiebreaker).
    #[must_use]
    pub fn is_tiebreaker(&self, region: &RegionId) -> bool {
        self.regions.get(region).is_some_and(|region| region.profile.tiebreaker)
    }

    /// Returns the name of a region with its jurisdiction, for sentences.
    pub(super) fn label(&self, region: &RegionId) -> String {
        match self.regions.get(region) {
            Some(known) => format!("{region} ({})", known.profile.jurisdiction),
            None => region.to_string(),
        }
    }

    /// Returns the regions in the ledger's format, by ascending number. Those without an identity
    /// key are left out.
    ///
    /// # Errors
    /// There are too many entries.
    pub fn regions_table(&self) -> Result<List<RegionEntry, REGIONS_MAX>, CapacityError> {
        let mut entries = Vec::new();
        for RegionDescription { number, identity, roles, .. } in self.regions.values() {
            let Some(identity) = *identity else { continue };
            let stand_ins = roles.stand_ins.iter().filter_map(|name| self.regions.get(name));
            let stand_ins =
                stand_ins.filter(|region| region.identity.is_some()).map(|region| region.number);
            let stand_ins = List::new(stand_ins.collect())?;
            let witness = roles.witness;
            entries.push(RegionEntry { region: *number, identity, stand_ins, witness });
        }
        entries.sort_by_key(|entry| entry.region);
        List::new(entries)
    }

    /// Checks each region, and compares the regions with each other.
    ///
    /// # Errors
    /// Returns the first fault.
    pub fn check(&self) -> Result<(), DocumentError> {
        if !is_name(&self.name) {
            return Err(DocumentError::Malformed("its name is not valid".to_owned()));
        }
        if !(1..=REGIONS_MAX).contains(&self.regions.len()) {
            return Err(DocumentError::Size);
        }
        for (place, (name, region)) in self.regions.iter().enumerate() {
            if let Some(fault) = self.fault(name, region) {
                return Err(DocumentError::Invalid { region: name.clone(), fault });
            }
            for (other_name, other) in self.regions.iter().take(place) {
                compare((other_name, other), (name, region))?;
            }
        }
        Ok(())
    }

    fn fault(&self, name: &RegionId, region: &RegionDescription) -> Option<&'static str> {
        let RegionDescription { profile, roles, .. } = region;
        let is_other = |region: &RegionId| region != name && self.regions.contains_key(region);
        let mut claims = profile.users.values().flat_map(Users::chain);
        if RemoteUrl::issuer(&profile.issuer).is_err() || profile.issuer.ends_with('/') {
            Some("an issuer that is no https URL, or that ends in a slash")
        } else if region.identity.is_some_and(|key| key.to_public().is_err()) {
            Some("an identity key that is not valid")
        } else if !(1..=RTT_MS_MAX).contains(&profile.max_rtt_ms) {
            Some("a `max_rtt_ms` that is out of range")
        } else if claims.any(|claim| Pointer::new(&claim.from).is_err()) {
            Some("a claim for its users that is no JSON Pointer")
        } else if roles.stand_ins.len() > STAND_INS_MAX || !roles.stand_ins.iter().all(is_other) {
            Some("too many stand-ins, or one that is no other region")
        } else if profile.tiebreaker != (profile.issuer == tiebreaker_issuer(name.as_str())) {
            Some("an issuer that does not fit `tiebreaker`")
        } else if profile.tiebreaker && !(profile.users.is_empty() && roles.stand_ins.is_empty()) {
            Some("users or stand-ins, although it is a tiebreaker")
        } else if roles.stand_ins.iter().any(|stand_in| self.is_tiebreaker(stand_in)) {
            Some("a tiebreaker as its stand-in")
        } else if roles.gateway.as_ref().is_some_and(|own| !RegionGateway::is_address(&own.address))
        {
            Some("a gateway whose address is no https origin")
        } else if region.to_json().len() > RegionDescription::BYTES_MAX {
            Some("more than 16 KiB of users and certificates")
        } else {
            None
        }
    }
}

fn compare(
    (one, first): (&RegionId, &RegionDescription),
    (other, second): (&RegionId, &RegionDescription),
) -> Result<(), DocumentError> {
    let one = one.clone();
    let other = other.clone();
    let shared = [
        ("number", first.number == second.number),
        ("issuer", first.profile.issuer == second.profile.issuer),
        ("identity key", first.identity.is_some() && first.identity == second.identity),
    ];
    if let Some((what, _)) = shared.into_iter().find(|(_, is_same)| *is_same) {
        return Err(DocumentError::Shared { one, other, what });
    }
    // Each user has one home region, which alone may read the user's token.
    let overlaps = |(provider, users): &(&String, &Users)| {
        second.profile.users.get(*provider).is_some_and(|theirs| users.overlaps(theirs))
    };
    match first.profile.users.iter().find(overlaps) {
        Some((provider, _)) => {
            Err(DocumentError::SharedUsers { one, other, provider: printable(provider) })
        }
        None => Ok(()),
    }
}
