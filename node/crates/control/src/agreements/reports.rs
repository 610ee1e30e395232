//! Answers a machine that is about to recover its region, and asks what this one knows of it.

use std::sync::Arc;

use exequatur_core::{fixed::FixedBytes, region::RegionNumber};
use exequatur_ledger::{
    Ledger,
    membership::{Inquiry, InquiryFacts, InquiryRefusal, NodeId},
};
use exequatur_policy::federation::FederationDocument;
use futures_util::future::{BoxFuture, join_all};

use super::AgreementKeeper;
use crate::{
    RegionReport, RegionStanding, ReportedMember, recovery::inquiry::InquiryAnswer,
    revisions::active_blocks,
};

/// What a report needs of a node's contacts with others.
pub trait RegionObserver: Send + Sync {
    /// Returns whether a quorum has confirmed the node's ledger in the last seconds.
    fn is_fresh(&self) -> bool;

    /// Asks a member of a region now whether it runs, and waits for at most
    /// [`exequatur_ledger::ANSWER_MAX`].
    fn ask_member(&self, region: RegionNumber, node: NodeId) -> BoxFuture<'_, ReportedMember>;
}

impl AgreementKeeper {
    /// Answers a request that has arrived on the connection `channel`. Anyone can send one, so nothing but
    /// its signatures is checked before it has proved its right, and none reaches the database.
    pub async fn answer_inquiry(
        &self,
        observer: &dyn RegionObserver,
        request: &[u8],
        channel: FixedBytes<32>,
    ) -> Vec<u8> {
        let answer = match self.admit_inquiry(request, channel) {
            Ok(region) => {
                let nodes = self.federation.region_nodes(region);
                let asked: Vec<_> =
                    nodes.into_iter().map(|node| observer.ask_member(region, node)).collect();
                let members = join_all(asked).await;
                // The ledger is read after that wait, so that the report is as fresh as it says.
                self.report(region, observer.is_fresh(), members).map_or_else(
                    || {
                        InquiryAnswer::Unavailable(
                            "it lacks the federation document in force".to_owned(),
                        )
                    },
                    |report| InquiryAnswer::Report(Box::new(report)),
                )
            }
            Err(refusal) => InquiryAnswer::Refused(refusal.to_string()),
        };
        // The keys of its maps are texts and numbers.
        serde_json::to_vec(&answer).unwrap_or_default()
    }

    /// Returns the region that a request may have a report on.
    fn admit_inquiry(
        &self,
        request: &[u8],
        channel: FixedBytes<32>,
    ) -> Result<RegionNumber, InquiryRefusal> {
        let inquiry: Inquiry =
            serde_json::from_slice(request).map_err(|_| InquiryRefusal::Unproven)?;
        let own = self.federation.own();
        let has_invite = (inquiry.invite.as_ref())
            .is_some_and(|invite| self.agreements().has_invite(&invite.region, invite.expires_at));
        inquiry.check(&InquiryFacts {
            ledger: &self.federation.ledger(),
            identities: &self.configured().compiled.federation.identities(),
            region: own.region,
            node: own.node,
            channel,
            has_invite,
            now: self.seams.clock.now(),
        })?;
        Ok(inquiry.region)
    }

    /// Returns `None` if the node's document is not that of its ledger. It may then have admitted the request
    /// by a key that was replaced.
    fn report(
        &self,
        region: RegionNumber,
        is_fresh: bool,
        members: Vec<ReportedMember>,
    ) -> Option<RegionReport> {
        let ledger = self.federation.ledger();
        let document = self.configured().compiled.federation.clone();
        if document.policy() != ledger.policy() {
            return None;
        }
        let (name, _) = document.region(region)?;
        let approvals = Arc::clone(&self.served.approvals().borrow());
        let held = approvals.copies.get(name).map(|(_, package)| package);
        let sent = approvals.get(name).and_then(|(_, package)| package.as_ref());
        let kept = held.into_iter().chain(sent).filter_map(|package| package.sealed_revision());
        let newest = kept.max_by_key(|(number, _)| *number).map(|(_, revision)| revision.clone());
        let withholds_revision = newest.is_some() && ledger.distrusts_copies(region);
        let logs = ledger.logs().filter(|(log, _)| log.region == region);
        let logs = logs.map(|(log, row)| (log.log, row.anchor.head.size)).collect();
        let mut nodes = self.federation.reachable();
        nodes.retain(|known| known.node.region() != region);
        let id = ledger.id()?;
        let standing = self.standing(&ledger, &document, region)?;
        Some(RegionReport {
            node: self.federation.own().node,
            document,
            cluster: id.cluster,
            epoch: id.epoch,
            genesis: self.federation.genesis(),
            is_fresh,
            nodes,
            standing,
            members,
            logs,
            revision: newest.filter(|_| !withholds_revision),
            withholds_revision,
        })
    }

    fn standing(
        &self,
        ledger: &Ledger,
        document: &FederationDocument,
        region: RegionNumber,
    ) -> Option<RegionStanding> {
        let row = ledger.region(region)?;
        let stand_in = ledger.serving_stand_in(region).and_then(|other| document.region(other));
        Some(RegionStanding {
            state: row.state,
            is_revoked: row.revoked,
            served_by: stand_in.map(|(name, _)| name.clone()),
            revision: ledger.config(region).and_then(|row| row.own),
            minimum_revision: ledger.minimum_revision(region),
            blocks: active_blocks(ledger, region, self.seams.clock.now()),
        })
    }
}
