//! Reports the federation's status, as this node knows it, to operators.

use std::collections::{BTreeMap, BTreeSet};

use exequatur_core::region::RegionNumber;
use exequatur_ledger::{
    Drift, FailoverKey, FailoverKeyState, KeyRow, KeyState, KeyThumbprint, Ledger, LogName, LogRow,
    TableUsage,
    membership::{NodeId, voters},
};
use exequatur_platform::sync::lock;
use openraft::{
    ServerState,
    async_runtime::{Instant, WatchReceiver},
    metrics::RaftMetrics,
};

use super::{
    Consensus, RaftId, RaftMember, TypeConfig,
    control::{
        AuditLogStatus, ClusterStatus, FailoverKeyStatus, KeyStatus, NodeState, NodeStatus,
        RegionStatus, TableStatus, VoterCheck,
    },
};

impl Consensus {
    /// Returns the status that this node knows, without asking other nodes.
    #[must_use]
    pub fn status(&self) -> ClusterStatus {
        let metrics = self.raft.metrics().borrow_watched().clone();
        // Digest and index must belong to the same state, because they are used to compare nodes.
        // Applied entries are in the log and committed, even if openraft does not report this yet.
        let view = self.view();
        let ledger = &view.ledger;
        let applied = view.applied.map(|id| id.index);
        let committed = metrics.local_committed.map(|id| id.index).max(applied);
        let voters: BTreeSet<NodeId> =
            metrics.membership_config.voter_ids().map(|RaftId(node)| node).collect();
        let nodes = || {
            let nodes = metrics.membership_config.nodes();
            nodes.map(|(id, member)| (id.0, member.0.region))
        };
        let of_voters = nodes().filter(|(node, _)| voters.contains(node)).map(|(_, region)| region);
        let joined: BTreeSet<RegionNumber> = nodes().map(|(_, region)| region).collect();
        let regions = joined.len();
        let faults = voters::faults(of_voters, regions);
        // During a change, the old set of voters must survive too.
        let applied_survives = voters::follows_rules(&view.membership, regions);
        let id = ledger.id();
        let mut warnings: Vec<String> = faults.iter().map(ToString::to_string).collect();
        if self.is_changing_voters() {
            warnings.push("a change of the voters is in progress".to_owned());
        }
        let leader = self.present_leader();
        if let (Some(RaftId(elected)), None) = (metrics.current_leader, leader) {
            warnings.push(format!(
                "node {elected} was elected leader, but this node does not hear from it"
            ));
        }
        if self.is_draining() {
            warnings.push("this node is drained: restart it to take part again".to_owned());
        }
        warnings.extend(self.problems());
        warnings.extend(self.describe_regions(ledger, &joined));
        ClusterStatus {
            cluster: id.map(|id| id.cluster.to_string()).unwrap_or_default(),
            epoch: id.map_or(0, |id| id.epoch),
            node: self.own.node,
            region: self.region_name(self.own.region),
            state: state(metrics.state),
            term: metrics.current_term,
            leader,
            level: ledger.level(),
            last_log_index: metrics.last_log_index.max(committed),
            committed_index: committed,
            applied_index: applied,
            snapshot_index: metrics.snapshot.map(|id| id.index),
            purged_index: metrics.purged.map(|id| id.index),
            replicated_time: ledger.time(),
            state_digest: ledger.digest(),
            policy: ledger.policy().digest,
            policy_version: ledger.policy().version,
            nodes: self.nodes(&metrics, ledger, &voters),
            audit_logs: self.audit_logs(ledger),
            keys: self.keys(ledger),
            failover_keys: self.failover_keys(ledger),
            tables: self.tables(ledger),
            regions: self.region_rows(ledger),
            drill: None,
            view: None,
            voter_check: VoterCheck::NotDone,
            survives_any_region: regions >= voters::VOTER_REGIONS_MIN
                && faults.is_empty()
                && applied_survives,
            warnings,
        }
    }

    fn nodes(
        &self,
        metrics: &RaftMetrics<TypeConfig>,
        ledger: &Ledger,
        voters: &BTreeSet<NodeId>,
    ) -> Vec<NodeStatus> {
        let member = |(id, member): (&RaftId, &RaftMember)| {
            let node = id.0;
            let row = ledger.member(node);
            let matched = metrics.replication.as_ref().and_then(|all| all.get(id));
            let seen = metrics.heartbeat.as_ref().and_then(|all| all.get(id)).copied().flatten();
            NodeStatus {
                node,
                region: self.region_name(member.0.region),
                voter: voters.contains(&node),
                address: self.map.address(node),
                matched_index: matched.and_then(Option::as_ref).map(|id| id.index),
                last_seen_ms: seen.map(|at| {
                    u64::try_from(at.into_inner().elapsed().as_millis()).unwrap_or(u64::MAX)
                }),
                build: row.map(|row| row.build),
                levels: row.map(|row| row.levels),
                problem: self.follower_problem(node),
            }
        };
        metrics.membership_config.nodes().map(member).collect()
    }

