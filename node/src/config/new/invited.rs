//! Writes the file of a region that another region has invited. The identity providers and the claim
//! rules come from the invite.

use std::{
    collections::BTreeMap,
    fs, io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs as _, UdpSocket},
    path::{Path, PathBuf},
};

use exequatur_consensus::identity::read_document;
use exequatur_ledger::membership::{NewRegion, RegionInvitation, RegionInvite, fingerprint};
use exequatur_membership::{LoadedConfig, read_text};
use exequatur_platform::{entropy::draw, net::loopback::free_port};
use exequatur_policy::{
    client::SecretHash,
    config::{ConfigPart, InvitedRules, SourceFile, invited_rules},
    federation::FederationDocument,
};
use exequatur_providers::TrustRoots;
use serde::Serialize;
use toml_edit::{DocumentMut, Item};

use super::{
    GATEWAY_SECRET, New, SYSTEM_STATE,
    draft::{gateway_part, plain_address, toml_text},
    like::{self, Services},
    shape::RouteArgument,
    word, write_new, write_secret,
};
use crate::{
    CliError, Exit, Output,
    config::new_secret,
    files::{Files, HERE, compile, parent},
    joining::printable,
    run::system_seams,
};

/// Begins the line of a region file with the fingerprint of the invite that it was written from. It is a
/// comment, because it describes the file and is no part of the region's configuration.
const WRITTEN_FROM: &str = "# Written from an invite with the fingerprint ";

/// The file that was written for an invited region.
#[derive(Serialize)]
pub(crate) struct InvitedFile {
    path: PathBuf,
    /// The files with the CA certificates of its providers.
    authorities: Vec<PathBuf>,
    /// A tiebreaker has no client.
    #[serde(flatten)]
    client: Option<FirstClient>,
    /// The settings of the other region that the file lacks.
    not_copied: Vec<String>,
    /// The region that has written the invite, and its fingerprint.
    host: String,
    host_fingerprint: String,
}

/// The client that the file of a region with users begins with.
#[derive(Serialize)]
#[serde(untagged)]
enum FirstClient {
    Example {
        client: String,
        client_secret: String,
    },
    Gateway {
        client: String,
        client_secret_file: PathBuf,
        routes: Vec<String>,
        resources_with_provider_subjects: Vec<String>,
    },
}

impl New {
    /// Writes the file of an invited region.
    pub(super) fn join(&self, invite: &Path, output: &mut Output<'_>) -> Result<(), CliError> {
        let like = self.like.as_deref().map(|file| (file, self.route.as_slice()));
        let path = self.directory().join(HERE);
        let written = InvitedFile::write_with(&open_invite(invite)?, &path, self.system, like)?;
        output.result(&written, |out| {
            written.write_text(out)?;
            let InvitedFile { host, host_fingerprint, .. } = &written;
            writeln!(out, "fingerprint of {host}: {host_fingerprint}")?;
            writeln!(out, "compare it with an operator of {host}: the invite decides whose tokens this region accepts")?;
            writeln!(
                out,
                "next: check the file, and run `exequatur init --invite {}` with it",
                word(invite)
            )
        })
    }
}

impl InvitedFile {
    /// Writes a region file that does not exist, with an example of a service and of a client.
    pub(crate) fn write(invite: &RegionInvite, path: &Path) -> Result<Self, CliError> {
        Self::write_with(invite, path, false, None)
    }

