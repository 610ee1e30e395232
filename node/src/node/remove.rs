//! `exequatur node remove`: removes a node permanently.

use clap::Args;
use exequatur_core::region::RegionId;
use exequatur_server::admin::nodes::RemoveNode;

use crate::{
    CliError, Exit, Output,
    connection::Change,
    machine::{MachineArgument, SelectedMachine},
    operator::warn,
    outcome,
};

#[derive(Debug, Args)]
#[command(after_help = "\
A removed id can never return. The other nodes close its connections, and the machine can only
join again as a new node, with `exequatur init` in an empty directory. So you must type the name
or the id twice. A name selects only a machine that does not answer, because a new machine often
has the name of the one that it replaces.

Run this command at a node of the same region. If that region has no node left, run it in two
other regions within an hour: the first one exits with code 4, the second one removes the node.

The leader gives the vote of a removed node to another machine. The only voter cannot be removed:
first start machines of its region until three of them vote.

Without the last node of a third region, two regions remain, and one of them gets all votes. No
stand-in can take over from that one. The command then says what each choice means, and needs
--deciding. Each command moves the leadership to the region that it names, even if it exits with
code 4, and the region that leads after the removal gets the votes. So both operators must name the
same region. `exequatur region move-votes` changes the choice later.

Example:
  exequatur node remove eu-2 --yes-permanently eu-2")]
pub(crate) struct Remove {
    /// The machine: its name, `REGION/NAME`, or the id of its node.
    #[arg(value_name = "NODE", value_parser = MachineArgument::parse)]
    node: MachineArgument,
    /// The same again, to confirm.
    #[arg(long, value_name = "NODE", value_parser = MachineArgument::parse)]
    yes_permanently: MachineArgument,
    /// The region that gets all votes, if two regions remain. No stand-in can then take over from it.
    #[arg(long, value_name = "REGION", value_parser = RegionId::new)]
    deciding: Option<RegionId>,
    #[command(flatten)]
    change: Change,
}

impl Remove {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        if self.yes_permanently != self.node {
            let text = format_args!(
                "`{}` is to be removed, but `--yes-permanently` names `{}`: nothing was done",
                self.node, self.yes_permanently
            );
            return Err(CliError::new(Exit::Local, text));
        }
        let SelectedMachine { node, label, has_answered } =
            self.node.select(self.change.connection())?;
        if has_answered {
            let text = format_args!(
                "nothing was done: {label} answers, so it may be the successor of the machine that you \
                 mean. To remove it all the same, run `exequatur node remove {node} --yes-permanently {node}`"
            );
            return Err(CliError::new(Exit::Refused, text));
        }
        // This comes first, because the first of the two requests ends with an error.
        if let Some(region) = &self.deciding {
            warn(&format!(
                "once {region} has all votes, it has no failover: no stand-in can take over from it. To \
                 keep its failover, add a tiebreaker, or let its stand-in decide (`exequatur region \
                 move-votes` after the removal)"
            ));
        }
        let done = self.change.send(&RemoveNode { node, deciding: self.deciding.clone() })?;
        let text = match &self.deciding {
            Some(region) => format!(
                "{label} is permanently removed, and {region} gets all votes if it keeps the leadership: check with `exequatur status`"
            ),
            None => format!("{label} is permanently removed"),
        };
        outcome::done(output, "remove", Some(node), done, &text)
    }
}
