//! `exequatur drill`: tests how a running federation copes with a failure.

mod history;
mod report;

use std::io::{self, Write};

use clap::{Args, Subcommand, ValueEnum};
use exequatur_core::{region::RegionId, time::Ttl};
use exequatur_policy::{
    drill::{Drill as Kind, DrillPlan, Interruption},
    region_policy::RegionPolicy,
};
use serde::Serialize;

use super::{
    CliError, Exit, Format, Output,
    connection::{Change, region},
    outcome,
};

#[derive(Debug, Subcommand)]
#[command(after_help = "\
Drills affect real clients.

leader-loss  The node stops as in a power cut, if it is the leader, and restarts by itself.
evacuation   The node answers `POST /token` with 503 `region_out_of_service`. Introspection and
             revocation continue. Start the drill on each node of the region.
region-loss  The region leaves service, and its stand-in serves its users. Start the drill on one
             node of the region.

`leader-loss` needs a majority without the leader. The others need a leader, another region in
service and fresh revocation data, and `region-loss` a stand-in that is ready. They end early when
one of these is missing, or when ten requests have failed for reasons other than the drill. Every
drill ends with the process of its node. A region returns to service by itself.

Exit codes: 0 done, 1 error here, 2 the node cannot be reached, 3 not now, 4 (`history`) a promise
has no recent drill.

Examples:
  exequatur drill start --dry-run region-loss --stand-in us-east --for 15m
  exequatur drill start region-loss --stand-in us-east --for 15m
  exequatur drill stop
  exequatur drill report --out drills/2026-03-region-loss
  exequatur drill history drills --within 90d")]
pub(super) enum Drill {
    /// Start a drill.
    Start(Start),
    /// Stop the current drill.
    Stop(Stop),
    /// Write the report of the last drill, signed by another region.
    Report(report::Report),
    /// Compare the reports of a year, and name the promises without a recent drill.
    History(history::History),
}

#[derive(Clone, Debug, Args)]
struct DrillArguments {
    /// The drill.
    #[arg(value_name = "DRILL", value_enum)]
    name: Name,
    /// Duration, as in `10s` or `15m`: at most a minute for `leader-loss`, an hour for
    /// `evacuation`, 25 minutes for `region-loss`.
    #[arg(long = "for", value_name = "TIME", value_parser = Ttl::parse, default_value = "30s")]
    length: Ttl,
    /// The region that serves the users during `region-loss`.
    #[arg(long, value_name = "REGION", value_parser = region,
          required_if_eq("name", "region-loss"))]
    stand_in: Option<RegionId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Name {
    /// The leader stops at once, and restarts.
    LeaderLoss,
    /// The region issues no tokens.
    Evacuation,
    /// The region leaves service, and another one serves its users.
    RegionLoss,
}

#[derive(Debug, Args)]
pub(super) struct Start {
    #[command(flatten)]
    arguments: DrillArguments,
    /// Only show what the drill would do, and whether it may start.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    change: Change,
}

#[derive(Debug, Args)]
pub(super) struct Stop {
    #[command(flatten)]
    change: Change,
}

/// The plan of a drill.
#[derive(Serialize)]
struct PlanOutput<'a> {
    drill: &'static str,
    seconds: u32,
    region: &'a str,
    /// The clients of the region that the drill affects.
    clients: Vec<&'a str>,
    /// What the stand-in cannot do, and whom it affects.
    does_not_survive: Vec<LostFeature<'a>>,
    /// The region whose audit log keeps personal data of the users that it serves in the drill.
    records_remain_in: Option<&'a str>,
    /// The reason why the drill may not start.
    obstacle: Option<String>,
}

/// Something that the stand-in cannot do.
#[derive(Serialize)]
struct LostFeature<'a> {
    arguments: &'static str,
    affected: Vec<&'a str>,
}

impl From<Name> for Kind {
    fn from(name: Name) -> Self {
        match name {
            Name::LeaderLoss => Self::LeaderLoss,
            Name::Evacuation => Self::Evacuation,
            Name::RegionLoss => Self::RegionLoss,
        }
    }
}

impl Drill {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        match self {
            Self::Start(start) if start.dry_run => start.show_plan(output),
            Self::Start(start) => start.run(output),
            Self::Stop(Stop { change }) => {
                let done = change.ask(async |node, id| node.end_drill(id).await)?;
                outcome::done(output, "end_drill", None, done, "the drill is over")
            }
            Self::Report(report) => report.run(output),
            Self::History(history) => history.run(output),
        }
    }
}

