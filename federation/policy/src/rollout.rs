//! The roll-out of a new version of a region's rules to a share of its subjects.
//!
//! Each subject has a bucket between 0 and [`BUCKETS`], which a keyed digest determines. The new
//! version applies to the buckets below the share. A larger share contains every smaller one, and
//! all nodes of the region compute the same buckets. When the share changes, the subjects between
//! the old and the new share are refused until every node has confirmed the change. So no subject
//! gets two versions at the same time.

mod limits;

use std::fmt;

use exequatur_core::fixed::FixedBytes;
use serde::{Deserialize, Serialize};

use crate::{
    region_policy::{RegionPolicy, Resource},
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
    /// Returns the version of a policy. Operational settings, comments, white space and the keys in
    /// clients' files do not change it.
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

/// The state of a roll-out, which all nodes of the region share.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rollout {
    /// The version that applies to all others.
    pub base: RulesVersion,
    /// The new version.
    pub version: RulesVersion,
    /// The number of buckets with the new version.
    pub share: u16,
    /// The buckets in this range may have another version on nodes that have not confirmed the last
    /// change.
    pub changing: (u16, u16),
    /// The limits at which the roll-out ends by itself.
    pub limits: StopLimits,
    /// The reason why the new version was withdrawn, if it was.
    pub withdrawn: Option<String>,
    /// True if every node has the version before the roll-out installed, after a withdrawal. From
    /// then on, each node applies what it has installed.
    pub is_over: bool,
}

/// The version that applies to a subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Assignment {
    /// The version before the roll-out.
    Base,
    /// The new version.
    New,
    /// None yet: some nodes may still apply another version to this subject.
    Undecided,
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

impl Rollout {
    /// Returns the version for a bucket. `agreed` says that every node has confirmed the last
    /// change.
    #[must_use]
    pub const fn assign(&self, bucket: u16, agreed: bool) -> Assignment {
        let (low, high) = self.changing;
        if !agreed && low <= bucket && bucket < high {
            return Assignment::Undecided;
        }
        if bucket < self.share { Assignment::New } else { Assignment::Base }
    }

    /// Returns the state with another share. `agreed` says that every node has confirmed the
    /// previous change; otherwise nodes can still apply the one before it.
    #[must_use]
    pub fn to_share(&self, share: u16, agreed: bool, withdrawn: Option<String>) -> Self {
        let (low, high) = if agreed { (self.share, self.share) } else { self.changing };
        let changing = (low.min(share), high.max(share));
        Self { share, changing, withdrawn, is_over: false, ..self.clone() }
    }

    /// Returns the versions that apply to some subjects, the new one first.
    pub fn applied(&self) -> impl Iterator<Item = &RulesVersion> {
        let version = self.is_active().then_some(&self.version);
        version.into_iter().chain((self.share < BUCKETS).then_some(&self.base))
    }

    /// Returns whether the new version applies to any subject.
    #[must_use]
    pub const fn is_active(&self) -> bool {
        self.share > 0
    }
}

/// The reason why a version cannot be rolled out to a share of the subjects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StagingError {
    /// The versions differ in tables that cannot depend on the subject.
    #[error(
        "only `claim`, `condition`, `transfer`, `import` and `resource` tables can differ from the \
         installed file: install the file and restart the node"
    )]
    OtherTables,
    /// The versions have other services, or the same services with other clients, keys, tenants or
    /// limits for the age of the view. A node needs them when it starts, and for answers about
    /// tokens, which do not say by which version they were issued.
    #[error(
        "the file adds or removes a `[[resource]]`, or changes its `algorithm`, `exchange_as`, \
         `introspect_as`, `tenant`, `max_staleness`, `on_stale` or `local_max`, which needs a \
         restart: install it in a file of its own first"
    )]
    Resources,
    /// The nodes have no keys for a region that reads tokens of the new version.
    #[error(
        "the file names a region in a `[[transfer]]` or in `introspect_in` that the installed one \
         does not name, which needs a restart: install it in a file of its own first"
    )]
    Regions,
}

