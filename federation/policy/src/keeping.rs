//! What a region does with its records of another region's users: how long it keeps them, and who else
//! gets them (GDPR Article 44 calls that an onward transfer).

use std::collections::BTreeSet;

use exequatur_audit::RecordPeriods;
use exequatur_core::time::Ttl;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::content::Fingerprint;

const DAY_SECONDS: u32 = 86_400;

/// The terms on which a region, the host, keeps records of the users of another one. Periods are in seconds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Keeping {
    /// The period of personal parts: `audit.keep`.
    pub keep: u32,
    /// The period in which the host refuses an erasure: `audit.minimum`.
    pub minimum: Option<u32>,
    /// The period of records of requests: `audit.records.requests`.
    pub requests: u32,
    /// The period of records of changes: `audit.records.changes`.
    pub changes: u32,
    /// The archives that get records, and not only hashes.
    pub archives: BTreeSet<Recipient>,
    /// The streams.
    pub streams: BTreeSet<Recipient>,
}

/// An archive or a stream of a host.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct Recipient {
    /// Its name in the host's file.
    pub name: String,
    /// The jurisdiction in which it is.
    pub jurisdiction: String,
    /// The digest of an archive's address. Another place gets all earlier records too, so it is a further
    /// recipient. A stream has none, because its `to` only says where a collector picks the events up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub place: Option<Fingerprint>,
    /// The code of an archive's legal basis. Home approves the archive on that basis, and on no other.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub legal_basis: Option<String>,
}

impl Keeping {
    /// What a region permits with each offer of a border or a stand-in. These are the defaults of `[audit]`,
    /// but they must not follow those: regions of two releases would then disagree on what is approved.
    pub const BASIC: Self = Self {
        keep: 400 * DAY_SECONDS,
        minimum: None,
        requests: 400 * DAY_SECONDS,
        changes: 2_557 * DAY_SECONDS,
        archives: BTreeSet::new(),
        streams: BTreeSet::new(),
    };

    /// Returns the digest by which a region rejects exactly these terms.
    #[must_use]
    pub fn id(&self) -> Fingerprint {
        Fingerprint::of_json(self)
    }

    /// Returns what both permit.
    #[must_use]
    pub fn intersect(&self, other: &Self) -> Self {
        Self {
            keep: self.keep.min(other.keep),
            minimum: self.minimum.min(other.minimum),
            requests: self.requests.min(other.requests),
            changes: self.changes.min(other.changes),
            archives: &self.archives & &other.archives,
            streams: &self.streams & &other.streams,
        }
    }

    /// Returns the periods of a host's records of guests, if their home region has approved these terms.
    /// `own` are the periods for the host's own users.
    #[must_use]
    pub fn limit(&self, own: RecordPeriods) -> RecordPeriods {
        RecordPeriods {
            personal: own.personal.min(Ttl::from_seconds(self.keep)),
            public: own.public.min(Ttl::from_seconds(self.requests)),
            minimum: own.minimum.min(self.minimum.map(Ttl::from_seconds)),
        }
    }

    /// Returns what either permits.
    #[must_use]
    pub fn union(&self, other: &Self) -> Self {
        Self {
            keep: self.keep.max(other.keep),
            minimum: self.minimum.max(other.minimum),
            requests: self.requests.max(other.requests),
            changes: self.changes.max(other.changes),
            archives: &self.archives | &other.archives,
            streams: &self.streams | &other.streams,
        }
    }

    /// Returns whether `other` permits everything that this does.
    #[must_use]
    pub fn is_within(&self, other: &Self) -> bool {
        self.intersect(other) == *self
    }
}
