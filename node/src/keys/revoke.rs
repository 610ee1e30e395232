//! `exequatur keys revoke`: revokes a key that may have been stolen, and replaces it.

use clap::Args;
use exequatur_core::region::RegionId;
use exequatur_ledger::KeyThumbprint;
use exequatur_server::admin::{
    keys::GetKeyAdvice,
    revocations::{RevocationRequest as _, RevokeKey},
    status::GetStatus,
};
use exequatur_verify::jose::base64url;

use super::{
    super::{
        CliError, Format, Output,
        connection::{Change, region},
        revoke::ReasonArguments,
        revoked::answer_with_details,
    },
    advice,
    effect::{KeyChange, KeySetSource},
    thumbprint,
};

#[derive(Debug, Args)]
#[command(after_help = "\
If the key signs now, another one takes over within seconds. For access tokens this is the spare
key. Then every region rejects signatures of the revoked key at once. Clients must exchange their
tokens again. Services already know the spare, unless the region is new or has lost another key in
the last 17 minutes. The command then warns, and says until when they may refuse new tokens.

Services that verify tokens offline reject the key when they fetch the JWK set again, by its HTTP
headers within five minutes. Some, such as Kubernetes and Vault, fetch it only for a token of an
unknown key. The command prints a harmless token of that kind to send to them, as `exequatur keys
advice` does. Without it they keep the revoked key until a new key signs, after about 18 minutes,
or later if you revoke several keys.

The command asks the running node, which records the revocation in the ledger. For a key of the
node's region, it then checks that the node no longer publishes the key, and exits with code 4 if it
does.

To revoke a key of another region, two regions other than that one must run this command with
--region. The first one exits with code 4. The other region then creates a new key, and issues no
tokens until then: `/readyz` shows this.

A failover key belongs to the stand-in, which creates another one within seconds. The region that the
key signs for may revoke it too, and needs neither a second region nor --region.

Other regions may have issued tokens for border grants that the key signed. These tokens stay
valid. To end them, use `exequatur revoke border`.

Example:
  exequatur keys revoke gSGjfSNd8JqmXZTS9Qg2rLrdZqQ6WmVnRiTGUVQhAfM --reason \"backup lost\" --config region.toml")]
pub(in super::super) struct Revoke {
    /// Id of the key, as shown by `exequatur keys list` and the JWK set.
    #[arg(value_name = "KID", value_parser = thumbprint, allow_hyphen_values = true)]
    kid: KeyThumbprint,
    /// The region that the key belongs to. The default is the node's region, or its stand-in for a
    /// failover key.
    #[arg(long, value_name = "REGION", value_parser = region)]
    region: Option<RegionId>,
    #[command(flatten)]
    why: ReasonArguments,
    #[command(flatten)]
    change: Change,
}

impl Revoke {
    pub(in super::super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let node = self.change.connection();
        let owner = || {
            let status = node.send(&GetStatus::default())?;
            let mut failover = status.failover_keys.iter().filter(|key| key.home == status.region);
            let stand_in = failover.find(|key| key.kid == self.kid).map(|key| &key.region);
            Ok::<_, CliError>(RegionId::new(stand_in.unwrap_or(&status.region))?)
        };
        // With --region, no other request precedes the revocation, which may be urgent.
        let region = self.region.clone().map_or_else(owner, Ok)?;
        let request = RevokeKey { region, kid: self.kid, reason: self.why.reason.clone() };
        let receipt = self.change.send(&request)?.reply;
        let kid = base64url(self.kid.bytes());
        // Only keys of this region's JWK set concern its services. The key is revoked whether or not this
        // request succeeds.
        let asked = node.send(&GetKeyAdvice {});
        let found = asked.as_ref().ok().filter(|advice| advice.revoked_keys.contains(&kid));
        answer_with_details(output, &request.revocation(), &receipt, found)?;
        if output.format() == Format::Text {
            output.result(&(), |out| match &asked {
                Ok(_) => found.map_or(Ok(()), |found| advice::write(found, out)),
                Err(error) => writeln!(
                    out,
                    "warning: the effect on services is unknown ({error}): run `exequatur keys advice`"
                ),
            })?;
        }
        if self.region.is_some() && request.region != owner()? {
            return Ok(());
        }
        let published = KeySetSource::of(node)?;
        published.observe(KeyChange::Revoked(&kid))?.require(published)
    }
}