    /// `system` is true for the installed service. The file of `like`, with its routes, replaces the examples.
    fn write_with(
        invite: &RegionInvite,
        path: &Path,
        system: bool,
        like: Option<(&Path, &[RouteArgument])>,
    ) -> Result<Self, CliError> {
        let seams = system_seams();
        let invitation = &invite.invitation;
        invite.check(seams.clock.now())?;
        let document = FederationDocument::parse(&invitation.federation)?;
        let mut regions = document.regions.iter();
        let (host, _) = regions.find(|(_, region)| region.identity == Some(invitation.identity)).ok_or_else(|| {
            let text = "no file was written: no region of the invite's federation has signed the invite. Ask for another with `exequatur region invite`";
            CliError::new(Exit::Local, text)
        })?;
        let state = if system { SYSTEM_STATE } else { "" };
        let InvitedRules { text: rules, authorities, left_out: mut not_copied } =
            invited_rules(&invitation.rules, &invitation.provider_files);
        let secret = new_secret(seams.entropy.as_ref())?;
        let (text, client) = if invitation.region.is_tiebreaker() {
            if like.is_some() {
                let text = "no file was written, because the invite is for a tiebreaker, which has no \
                            services: leave out --like";
                return Err(CliError::new(Exit::Local, text));
            }
            let listen = tiebreaker_listen_part(own_address(invitation))
                .map_err(|error| CliError::unwritten(path, error))?;
            (tiebreaker_text(invitation, &document, state, &listen), None)
        } else {
            let hash = SecretHash::compute(draw(seams.entropy.as_ref())?, &secret);
            let client = gateway_id(&invitation.region.name);
            let like = like.map(|(file, routes)| Services::read(file, routes, invitation));
            let like = like.transpose()?;
            let algorithm = like.as_ref().and_then(|like| like.algorithm.as_deref());
            let start = region_text(invitation, &rules, state, algorithm);
            if let Some(mut like) = like {
                not_copied.insert(0, like.left_out.join(", "));
                not_copied.retain(|text| !text.is_empty());
                let gateway = FirstClient::Gateway {
                    client: client.clone(),
                    client_secret_file: parent(path).join(GATEWAY_SECRET),
                    routes: like.routes(),
                    resources_with_provider_subjects: like.resources_with_provider_subjects(),
                };
                (start + &like.into_text(&client, &hash), Some(gateway))
            } else {
                let text = start
                    + &gateway_part(&client, &hash, None, first_of_several(&rules).as_deref());
                (text, Some(FirstClient::Example { client, client_secret: secret.to_string() }))
            }
        };
        let region = SourceFile { name: path.display().to_string(), text: text.clone() };
        compile(Files::new(path.to_owned()).sources(region, None)).map_err(|error| {
            let step = like.map_or("", |_| like::NEXT_STEP);
            CliError::new(Exit::Local, format_args!("no file was written: {error}{step}"))
        })?;
        let unwritten = |error: io::Error| CliError::unwritten(path, error);
        if path.exists() {
            return Err(CliError::unwritten(path, "it exists, and is not overwritten"));
        }
        fs::create_dir_all(parent(path)).map_err(unwritten)?;
        // The region file comes last: once it exists, no command writes the others.
        let authorities = write_authorities(&authorities, &parent(path), system)?;
        if let Some(FirstClient::Gateway { client_secret_file: file, .. }) = &client {
            write_secret(file, &secret).map_err(|error| CliError::unwritten(file, error))?;
        }
        write_new(path, text.as_bytes(), system).map_err(unwritten)?;
        Ok(Self {
            path: path.to_owned(),
            authorities,
            client,
            not_copied,
            host: host.to_string(),
            host_fingerprint: fingerprint(&invitation.identity),
        })
    }

    pub(crate) fn write_text(&self, out: &mut dyn io::Write) -> io::Result<()> {
        writeln!(out, "wrote {}", self.path.display())?;
        for file in &self.authorities {
            writeln!(out, "wrote {}, the CA certificates of a provider", file.display())?;
        }
        self.write_client(out)?;
        self.not_copied.iter().try_for_each(|text| writeln!(out, "not copied: {text}"))
    }

    fn write_client(&self, out: &mut dyn io::Write) -> io::Result<()> {
        match &self.client {
            None => Ok(()),
            Some(FirstClient::Example { client, client_secret }) => {
                writeln!(out, "the client `{client}` has this secret; it is shown only once:")?;
                writeln!(out, "  {client_secret}")
            }
            Some(FirstClient::Gateway {
                client,
                client_secret_file,
                routes,
                resources_with_provider_subjects,
            }) => {
                let file = client_secret_file.display();
                writeln!(out, "wrote {file}, the secret of the client `{client}`")?;
                writeln!(
                    out,
                    "routes, whose services must be in this region: {}",
                    routes.join(", ")
                )?;
                for resource in resources_with_provider_subjects {
                    writeln!(
                        out,
                        "note: `{resource}` gets the provider's ids here too; for pseudonyms, remove its `subject = \"provider\"` or `provider_subject_until`"
                    )?;
                }
                Ok(())
            }
        }
    }
}

/// Returns the name of the first provider, if the rules have several. A client then lists its ids by provider.
fn first_of_several(rules: &str) -> Option<String> {
    let rules: DocumentMut = rules.parse().ok()?;
    let providers = rules.get("provider").and_then(Item::as_array_of_tables)?;
    let first = providers.get(0).filter(|_| providers.len() > 1)?;
    first.get("name")?.as_str().map(str::to_owned)
}

