//! The users of a provider whose home is a region.
//!
//! A region names a chain of claims, and the first claim that a token has decides. Regions change
//! their users one at a time, so their chains may differ in length, but in nothing else.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter::once,
};

use exequatur_core::region::RegionId;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    claims::Pointer,
    trust::{HomeClaim, UserHome},
};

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
        /// Further claims. Each one counts only for users without all earlier ones.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        otherwise: Vec<ClaimValues>,
        /// True if users without any of the claims belong to the region too.
        missing: bool,
    },
}

/// A claim, and those of its values whose users belong to a region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ClaimValues {
    /// The JSON Pointer (RFC 6901) of the claim.
    pub from: String,
    /// The values.
    pub values: BTreeSet<String>,
}

impl Users {
    /// Returns the users that a chain of claims selects, or `None` if it selects none.
    ///
    /// Claims at the end that select no user are left out, so that the same users compare equal.
    pub(crate) fn from_chain(mut chain: Vec<ClaimValues>, missing: bool) -> Option<Self> {
        while !missing && chain.last().is_some_and(|claim| claim.values.is_empty()) {
            chain.pop();
        }
        let mut chain = chain.into_iter();
        let ClaimValues { from, values } = chain.next()?;
        Some(Self::Claim { from, values, otherwise: chain.collect(), missing })
    }

    /// Returns the claims that select the users, in the order in which they count.
    pub(crate) fn chain(&self) -> Vec<ClaimValues> {
        let Self::Claim { from, values, otherwise, .. } = self else { return Vec::new() };
        let first = ClaimValues { from: from.clone(), values: values.clone() };
        once(first).chain(otherwise.iter().cloned()).collect()
    }

    /// Returns whether the users without any claim of the chain are among them.
    pub(crate) const fn has_missing(&self) -> bool {
        matches!(self, Self::Claim { missing: true, .. })
    }

    /// Returns the users that both contain, or `None` if no user is known to be in both.
    #[must_use]
    pub fn intersect(&self, other: &Self) -> Option<Self> {
        if let (Self::All, users) | (users, Self::All) = (self, other) {
            return Some(users.clone());
        }
        let [short, long] = by_length(self, other);
        let long_chain = long.chain();
        let mut chain = common_start(&short.chain(), &long_chain);
        // Users whom only the rest of the longer chain selects lack all claims of the shorter one.
        let has_rest = short.has_missing() && chain.len() == short.chain().len();
        if has_rest {
            let rest = long_chain.into_iter().skip(chain.len());
            chain.extend(rest);
        }
        Self::from_chain(chain, has_rest && long.has_missing())
    }

    /// Returns whether the chains have different claims at one place.
    pub(crate) fn diverges(&self, other: &Self) -> bool {
        self.chain().iter().zip(other.chain()).any(|(one, other)| one.from != other.from)
    }

    /// Returns whether a user could be in both. Two different claims say nothing about each other.
    pub(super) fn overlaps(&self, other: &Self) -> bool {
        let [_, long] = by_length(self, other).map(Self::chain);
        // A further claim of another region, even without values, would take users from `missing`.
        let is_outrun = |users: &Self| users.has_missing() && users.chain().len() < long.len();
        self.diverges(other)
            || is_outrun(self)
            || is_outrun(other)
            || self.intersect(other).is_some()
    }

    /// Returns whether the users with this value in the first claim are among them.
    pub(crate) fn has_value(&self, value: &str) -> bool {
        matches!(self, Self::Claim { values, .. } if values.contains(value))
    }

    /// Returns the users that do not have this value in the first claim, or `None` if there are none.
    pub(crate) fn without_value(&self, value: &str) -> Option<Self> {
        let mut chain = self.chain();
        let Some(first) = chain.first_mut() else { return Some(Self::All) };
        first.values.remove(value);
        Self::from_chain(chain, self.has_missing())
    }

