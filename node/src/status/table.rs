//! The ledger as text: the node that answered, the leader, all nodes, and what follows from a loss.

use std::{
    io::{self, Write},
    time::Duration,
};

use exequatur_admin_api::{
    model::Overview,
    status::{
        Degradation, Outlook,
        text::{describe_balancer, format_seconds, printable, quorum, role, warnings},
    },
};
use exequatur_consensus::consensus::control::{
    AuditLogStatus, ClusterStatus, NodeState, NodeStatus, RECOVER_ADVICE, TableStatus, ViewStatus,
};
use exequatur_core::time::UnixTime;
use exequatur_ledger::{freshness::minutes_left, membership::NodeId};
use exequatur_policy::machine::MachineNames;

use super::{super::output::count_with_noun, name, view_name};

const HEAD: [&str; 9] =
    ["REGION", "MACHINE", "NODE", "ROLE", "LAG", "SEEN", "BUILD", "LEVELS", "ADDRESS"];

/// The share of a table in percent from which on it is listed.
const PERCENT_LISTED: u64 = 10;

/// Placeholder for an unknown value.
const UNKNOWN: &str = "-";

/// Writes the details of the ledger.
pub(super) fn write_ledger(
    out: &mut dyn Write,
    status: &ClusterStatus,
    names: &MachineNames,
    now: UnixTime,
) -> io::Result<()> {
    let ClusterStatus { cluster, epoch, level, node, region, term, .. } = status;
    writeln!(out, "federation   {}, epoch {epoch}, level {level}", printable(cluster))?;
    writeln!(
        out,
        "answered by  {node} ({}), {} in term {term}",
        place(*node, region, names),
        name(status.state)
    )?;
    writeln!(out, "leader       {}", leader(status, names))?;
    writeln!(
        out,
        "log          last {}, committed {}, applied {}, snapshot {}, purged {}",
        index(status.last_log_index),
        index(status.committed_index),
        index(status.applied_index),
        index(status.snapshot_index),
        index(status.purged_index),
    )?;
    let time = status.replicated_time;
    let ago = now.since(status.replicated_time);
    writeln!(out, "ledger time  {time} ({ago} s ago)")?;
    writeln!(out, "state        {}", status.state_digest)?;
    writeln!(out, "policy       {}, version {}", status.policy, status.policy_version)?;
    writeln!(out, "tables       {}", tables(status))?;
    if let Some(view) = &status.view {
        writeln!(out, "revocations  {}", view_text(view))?;
    }
    writeln!(out)?;
    rows(out, status, names)?;
    writeln!(out)?;
    for log in &status.audit_logs {
        let region = printable(&log.region);
        let ago = now.since(log.anchored_at);
        let AuditLogStatus { anchored, witnessed, log, .. } = log;
        let anchored = count_with_noun(*anchored, "record");
        writeln!(
            out,
            "audit log {log:016x} ({region}): {anchored} anchored {ago} s ago, {witnessed} \
             witnessed"
        )?;
    }
    writeln!(out)
}

/// Writes how far the audit log of each machine that has answered has a checkpoint.
pub(super) fn write_checkpoints(
    out: &mut dyn Write,
    overview: &Overview,
    names: &MachineNames,
) -> io::Result<()> {
    let mut has_lines = false;
    for region in &overview.regions {
        for (node, summary) in &region.nodes {
            let Some(summary) = summary else { continue };
            let Some(records) = summary.checkpoint_records else { continue };
            writeln!(
                out,
                "checkpoint of {} ({}): {}, {}",
                names.label(node),
                printable(&region.region),
                count_with_noun(records, "record"),
                count_with_noun(summary.checkpoint_cosignatures, "cosignature"),
            )?;
            has_lines = true;
        }
    }
    if has_lines { writeln!(out) } else { Ok(()) }
}

/// Writes what follows from the loss of each region, and what is degraded.
pub(super) fn write_verdict(
    out: &mut dyn Write,
    status: &ClusterStatus,
    overview: &Overview,
    degraded: &[Degradation],
    now: UnixTime,
) -> io::Result<()> {
    let names = &overview.names();
    for NodeStatus { node, region, problem, .. } in &status.nodes {
        if let Some(problem) = problem {
            let region = printable(region);
            let problem = printable(problem);
            let verb = if status.leader == Some(*node) { "cannot lead" } else { "does not follow" };
            let machine = names.label(&node.to_string());
            let region = if machine.contains('/') { String::new() } else { format!(" ({region})") };
            writeln!(out, "{machine}{region} {verb}: {problem}")?;
        }
    }
    writeln!(out, "{}", quorum(status, names))?;
    for (home, outlook) in Outlook::of_all(overview) {
        writeln!(out, "{}", outlook.describe(home, overview))?;
    }
    for line in describe_balancer(&status.region, overview, now) {
        writeln!(out, "{line}")?;
    }
    for degradation in degraded {
        writeln!(out, "degraded: {}", degradation.as_str())?;
    }
    // A recovery cannot be undone, and is wrong while most voters answer, or in a drill.
    if overview.lacks_voters(status) {
        writeln!(out, "Start the voters that do not run. {RECOVER_ADVICE}")?;
    }
    for warning in &status.warnings {
        writeln!(out, "warning: {}", names.annotate(&printable(warning)))?;
    }
    warnings(overview, now).iter().try_for_each(|warning| writeln!(out, "warning: {warning}"))
}

