//! `exequatur audit hold`: keeps records from being deleted or erased.

use std::collections::BTreeMap;

use clap::{Args, Subcommand};
use exequatur_audit::LegalHold;
use exequatur_core::time::Ttl;
use exequatur_evidence::auditing::{Moment, period};
use exequatur_platform::clock::rfc3339;
use exequatur_server::admin::holds::{AddHold, ListHolds, ReleaseHold};
use serde_json::json;

use crate::{CliError, Exit, Output, connection::Connection, revoke::ReasonArguments};

#[derive(Debug, Subcommand)]
#[command(after_help = "\
A hold wins over `audit.keep`, `audit.records` and `exequatur subject erase`. It covers the logs of
all nodes of this region, and no other region or archive. Its beginning and its end are recorded.

Examples:
  exequatur audit hold add case-4711 --from 2026-10-01 --to 2026-12-31 --client orders-gateway
  exequatur audit hold list
  exequatur audit hold end case-4711")]
pub(crate) enum HoldCommand {
    /// Hold the records of a period.
    Add(Add),
    /// End a legal hold. What has become due meanwhile is deleted within an hour.
    End(Change),
    /// List the legal holds.
    List(Connection),
}

#[derive(Debug, Args)]
pub(crate) struct Add {
    /// The first day in UTC (`2026-10-01`) or second (`2026-10-01T08:00:00Z`).
    #[arg(long, value_name = "TIME", value_parser = Moment::parse)]
    from: Moment,
    /// The last day or second. Without it, future records are held too.
    #[arg(long, value_name = "TIME", value_parser = Moment::parse)]
    to: Option<Moment>,
    /// Hold only the records of this client's requests.
    #[arg(long, value_name = "ID")]
    client: Option<String>,
    #[command(flatten)]
    change: Change,
}

#[derive(Debug, Args)]
pub(crate) struct Change {
    /// Name of the legal hold. The audit log keeps it for years, so it should name no person.
    #[arg(value_name = "NAME")]
    name: String,
    #[command(flatten)]
    why: ReasonArguments,
    #[command(flatten)]
    node: Connection,
}

impl HoldCommand {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        match self {
            Self::Add(Add { from, to, client, change }) => {
                let period = period(Some(*from), *to).map_err(CliError::from_audit)?;
                let to = to.map(|_| period.end.minus(Ttl::from_seconds(1)));
                change.send(
                    Some(&LegalHold { from: period.start, to, client: client.clone() }),
                    output,
                )
            }
            Self::End(change) => change.send(None, output),
            Self::List(node) => {
                let holds: BTreeMap<String, LegalHold> = node.send(&ListHolds {})?;
                output.result(&holds, |out| {
                    if holds.is_empty() {
                        writeln!(out, "no record is held")?;
                    }
                    holds
                        .iter()
                        .try_for_each(|(name, hold)| writeln!(out, "{name}: {}", describe(hold)))
                })
            }
        }
    }
}

impl Change {
    fn send(&self, hold: Option<&LegalHold>, output: &mut Output<'_>) -> Result<(), CliError> {
        let name = self.name.clone();
        let reason = self.why.reason.clone();
        let shown = json!({ "name": name, "hold": hold, "reason": reason });
        let knows_client = match hold.cloned() {
            Some(hold) => self.node.send(&AddHold { name, hold, reason })?.knows_client,
            None => self.node.send(&ReleaseHold { name, reason }).map(|_| true)?,
        };
        output.result(&shown, |out| match hold {
            Some(hold) => {
                writeln!(out, "`{}` holds {}", self.name, describe(hold))?;
                writeln!(out, "what was deleted or erased before does not come back")
            }
            None => writeln!(out, "`{}` has ended", self.name),
        })?;
        if knows_client {
            return Ok(());
        }
        let text = "the hold is in force, but the region has no such client now: if the id is wrong, add \
                    another hold and end this one";
        Err(CliError::new(Exit::Degraded, text))
    }
}

fn describe(LegalHold { from, to, client }: &LegalHold) -> String {
    let of = client.as_ref().map(|client| format!(" of `{client}`")).unwrap_or_default();
    let to = to.map_or_else(|| "on".to_owned(), |to| format!("to {}", rfc3339(to)));
    format!("the records{of} from {} {to}", rfc3339(*from))
}
