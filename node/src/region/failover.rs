//! `exequatur region evacuate` and `return`: take a region out of service, and bring it back.

use std::time::Duration;

use clap::Args;
use exequatur_core::region::RegionId;
use exequatur_ledger::RegionState;
use exequatur_operator::{Done, Receipt, model::Overview};
use exequatur_server::admin::{
    regions::SetRegionState,
    status::{GetOverview, GetStatus},
};
use tokio::time::sleep;

use crate::{
    CliError, Exit, Output,
    connection::{Change, region},
    outcome,
    run::runtime,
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
An evacuated region issues no tokens (503 `region_out_of_service`), receives no border grants, and
has no vote on changes to other regions. Its tokens stay valid until they expire: `exequatur revoke
region` ends them. Its stand-in serves its users, and may revoke in its name.

In the region itself, one command is enough. Elsewhere a second region must agree. With a stand-in,
the other regions agree by themselves when they have not heard from the region for 20 s, and the
command waits up to 45 s for that. Otherwise an operator of a second region runs the same command.

Exit codes: 0 done, 1 error here, 2 the node cannot be reached, 3 refused by the rules, 4 another
region must run the same command, or the stand-in is not ready.

Examples:
  exequatur region evacuate eu-central
  exequatur region evacuate eu-central --stand-in us-east")]
pub(crate) struct Evacuate {
    /// The region that leaves service.
    #[arg(value_name = "REGION", value_parser = region)]
    region: RegionId,
    /// The region that serves its users. By default one of its `stand_ins` that is ready.
    #[arg(long, value_name = "REGION", value_parser = region)]
    stand_in: Option<RegionId>,
    /// Let no region serve its users. This also ends the service of a stand-in.
    #[arg(long, conflicts_with = "stand_in")]
    no_stand_in: bool,
    #[command(flatten)]
    change: Change,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Start the nodes of the region first. Then run this command in another region. A region with a
stand-in accepts its return by itself, once its node runs and its clock is correct, and the command
waits up to 45 s for that. For any other, run the command in the region too.

Exit codes: 0 the region serves, 1 error here, 2 the node cannot be reached, 3 refused by the rules,
4 the region does not answer, or another region must run the same command.

Example:
  exequatur region return eu-central")]
pub(crate) struct Return {
    /// The region that returns.
    #[arg(value_name = "REGION", value_parser = region)]
    region: RegionId,
    #[command(flatten)]
    change: Change,
}

impl Evacuate {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let overview: Overview = self.change.connection().send(&GetOverview {})?;
        let home = &self.region;
        let stand_in = match &self.stand_in {
            None if !self.no_stand_in => overview.preferred_stand_in(home.as_str()),
            named => named.clone(),
        };
        let change =
            SetRegionState { region: home.clone(), state: RegionState::Evacuated, stand_in };
        let done = request(&self.change, &change, change.stand_in.is_some())?;
        let serving = change.stand_in.as_ref().map_or("no region", RegionId::as_str);
        let text = format!("{home} is evacuated, and {serving} stands in for it");
        outcome::done(output, "evacuate", None, done, &text)?;
        let Some(other) = &change.stand_in else { return Ok(()) };
        let fault = match overview.is_ready_to_stand_in(other.as_str(), home.as_str()) {
            Some(true) => return Ok(()),
            Some(false) => "is not ready to serve all users",
            None => "did not say whether it can serve the users",
        };
        let text = format_args!("{other} {fault} of {home}: run `exequatur status` there");
        Err(CliError::new(Exit::Degraded, text))
    }
}

impl Return {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let (node, home) = (self.change.connection(), self.region.as_str());
        let overview: Overview = node.send(&GetOverview {})?;
        let is_served = overview.region(home).is_some_and(|it| it.served_by.is_some());
        let is_here = node.send(&GetStatus::default())?.region == home;
        let (region, state) = (self.region.clone(), RegionState::Active);
        let change = SetRegionState { region, state, stand_in: None };
        let done = request(&self.change, &change, is_served && !is_here)?;
        outcome::done(output, "return", None, done, &format!("{home} is in service"))
    }
}

/// Requests a change. If the part of a second region `follows` by itself, waits for it.
fn request(
    asked: &Change,
    change: &SetRegionState,
    follows: bool,
) -> Result<Receipt<Done>, CliError> {
    let ask = || asked.send(change);
    match ask() {
        // The request is recorded, and needs another region.
        Err(error) if follows && error.exit == Exit::Degraded => {}
        done => return done,
    }
    let serves = change.state == RegionState::Active;
    for round in 0..ASKED_MAX {
        let status = asked.connection().send(&GetStatus::default())?;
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
        Exit::Degraded => CliError::pending(explain_missing_agreement(change)),
        Exit::Unread | Exit::Local | Exit::Remote | Exit::Refused => error,
    })
}

/// Says why the other region's part did not follow.
fn explain_missing_agreement(change: &SetRegionState) -> String {
    let region = &change.region;
    if change.state == RegionState::Active {
        return format!(
            "`{region}` has not accepted its return: start its nodes, and check their clocks and \
             databases. It returns when they work"
        );
    }
    format!(
        "the other regions still hear from `{region}`, so they do not confirm its loss: run the \
         same command in a second region, or once in `{region}`"
    )
}