fn leader(status: &ClusterStatus, names: &MachineNames) -> String {
    let Some(leader) = status.leader else { return "none known".to_owned() };
    match status.nodes.iter().find(|node| node.node == leader) {
        Some(node) => format!("{leader} ({})", place(leader, &node.region, names)),
        None => leader.to_string(),
    }
}

/// Returns the region of a node, after the name of its machine if that is known.
fn place(node: NodeId, region: &str, names: &MachineNames) -> String {
    let name = names.name(&node.to_string()).map(|name| format!("{name} in "));
    name.unwrap_or_default() + &printable(region)
}

/// Lists the tables of the ledger that fill up.
fn tables(status: &ClusterStatus) -> String {
    let shown = |table: &TableStatus| {
        let region = table.region.as_deref().map(|region| format!(" ({})", printable(region)));
        let name = printable(&table.table);
        let region = region.unwrap_or_default();
        format!("{name} {} % full{region}", table.percent())
    };
    let full = status.tables.iter().filter(|table| table.percent() >= PERCENT_LISTED);
    let full: Vec<String> = full.map(shown).collect();
    if full.is_empty() {
        format!("each below {PERCENT_LISTED} %")
    } else {
        format!("{}; the others below {PERCENT_LISTED} %", full.join(", "))
    }
}

fn view_text(view: &ViewStatus) -> String {
    let age = match view.age_ms {
        Some(age_ms) => format!("known up to {} ago", format_seconds(age_ms)),
        None => "not confirmed since the node started".to_owned(),
    };
    let left = view.local_seconds_left.map(|left| minutes_left(Duration::from_secs(left)));
    let left = left.map(|minutes| format!(" for {minutes} min more")).unwrap_or_default();
    format!("{age}: {}{left}", view_name(view.state))
}

fn rows(out: &mut dyn Write, status: &ClusterStatus, names: &MachineNames) -> io::Result<()> {
    let mut nodes: Vec<&NodeStatus> = status.nodes.iter().collect();
    nodes.sort_by(|a, b| (&a.region, a.node).cmp(&(&b.region, b.node)));
    let mut rows = vec![HEAD.map(str::to_owned)];
    rows.extend(nodes.into_iter().map(|node| row(status, node, names)));
    let mut widths = [0; HEAD.len()];
    for row in &rows {
        for (width, cell) in widths.iter_mut().zip(row) {
            *width = (*width).max(cell.chars().count());
        }
    }
    for row in &rows {
        let cells = row.iter().zip(widths).map(|(cell, width)| format!("{cell:width$}"));
        writeln!(out, "{}", cells.collect::<Vec<_>>().join("  ").trim_end())?;
    }
    Ok(())
}

fn row(status: &ClusterStatus, node: &NodeStatus, names: &MachineNames) -> [String; HEAD.len()] {
    let unknown = || UNKNOWN.to_owned();
    [
        printable(&node.region),
        names.name(&node.node.to_string()).map_or_else(unknown, ToString::to_string),
        node.node.to_string(),
        role(status.leader, node).to_owned(),
        lag(status, node).map_or_else(unknown, |lag| lag.to_string()),
        node.last_seen_ms.map_or_else(unknown, format_seconds),
        node.build.map_or_else(unknown, |build| build.to_string()),
        node.levels.map_or_else(unknown, |l| format!("{}-{}", l.lowest, l.highest)),
        node.address.as_deref().map_or_else(unknown, printable),
    ]
}

/// Returns the number of log entries that the node is behind the leader. Only the leader knows it.
fn lag(status: &ClusterStatus, node: &NodeStatus) -> Option<u64> {
    if status.state == NodeState::Leader && status.node == node.node {
        return Some(0);
    }
    Some(status.last_log_index?.saturating_sub(node.matched_index?))
}

fn index(index: Option<u64>) -> String {
    index.map_or_else(|| UNKNOWN.to_owned(), |index| index.to_string())
}
