//! Checks whether the voters would survive a loss now. The last heartbeat does not show this: a
//! machine may have ended since, and one with a full disk still answers it. So the leader asks every
//! voter, and other nodes ask the leader.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::Future,
    pin::Pin,
    time::Duration,
};

use exequatur_ledger::membership::{
    NodeId,
    voters::{KnownMachine, chosen},
};
use futures_util::future::join_all;
use openraft::async_runtime::WatchReceiver as _;

use super::{
    Consensus, MemberCheck, MembersCheck,
    control::{ClusterStatus, ControlError, VoterCheck},
};

/// The shortest time limit for the answer of a voter. A busy machine needs less.
const ANSWER_MIN: Duration = Duration::from_secs(2);

/// A pending answer. It is `None` if the other node does not answer.
pub(super) type CheckFuture<'a, T> = Pin<Box<dyn Future<Output = Option<T>> + Send + 'a>>;

impl Consensus {
    /// Lets the leader check the members now. Returns `None` if no leader answers.
    pub async fn check_members(&self) -> Option<MembersCheck> {
        match self.present_leader()? {
            leader if leader == self.own.node => self.check_members_here().await,
            leader => {
                self.elsewhere.check_members(leader, self.answer_max().saturating_mul(2)).await
            }
        }
    }

    /// Checks the members. Returns `None` unless this node leads.
    pub(super) async fn check_members_here(&self) -> Option<MembersCheck> {
        if !self.leads() {
            return None;
        }
        // A voter that has long been silent would only delay the answer.
        let asked = self.machines(Duration::MAX).into_iter();
        let asked =
            asked.filter(|machine| machine.votes && !self.is_silent(machine.node, Duration::MAX));
        let answers = join_all(
            asked.map(async |machine| Some((machine.node, self.ask_voter(machine.node).await?))),
        );
        let answers: BTreeMap<NodeId, Option<String>> =
            answers.await.into_iter().flatten().collect();

        let mut machines = self.machines(Duration::MAX);
        let mut members = BTreeMap::new();
        for machine in &mut machines {
            let answer = answers.get(&machine.node);
            let problem = self.problem_in_check(machine, answer);
            machine.is_ready = problem.is_none();
            machine.is_lost |= machine.votes && answer.is_none();
            let votes = machine.votes;
            let is_silent = self.is_silent(machine.node, Duration::MAX);
            members
                .insert(machine.node, MemberCheck { votes, is_chosen: votes, is_silent, problem });
        }
        if self.ledger().id().is_some() {
            let chosen = chosen(self.own.node, &machines);
            for (node, member) in &mut members {
                member.is_chosen = chosen.contains(node);
            }
        }
        // This node may have lost the leadership while it waited for the answers.
        self.leads().then(|| MembersCheck { members, is_changing: self.is_changing_voters() })
    }

    async fn ask_voter(&self, node: NodeId) -> Option<Option<String>> {
        if node == self.own.node {
            return Some(self.own_problem(node));
        }
        Some(self.elsewhere.check_voter(node, false, self.answer_max()).await?.problem)
    }

    /// Returns the problem of a machine. `answer` is that of a voter, if it gave one.
    fn problem_in_check(
        &self,
        machine: &KnownMachine,
        answer: Option<&Option<String>>,
    ) -> Option<String> {
        let known =
            |or: &str| Some(self.follower_problem(machine.node).unwrap_or_else(|| or.to_owned()));
        match answer {
            Some(Some(problem)) => Some(problem.clone()),
            None if machine.votes => known("it does not answer the leader"),
            Some(None) | None if machine.is_ready => None,
            Some(None) | None => known("it has not caught up with the leader"),
        }
    }

    /// Returns the reason why this node does not follow `leader`, or could not lead.
    pub(super) fn own_problem(&self, leader: NodeId) -> Option<String> {
        let problem = if self.is_draining() {
            Some("it is drained, or stops")
        } else if self.present_leader() != Some(leader) {
            Some("it has no contact with the leader, or the leader none with most voters")
        } else {
            None
        };
        self.log.space().shortage().or_else(|| problem.map(str::to_owned))
    }

    /// Returns true while this node does not know that the last change of the voters is committed.
    pub(super) fn is_changing_voters(&self) -> bool {
        let metrics = self.raft.server_metrics().borrow_watched().clone();
        let voters = metrics.membership_config.get_joint_config();
        // Two sets of voters are Raft's joint consensus, the first half of a change.
        voters.len() > 1 || voters != metrics.committed_membership_config.get_joint_config()
    }

    /// Returns the best successor that reports no problem. One that does not answer at once is
    /// accepted, because a node that stops has little time.
    pub(super) async fn able_successor(
        &self,
        mut candidates: BTreeSet<NodeId>,
    ) -> Result<NodeId, ControlError> {
        let mut error = ControlError::NoQuorum;
        while let Some(node) = self.successor(&candidates) {
            let limit = self.timing.heartbeat.saturating_mul(2);
            let answer = self.elsewhere.check_voter(node, false, limit).await;
            let Some(problem) = answer.and_then(|answer| answer.problem) else { return Ok(node) };
            error = ControlError::VoterRules(format!("node {node} cannot lead: {problem}"));
            candidates.remove(&node);
        }
        Err(error)
    }

    pub(super) fn answer_max(&self) -> Duration {
        self.timing.silence_max().max(ANSWER_MIN)
    }
}

impl ClusterStatus {
    /// Adds what the leader has found.
    #[must_use]
    pub fn with_check(mut self, check: &MembersCheck) -> Self {
        for node in &mut self.nodes {
            node.problem = check.members.get(&node.node).and_then(|member| member.problem.clone());
        }
        let known = self.nodes.iter().filter(|node| node.voter).map(|node| node.node).collect();
        let voters = check.voters();
        let is_settled = !check.is_changing
            && voters == known
            && voters == check.nodes(|member| member.is_chosen);
        self.voter_check = if is_settled { VoterCheck::Done } else { VoterCheck::Changing };
        self
    }
}
