//! Verifies a bundle or an archive with public keys alone, and judges its period.

use std::{collections::BTreeSet, path::PathBuf};

use exequatur_archive::{
    CarriedKeys, ClaimedPeriod, Fault, GuaranteeCheck, KeyList, Keys, PeriodCheck, PeriodFileError,
    ProvenRecord, Repository, Scope, Verifier, VerifyError, WindowRow, archive_regions,
    claimed_period,
};
use exequatur_platform::{error_chain::with_causes, user_file};
use exequatur_store::LogId;
use exequatur_verify::jose::{base64url, sha256};

use super::{
    bucket::BucketPlace,
    completeness::RESTORE,
    files::{BundleFiles, refused},
    guarantees::PeriodGuarantees,
    verdict::Verdict,
    wording::{COMMAND, name_logs},
};
use crate::auditing::{AuditError, Failure, Moment, Progress, period_within, read_note};

/// The maximum size of a file of keys in bytes. Each key has about 300.
const KEYS_BYTES_MAX: usize = 32 << 20;

/// A bundle or an archive, with what an auditor trusts and demands.
pub struct BundleCheck {
    /// A tar file, a folder, or the `s3://` URL of `bucket`.
    pub path: PathBuf,
    /// The bucket, unless the files are on this machine.
    pub bucket: Option<BucketPlace>,
    /// The public keys that the auditor has from other regions. It may be empty for an archive.
    pub keys: Vec<KeyList>,
    /// The number of other regions that must have cosigned each log, or `None` for half of the witnesses.
    pub quorum: Option<usize>,
    /// The beginning of the period, or `None` for that of the bundle's own period.
    pub from: Option<Moment>,
    /// The end of the period, or `None` for that of the bundle's own period.
    pub to: Option<Moment>,
    /// The regions that are judged and must have a log, or none for all regions that have a file.
    pub regions: BTreeSet<String>,
    /// The logs whose files are left out. No key may name them.
    pub set_aside: BTreeSet<LogId>,
    /// Shows how many files have been read.
    pub progress: Progress,
}

