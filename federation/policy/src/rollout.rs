//! The roll-out of a new version of a region's rules to a share of its subjects.
//!
//! Each subject has a bucket between 0 and [`BUCKETS`], which a keyed digest determines. The new
//! version applies to the buckets below the share. A larger share contains every smaller one, and
//! all nodes of the region compute the same buckets. When the share changes, the subjects between
//! the old and the new share are refused until every node has confirmed the change. So no subject
//! gets two versions at the same time.

use std::{fmt, time::Duration};

use exequatur_core::{fixed::Fixed, refusal::Refusal};
use serde::{Deserialize, Serialize};

use crate::{
    region_policy::{RegionPolicy, Resource},
    subject::{PairwiseKey, Subject},
};

/// The number of buckets of subjects.
pub const BUCKETS: u16 = 10_000;
/// The number of decisions by both versions after which the limits of a roll-out apply.
const COMPARED_MIN: u64 = 100;
/// The number of decisions after which all earlier ones count half, so that a fault which begins
/// later still ends the roll-out soon.
const COMPARED_MAX: u64 = 10_000;
/// A decision counts with at most this multiple of the limit for additional time, so that a machine
/// that pauses during a few decisions does not end a roll-out.
const PAUSE_FACTOR: u64 = 10;

/// The id of a version of a region's rules: the beginning of their digest, in hexadecimal digits.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct RulesVersion(String);

impl RulesVersion {
    /// Returns the version of a policy. Operational settings, comments, white space and the keys in
    /// clients' files do not change it.
    #[must_use]
    pub fn of(policy: &RegionPolicy) -> Self {
        let [a, b, c, d, e, f, g, h, ..] = policy.rules_digest;
        Self(Fixed([a, b, c, d, e, f, g, h]).to_string())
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

/// The limits at which a roll-out ends by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StopLimits {
    /// The maximum share of requests that only the new version refuses, in hundredths of a percent.
    pub refusals: u16,
    /// The same for requests that it refuses because a condition cannot be evaluated. They do not
    /// count as refusals.
    pub errors: u16,
    /// The maximum additional time of a decision, in microseconds.
    pub delay_us: u32,
}

/// The version that applies to a subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Assigned {
    /// The version before the roll-out.
    Base,
    /// The new version.
    New,
    /// None yet: some nodes may still apply another version to this subject.
    Undecided,
}

/// The measurements of a roll-out on one node. Recent requests count most.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Measured {
    /// The number of requests that both versions decided.
    pub compared: u64,
    /// The number of requests that the old version permitted.
    pub permitted: u64,
    /// The number of these that the new version refused by a rule.
    pub newly_refused: u64,
    /// The number of these for which the new version could not evaluate a condition.
    pub newly_failed: u64,
    /// The total time of the old version's decisions in microseconds.
    pub old_us: u64,
    /// The total time of the new version's decisions in microseconds.
    pub new_us: u64,
}

impl PairwiseKey {
    /// Returns the bucket of a subject in the roll-out of a version. Each version has other
    /// buckets, so that the same people are not always the first.
    #[must_use]
    pub fn bucket(&self, version: &RulesVersion, subject: &Subject<'_>) -> u16 {
        let [a, b, c, d, ..] = self.rollout_digest(version.as_str(), subject);
        // Two bytes would make the lower buckets more likely by a sixth.
        u16::try_from(u32::from_be_bytes([a, b, c, d]) % u32::from(BUCKETS)).unwrap_or_default()
    }
}

