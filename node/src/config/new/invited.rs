//! Writes the files of a region that another region has invited. The text of `federation.toml`, the
//! identity providers and the claim rules come from the invite.

use std::{
    fs, io,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
};

use exequatur_cluster::identity::read_document;
use exequatur_core::region::RegionId;
use exequatur_ledger::membership::{NewRegion, RegionInvitation, RegionInvite, fingerprint};
use exequatur_platform::entropy::draw;
use exequatur_policy::{
    client::SecretHash,
    config::{SourceFile, shared_rules},
};
use serde::Serialize;

use super::{
    FILES, New,
    draft::{gateway_part, toml_text},
    write_next_steps,
};
use crate::{
    CliError, Exit, Output,
    config::new_secret,
    files::{Files, compile, read},
    run::system_seams,
};

/// The public address of a region on loopback, if its issuer names no address.
const LOOPBACK: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 8443);

#[derive(Serialize)]
struct InvitedRegionOutput<'a> {
    files: Vec<PathBuf>,
    region: String,
    /// The fingerprint of the region that has written the invite.
    invited_by: String,
    /// Null if the region file existed.
    client_secret: Option<&'a str>,
}

impl New {
    /// Writes the files of an invited region. An existing region file is kept.
    pub(super) fn join(&self, path: &Path, output: &mut Output<'_>) -> Result<(), CliError> {
        let frame = read_document(path)?;
        let invite = open_invite(path, &frame)?;
        let seams = system_seams();
        invite.check(seams.clock.now())?;
        let RegionInvite { invitation, .. } = invite;
        let name = RegionId::new(&invitation.region.name)?;
        let to = self.directory();
        let [region_file, federation_file] = FILES.map(|name| to.join(name));
        if federation_file.exists() {
            let text = format_args!(
                "`{}` exists and is not overwritten: if this region belongs to no other region \
                 yet, move the file away",
                federation_file.display()
            );
            return Err(CliError::new(Exit::Local, text));
        }
        let (region, secret) = if region_file.exists() {
            (read(&region_file)?, None)
        } else {
            let entropy = seams.entropy.as_ref();
            let secret = new_secret(entropy)?;
            let salt = draw(entropy)?;
            let text = region_text(&invitation, self.state(), &SecretHash::compute(salt, &secret));
            let name = region_file.display().to_string();
            (SourceFile { name, text }, Some(secret))
        };
        check(&region, &invitation, to)?;
        fs::create_dir_all(to).map_err(|e| CliError::unwritten(to, e))?;
        // `exequatur init` reads the invite there.
        let copy = to.join(format!("{name}.invite"));
        if fs::read(&copy).ok().is_none_or(|present| present != frame) {
            let written = if copy.exists() {
                fs::write(&copy, &frame)
            } else {
                self.write_new(&copy, &frame)
            };
            written.map_err(|e| CliError::unwritten(&copy, e))?;
        }
        let mut files = vec![copy];
        if secret.is_some() {
            let written = self.write_new(&region_file, region.text.as_bytes());
            written.map_err(|e| CliError::unwritten(&region_file, e))?;
            files.push(region_file.clone());
        }
        let written = self.write_new(&federation_file, invitation.federation.as_bytes());
        written.map_err(|e| CliError::unwritten(&federation_file, e))?;
        files.push(federation_file);
        let written = InvitedRegionOutput {
            files,
            region: name.to_string(),
            invited_by: fingerprint(&invitation.identity),
            client_secret: secret.as_ref().map(|secret| secret.as_str()),
        };
        output.result(&written, |out| written.write_text(&region_file, self.system, out))
    }
}

impl InvitedRegionOutput<'_> {
    fn write_text(
        &self,
        region_file: &Path,
        system: bool,
        out: &mut dyn io::Write,
    ) -> io::Result<()> {
        for file in &self.files {
            writeln!(out, "wrote {}", file.display())?;
        }
        writeln!(out, "the region that invites {} has this fingerprint:", self.region)?;
        writeln!(out, "  {}", self.invited_by)?;
        if let Some(secret) = self.client_secret {
            let client = gateway_id(&self.region);
            writeln!(out, "the client `{client}` has this secret; it is shown only once:")?;
            writeln!(out, "  {secret}")?;
        }
        write_next_steps(region_file, system, "", out)
    }
}

