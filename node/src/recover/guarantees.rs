//! Says which guarantees a region has after its recovery.

use std::io::{self, Write};

use exequatur_control::{
    LostPart,
    recovery::{Findings, RecoveryPlan, RevisionChoice},
};
use serde::Serialize;

use super::write_list;

/// The guarantees of the revision that a recovery puts in force.
#[derive(Serialize)]
pub(super) struct RestoredGuarantees {
    /// The guarantees, as sentences.
    restored: Vec<String>,
    /// Those of them that the machine's files lack, although the files become the revision.
    missing_in_files: Vec<String>,
    /// A sentence for each path that is closed, because it breaks one.
    closed_paths: Vec<String>,
    /// True if a revision that was not found may have had more.
    may_lack_some: bool,
}

impl RestoredGuarantees {
    pub(super) fn new(findings: &Findings, plan: &RecoveryPlan) -> Self {
        let facts = &findings.facts;
        let offline = findings.offline.as_ref().filter(|_| plan.revision == RevisionChoice::Files);
        // Without any revision, the findings have the files.
        let in_force = &offline.map_or(&findings.configured, |files| files.configured()).compiled;
        let may_lack_some = match (&facts.revision, facts.lost_revision) {
            (None, _) => true,
            (Some(_), Some(_)) => !offline.is_some_and(|files| files.is_announced),
            (Some(found), None) => !found.is_confirmed && plan.lost.contains(&LostPart::Database),
        };
        Self {
            restored: in_force.guarantees.iter().map(ToString::to_string).collect(),
            missing_in_files: offline
                .map(|files| files.kept_guarantees.clone())
                .unwrap_or_default(),
            closed_paths: in_force.describe_closed_exits().collect(),
            may_lack_some,
        }
    }

    pub(super) fn write_text(&self, out: &mut dyn Write) -> io::Result<()> {
        if self.restored.is_empty() {
            writeln!(out, "the recovery restores no guarantee")?;
        }
        write_list("the recovery restores these guarantees:", &self.restored, out)?;
        if self.may_lack_some {
            writeln!(out, "  (a revision that was not found may have had further guarantees)")?;
        }
        write_list(
            "the files lack these, so update them afterwards with `exequatur config export revision`:",
            &self.missing_in_files,
            out,
        )?;
        self.closed_paths.iter().try_for_each(|line| writeln!(out, "warning: {line}"))
    }
}
