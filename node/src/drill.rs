//! `exequatur drill`: tests how a running federation copes with a failure.

mod elsewhere;
mod probe;
mod report;

use std::io::{self, Write};

use clap::{Args, Subcommand, ValueEnum};
use exequatur_admin_api::model::Overview;
use exequatur_core::{region::RegionId, time::Ttl};
use exequatur_ledger::drill::{Drill as Kind, DrillPlan, OPERATOR_EVACUATES_WITHIN};
use exequatur_policy::{
    config::CompiledConfig, interruption::Interruption, region_policy::RegionPolicy,
};
use exequatur_server::admin::{
    drills::{BeginDrill, EndDrill, PlanDrill},
    status::{GetOverview, GetStatus},
};
use serde::Serialize;

use self::{elsewhere::RegionDrills, probe::ProbeArguments};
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
             node of the region. With --silent, all its machines fall silent instead, and the
             other regions must notice that and evacuate it, as after a real loss. It passes only
             with --probe: your service must accept a token of the stand-in's failover key, which
             came through the region's balancer.

`leader-loss` needs a majority without the leader. The others need a leader, another region in
service and fresh revocation data, and `region-loss` a stand-in that is ready and a quorum without
the region. They end early when one of these is missing, or when ten requests have failed for
reasons other than the drill. Every drill ends with the process of its node. A region returns to
service by itself.

The commands use the revision in force. With --address they need the role `responder`.

Exit codes: 0 done, 1 error here, 2 the node cannot be reached, 3 not now, 4 the verdict is not
`pass` (`report`, and `start` with --probe, which waits for the verdict).

Examples:
  exequatur drill start region-loss --for 5m --dry-run
  exequatur drill start region-loss --for 5m --probe https://orders.example/ \\
    --client probe --secret-file probe.secret --out report
  exequatur drill start region-loss --for 5m --silent --dry-run
  exequatur drill stop
  exequatur drill report")]
pub(super) enum Drill {
    /// Start a drill.
    Start(Box<Start>),
    /// Stop the current drill.
    Stop(Stop),
    /// Write the report of the last drill, signed by another region.
    Report(report::Report),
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
    /// The region that serves the users during `region-loss`. By default a stand-in that is ready.
    #[arg(long, value_name = "REGION", value_parser = region)]
    stand_in: Option<RegionId>,
    /// Take the path of a real loss in `region-loss`: the region falls silent, and its users get no
    /// tokens until the other regions have evacuated it.
    #[arg(long)]
    silent: bool,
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
    #[command(flatten)]
    probe: ProbeArguments,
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
    /// Who evacuates the region, if it falls silent.
    #[serde(skip_serializing_if = "Option::is_none")]
    evacuation: Option<String>,
    /// The reason why the drill may not start.
    obstacle: Option<String>,
}

/// Something that the stand-in cannot do.
#[derive(Serialize)]
struct LostFeature<'a> {
    what: &'static str,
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
            Self::Stop(stop) => stop.run(output),
            Self::Report(report) => report.run(output),
        }
    }
}

impl Stop {
    fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let stopped = self.change.send(&EndDrill {});
        if stopped.as_ref().is_err_and(|error| error.exit != Exit::Refused) {
            return stopped.map(drop);
        }
        let elsewhere = RegionDrills::ask(self.change.connection()).map(|drills| drills.running());
        let there = "run `exequatur drill stop` there";
        let (done, text) = match (stopped, elsewhere) {
            (Ok(done), Ok(None)) => (done, "the drill is over".to_owned()),
            (Ok(done), Ok(Some(machines))) => (
                done,
                format!("the drill is over on this machine, and still runs on {machines}: {there}"),
            ),
            (Ok(done), Err(_)) => (done, "the drill is over on this machine".to_owned()),
            (Err(error), Ok(Some(machines))) => {
                let text = format_args!("{error}\nthe region's drill runs on {machines}: {there}");
                return Err(CliError::new(error.exit, text));
            }
            (Err(error), Ok(None) | Err(_)) => return Err(error),
        };
        outcome::done(output, "end_drill", None, done, &text)
    }
}

