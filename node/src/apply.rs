//! `exequatur apply`: puts the files in force on all machines of the region, or tries them.

use std::io::{self, Write};

use clap::Args;
use exequatur_admin_api::{
    model::{ApplyOutcome, ApplyRequest},
    status::text::write_open,
};
use exequatur_policy::rollout::{BUCKETS, StopLimits};
use exequatur_server::admin::revisions::ApplyRevision;
use serde_json::json;

use super::{
    CliError, Format, Output,
    connection::Connection,
    operator::confirm,
    output::count_with_noun,
    plan::{FilesPlan, IgnoredSettings},
};

#[derive(Debug, Args)]
#[command(after_help = "\
Shows the plan and asks. Then every running machine of the region checks the files, and all of them
switch to the new revision within a second. No request fails. If one machine cannot apply the files,
nothing changes. Machine settings are not part of a revision, but a new `listen.peer` opens at once.
The command proposes to other regions what needs their `exequatur approve`.

A change that a rollback would not undo needs --allow-irreversible: another issuer of a provider,
other pseudonyms, a shorter audit period, or a change that ends a stand-in while it serves. The plan
names each one, and counts what it affects.

A change that would break a guarantee is refused. One that weakens a guarantee needs `exequatur config
weaken` first, by an operator with the role `privacy`. No flag permits either.

With --shadow or --share, the files become a candidate, and `exequatur status` shows what it decides
differently. A plain apply ends the trial, and `exequatur config rollback` withdraws the candidate.

Exit codes: 0 in force, 1 error here, 2 the node cannot be reached or cannot do it now, 3 refused and
nothing changed, 4 in force, but machine settings differ from the files, or a machine, a stand-in or
the ledger has not confirmed it.

Examples:
  exequatur apply
  exequatur apply --plan \"$(exequatur plan --output json | jq -r .id)\"
  exequatur apply --shadow --yes
  exequatur apply --share 5% --yes")]
pub(super) struct Apply {
    /// Do not ask.
    #[arg(long)]
    yes: bool,
    /// Apply only this plan, without asking. If the files or the revision in force have changed since
    /// `exequatur plan` printed the id, nothing happens.
    #[arg(long, value_name = "ID")]
    plan: Option<String>,
    /// The reason, for the history and the audit log.
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    /// Also undo revisions that were made from other files since these last matched, or a rollback
    /// that has withdrawn these files.
    #[arg(long)]
    overwrite: bool,
    /// Also bring back secrets, keys and certificates that a revision has removed.
    #[arg(long)]
    restore_credentials: bool,
    /// Also make the changes that the plan lists under "cannot be undone".
    #[arg(long)]
    allow_irreversible: bool,
    #[command(flatten)]
    trial: TrialArguments,
    #[command(flatten)]
    ignored: IgnoredSettings,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Debug, Args)]
struct TrialArguments {
    /// Let the files decide requests without effect.
    #[arg(long, conflicts_with = "share")]
    shadow: bool,
    /// Apply changed claim rules and conditions to this share of the subjects, such as `5%`. The same
    /// people keep them when the share grows.
    #[arg(long, value_name = "PERCENT", value_parser = percent)]
    share: Option<u16>,
    /// Withdraw the candidate if it refuses more than this share of the subjects that the revision in
    /// force permits, and at least five. For a rule that is meant to refuse, use 100%.
    #[arg(long, value_name = "PERCENT", value_parser = percent, default_value = "1%", requires = "share")]
    max_refusals: u16,
    /// Withdraw the candidate if it cannot evaluate a condition for more than this share of these
    /// subjects, and at least five. They do not count as refusals.
    #[arg(long, value_name = "PERCENT", value_parser = percent, default_value = "0.1%", requires = "share")]
    max_errors: u16,
    /// Withdraw the candidate if its decisions take longer by this time on average, in microseconds.
    #[arg(long, value_name = "MICROSECONDS", default_value_t = 1_000, requires = "share")]
    max_delay: u32,
}

impl Apply {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let planned = FilesPlan::new(&self.connection, &self.ignored)?;
        if output.format() == Format::Text {
            output.result(&(), |out| planned.write(out))?;
        }
        let trial = self.trial.share_and_limits();
        if (planned.plan.has_changes
            || planned.plan.ends_trial
            || planned.plan.opens_peer_port.is_some())
            && !self.yes
            && self.plan.is_none()
        {
            confirm(if trial.is_some() { "Try this?" } else { "Apply this?" })?;
        }
        let request = ApplyRequest {
            source: planned.source.clone(),
            // The request always names a plan, so the node refuses it if the revision in force has
            // changed since the operator saw the plan.
            plan: Some(self.plan.clone().unwrap_or_else(|| planned.plan.id.clone())),
            trial,
            overwrite: self.overwrite,
            restore_credentials: self.restore_credentials,
            allow_irreversible: self.allow_irreversible,
            reason: self.reason.clone(),
        };
        let mut outcome = send(&self.connection, request)?;
        outcome.pending.extend(planned.beyond_apply());
        output.result(&json!({ "plan": planned, "outcome": outcome }), |out| {
            if let Some((share, _)) = trial {
                writeln!(
                    out,
                    "the candidate {}: `exequatur status` shows the differences",
                    describe_share(share)
                )?;
            }
            write_outcome(&outcome, out)
        })?;
        check_complete(&outcome)
    }
}

impl TrialArguments {
    fn share_and_limits(&self) -> Option<(u16, StopLimits)> {
        let limits = StopLimits {
            refusals: self.max_refusals,
            errors: self.max_errors,
            delay_us: self.max_delay,
        };
        self.share.or(self.shadow.then_some(0)).map(|share| (share, limits))
    }
}

pub(super) fn send(
    connection: &Connection,
    request: ApplyRequest,
) -> Result<ApplyOutcome, CliError> {
    connection.send(&ApplyRevision(request))
}

/// Describes what a candidate with this share does.
pub(super) fn describe_share(share: u16) -> String {
    match share {
        0 => "decides without effect".to_owned(),
        share => format!("applies to {}.{:02} % of the subjects", share / 100, share % 100),
    }
}

/// Writes what is in force.
pub(super) fn write_outcome(outcome: &ApplyOutcome, out: &mut dyn Write) -> io::Result<()> {
    let ApplyOutcome { revision, equals, confirmed, machines, warnings, .. } = outcome;
    let equals = equals.map(|earlier| format!(": it equals {earlier}")).unwrap_or_default();
    let machines = count_with_noun(*machines, "running machine");
    writeln!(out, "revision {revision} is in force on {confirmed} of {machines}{equals}")?;
    outcome.copied_to.iter().try_for_each(|region| writeln!(out, "{region} has its copy"))?;
    outcome.agreements.iter().try_for_each(|open| write_open(open, out))?;
    warnings.iter().try_for_each(|warning| writeln!(out, "warning: {warning}"))
}

/// Returns an error if something is still to happen.
pub(super) fn check_complete(outcome: &ApplyOutcome) -> Result<(), CliError> {
    if outcome.pending.is_empty() {
        Ok(())
    } else {
        Err(CliError::pending(outcome.pending.join("\n")))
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
