//! `exequatur cluster join`: joins this node to a federation, with the genesis from a founder or
//! with an invite.

use std::{
    fmt::Display,
    path::{Path, PathBuf},
};

use clap::Args;
use exequatur_cluster::identity::{DirectoryError, check_genesis, check_invite, read_document};
use exequatur_membership::{Membership, OpenIdentity, open_identity};
use serde_json::json;

use super::super::{CliError, Exit, Files, Output, run::system_seams};

#[derive(Debug, Args)]
#[command(after_help = "\
A founder joins with the genesis that `exequatur cluster bootstrap` wrote at one of the founders.
A later node joins with the invite that `exequatur cluster invite` made from its ticket at a
running node.

Examples:
  exequatur cluster join --genesis genesis
  exequatur cluster join --invite node.invite")]
pub(in super::super) struct Join {
    #[command(flatten)]
    files: Files,
    #[command(flatten)]
    document: Document,
}

#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
struct Document {
    /// The genesis of the federation, for a founder.
    #[arg(long, value_name = "FILE")]
    genesis: Option<PathBuf>,
    /// An invite for this node.
    #[arg(long, value_name = "FILE")]
    invite: Option<PathBuf>,
}

impl Join {
    pub(in super::super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let configured = self.files.load()?;
        let membership = Membership::of(&configured)?;
        let seams = system_seams();
        let open = open_identity(&membership, &seams)?;
        refuse_second_pin(&open)?;
        let (settings, here) = (membership.federation(), open.node.ticket.description);
        let digest = match (&self.document.genesis, &self.document.invite) {
            (Some(path), _) => {
                let frame = read_document(path)?;
                check_genesis(&frame, settings, &here).map_err(|e| refused(path, &e))?;
                open.pin_federation(|directory| directory.pin_genesis(&frame, false))
            }
            (None, Some(path)) => {
                let frame = read_document(path)?;
                let invite = check_invite(&frame, settings, here.node, seams.clock.now())
                    .map_err(|e| refused(path, &e))?;
                open.pin_federation(|directory| directory.pin_invite(&invite))
            }
            (None, None) => {
                return Err(CliError::new(Exit::Local, "give --genesis or --invite"));
            }
        }?;
        let (node, digest) = (here.node.to_string(), digest.to_string());
        output.result(&json!({ "node": node, "genesis_sha256": digest }), |out| {
            writeln!(out, "node {node} belongs to genesis {digest}")
        })
    }
}

fn refused(path: &Path, error: &dyn Display) -> CliError {
    CliError::new(Exit::Local, format_args!("`{}` is refused: {error}", path.display()))
}

/// Fails if the node already belongs to a federation. This check comes first.
pub(super) fn refuse_second_pin(open: &OpenIdentity) -> Result<(), CliError> {
    match open.pin {
        Some(pin) => Err(CliError::local(&DirectoryError::AlreadyPinned { genesis: pin.genesis })),
        None => Ok(()),
    }
}
