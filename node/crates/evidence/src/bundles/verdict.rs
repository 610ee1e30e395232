//! Says what a bundle proves, what it lacks, and what no bundle can show.

use exequatur_archive::{Completeness, Findings, WindowRow};
use exequatur_platform::{clock::rfc3339, text::count_with_noun};
use serde::Serialize;

use super::{
    completeness::{self, NOT_CHECKED, RESTORE},
    guarantees::PeriodGuarantees,
    wording::{
        COMMAND, describe_checkpoint, describe_records, describe_window, name_logs, name_ranges,
        name_records,
    },
};
use crate::auditing::{AuditError, Failure};

/// What no bundle shows.
const UNPROVABLE: [&str; 2] = [
    "that a node which an attacker controlled recorded everything",
    "that what a node recorded was true, including its time",
];
/// What a log without cosignatures does not show.
const UNWITNESSED: &str = "that a region without cosignatures has shown no other log to others";
/// What a log does not show if at most half of the witnesses have cosigned it.
const FEW_WITNESSES: &str = "that a region and the few that have cosigned its log have not shown \
                             another log to others: `--quorum` demands more cosignatures";

/// What even a complete period lacks.
const STAND_INS: &str = "what a stand-in has issued for a region's users, unless the bundle has the stand-in's logs too";

/// The findings about a bundle, and the same in lists of sentences.
#[derive(Serialize)]
pub struct Verdict {
    /// What the verifier has found in each log.
    #[serde(flatten)]
    pub findings: Findings,
    /// The verdict on the period, or `None` if there is no period.
    pub completeness: Option<Completeness>,
    /// The same in sentences.
    pub conclusion: Vec<String>,
    /// The guarantees that were in force in the period, or `None` if there is no period.
    pub guarantees: Option<PeriodGuarantees>,
    /// What the signatures and hashes prove.
    pub proven: Vec<String>,
    /// The records and logs that the bundle lacks.
    pub not_in_the_file: Vec<String>,
    /// The times in which a stand-in could sign under the issuer of a region of the bundle, according
    /// to the keys. With a period, these are the ones that overlap it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub failover_windows: Vec<WindowRow>,
    /// What no verification of these files can show.
    pub unprovable: Vec<&'static str>,
    /// The logs of the bundle that `--log` or `--region` has left out.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub not_checked: Vec<String>,
    /// How the keys in an archive differ from those of `--keys`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub key_differences: Vec<String>,
    /// The archive's own keys with their fingerprints, if they were used because `--keys` was not given.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unconfirmed_keys: Option<Vec<String>>,
}

