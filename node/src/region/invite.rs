//! `exequatur region invite`: writes an invite for another region.

use std::{
    io::{self, Write},
    path::PathBuf,
};

use clap::Args;
use exequatur_core::region::{Jurisdiction, RegionId};
use exequatur_ledger::membership::{RegionInvite, fingerprint};
use exequatur_policy::{
    agreement::InvitedRegion,
    federation::{FederationDocument, Users},
};
use exequatur_server::admin::{agreements::InviteRegion, revisions::GetFederationDocument};
use exequatur_verify::jose::from_base64url;
use serde_json::json;

use crate::{
    CliError, Exit, Output,
    connection::Connection,
    keys::{refuse_existing, with_to, write},
    stream::{is_stream, print_document, refuse_terminal},
};

#[derive(Debug, Args)]
#[command(after_help = "\
The invite contains the federation document, the identity providers of this region with the
certificates of their `ca_file`, the claim rules, and the addresses of the nodes. It expires after 24
hours, and replaces an earlier one for the same region.
It admits no one: `exequatur approve` does, with the fingerprint of the new region.

A region that has lost its identity key returns by an invite with its old name. That needs no options:
jurisdiction, issuer and users are those of the federation document.

Of two regions, one has all votes, and no stand-in can take over from that one. A tiebreaker is a small
third region that only votes and witnesses. Its invite has no providers and no claim rules.

Examples:
  exequatur region invite us-east --jurisdiction US --issuer https://us-east.id.example.com --users us
  exequatur region invite tiebreaker --jurisdiction CH --tiebreaker
  exequatur region invite eu-central")]
pub(crate) struct Invite {
    /// Name of the new region, or of one that returns.
    #[arg(value_name = "REGION", value_parser = RegionId::new)]
    region: RegionId,
    /// Jurisdiction of the region. A new region needs it.
    #[arg(long, value_name = "NAME", value_parser = Jurisdiction::new)]
    jurisdiction: Option<Jurisdiction>,
    /// `iss` of the tokens that the region will issue. A new region needs it, unless it is a tiebreaker.
    #[arg(long, value_name = "URL")]
    issuer: Option<String>,
    /// Value that users of the region have in the claim for the home region. The default is the
    /// name of the region. The region can join with no other users.
    #[arg(long, value_name = "VALUE")]
    users: Option<String>,
    /// Invite a region that only votes and witnesses, and has no users.
    #[arg(long, conflicts_with_all = ["issuer", "users"])]
    tiebreaker: bool,
    /// File to write the invite to, or `-` for standard output. The default is `REGION.invite`.
    #[arg(long, value_name = "FILE")]
    to: Option<PathBuf>,
    #[command(flatten)]
    connection: Connection,
}

impl Invite {
    /// Returns the region of the options. `known` is what the document has of a region that returns.
    fn invited(&self, known: Option<InvitedRegion>) -> Result<InvitedRegion, CliError> {
        let name = &self.region;
        let missing = |option: &str| {
            let text = format!(
                "nothing was changed: the federation has no value for `{name}`, so add {option}"
            );
            CliError::new(Exit::Local, text)
        };
        let jurisdiction = self
            .jurisdiction
            .clone()
            .or_else(|| known.as_ref().map(|known| known.jurisdiction.clone()))
            .ok_or_else(|| missing("--jurisdiction"))?;
        let names_users = self.issuer.is_some() || self.users.is_some();
        let tiebreaker =
            self.tiebreaker || !names_users && known.as_ref().is_some_and(|known| known.tiebreaker);
        let mut invited = InvitedRegion {
            name: name.clone(),
            jurisdiction,
            issuer: String::new(),
            users: String::new(),
            tiebreaker,
        };
        if !tiebreaker {
            let known = known.filter(|known| !known.tiebreaker);
            let (issuer, users) = known.map(|known| (known.issuer, known.users)).unzip();
            invited.issuer = self.issuer.clone().or(issuer).ok_or_else(|| missing("--issuer"))?;
            invited.users = self.users.clone().or(users).unwrap_or_else(|| name.to_string());
        }
        Ok(invited)
    }

    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let name = self.region.to_string();
        let to = self.to.clone().unwrap_or_else(|| PathBuf::from(format!("{name}.invite")));
        let uses_stream = is_stream(&to);
        // A new invite replaces the earlier one, so the destination is checked before the request.
        if uses_stream {
            refuse_terminal()?;
        } else {
            refuse_existing(&to).map_err(with_to)?;
        }
        let in_force = self.connection.send(&GetFederationDocument {})?;
        let known = InvitedRegion::returning(&in_force, &self.region);
        let returns = known.is_some();
        let invited = self.invited(known)?;
        let is_tiebreaker = invited.tiebreaker;
        let frame: String = self.connection.send(&InviteRegion(invited))?.frame;
        let frame = from_base64url(&frame).unwrap_or_default();
        let invitation = RegionInvite::open(&frame)?.invitation;
        if uses_stream {
            print_document(&frame, output)?;
        } else {
            write(&to, &frame).map_err(with_to)?;
        }
        let document = FederationDocument::parse(&invitation.federation)?;
        let own = document
            .regions
            .iter()
            .find(|(_, description)| description.identity == Some(invitation.identity));
        let here = own.map(|(name, _)| name.as_str()).unwrap_or_default();
        let has_users = !is_tiebreaker
            && own.is_some_and(|(_, region)| {
                region.profile.users.values().any(|users| *users != Users::All)
            });
        let to = to.display().to_string();
        let fingerprint = fingerprint(&invitation.identity);
        let written = json!({
            "region": name,
            "number": invitation.region.number.number(),
            "invite": to,
            "expires_at": invitation.expires_at.seconds(),
            "fingerprint": fingerprint,
            "has_users": has_users,
            "returns": returns,
        });
        let to = if uses_stream { "the invite" } else { to.as_str() };
        let text = |out: &mut dyn Write| -> io::Result<()> {
            writeln!(out, "wrote {to}, which expires in 24 hours")?;
            writeln!(out, "fingerprint of {here}: {fingerprint}")?;
            if !has_users && !is_tiebreaker && !returns {
                writeln!(
                    out,
                    "no user belongs to {name}, because `home_region` in the file of {here} names no claim.\nto give it users: add the claim, run `exequatur apply`, delete {to}, and invite again"
                )?;
            }
            writeln!(out, "copy the file to {name}, and run there:")?;
            if returns {
                writeln!(out, "  exequatur recover FILE --shares A B --invite INVITE")?;
                writeln!(out, "FILE is the backup of {name}, and A and B are its shares")
            } else {
                writeln!(out, "  exequatur init --invite FILE")
            }
        };
        if uses_stream {
            return Output::new(output.format(), &mut io::stderr()).result(&written, text);
        }
        output.result(&written, text)
    }
}