/// Opens a region's invite.
pub(crate) fn open_invite(path: &Path, frame: &[u8]) -> Result<RegionInvite, CliError> {
    RegionInvite::open(frame).map_err(|fault| {
        let path = path.display();
        CliError::new(Exit::Local, format_args!("`{path}` is not a region's invite: {fault}"))
    })
}

/// Checks both files before they are written.
fn check(
    region: &SourceFile,
    invitation: &RegionInvitation,
    directory: &Path,
) -> Result<(), CliError> {
    let [region_name, federation_name] = FILES;
    let federation =
        SourceFile { name: federation_name.to_owned(), text: invitation.federation.clone() };
    let sources = Files::new(directory.join(region_name)).sources(region.clone(), federation);
    let unfit = |why: &dyn std::fmt::Display| {
        CliError::new(Exit::Local, format_args!("no file was written: {why}"))
    };
    let policy = compile(sources).map_err(|error| unfit(&error))?.compiled.policy;
    let (invited, here) = (invitation.region.name.as_str(), policy.region.as_str());
    if invited == here {
        return Ok(());
    }
    let file = &region.name;
    Err(unfit(&format_args!("the invite is for `{invited}`, but `{file}` is for `{here}`")))
}

/// Returns the text of `region.toml`. The invite comes from another machine, so its texts are
/// quoted, and only the tables that regions share are used.
fn region_text(invitation: &RegionInvitation, state: &'static str, secret: &SecretHash) -> String {
    let NewRegion { name, jurisdiction, issuer, .. } = &invitation.region;
    let listen = listen_part(issuer);
    let [name, jurisdiction, issuer] = [name, jurisdiction, issuer].map(|text| toml_text(text));
    let rules = shared_rules(&invitation.rules);
    let gateway = gateway_part(&gateway_id(&invitation.region.name), secret, None);
    format!(
        r#"# A region that joins a federation. `exequatur config explain KEY` explains a key, and
# `exequatur config check` finds mistakes. Paths are relative to this file's directory.

[region]                                         # same values as in federation.toml
name         = {name}
jurisdiction = {jurisdiction}
issuer       = {issuer}
{listen}
[keys]                                           # in production: provider = "pkcs11"
provider = "software"
software = {{ file = "{state}keys.sealed", passphrase_file = "{state}passphrase" }}

[store]                                          # several machines: postgres://…
url = "sqlite:{state}region.db"

# The global identity providers and the claim rules of the region that has written the invite.

{rules}{gateway}"#
    )
}

/// Returns the id of the example client. It differs from those of other regions.
fn gateway_id(region: &str) -> String {
    format!("{region}-gateway")
}

/// Returns the tables for the listeners. `peer` must be reachable for the nodes of other regions.
fn listen_part(issuer: &str) -> String {
    let (scheme, rest) = issuer.split_once("://").unwrap_or(("https", issuer));
    let authority = rest.split('/').next().unwrap_or_default();
    if scheme == "http" {
        let public = authority.parse().unwrap_or(LOOPBACK);
        return format!(
            r#"
[listen]                                         # for development on this machine
public     = "{public}"
plain_http = true
peer       = "127.0.0.1:8445"                    # CHANGE if another region runs on this machine
"#
        );
    }
    let host = match authority.rsplit_once(':') {
        Some((host, port)) if port.parse::<u16>().is_ok() => host,
        Some(_) | None => authority,
    };
    format!(
        r#"
[listen]
public = "0.0.0.0:8443"
tls    = {{ certificate = "public.pem", private_key = "public.key" }} # CHANGE
peer   = "0.0.0.0:8445"                          # only for the nodes of the federation

[cluster]
address = {} # CHANGE: where other regions reach this machine
"#,
        toml_text(&format!("{host}:8445"))
    )
}
