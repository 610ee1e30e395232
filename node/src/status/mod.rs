//! `exequatur status`: shows what works in the federation, as one node finds it. Field names are
//! stable, because programs read them.

mod summary;
mod table;

use clap::Args;
use exequatur_admin_api::{
    model::{Overview, Probe},
    status::{Degradation, Lockout, Outlook, Verdict, text::warnings},
};
use exequatur_consensus::consensus::control::{
    AuditLogStatus, ClusterStatus, NodeState, NodeStatus, Stage, TableStatus, ViewState, ViewStatus,
};
use exequatur_core::time::UnixTime;
use exequatur_platform::clock::{Clock as _, SystemClock};
use exequatur_policy::machine::MachineNames;
use exequatur_server::admin::status::{GetHealth, GetOverview, GetStatus};
use serde_json::{Value, json};

use super::{
    CliError, Exit, Output,
    connection::{Connection, within_rate},
};

#[derive(Debug, Args)]
#[command(after_help = "\
The node asks every other node, and the leader checks the voters. The command reads no file.

A region \"serves\" if one of its nodes passes its health checks and would consider an exchange, and none
refuses many of its recent users. The command sends no token, and does not pass through a balancer.

Exit code 4 if a region or its stand-in refuses many users, if a node would refuse every exchange,
if a region in service or a machine is silent, if a node fails a health check, if there is no
leader, if the node's data is too old, if a voter is behind, drained or has a full disk, while the
voters change, if the ledger keeps its quorum through fewer losses than it could at its size, or if a
stand-in should serve and does not. A stand-in that is not ready causes code 4 only in its own region,
and only by a fault of its own. With --ready or --live, 4 if the probe fails. 2 if no node answers.

Examples:
  exequatur status
  exequatur status --ready                  (for a readiness probe)
  exequatur status --live                   (for a liveness probe)
  exequatur status --address eu1.example:8444 \\
      --tls-certificate ops.pem --tls-key ops.key --ca eu-ca.pem --output json")]
pub(super) struct Status {
    /// Also show the ledger: its log, its voters, and the audit logs that it anchors.
    #[arg(long, conflicts_with_all = ["live", "ready"])]
    verbose: bool,
    /// Only check that the node answers, and needs no restart, like `/livez`.
    #[arg(long)]
    live: bool,
    /// Only check that the node should get requests, like `/readyz`. A node that cannot issue tokens
    /// passes if no other node of its region can.
    #[arg(long, conflicts_with = "live")]
    ready: bool,
    #[command(flatten)]
    connection: Connection,
}

impl Status {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        if self.live || self.ready {
            return self.probe(output);
        }
        let (status, overview): (_, Overview) = self.connection.ask(async |node| {
            let status = within_rate(async || node.send(&GetStatus { check_voters: true }).await);
            let overview = within_rate(async || node.send(&GetOverview {}).await);
            tokio::try_join!(status, overview)
        })?;
        let now = SystemClock::start().now();
        let Verdict { degraded, next } = Verdict::new(&status, &overview, now);
        let names = overview.names();
        let mut shown = status_json(&status, &overview, &degraded, now);
        if let (Some(members), Value::Object(more)) = (shown.as_object_mut(), json!(overview)) {
            members.extend(more);
            members.insert("next".to_owned(), json!(next.as_ref().map(ToString::to_string)));
            members.insert("next_step".to_owned(), json!(next));
        }
        output.result(&shown, |out| {
            summary::write(out, &status, &overview)?;
            if self.verbose {
                table::write_ledger(out, &status, &names, now)?;
                table::write_checkpoints(out, &overview, &names)?;
            }
            table::write_verdict(out, &status, &overview, &degraded, now)?;
            next.iter().try_for_each(|next| writeln!(out, "next: {next}"))
        })?;
        if degraded.is_empty() {
            return Ok(());
        }
        let reasons: Vec<&str> = degraded.iter().map(|degradation| degradation.as_str()).collect();
        let text = format_args!("the federation is degraded: {}", reasons.join("; "));
        Err(CliError::new(Exit::Degraded, text))
    }

    fn probe(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let probe: Probe = self.connection.send(&GetHealth {})?;
        output.result(&probe, |out| summary::write_faults(out, &probe.faults))?;
        match probe.restart_reason {
            Some(reason) if self.live => {
                Err(CliError::new(Exit::Degraded, format_args!("the node is not live: {reason}")))
            }
            _ if self.ready && !probe.ready => {
                Err(CliError::new(Exit::Degraded, "the node is not ready"))
            }
            _ => Ok(()),
        }
    }
}

fn status_json(
    status: &ClusterStatus,
    overview: &Overview,
    degraded: &[Degradation],
    now: UnixTime,
) -> Value {
    let names = overview.names();
    json!({
        "cluster": status.cluster,
        "epoch": status.epoch,
        "node": status.node.to_string(),
        "machine": names.name(&status.node.to_string()),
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
        "nodes": status.nodes.iter().map(|node| shown_node(node, &names)).collect::<Value>(),
        "tables": status.tables.iter().map(shown_table).collect::<Value>(),
        "quorum_without_any_region": status.survives_region(),
        "failover": Outlook::of_all(overview)
            .map(|(home, outlook)| (home.region.clone(), json!(outlook)))
            .collect::<Value>(),
        // The size of the federation, which determines what it can survive. Null if its voters do
        // not achieve that.
        "stage": status.stage().map(stage_name),
        "view": status.view.map(shown_view),
        "drill": overview.region(&status.region).and_then(|region| region.drills.first()),
        "warnings": ([status.warnings.clone(), warnings(overview, now)].concat()),
        "lockouts": Vec::from_iter(Lockout::find_all(overview)),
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

fn shown_node(node: &NodeStatus, names: &MachineNames) -> Value {
    json!({
        "node": node.node.to_string(),
        "machine": names.name(&node.node.to_string()),
        "region": node.region,
        "voter": node.voter,
        "address": node.address,
        "matched_index": node.matched_index,
        "last_seen_ms": node.last_seen_ms,
        "build": node.build.map(|build| build.to_string()),
        "levels": node.levels.map(|levels| json!({ "highest": levels.highest, "lowest": levels.lowest })),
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
const fn name(state: NodeState) -> &'static str {
    match state {
        NodeState::Leader => "leader",
        NodeState::Follower => "follower",
        NodeState::Candidate => "candidate",
        NodeState::Learner => "learner",
        NodeState::Shutdown => "shutdown",
    }
}

/// Returns the name of a revocation view's state, for people and programs.
const fn view_name(state: ViewState) -> &'static str {
    match state {
        ViewState::Fresh => "fresh",
        ViewState::Local => "local",
        ViewState::Stale => "stale",
    }
}
