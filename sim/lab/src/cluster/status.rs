//! What `exequatur status --output json` says, as far as tests ask.

use serde_json::Value;

use super::site::Site;

/// A federation as one node sees it.
#[derive(Clone, Debug)]
pub struct Status {
    pub node: String,
    pub state: String,
    pub leader: Option<String>,
    pub term: u64,
    pub last: Option<u64>,
    pub committed: Option<u64>,
    pub applied: Option<u64>,
    pub snapshot: Option<u64>,
    pub purged: Option<u64>,
    pub digest: String,
    pub policy_version: u64,
    pub voters: Vec<String>,
    pub learners: Vec<String>,
    pub survives_any_region: bool,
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

    pub fn leads(&self) -> bool {
        self.state == "leader"
    }
}
