//! `exequatur cluster status`: shows the federation as one node sees it. Field names are stable,
//! because programs read them.

use clap::Args;
use exequatur_cluster::consensus::control::{
    AuditLogStatus, ClusterStatus, NodeState, NodeStatus, Stage, TableStatus, ViewState, ViewStatus,
};
use exequatur_platform::clock::{Clock as _, SystemClock};
use serde_json::{Value, json};

use super::{
    super::{CliError, Exit, Output},
    condition::Condition,
    connection::Connection,
    table,
};

#[derive(Debug, Args)]
#[command(after_help = "\
The leader asks every voter first, so the result is the same on every machine.

Exit code 4 if there is no leader, if the node's data or its revocation data is too old, if a voter
is silent, behind, drained or has a full disk, while the voters change, or if the federation survives
less than it could at its size: the loss of any one region with three regions or more, of the other
region with two, and of any other machine with one.

Examples:
  exequatur cluster status
  exequatur cluster status --address eu1.example:8444 \\
    --tls-certificate alice.pem --tls-key alice.key --ca eu-ca.pem --output json")]
pub(crate) struct Status {
    #[command(flatten)]
    connection: Connection,
}

impl Status {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let status = self.connection.ask(async |node| node.checked_status().await)?;
        let now = SystemClock::start().now();
        let degraded = Condition::find_all(&status, now);
        let shown = status_json(&status, &degraded);
        output.result(&shown, |out| table::write(out, &status, &degraded, now))?;
        if degraded.is_empty() {
            return Ok(());
        }
        let reasons: Vec<&str> = degraded.iter().map(|condition| condition.as_str()).collect();
        let text = format_args!("the federation is degraded: {}", reasons.join("; "));
        Err(CliError::new(Exit::Degraded, text))
    }
}

fn status_json(status: &ClusterStatus, degraded: &[Condition]) -> Value {
    json!({
        "cluster": status.cluster,
        "epoch": status.epoch,
        "node": status.node.to_string(),
        "region": status.region,
        "state": name(status.state),
        "term": status.term,
        "leader": status.leader.map(|node| node.to_string()),
        "level": status.level,
        "last_log_index": status.last_log_index,
        "committed_index": status.committed_index,
        "applied_index": status.applied_index,
        "snapshot_index": status.snapshot_index,
        "purged_index": status.purged_index,
        "replicated_time": status.replicated_time.seconds(),
        "state_digest": status.state_digest.to_string(),
        "policy": status.policy.to_string(),
        "policy_version": status.policy_version,
        "audit_logs": status.audit_logs.iter().map(shown_log).collect::<Value>(),
        "nodes": status.nodes.iter().map(shown_node).collect::<Value>(),
        "tables": status.tables.iter().map(shown_table).collect::<Value>(),
        "survives_any_region": status.survives_region(),
        // The size of the federation, which determines what it can survive. Null if its voters do
        // not achieve that.
        "stage": status.stage().map(stage_name),
        "view": status.view.map(shown_view),
        "warnings": status.warnings,
        "degraded": degraded,
    })
}

fn shown_log(log: &AuditLogStatus) -> Value {
    json!({
        "region": log.region,
        "log": format!("{:016x}", log.log),
        "anchored": log.anchored,
        "anchored_at": log.anchored_at.seconds(),
        "root": log.root.to_string(),
        "witnessed": log.witnessed,
    })
}

fn shown_node(node: &NodeStatus) -> Value {
    json!({
        "node": node.node.to_string(),
        "region": node.region,
        "voter": node.voter,
        "address": node.address,
        "matched_index": node.matched_index,
        "last_seen_ms": node.last_seen_ms,
        "build": node.build.map(|build| build.to_string()),
        "levels": node.levels.map(|it| json!({ "highest": it.highest, "lowest": it.lowest })),
        "problem": node.problem,
    })
}

fn shown_table(status: &TableStatus) -> Value {
    let TableStatus { table, region, rows, limit } = status;
    json!({ "table": table, "region": region, "rows": rows, "limit": limit })
}

fn shown_view(view: ViewStatus) -> Value {
    let ViewStatus { state, age_ms, local_seconds_left } = view;
    json!({ "state": view_name(state), "age_ms": age_ms, "local_seconds_left": local_seconds_left })
}

const fn stage_name(stage: Stage<'_>) -> &'static str {
    match stage {
        Stage::OneMachine => "one_machine",
        Stage::OneVoter(_) => "one_voter",
        Stage::TwoVoters => "two_voters",
        Stage::OneRegion => "one_region",
        Stage::TwoRegions(_) => "two_regions",
        Stage::Regions => "regions",
    }
}

/// Returns the name of a node's state, for people and programs.
pub(super) const fn name(state: NodeState) -> &'static str {
    match state {
        NodeState::Leader => "leader",
        NodeState::Follower => "follower",
        NodeState::Candidate => "candidate",
        NodeState::Learner => "learner",
        NodeState::Shutdown => "shutdown",
    }
}

/// Returns the name of a revocation view's state, for people and programs.
pub(super) const fn view_name(state: ViewState) -> &'static str {
    match state {
        ViewState::Fresh => "fresh",
        ViewState::Local => "local",
        ViewState::Stale => "stale",
    }
}
