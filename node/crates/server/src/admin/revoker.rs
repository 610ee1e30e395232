//! Carries out the revocations that operators request.

use std::sync::Arc;

use exequatur_admin_api::{AdminError, RecordedAction};
use exequatur_consensus::consensus::Consensus;
use exequatur_core::region::RegionId;
use exequatur_exchange::revocation::{OrderError, RevocationTarget};
use exequatur_issuance::key_rotation::KeyRotator;
use exequatur_ledger::KeyThumbprint;
use exequatur_store::Store;

use crate::facade::{ActiveFacade, RequestedRevocation, RevocationReceipt, RevokeError};

/// Carries out revocations. It is cheap to clone.
#[derive(Clone)]
pub(crate) struct Revoker {
    pub(crate) facade: ActiveFacade,
    pub(crate) consensus: Arc<Consensus>,
    pub(crate) key_rotator: Arc<KeyRotator>,
    pub(crate) store: Arc<dyn Store>,
}

impl Revoker {
    /// Revokes something, or lifts a block.
    ///
    /// # Errors
    /// The target does not exist or cannot be revoked in this way, or neither the database nor the ledger
    /// has confirmed the revocation.
    pub(super) async fn revoke(
        &self,
        action: &RecordedAction,
        revocation: &RequestedRevocation<'_>,
        reason: Option<&str>,
    ) -> Result<RevocationReceipt, AdminError> {
        let revoked = if let RevocationTarget::Region(name) = revocation.target {
            self.revoke_in_ledger(name, None).await
        } else if let RevocationTarget::Key(name, kid) = revocation.target {
            self.revoke_in_ledger(name, Some(kid)).await
        } else {
            Box::pin(self.facade.load().revoke(action, revocation, reason, self.store.as_ref()))
                .await
        };
        Ok(revoked?)
    }

    /// Revokes a region or one of its keys. The command is signed and not sent through the outbox,
    /// and usually an operator of another region must confirm it.
    async fn revoke_in_ledger(
        &self,
        name: &str,
        key: Option<KeyThumbprint>,
    ) -> Result<RevocationReceipt, RevokeError> {
        let region = RegionId::new(name).map_err(|_| OrderError::UnknownRegion)?;
        let number = self.facade.load().policy().region_numbers.get(&region).copied();
        let number = number.ok_or(OrderError::UnknownRegion)?;
        match key {
            Some(kid) => {
                if number == self.consensus.own().region {
                    self.key_rotator.succeed(&self.consensus, kid).await;
                }
                self.consensus.revoke_key(number, kid).await?;
            }
            None => self.consensus.revoke_region(number).await?,
        }
        Ok(RevocationReceipt {
            receipt: String::new(),
            agreed: true,
            may_return: false,
            effect: None,
        })
    }
}