impl Rollout {
    /// Returns the version for a bucket. `agreed` says that every node has confirmed the last
    /// change.
    #[must_use]
    pub const fn assign(&self, bucket: u16, agreed: bool) -> Assigned {
        let (low, high) = self.changing;
        if !agreed && low <= bucket && bucket < high {
            return Assigned::Undecided;
        }
        if bucket < self.share { Assigned::New } else { Assigned::Base }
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

impl Measured {
    /// Adds a request that both versions have decided in these times. `new_refusal` is `None` if
    /// the new version permits it.
    pub fn add(
        &mut self,
        limits: &StopLimits,
        old_permits: bool,
        new_refusal: Option<&Refusal>,
        old: Duration,
        new: Duration,
    ) {
        let longest = u64::from(limits.delay_us.max(1)) * PAUSE_FACTOR;
        let counted =
            |took: Duration| u64::try_from(took.as_micros()).unwrap_or(u64::MAX).min(longest);
        if self.compared >= COMPARED_MAX {
            let Self { compared, permitted, newly_refused, newly_failed, old_us, new_us } = self;
            let all = [compared, permitted, newly_refused, newly_failed, old_us, new_us];
            all.into_iter().for_each(|sum| *sum /= 2);
        }
        self.compared += 1;
        self.permitted += u64::from(old_permits);
        if let Some(refusal) = new_refusal.filter(|_| old_permits) {
            self.newly_refused += u64::from(!refusal.is_error());
            self.newly_failed += u64::from(refusal.is_error());
        }
        self.old_us = self.old_us.saturating_add(counted(old));
        self.new_us = self.new_us.saturating_add(counted(new));
    }
}

impl StopLimits {
    /// Returns the reason to withdraw the new version, if a limit is exceeded.
    #[must_use]
    pub fn exceeded(&self, measured: &Measured) -> Option<String> {
        let Measured { compared, permitted, newly_refused, newly_failed, old_us, new_us } =
            *measured;
        // Requests that both versions refuse, such as those with expired tokens, do not count.
        let exceeds = |count: u64, share: u16| {
            let limit = permitted.saturating_mul(share.into());
            permitted >= COMPARED_MIN && count.saturating_mul(BUCKETS.into()) > limit
        };
        if exceeds(newly_failed, self.errors) {
            return Some(format!(
                "the new version cannot evaluate a condition for {newly_failed} of {permitted} \
                 requests"
            ));
        }
        if exceeds(newly_refused, self.refusals) {
            return Some(format!(
                "only the new version refuses {newly_refused} of {permitted} requests"
            ));
        }
        if compared < COMPARED_MIN {
            return None;
        }
        let delay = new_us.saturating_sub(old_us) / compared;
        (delay > self.delay_us.into())
            .then(|| format!("a decision by the new version takes {delay} µs longer"))
    }
}

/// The reason why a version cannot be rolled out to a share of the subjects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotStaged {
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
    pub fn with_rules_of(&self, next: &Self) -> Result<Self, NotStaged> {
        if self.fixed_digest != next.fixed_digest {
            return Err(NotStaged::OtherTables);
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
            return Err(NotStaged::Resources);
        }
        let readers = self.foreign_readers();
        if next.foreign_readers().keys().any(|region| !readers.contains_key(region)) {
            return Err(NotStaged::Regions);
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
    use exequatur_core::refusal::CONDITION_NOT_MET;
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
            (0, 0, 7, Assigned::Base, Assigned::Base),
            (0, 500, 499, Assigned::Undecided, Assigned::New),
            (0, 500, 500, Assigned::Base, Assigned::Base),
            (500, 5_000, 499, Assigned::New, Assigned::New),
            (500, 5_000, 500, Assigned::Undecided, Assigned::New),
            (5_000, 0, 4_999, Assigned::Undecided, Assigned::Base),
            (5_000, 0, 5_000, Assigned::Base, Assigned::Base),
            (5_000, BUCKETS, BUCKETS - 1, Assigned::Undecided, Assigned::New),
        ] {
            let rollout = rollout(before, share);
            let found = (rollout.assign(bucket, false), rollout.assign(bucket, true));
            assert_eq!(found, (early, agreed), "{before} {share} {bucket}");
        }
    }

    #[test]
    fn limits_apply_after_enough_requests() {
        let limits = StopLimits { refusals: 100, errors: 10, delay_us: 1_000 };
        let measured = |compared, newly_refused, new_us| {
            let permitted = compared;
            let measured = Measured {
                compared,
                permitted,
                newly_refused,
                newly_failed: 0,
                old_us: 1_000,
                new_us,
            };
            limits.exceeded(&measured).is_some()
        };
        assert!(!measured(99, 99, 0));
        assert!(!measured(1_000, 10, 0));
        assert!(measured(1_000, 11, 0));
        assert!(!measured(100, 0, 101_000));
        assert!(measured(100, 0, 102_000));
    }

    #[test]
    fn requests_that_both_versions_refuse_hide_no_refusals() {
        let limits = StopLimits { refusals: 100, errors: 10, delay_us: 1_000 };
        let mut measured = Measured::default();
        for request in 0..2_000 {
            let old_permits = request % 20 == 0;
            let new_permits = old_permits && request % 400 != 0;
            let refusal = (!new_permits).then(|| Refusal::from(CONDITION_NOT_MET));
            measured.add(&limits, old_permits, refusal.as_ref(), Duration::ZERO, Duration::ZERO);
        }
        let why = limits.exceeded(&measured);
        assert_eq!(why.as_deref(), Some("only the new version refuses 5 of 100 requests"));
    }

    #[test]
    fn errors_and_refusals_have_separate_limits() {
        let refusal = CONDITION_NOT_MET.because("a policy applies");
        let error = CONDITION_NOT_MET.because_of_error("an attribute is missing".to_owned(), None);
        for (refusals, errors, found, ends) in [
            (BUCKETS, 10, &refusal, false),
            (BUCKETS, 10, &error, true),
            (10, BUCKETS, &refusal, true),
            (10, BUCKETS, &error, false),
        ] {
            let limits = StopLimits { refusals, errors, delay_us: 1_000 };
            let mut measured = Measured::default();
            for _ in 0..COMPARED_MIN {
                measured.add(&limits, true, Some(found), Duration::ZERO, Duration::ZERO);
            }
            assert_eq!(limits.exceeded(&measured).is_some(), ends, "{limits:?} {found:?}");
        }
    }

    #[test]
    fn a_fault_that_begins_later_ends_the_roll_out_soon() {
        let limits = StopLimits { refusals: 100, errors: 10, delay_us: 1_000 };
        let mut measured = Measured::default();
        let mut ends_after = |new_permits: bool| {
            let refusal = (!new_permits).then(|| Refusal::from(CONDITION_NOT_MET));
            measured.add(&limits, true, refusal.as_ref(), Duration::ZERO, Duration::ZERO);
            limits.exceeded(&measured).is_some()
        };
        assert!(!(0..1_000_000).any(|_| ends_after(true)));
        assert!((0..200).any(|_| ends_after(false)));
    }

    #[test]
    fn a_few_pauses_of_the_machine_end_no_roll_out() {
        let limits = StopLimits { refusals: 100, errors: 10, delay_us: 1_000 };
        let ends = |pauses: u64| {
            let mut measured = Measured::default();
            for request in 0..100 {
                let new = Duration::from_secs(if request < pauses { 5 } else { 0 });
                measured.add(&limits, true, None, Duration::ZERO, new);
            }
            limits.exceeded(&measured).is_some()
        };
        assert!(!ends(1));
        assert!(!ends(10));
        assert!(ends(11), "every tenth decision is slow");
    }

    #[test]
    fn only_rules_about_subjects_can_be_staged() {
        let installed = policy(REGION);
        let change = |from: &str, to: &str| {
            assert!(REGION.contains(from), "{from}");
            let next = policy(&REGION.replacen(from, to, 1));
            installed.with_rules_of(&next).map(|staged| RulesVersion::of(&staged))
        };
        let version = RulesVersion::of(&installed);
        assert!(change("years = 18", "years = 16").is_ok_and(|staged| staged != version));
        assert_eq!(change("# A program that", "# The program that"), Ok(version));
        let readers = "introspect_as = [\"orders-api\"]";
        let abroad = format!("{readers}\nintrospect_in = [\"ap-southeast\"]");
        let stricter = format!("{readers}\non_stale = \"refuse\"");
        for (from, to, fault) in [
            ("upstream_ids = [\"gateway\"]", "upstream_ids = [\"mail\"]", NotStaged::OtherTables),
            (readers, "introspect_as = [\"orders-gateway\"]", NotStaged::Resources),
            (readers, stricter.as_str(), NotStaged::Resources),
            (readers, abroad.as_str(), NotStaged::Regions),
        ] {
            assert_eq!(change(from, to), Err(fault), "{to}");
        }
        let orders = "https://api.eu.example/orders";
        let other = policy(&REGION.replace(orders, "https://api.eu.example/other"));
        assert!(installed.with_rules_of(&other).is_err());
        let mut other = policy(REGION);
        other.resources.get_mut(orders).unwrap().tenant = Some("acme".to_owned());
        assert!(installed.with_rules_of(&other).is_err());
    }

    #[test]
    fn places_are_spread_and_differ_between_versions() {
        let key = PairwiseKey::new(&[7; 32]);
        let bucket = |version: &str, value: &str| {
            let subject = Subject { issuer: "https://login.example.com", tenant: None, value };
            key.bucket(&RulesVersion(version.to_owned()), &subject)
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
                Assigned::New => Some(true),
                Assigned::Base => Some(false),
                Assigned::Undecided => None,
            };
            let mut decided = known.iter().filter_map(is_new);
            let first = decided.next();
            prop_assert!(decided.all(|version| Some(version) == first));
        }
    }
}