    fn region_rows(&self, ledger: &Ledger) -> Vec<RegionStatus> {
        let regions = ledger.regions().map(|(region, row)| RegionStatus {
            region: self.region_name(region),
            serves: row.serves(),
            stand_in: None,
        });
        regions.collect()
    }

    fn tables(&self, ledger: &Ledger) -> Vec<TableStatus> {
        let known = |usage: TableUsage| TableStatus {
            table: usage.table.to_owned(),
            region: usage.region.map(|region| self.region_name(region)),
            rows: usage.rows,
            limit: usage.limit,
        };
        ledger.table_usage().into_iter().map(known).collect()
    }

    fn keys(&self, ledger: &Ledger) -> Vec<KeyStatus> {
        let known = |(region, kid, row): (RegionNumber, KeyThumbprint, &KeyRow)| {
            // The keys of a region that others have revoked verify nothing, regardless of their own
            // rows.
            let ended = ledger.region(region).filter(|region| region.revoked);
            KeyStatus {
                region: self.region_name(region),
                purpose: row.purpose,
                kid,
                state: ended.map_or(row.state, |region| KeyState::Revoked(region.latest)),
                published_at: row.published_at,
                public_key: row.key.to_identity().filter(|_| row.purpose.signs_heads()),
            }
        };
        ledger.keys().map(known).collect()
    }

    fn failover_keys(&self, ledger: &Ledger) -> Vec<FailoverKeyStatus> {
        let known = |key: FailoverKey<'_>| FailoverKeyStatus {
            region: self.region_name(key.stand_in),
            home: self.region_name(key.home),
            algorithm: key.algorithm.as_str().to_owned(),
            kid: key.kid,
            state: match key.state {
                FailoverKeyState::Waiting => KeyState::Published,
                FailoverKeyState::Open => KeyState::Active,
                FailoverKeyState::Closing { until, .. } => KeyState::Retired(until),
                FailoverKeyState::Revoked(at) => KeyState::Revoked(at),
            },
        };
        ledger.failover_keys().map(known).collect()
    }

    fn audit_logs(&self, ledger: &Ledger) -> Vec<AuditLogStatus> {
        let known = |(name, row): (LogName, &LogRow)| AuditLogStatus {
            region: self.region_name(name.region),
            log: name.log,
            anchored: row.anchor.head.size,
            root: row.anchor.head.root,
            anchored_at: row.anchor.anchored_at,
            witnessed: row.settled.map_or(0, |head| head.size),
        };
        ledger.logs().map(known).collect()
    }

    /// Returns a sentence for each region that differs from the federation document, or has no node.
    fn describe_regions(&self, ledger: &Ledger, joined: &BTreeSet<RegionNumber>) -> Vec<String> {
        let drift = ledger.drift().into_iter().map(|drift| self.describe_drift(ledger, drift));
        let absent =
            ledger.regions().map(|(region, _)| region).filter(|region| !joined.contains(region));
        let absent = absent.map(|region| format!("{} has no node yet", self.region_name(region)));
        drift.chain(absent).collect()
    }

    fn describe_drift(&self, ledger: &Ledger, drift: Drift) -> String {
        match drift {
            Drift::OutOfService { region, stand_in } => {
                // The row keeps a stand-in that the region has withdrawn, which serves no user.
                let stand_in =
                    stand_in.filter(|other| ledger.stand_ins(region).any(|known| known == *other));
                let region = self.region_name(region);
                match stand_in {
                    None => format!("{region} is out of service"),
                    Some(other) => {
                        let other = self.region_name(other);
                        format!("{region} is out of service, and {other} stands in for it")
                    }
                }
            }
            Drift::NotAnnounced(region) => {
                format!("{} has not announced its configuration", self.region_name(region))
            }
            Drift::Staged { region, version } => {
                format!(
                    "{} agrees to version {version} of the federation document, which is not in force",
                    self.region_name(region)
                )
            }
            Drift::NotStaged { region, version } => {
                format!(
                    "{} has not agreed to version {version} of the federation document",
                    self.region_name(region)
                )
            }
            Drift::KeysWait { region, keys } => {
                let region = self.region_name(region);
                format!("{keys} keys of {region} are waiting for every node to acknowledge them")
            }
        }
    }

    /// Sets the names of the regions in the next policy, for messages.
    pub fn name_next_regions(&self, names: BTreeMap<RegionNumber, String>) {
        *lock(&self.map.next_regions) = names;
    }

    /// Returns the name of a region, for messages.
    #[must_use]
    pub fn region_name(&self, region: RegionNumber) -> String {
        let name = self.map.regions.find(region).map(|(name, _)| name.to_string());
        let name = name.or_else(|| lock(&self.map.next_regions).get(&region).cloned());
        name.unwrap_or_else(|| format!("region number {region}"))
    }
}

fn state(state: ServerState) -> NodeState {
    match state {
        ServerState::Leader => NodeState::Leader,
        ServerState::Follower => NodeState::Follower,
        ServerState::Candidate => NodeState::Candidate,
        ServerState::Learner => NodeState::Learner,
        ServerState::Shutdown => NodeState::Shutdown,
    }
}
