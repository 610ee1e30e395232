//! The results of testing the bucket of an archive, and the warnings that `status` shows for them.
//!
//! An archive is evidence only if its files can be neither deleted nor replaced. A bucket that gives
//! neither guarantee accepts every upload all the same, so the node tests both with a file of its own.

use std::time::Duration;

use exequatur_core::time::UnixTime;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::config::BucketFlaw;

const HOUR: Duration = Duration::from_secs(3_600);

/// The result of a test of a bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BucketProbe {
    /// The time at which the node wrote its file, or tried to.
    pub at: UnixTime,
    /// Whether the bucket has locked that file.
    pub lock: ObjectLock,
    /// What the bucket did with a second write of that file with `If-None-Match: *`.
    pub overwrite: Overwrite,
    /// Whether the server says that it has encrypted that file. It is `None` without `s3.encryption`,
    /// and if the file could not be read.
    pub is_encrypted: Option<bool>,
}

/// The S3 Object Lock of a new file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "state", rename_all = "snake_case")]
pub enum ObjectLock {
    /// The file has a retention that has not ended.
    Locked {
        /// Who is bound by it.
        mode: LockMode,
        /// Its end.
        until: UnixTime,
    },
    /// The file has no such retention.
    Unlocked,
    /// The node cannot tell.
    Unknown {
        /// The reason, for operators.
        reason: String,
    },
}

/// The retention modes of S3 Object Lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum LockMode {
    /// No user can delete the file.
    Compliance,
    /// A user with `s3:BypassGovernanceRetention` can delete it.
    Governance,
}

/// What a bucket does with a write that must not replace a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "state", rename_all = "snake_case")]
pub enum Overwrite {
    /// It keeps the file.
    Refused,
    /// It ignores the condition.
    Accepted,
    /// The node cannot tell.
    Unknown {
        /// The reason, for operators.
        reason: String,
    },
}

impl BucketProbe {
    /// Returns the result for a bucket in which the file could not be written.
    #[must_use]
    pub fn unknown(at: UnixTime, reason: String) -> Self {
        let lock = ObjectLock::Unknown { reason: reason.clone() };
        Self { at, lock, overwrite: Overwrite::Unknown { reason }, is_encrypted: None }
    }

    /// Returns the time after which the node writes its file again. Each locked version stays for years,
    /// so the test is repeated soon only while a missing lock waits for its repair.
    #[must_use]
    pub fn lifetime(&self, accepted: &[BucketFlaw]) -> Duration {
        match self.lock {
            ObjectLock::Unlocked if !accepted.contains(&BucketFlaw::NoLock) => HOUR,
            ObjectLock::Unlocked | ObjectLock::Unknown { .. } => HOUR * 24,
            ObjectLock::Locked { .. } => HOUR * 24 * 7,
        }
    }

    /// Returns a warning with a next step for each flaw that the operators have not accepted. Each one
    /// continues a sentence that begins with the bucket.
    #[must_use]
    pub fn warnings(&self, accepted: &[BucketFlaw]) -> Vec<String> {
        let lock = match &self.lock {
            ObjectLock::Locked { .. } => None,
            ObjectLock::Unlocked => Some(
                "does not lock new files, so they can be deleted: give it Object Lock and a default \
                 retention"
                    .to_owned(),
            ),
            ObjectLock::Unknown { reason } => {
                Some(format!("may not lock new files ({reason}): remove that cause"))
            }
        };
        let overwrite = match &self.overwrite {
            Overwrite::Refused => None,
            Overwrite::Accepted => Some(
                "ignores `If-None-Match`, so a writer can replace a file unnoticed at the moment of \
                 its creation: update the server"
                    .to_owned(),
            ),
            Overwrite::Unknown { reason } => {
                Some(format!("may ignore `If-None-Match` ({reason}): remove that cause"))
            }
        };
        let mut warnings = Vec::new();
        for (flaw, text) in [(BucketFlaw::NoLock, lock), (BucketFlaw::Overwrites, overwrite)] {
            if let Some(text) = text.filter(|_| !accepted.contains(&flaw)) {
                warnings.push(format!("{text}, or add \"{}\" to `s3.accept`", flaw.as_str()));
            }
        }
        if self.is_encrypted == Some(false) {
            let text = "does not confirm that it encrypts files: choose an `s3.encryption` that the \
                        server has, or remove that key";
            warnings.push(text.to_owned());
        }
        warnings
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const AT: UnixTime = UnixTime::from_seconds(1);

    #[test]
    fn each_flaw_warns_until_it_is_accepted() {
        let lock = ObjectLock::Locked { mode: LockMode::Compliance, until: AT };
        let sound = BucketProbe { at: AT, lock, overwrite: Overwrite::Refused, is_encrypted: None };
        assert!(sound.warnings(&[]).is_empty());
        let open =
            BucketProbe { lock: ObjectLock::Unlocked, overwrite: Overwrite::Accepted, ..sound };
        for probe in [open, BucketProbe::unknown(AT, "no answer".to_owned())] {
            assert_eq!(probe.warnings(&[]).len(), 2);
            let left = probe.warnings(&[BucketFlaw::NoLock]).concat();
            assert!(left.contains("\"overwrites\"") && !left.contains("\"no-lock\""), "{left}");
            assert!(probe.warnings(&BucketFlaw::ALL).is_empty());
            let plain = BucketProbe { is_encrypted: Some(false), ..probe };
            assert!(plain.warnings(&BucketFlaw::ALL).concat().contains("`s3.encryption`"));
        }
    }
}
