//! `exequatur region invite`: writes an invite for another region.

use std::path::PathBuf;

use clap::Args;
use exequatur_core::region::{Jurisdiction, RegionId, RegionNumber};
use exequatur_ledger::membership::fingerprint;
use exequatur_membership::{InvitedRegion, invite_region};
use exequatur_policy::config::{SourceFile, assigns_users};
use exequatur_server::node::Host;
use serde_json::json;

use super::super::{
    CliError, Files, Output,
    files::follow,
    keys::{key_store, refuse_existing, with_to, write},
    run::{runtime, system_seams},
};

#[derive(Debug, Args)]
#[command(after_help = "\
The invite contains the policy with the new region, the global identity providers and claim rules
of this region, and the addresses of the nodes. It expires after 24 hours. Nothing changes here
until `exequatur region admit`.

Example:
  exequatur region invite us-east --jurisdiction US --issuer https://us-east.id.example.com")]
pub(crate) struct Invite {
    /// Name of the new region.
    #[arg(value_name = "REGION", value_parser = RegionId::new)]
    region: RegionId,
    /// Jurisdiction of the region.
    #[arg(long, value_name = "NAME", value_parser = Jurisdiction::new)]
    jurisdiction: Jurisdiction,
    /// `iss` of the tokens that the region will issue.
    #[arg(long, value_name = "URL")]
    issuer: String,
    /// Value that users of the region have in the claim for the home region. The default is the
    /// name of the region.
    #[arg(long, value_name = "VALUE")]
    users: Option<String>,
    /// Number of the region in the ledger. The default is the next one.
    #[arg(long, value_name = "NUMBER", value_parser = number)]
    number: Option<RegionNumber>,
    /// File to write the invite to. The default is `REGION.invite`.
    #[arg(long, value_name = "FILE")]
    to: Option<PathBuf>,
    #[command(flatten)]
    files: Files,
}

impl Invite {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let name = self.region.to_string();
        let to = self.to.clone().unwrap_or_else(|| PathBuf::from(format!("{name}.invite")));
        refuse_existing(&to).map_err(with_to)?;
        let configured = follow(self.files.read()?)?;
        let (keys, host) = (key_store(&configured)?, Host::new(system_seams()));
        let region = InvitedRegion {
            users: self.users.clone().unwrap_or_else(|| name.clone()),
            name: name.clone(),
            number: self.number,
            jurisdiction: self.jurisdiction.to_string(),
            issuer: self.issuer.clone(),
        };
        let invite = invite_region(&configured, keys.as_ref(), &host, region);
        let invite = runtime()?.block_on(invite)?;
        write(&to, &invite.seal()).map_err(with_to)?;
        let invitation = invite.invitation;
        let federation =
            SourceFile { name: "federation.toml".to_owned(), text: invitation.federation };
        let (to, has_users) = (to.display().to_string(), assigns_users(&federation, &name));
        let fingerprint = fingerprint(&invitation.identity);
        let written = json!({
            "region": name,
            "number": invitation.region.number.number(),
            "invite": to,
            "expires_at": invitation.expires_at.seconds(),
            "fingerprint": fingerprint,
            "has_users": has_users,
        });
        output.result(&written, |out| {
            let here = &configured.compiled.policy.region;
            writeln!(out, "wrote {to}, which expires in 24 hours")?;
            writeln!(out, "fingerprint of {here}: {fingerprint}")?;
            if !has_users {
                writeln!(
                    out,
                    "no user belongs to {name}: `home_region` in federation.toml is fixed, and not \
                     taken from a claim"
                )?;
            }
            writeln!(out, "copy the file to {name}, and run there:")?;
            writeln!(out, "  exequatur config new --invite FILE")
        })
    }
}

fn number(text: &str) -> Result<RegionNumber, &'static str> {
    let number = text.parse().ok().and_then(RegionNumber::new);
    number.ok_or("a region number is between 1 and 65535")
}
