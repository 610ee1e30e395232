//! The client of the operator service, for the command line. A connection is used for one or a few
//! calls.

use exequatur_cluster::consensus::control::{ClusterStatus, RegionChange};
use exequatur_core::{fixed::Digest, region::RegionId};
use exequatur_ledger::{EnvelopeError, LogEntry, membership::NodeId};
use exequatur_platform::error_chain::with_causes;
use exequatur_policy::drill::DrillPlan;
use serde::de::DeserializeOwned;
use tonic::{Response, Status};

use super::{
    Cause, ConnectError, ManageRequest, OperatorEndpoint, OperatorRequestId, RequestedRevocation,
    RevocationReceipt, connect, convert,
    wire::{self, act_request::Action},
};

/// An error of a call to the operator service.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The service refused the request or failed to do it.
    #[error("{message}")]
    Unmet {
        /// The cause.
        cause: Cause,
        /// The message of the service.
        message: String,
    },
    /// The connection broke or was refused.
    #[error(
        "the connection to the node broke: {message}; a requested change may or may not take effect"
    )]
    Broken {
        /// The error message of the gRPC library.
        message: String,
    },
    /// The response of the service is invalid.
    #[error("cannot use the node's answer: {message}")]
    NotUnderstood {
        /// The reason.
        message: String,
    },
}

/// An action that was carried out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ActionReceipt {
    /// True if an earlier request with the same id had already done it.
    pub repeated: bool,
}

/// A connection to an operator service.
#[derive(Clone, Debug)]
pub struct AdminClient(connect::AdminStub);

impl AdminClient {
    /// Connects to an operator service. `name` names an operator who has neither a certificate nor a
    /// login.
    pub async fn connect(
        target: &OperatorEndpoint,
        name: Option<&str>,
    ) -> Result<Self, ConnectError> {
        connect::stub(target, name).await.map(Self)
    }

    /// Returns the status of the federation from the node's point of view.
    pub async fn status(&mut self) -> Result<ClusterStatus, CallError> {
        self.read_status(false).await
    }

    /// Returns the status after the leader has checked the voters, which may take seconds.
    pub async fn checked_status(&mut self) -> Result<ClusterStatus, CallError> {
        self.read_status(true).await
    }

    async fn read_status(&mut self, check_voters: bool) -> Result<ClusterStatus, CallError> {
        let reply = answer(self.0.status(wire::StatusRequest { check_voters }).await)?;
        let not_understood =
            |error: convert::BadReply| CallError::NotUnderstood { message: error.to_string() };
        convert::status(reply).map_err(not_understood)
    }

    /// Removes a node permanently.
    pub async fn remove(
        &mut self,
        id: OperatorRequestId,
        node: NodeId,
    ) -> Result<ActionReceipt, CallError> {
        self.done(id, Action::Remove(node.bits())).await
    }

    /// Transfers the leadership to a voter. Without `to`, the node chooses the voter.
    pub async fn transfer_leader(
        &mut self,
        id: OperatorRequestId,
        to: Option<NodeId>,
    ) -> Result<ActionReceipt, CallError> {
        self.done(id, Action::TransferLeader(to.map_or(0, NodeId::bits))).await
    }

    /// Prepares the node to stop.
    pub async fn drain(&mut self, id: OperatorRequestId) -> Result<ActionReceipt, CallError> {
        self.done(id, Action::Drain(wire::Empty {})).await
    }

    /// Returns a committed entry of the node's log. Without an index, returns the last entry with a
    /// command other than a time update.
    pub async fn entry(&mut self, index: Option<u64>) -> Result<LogEntry, CallError> {
        let reply = answer(self.0.entry(wire::EntryRequest { index }).await)?;
        let not_understood =
            |error: EnvelopeError| CallError::NotUnderstood { message: error.to_string() };
        LogEntry::open(&reply.entry).map_err(not_understood)
    }

    /// Writes a snapshot.
    pub async fn snapshot(&mut self, id: OperatorRequestId) -> Result<ActionReceipt, CallError> {
        self.done(id, Action::Snapshot(wire::Empty {})).await
    }

    /// Raises the federation's feature level by one.
    pub async fn raise_level(
        &mut self,
        id: OperatorRequestId,
        level: u16,
    ) -> Result<ActionReceipt, CallError> {
        self.done(id, Action::RaiseLevel(level.into())).await
    }

    /// Starts a new audit log in place of a halted one.
    pub async fn new_origin(&mut self, id: OperatorRequestId) -> Result<ActionReceipt, CallError> {
        self.done(id, Action::NewOrigin(wire::Empty {})).await
    }