impl Start {
    /// Checks the arguments, and chooses a stand-in if they name none.
    fn plan(&self) -> Result<DrillPlan, CliError> {
        let DrillArguments { name, length, stand_in, silent } = self.arguments.clone();
        let drill = Kind::from(name);
        let max = drill.length_max();
        if length > max || length.seconds() == 0 {
            let text = format_args!("--for: this drill lasts from 1 to {} s", max.seconds());
            return Err(CliError::new(Exit::Local, text));
        }
        if drill != Kind::RegionLoss && (stand_in.is_some() || self.probe.is_given()) {
            let text =
                "only `region-loss` has a stand-in and a probe: remove --stand-in and --probe";
            return Err(CliError::new(Exit::Local, text));
        }
        if drill != Kind::RegionLoss && silent {
            return Err(CliError::new(
                Exit::Local,
                "only `region-loss` can be silent: remove --silent",
            ));
        }
        if drill != Kind::RegionLoss || stand_in.is_some() {
            return Ok(DrillPlan { drill, length, stand_in, silent });
        }
        let node = self.change.connection();
        let home = node.send(&GetStatus::default())?.region;
        let overview: Overview = node.send(&GetOverview {})?;
        let stand_in = overview.preferred_stand_in(&home).ok_or_else(|| {
            let text = if overview.regions.len() > 1 {
                format!("`{home}` has no stand-in: name one in its `stand_ins`, or start the drill `evacuation`")
            } else {
                format!("`{home}` is the only region, so it has no stand-in: its only drill is `leader-loss`, which needs three machines")
            };
            CliError::new(Exit::Refused, text)
        })?;
        Ok(DrillPlan { drill, length, stand_in: Some(stand_in), silent })
    }

    /// Describes who evacuates the region in a silent drill. Other drills need no evacuation.
    fn evacuation(&self, plan: &DrillPlan) -> Result<Option<String>, CliError> {
        let Some(other) = plan.stand_in.as_ref().filter(|_| plan.silent) else { return Ok(None) };
        let node = self.change.connection();
        let home = node.send(&GetStatus::default())?.region;
        let overview: Overview = node.send(&GetOverview {})?;
        Ok(Some(match overview.automatic_failover(&home) {
            Some(after) => format!(
                "its users get no tokens until the other regions evacuate it, after about {after} s"
            ),
            None => format!(
                "failover is not automatic, so its users get no tokens until an operator of {other} \
                 runs `exequatur region evacuate {home} --stand-in {other}`; the drill waits {} s for that",
                OPERATOR_EVACUATES_WITHIN.seconds().min(plan.length.seconds())
            ),
        }))
    }

    /// Says in advance that the loss of a region cannot pass without a probe.
    fn write_proof(&self, out: &mut dyn Write, plan: &DrillPlan) -> io::Result<()> {
        if plan.stand_in.is_none() || self.probe.is_given() {
            return Ok(());
        }
        writeln!(
            out,
            "not proved the balancer and your services: the drill passes only with --probe"
        )
    }

