//! `exequatur policy`: tries the next version of a region's rules before it applies to everyone.

use clap::{Args, Subcommand};
use exequatur_exchange::comparison::Comparison;
use exequatur_policy::rollout::{BUCKETS, Rollout, RulesVersion, StopLimits};
use exequatur_server::rules::RulesReport;
use serde_json::json;

use super::{
    CliError, Exit, Files, Output,
    cluster::{
        connection::{Change, Connection},
        outcome,
    },
    output::count_with_noun,
};

#[derive(Debug, Subcommand)]
#[command(after_help = "\
Install the next version next to the region file on every node: `region.next.toml` for
`region.toml`. It then decides the same requests without effect.

Exit codes: 0 done, 1 error here, 2 the node cannot be reached or cannot do it now, 3 refused by
the rules.

Examples:
  exequatur policy compare
  exequatur policy roll-out 4f1c9a0be2d37586 --to 5%
  exequatur policy roll-out 4f1c9a0be2d37586 --to 100%
  exequatur policy revert")]
pub(super) enum Policy {
    /// Show what the next version would decide differently.
    Compare(Compare),
    /// Withdraw the next version from all subjects.
    Revert(Revert),
    /// Apply the next version to a share of the subjects.
    RollOut(RollOut),
    /// Print the Cedar schema for the conditions of a region, for editors.
    Schema(Schema),
}

#[derive(Debug, Args)]
pub(super) struct Compare {
    #[command(flatten)]
    connection: Connection,
}

#[derive(Debug, Args)]
pub(super) struct Revert {
    /// The reason, for other operators.
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    #[command(flatten)]
    change: Change,
}

#[derive(Debug, Args)]
#[command(after_help = "\
The same people keep the new version when the share grows. The node withdraws the version by itself
if it exceeds a limit.")]
pub(super) struct RollOut {
    /// The next version, as `exequatur policy compare` shows it.
    #[arg(value_name = "VERSION")]
    version: String,
    /// The share, as in `5%` or `0.5%`.
    #[arg(long, value_name = "PERCENT", value_parser = percent)]
    to: u16,
    /// Withdraw the version if it refuses more than this share of the subjects that the installed
    /// one permits, and at least five. For a rule that is meant to refuse, use 100%.
    #[arg(long, value_name = "PERCENT", value_parser = percent, default_value = "1%")]
    max_refusals: u16,
    /// Withdraw the version if it cannot evaluate a condition for more than this share of these
    /// subjects, and at least five. They do not count as refusals.
    #[arg(long, value_name = "PERCENT", value_parser = percent, default_value = "0.1%")]
    max_errors: u16,
    /// Withdraw the version if its decisions take longer by this time on average, in microseconds.
    #[arg(long, value_name = "MICROSECONDS", default_value_t = 1_000)]
    max_delay: u32,
    #[command(flatten)]
    change: Change,
}

#[derive(Debug, Args)]
pub(super) struct Schema {
    #[command(flatten)]
    files: Files,
}

impl Policy {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        match self {
            Self::Compare(compare) => compare.run(output),
            Self::Revert(Revert { reason, change }) => {
                let reason = reason.clone();
                let done = change.ask(async |node, id| node.revert_rules(id, reason).await)?;
                let text = "the installed version applies to everyone again";
                outcome::done(output, "revert_rules", None, done, text)
            }
            Self::RollOut(roll_out) => roll_out.run(output),
            Self::Schema(schema) => schema.run(output),
        }
    }
}

/// Asks a node for its report about the rules.
pub(super) fn report(
    connection: &Connection,
    with_permissions: bool,
) -> Result<RulesReport, CliError> {
    let report = connection.ask(async |node| node.rules(with_permissions).await)?;
    serde_json::from_slice(&report).map_err(|error| {
        let text = format_args!(
            "the node's answer cannot be read: {error}: check whether it runs another version"
        );
        CliError::new(Exit::Remote, text)
    })
}

impl Compare {
    fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let report = report(&self.connection, false)?;
        output.result(&report, |out| {
            writeln!(out, "installed  {}", report.installed)?;
            match (&report.next, &report.next_fault) {
                (Some(next), _) => writeln!(out, "next       {next}")?,
                (None, Some(fault)) => writeln!(out, "next       cannot be used: {fault}")?,
                (None, None) => writeln!(out, "next       none")?,
            }
            if let Some(rollout) = &report.rollout {
                writeln!(out, "roll-out   {}", state(rollout, report.agreed))?;
            }
            for node in &report.nodes {
                if node.installed != report.installed || node.next != report.next {
                    let next = node.next.as_ref().map_or("none", RulesVersion::as_str);
                    writeln!(out, "node {}  installed {}, next {next}", node.node, node.installed)?;
                }
            }
            if report.next.is_none() {
                return Ok(());
            }
            differences(&report.comparison, out)
        })
    }
}

