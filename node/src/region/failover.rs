//! `exequatur region evacuate` and `return`: take a region out of service, and bring it back.

use std::io::{self, IsTerminal as _};

use clap::Args;
use exequatur_admin_api::{Done, Receipt, model::CopyState};
use exequatur_core::{region::RegionId, time::Ttl};
use exequatur_server::admin::{
    failover::{self, Evacuated, Evacuation, ReturnEffect, Returned, StandInChoice},
    status::GetOverview,
};

use crate::{
    CliError, Exit, Output,
    connection::{Change, region},
    operator::confirm,
    outcome,
};

#[derive(Debug, Args)]
#[command(after_help = "\
An evacuated region issues no tokens (503 `region_out_of_service`), receives no border grants, and
has no vote on changes to other regions. Its tokens stay valid until they expire: `exequatur revoke
region` ends them. Its stand-in answers the requests that the region's balancer sends there, and may
revoke in its name. The command does not check the balancer. If the region has no stand-in, the
command asks first, but only on a terminal and without --no-stand-in.

In the region itself one command is enough, also while its database is down. Elsewhere a second
region must agree. With a stand-in it agrees by itself, once it has found the region silent, or
without its database or key store, for `region.failover.after`, or else for 20 s. The command waits
25 s longer than that. Otherwise operators of two regions run it at the same time, with --wait. A
request that is not confirmed ends with its command.

A stand-in does not serve a copy that lacks a later withdrawal, such as that of a client. If the
region was lost before it could send the next copy, run this command with --older-copy in the
stand-in. `exequatur status` there shows the age of the copy.

Exit codes: 0 the region is evacuated, and its stand-in answers if it has one, 1 error here, 2 the
node cannot be reached, 3 refused by the rules, 4 no second region has agreed, the stand-in does not
serve, or the region stood in for another one, whose users get no tokens now.

Examples:
  exequatur region evacuate eu-central
  exequatur region evacuate eu-central --stand-in us-east
  exequatur region evacuate eu-central --older-copy
  exequatur region evacuate eu-central --no-stand-in --wait 10m")]