/// Writes the certificates that an invite carries, and returns their paths. A file of an earlier attempt
/// stays if it has the same content.
fn write_authorities(
    authorities: &BTreeMap<String, String>,
    directory: &Path,
    system: bool,
) -> Result<Vec<PathBuf>, CliError> {
    let mut paths = Vec::new();
    for (name, pem) in authorities {
        let path = directory.join(name);
        if !read_text(&path).is_ok_and(|present| present == *pem) {
            write_new(&path, pem.as_bytes(), system)
                .map_err(|error| CliError::unwritten(&path, error))?;
        }
        paths.push(path);
    }
    Ok(paths)
}

/// Checks that each `ca_file` of the rules has certificates. Otherwise the region would join, and then
/// get no keys from its provider.
pub(crate) fn check_authorities(configured: &LoadedConfig) -> Result<(), CliError> {
    let files = configured.compiled.files.iter();
    for file in files.filter(|file| file.key == "ca_file" && file.part != ConfigPart::Machine) {
        if let Err(error) = TrustRoots::none().with_ca_file(&configured.path(file)) {
            let text = format_args!(
                "no request to join was sent, because a `ca_file` cannot be used: {error}\nput the \
                 CA certificates there as PEM; the inviting region has those of its providers"
            );
            return Err(CliError::new(Exit::Local, text));
        }
    }
    Ok(())
}

/// Checks that the region file at `path` was not written from the invite of another region. Otherwise an
/// impostor's providers would be trusted although `init` shows the true fingerprints. A later invite of
/// the same region fits, and so does any invite if the file was written by hand.
pub(crate) fn check_written_from(
    invite: &RegionInvite,
    path: &Path,
    text: &str,
) -> Result<(), CliError> {
    // Only the first such line counts: the rules of the invite follow it, with their comments.
    let found = text.lines().find_map(|line| line.strip_prefix(WRITTEN_FROM)).map(str::trim);
    let given = fingerprint(&invite.invitation.identity);
    let Some(found) = found.filter(|found| *found != given) else { return Ok(()) };
    let text = format_args!(
        "`{}` was written from an invite with the fingerprint {}, but this invite has {given}. Ask the \
         inviting region which is right, remove the file, and run `exequatur config new --invite` with \
         the right invite. If you have checked every `[[provider]]` and `[[claim]]` of the file, remove \
         its line with that fingerprint instead",
        path.display(),
        printable(found)
    );
    Err(CliError::new(Exit::Refused, text))
}

/// Reads a region's invite.
pub(crate) fn open_invite(path: &Path) -> Result<RegionInvite, CliError> {
    RegionInvite::open(&read_document(path)?).map_err(|fault| {
        CliError::new(
            Exit::Local,
            format_args!("`{}` is not a region's invite: {fault}", path.display()),
        )
    })
}

/// Returns the text of `region.toml` without its services. The invite comes from another machine, so
/// its texts are quoted. `rules` are those of [`invited_rules`].
fn region_text(
    invitation: &RegionInvitation,
    rules: &str,
    state: &'static str,
    algorithm: Option<&str>,
) -> String {
    let NewRegion { name, jurisdiction, issuer, .. } = &invitation.region;
    let listen = listen_part(issuer);
    let [name, jurisdiction, issuer] = [name, jurisdiction, issuer].map(|text| toml_text(text));
    let host_fingerprint = fingerprint(&invitation.identity);
    let algorithm =
        algorithm.map(|name| format!("access_token = {{ algorithm = {} }}\n", toml_text(name)));
    let algorithm = algorithm.unwrap_or_default();
    format!(
        r#"# A region that joins a federation. `exequatur config explain KEY` explains a key, and
# `exequatur config check` finds mistakes. Paths are relative to this file's directory.
{WRITTEN_FROM}{host_fingerprint}

[region]
name         = {name}
jurisdiction = {jurisdiction}
issuer       = {issuer}
{listen}
[keys]                                           # in production: store = "pkcs11"
store = "software"
software = {{ file = "{state}keys.sealed", passphrase_file = "{state}passphrase" }}
{algorithm}
[store]                                          # several machines: postgres://…
url = "sqlite:{state}region.db"

# The global identity providers and the claim rules of the region that has written the invite.

{rules}"#
    )
}

