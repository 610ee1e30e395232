//! `exequatur config export nginx` and `envoy`: write a gateway that asks the region about each request,
//! from the routes of its client.

pub(super) mod errors;
mod patterns;
#[cfg(test)]
mod tests;
mod values;

use std::{
    io::{self, Write as _},
    net::{IpAddr, SocketAddr},
    path::{Path, PathBuf},
    str::FromStr,
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use clap::Args;
use exequatur_core::{remote_text::sanitise, user_text};
use exequatur_platform::private_file;
use exequatur_policy::{
    client::{Client, ClientAuth},
    gateway::Route,
    region_policy::RegionPolicy,
};
use serde_json::json;
use tempfile::NamedTempFile;
use zeroize::Zeroizing;

use self::values::Values;
use super::{SYSTEM_AUTHORITIES, host::Host, refusal};
use crate::{CliError, Output, in_force::RulesArguments, operator::warn};

const SECRET_BYTES_MAX: usize = 1_024;

/// The program that reads the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Proxy {
    Nginx,
    Envoy,
}

#[derive(Debug, Args)]
#[command(after_help = "\
The result has each `[[client.route]]` of the gateway's client. For nginx it is a file for the `http`
context, such as /etc/nginx/conf.d/exequatur.conf. For Envoy it is the whole configuration. It contains
the gateway's secret, so only its owner may read it. Its paths are those on the gateway's machine.

The file also has the gateways of the regions that let this one forward their users. So export it
again when they or the routes change.

Examples:
  exequatur config export nginx --secret-file gateway.secret --write exequatur.conf
  exequatur config export envoy --secret-file gateway.secret --write envoy.yaml \\
      --certificate /etc/envoy/api.pem --key /etc/envoy/api.key")]
pub(super) struct Gateway {
    /// The gateway's client. The default is the only client that has routes.
    #[arg(long, value_name = "ID")]
    client: Option<String>,
    /// File with the client's secret. Other users must not be able to read it.
    #[arg(long, value_name = "FILE")]
    secret_file: PathBuf,
    /// Address at which clients connect. Can be repeated. `http://` turns TLS off for one address. The
    /// default is 0.0.0.0:443 with --certificate, and otherwise 127.0.0.1:8480.
    #[arg(long, value_name = "[http://]ADDRESS")]
    listen: Vec<Listen>,
    /// PEM file with the certificate chain for the hosts of the routes, and for that of
    /// `region.gateway`. Without it, the gateway serves plain HTTP behind another proxy.
    #[arg(long, value_name = "FILE", requires = "key")]
    certificate: Option<PathBuf>,
    /// PEM file with the key of that certificate.
    #[arg(long, value_name = "FILE", requires = "certificate")]
    key: Option<PathBuf>,
    /// PEM file with the authorities of the region, the services and the other regions' gateways.
    #[arg(long, value_name = "FILE", default_value = SYSTEM_AUTHORITIES)]
    ca_file: PathBuf,
    /// IP address of a host to which the gateway connects, in place of DNS. Can be repeated, also for
    /// one host.
    #[arg(long, value_name = "HOST=ADDRESS")]
    resolve: Vec<FixedAddress>,
    /// File for the result. It is replaced if it exists.
    #[arg(long, value_name = "FILE")]
    write: PathBuf,
    #[command(flatten)]
    rules: RulesArguments,
}

/// The value of `--listen`.
#[derive(Clone, Copy, Debug)]
struct Listen {
    address: SocketAddr,
    is_plain: bool,
}

/// The value of `--resolve`.
#[derive(Clone, Debug)]
struct FixedAddress {
    host: Host,
    address: IpAddr,
}

