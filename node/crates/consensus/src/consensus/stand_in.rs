//! Asks other regions about the users of this region, and answers such questions of others.

use std::{
    future::Future,
    pin::Pin,
    sync::{Arc, Weak},
};

use exequatur_core::{refusal::STAND_IN_NOT_ASKED, region::RegionNumber};
use exequatur_ledger::membership::NodeId;
use futures_util::future::join_all;

use super::{Consensus, ServedClient, StandInAnswer, StandInQuestion, control::ControlError};

/// The pending answer to a question of another region.
pub type StandInFuture<'a> =
    Pin<Box<dyn Future<Output = Result<StandInAnswer, ControlError>> + Send + 'a>>;

/// Answers the questions of other regions about their users.
pub trait StandInResponder: Send + Sync {
    /// Answers a question of the region `from`.
    fn answer(&self, from: RegionNumber, question: StandInQuestion) -> StandInFuture<'_>;
}

impl Consensus {
    /// Sets the part that answers other regions. The node owns it, because it uses consensus.
    pub fn answer_with(&self, answers: &Arc<dyn StandInResponder>) {
        // A node sets it once, when it begins to serve.
        let _ = self.stands_in.set(Arc::downgrade(answers));
    }

    /// Answers a question of another region.
    pub(super) async fn answer(
        &self,
        from: RegionNumber,
        question: StandInQuestion,
    ) -> Result<StandInAnswer, ControlError> {
        let Some(answers) = self.stands_in.get().and_then(Weak::upgrade) else {
            return Err(ControlError::Local("the node does not serve yet, or stops".to_owned()));
        };
        answers.answer(from, question).await
    }

    /// Asks every node of another region about the users of this one, and returns what all of them
    /// know together. The other nodes of this region answer only while they run its drill.
    ///
    /// # Errors
    /// No node of that region answers, or it cannot serve these users at all.
    pub async fn ask_region(
        &self,
        region: RegionNumber,
        question: StandInQuestion,
    ) -> Result<StandInAnswer, ControlError> {
        Ok(self.ask_each(region, question).await?.0)
    }

    /// Does the same as [`Self::ask_region`], and also returns the nodes that have not answered.
    ///
    /// # Errors
    /// No node of that region answers, or it cannot serve these users at all.
    pub async fn ask_each(
        &self,
        region: RegionNumber,
        question: StandInQuestion,
    ) -> Result<(StandInAnswer, Vec<NodeId>), ControlError> {
        let nodes = self.region_nodes(region);
        let asked = nodes.iter().map(|node| self.elsewhere.ask(*node, question));
        let mut failure = ControlError::Local("that region has no node".to_owned());
        let mut answers = Vec::new();
        let mut silent = Vec::new();
        for (node, answer) in nodes.iter().zip(join_all(asked).await) {
            match answer {
                Ok(answer) => answers.push(answer),
                Err(error) => {
                    failure = error;
                    silent.push(*node);
                }
            }
        }
        Ok((answers.into_iter().reduce(both).ok_or(failure)?, silent))
    }

