//! What `exequatur status --output json` says, as far as tests ask.

use serde_json::Value;

use super::site::Site;

/// A federation as one node sees it.
#[derive(Clone, Debug)]
pub struct Status {
    /// The id of the node that has answered.
    pub node: String,
    /// Its role in Raft, such as `leader` or `follower`.
    pub state: String,
    /// The id of the node that it takes for the leader.
    pub leader: Option<String>,
    /// The highest term of Raft that it has seen.
    pub term: u64,
    /// The index of the last entry in its log.
    pub last: Option<u64>,
    /// The last index that it knows a quorum to have.
    pub committed: Option<u64>,
    /// The last index that its ledger reflects.
    pub applied: Option<u64>,
    /// The last index that its newest snapshot covers.
    pub snapshot: Option<u64>,
    /// The last index that it has deleted from its log.
    pub purged: Option<u64>,
    /// The digest of its ledger at `applied`.
    pub digest: String,
    /// The version of the federation document.
    pub policy_version: u64,
    /// The ids of the nodes with a vote.
    pub voters: Vec<String>,
    /// The ids of the nodes without a vote.
    pub learners: Vec<String>,
    /// Whether a quorum remains after the loss of any one region.
    pub survives_any_region: bool,
    /// The problems that an operator is shown, one sentence each.
    pub warnings: Vec<String>,
}

impl Site {
    /// `exequatur status`, if the node answers. A federation that is degraded has a status,
    /// too.
    pub fn status(&self) -> Option<Status> {
        let said = self.exequatur(&["--output", "json", "status"]);
        matches!(said.code, Some(0 | 4)).then(|| Status::read(&said.out))
    }
}

impl Status {
    /// Parses the output of the command. Panics if a member is missing.
    pub fn read(text: &str) -> Self {
        let status: Value = serde_json::from_str(text).unwrap();
        let index = |name: &str| status[name].as_u64();
        let word = |name: &str| status[name].as_str().unwrap().to_owned();
        let nodes = |voter: bool| {
            let nodes = status["nodes"].as_array().unwrap().iter();
            let nodes = nodes.filter(|node| node["voter"].as_bool() == Some(voter));
            nodes.map(|node| node["node"].as_str().unwrap().to_owned()).collect()
        };
        let warnings = status["warnings"].as_array().unwrap().iter();
        Self {
            node: word("node"),
            state: word("state"),
            leader: status["leader"].as_str().map(str::to_owned),
            term: status["term"].as_u64().unwrap(),
            last: index("last_log_index"),
            committed: index("committed_index"),
            applied: index("applied_index"),
            snapshot: index("snapshot_index"),
            purged: index("purged_index"),
            digest: word("state_digest"),
            policy_version: status["policy_version"].as_u64().unwrap(),
            voters: nodes(true),
            learners: nodes(false),
            survives_any_region: status["quorum_without_any_region"].as_bool().unwrap(),
            warnings: warnings.map(|w| w.as_str().unwrap().to_owned()).collect(),
        }
    }

    /// Whether the node believes that it leads. A deposed leader may still do so.
    pub fn leads(&self) -> bool {
        self.state == "leader"
    }
}
