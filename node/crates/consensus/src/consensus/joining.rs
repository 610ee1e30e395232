//! Lets a node join its federation without an operator: a new machine of a region, or a node that
//! has followed into the next epoch.
//!
//! Raft does not know the node yet, so no leader contacts it. The node sends its own ticket to all
//! nodes with an address until the leader among them has added it.

use std::{sync::Arc, time::Duration};

use exequatur_ledger::{
    Batch, Command, Join, Objection, Outcome, Rejection, membership::NodeTicket,
};
use futures_util::future::join_all;

use super::{Answer, Consensus, ForwardResponse, Forwarder};
use crate::identity::supported_levels;

/// The first pause between two attempts. At its start, a node has not read the addresses of the
/// others yet.
const PAUSE_MIN: Duration = Duration::from_millis(100);
/// The pause doubles up to this one.
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// The time limit for an answer.
const ANSWER_MAX: Duration = Duration::from_secs(5);

/// Sends the ticket until the ledger of this node contains it. Never returns.
pub(super) async fn join(forwarder: Forwarder, consensus: Arc<Consensus>, ticket: NodeTicket) {
    // The node does not know the level in force before it has the ledger, so it tries each in turn.
    let supported = supported_levels();
    let mut levels = (supported.lowest..=supported.highest).rev().cycle();
    let mut pause = Duration::ZERO;
    loop {
        tokio::time::sleep(pause).await;
        pause = pause.saturating_mul(2).clamp(PAUSE_MIN, PAUSE_MAX);
        if consensus.ledger().member(consensus.own.node).is_some() {
            return std::future::pending().await;
        }
        let command = Command::Join(Join { ticket });
        let level = levels.next();
        let made = consensus.maker.make(command, level.unwrap_or(supported.lowest)).await;
        let proposal = match made {
            Ok(proposal) => proposal,
            Err(error) => {
                tracing::warn!(%error, "cannot sign the proposal to join the federation");
                continue;
            }
        };
        let Some(batch) = Batch::from_proposal(&proposal) else { continue };
        let others = consensus.map.nodes().into_iter().filter(|node| *node != consensus.own.node);
        let asked = others.map(|node| forwarder.propose(node, &batch, ANSWER_MAX));
        for answer in join_all(asked).await.into_iter().flatten() {
            report(&answer);
        }
    }
}

/// Logs the answer of the leader.
fn report(answer: &ForwardResponse) {
    let ForwardResponse::Answered(answers) = answer else { return };
    for answer in answers {
        match answer {
            Answer::Decided {
                outcome: Outcome::Applied | Outcome::Duplicate | Outcome::Pending,
                ..
            } => tracing::info!("the federation has added this node as a learner"),
            // The next attempt has another level. A node that lacks the level in force gets no
            // connection, and the greeting reports that.
            Answer::Decided { outcome: Outcome::Refused(Objection::Level), .. }
            | Answer::Rejected(Rejection::Objection(Objection::Level)) => {}
            Answer::Decided { outcome: Outcome::Refused(objection), .. } => {
                tracing::warn!(%objection, "the federation refuses this node");
            }
            Answer::Rejected(rejection) => {
                tracing::warn!(%rejection, "the leader refuses this node");
            }
        }
    }
}
