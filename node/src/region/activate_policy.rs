//! `exequatur region activate-policy`: activates a staged version of `federation.toml` in every
//! region.

use clap::Args;
use exequatur_membership::{StoredPolicies, resolve};
use exequatur_policy::{change::Difference, config::SourceFile};

use crate::{CliError, Exit, Files, Output, connection::Change, files::Sources, outcome, review};

#[derive(Debug, Args)]
#[command(after_help = "\
1. Install the new file, with a higher `version`, on one machine, and restart its node. It keeps
   applying the old policy. `exequatur status` shows that the new version is staged. The
   other nodes get the text from it.
2. Run this command in each other region, which accepts the version, and last in this one. It exits
   with code 4 until all regions have done so.

The nodes then restart by themselves, and answer 503 for some seconds. On the node's machine, the
command shows what a version of another region permits and forbids here. With the version in force,
it withdraws a version that waits.

Example:
  exequatur region activate-policy 2")]
pub(crate) struct ActivatePolicy {
    /// The `version` in the new file.
    #[arg(value_name = "VERSION")]
    version: u64,
    #[command(flatten)]
    change: Change,
}

impl ActivatePolicy {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let version = self.version;
        let before = self.change.local_files().map(PreviousPolicy::read).transpose()?;
        let asked = self.change.ask(async |node, id| node.activate_policy(id, version).await);
        let is_taken = asked.as_ref().err().is_none_or(|error| error.exit == Exit::Degraded);
        let before = before.filter(|_| is_taken);
        let difference = before.map(|before| before.difference(version)).transpose()?.flatten();
        match asked {
            Ok(done) => {
                let text = format!("version {version} of federation.toml is in force");
                outcome::report_activation(output, difference.as_ref(), done, &text)
            }
            Err(error) => {
                if let Some(difference) = difference {
                    review::show(&difference, output)?;
                }
                Err(error)
            }
        }
    }
}

/// The policy in force before the command. The node replaces its copy.
struct PreviousPolicy {
    sources: Sources,
    kept: StoredPolicies,
    in_force: Option<SourceFile>,
}

impl PreviousPolicy {
    fn read(files: &Files) -> Result<Self, CliError> {
        let configured = files.load_or_copy()?;
        let sources = configured.sources();
        let directory = &configured.compiled.settings.cluster.directory;
        let kept = StoredPolicies::new(resolve(&configured.directory, directory));
        let in_force = kept.in_force()?;
        Ok(Self { sources, kept, in_force })
    }

    /// Returns the effect of a version that the node has accepted from another region.
    fn difference(self, version: u64) -> Result<Option<Difference>, CliError> {
        let accepted = self.kept.accepted(0)?;
        let accepted = accepted.filter(|next| next.settings.policy.version == version);
        let Some((before, next)) = self.in_force.zip(accepted) else { return Ok(None) };
        let after = SourceFile { name: before.name.clone(), text: next.text };
        review::difference(&self.sources, &before, &after).map(Some)
    }
}
