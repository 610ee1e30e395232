//! The call by which a region asks another one about one of its users. This module only carries it.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use exequatur_core::region::RegionNumber;
use exequatur_ledger::membership::NodeId;

use super::{
    Consensus,
    control::{ActionFuture, ControlError},
};

/// Answers the requests of other regions about their users.
pub trait SubjectResponder: Send + Sync {
    /// Answers a node of the region `from`. Request and answer are JSON, and personal data.
    fn answer(&self, from: RegionNumber, request: Bytes) -> ActionFuture<'_, Bytes>;
}

impl Consensus {
    /// Sets the part that answers. The node owns it, because it uses consensus.
    pub fn answer_subjects_with(&self, responder: Weak<dyn SubjectResponder>) {
        // A node sets it once, before it begins to serve.
        let _ = self.subjects.set(responder);
    }

    pub(super) async fn answer_subject(
        &self,
        from: RegionNumber,
        request: Bytes,
    ) -> Result<Bytes, ControlError> {
        let responder: Option<Arc<_>> = self.subjects.get().and_then(Weak::upgrade);
        let absent = || ControlError::Local("the node does not serve yet, or stops".to_owned());
        responder.ok_or_else(absent)?.answer(from, request).await
    }

    /// Sends a request about a user of this region to a node of another one.
    ///
    /// # Errors
    /// The node cannot be reached, or refuses.
    pub async fn ask_subject(&self, node: NodeId, request: Bytes) -> Result<Bytes, ControlError> {
        self.elsewhere.subject(node, request).await
    }
}
