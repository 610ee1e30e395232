//! The status as text: lockouts, a line for each region, then the node that was asked, and what may be lost.

use std::io::{self, Write};

use exequatur_admin_api::model::{
    ArchiveOverview, ConfigurationOverview, LogoutClientOverview, NodeSummary, Overview,
    TrafficOverview, TransmitterOverview, TrialOverview,
};
use exequatur_admin_api::status::{
    Lockout,
    text::{
        describe_compared, describe_drill, describe_erasures, describe_node, describe_region,
        printable, write_open,
    },
};
use exequatur_consensus::consensus::control::{ClusterStatus, NodeStatus};
use exequatur_exchange::comparison::Comparison;
use exequatur_platform::{clock::rfc3339, telemetry::health::Fault};
use exequatur_policy::{
    bucket_probe::{LockMode, ObjectLock, Overwrite},
    machine::MachineNames,
};

use crate::{
    apply::describe_share,
    output::{count_with_noun, format_duration},
};

/// Describes the result of the node's test of a bucket. The health check `audit_buckets` has the
/// reasons.
fn describe_archive(archive: &ArchiveOverview) -> String {
    let Some(probe) = &archive.probe else {
        let text = if archive.is_bucket { "not tested yet" } else { "a folder; no lock is tested" };
        return text.to_owned();
    };
    let lock = match probe.lock {
        ObjectLock::Locked { mode, until } => {
            let mode = match mode {
                LockMode::Compliance => "compliance",
                LockMode::Governance => "governance",
            };
            format!("a new file is locked in {mode} mode until {}", rfc3339(until))
        }
        ObjectLock::Unlocked => "a new file is NOT LOCKED".to_owned(),
        ObjectLock::Unknown { .. } => "cannot tell whether a new file is locked".to_owned(),
    };
    let overwrite = match probe.overwrite {
        Overwrite::Refused => "overwrites are refused",
        Overwrite::Accepted => "overwrites are ACCEPTED",
        Overwrite::Unknown { .. } => "cannot tell whether overwrites are refused",
    };
    format!("{lock}; {overwrite} (tested at {})", rfc3339(probe.at))
}

pub(super) fn write(
    out: &mut dyn Write,
    status: &ClusterStatus,
    overview: &Overview,
) -> io::Result<()> {
    for lockout in Lockout::find_all(overview) {
        writeln!(out, "{}\n", lockout.describe(overview))?;
    }
    let names = overview.names();
    let width = overview.regions.iter().map(|region| region.region.len()).max().unwrap_or_default();
    for region in &overview.regions {
        writeln!(
            out,
            "{:width$}  {}",
            printable(&region.region),
            describe_region(region, overview)
        )?;
        for node in region.nodes.keys().filter(|_| region.silent_seconds.is_none()) {
            if let Some(text) = describe_node(node, region) {
                writeln!(out, "{:width$}    {} {}", "", names.label(node), printable(&text))?;
            }
        }
    }
    let name = names.name(&status.node.to_string()).map(|name| format!("{name}, "));
    let name = name.unwrap_or_default();
    writeln!(out, "\nthis is {name}node {} of {}", status.node, printable(&status.region))?;
    write_faults(out, &overview.faults)?;
    for line in overview.traffic.iter().flat_map(TrafficOverview::describe) {
        writeln!(out, "{line}")?;
    }
    overview.agreements.iter().try_for_each(|open| write_open(open, out))?;
    overview
        .configuration
        .iter()
        .try_for_each(|configuration| write_configuration(out, configuration, &names))?;
    let is_tiebreaker = overview.region(&status.region).is_some_and(|own| own.is_tiebreaker);
    match overview.backup.map(|backup| backup.made_at) {
        Some(Some(at)) => writeln!(out, "last backup at {}", rfc3339(at))?,
        Some(None) if !is_tiebreaker => {
            writeln!(out, "no backup yet: `exequatur backup FILE --shares A B` makes one")?;
        }
        Some(None) | None => {}
    }
    for archive in &overview.archives {
        writeln!(out, "archive `{}`: {}", printable(&archive.name), describe_archive(archive))?;
    }
    describe_erasures(&overview.erasures).iter().try_for_each(|line| writeln!(out, "{line}"))?;
    let heard = |at: Option<_>| {
        at.map_or_else(|| "not heard yet".to_owned(), |at| format!("last heard at {}", rfc3339(at)))
    };
    let role = |home: Option<&str>| {
        home.map(|home| format!("as a stand-in for `{home}`: ")).unwrap_or_default()
    };
    for LogoutClientOverview { provider, client, home, last_heard } in &overview.logout_clients {
        let line = format!(
            "{}logouts of `{provider}` at the client `{client}`: {}",
            role(home.as_deref()),
            heard(*last_heard)
        );
        // The names may come from the file of another region.
        writeln!(out, "{}", printable(&line))?;
    }
    for TransmitterOverview { provider, issuer, home, last_heard } in &overview.transmitters {
        let line = format!(
            "{}security events of `{provider}` from {issuer}: {}",
            role(home.as_deref()),
            heard(*last_heard)
        );
        writeln!(out, "{}", printable(&line))?;
    }
    if let Some(region) = overview.region(&status.region) {
        for drill in &region.drills {
            writeln!(out, "drill {}: {}", drill.drill, describe_drill(drill, region, &names))?;
        }
    }
    // Some repairs of a release wait for its level, so an update is not finished without it.
    let next_level = status.level.saturating_add(1);
    let supports_next =
        |node: &NodeStatus| node.levels.is_some_and(|levels| levels.contains(next_level));
    if !status.nodes.is_empty() && status.nodes.iter().all(supports_next) {
        writeln!(
            out,
            "every node supports feature level {next_level}: when you no longer need a way back to the \
             older release, run `exequatur node raise-level {next_level}`"
        )?;
    }
    let answers = || overview.regions.iter().flat_map(|region| region.nodes.values().flatten());
    let sum = |of: fn(&NodeSummary) -> u64| answers().map(of).fold(0, u64::saturating_add);
    let revocations = count_with_noun(sum(|node| node.pending_revocations), "revocation");
    let records = count_with_noun(sum(|node| node.unanchored_records), "audit record");
    let is_complete =
        overview.regions.iter().flat_map(|region| region.nodes.values()).all(Option::is_some);
    let rest = if is_complete { "" } else { ", and what silent nodes have" };
    writeln!(
        out,
        "\nnot yet in the ledger, and lost with their region: {revocations}, {records}{rest}"
    )
}