impl DrillArguments {
    /// Checks the arguments before any request is sent.
    fn checked(&self) -> Result<DrillPlan, CliError> {
        let drill = Kind::from(self.name);
        let max = drill.length_max();
        if self.length > max || self.length.seconds() == 0 {
            let text = format_args!("--for: this drill lasts from 1 to {} s", max.seconds());
            return Err(CliError::new(Exit::Local, text));
        }
        if self.stand_in.is_some() && drill != Kind::RegionLoss {
            return Err(CliError::new(
                Exit::Local,
                "--stand-in: only `region-loss` has a stand-in",
            ));
        }
        Ok(DrillPlan { drill, length: self.length, stand_in: self.stand_in.clone() })
    }
}

impl Start {
    fn show_plan(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let plan = self.arguments.checked()?;
        let kind = plan.drill;
        let policy = self.change.connection().files().load_or_copy()?.compiled.policy;
        let status = self.change.connection().ask(async |node| node.status().await)?;
        let obstacle = self.change.connection().ask(async |node| node.plan_drill(&plan).await)?;
        let planned = PlanOutput {
            drill: kind.as_str(),
            seconds: plan.length.seconds(),
            region: &status.region,
            clients: policy
                .clients
                .values()
                .filter(|client| kind == Kind::LeaderLoss || !client.grants.is_empty())
                .map(|client| client.id.as_str())
                .collect(),
            does_not_survive: plan.stand_in.iter().flat_map(|_| lost(&policy)).collect(),
            records_remain_in: plan.stand_in.as_ref().map(RegionId::as_str),
            obstacle,
        };
        output.result(&planned, |out| {
            writeln!(out, "{}", planned.effect(&plan))?;
            writeln!(out, "affects    {}", planned.clients.join(", "))?;
            write_lost(out, &planned.does_not_survive)?;
            write_records(out, &plan)?;
            match &planned.obstacle {
                None => writeln!(out, "may begin  yes"),
                Some(obstacle) => writeln!(out, "may begin  no: {obstacle}"),
            }
        })?;
        match planned.obstacle {
            None => Ok(()),
            Some(obstacle) => Err(CliError::new(
                Exit::Refused,
                format_args!("the drill may not start now: {obstacle}"),
            )),
        }
    }
}

impl PlanOutput<'_> {
    fn effect(&self, plan: &DrillPlan) -> String {
        let Self { seconds, region, .. } = self;
        match plan.drill {
            Kind::LeaderLoss => format!(
                "the node of {region} stops for {seconds} s, and another node becomes leader"
            ),
            Kind::Evacuation => format!(
                "{region} issues no tokens for {seconds} s; introspection and revocation continue"
            ),
            Kind::RegionLoss => {
                let other = plan.stand_in.as_ref().map_or("", RegionId::as_str);
                format!("{region} is out of service for {seconds} s, and {other} serves its users")
            }
        }
    }
}

impl Start {
    fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let plan = self.arguments.checked()?;
        if plan.stand_in.is_some() && output.format() == Format::Text {
            // This belongs before the drill, and programs get it from `drill start --dry-run`.
            let policy = self.change.connection().files().load_or_copy()?.compiled.policy;
            output.text(|out| {
                write_lost(out, &lost(&policy)).and_then(|()| write_records(out, &plan))
            })?;
        }
        let done = self.change.ask(async |node, id| node.begin_drill(id, &plan).await)?;
        let seconds = plan.length.seconds();
        let text = match plan.drill {
            Kind::LeaderLoss => {
                format!("this node stops for {seconds} s: ask another node for the leader")
            }
            Kind::Evacuation => {
                format!(
                    "this region issues no tokens for {seconds} s: `exequatur drill stop` ends the drill"
                )
            }
            Kind::RegionLoss => format!(
                "this region is out of service for {seconds} s: `exequatur drill stop` ends the drill"
            ),
        };
        outcome::done(output, "begin_drill", None, done, &text)
    }
}

/// Returns what the stand-in of a region cannot do.
fn lost(policy: &RegionPolicy) -> Vec<LostFeature<'_>> {
    let all = Interruption::ALL.into_iter();
    let all = all.map(|it| LostFeature { arguments: it.as_str(), affected: it.affected(policy) });
    all.filter(|lost| !lost.affected.is_empty()).collect()
}

fn write_lost(out: &mut dyn Write, all: &[LostFeature<'_>]) -> io::Result<()> {
    for LostFeature { arguments, affected } in all {
        writeln!(out, "is lost    {arguments}: {}", affected.join(", "))?;
    }
    Ok(())
}

/// Says which personal data a drill leaves in another region.
fn write_records(out: &mut dyn Write, plan: &DrillPlan) -> io::Result<()> {
    let Some(other) = &plan.stand_in else { return Ok(()) };
    writeln!(
        out,
        "remains    in {other}: audit records that identify the users, for its `audit.keep`"
    )
}
