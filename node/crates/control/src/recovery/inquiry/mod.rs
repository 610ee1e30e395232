//! Asks the other regions for a report on this one, before a recovery changes anything.
//!
//! The machine needs neither a node directory nor a certificate. It verifies each node by the identity key or
//! the CA that its federation document has for that node's region.
//! [`exequatur_ledger::membership::Inquiry`] has the rules by which the node answers.

mod comparison;
mod report;
mod sealed_revision;

use std::{collections::BTreeMap, time::Duration};

use exequatur_consensus::{
    identity::sign_for_ledger,
    peer::{
        Directory, Regions, send_inquiry,
        transport::{PeerConnectError, PeerIo, SecuredConnection},
    },
};
use exequatur_core::{
    region::{RegionId, RegionNumber},
    remote_text::sanitise,
};
use exequatur_keystore::Signer;
use exequatur_ledger::membership::{Inquiry, InviteProof, NodeId, RegionInvitation, Registration};
use exequatur_membership::{MemberMachine, addresses, peer_regions};
use exequatur_platform::{clock::within, error_chain::with_causes};
use exequatur_policy::federation::FederationDocument;
use futures_util::{StreamExt as _, future::join_all, stream::FuturesUnordered};

pub(crate) use comparison::compare_reports;
pub(crate) use report::InquiryAnswer;
pub use report::{RegionReport, RegionStanding, ReportedMember};
pub use sealed_revision::SealedRevision;

/// A machine that asks about its region.
#[derive(Clone, Copy)]
pub struct Inquirer<'a> {
    /// The number of its region.
    pub region: RegionNumber,
    /// The newest federation document that it has: from an invite, the database or a backup.
    pub document: &'a FederationDocument,
    /// The registrations that it has from all of these. Those that `document` does not verify are ignored,
    /// and of several for one node, the latest counts.
    pub nodes: &'a [Registration],
    /// The region's identity key, if the key store has one.
    pub identity: Option<&'a dyn Signer>,
    /// An invite for the region, if the operator has one.
    pub invite: Option<&'a RegionInvitation>,
    /// The time limit for each node. A node takes up to [`exequatur_ledger::ANSWER_MAX`] to find out that the
    /// region's members are silent, so 10 s are suitable.
    pub limit: Duration,
}

/// The report of a region, or why each of its nodes gave none. There are no faults if the machine knows no
/// address in that region.
pub type RegionAnswer = Result<RegionReport, BTreeMap<NodeId, NodeFault>>;

/// The reason why a node has given no report.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum NodeFault {
    #[error("it does not answer within {seconds} s")]
    Silent { seconds: u64 },
    /// The connection has failed, or the other end has not proved that it is the node.
    #[error("{0}")]
    Unreachable(String),
    #[error("it refuses: {0}")]
    Refused(String),
    #[error("it cannot report now: {0}")]
    Unavailable(String),
    #[error("its answer cannot be used: {0}")]
    Invalid(String),
    #[error("the region's identity key cannot sign the request: {0}")]
    Unsigned(String),
    /// Two regions claim a quorum, and report different ledgers or federation documents.
    #[error(
        "it reports epoch {epoch} and version {version} of the federation document, and the regions that \
         claim a quorum do not agree on the ledger or the document: repeat the command. If that lasts, \
         compare `exequatur status` in them, because one may be lying"
    )]
    Contradicted { epoch: u32, version: u64 },
}

/// Asks all nodes of all other regions of the document at once, and returns an answer for each of these
/// regions. That is its first fresh report, or else its first one. No report counts if two fresh ones differ
/// in the ledger or the document. Takes at most the inquirer's `limit`.
pub async fn ask_regions(
    machine: &impl MemberMachine,
    inquirer: &Inquirer<'_>,
) -> BTreeMap<RegionId, RegionAnswer> {
    let directory = inquirer.directory();
    inquirer.ask_all(&directory, &|node| machine.connect_for_inquiry(&directory, node)).await
}

/// Returns whether a registration is signed by the identity key that `document` has for its region.
fn is_genuine(document: &FederationDocument, known: &Registration) -> bool {
    let identity = document.region(known.node.region()).and_then(|(_, region)| region.identity);
    identity.is_some_and(|identity| known.verify(&identity))
}

/// Makes another region's reason safe for a terminal. It works word by word, because `sanitise`
/// would truncate a whole sentence.
fn printable(reason: &str) -> String {
    const WORDS_MAX: usize = 64;
    reason.split(' ').take(WORDS_MAX).map(sanitise).collect::<Vec<_>>().join(" ")
}