impl Verdict {
    pub(crate) fn new(findings: Findings, completeness: Option<Completeness>) -> Self {
        let mut proven = Vec::new();
        let mut lacking = Vec::new();
        let mut unprovable = UNPROVABLE.to_vec();
        for log in &findings.logs {
            let mut facts = vec![describe_checkpoint(log)];
            let continues =
                format!("it continues the earlier checkpoint of size {}", log.continues);
            facts.extend((log.continues > 0).then_some(continues));
            facts.extend(describe_records(log));
            facts.extend(log.losses.iter().map(|loss| {
                format!("record {} says that log {} {}", loss.record, loss.of_log, loss.gap)
            }));
            proven.extend(facts.iter().map(|fact| format!("{}: {fact}", log.path)));
            if !log.absent.is_empty() {
                let unnamed = if log.deleted.is_empty() {
                    ""
                } else {
                    ", which no record in it names as deleted"
                };
                lacking.push(format!("{}: {}{unnamed}", log.path, name_ranges(&log.absent)));
            }
            let removed = log.lacking_promised();
            if !removed.is_empty() {
                lacking.push(format!(
                    "{}: of these, the archive is meant to have {}, and nothing in it has expired; they were \
                     removed, or are withheld until another region approves the archive",
                    log.path,
                    name_ranges(&removed)
                ));
            }
            if !log.deleted.is_empty() {
                let deleted = name_ranges(&log.deleted);
                lacking.push(format!(
                    "{}: {deleted}, which the region has recorded as deleted",
                    log.path
                ));
            }
            if log.expired_before > 0 {
                lacking.push(format!(
                    "{}: what it lacks of {} counts as expired; nothing shows who has removed the files",
                    log.path,
                    name_records(&(0..log.expired_before))
                ));
            }
            if let Some(size) = log.unwitnessed_size {
                lacking.push(format!(
                    "{}: enough cosignatures for {}; the newer tree heads have fewer, so these were not verified",
                    log.path,
                    name_records(&(log.size..size))
                ));
            }
            if let Some(end) = log.named_until {
                lacking.push(format!(
                    "{}: a checkpoint that covers record {}, which a deletion names; without one, no record \
                     of this log counts as deleted",
                    log.path,
                    end - 1
                ));
            }
            if log.without_leaves > 0 && log.expired_before == 0 {
                let count = count_with_noun(log.without_leaves, "record");
                lacking
                    .push(format!("{}: the leaves of {count} from before the archive", log.path));
            }
            if log.anchored > log.size {
                let later = name_records(&(log.size..log.anchored));
                lacking.push(format!("{}: {later}, which the keys say that the log has", log.path));
            }
        }
        lacking.extend(findings.missing_logs.iter().map(|log| format!("{log}: the whole log")));
        lacking.extend(findings.expired_logs.iter().map(|log| {
            format!("{log}: the whole log, which is absent from the archive and may have expired")
        }));
        lacking.extend(findings.unwitnessed_logs.iter().map(|log| {
            format!("{log}: enough cosignatures, so it was not verified; the period does not need this log")
        }));
        lacking.extend(findings.later_logs.iter().map(|log| {
            format!(
                "{}: the whole log, which began after {}; the bundle reaches until {}",
                log.path,
                rfc3339(log.began_after),
                rfc3339(log.bundle_until)
            )
        }));
        let without_log = findings.missing_regions.iter().chain(&findings.expired_regions);
        lacking.extend(without_log.map(|name| format!("{name}: any log that can be verified")));
        lacking.extend(findings.other_regions.iter().map(|name| name_logs(name)));
        lacking.push(STAND_INS.to_owned());
        lacking
            .push("records after the checkpoints, and the personal part of each record".to_owned());
        if findings.logs.iter().any(|log| log.cosigners.is_empty()) {
            unprovable.push(UNWITNESSED);
        }
        if findings.logs.iter().any(|log| (1..=log.witnesses / 2).contains(&log.cosigners.len())) {
            unprovable.push(FEW_WITNESSES);
        }
        let conclusion = match &completeness {
            Some(found) => completeness::describe(found, &findings),
            None => vec![NOT_CHECKED.to_owned()],
        };
        Self {
            findings,
            completeness,
            conclusion,
            guarantees: None,
            proven,
            not_in_the_file: lacking,
            failover_windows: Vec::new(),
            unprovable,
            not_checked: Vec::new(),
            key_differences: Vec::new(),
            unconfirmed_keys: None,
        }
    }

    /// Adds those of the windows that concern a region with a verified log.
    pub(crate) fn name_windows(&mut self, mut windows: Vec<WindowRow>) {
        let logs = &self.findings.logs;
        windows.retain(|window| logs.iter().any(|log| log.path.region == window.region));
        self.conclusion.extend(windows.iter().map(describe_window));
        self.failover_windows = windows;
    }

    /// Returns a line for each refused log, with the reason.
    #[must_use]
    pub fn refusals(&self) -> Vec<String> {
        self.findings
            .refused
            .iter()
            .map(|log| format!("log {}: {}", log.path, log.reason))
            .collect()
    }

    /// Fails if a log is refused, or if the keys are not confirmed.
    pub(crate) fn check_trust(&self) -> Result<(), AuditError> {
        if !self.findings.refused.is_empty() {
            let count = count_with_noun(self.findings.refused.len() as u64, "log");
            let mut text = format!("nothing is proven of {count}: {}", self.refusals().join("; "));
            if self.findings.refused.iter().any(|log| {
                !log.lacks_cosignatures && self.findings.archives.contains(&log.path.region)
            }) {
                text = format!("{text}. {RESTORE}");
            }
            return Err(AuditError::new(Failure::Refused, text));
        }
        if self.unconfirmed_keys.is_some() {
            let text = format_args!(
                "the archive's keys are not confirmed, and a writer of the archive can have made \
                 both keys and logs: add `--keys FILE` with the output of {COMMAND} in another region"
            );
            return Err(AuditError::new(Failure::Degraded, text));
        }
        Ok(())
    }

    /// Returns why the period is not proven. Without a period, it says whether the bundle lacks what a
    /// reader would expect.
    pub(crate) fn shortfall(&self) -> Option<String> {
        match &self.completeness {
            Some(found) => completeness::shortfall(found, &self.findings),
            None => self.findings.has_gaps().then(|| completeness::describe_gaps(&self.findings)),
        }
    }

    /// Returns the verdict on the whole bundle.
    ///
    /// # Errors
    /// A log is refused, the keys are not confirmed, or the period is not proven.
    pub fn check_gaps(&self) -> Result<(), AuditError> {
        self.check_trust()?;
        self.shortfall().map_or(Ok(()), |text| Err(AuditError::new(Failure::Degraded, text)))
    }
}