impl Gateway {
    pub(super) fn run(&self, proxy: Proxy, output: &mut Output<'_>) -> Result<(), CliError> {
        let rules = self.rules.load()?;
        let policy = &rules.configured.compiled.policy;
        let client = choose_client(policy, self.client.as_deref())?;
        let secret = private_file::read(&self.secret_file, 1, SECRET_BYTES_MAX);
        let secret = secret.map_err(|error| CliError::local(&error))?;
        let credentials = credentials(client, &secret)?;
        let values = Values::new(self, policy, client, &credentials)?;
        let file = &self.write;
        if file.canonicalize().is_ok_and(|file| self.secret_file.canonicalize().ok() == Some(file))
        {
            return Err(refusal(
                "--write would replace the file in --secret-file\nname another file",
            ));
        }
        replace_privately(file, &values.render(proxy)?)
            .map_err(|error| CliError::unwritten(file, error))?;
        if !rules.has_document {
            warn(
                "the gateway forwards no user to another region, because a region file alone does not \
                 know the others' gateways. If there are other regions, export it while the node runs, \
                 or add --address",
            );
        }
        for warning in values.warnings(proxy) {
            warn(&warning);
        }
        let routes: Vec<_> = client.routes.iter().map(Route::name).collect();
        let homes = values.homes();
        let result = json!({ "client": client.id, "routes": routes, "forwards_to": homes });
        output.result(&result, |out| {
            writeln!(
                out,
                "wrote `{}`, which contains the secret of `{}`",
                file.display(),
                client.id
            )?;
            writeln!(out, "routes: {}", routes.join(", "))?;
            let homes = if homes.is_empty() { "none".to_owned() } else { homes.join(", ") };
            writeln!(out, "regions to which it forwards their users: {homes}")
        })
    }
}

impl FromStr for Listen {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let plain = text.strip_prefix("http://");
        let address = plain.unwrap_or(text).parse().ok().filter(|at: &SocketAddr| at.port() != 0);
        let address = address.ok_or("expected an IP address and a port, such as 127.0.0.1:8480")?;
        Ok(Self { address, is_plain: plain.is_some() })
    }
}

impl FromStr for FixedAddress {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        const EXPECTED: &str = "expected a host and an IP address, such as eu.id.example=10.0.0.10";
        let (host, address) = text.split_once('=').ok_or(EXPECTED)?;
        Ok(Self { host: host.parse()?, address: address.parse().map_err(|_| EXPECTED)? })
    }
}

fn choose_client<'p>(policy: &'p RegionPolicy, id: Option<&str>) -> Result<&'p Client, CliError> {
    let gateways: Vec<_> = policy.clients.values().filter(|c| !c.routes.is_empty()).collect();
    let names: Vec<_> = gateways.iter().map(|client| client.id.as_str()).collect();
    match (id, gateways.as_slice()) {
        (_, []) => Err(refusal(
            "no client has a route\nadd a `[[client.route]]` to the gateway's client, and run \
             `exequatur apply`",
        )),
        (None, [only]) => Ok(*only),
        (None, _) => Err(refusal(&format!("the clients {names:?} have routes\nadd --client"))),
        (Some(id), all) => all.iter().copied().find(|c| c.id.as_str() == id).ok_or_else(|| {
            let id = sanitise(id);
            refusal(&format!(
                "--client is `{id}`, but only {names:?} have routes\nname one of them"
            ))
        }),
    }
}

/// Returns the client's id and secret as the scheme `Basic` has them (RFC 6749 section 2.3.1).
fn credentials(client: &Client, file: &[u8]) -> Result<Zeroizing<String>, CliError> {
    let id = &client.id;
    let ClientAuth::Secret { hashes } = &client.auth else {
        return Err(refusal(&format!(
            "the client `{id}` has no secret, and the exported gateway authenticates with one\ngive \
             the routes to a client with `auth.secret_sha256`"
        )));
    };
    let secret = user_text::value(file)
        .map_err(|error| refusal(&format!("--secret-file cannot be read: {error}")))?;
    let secret = secret.as_str();
    // With a wrong secret, the gateway would start and then refuse every request.
    if !hashes.iter().any(|hash| hash.matches(secret)) {
        return Err(refusal(&format!(
            "the text in --secret-file matches no hash in `secret_sha256` of `{id}`\nput the secret \
             alone into that file. If it is a new one, run `exequatur apply` first"
        )));
    }
    let mut pair = Zeroizing::new(String::new());
    pair.extend(form_urlencoded::byte_serialize(id.as_str().as_bytes()));
    pair.push(':');
    pair.extend(form_urlencoded::byte_serialize(secret.as_bytes()));
    Ok(Zeroizing::new(STANDARD.encode(pair.as_bytes())))
}

/// Writes a new file with the mode 600, and renames it. An existing file may be open to others, and a
/// proxy that reloads meanwhile must not read half of one.
fn replace_privately(path: &Path, text: &str) -> io::Result<()> {
    let path = std::path::absolute(path)?;
    if path.metadata().is_ok_and(|found| !found.is_file()) {
        return Err(io::Error::other("it is not a regular file"));
    }
    let mut file = NamedTempFile::new_in(path.parent().unwrap_or(&path))?;
    file.write_all(text.as_bytes())?;
    file.as_file().sync_all()?;
    file.persist(&path)?;
    Ok(())
}