    fn show_plan(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let plan = self.plan()?;
        let kind = plan.drill;
        let node = self.change.connection();
        let configured = node.configuration_in_force()?.configured;
        if let Some(stand_in) = &plan.stand_in {
            check_stand_in(&configured.compiled, stand_in)?;
            self.probe.prepare(node, &configured)?;
        }
        let policy = configured.compiled.policy;
        let status = node.send(&GetStatus::default())?;
        let mut obstacle = node.send(&PlanDrill(plan.clone()))?.obstacle;
        if kind == Kind::LeaderLoss {
            obstacle = obstacle.map(|reason| RegionDrills::name_leader(node, reason));
        }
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
            evacuation: self.evacuation(&plan)?,
            obstacle,
        };
        output.result(&planned, |out| {
            writeln!(out, "{}", planned.effect(&plan))?;
            writeln!(out, "affects    {}", planned.clients.join(", "))?;
            write_lost(out, &planned.does_not_survive)?;
            write_records(out, &plan)?;
            self.write_proof(out, &plan)?;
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

    fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let plan = self.plan()?;
        let node = self.change.connection();
        let is_text = output.format() == Format::Text;
        let mut probe = None;
        if let Some(stand_in) = plan.stand_in.as_ref().filter(|_| is_text || self.probe.is_given())
        {
            let configured = node.configuration_in_force()?.configured;
            check_stand_in(&configured.compiled, stand_in)?;
            probe = self.probe.prepare(node, &configured)?;
            // This belongs before the drill, and programs get it from --dry-run.
            if is_text {
                let lost = lost(&configured.compiled.policy);
                output.text(|out| {
                    write_lost(out, &lost)?;
                    write_records(out, &plan)?;
                    self.write_proof(out, &plan)
                })?;
            }
        }
        // This is asked before the drill begins, because a silent region does not answer.
        let evacuation = self.evacuation(&plan)?;
        let done = self.change.send(&BeginDrill(plan.clone())).map_err(|error| {
            if plan.drill != Kind::LeaderLoss || error.exit != Exit::Refused {
                return error;
            }
            CliError::new(error.exit, RegionDrills::name_leader(node, error.to_string()))
        })?;
        let seconds = plan.length.seconds();
        let stop = "`exequatur drill stop` ends the drill";
        let text = match plan.drill {
            Kind::LeaderLoss => {
                format!("this node stops for {seconds} s: ask another node for the leader")
            }
            Kind::Evacuation => {
                match RegionDrills::ask(node).map(|drills| drills.not_evacuated()) {
                    Ok(None) => format!("this region issues no tokens for {seconds} s: {stop}"),
                    Ok(Some(machines)) => format!(
                        "this machine issues no tokens for {seconds} s: start the drill on {machines} too. {stop}"
                    ),
                    Err(_) => format!("this machine issues no tokens for {seconds} s: {stop}"),
                }
            }
            Kind::RegionLoss => match evacuation {
                Some(evacuation) => {
                    format!("this region is silent for {seconds} s: {stop}\n{evacuation}")
                }
                None => format!("this region is out of service for {seconds} s: {stop}"),
            },
        };
        let Some(probe) = probe else {
            return outcome::done(output, "begin_drill", None, done, &text);
        };
        let told = if is_text { output.text(|out| writeln!(out, "{text}")) } else { Ok(()) };
        told.and_then(|()| probe.follow(node, output))
    }
}

impl PlanOutput<'_> {
    fn effect(&self, plan: &DrillPlan) -> String {
        let Self { seconds, region, .. } = self;
        match plan.drill {
            Kind::LeaderLoss => format!(
                "this node of {region} stops for {seconds} s, and another node becomes leader"
            ),
            Kind::Evacuation => format!(
                "{region} issues no tokens for {seconds} s; introspection and revocation continue"
            ),
            Kind::RegionLoss if plan.silent => {
                let evacuation = self.evacuation.as_deref().unwrap_or_default();
                format!("{region} is silent for {seconds} s: {evacuation}")
            }
            Kind::RegionLoss => {
                let other = plan.stand_in.as_ref().map_or("", RegionId::as_str);
                format!("{region} is out of service for {seconds} s, and {other} serves its users")
            }
        }
    }
}

/// Returns what the stand-in of a region cannot do.
fn lost(policy: &RegionPolicy) -> Vec<LostFeature<'_>> {
    let all = Interruption::ALL.into_iter();
    let all = all
        .map(|feature| LostFeature { what: feature.as_str(), affected: feature.affected(policy) });
    all.filter(|lost| !lost.affected.is_empty()).collect()
}

/// Refuses a region that the federation document does not name as a stand-in of this one.
fn check_stand_in(compiled: &CompiledConfig, stand_in: &RegionId) -> Result<(), CliError> {
    let home = &compiled.policy.region;
    if compiled
        .federation
        .regions
        .get(home)
        .is_some_and(|description| description.roles.stand_ins.contains(stand_in))
    {
        return Ok(());
    }
    let text =
        format_args!("`{stand_in}` is no approved stand-in of `{home}`: see `exequatur status`");
    Err(CliError::new(Exit::Refused, text))
}

fn write_lost(out: &mut dyn Write, all: &[LostFeature<'_>]) -> io::Result<()> {
    for LostFeature { what, affected } in all {
        writeln!(out, "will fail  {what}: {}", affected.join(", "))?;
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
