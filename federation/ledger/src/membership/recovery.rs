//! Decides which survivor founds the next epoch when the majority is lost permanently.
//!
//! If two survivors both founded an epoch, there would be two federations with the same keys. Each
//! would accept the other's tokens, but not learn of its revocations. So a survivor founds the next
//! epoch only when every other node that could do the same has yielded to it in a signed
//! [`Ballot`], or is declared lost by the operator. A node that has yielded never takes part in the
//! old epoch again. It follows the founder into the next one, as a learner.
//!
//! Of two survivors, the one with the shorter log yields. If the logs are equal, the node with the
//! lower id yields. The order is total, so two survivors cannot yield to each other.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    str::FromStr,
};

use super::{
    Ballot, BallotContent, NodeId,
    voters::{all_voters, is_quorum},
};
use crate::{EnvelopeError, IdentityKey, Ledger, LedgerId, LogId, Membership};

/// The end of a log, written as `TERM:INDEX`. Of two logs, the one with the later end contains
/// more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogEnd {
    /// The term of the last entry.
    pub term: u64,
    /// The index of the last entry.
    pub index: u64,
}

/// A text is not a [`LogEnd`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected TERM:INDEX, such as 9:48211, as `exequatur recover` prints it")]
pub struct LogEndError;

/// The facts that a survivor knows while its node is stopped.
#[derive(Clone, Copy, Debug)]
pub struct RecoveryFacts<'a> {
    /// The survivor.
    pub here: NodeId,
    /// The federation and epoch of the survivor.
    pub id: LedgerId,
    /// The survivor's ledger.
    pub ledger: &'a Ledger,
    /// The last entry of the survivor's log.
    pub last: LogId,
    /// The voters at that entry.
    pub membership: &'a Membership,
    /// The machines in the region's database, with their keys. They may have got votes after that
    /// entry, or may never have received the ledger.
    pub registered: &'a BTreeMap<NodeId, IdentityKey>,
    /// The nodes that answer on their addresses, and the survivor itself.
    pub reached: &'a BTreeSet<NodeId>,
    /// The ballot that the survivor has given, if any.
    pub given: Option<&'a Ballot>,
}

/// A ballot that an operator provides as a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BallotFile {
    /// The name of the file for messages.
    pub name: String,
    /// The content of the file.
    pub frame: Vec<u8>,
}

/// The permission to found the next epoch. Only [`RecoveryFacts::may_found`] returns one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mandate {
    ballots: BTreeMap<NodeId, Vec<u8>>,
    lost: BTreeSet<NodeId>,
}

/// The node has yielded, and no longer takes part in its epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "this node has yielded to node {to}: it no longer takes part in epoch {epoch}, and cannot found the next \
     one. Start it with `exequatur run` when node {to} runs: it follows into the epoch that node {to} founds"
)]
pub struct YieldedError {
    /// The epoch that the node gave up.
    pub epoch: u32,
    /// The node to which it yielded.
    pub to: NodeId,
}

/// The reason why a survivor neither yields nor founds the next epoch.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum RecoveryRefusal {
    #[error(transparent)]
    HasYielded(#[from] YieldedError),
    #[error(
        "this node has yielded to node {given}, and cannot yield to node {to} as well: a ballot is never \
         taken back, because it may be in use. Recover node {given}. If that node is permanently lost, \
         recover another survivor, and name this node there with `--lost`"
    )]
    YieldedToOther { given: NodeId, to: NodeId },
    #[error(
        "{reached} of {voters} voters can be reached, including this node: a majority. Start this node, and \
         the federation resumes. If other programs answer on the voters' addresses, stop them. If a voter has \
         started a later epoch, join it as a new node. Nothing was changed"
    )]
    Majority { reached: usize, voters: usize },
    #[error(
        "this node, node {to} and the reachable voters are a majority: start both nodes, and the federation \
         resumes without loss. Nothing was changed"
    )]
    MajorityWith { to: NodeId },
    #[error(
        "this node has not received the ledger, so it cannot found the next epoch: run `exequatur \
         recover` on the other machines, and choose one of them. Nothing was changed"
    )]
    NoLedger,
    #[error("`--yield-to` names this node itself: run the command at every other survivor")]
    ToItself,
    #[error(
        "`--yield-to` names node {to}, which is neither a member in this node's ledger nor a machine of its \
         region"
    )]
    UnknownCandidate { to: NodeId },
    #[error(
        "node {to} has to yield to this one: its log ends at {its}, and this node's log ends at {own} (if \
         both are equal, the higher node id wins). Stop node {to} and run there: `exequatur recover \
         --yield-to {here} --last-entry {own}`. Nothing was changed"
    )]
    GoesFirst { here: NodeId, own: LogEnd, to: NodeId, its: LogEnd },
    #[error("`{name}`: {fault}. Nothing was changed")]
    Ballot { name: String, fault: BallotFault },
    #[error("`--lost` names this node itself, which is being recovered")]
    LostItself,
    #[error(
        "`--lost` names node {node}, which does not have to yield: only {} must",
        join_node_ids(others)
    )]
    LostUnknown { node: NodeId, others: Vec<NodeId> },
    #[error(
        "`--lost` names node {node}, but something answers on its address. If the node still exists, it must \
         yield: stop it and run `exequatur recover` there. Nothing was changed"
    )]
    LostAnswers { node: NodeId },
    #[error(
        "there is neither a ballot nor `--lost` for {}. On each of these machines that still exists, stop the \
         node and run `exequatur recover --yield-to {here} --last-entry {own}`; pass the file that it \
         writes to this command with `--ballot`. Name each permanently lost node with `--lost`. Nothing was \
         changed",
        join_node_ids(missing)
    )]
    Missing { here: NodeId, own: LogEnd, missing: Vec<NodeId> },
}

