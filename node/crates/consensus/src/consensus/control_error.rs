//! The errors of operators' commands.

use exequatur_core::region::RegionId;
use exequatur_ledger::{Objection, drill::Obstacle, membership::NodeId};

/// The step after the permanent loss of a quorum.
pub const RECOVER_ADVICE: &str = "If most voters are permanently lost, stop the node on every machine \
                                  that remains, and run `exequatur recover` on each";

/// Reasons why an operator's request failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum ControlError {
    #[error(
        "this node does not lead{}: ask the leader",
        .leader.map_or_else(|| ", and knows no leader".to_owned(), |node| format!(", node {node} does"))
    )]
    NotLeader { leader: Option<NodeId> },
    #[error(
        "too few voters can be reached: start the missing nodes and try again. {RECOVER_ADVICE}"
    )]
    NoQuorum,
    #[error("another change of the members is in progress: try again when it is done")]
    InProgress,
    /// The rules for voters and leaders forbid the request. The text gives the rule and the next
    /// step.
    #[error("{0}")]
    VoterRules(String),
    #[error("node {0} is not a member: `exequatur status` lists the members")]
    Unknown(NodeId),
    #[error("the federation has no region `{0}`: `exequatur status` lists them")]
    UnknownRegion(RegionId),
    #[error(
        "`{stand_in}` is no approved stand-in of `{region}`: `exequatur status` shows which \
         region would serve its users. Leave out --stand-in to choose that one"
    )]
    NoStandIn { region: RegionId, stand_in: RegionId },
    #[error(
        "`{0}` is in a drill: its stand-in serves its users, and it returns when it can serve. To \
         keep it out of service, evacuate it without a stand-in, or run this command in `{0}`"
    )]
    InDrill(RegionId),
    #[error("the ledger refuses it: {0}")]
    Refused(Objection),
    #[error(
        "the request is recorded and takes effect once an operator of another region asks for \
         the same"
    )]
    Pending,
    #[error(
        "the node is overloaded, or the leader's disk is full: see `exequatur status`, and try again later"
    )]
    Overloaded,
    #[error("node {0} has lost no data, as far as this node knows")]
    NoLoss(NodeId),
    #[error(
        "feature level {level} cannot follow level {current}, which is in force: levels rise one at a \
         time"
    )]
    NotNextLevel { current: u16, level: u16 },
    #[error(
        "not every node supports feature level {level}: update or remove {}, and try again",
        join_node_ids(.nodes)
    )]
    LevelUnsupported { level: u16, nodes: Vec<NodeId> },
    #[error("this node is not halted, and has found no changed audit log: no new origin is needed")]
    NotHalted,
    #[error("no drill now: {0}")]
    Obstacle(Obstacle),
    #[error("a drill is in progress: `exequatur status` shows it, `exequatur drill stop` ends it")]
    DrillInProgress,
    #[error("no drill is in progress on this node")]
    NoDrill,
    /// The configuration cannot be changed in this way.
    #[error("{0}")]
    Configuration(String),
    /// The log does not contain the entry. The range of the available entries is given if there are
    /// any.
    #[error("{}", no_entry(.0))]
    NoEntry(Option<(u64, u64)>),
    /// An error on the node itself.
    #[error("{0}")]
    Local(String),
}

fn join_node_ids(nodes: &[NodeId]) -> String {
    nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

fn no_entry(held: &Option<(u64, u64)>) -> String {
    match held {
        Some((first, last)) => {
            format!("this node's log holds committed entries {first} to {last}: name one of them")
        }
        None => "this node's log holds no committed command: name an entry by its index".to_owned(),
    }
}