/// Returns the text of a tiebreaker's `region.toml`. It has the federation's longest round trip, so that
/// the new region changes the timing of no other.
fn tiebreaker_text(
    invitation: &RegionInvitation,
    document: &FederationDocument,
    state: &'static str,
    listen: &str,
) -> String {
    let max_rtt_ms = document.timing().max_rtt.as_millis();
    let name = toml_text(&invitation.region.name);
    let jurisdiction = toml_text(&invitation.region.jurisdiction);
    let host_fingerprint = fingerprint(&invitation.identity);
    format!(
        r#"# A tiebreaker: a region that only votes and witnesses. `exequatur config explain KEY` explains a key.
# Paths are relative to this file's directory.
{WRITTEN_FROM}{host_fingerprint}

[region]
name         = {name}
jurisdiction = {jurisdiction}
tiebreaker   = true
max_rtt_ms   = {max_rtt_ms:<33} # raise it if another region is further away
{listen}
[keys]
store = "software"
software = {{ file = "{state}keys.sealed", passphrase_file = "{state}passphrase" }}

[store]
url = "sqlite:{state}region.db"
"#
    )
}

/// Returns the IP address from which this machine reaches the nodes in an invite. An ordinary region
/// takes its address from its issuer, but a tiebreaker has none.
fn own_address(invitation: &RegionInvitation) -> Option<IpAddr> {
    let nodes = invitation.nodes.iter().map(|known| known.node.address.to_socket_addrs());
    nodes.flatten().flatten().find_map(|node| {
        let any: IpAddr = if node.is_ipv4() {
            Ipv4Addr::UNSPECIFIED.into()
        } else {
            Ipv6Addr::UNSPECIFIED.into()
        };
        // This only selects a route: no packet is sent.
        let socket = UdpSocket::bind((any, 0)).ok()?;
        socket.connect(node).and_then(|()| socket.local_addr()).ok().map(|own| own.ip())
    })
}

/// Returns the tables for the listeners of a tiebreaker that has this address.
///
/// # Errors
/// The other regions are on this machine, and no port is free.
fn tiebreaker_listen_part(own: Option<IpAddr>) -> io::Result<String> {
    if own.is_some_and(|own| own.is_loopback()) {
        let operations = free_port()?;
        let peer = free_port()?;
        return Ok(format!(
            r#"
[listen]                                         # for development on this machine
operations = "{operations}"
peer       = "{peer}"
"#
        ));
    }
    let any = if own.is_some_and(|own| own.is_ipv6()) { "[::]" } else { "0.0.0.0" };
    let (address, mark) = match own {
        Some(own) => (SocketAddr::new(own, 8445).to_string(), ""),
        None => ("tiebreaker.example:8445".to_owned(), "CHANGE: "),
    };
    Ok(format!(
        r#"
[listen]
peer = "{any}:8445"                            # only for the nodes of the federation

[cluster]
address = "{address}" # {mark}where other regions reach this machine
"#
    ))
}

/// Returns the id of the first client. It differs from those of other regions.
fn gateway_id(region: &str) -> String {
    format!("{region}-gateway")
}

/// Returns the tables for the listeners. `peer` must be reachable for the nodes of other regions.
fn listen_part(issuer: &str) -> String {
    let (scheme, rest) = issuer.split_once("://").unwrap_or(("https", issuer));
    let authority = rest.split('/').next().unwrap_or_default();
    if scheme == "http" {
        let public = plain_address(issuer);
        let [operations, peer] =
            [1, 2].map(|offset| SocketAddr::new(public.ip(), public.port().saturating_add(offset)));
        return format!(
            r#"
[listen]                                         # for development on this machine
public     = "{public}"
plain_http = true
operations = "{operations}"
peer       = "{peer}"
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tiebreaker_is_reached_at_its_own_address_or_gets_a_placeholder() {
        let part = |own: &str| tiebreaker_listen_part(own.parse().ok()).unwrap();
        let routed = part("192.0.2.7");
        assert!(routed.contains("address = \"192.0.2.7:8445\" # where"), "{routed}");
        let six = part("2001:db8::7");
        assert!(six.contains("\"[::]:8445\"") && six.contains("\"[2001:db8::7]:8445\""), "{six}");
        assert!(part("unknown").contains("# CHANGE: "));
        assert!(part("127.0.0.1").contains("peer       = \"127.0.0.1:"));
    }
}
