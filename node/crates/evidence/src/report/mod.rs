//! The evidence report: figures for auditors, counted from the proven records of a bundle.

mod collector;
mod figures;

use std::collections::BTreeSet;

use exequatur_core::time::Ttl;
use exequatur_platform::clock::Clock;

use self::collector::{Collector, Promise};
use crate::{
    auditing::{AuditError, Failure},
    bundles::BundleCheck,
};

pub use self::collector::Report;

impl Report {
    /// Verifies a bundle, and counts the records of its period.
    ///
    /// # Errors
    /// The bundle cannot be read, changes meanwhile, or proves nothing.
    pub fn of_bundle(check: &BundleCheck, clock: &dyn Clock) -> Result<Self, AuditError> {
        let mut collector = Collector::default();
        let mut verdict = check.verify(None, &[], &mut |record| collector.add(record))?;
        // The records of a log are counted before its end is verified. So count again without refused logs.
        let mut left_out = BTreeSet::new();
        while !verdict.findings.refused.iter().all(|log| left_out.contains(&log.path)) {
            left_out.extend(verdict.findings.refused.iter().map(|log| log.path.clone()));
            collector = Collector::default();
            verdict = check.verify(None, &[], &mut |record| {
                if !left_out.contains(record.log) {
                    collector.add(record);
                }
            })?;
        }
        if left_out.len() != verdict.findings.refused.len() {
            let text = "the bundle has changed while it was read: verify a copy of it";
            return Err(AuditError::new(Failure::Local, text));
        }
        Ok(collector.finish(verdict, clock.now()))
    }

    /// Returns the verdict on the bundle and its drills. Each kind of drill must have passed within
    /// `drills_within` before the end of the period.
    ///
    /// # Errors
    /// A log is refused, the keys are not confirmed, the period is not proven, or a drill is overdue.
    pub fn outcome(&self, drills_within: Option<Ttl>) -> Result<(), AuditError> {
        self.verification.check_trust()?;
        let faults = [self.find_overdue_drills(drills_within), self.verification.shortfall()];
        let text =
            faults.into_iter().flatten().reduce(|drills, gaps| format!("{drills}. Also, {gaps}"));
        text.map_or(Ok(()), |text| Err(AuditError::new(Failure::Degraded, text)))
    }

    fn find_overdue_drills(&self, within: Option<Ttl>) -> Option<String> {
        let within = within?;
        let is_overdue = |promise: &&Promise| {
            promise.age_seconds.is_none_or(|age| age > within.seconds().into())
        };
        let overdue: Vec<&str> =
            self.promises.iter().filter(is_overdue).map(|promise| promise.drill).collect();
        (!overdue.is_empty())
            .then(|| format!("not passed lately: {}. Plan a drill", overdue.join(", ")))
    }
}
