//! `exequatur keys rotate`: replaces the signing key of a purpose, or renews a secret.

use clap::Args;
use exequatur_keystore::Purpose;
use exequatur_ledger::KeyPurpose;
use exequatur_server::admin::keys::{
    RotateKey, RotateSecret, VersionedSecret, make_key, make_secret,
};
use serde::Serialize;

use super::{
    effect::{Effect, KeyChange, KeySetSource},
    key_store,
};
use crate::{
    CliError, Output,
    connection::Change,
    run::{runtime, system_seams},
};

#[derive(Debug, Args)]
#[command(after_help = "\
The node creates a key, records the operator's action, and publishes the key within five seconds. The
command exits with code 4 if the node does not publish it: restart that node. With --address, this
needs the role `admin`. If the node of this machine is stopped, the command creates the key itself.
A running node refuses the command if the ledger or the JWK set has no room for the key,
while the region creates another key, and until the ledger has the last one of this purpose.

A key signs only after it was published for 17 minutes, when every cached JWK set contains it, and
all other nodes have acknowledged it. For access tokens there is always a spare key that was
published in advance. The new key becomes the next spare, and after those 17 minutes the previous
spare replaces the signing key.
Signatures of the old key stay valid for `keys.access_token.overlap`. Then the node destroys the
old key.

Nodes also replace keys by themselves, when they have signed for `keys.access_token.rotate_every`.
If a key may have been stolen, use `exequatur keys revoke` instead. The key `identity` is in the
federation document, and only a new invite replaces it.

The secret `trailer` encrypts what the region stores, and `digest` makes the digests of users and
sessions and seals them into tokens. Nodes read secrets when they start, use the newest version, and
still read the others. Restart the nodes one by one. Until a node has the new version, it answers
503 for tokens that need it. After `digest`, restart all nodes at once: a node without it can
neither check the others' tokens nor revoke them by user or session. The region's stand-ins then get
it by themselves.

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
    change: Change,
}

/// What is replaced.
#[derive(Clone, Copy, Debug)]
enum Target {
    Key(KeyPurpose),
    Secret(VersionedSecret),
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
            Target::Secret(secret) => self.renew(secret, output),
        }
    }

    fn rotate(&self, purpose: KeyPurpose, output: &mut Output<'_>) -> Result<(), CliError> {
        let node = self.change.connection();
        let (made, published) = if node.is_stopped() {
            let configured = node.files().load_or_copy()?;
            let settings = &configured.compiled.settings;
            let store = key_store(&configured)?;
            let made = make_key(store.as_ref(), settings, purpose, system_seams().clock.now())?;
            // A node with another state directory may use the same key store.
            (made, KeySetSource::Operations(settings.listen.operations))
        } else {
            (self.change.send(&RotateKey { purpose })?.reply, KeySetSource::Admin(node))
        };
        let has_spare =
            Purpose::ALL.iter().any(|of| of.in_ledger() == Some(purpose) && of.has_spare());
        let next = match (has_spare, made.earlier_keys) {
            (false, _) => "it signs 17 minutes later",
            (true, 0 | 1) => "it is the spare key: run this command again to replace the other key",
            (true, _) => "it is the next spare key, and the previous one signs within 17 minutes",
        };
        let effect =
            (!purpose.signs_heads()).then(|| published.observe(KeyChange::Made(&made.kid)));
        let made =
            RotateOutput { purpose: purpose.as_str(), kid: &made.kid, effect: effect.transpose()? };
        output.result(&made, |out| {
            writeln!(out, "made {} {}", made.purpose, made.kid)?;
            match &made.effect {
                Some(Effect::UpToDate) => {
                    writeln!(out, "the running node publishes it; {next}")
                }
                Some(Effect::NotRunning) => {
                    let absent = published.describe_absence();
                    let later = "the next one to start publishes it, if the ledger has room";
                    writeln!(out, "{absent}: {later}; {next}")
                }
                Some(Effect::Outdated | Effect::Unknown { .. }) => Ok(()),
                None => {
                    writeln!(out, "`exequatur keys list` shows when the running node has the key")
                }
            }
        })?;
        made.effect.map_or(Ok(()), |effect| effect.require(published))
    }

    fn renew(&self, secret: VersionedSecret, output: &mut Output<'_>) -> Result<(), CliError> {
        let node = self.change.connection();
        let made = if node.is_stopped() {
            let configured = node.files().load_or_copy()?;
            let store = key_store(&configured)?;
            let entropy = system_seams().entropy;
            runtime()?.block_on(make_secret(
                store.as_ref(),
                &configured,
                secret,
                entropy.as_ref(),
            ))?
        } else {
            self.change.send(&RotateSecret { secret })?.reply
        };
        let restart = match secret {
            VersionedSecret::Digest => {
                "all nodes at once\nuntil then, nodes without it cannot revoke all tokens of a user or \
                 session: repeat the revocations that they accept meanwhile"
            }
            VersionedSecret::Trailer => "the nodes",
        };
        output.result(&made, |out| {
            writeln!(out, "made secret {}", made.secret)?;
            writeln!(out, "make a new backup with `exequatur backup FILE`, and restart {restart}")
        })
    }
}

/// Parses a purpose whose keys can be replaced, or the name of a secret.
fn parse_target(text: &str) -> Result<Target, String> {
    let replaced = Purpose::ALL.into_iter().filter_map(Purpose::in_ledger);
    let keys = replaced.map(|purpose| (purpose.as_str(), Target::Key(purpose)));
    let secrets = [VersionedSecret::Digest, VersionedSecret::Trailer];
    let all = keys.chain(secrets.map(|secret| (secret.as_str(), Target::Secret(secret))));
    all.clone().find(|(name, _)| *name == text).map(|(_, target)| target).ok_or_else(|| {
        let names: Vec<&str> = all.map(|(name, _)| name).collect();
        format!("expected one of {}", names.join(", "))
    })
}