    /// Lets one node of another region sign a report, and returns its statement.
    ///
    /// # Errors
    /// No node of that region signs it.
    pub async fn attested_by(
        &self,
        region: RegionNumber,
        question: StandInQuestion,
    ) -> Result<String, ControlError> {
        let mut failure = ControlError::Local("that region has no node".to_owned());
        for node in self.region_nodes(region) {
            match self.elsewhere.ask(node, question).await {
                Ok(StandInAnswer { statement: Some(statement), .. }) => return Ok(statement),
                Ok(_) => failure = ControlError::Local("that region signed nothing".to_owned()),
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }

    /// Returns the nodes of a region, without this one.
    #[must_use]
    pub fn region_nodes(&self, region: RegionNumber) -> Vec<NodeId> {
        let ledger = self.ledger();
        let members = ledger.members().filter(|(_, row)| row.region == region);
        members.map(|(node, _)| node).filter(|node| *node != self.own.node).collect()
    }
}

/// Returns what two nodes of a region know together. The region serves if one of them does, and is
/// ready to serve only if both are. Of two nodes that serve, the older view counts.
fn both(mut all: StandInAnswer, other: StandInAnswer) -> StandInAnswer {
    let is_ready = all.refusal.as_deref() == Some(STAND_IN_NOT_ASKED.as_str());
    if other.refusal.is_none() {
        let own = all.view_age_ms.filter(|_| all.refusal.is_none());
        all.view_age_ms = own.max(other.view_age_ms);
        all.refusal = None;
    } else if is_ready {
        all.refusal = other.refusal;
    }
    all.is_lost |= other.is_lost;
    all.is_out |= other.is_out;
    for (error_id, requests) in other.failures.iter() {
        all.failures.add(error_id, requests);
    }
    let new = other.faults.into_iter().filter(|fault| !all.faults.contains(fault));
    let new: Vec<String> = new.collect();
    all.faults.extend(new);
    for client in other.clients {
        match all.clients.iter_mut().find(|known| known.client == client.client) {
            None => all.clients.push(client),
            Some(known) => *known = merge_clients(known, &client),
        }
    }
    all
}

fn merge_clients(one: &ServedClient, other: &ServedClient) -> ServedClient {
    ServedClient {
        client: one.client.clone(),
        // The first one is the one that was longest ago.
        first_ms_ago: one.first_ms_ago.max(other.first_ms_ago),
        failed_ms_ago: one.failed_ms_ago.max(other.failed_ms_ago),
        tokens: one.tokens.saturating_add(other.tokens),
        failed: one.failed.saturating_add(other.failed),
        rejected: one.rejected.saturating_add(other.rejected),
        verdicts: one.verdicts.combine(other.verdicts, u64::saturating_add),
    }
}

#[cfg(test)]
mod tests {
    use super::{super::GatewayVerdicts, *};

    #[test]
    fn stand_in_status_merges_all_nodes() {
        let client = |first_ms_ago, tokens| ServedClient {
            client: "orders-gateway".to_owned(),
            first_ms_ago,
            failed_ms_ago: Some(1_000),
            tokens,
            failed: 1,
            rejected: 3,
            verdicts: GatewayVerdicts { allowed: 1, denied: 2, undecided: 3 },
        };
        let stale = StandInAnswer {
            refusal: Some("view_stale".to_owned()),
            faults: vec!["a".to_owned()],
            clients: vec![client(None, 0)],
            ..StandInAnswer::default()
        };
        let serving = StandInAnswer {
            faults: vec!["a".to_owned(), "b".to_owned()],
            clients: vec![client(Some(900), 4)],
            view_age_ms: Some(40),
            ..StandInAnswer::default()
        };
        let all = both(stale, serving);
        let verdicts = GatewayVerdicts { allowed: 2, denied: 4, undecided: 6 };
        let expected = ServedClient { failed: 2, rejected: 6, verdicts, ..client(Some(900), 4) };
        assert_eq!((all.refusal, all.view_age_ms), (None, Some(40)));
        assert_eq!((all.faults.len(), all.clients), (2, vec![expected]));
    }

    #[test]
    fn worst_node_determines_readiness_and_view_age() {
        let answer = |refusal: Option<&str>, age| StandInAnswer {
            refusal: refusal.map(str::to_owned),
            view_age_ms: Some(age),
            ..StandInAnswer::default()
        };
        let ready = Some("stand_in_not_asked");
        let outdated = Some("stand_in_outdated");
        for (one, other, refusal, age) in [
            (answer(ready, 1), answer(outdated, 1), outdated, 1),
            (answer(outdated, 1), answer(ready, 1), outdated, 1),
            (answer(None, 9), answer(None, 2), None, 9),
            (answer(outdated, 9), answer(None, 2), None, 2),
            (answer(None, 2), answer(outdated, 9), None, 2),
        ] {
            let all = both(one, other);
            assert_eq!((all.refusal.as_deref(), all.view_age_ms), (refusal, Some(age)));
        }
    }
}