    pub(crate) fn describe(&self, provider: &str) -> String {
        let chain = self.chain();
        if chain.is_empty() {
            return format!("all users of {provider}");
        }
        let mut groups = Vec::new();
        let mut lacking = String::new();
        for (place, ClaimValues { from, values }) in (1..).zip(&chain) {
            let missing = (self.has_missing() && place == chain.len()).then_some("missing");
            let values = values.iter().map(|value| format!("{value:?}"));
            let values: Vec<String> = values.chain(missing.map(str::to_owned)).collect();
            if !values.is_empty() {
                groups.push(format!("{lacking}whose {from} is {}", values.join(" or ")));
            }
            lacking.extend(["whose ", from.as_str(), " is missing and "]);
        }
        if groups.is_empty() {
            return format!("no users of {provider}");
        }
        format!("the users of {provider} {}", groups.join(", and those "))
    }

    /// Returns the home of a provider's users, from the users of each region. These do not overlap.
    pub(crate) fn homes(regions: &BTreeMap<&RegionId, Self>) -> UserHome {
        if let Some((region, _)) = regions.iter().find(|(_, users)| **users == Self::All) {
            return UserHome::Fixed((*region).clone());
        }
        let longest = regions.values().map(Self::chain).max_by_key(Vec::len).unwrap_or_default();
        let claims = longest.iter().map(|claim| {
            Some(HomeClaim { from: Pointer::new(&claim.from).ok()?, map: BTreeMap::new() })
        });
        let claims = claims.collect::<Option<Vec<_>>>().filter(|claims| !claims.is_empty());
        let Some(mut claims) = claims else { return UserHome::Nowhere };
        let mut missing = None;
        for (region, users) in regions {
            let chain = users.chain();
            // The file of a region that has not joined is not checked yet, and can name other claims.
            let shared = common_start(&chain, &longest).len();
            for (claim, own) in claims.iter_mut().zip(chain).take(shared) {
                claim.map.extend(own.values.into_iter().map(|value| (value, (*region).clone())));
            }
            if users.has_missing() && shared == longest.len() {
                missing.get_or_insert_with(|| (*region).clone());
            }
        }
        UserHome::Claim { claims, missing }
    }
}

/// Returns both, the one with the shorter chain first.
fn by_length<'u>(one: &'u Users, other: &'u Users) -> [&'u Users; 2] {
    if one.chain().len() <= other.chain().len() { [one, other] } else { [other, one] }
}

