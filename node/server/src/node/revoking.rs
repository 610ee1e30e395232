//! Carries out revocations that operators request.

use std::sync::Arc;

use exequatur_audit::{AuditRecord, Event};
use exequatur_cluster::consensus::{Consensus, control::ControlError};
use exequatur_core::region::RegionId;
use exequatur_exchange::revocation::{OrderError, RevocationMode, RevocationTarget};
use exequatur_issuance::{
    audit::{AuditItem, AuditLog},
    key_rotation::KeyRotator,
};
use exequatur_ledger::KeyThumbprint;
use exequatur_operator::{
    OperatorRequestId, RequestedRevocation, RevocationReceipt, RevokeError, RevokeFuture, Revoker,
};
use exequatur_platform::clock::Clock;
use exequatur_policy::operator::{Action, Operator};
use exequatur_revocation::Outbox;
use exequatur_store::Store;

use super::background_tasks::TaskParts;
use crate::facade::ActiveFacade;

/// Carries out revocations: those of keys and regions itself, and all others with the state of the
/// endpoints.
pub(super) struct OperatorsRevoker {
    facade: ActiveFacade,
    consensus: Arc<Consensus>,
    key_rotator: Arc<KeyRotator>,
    audit: AuditLog,
    outbox: Option<Outbox>,
    clock: Arc<dyn Clock>,
    store: Arc<dyn Store>,
}

impl OperatorsRevoker {
    pub(super) fn new(serving: &TaskParts, consensus: Arc<Consensus>) -> Self {
        Self {
            facade: serving.active.facade.clone(),
            consensus,
            key_rotator: Arc::clone(&serving.key_rotator),
            audit: serving.state.audit.clone(),
            outbox: serving.state.outbox.clone(),
            clock: Arc::clone(&serving.seams.clock),
            store: Arc::clone(&serving.store),
        }
    }
}

impl Revoker for OperatorsRevoker {
    fn revoke<'a>(
        &'a self,
        operator: &'a Operator,
        id: OperatorRequestId,
        revocation: &'a RequestedRevocation<'a>,
    ) -> RevokeFuture<'a> {
        Box::pin(async move {
            if let RevocationTarget::Region(name) = revocation.target {
                self.region(operator, id, name, None, revocation).await
            } else if let RevocationTarget::Key(name, kid) = revocation.target {
                self.region(operator, id, name, Some(kid), revocation).await
            } else {
                self.facade.load().revoke(operator, id, revocation, self.store.as_ref()).await
            }
        })
    }
}

impl OperatorsRevoker {
    /// Revokes a region or one of its keys. The command is signed and not sent through the outbox,
    /// and usually an operator of another region must confirm it.
    async fn region(
        &self,
        operator: &Operator,
        id: OperatorRequestId,
        name: &str,
        key: Option<KeyThumbprint>,
        revocation: &RequestedRevocation<'_>,
    ) -> Result<RevocationReceipt, RevokeError> {
        if revocation.measure != RevocationMode::Cutoff {
            return Err(OrderError::NotBlockable.into());
        }
        let region = RegionId::new(name).map_err(|_| OrderError::UnknownRegion)?;
        let number = self.facade.load().policy().region_numbers.get(&region).copied();
        let number = number.ok_or(OrderError::UnknownRegion)?;
        let target = revocation.target.public_name();
        let operator = operator.name().to_owned();
        self.record(
            id,
            Event::OperatorActing {
                operator: operator.clone(),
                action: Action::Revoke.as_str(),
                target: target.clone(),
                reason: revocation.reason.map(str::to_owned),
            },
        )
        .await?;
        let done = match key {
            Some(kid) => {
                if number == self.consensus.own().region {
                    self.key_rotator.succeed(&self.consensus, kid).await;
                }
                self.consensus.revoke_key(number, kid).await
            }
            None => self.consensus.revoke_region(number).await,
        };
        let outcome = match &done {
            Ok(()) => "done",
            Err(ControlError::Pending) => "pending",
            Err(_) => "failed",
        };
        let acted =
            Event::OperatorActed { operator, action: Action::Revoke.as_str(), target, outcome };
        if self.record(id, acted).await.is_err() {
            tracing::error!(request_id = %id, outcome,
                "cannot record the outcome of an operator's revocation in the audit log");
        }
        done?;
        Ok(RevocationReceipt {
            receipt: String::new(),
            agreed: true,
            may_return: false,
            effect: None,
        })
    }

    async fn record(&self, id: OperatorRequestId, event: Event) -> Result<(), RevokeError> {
        let record = AuditRecord::new(self.clock.now(), Some(id.to_string()), event);
        let outbox = self.outbox.as_ref().ok_or(ControlError::NoQuorum)?;
        outbox.record_eventually(&self.audit, AuditItem::from_record(&record)?).await?;
        Ok(())
    }
}