/// Writes the health checks of a node that are not met or are degraded.
pub(super) fn write_faults(out: &mut dyn Write, faults: &[Fault]) -> io::Result<()> {
    for Fault { name, is_met, reason, seconds } in faults {
        let word = if *is_met { "warn" } else { "FAIL" };
        writeln!(out, "{word}  {name}, for {}: {}", format_duration(*seconds), printable(reason))?;
    }
    Ok(())
}

fn write_configuration(
    out: &mut dyn Write,
    configuration: &ConfigurationOverview,
    names: &MachineNames,
) -> io::Result<()> {
    if let Some(header) = &configuration.revision {
        let number = header.number;
        let at = rfc3339(header.at);
        let operator = &header.operator;
        writeln!(out, "revision {number} of {at}, by {operator}")?;
    }
    if let Some(consent) = &configuration.weakening_consent {
        let operator = &consent.operator;
        let end = rfc3339(consent.expires_at());
        writeln!(
            out,
            "{operator} has consented to weakening a guarantee in the next revision, until {end}"
        )?;
    }
    for (node, how) in &configuration.other_files {
        writeln!(out, "the files of {} {how}", names.label(node))?;
    }
    let Some(trial) = &configuration.trial else { return Ok(()) };
    let TrialOverview { operator, share, withdrawn, comparison, .. } = trial;
    match withdrawn {
        Some(why) => writeln!(out, "the candidate of {operator} was withdrawn: {why}")?,
        None => writeln!(out, "a candidate of {operator} {}", describe_share(*share))?,
    }
    describe_compared(trial, names).iter().try_for_each(|line| writeln!(out, "{line}"))?;
    write_differences(comparison, trial.gaps().next().is_none(), out)
}

/// Writes the differences in words. `is_total` is false if the figures of a machine are missing.
fn write_differences(
    comparison: &Comparison,
    is_total: bool,
    out: &mut dyn Write,
) -> io::Result<()> {
    let Comparison { compared, differences, unlisted } = comparison;
    if *compared == 0 {
        let nothing = if is_total { "nothing was compared" } else { "no comparison is known" };
        return writeln!(out, "{nothing}: `exequatur plan` shows the change");
    }
    if differences.is_empty() {
        return writeln!(out, "there was no difference in these requests");
    }
    for counted in differences {
        writeln!(out, "{:>8}  {}", counted.count, printable(&counted.difference.to_string()))?;
        if !counted.examples.is_empty() {
            writeln!(out, "          for example {}", printable(&counted.examples.join(", ")))?;
        }
    }
    if *unlisted > 0 {
        writeln!(out, "{unlisted:>8}  not listed: there are too many kinds of differences")?;
    }
    Ok(())
}
