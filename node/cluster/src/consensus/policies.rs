//! Changes the federation's policy in the name of this region.

use exequatur_ledger::{
    ActivateConfig, AnnounceConfig, Command, ConfigScope, Objection, StagedPolicy,
};

use super::{Consensus, control::ControlError};

impl Consensus {
    /// Stages a policy: the region is ready to apply it.
    pub async fn stage_policy(&self, staged: StagedPolicy) -> Result<(), ControlError> {
        let StagedPolicy { policy, regions } = staged;
        let scope = ConfigScope::Federation(regions);
        let staged = self.decide(Command::AnnounceConfig(AnnounceConfig { policy, scope })).await;
        staged.map_err(|error| not_staged(error, policy == self.ledger().policy()))
    }

    /// Activates a policy that this region has staged, once another region makes the same request.
    pub async fn activate_policy(&self, version: u64) -> Result<(), ControlError> {
        let ledger = self.ledger();
        let own = ledger.config(self.own.region).and_then(|row| row.staged.as_ref());
        let staged = own.map(|staged| staged.policy).filter(|policy| policy.version == version);
        let policy = staged.ok_or(ControlError::NotStaged { version })?;
        self.decide(Command::ActivateConfig(ActivateConfig { policy })).await?;
        // A repeated request of the same region still waits for another region.
        if self.ledger().policy() == policy { Ok(()) } else { Err(ControlError::Pending) }
    }
}

/// Returns the error for a policy that was not staged. A policy that is not in force can conflict
/// with the ledger only by the number of a removed region.
fn not_staged(error: ControlError, is_in_force: bool) -> ControlError {
    let is_used = !is_in_force && error == ControlError::Refused(Objection::Conflict);
    if is_used { ControlError::UsedNumber } else { error }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_used_region_number_is_named() {
        let conflict = ControlError::Refused(Objection::Conflict);
        let named = not_staged(conflict.clone(), false);
        assert_eq!(named, ControlError::UsedNumber);
        assert!(named.to_string().contains("region invite --number"));
        assert_eq!(not_staged(conflict.clone(), true), conflict);
    }
}