/// Returns the claims with which both chains begin, each with the values that both have.
fn common_start(one: &[ClaimValues], other: &[ClaimValues]) -> Vec<ClaimValues> {
    let pairs = one.iter().zip(other).take_while(|(one, other)| one.from == other.from);
    let both = pairs.map(|(one, other)| ClaimValues {
        from: one.from.clone(),
        values: &one.values & &other.values,
    });
    both.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A user's value in each claim that the user has.
    type User = BTreeMap<&'static str, &'static str>;

    fn chain(claims: &[(&str, &[&str])], missing: bool) -> Option<Users> {
        let claims = claims.iter().map(|(from, values)| ClaimValues {
            from: (*from).to_owned(),
            values: values.iter().map(ToString::to_string).collect(),
        });
        Users::from_chain(claims.collect(), missing)
    }

    /// Returns every selection by some chains of up to three claims, with the values `x` and `y`.
    fn selections() -> Vec<Users> {
        let mut all = vec![Users::All];
        for order in [&["/a"][..], &["/b"], &["/a", "/b"], &["/a", "/c"], &["/a", "/b", "/c"]] {
            let mut chains: Vec<Vec<(&str, &[&str])>> = vec![Vec::new()];
            for from in order {
                let longer = chains.iter().flat_map(|start| {
                    [&[][..], &["x"], &["y"]]
                        .map(|values| [&start[..], &[(*from, values)]].concat())
                });
                chains = longer.collect();
            }
            for claims in chains {
                all.extend([false, true].into_iter().filter_map(|missing| chain(&claims, missing)));
            }
        }
        all
    }

    fn population() -> Vec<User> {
        let mut all = vec![User::new()];
        for from in ["/a", "/b", "/c"] {
            for user in all.clone() {
                for value in ["x", "y", "unknown"] {
                    all.push(user.clone().into_iter().chain([(from, value)]).collect());
                }
            }
        }
        all
    }

    /// The definition that the operations are compared with.
    fn contains(users: &Users, user: &User) -> bool {
        let decided = users.chain().into_iter().find_map(|ClaimValues { from, values }| {
            user.get(from.as_str()).map(|value| values.contains(*value))
        });
        *users == Users::All || decided.unwrap_or(users.has_missing())
    }

    /// Returns the members of a selection, with one bit for each of the 64 users.
    fn members(users: &Users, population: &[User]) -> u64 {
        population.iter().fold(0, |bits, user| (bits << 1) | u64::from(contains(users, user)))
    }

    fn home_of<'h>(homes: &'h UserHome, user: &User) -> Option<&'h RegionId> {
        let UserHome::Claim { claims, missing } = homes else { panic!("{homes:?}") };
        let decided = claims
            .iter()
            .find_map(|claim| user.get(claim.from.as_str()).map(|value| claim.map.get(*value)));
        decided.unwrap_or(missing.as_ref())
    }

    #[test]
    fn regions_that_do_not_overlap_share_no_user_and_each_gets_exactly_its_own() {
        let population = population();
        let [eu, us] = ["eu", "us"].map(|name| RegionId::new(name).unwrap());
        let selections = selections();
        let mut compatible = 0;
        for (one, other) in selections.iter().flat_map(|a| selections.iter().map(move |b| (a, b))) {
            assert_eq!(one.overlaps(other), other.overlaps(one), "{one:?} {other:?}");
            if one.overlaps(other) {
                continue;
            }
            compatible += 1;
            let homes = Users::homes(&[(&eu, one.clone()), (&us, other.clone())].into());
            for user in &population {
                let home = home_of(&homes, user);
                assert_eq!(
                    (contains(one, user), contains(other, user)),
                    (home == Some(&eu), home == Some(&us)),
                    "{one:?} {other:?} {user:?}"
                );
            }
        }
        assert!(compatible > 1_000, "{compatible}");
    }

    /// A region needs no approval for users that equal their intersection with the approved ones.
    #[test]
    fn an_intersection_has_no_user_that_one_side_lacks() {
        let population = population();
        let selections: Vec<(u64, Users)> =
            selections().into_iter().map(|users| (members(&users, &population), users)).collect();
        for (of_one, one) in &selections {
            assert_eq!(one.intersect(one).as_ref(), Some(one));
            for (of_other, other) in &selections {
                let both = one.intersect(other);
                assert_eq!(both, other.intersect(one));
                let found = both.map_or(0, |both| members(&both, &population));
                assert_eq!(found & !(of_one & of_other), 0, "{one:?} {other:?}");
            }
        }
    }

    #[test]
    fn regions_add_a_claim_one_at_a_time_beginning_with_the_one_that_has_missing() {
        let eu_before = chain(&[("/region", &["eu"])], true).unwrap();
        let us_before = chain(&[("/region", &["us"])], false).unwrap();
        let eu = chain(&[("/region", &["eu"]), ("/country", &["DE"])], true).unwrap();
        let us = chain(&[("/region", &["us"]), ("/country", &["US"])], false).unwrap();
        assert!(eu_before.overlaps(&us));
        assert!(!eu.overlaps(&us_before) && !eu.overlaps(&us));
        // The first step gives users up, and the second takes further ones.
        assert_eq!(eu_before.intersect(&eu), Some(eu));
        assert_eq!(us_before.intersect(&us), Some(us_before));
    }

    #[test]
    fn a_claim_without_values_cannot_take_users_from_the_region_with_missing() {
        let eu = chain(&[("/region", &["eu"])], true).unwrap();
        let us = r#"{"claim":{"from":"/region","values":["us"],"missing":false,
            "otherwise":[{"from":"/sub","values":[]}]}}"#;
        assert!(eu.overlaps(&serde_json::from_str(us).unwrap()));
    }

    #[test]
    fn a_single_claim_has_no_otherwise_in_the_document() {
        let users = chain(&[("/region", &["eu"]), ("/country", &[])], false).unwrap();
        let expected = r#"{"claim":{"from":"/region","values":["eu"],"missing":false}}"#;
        assert_eq!(serde_json::to_string(&users).unwrap(), expected);
    }

    #[test]
    fn the_description_says_which_claims_must_be_missing() {
        let users = chain(&[("/a", &["x"]), ("/b", &[]), ("/c", &["y", "z"])], true).unwrap();
        assert_eq!(
            users.describe("P"),
            "the users of P whose /a is \"x\", and those whose /a is missing and whose /b is missing \
             and whose /c is \"y\" or \"z\" or missing"
        );
    }
}
