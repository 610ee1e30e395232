//! `exequatur cluster bootstrap`: creates the genesis at one founder, and pins it.

use std::path::{Path, PathBuf};

use clap::Args;
use exequatur_cluster::identity::{Founding, TicketError, read_document, sign_command};
use exequatur_core::fixed::Fixed;
use exequatur_ledger::{LedgerId, membership::NodeTicket};
use exequatur_membership::{Membership, open_identity};
use exequatur_platform::entropy::draw;
use serde_json::json;

use super::{
    super::{
        CliError, Exit, Files, Output,
        output::counted,
        run::{runtime, system_seams},
    },
    join::refuse_second_pin,
};

#[derive(Debug, Args)]
#[command(after_help = "\
Run this command once, at one founder. Every region must have the same federation.toml, with the
identities and nodes that `exequatur init` printed. The command writes the file `genesis`. Copy it
to every other founder, and run `exequatur cluster join --genesis FILE` there.

Example:
  exequatur cluster bootstrap --ticket eu.ticket --ticket us.ticket --ticket ap.ticket")]
pub(in super::super) struct Bootstrap {
    #[command(flatten)]
    files: Files,
    /// The `node.ticket` of each voter in federation.toml, including this node.
    #[arg(long = "ticket", value_name = "FILE", required = true, num_args = 1..)]
    tickets: Vec<PathBuf>,
}

impl Bootstrap {
    pub(in super::super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let configured = self.files.load()?;
        let membership = Membership::of(&configured)?;
        let seams = system_seams();
        let open = open_identity(&membership, &seams)?;
        refuse_second_pin(&open)?;
        let tickets =
            self.tickets.iter().map(|path| read_ticket(path)).collect::<Result<Vec<_>, _>>()?;
        let cluster = Fixed(draw(seams.entropy.as_ref())?);
        let founding = Founding {
            settings: membership.federation(),
            tickets: &tickets,
            here: open.description(),
            cluster,
            epoch: 0,
            now: seams.clock.now(),
        };
        let (header, command) = founding.command()?;
        let ledger = LedgerId { cluster, epoch: 0 };
        let genesis =
            runtime()?.block_on(sign_command(open.region.as_ref(), ledger, header, command))?;
        let digest =
            open.pin_federation(|directory| directory.pin_genesis(&genesis.seal(), true))?;
        let path = open.directory.genesis_path().display().to_string();
        let founded = json!({
            "cluster": cluster.to_string(),
            "genesis": path,
            "genesis_sha256": digest.to_string(),
            "founders": tickets.len(),
        });
        output.result(&founded, |out| {
            let voters = counted(tickets.len(), "voter");
            writeln!(out, "founded cluster {cluster} with {voters}")?;
            writeln!(out, "genesis {digest}")?;
            writeln!(out, "copy {path} to every other founder, and run there:")?;
            writeln!(out, "  exequatur cluster join --genesis FILE")?;
            writeln!(out, "the cluster starts when this node runs")
        })
    }
}

/// Reads a node's ticket from a file.
pub(super) fn read_ticket(path: &Path) -> Result<NodeTicket, CliError> {
    let bytes = read_document(path)?;
    NodeTicket::open(&bytes).map_err(|fault| {
        let fault = TicketError::Malformed { fault };
        CliError::new(Exit::Local, format_args!("`{}`: {fault}", path.display()))
    })
}
