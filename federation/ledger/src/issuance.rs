//! Checks whether the ledger allows a region to issue tokens: other regions have its signing key,
//! and its policy is the one in force.

use exequatur_core::{
    fixed::Digest,
    refusal::{self, RefusalId},
    region::RegionNumber,
};

use super::{KeyPurpose, KeyThumbprint, Ledger, state::KeyState};

/// The reason why a region may not issue tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IssuanceBlock {
    /// The node's clock is wrong. It would accept expired logins or issue tokens that live too
    /// long.
    #[error(
        "this node's clock disagrees with every other region, or is behind what both its own region \
         and another one have reported: synchronise it with NTP. If it is right, other clocks are \
         ahead or the other regions do not report their time: see `exequatur status`"
    )]
    ClockApart,
    /// The node has just started, and the other regions' reports of the time are older than its clock.
    #[error("no other region has confirmed this node's clock since its start: wait some seconds")]
    ClockUnconfirmed,
    /// The clock of the node's machine, or that of the database, is wrong. All machines of a region
    /// must use the same time.
    #[error(
        "this node's clock and that of the region's database are more than 30 s apart: synchronise \
         both machines with NTP"
    )]
    DatabaseClock,
    /// A drill simulates that the region is out of service.
    #[error("a drill is in progress: `exequatur drill stop` ends it")]
    Drill,
    /// The region is drained or evacuated, or other regions have revoked it.
    #[error("this region is out of service: `exequatur region return` brings it back")]
    OutOfService,
    /// Other regions have not acknowledged the signing key yet, and could not verify the tokens.
    #[error("no signing key of this region has been acknowledged yet")]
    KeyWaits,
    /// The signing key was retired or revoked.
    #[error("a signing key of this region was retired or revoked: check the key store")]
    KeyEnded,
    /// The node does not apply the policy that is in force.
    #[error("this node lacks version {version} of the federation document, which is in force")]
    OtherPolicy {
        /// The version of the policy in force.
        version: u64,
    },
}

impl IssuanceBlock {
    /// Returns the refusal that a client receives.
    #[must_use]
    pub const fn refusal(self) -> RefusalId {
        match self {
            Self::KeyWaits | Self::KeyEnded => refusal::SIGNING_KEY_WAITS,
            Self::ClockApart | Self::ClockUnconfirmed | Self::DatabaseClock => refusal::CLOCK_APART,
            Self::OtherPolicy { .. } => refusal::POLICY_CHANGING,
            // In a drill, clients must behave as if the region were out of service.
            Self::OutOfService | Self::Drill => refusal::REGION_OUT_OF_SERVICE,
        }
    }
}

impl Ledger {
    /// Checks whether a node of a region may sign with a key under a policy. `clock` is the result of
    /// [checking the node's clock](crate::ClockHistory::check). A region that is out of service may
    /// still sign introspection responses for the tokens that it has issued.
    ///
    /// # Errors
    /// Returns the first reason that prevents this.
    pub fn check_issuance(
        &self,
        region: RegionNumber,
        kid: KeyThumbprint,
        policy: &Digest,
        clock: Result<(), IssuanceBlock>,
    ) -> Result<(), IssuanceBlock> {
        let key = self.key(region, kid);
        let answers = key.is_some_and(|row| row.purpose == KeyPurpose::Response);
        if !answers && self.region(region).is_some_and(|row| !row.serves()) {
            return Err(IssuanceBlock::OutOfService);
        }
        if !answers {
            clock?;
        }
        match key.map(|row| row.state) {
            None | Some(KeyState::Published) => return Err(IssuanceBlock::KeyWaits),
            Some(KeyState::Retired(_) | KeyState::Revoked(_)) => {
                return Err(IssuanceBlock::KeyEnded);
            }
            Some(KeyState::Active) => {}
        }
        self.check_policy(policy)
    }

    /// Checks whether a node of a region may sign with a failover key, as [`Self::check_issuance`]
    /// does for the region's own keys. The key's [window](crate::FailoverKey::signs) is not checked.
    ///
    /// # Errors
    /// Returns the first reason that prevents this.
    pub fn check_stand_in_issuance(
        &self,
        region: RegionNumber,
        policy: &Digest,
        clock: Result<(), IssuanceBlock>,
    ) -> Result<(), IssuanceBlock> {
        if self.region(region).is_some_and(|row| !row.serves()) {
            return Err(IssuanceBlock::OutOfService);
        }
        clock?;
        self.check_policy(policy)
    }

    fn check_policy(&self, policy: &Digest) -> Result<(), IssuanceBlock> {
        let in_force = self.policy();
        if in_force.digest == *policy {
            Ok(())
        } else {
            Err(IssuanceBlock::OtherPolicy { version: in_force.version })
        }
    }
}
