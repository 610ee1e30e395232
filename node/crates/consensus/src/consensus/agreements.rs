//! The call by which a region tells another one what it proposes and approves. This module only
//! carries it: the node verifies the statement.

use std::{
    pin::Pin,
    sync::{Arc, Weak},
};

use exequatur_core::{fixed::FixedBytes, region::RegionNumber};
use exequatur_ledger::membership::{JoinAnswer, NodeId, RegionRequest};
use futures_util::future::BoxFuture;

pub use super::convert::proto::{AgreeRequest, AgreeResponse};
use super::{Consensus, control::ControlError};
use crate::peer::InquiryResponder;

/// The pending answer to the statement of another region.
pub type AgreeFuture<'a> = Pin<Box<dyn Future<Output = AgreeResponse> + Send + 'a>>;

/// Takes the statements of other regions.
pub trait AgreeResponder: Send + Sync {
    /// Answers a node of the region `from`.
    fn answer(&self, from: RegionNumber, request: AgreeRequest) -> AgreeFuture<'_>;

    /// Answers a region that asks to join. Anyone can have sent the request.
    fn answer_applicant(&self, request: RegionRequest) -> BoxFuture<'_, JoinAnswer>;
}

impl Consensus {
    /// Sets the part that takes statements. The node owns it, because it uses consensus.
    pub fn agree_with(&self, responder: Weak<dyn AgreeResponder>) {
        // A node sets it once, before it begins to serve.
        let _ = self.agrees.set(responder);
    }

    pub(super) async fn answer_statement(
        &self,
        from: RegionNumber,
        request: AgreeRequest,
    ) -> Result<AgreeResponse, ControlError> {
        let responder: Option<Arc<_>> = self.agrees.get().and_then(Weak::upgrade);
        let absent = || ControlError::Local("the node does not serve yet, or stops".to_owned());
        Ok(responder.ok_or_else(absent)?.answer(from, request).await)
    }

    /// Answers a region that asks to join.
    pub async fn answer_applicant(self: Arc<Self>, request: RegionRequest) -> JoinAnswer {
        match self.agrees.get().and_then(Weak::upgrade) {
            Some(responder) => responder.answer_applicant(request).await,
            None => JoinAnswer::Unavailable("the node does not serve yet, or stops".to_owned()),
        }
    }

    /// Sets the function that answers inquiries. It must not keep the parts of a node that stops.
    pub fn report_with(&self, responder: InquiryResponder) {
        // A node sets it once, when it begins to serve.
        let _ = self.reports.set(responder);
    }

    /// Answers an inquiry on the connection `channel`. The answer is empty until the node serves.
    pub async fn answer_inquiry(
        self: Arc<Self>,
        request: Vec<u8>,
        channel: FixedBytes<32>,
    ) -> Vec<u8> {
        match self.reports.get() {
            Some(responder) => responder(request, channel).await,
            None => Vec::new(),
        }
    }

    /// Sends a statement to a node of another region.
    ///
    /// # Errors
    /// The node does not run, or cannot be reached.
    pub async fn agree(
        &self,
        node: NodeId,
        request: AgreeRequest,
    ) -> Result<AgreeResponse, ControlError> {
        self.elsewhere.agree(node, request).await
    }
}