    /// Takes a region out of service, or returns it to service.
    pub async fn set_region(
        &mut self,
        id: OperatorRequestId,
        change: &RegionChange,
    ) -> Result<ActionReceipt, CallError> {
        let change = wire::RegionChange {
            region: change.region.to_string(),
            state: convert::region_state(change.state).into(),
            stand_in: change.stand_in.as_ref().map(ToString::to_string),
        };
        self.done(id, Action::SetRegion(change)).await
    }

    /// Lets another region record the SHA-256 digest of a file, and returns the statement that it
    /// has signed.
    pub async fn attest_in(
        &mut self,
        id: OperatorRequestId,
        region: &RegionId,
        digest: &Digest,
    ) -> Result<String, CallError> {
        let (digest, region) = (digest.bytes().to_vec().into(), region.to_string());
        let reply = self.act(id, Action::Attest(wire::Attestation { digest, region })).await?;
        reply.statement.ok_or_else(|| CallError::NotUnderstood {
            message: "it has no statement: check whether the node runs an older version".to_owned(),
        })
    }

    /// Begins a drill on the node.
    pub async fn begin_drill(
        &mut self,
        id: OperatorRequestId,
        plan: &DrillPlan,
    ) -> Result<ActionReceipt, CallError> {
        self.done(id, Action::BeginDrill(convert::drill_plan(plan))).await
    }

    /// Returns the reason why a drill may not begin on the node now, or `None` if it may.
    pub async fn plan_drill(&mut self, plan: &DrillPlan) -> Result<Option<String>, CallError> {
        Ok(answer(self.0.plan_drill(convert::drill_plan(plan)).await)?.obstacle)
    }

    /// Ends the current drill.
    pub async fn end_drill(&mut self, id: OperatorRequestId) -> Result<ActionReceipt, CallError> {
        self.done(id, Action::EndDrill(wire::Empty {})).await
    }

    /// Ends the node's reports that another node has lost data.
    pub async fn acknowledge_loss(
        &mut self,
        id: OperatorRequestId,
        node: NodeId,
    ) -> Result<ActionReceipt, CallError> {
        self.done(id, Action::AcknowledgeLoss(node.bits())).await
    }

    /// Sends a request about the region's configuration or state. Each request names its answer `T`.
    pub async fn manage<T: DeserializeOwned>(
        &mut self,
        request: &ManageRequest,
    ) -> Result<T, CallError> {
        let not_understood = |error: serde_json::Error| CallError::NotUnderstood {
            message: format!("{error}: check whether the node runs another version"),
        };
        let request = serde_json::to_vec(request).map_err(not_understood)?.into();
        let reply = answer(self.0.manage(wire::ManageRequest { request }).await)?;
        serde_json::from_slice(&reply.reply).map_err(not_understood)
    }

    /// Records that personal data of the audit log is about to be read. `records` names it, in one
    /// line.
    pub async fn read_personal_data(
        &mut self,
        id: OperatorRequestId,
        records: &str,
    ) -> Result<ActionReceipt, CallError> {
        self.done(id, Action::ReadPersonalData(records.to_owned())).await
    }

    /// Records that secrets are about to leave the key store. `keys` names them and their
    /// recipient, in one line.
    pub async fn share_key(
        &mut self,
        id: OperatorRequestId,
        keys: &str,
    ) -> Result<ActionReceipt, CallError> {
        self.done(id, Action::ShareKey(keys.to_owned())).await
    }

    /// Revokes an object, or ends a block.
    pub async fn revoke(
        &mut self,
        id: OperatorRequestId,
        revocation: &RequestedRevocation<'_>,
    ) -> Result<RevocationReceipt, CallError> {
        Ok(answer(self.0.revoke(revocation.to_message(id)).await)?.into())
    }

    async fn act(
        &mut self,
        id: OperatorRequestId,
        action: Action,
    ) -> Result<wire::Done, CallError> {
        let request = wire::ActRequest { request_id: id.to_bytes(), action: Some(action) };
        answer(self.0.act(request).await)
    }

    async fn done(
        &mut self,
        id: OperatorRequestId,
        action: Action,
    ) -> Result<ActionReceipt, CallError> {
        let wire::Done { repeated, .. } = self.act(id, action).await?;
        Ok(ActionReceipt { repeated })
    }
}

fn answer<T>(outcome: Result<Response<T>, Status>) -> Result<T, CallError> {
    let status = match outcome {
        Ok(response) => return Ok(response.into_inner()),
        Err(status) => status,
    };
    Err(match Cause::from_status(&status) {
        Some(cause) => CallError::Unmet { cause, message: status.message().to_owned() },
        None if status.code() == tonic::Code::Unimplemented => {
            let message =
                "the node does not support this command: check whether its version is older"
                    .to_owned();
            CallError::NotUnderstood { message }
        }
        None => {
            // The text of the status itself is a dump of its fields.
            let cause = std::error::Error::source(&status).map(with_causes);
            CallError::Broken { message: cause.unwrap_or_else(|| status.message().to_owned()) }
        }
    })
}
