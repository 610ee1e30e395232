//! The roll-out of a new version of a region's rules to a share of its subjects.
//!
//! Each subject has a bucket between 0 and [`BUCKETS`], which a keyed digest determines. The new
//! version applies to the buckets below the share. A larger share contains every smaller one, and
//! all nodes of the region compute the same buckets. While the share changes, a subject may get both
//! versions for a second.

mod limits;

use std::fmt;

use exequatur_core::fixed::FixedBytes;
use serde::{Deserialize, Serialize};

use crate::{
    region_policy::RegionPolicy,
    subject::{PairwiseKey, Subject},
};

pub use limits::{ComparedDecisions, StopLimits, SubjectWindow};

/// The number of buckets of subjects.
pub const BUCKETS: u16 = 10_000;

/// The id of a version of a region's rules: the beginning of their digest, in hexadecimal digits.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct RulesVersion(String);

impl RulesVersion {
    /// Returns the version of a policy. Only claim rules, conditions and the claims of resources
    /// change it.
    #[must_use]
    pub fn from_policy(policy: &RegionPolicy) -> Self {
        let [a, b, c, d, e, f, g, h, ..] = policy.rules_digest;
        Self(FixedBytes([a, b, c, d, e, f, g, h]).to_string())
    }

    /// Returns the id as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for RulesVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A subject in the roll-out of one version: the beginning of a keyed digest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RolloutSubject(pub u64);

impl RolloutSubject {
    /// Returns the subject's bucket, which is below [`BUCKETS`].
    #[must_use]
    pub fn bucket(self) -> u16 {
        u16::try_from(self.0 % u64::from(BUCKETS)).unwrap_or_default()
    }
}

impl PairwiseKey {
    /// Returns the digest of a subject in the roll-out of a version. Each version has other digests,
    /// so that the same people are not always the first.
    #[must_use]
    pub fn rollout_subject(&self, version: &RulesVersion, subject: &Subject<'_>) -> RolloutSubject {
        let [a, b, c, d, e, f, g, h, ..] = self.rollout_digest(version.as_str(), subject);
        RolloutSubject(u64::from_be_bytes([a, b, c, d, e, f, g, h]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_share_gets_about_its_part_of_the_subjects_and_each_version_other_ones() {
        let key = PairwiseKey::new(&[7; 32]);
        let in_share = |version: &str| -> Vec<u32> {
            let version = RulesVersion(version.to_owned());
            let is_in = |number: &u32| {
                let value = number.to_string();
                let subject = Subject { issuer: "https://id.example", tenant: None, value: &value };
                key.rollout_subject(&version, &subject).bucket() < BUCKETS / 20
            };
            (0..10_000).filter(is_in).collect()
        };
        let first = in_share("a");
        let second = in_share("b");
        assert!((400..600).contains(&first.len()), "{}", first.len());
        assert!(first.iter().filter(|number| second.contains(number)).count() < 60);
    }
}