/// The reason why a ballot is not valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum BallotFault {
    #[error("it is not a ballot: {0}")]
    Malformed(#[from] EnvelopeError),
    #[error(
        "it is for epoch {epoch} of cluster {}, but this node is in epoch {} of cluster {}",
        ledger.cluster, own.epoch, own.cluster, epoch = ledger.epoch
    )]
    OtherLedger { ledger: LedgerId, own: LedgerId },
    #[error("node {node} yields to node {to}, not to this one: recover node {to} instead")]
    OtherCandidate { node: NodeId, to: NodeId },
    #[error(
        "node {node} does not have to yield, because it is not a voter or is this node: omit its ballot"
    )]
    NoVoter { node: NodeId },
    #[error(
        "node {node} joined after this node's last log entry, so its log is longer and its ballot cannot be \
         checked: recover a survivor that knows node {node}"
    )]
    UnknownKey { node: NodeId },
    #[error("it is not signed by the key of node {node}")]
    Signature { node: NodeId },
    #[error(
        "the log of node {node} ends at {its}, later than this node's log, which ends at {own}. Node {node} \
         has yielded and can no longer be recovered. Recover a survivor whose log ends as late. If there is \
         none, name node {node} with `--lost` instead of its ballot: entries that only that node has are lost"
    )]
    LongerLog { node: NodeId, its: LogEnd, own: LogEnd },
    #[error("node {node} is named twice, by two ballots or by a ballot and `--lost`")]
    Twice { node: NodeId },
}

