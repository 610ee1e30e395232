//! What a rollback keeps of the revision in force.
//!
//! An operator rolls back in a hurry, to undo something else. So the earlier revision gets whatever protects
//! others from that haste, and is then judged like any change.

use exequatur_admin_api::model::Plan;
use exequatur_membership::LoadedConfig;
use exequatur_policy::{
    config::{CompiledConfig, MergeError, keep_guarantees, keep_longer_periods, keep_roles},
    revision::RevisionContent,
};

/// The parts of the revision in force that have replaced those of the earlier one.
#[derive(Default)]
pub(super) struct KeptParts {
    periods: Vec<String>,
    roles: bool,
    guarantees: bool,
}

impl KeptParts {
    /// Writes these parts of `old` into `content`, which compiles to `earlier`. If the machine has a later
    /// `copy` than the database, the guarantees are those of the copy.
    pub(super) fn keep(
        content: &mut RevisionContent,
        earlier: &CompiledConfig,
        old: &LoadedConfig,
        copy: Option<&LoadedConfig>,
    ) -> Result<Self, MergeError> {
        let mut kept = Self::default();
        let in_force = &old.compiled.settings;
        // A shorter retention period would delete audit records, which no later revision can bring back.
        if let Some(longer) =
            keep_longer_periods(&content.region, &earlier.settings.audit, &in_force.audit)?
        {
            content.region = longer.text;
            kept.periods = longer.kept;
        }
        // A rollback must not give roles back to an operator who was removed since.
        kept.roles = earlier.settings.roles != in_force.roles;
        if kept.roles {
            content.region = keep_roles(&content.region, &old.content.region)?;
        }
        let latest = copy.unwrap_or(old);
        let sentences = |compiled: &CompiledConfig| {
            Vec::from_iter(compiled.guarantees.iter().map(ToString::to_string))
        };
        kept.guarantees = sentences(earlier) != sentences(&latest.compiled);
        if kept.guarantees {
            content.region = keep_guarantees(&content.region, &latest.content.region)?;
        }
        Ok(kept)
    }

    /// Returns whether the content is still that of the earlier revision.
    pub(super) const fn is_empty(&self) -> bool {
        self.periods.is_empty() && !self.roles && !self.guarantees
    }

    /// Names the roles and the guarantees, as far as they are kept.
    pub(super) const fn tables(&self) -> Option<&'static str> {
        match (self.roles, self.guarantees) {
            (true, true) => Some("roles and guarantees"),
            (true, false) => Some("roles"),
            (false, true) => Some("guarantees"),
            (false, false) => None,
        }
    }

    pub(super) fn add_to(self, plan: &mut Plan) {
        plan.kept_periods = self.periods;
        plan.keeps_roles = self.roles;
        plan.keeps_guarantees = self.guarantees;
    }
}
