//! `exequatur keys new`: creates a new version of a secret of this region.

use clap::{Args, ValueEnum};
use exequatur_issuance::secrets::{DIGEST, TRAILER, next_version};
use serde_json::json;

use super::{
    super::{CliError, Files, Output},
    key_store,
};

#[derive(Debug, Args)]
#[command(after_help = "\
Nodes read the secrets when they start. They encrypt with the newest version, and decrypt with all
versions. Copy the secrets (the key file, or with pkcs11 the `.secrets` file) to every node of the
region, and restart the nodes one by one. Until a node has the new version, it answers 503
`seal_key_missing` for tokens of nodes that have it.

If you create a new `digest` secret, restart all nodes at once. A node without it does not find the
tokens that other nodes have issued with it, and cannot revoke them by user or session. Share it
with the regions that stand in for this one: `exequatur keys share --stand-in`.

Example:
  exequatur keys new trailer --config region.toml")]
pub(in super::super) struct NewKeyArguments {
    /// The secret to renew.
    #[arg(value_enum)]
    secret: Secret,
    #[command(flatten)]
    files: Files,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Secret {
    /// Key for the digests of users and sessions.
    Digest,
    /// Key for the data that the region encrypts for itself in its tokens.
    Trailer,
}

impl NewKeyArguments {
    pub(in super::super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let configured = self.files.load_or_copy()?;
        let store = key_store(&configured)?;
        let name = match self.secret {
            Secret::Digest => DIGEST,
            Secret::Trailer => TRAILER,
        };
        let (_, secret) = next_version(store.as_ref(), name)?;
        store.create_secret(&secret)?;
        output.result(&json!({ "secret": secret }), |out| {
            writeln!(out, "made secret {secret}")?;
            match self.secret {
                Secret::Trailer => {
                    writeln!(out, "copy it to every node of the region, then restart the nodes")
                }
                Secret::Digest => writeln!(
                    out,
                    "copy it to every node of the region, then restart all nodes at once\nuntil then, \
                     nodes without it cannot revoke all tokens of a user or session: repeat the \
                     revocations that they accept meanwhile"
                ),
            }
        })
    }
}
