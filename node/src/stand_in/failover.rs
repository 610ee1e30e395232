//! `exequatur stand-in start` and `stop`: move a lost region's users to its stand-in, and back.

use std::time::Duration;

use clap::Args;
use exequatur_cluster::consensus::control::RegionChange;
use exequatur_core::region::RegionId;
use exequatur_ledger::RegionState;
use exequatur_operator::ActionReceipt;
use tokio::time::sleep;

use super::{
    super::{
        CliError, Exit, Output,
        cluster::{connection::Change, outcome},
        run::runtime,
    },
    region,
};

/// The interval at which the node is asked whether the other regions have agreed.
const ASK_EVERY: Duration = Duration::from_millis(500);
/// The maximum number of these questions. The other regions agree 20 s after the last message of a
/// lost region.
const ASKED_MAX: u32 = 90;
/// The number of these questions after which the request is repeated, if the region's state permits
/// it. An evacuation without a stand-in looks the same as one with a stand-in.
const ASKED_AGAIN: u32 = 4;

#[derive(Debug, Args)]
#[command(after_help = "\
Run this command in the stand-in, or in any other region that still works. The other regions agree
by themselves as soon as they have not heard from the lost region for 20 s. If they still hear from
it, an operator of a second region must run the same command, or one operator in the region itself.

Exit codes: 0 the regions agree, 1 error here, 2 the node cannot be reached, 3 refused by the
rules, 4 another region must run the same command.

Examples:
  exequatur stand-in start eu-central
  exequatur stand-in start eu-central --by us-east")]
pub(crate) struct Start {
    /// The lost region.
    #[arg(value_name = "REGION", value_parser = region)]
    region: RegionId,
    /// The stand-in. The default is the region that is asked.
    #[arg(long, value_name = "REGION", value_parser = region)]
    by: Option<RegionId>,
    #[command(flatten)]
    change: Change,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Start the nodes of the region first. Then run this command in the stand-in, or in any other region.
The region accepts its return by itself, once its node runs and its clock is correct. A command in
the region itself needs another one in a second region.

Exit codes: 0 the region serves, 1 error here, 2 the node cannot be reached, 3 refused by the rules,
4 the region does not answer, or another region must run the same command.

Example:
  exequatur stand-in stop eu-central")]
pub(crate) struct Stop {
    /// The region that returns.
    #[arg(value_name = "REGION", value_parser = region)]
    region: RegionId,
    #[command(flatten)]
    change: Change,
}

impl Start {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let stand_in = match &self.by {
            Some(region) => region.clone(),
            None => {
                let status = self.change.query(async |node| node.status().await)?;
                region(&status.region).map_err(|error| CliError::new(Exit::Remote, error))?
            }
        };
        let text = format!(
            "{0} is evacuated, and {stand_in} stands in for it\nwhether it serves was not checked: \
             run `exequatur status` there",
            self.region
        );
        let change = RegionChange {
            region: self.region.clone(),
            state: RegionState::Evacuated,
            stand_in: Some(stand_in),
        };
        let done = request_and_await_agreement(&self.change, &change)?;
        outcome::done(output, "set_region", None, done, &text)
    }
}

impl Stop {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let (region, state) = (self.region.clone(), RegionState::Active);
        let change = RegionChange { region, state, stand_in: None };
        let done = request_and_await_agreement(&self.change, &change)?;
        let text = format!("{} serves its users again", self.region);
        outcome::done(output, "set_region", None, done, &text)
    }
}

/// Requests a change, and waits until the other region's part has followed.
fn request_and_await_agreement(
    asked: &Change,
    change: &RegionChange,
) -> Result<ActionReceipt, CliError> {
    let ask = || asked.ask(async |node, id| node.set_region(id, change).await);
    match ask() {
        // The request is recorded, and needs another region.
        Err(error) if error.exit == Exit::Degraded => {}
        done => return done,
    }
    let serves = change.state == RegionState::Active;
    for round in 0..ASKED_MAX {
        let status = asked.query(async |node| node.status().await)?;
        let mut regions = status.regions.iter();
        if round.is_multiple_of(ASKED_AGAIN)
            && regions.any(|row| row.region == change.region.as_str() && row.serves == serves)
        {
            match ask() {
                Err(error) if error.exit == Exit::Degraded => {}
                done => return done,
            }
        }
        runtime()?.block_on(async { sleep(ASK_EVERY).await });
    }
    // The node knows whether the change took effect.
    ask().map_err(|error| match error.exit {
        Exit::Degraded => CliError::new(Exit::Degraded, explain_missing_agreement(change)),
        Exit::Unread | Exit::Local | Exit::Remote | Exit::Refused => error,
    })
}

/// Says why the other region's part did not follow.
fn explain_missing_agreement(change: &RegionChange) -> String {
    let region = &change.region;
    if change.state == RegionState::Active {
        return format!(
            "`{region}` has not accepted its return: start its nodes, and check their clocks and \
             databases. If this command ran in `{region}`, run it in another region too"
        );
    }
    format!(
        "the other regions still hear from `{region}`, so they do not confirm its loss: run the \
         same command in a second region, or once in `{region}`"
    )
}