impl RegionPolicy {
    /// Returns this policy with the rules of another version, for a part of its subjects. Clients,
    /// providers and the other tables stay as they are.
    pub fn with_rules_from(&self, next: &Self) -> Result<Self, StagingError> {
        if self.fixed_digest != next.fixed_digest {
            return Err(StagingError::OtherTables);
        }
        let is_alike = |(known, next): (&Resource, &Resource)| {
            known.id == next.id
                && known.algorithm == next.algorithm
                && known.exchange_as == next.exchange_as
                && known.introspect_as == next.introspect_as
                && known.tenant == next.tenant
                && known.freshness == next.freshness
        };
        let are_as_many = self.resources.len() == next.resources.len();
        if !are_as_many || !self.resources.values().zip(next.resources.values()).all(is_alike) {
            return Err(StagingError::Resources);
        }
        let readers = self.foreign_readers();
        if next.foreign_readers().keys().any(|region| !readers.contains_key(region)) {
            return Err(StagingError::Regions);
        }
        Ok(Self {
            rules: next.rules.clone(),
            conditions: next.conditions.clone(),
            transfers: next.transfers.clone(),
            imports: next.imports.clone(),
            resources: next.resources.clone(),
            own_digest: next.own_digest,
            rules_digest: next.rules_digest,
            digest: next.digest,
            ..self.clone()
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::config::{SourceFile, compile};

    const FEDERATION: &str = include_str!("../../../region-configs/federation.toml");
    const REGION: &str = include_str!("../../../region-configs/eu-central.toml");
    const JWKS: &str = include_str!("../../../region-configs/clients/orders-api.jwks");

    fn policy(region: &str) -> RegionPolicy {
        let source = |text: &str| SourceFile { name: "x.toml".to_owned(), text: text.to_owned() };
        let read = |_: &str| Ok(JWKS.as_bytes().to_vec());
        compile(&source(region), &source(FEDERATION), &read).unwrap().policy
    }

    fn rollout(before: u16, share: u16) -> Rollout {
        let version = |text: &str| RulesVersion(text.to_owned());
        let begun = Rollout {
            base: version("a"),
            version: version("b"),
            share: before,
            changing: (before, before),
            limits: StopLimits { refusals: 100, errors: 10, delay_us: 1_000 },
            withdrawn: None,
            is_over: false,
        };
        begun.to_share(share, true, None)
    }

    #[test]
    fn subjects_between_two_shares_wait_until_every_node_agrees() {
        for (before, share, bucket, early, agreed) in [
            (0, 0, 7, Assignment::Base, Assignment::Base),
            (0, 500, 499, Assignment::Undecided, Assignment::New),
            (0, 500, 500, Assignment::Base, Assignment::Base),
            (500, 5_000, 499, Assignment::New, Assignment::New),
            (500, 5_000, 500, Assignment::Undecided, Assignment::New),
            (5_000, 0, 4_999, Assignment::Undecided, Assignment::Base),
            (5_000, 0, 5_000, Assignment::Base, Assignment::Base),
            (5_000, BUCKETS, BUCKETS - 1, Assignment::Undecided, Assignment::New),
        ] {
            let rollout = rollout(before, share);
            let found = (rollout.assign(bucket, false), rollout.assign(bucket, true));
            assert_eq!(found, (early, agreed), "{before} {share} {bucket}");
        }
    }

    #[test]
    fn only_rules_about_subjects_can_be_staged() {
        let installed = policy(REGION);
        let change = |from: &str, to: &str| {
            assert!(REGION.contains(from), "{from}");
            let next = policy(&REGION.replacen(from, to, 1));
            installed.with_rules_from(&next).map(|staged| RulesVersion::from_policy(&staged))
        };
        let version = RulesVersion::from_policy(&installed);
        assert!(change("years = 18", "years = 16").is_ok_and(|staged| staged != version));
        assert_eq!(change("# A program that", "# The program that"), Ok(version));
        let readers = "introspect_as = [\"orders-api\"]";
        let abroad = format!("{readers}\nintrospect_in = [\"ap-southeast\"]");
        let stricter = format!("{readers}\non_stale = \"refuse\"");
        for (from, to, fault) in [
            (
                "upstream_ids = [\"gateway\"]",
                "upstream_ids = [\"mail\"]",
                StagingError::OtherTables,
            ),
            (readers, "introspect_as = [\"orders-gateway\"]", StagingError::Resources),
            (readers, stricter.as_str(), StagingError::Resources),
            (readers, abroad.as_str(), StagingError::Regions),
        ] {
            assert_eq!(change(from, to), Err(fault), "{to}");
        }
        let orders = "https://api.eu.example/orders";
        let other = policy(&REGION.replace(orders, "https://api.eu.example/other"));
        assert!(installed.with_rules_from(&other).is_err());
        let mut other = policy(REGION);
        other.resources.get_mut(orders).unwrap().tenant = Some("acme".to_owned());
        assert!(installed.with_rules_from(&other).is_err());
    }

    #[test]
    fn buckets_are_uniform_and_differ_between_versions() {
        let key = PairwiseKey::new(&[7; 32]);
        let bucket = |version: &str, value: &str| {
            let subject = Subject { issuer: "https://login.example.com", tenant: None, value };
            key.rollout_subject(&RulesVersion(version.to_owned()), &subject).bucket()
        };
        let names: Vec<String> = (0..10_000).map(|n| n.to_string()).collect();
        let first = names.iter().filter(|name| bucket("a", name) < 5_000).count();
        assert!((4_820..5_180).contains(&first), "{first} of 10000 are in the first half");
        assert_eq!(bucket("a", "ada"), bucket("a", "ada"));
        assert!(names.iter().any(|name| bucket("a", name) != bucket("b", name)));
    }

    proptest! {
        /// Nodes that have seen different changes never apply different versions to one subject,
        /// whatever the changes were.
        #[test]
        fn no_subject_gets_two_versions_at_a_time(
            shares in prop::collection::vec(0..=BUCKETS, 1..6),
            bucket in 0..BUCKETS,
        ) {
            let mut known = vec![(rollout(0, 0), true)];
            for share in shares {
                // No node has confirmed any of these changes.
                let (last, agreed) = known.last().unwrap().clone();
                known.push((last.to_share(share, agreed, None), false));
            }
            let is_new = |(known, agreed): &(Rollout, bool)| match known.assign(bucket, *agreed) {
                Assignment::New => Some(true),
                Assignment::Base => Some(false),
                Assignment::Undecided => None,
            };
            let mut decided = known.iter().filter_map(is_new);
            let first = decided.next();
            prop_assert!(decided.all(|version| Some(version) == first));
        }
    }
}