impl BundleCheck {
    /// Verifies a bundle and that it continues earlier checkpoints, and judges its period. `read` gets
    /// each proven record of the period, or all if there is no period. `only` selects one of its logs.
    /// `read` may have seen records of a log that the verdict refuses. Without `--keys`, the keys in the
    /// archive are used, and the verdict says so.
    ///
    /// # Errors
    /// The files cannot be read, or prove nothing. [`Verdict::check_gaps`] reports lesser faults.
    pub fn verify(
        &self,
        only: Option<LogId>,
        earlier: &[PathBuf],
        read: &mut dyn FnMut(ProvenRecord<'_>),
    ) -> Result<Verdict, AuditError> {
        let mut files = BundleFiles::open_any(&self.path, self.bucket.as_ref(), self.progress)?;
        let outcome = self.judge(&mut files, only, earlier, read);
        // Whichever step has met a file that a bucket did not deliver, its conclusion is void.
        files.check_bucket()?;
        outcome
    }

    fn has_keys(&self) -> bool {
        !self.keys.is_empty()
    }

    fn judge(
        &self,
        files: &mut BundleFiles,
        only: Option<LogId>,
        earlier: &[PathBuf],
        read: &mut dyn FnMut(ProvenRecord<'_>),
    ) -> Result<Verdict, AuditError> {
        files.check_place()?;
        let demanded = self.regions.clone();
        let foreign = self.set_aside_foreign(files)?;
        let mut not_checked = foreign.clone();
        if !demanded.is_empty() {
            not_checked.extend(files.select_regions(&demanded).iter().map(|name| name_logs(name)));
        }
        let carried =
            CarriedKeys::read(&*files).map_err(|error| AuditError::unread(&self.path, error))?;
        let keys = self.choose_keys(&carried)?;
        let earlier = earlier.iter().map(|path| read_note(path)).collect::<Result<Vec<_>, _>>()?;
        let verifier = Verifier { keys: Some(&keys), quorum: self.quorum, earlier: &earlier };
        let only = only.map(|log| log.to_string());
        if let Some(log) = &only {
            not_checked.extend(files.select(log)?);
        }
        let claimed = self.read_period(&*files, only.is_some())?;
        let period = period_within(self.from, self.to, claimed.period)?;
        let scope =
            Scope { demanded, malformed_periods: claimed.malformed, links: files.links().clone() };
        let mut check = period.clone().map(PeriodCheck::new);
        let mut guarantees = GuaranteeCheck::default();
        let verified = verifier.verify_within(&*files, &scope, &mut |record| {
            if let Some(check) = &mut check {
                check.note(record);
                guarantees.note(record);
            }
            if period.as_ref().is_none_or(|period| period.contains(&record.at)) {
                read(record);
            }
        });
        match verified {
            Ok(mut findings) => {
                let completeness = check.map(|check| check.decide(&findings, Some(&keys)));
                if let Some(completeness) = &completeness {
                    findings.set_aside_unneeded(completeness);
                }
                findings
                    .missing_logs
                    .retain(|log| only.as_ref().is_none_or(|only| *only == log.log));
                findings
                    .later_logs
                    .retain(|log| only.as_ref().is_none_or(|only| *only == log.path.log));
                findings
                    .expired_logs
                    .retain(|log| only.as_ref().is_none_or(|only| *only == log.log));
                let (key_differences, unconfirmed_keys) = if self.has_keys() {
                    (carried.differences(&self.keys), None)
                } else {
                    (
                        Vec::new(),
                        Some(carried.names().iter().map(|name| with_fingerprint(name)).collect()),
                    )
                };
                let guarantees = (completeness.as_ref())
                    .map(|found| PeriodGuarantees::new(guarantees.decide(found, &findings)));
                let mut verdict = Verdict { guarantees, ..Verdict::new(findings, completeness) };
                verdict.name_windows(WindowRow::from_lists(self.lists(&carried), period.as_ref()));
                verdict.not_in_the_file.retain(|lacking| !not_checked.contains(lacking));
                verdict.conclusion.extend(foreign.iter().map(|log| {
                    format!("The log {log} is set aside. Nothing shows who has written its files.")
                }));
                Ok(Verdict { not_checked, key_differences, unconfirmed_keys, ..verdict })
            }
            Err(error @ VerifyError::Log { fault: Fault::Unread { .. }, .. }) => Err(error.into()),
            Err(error) => {
                let lacks_cosignatures =
                    matches!(error, VerifyError::Log { fault: Fault::NoQuorum { .. }, .. });
                let mut why = with_causes(&error);
                if !lacks_cosignatures && !archive_regions(&*files).is_empty() {
                    why = format!("{why}. {RESTORE}");
                }
                Err(refused(&self.path, &why))
            }
        }
    }

    /// Leaves out the logs of `set_aside`, and returns their folders.
    ///
    /// The verdict is then that of files from which their writer has removed these logs, so it is as sound
    /// as any other. If a proven heartbeat names such a log, a period that needs it is not proven.
    fn set_aside_foreign(&self, files: &mut BundleFiles) -> Result<Vec<String>, AuditError> {
        let mut folders = Vec::new();
        for log in self.set_aside.iter().map(ToString::to_string) {
            let mut rows = self.keys.iter().flat_map(|list| list.keys.iter().chain(&list.revoked));
            // The faults of a known log are evidence, which no option may hide.
            if let Some(row) = rows.find(|row| row.log.as_ref() == Some(&log)) {
                let text = format_args!(
                    "the keys name {log} as a log of {}, so it cannot be set aside: leave out \
                     `--set-aside {log}`",
                    row.region.escape_debug()
                );
                return Err(AuditError::new(Failure::Local, text));
            }
            folders.extend(files.set_aside(&log)?.iter().map(ToString::to_string));
        }
        Ok(folders)
    }

    /// Reads the bundle's own period, if it matters. It is about all logs, so one log is not held to it.
    fn read_period(
        &self,
        files: &dyn Repository,
        is_one_log: bool,
    ) -> Result<ClaimedPeriod, AuditError> {
        if is_one_log || (self.from.is_some() && self.to.is_some()) {
            return Ok(ClaimedPeriod::default());
        }
        claimed_period(files).map_err(|error| match &error {
            PeriodFileError::Unread { .. } => AuditError::local(&error),
            PeriodFileError::Malformed { .. } => refused(&self.path, &error.to_string()),
        })
    }

    /// Returns the auditor's lists, or without any those of the archive. The two are never mixed.
    fn lists<'a>(&'a self, carried: &'a CarriedKeys) -> &'a [KeyList] {
        if self.has_keys() { &self.keys } else { &carried.lists }
    }

    fn choose_keys(&self, carried: &CarriedKeys) -> Result<Keys, AuditError> {
        let lists = self.lists(carried);
        if lists.is_empty() {
            let text = format_args!(
                "a bundle needs public keys: add `--keys FILE` with the output of {COMMAND} in another \
                 region"
            );
            return Err(AuditError::new(Failure::Local, text));
        }
        Keys::from_lists(lists).map_err(|error| {
            AuditError::new(
                Failure::Local,
                format_args!("{error}: get the keys again with {COMMAND}"),
            )
        })
    }
}

/// Reads files with the output of `exequatur audit export keys --output json`.
///
/// # Errors
/// A file cannot be read, or has another content.
pub fn read_keys(paths: &[PathBuf]) -> Result<Vec<KeyList>, AuditError> {
    let mut lists = Vec::new();
    for path in paths {
        let file = user_file::read_text(path, KEYS_BYTES_MAX)
            .map_err(|error| AuditError::unread(path, error))?;
        let other = |_| AuditError::unread(path, format_args!("it is not the output of {COMMAND}"));
        lists.push(serde_json::from_str::<KeyList>(&file).map_err(other)?);
    }
    Ok(lists)
}

/// Adds the SHA-256 of the verifier key, which is the last word of its name.
fn with_fingerprint(name: &str) -> String {
    let key = name.rsplit(' ').next().unwrap_or(name);
    format!("{name} (SHA-256 {})", base64url(&sha256(key.as_bytes())))
}
