//! Lets the node answer machines that ask for a report on their region.

use std::{sync::Arc, time::Duration};

use exequatur_consensus::{consensus::Consensus, peer::InquiryResponder};
use exequatur_control::{AgreementKeeper, RegionObserver, ReportedMember};
use exequatur_core::region::RegionNumber;
use exequatur_ledger::membership::NodeId;
use exequatur_policy::machine::MachineName;
use futures_util::future::BoxFuture;

use super::federation::FederationWatch;

/// The age up to which the node's ledger counts as fresh. The node probes the leader at least every two
/// seconds, so one lost probe does not matter.
const FRESH_MAX: Duration = Duration::from_secs(5);

/// Answers inquiries from now on.
pub(crate) fn answer_inquiries(
    consensus: &Consensus,
    agreements: &Arc<AgreementKeeper>,
    federation: &Arc<FederationWatch>,
) {
    // Consensus must not keep the parts of a node that stops.
    let agreements = Arc::downgrade(agreements);
    let federation = Arc::downgrade(federation);
    let responder: InquiryResponder = Arc::new(move |request, channel| {
        let parts = agreements.upgrade().zip(federation.upgrade());
        Box::pin(async move {
            let Some((agreements, federation)) = parts else { return Vec::new() };
            agreements.answer_inquiry(&*federation, &request, channel).await
        })
    });
    consensus.report_with(responder);
}

impl RegionObserver for FederationWatch {
    fn is_fresh(&self) -> bool {
        self.view_age().is_some_and(|age| age <= FRESH_MAX)
    }

    fn ask_member(&self, region: RegionNumber, node: NodeId) -> BoxFuture<'_, ReportedMember> {
        Box::pin(async move {
            let answer = self.ask(region, node, false).await;
            let is_heard = answer.is_some();
            let told = answer.and_then(|answer| MachineName::new(&answer.name?).ok());
            ReportedMember { node, name: told.or_else(|| self.known_name(node)), is_heard }
        })
    }
}