pub(crate) struct Evacuate {
    /// The region that leaves service.
    #[arg(value_name = "REGION", value_parser = region)]
    region: RegionId,
    /// The region that serves its users. By default one of its `stand_ins` that is ready. A revoked
    /// region has no default, because an attacker may have written the copy of its files.
    #[arg(long, value_name = "REGION", value_parser = region)]
    stand_in: Option<RegionId>,
    /// Let no region serve its users. This also ends the service of a stand-in.
    #[arg(long, conflicts_with = "stand_in")]
    no_stand_in: bool,
    /// Serve its users in this region, even by a copy with clients, secrets or rules that it has withdrawn
    /// since. This ends with its return, or with a current copy.
    #[arg(long, conflicts_with_all = ["stand_in", "no_stand_in"])]
    older_copy: bool,
    /// Do not ask, even if the region has no stand-in.
    #[arg(long)]
    yes: bool,
    /// Wait this long for the second region: at most 1h.
    #[arg(long, value_name = "TIME", value_parser = Ttl::parse)]
    wait: Option<Ttl>,
    #[command(flatten)]
    change: Change,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Start the nodes of the region first. Then run this command in another region. The region agrees by
itself once a node of it can issue tokens: its database and key store work, its clock is correct,
and it has the revision in force. The command waits up to 45 s for that, and its request ends with it.

For a region that is in service, the command withdraws this region's request for its evacuation.

Exit codes: 0 the region is in service, 1 error here, 2 the node cannot be reached, 3 refused by the
rules, 4 the region has not agreed, or a request for its evacuation still waits.

Example:
  exequatur region return eu-central")]
pub(crate) struct Return {
    /// The region that returns.
    #[arg(value_name = "REGION", value_parser = region)]
    region: RegionId,
    /// Wait this long for the second region: at most 1h.
    #[arg(long, value_name = "TIME", value_parser = Ttl::parse)]
    wait: Option<Ttl>,
    #[command(flatten)]
    change: Change,
}

impl Evacuate {
    /// Asks before an evacuation leaves the region's users without tokens. Scripts get no question.
    fn confirm_outage(&self) -> Result<(), CliError> {
        if self.yes || !io::stdin().is_terminal() {
            return Ok(());
        }
        // An evacuation is urgent, so it does not depend on an overview. It reports its own errors.
        let Ok(overview) = self.change.connection().send(&GetOverview {}) else { return Ok(()) };
        let home = &self.region;
        let loses_tokens = overview.regions.iter().any(|row| {
            row.region == home.as_str()
                && row.serves
                && !row.is_tiebreaker
                && row.stand_ins.is_empty()
        });
        if loses_tokens {
            confirm(&format!(
                "{home} has no stand-in, so its users will get no tokens. Evacuate it?"
            ))?;
        }
        Ok(())
    }

    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let home = &self.region;
        let choice = match &self.stand_in {
            Some(other) => StandInChoice::Named(other.clone()),
            None if self.no_stand_in => StandInChoice::None,
            None => StandInChoice::Preferred,
        };
        if matches!(choice, StandInChoice::Preferred) {
            self.confirm_outage()?;
        }
        let (Evacuated { stand_in, unserved, abandoned, is_in_drill, repeated }, copy) =
            self.change.run(async |node, id| {
                let region = home.clone();
                let stand_in = choice.clone();
                let command = Evacuation { region, stand_in, wait: self.wait, id: Some(id) };
                if self.older_copy {
                    let (evacuated, copy) =
                        failover::evacuate_with_older_copy(node, &command).await?;
                    return Ok((evacuated, Some(copy)));
                }
                failover::evacuate(node, &command).await.map(|evacuated| (evacuated, None))
            })?;
        let serving = stand_in.as_ref().map_or("no region", RegionId::as_str);
        let state = if is_in_drill {
            "is in a drill, from which it returns by itself"
        } else {
            "is evacuated"
        };
        let text = match unserved {
            None => format!("{home} {state}, and {serving} stands in for it"),
            Some(_) => format!("{home} {state}, and {serving} is its stand-in"),
        };
        let text = match copy {
            Some(copy) if copy.state == CopyState::Current => {
                format!("{text}\nits copy is current")
            }
            Some(copy) => format!("{text}\nwarning: it serves {copy}"),
            None => text,
        };
        // The balancer switches a moment later, and a region without clients sends no request at all.
        let text = if stand_in.is_some() && unserved.is_none() {
            format!(
                "{text}\nnot checked: whether the balancer of {home} sends it requests. `exequatur status` \
                 shows whether they arrive"
            )
        } else {
            text
        };
        outcome::done(output, "evacuate", None, Receipt { reply: Done {}, repeated }, &text)?;
        let unserved = unserved
            .map(|why| format!("{serving} was not seen to serve all users of {home}: {why}"));
        let outages: Vec<String> = unserved.into_iter().chain(abandoned).collect();
        if outages.is_empty() {
            Ok(())
        } else {
            Err(CliError::new(Exit::Degraded, outages.join("\n")))
        }
    }
}

impl Return {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let home = &self.region;
        let Returned { effect, repeated } = self.change.run(async |node, id| {
            let command = failover::Return { region: home.clone(), wait: self.wait, id: Some(id) };
            failover::return_region(node, &command).await
        })?;
        let note = match effect {
            ReturnEffect::BroughtBack => "",
            ReturnEffect::Withdrawn => ", and no request for its evacuation waits any longer",
            ReturnEffect::Nothing => {
                " already, so nothing has changed: `exequatur status` shows whether it answers"
            }
        };
        let text = format!("{home} is in service{note}");
        outcome::done(output, "return", None, Receipt { reply: Done {}, repeated }, &text)
    }
}
