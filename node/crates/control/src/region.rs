//! The operators' access to revisions and agreements, and the one action that needs both.

use std::sync::Arc;

use exequatur_admin_api::{
    AdminError, RecordedAction,
    model::{ApplyOutcome, ApplyRequest},
};
use exequatur_policy::operator::Permission;

use crate::{AgreementKeeper, RevisionsHandle};

/// The revisions and agreements of a node's region. It is cheap to clone.
#[derive(Clone)]
pub struct RegionControl {
    revisions: Option<RevisionsHandle>,
    agreements: Arc<AgreementKeeper>,
}

impl RegionControl {
    /// Combines both. A node that is part of another program has no revisions.
    #[must_use]
    pub const fn new(revisions: Option<RevisionsHandle>, agreements: Arc<AgreementKeeper>) -> Self {
        Self { revisions, agreements }
    }

    /// Returns the revisions.
    ///
    /// # Errors
    /// The node follows none.
    pub fn revisions(&self) -> Result<&RevisionsHandle, AdminError> {
        let fixed = "this node is part of another program, and has no revisions";
        self.revisions.as_ref().ok_or_else(|| AdminError::refused(fixed))
    }

    /// Returns the agreements with other regions.
    #[must_use]
    pub const fn agreements(&self) -> &Arc<AgreementKeeper> {
        &self.agreements
    }

    /// Puts a revision in force, or tries it. An `admin` thereby approves what it sends to other
    /// regions. A `deployer` approves nothing.
    ///
    /// # Errors
    /// The request does not permit all that it would do, a machine cannot serve the revision, or the
    /// node cannot record or save it. The message says whether anything has changed.
    pub async fn apply(
        &self,
        action: &RecordedAction,
        request: ApplyRequest,
    ) -> Result<ApplyOutcome, AdminError> {
        let revisions = self.revisions()?;
        let approves = action.operator().may(Permission::Administer);
        let mut regions = if approves { self.agreements.approved_regions() } else { Vec::new() };
        let before = revisions.overview().revision.map(|header| header.number);
        let mut outcome = revisions.apply(action, request).await?;
        // The plan has not shown the changes of a revision in between.
        regions.retain(|_| before.is_some_and(|before| before + 1 == outcome.revision));
        Box::pin(self.agreements.complete_apply(action, &regions, &mut outcome)).await;
        for open in outcome.agreements.iter().filter(|_| !approves) {
            if open.unapproved().is_some_and(|proposal| !proposal.is_rejected) {
                outcome.warnings.push(format!(
                    "the apply of a deployer approves nothing: an operator with the role `admin` must \
                     run `exequatur approve {}`",
                    open.region
                ));
            }
        }
        outcome.warnings.dedup();
        Ok(outcome)
    }
}