impl RecoveryFacts<'_> {
    /// Checks that the majority is lost, as far as this node can know.
    ///
    /// # Errors
    /// Returns an error if this node has yielded, or if a majority answers.
    pub fn is_needed(&self) -> Result<(), RecoveryRefusal> {
        if let Some(ballot) = self.given {
            return Err(YieldedError::by(ballot).into());
        }
        if !is_quorum(self.membership, self.reached) {
            return Ok(());
        }
        let voters = all_voters(self.membership);
        let reached = voters.intersection(self.reached).count();
        Err(RecoveryRefusal::Majority { reached, voters: voters.len() })
    }

    /// Returns the nodes that must yield or be declared lost before this node founds the next
    /// epoch, with their keys if this node knows them.
    ///
    /// These are the other voters and registered machines. A node that is not a voter also needs every other member,
    /// because another member that is not a voter could otherwise found an epoch as well.
    #[must_use]
    pub fn others(&self) -> BTreeMap<NodeId, Option<IdentityKey>> {
        let mut nodes = all_voters(self.membership);
        nodes.extend(self.registered.keys().filter(|node| !self.ledger.is_tombstone(**node)));
        if !all_voters(self.membership).contains(&self.here) {
            nodes.extend(self.ledger.members().map(|(node, _)| node));
        }
        nodes.remove(&self.here);
        let key = |node| {
            let member = self.ledger.member(node).map(|member| member.key);
            member.or_else(|| self.registered.get(&node).copied())
        };
        nodes.into_iter().map(|node| (node, key(node))).collect()
    }

    /// Returns whether this node has received the ledger up to its own admission.
    #[must_use]
    pub fn has_ledger(&self) -> bool {
        self.ledger.member(self.here).is_some()
    }

    /// Returns the end of this node's log.
    #[must_use]
    pub const fn end(&self) -> LogEnd {
        LogEnd::from_log_id(&self.last)
    }

    /// Decides whether this node founds the next epoch.
    ///
    /// # Errors
    /// Returns the reason if the node may not found it.
    pub fn may_found(
        &self,
        ballots: &[BallotFile],
        lost: &[NodeId],
    ) -> Result<Mandate, RecoveryRefusal> {
        self.is_needed()?;
        if !self.has_ledger() {
            return Err(RecoveryRefusal::NoLedger);
        }
        let others = self.others();
        let lost = self.lost(&others, lost)?;
        let mut counted = BTreeMap::new();
        for BallotFile { name, frame } in ballots {
            let refused = |fault| RecoveryRefusal::Ballot { name: name.clone(), fault };
            let node = self.count(&others, frame).map_err(refused)?;
            if lost.contains(&node) || counted.insert(node, frame.clone()).is_some() {
                return Err(refused(BallotFault::Twice { node }));
            }
        }
        let settled = |node: &NodeId| counted.contains_key(node) || lost.contains(node);
        let missing: Vec<NodeId> = others.into_keys().filter(|node| !settled(node)).collect();
        if missing.is_empty() {
            return Ok(Mandate { ballots: counted, lost });
        }
        Err(RecoveryRefusal::Missing { here: self.here, own: self.end(), missing })
    }

    /// Decides whether this node yields to `to`, whose log ends at `its`, and returns the promise
    /// to sign.
    ///
    /// # Errors
    /// Returns the reason if the node does not yield.
    pub fn may_yield(&self, to: NodeId, its: LogEnd) -> Result<BallotContent, RecoveryRefusal> {
        match self.given {
            // The same promise is returned again, so that the command can be repeated.
            Some(Ballot { yielding, .. }) if yielding.to == to => return Ok(*yielding),
            Some(Ballot { yielding, .. }) => {
                return Err(RecoveryRefusal::YieldedToOther { given: yielding.to, to });
            }
            None => {}
        }
        if to == self.here {
            return Err(RecoveryRefusal::ToItself);
        }
        if self.ledger.member(to).is_none() && !self.others().contains_key(&to) {
            return Err(RecoveryRefusal::UnknownCandidate { to });
        }
        self.is_needed()?;
        let with: BTreeSet<NodeId> = self.reached.iter().copied().chain([to]).collect();
        if is_quorum(self.membership, &with) {
            return Err(RecoveryRefusal::MajorityWith { to });
        }
        let here = self.here;
        let own = self.end();
        if (own, here) > (its, to) {
            return Err(RecoveryRefusal::GoesFirst { here, own, to, its });
        }
        let LedgerId { cluster, epoch } = self.id;
        Ok(BallotContent { cluster, epoch, node: here, last: self.last, to })
    }

    fn lost(
        &self,
        others: &BTreeMap<NodeId, Option<IdentityKey>>,
        lost: &[NodeId],
    ) -> Result<BTreeSet<NodeId>, RecoveryRefusal> {
        for node in lost.iter().copied() {
            if node == self.here {
                return Err(RecoveryRefusal::LostItself);
            }
            if !others.contains_key(&node) {
                let others = others.keys().copied().collect();
                return Err(RecoveryRefusal::LostUnknown { node, others });
            }
            if self.reached.contains(&node) {
                return Err(RecoveryRefusal::LostAnswers { node });
            }
        }
        Ok(lost.iter().copied().collect())
    }

    /// Checks a ballot, and returns the node that gave it.
    fn count(
        &self,
        others: &BTreeMap<NodeId, Option<IdentityKey>>,
        frame: &[u8],
    ) -> Result<NodeId, BallotFault> {
        let ballot = Ballot::open(frame)?;
        let BallotContent { cluster, epoch, node, last, to } = ballot.yielding;
        let ledger = LedgerId { cluster, epoch };
        if ledger != self.id {
            return Err(BallotFault::OtherLedger { ledger, own: self.id });
        }
        let key = others.get(&node).ok_or(BallotFault::NoVoter { node })?;
        let key = key.ok_or(BallotFault::UnknownKey { node })?;
        if !ballot.verify(&key) {
            return Err(BallotFault::Signature { node });
        }
        if to != self.here {
            return Err(BallotFault::OtherCandidate { node, to });
        }
        // The founder's log must contain every entry that a yielding node may have seen committed.
        if last > self.last {
            let its = LogEnd::from_log_id(&last);
            let own = self.end();
            return Err(BallotFault::LongerLog { node, its, own });
        }
        Ok(node)
    }
}

impl YieldedError {
    /// Returns the epoch and the node that the ballot names.
    #[must_use]
    pub const fn by(ballot: &Ballot) -> Self {
        Self { epoch: ballot.yielding.epoch, to: ballot.yielding.to }
    }
}

impl Mandate {
    /// Returns the ballots, by the node that gave each.
    #[must_use]
    pub const fn ballots(&self) -> &BTreeMap<NodeId, Vec<u8>> {
        &self.ballots
    }

    /// Returns the nodes that the operator declared lost.
    #[must_use]
    pub const fn lost(&self) -> &BTreeSet<NodeId> {
        &self.lost
    }
}

impl LogEnd {
    pub(super) const fn from_log_id(last: &LogId) -> Self {
        Self { term: last.term, index: last.index }
    }
}

impl fmt::Display for LogEnd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.term, self.index)
    }
}

impl FromStr for LogEnd {
    type Err = LogEndError;

    fn from_str(text: &str) -> Result<Self, LogEndError> {
        let (term, index) = text.split_once(':').ok_or(LogEndError)?;
        let number = |text: &str| text.parse().map_err(|_| LogEndError);
        Ok(Self { term: number(term)?, index: number(index)? })
    }
}

fn join_node_ids(nodes: &[NodeId]) -> String {
    nodes.iter().map(NodeId::to_string).collect::<Vec<_>>().join(", ")
}
