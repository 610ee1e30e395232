//! `exequatur keys rotate`: replaces the signing key of a purpose, or renews a secret.

use clap::Args;
use exequatur_issuance::{
    key_plan::key_plan,
    secrets::{DIGEST, TRAILER},
};
use exequatur_keystore::Purpose;
use exequatur_ledger::KeyPurpose;
use serde::Serialize;

use super::{
    super::{CliError, Exit, Files, Output, run::system_seams},
    effect::{Effect, KeyChange, observe},
    key_store,
    renew_secret::renew,
};

#[derive(Debug, Args)]
#[command(after_help = "\
This command creates a key. The running node publishes it within five seconds. The command checks
this at `listen.operations`, and exits with code 4 if the node has not noticed: restart that node.

A key signs only after it was published for 15 minutes, when every cached JWK set contains it, and
all other nodes have acknowledged it. For access tokens there is always a spare key that was
published in advance. It replaces the signing key, and the new key becomes the next spare.
Signatures of the old key stay valid for `keys.access_token.overlap`. Then the node destroys the
old key.

Nodes also replace keys by themselves, when they have signed for `keys.access_token.rotate_every`.
If a key may have been stolen, use `exequatur keys revoke` instead. The key `identity` is in the
federation document, and only a new invite replaces it.

The secret `trailer` encrypts what the region writes into its tokens for itself, and `digest` makes
the digests of users and sessions. Nodes read secrets when they start, use the newest version, and
still read the others. Restart the nodes one by one. Until a node has the new version, it answers
503 `seal_key_missing` for tokens of nodes that have it. After `digest`, restart all nodes at once:
a node without it cannot revoke the others' tokens by user or session. The region's stand-ins
then get it by themselves.

Examples:
  exequatur keys rotate access_token
  exequatur keys rotate trailer")]
pub(in super::super) struct Rotate {
    /// Purpose of the key: access_token, response, status_list, audit, border_grant or witness. If
    /// a `[[resource]]` uses them, also access_token_ps256 and access_token_rs256. Or a secret: digest
    /// or trailer.
    #[arg(value_name = "PURPOSE", value_parser = parse_target)]
    target: Target,
    #[command(flatten)]
    files: Files,
}

/// What is replaced.
#[derive(Clone, Copy, Debug)]
enum Target {
    Key(Purpose),
    Secret(&'static str),
}

#[derive(Serialize)]
struct RotateOutput<'a> {
    purpose: &'a str,
    kid: &'a str,
    /// The state of the running node. Absent for `audit` and `witness`, because the JWK set has no
    /// such keys.
    #[serde(flatten)]
    effect: Option<Effect>,
}

impl Rotate {
    pub(in super::super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        match self.target {
            Target::Key(purpose) => self.rotate(purpose, output),
            Target::Secret(name) => renew(name, &self.files, output),
        }
    }

    fn rotate(&self, purpose: Purpose, output: &mut Output<'_>) -> Result<(), CliError> {
        let configured = self.files.load_or_copy()?;
        let plan = key_plan(&configured.compiled.settings);
        let Some((_, algorithm)) = plan.into_iter().find(|(of, _)| *of == purpose) else {
            let why = if Purpose::OF_SERVICES.contains(&purpose) {
                "no `[[resource]]` uses its `algorithm`"
            } else {
                "nodes create these keys by themselves"
            };
            let text = format_args!("the region has no key for `{purpose}`: {why}");
            return Err(CliError::new(Exit::Local, text));
        };
        let store = key_store(&configured)?;
        let now = system_seams().clock.now();
        let held = store.held(purpose)?;
        let next = match (purpose.has_spare(), held.len()) {
            (false, _) => "it signs 15 minutes later",
            (true, 0 | 1) => "it is the spare key: run this command again to replace the other key",
            (true, _) => "it is the next spare key, and the previous one signs within 15 minutes",
        };
        let made = store.create_preferring(purpose, algorithm, now)?;
        let kid = made.key_id().as_str();
        let node = configured.compiled.settings.listen.operations;
        let signs_heads = purpose.in_ledger().is_some_and(KeyPurpose::signs_heads);
        let effect = (!signs_heads).then(|| observe(node, KeyChange::Made(kid))).transpose()?;
        let made = RotateOutput { purpose: purpose.as_str(), kid, effect };
        output.result(&made, |out| {
            writeln!(out, "made {} {}", made.purpose, made.kid)?;
            match &made.effect {
                Some(Effect::UpToDate) => {
                    writeln!(out, "the running node publishes it; {next}")
                }
                Some(Effect::NotRunning) => {
                    writeln!(
                        out,
                        "no node runs at `{node}`: the next one to start publishes it; {next}"
                    )
                }
                Some(Effect::Outdated | Effect::Unknown { .. }) => Ok(()),
                None => {
                    writeln!(out, "`exequatur keys list` shows when the running node has the key")
                }
            }
        })?;
        made.effect.map_or(Ok(()), |effect| effect.require(node))
    }
}

/// Parses a purpose whose keys can be replaced, or the name of a secret.
fn parse_target(text: &str) -> Result<Target, String> {
    let replaced = Purpose::ALL.into_iter().filter(|purpose| purpose.in_ledger().is_some());
    let keys = replaced.map(|purpose| (purpose.as_str(), Target::Key(purpose)));
    let all = keys.chain([DIGEST, TRAILER].map(|name| (name, Target::Secret(name))));
    all.clone().find(|(name, _)| *name == text).map(|(_, target)| target).ok_or_else(|| {
        let names: Vec<&str> = all.map(|(name, _)| name).collect();
        format!("expected one of {}", names.join(", "))
    })
}
