//! The users of a provider whose home is a region.

use std::collections::{BTreeMap, BTreeSet};

use exequatur_core::region::RegionId;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{claims::Pointer, trust::UserHome};

/// The users of one provider that belong to a region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Users {
    /// Every user of the provider.
    All,
    /// The users with one of some values in a claim.
    Claim {
        /// The JSON Pointer (RFC 6901) of the claim.
        from: String,
        /// The values.
        values: BTreeSet<String>,
        /// True if users without the claim belong to the region too.
        missing: bool,
    },
}

impl Users {
    /// Returns the users that both contain, or `None` if no user is known to be in both.
    #[must_use]
    pub fn intersect(&self, other: &Self) -> Option<Self> {
        match (self, other) {
            (Self::All, users) | (users, Self::All) => Some(users.clone()),
            (
                Self::Claim { from, values, missing },
                Self::Claim { from: other_from, values: other_values, missing: other_missing },
            ) => {
                let values = values & other_values;
                let missing = *missing && *other_missing;
                let has_users = from == other_from && (missing || !values.is_empty());
                has_users.then(|| Self::Claim { from: from.clone(), values, missing })
            }
        }
    }

    /// Returns whether a user could be in both. Two different claims say nothing about each other.
    pub(super) fn overlaps(&self, other: &Self) -> bool {
        self.intersect(other).is_some() || self.claim() != other.claim()
    }

    /// Returns whether the users with this value in the claim are among them.
    pub(crate) fn has_value(&self, value: &str) -> bool {
        matches!(self, Self::Claim { values, .. } if values.contains(value))
    }

    /// Returns the JSON Pointer of the claim that selects the users.
    #[must_use]
    pub fn claim(&self) -> Option<&str> {
        if let Self::Claim { from, .. } = self { Some(from) } else { None }
    }

    pub(crate) fn describe(&self, provider: &str) -> String {
        let Self::Claim { from, values, missing } = self else {
            return format!("all users of {provider}");
        };
        let values = values.iter().map(|value| format!("{value:?}"));
        let values: Vec<String> = values.chain(missing.then(|| "missing".to_owned())).collect();
        format!("the users of {provider} whose {from} is {}", values.join(" or "))
    }

    /// Returns the home of a provider's users, from the users of each region. These do not overlap.
    pub(crate) fn homes(regions: &BTreeMap<&RegionId, Self>) -> UserHome {
        let mut claim = None;
        let mut map = BTreeMap::new();
        let mut default = None;
        for (region, users) in regions {
            let Self::Claim { from, values, missing } = users else {
                return UserHome::Fixed((*region).clone());
            };
            claim = Pointer::new(from).ok();
            map.extend(values.iter().map(|value| (value.clone(), (*region).clone())));
            default = default.or(missing.then(|| (*region).clone()));
        }
        claim.map_or(UserHome::Nowhere, |from| UserHome::Claim { from, map, missing: default })
    }
}