impl Inquirer<'_> {
    /// Returns the nodes to ask.
    pub(crate) fn directory(&self) -> Directory {
        let mut nodes = self.nodes.to_vec();
        nodes.retain(|known| {
            known.node.region() != self.region
                && !known.node.address.is_empty()
                && is_genuine(self.document, known)
        });
        nodes.sort_by_key(|known| (known.node.epoch, known.node.registered_at));
        Directory {
            federation: self.document.name.clone(),
            regions: Regions::from(peer_regions(self.document)),
            registered: addresses(self.document, &nodes).into(),
        }
    }

    pub(crate) async fn ask_all<Io, F>(
        &self,
        directory: &Directory,
        connect: &impl Fn(NodeId) -> F,
    ) -> BTreeMap<RegionId, RegionAnswer>
    where
        Io: PeerIo,
        F: Future<Output = Result<SecuredConnection<Io>, PeerConnectError>>,
    {
        let registered = directory.registered.load();
        let mut asked = Vec::new();
        for (name, region) in &self.document.regions {
            if region.number != self.region {
                let nodes = registered.iter().filter(|(_, entry)| entry.region == *name);
                let nodes: Vec<NodeId> = nodes.map(|(node, _)| *node).collect();
                asked.push(async move { (name.clone(), self.ask_region(nodes, connect).await) });
            }
        }
        let mut answers: BTreeMap<_, _> = join_all(asked).await.into_iter().collect();
        compare_reports(&mut answers, registered.keys().copied());
        answers
    }

    async fn ask_region<Io, F>(
        &self,
        nodes: Vec<NodeId>,
        connect: &impl Fn(NodeId) -> F,
    ) -> RegionAnswer
    where
        Io: PeerIo,
        F: Future<Output = Result<SecuredConnection<Io>, PeerConnectError>>,
    {
        let mut asked = FuturesUnordered::new();
        for node in nodes {
            asked.push(async move {
                let answer = within(self.limit, Box::pin(self.ask_node(connect(node)))).await;
                (node, answer.unwrap_or(Err(NodeFault::Silent { seconds: self.limit.as_secs() })))
            });
        }
        let mut stale = None;
        let mut faults = BTreeMap::new();
        while let Some((node, answer)) = asked.next().await {
            match answer {
                Ok(report) if report.is_fresh => return Ok(report),
                Ok(report) => stale = stale.or(Some(report)),
                Err(fault) => {
                    faults.insert(node, fault);
                }
            }
        }
        stale.ok_or(faults)
    }

    async fn ask_node<Io: PeerIo>(
        &self,
        connecting: impl Future<Output = Result<SecuredConnection<Io>, PeerConnectError>>,
    ) -> Result<RegionReport, NodeFault> {
        let SecuredConnection { io, certified, channel } =
            connecting.await.map_err(|error| NodeFault::Unreachable(with_causes(&error)))?;
        let mut inquiry = Inquiry {
            region: self.region,
            signature: None,
            invite: self.invite.map(InviteProof::from),
        };
        if let Some(identity) = self.identity {
            // The signature covers the receiving node and the TLS channel binding, so the receiver
            // cannot replay the inquiry to another node.
            let message = Inquiry::signing_bytes(self.region, certified.node, channel);
            let signed = sign_for_ledger(identity, &message).await;
            inquiry.signature =
                Some(signed.map_err(|error| NodeFault::Unsigned(with_causes(&error)))?);
        }
        // The request has no maps, so it always has a JSON form.
        let request = serde_json::to_vec(&inquiry).unwrap_or_default();
        let answer = send_inquiry(io, &request).await.map_err(|error| {
            NodeFault::Unreachable(format!("the connection has ended without an answer: {error}"))
        })?;
        self.read_answer(certified.node, &answer)
    }

    fn read_answer(&self, node: NodeId, answer: &[u8]) -> Result<RegionReport, NodeFault> {
        if answer.is_empty() {
            return Err(NodeFault::Unavailable("it does not serve yet, or stops".to_owned()));
        }
        let invalid = |cause: &str| NodeFault::Invalid(printable(cause));
        let answer: InquiryAnswer =
            serde_json::from_slice(answer).map_err(|error| invalid(&error.to_string()))?;
        let mut report = match answer {
            InquiryAnswer::Report(report) => *report,
            InquiryAnswer::Refused(reason) => return Err(NodeFault::Refused(printable(&reason))),
            InquiryAnswer::Unavailable(reason) => {
                return Err(NodeFault::Unavailable(printable(&reason)));
            }
        };
        report.document.check().map_err(|error| invalid(&error.to_string()))?;
        // TLS has proved which node answers. A report in the name of another node would escape that
        // proof.
        if report.node != node || report.document.name != self.document.name {
            return Err(invalid("it is that of another node, or of another federation"));
        }
        let RegionReport { document, nodes, .. } = &mut report;
        // A recovery saves these registrations in the database. This region's nodes are left out,
        // because the recovery decides which of them remain.
        nodes.retain(|known| known.node.region() != self.region && is_genuine(document, known));
        Ok(report)
    }
}