/// Describes a roll-out in words.
fn state(rollout: &Rollout, agreed: bool) -> String {
    let waits = if agreed { "" } else { "; not every node has confirmed it yet" };
    match &rollout.withdrawn {
        Some(why) => format!("{} was withdrawn: {why}{waits}", rollout.version),
        None => {
            let (whole, rest) = (rollout.share / 100, rollout.share % 100);
            format!("{} applies to {whole}.{rest:02} % of the subjects{waits}", rollout.version)
        }
    }
}

/// Writes the differences in words.
fn differences(comparison: &Comparison, out: &mut dyn std::io::Write) -> std::io::Result<()> {
    let Comparison { compared, differences, unlisted } = comparison;
    writeln!(out, "\nboth versions decided {}", count_with_noun(*compared, "request"))?;
    if *compared == 0 {
        return writeln!(out, "nothing was compared: `exequatur config diff` shows the change");
    }
    if differences.is_empty() {
        return writeln!(out, "there was no difference in these requests");
    }
    for counted in differences {
        writeln!(out, "{:>8}  {}", counted.count, counted.difference)?;
        if !counted.examples.is_empty() {
            writeln!(out, "          for example {}", counted.examples.join(", "))?;
        }
    }
    if *unlisted > 0 {
        writeln!(out, "{unlisted:>8}  not listed: there are too many kinds of differences")?;
    }
    Ok(())
}

impl RollOut {
    fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let limits = StopLimits {
            refusals: self.max_refusals,
            errors: self.max_errors,
            delay_us: self.max_delay,
        };
        let (version, share) = (&self.version, self.to);
        let done =
            self.change.ask(async |node, id| node.roll_out(id, version, share, limits).await)?;
        let (whole, rest) = (share / 100, share % 100);
        let text = format!("{version} applies to {whole}.{rest:02} % of the subjects");
        outcome::done(output, "roll_out", None, done, &text)
    }
}

impl Schema {
    fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let policy = self.files.load()?.compiled.policy;
        let schema = policy.conditions.schema().map_err(|error| {
            CliError::new(Exit::Local, format_args!("the schema cannot be written: {error}"))
        })?;
        output.result(&json!({ "schema": schema }), |out| writeln!(out, "{}", schema.trim_end()))
    }
}

/// Reads a share such as `5%` or `0.25%` in hundredths of a percent.
fn percent(text: &str) -> Result<u16, String> {
    let fault = || "write a share from 0.01% to 100%, such as `5%`".to_owned();
    let number = text.strip_suffix('%').ok_or_else(fault)?;
    let (whole, rest) = number.split_once('.').unwrap_or((number, "0"));
    let is_short = (1..=2).contains(&rest.len()) && rest.bytes().all(|b| b.is_ascii_digit());
    let rest = if is_short { format!("{rest:0<2}").parse::<u16>().ok() } else { None };
    let whole = whole.parse::<u16>().ok().and_then(|whole| whole.checked_mul(100));
    let share = whole.zip(rest).and_then(|(whole, rest)| whole.checked_add(rest));
    share.filter(|share| (1..=BUCKETS).contains(share)).ok_or_else(fault)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_request_is_singular() {
        let mut text = Vec::new();
        differences(&Comparison { compared: 1, ..Comparison::default() }, &mut text).unwrap();
        assert_eq!(
            text,
            b"\nboth versions decided 1 request\nthere was no difference in these requests\n"
        );
    }

    #[test]
    fn a_share_has_at_most_two_decimals() {
        for (text, expected) in
            [("5%", 500), ("0.5%", 50), ("0.01%", 1), ("12.34%", 1_234), ("100%", BUCKETS)]
        {
            assert_eq!(percent(text), Ok(expected), "{text}");
        }
        for text in ["", "5", "%", "0%", "101%", "5.%", "5.123%", "-5%", "5.+1%", "1e2%"] {
            assert!(percent(text).is_err(), "{text}");
        }
    }
}
