//! One region of the benchmark: its files, and the node's command line. No other module of this
//! benchmark knows their format.
//!
//! The region uses plain HTTP on loopback, like the floor. The benchmark compares exchanges, and
//! TLS is set up only once per connection.

use std::{
    io,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::Command,
};

use exequatur_dev::kit::{SOFTHSM2_CONF, Slot};
use exequatur_platform::net::loopback::free_port;
use exequatur_policy::config::secret_hash_text;

use crate::services::{RATE, RESOURCE};

use super::{
    chains::SERVICES,
    issuer::{AUDIENCE, AUTHORIZED_PARTY, GlobalIssuer, IssuerError, SCOPE},
    pin,
    program::{self, Program, ProgramError},
    request::{KeyClient, SecretClient, Target},
    softhsm::{self, write_private},
};

/// The passphrase for keys that are used in one run. The node requires at least 32 bytes.
pub(super) const PASSPHRASE: &str = "a passphrase for the keys of one run\n";

/// The global issuer and the clients of the region.
pub(crate) struct Parties {
    pub(crate) issuer: GlobalIssuer,
    /// The client that exchanges tokens with `client_secret_basic`.
    pub(crate) by_secret: SecretClient,
    /// The client that exchanges tokens with `private_key_jwt`.
    pub(crate) by_key: KeyClient,
    /// The client that introspects tokens.
    pub(crate) resource_server: SecretClient,
}

impl Parties {
    /// Starts an issuer, and creates the clients.
    pub(crate) fn generate() -> Result<Self, IssuerError> {
        Ok(Self {
            issuer: GlobalIssuer::start()?,
            by_secret: SecretClient::generate("bench-secret")?,
            by_key: KeyClient::generate("bench-key")?,
            resource_server: SecretClient::generate("bench-api")?,
        })
    }
}

/// The location of a region's signing keys.
#[derive(Debug)]
pub(crate) enum Keys {
    /// The keys are in an HSM.
    Slot(Slot),
    /// The keys are in a sealed file.
    Software,
}

/// A region whose files are written. `init` and `start` need the node's binary.
#[derive(Debug)]
pub(crate) struct Region {
    directory: PathBuf,
    public: SocketAddr,
    operations: SocketAddr,
    host: String,
    issuer: String,
    keys: Keys,
}

/// A region's files could not be written, or there is no free port.
#[derive(Debug, thiserror::Error)]
#[error("cannot set up the region in `{}`: {cause}", directory.display())]
pub(crate) struct RegionError {
    directory: PathBuf,
    cause: io::Error,
}

impl Region {
    /// Chooses ports, and writes the files to `directory`, which must be an existing absolute path.
    pub(crate) fn write(
        directory: &Path,
        keys: Keys,
        parties: &Parties,
    ) -> Result<Self, RegionError> {
        let written = || {
            let (public, operations) = (free_port()?, free_port()?);
            let host = format!("localhost:{}", public.port());
            let issuer = format!("http://{host}");
            let directory = directory.to_owned();
            let region = Self { directory, public, operations, host, issuer, keys };
            region.write_files(parties)?;
            Ok(region)
        };
        written().map_err(|cause| RegionError { directory: directory.to_owned(), cause })
    }

    /// Runs `exequatur init`, which creates keys and a database.
    pub(crate) fn init(&self, node: &Path) -> Result<(), ProgramError> {
        program::run_to_end("`exequatur init`", &mut self.command(node, &["init"]))
    }

    /// Returns a command of `exequatur` with the region's files.
    pub(crate) fn command(&self, node: &Path, arguments: &[&str]) -> Command {
        let mut command = Command::new(node);
        self.complete(&mut command, arguments);
        command
    }

    /// Returns the same command on the node's core.
    pub(crate) fn command_on_core(&self, node: &Path, arguments: &[&str]) -> Command {
        let mut command = pin::on_node_core(node);
        self.complete(&mut command, arguments);
        command
    }

    /// Starts `exequatur run` on the node's core. The health endpoint is at [`Self::operations`].
    pub(crate) fn start(&self, node: &Path) -> Result<Program, ProgramError> {
        let mut command = self.command_on_core(node, &["run"]);
        Program::start("`exequatur run`", &mut command, &self.directory.join("run.log"))
    }

    /// Returns the path of the region file.
    pub(crate) fn file(&self) -> PathBuf {
        self.directory.join("region.toml")
    }

    /// Returns the directory of the region's files and database.
    pub(crate) fn directory(&self) -> &Path {
        &self.directory
    }

    /// Returns the address of the OAuth endpoints.
    pub(crate) const fn public(&self) -> SocketAddr {
        self.public
    }

    /// Returns the address of `/readyz`.
    pub(crate) const fn operations(&self) -> SocketAddr {
        self.operations
    }

    /// Returns the target that requests to this region must name.
    pub(crate) fn target(&self) -> Target<'_> {
        Target { host: &self.host, issuer: &self.issuer, resource: RESOURCE }
    }

    fn complete(&self, command: &mut Command, arguments: &[&str]) {
        command.args(arguments);
        command.arg("--config").arg(self.directory.join("region.toml"));
        command.arg("--federation").arg(self.directory.join("federation.toml"));
        if let Keys::Slot(slot) = &self.keys {
            command.env(SOFTHSM2_CONF, &slot.configuration);
        }
    }

    fn write_files(&self, parties: &Parties) -> io::Result<()> {
        let here = |name: &str| self.directory.join(name);
        write_private(&here("passphrase"), PASSPHRASE)?;
        let keys = parties.by_key.key().to_jwk_set().to_string();
        std::fs::write(here("client.jwks"), keys)?;
        std::fs::write(here("federation.toml"), self.federation_file())?;
        std::fs::write(here("region.toml"), self.region_file(parties))
    }

    fn federation_file(&self) -> String {
        let issuer = &self.issuer;
        format!(
            r#"[federation]
name = "bench"

[[region]]
name         = "eu-central"
jurisdiction = "EU"
issuer       = "{issuer}"

[[upstream]]
name        = "global"
audience    = ["{AUDIENCE}"]
home_region = {{ from = "/region", map = {{ eu-central = "eu-central" }}, services = "here" }}
"#
        )
    }

    fn region_file(&self, parties: &Parties) -> String {
        let policy = policy_tables(parties) + &chained_services(parties);
        [self.node_tables(), policy, self.client_tables(parties)].concat()
    }

    fn node_tables(&self) -> String {
        let Self { public, operations, issuer, .. } = self;
        let here = self.directory.display();
        let keys = match &self.keys {
            Keys::Slot(slot) => softhsm::settings(slot),
            Keys::Software => format!(
                "provider     = \"software\"\nsoftware     = {{ file = \"{here}/keys.sealed\", \
                 passphrase_file = \"{here}/passphrase\" }}"
            ),
        };
        format!(
            r#"[region]
name         = "eu-central"
jurisdiction = "EU"
issuer       = "{issuer}"

[listen]
public     = "{public}"
operations = "{operations}"
plain_http = true

[keys]
{keys}
access_token = {{ algorithm = "ES256" }}

[store]
url = "sqlite:{here}/region.db"
"#
        )
    }

    fn client_tables(&self, parties: &Parties) -> String {
        let Parties { by_secret, by_key, resource_server, .. } = parties;
        let [first, ..] = SERVICES;
        let exchanges = format!(
            r#"grants       = ["token-exchange"]
resources    = ["{RESOURCE}", "{first}"]
upstream_ids = ["{AUTHORIZED_PARTY}"]
acts_as      = "subject"
"#
        );
        let jwks = self.directory.join("client.jwks");
        [
            client(by_secret.id(), &secret_auth(by_secret), &exchanges),
            client(
                by_key.id(),
                &format!(r#"{{ private_key_jwt = "{}" }}"#, jwks.display()),
                &exchanges,
            ),
            client(
                resource_server.id(),
                &secret_auth(resource_server),
                "grants       = [\"token-exchange\"]\n",
            ),
        ]
        .concat()
    }
}

fn policy_tables(parties: &Parties) -> String {
    let upstream = parties.issuer.issuer();
    let (introspector, gateway) = (parties.resource_server.id(), parties.by_secret.id());
    format!(
        r#"
[[upstream]]
name   = "global"
preset = "keycloak"
issuer = "{upstream}"

[[claim]]
from   = "/email"
class  = "contact"
action = {{ coarsen = "email-domain", domains = ["example.com"] }}
to     = "email_domain"

[[claim]]
from   = "/realm_access/roles"
class  = "entitlement"
action = {{ map = {{ reader = "reader" }} }}
to     = "roles"

[[claim]]
from   = "/birthdate"
class  = "identity"
action = {{ coarsen = "age-over", years = 18 }}
to     = "age_over_18"

[[resource]]
id            = "{RESOURCE}"
scopes        = ["{SCOPE}"]
claims        = ["roles", "age_over_18", "email_domain"]
introspect_as = ["{introspector}", "{gateway}"]
"#
    )
}

/// Returns services that each call the next one. One client represents all of them.
fn chained_services(parties: &Parties) -> String {
    let service = parties.resource_server.id();
    let calls = SERVICES.iter().skip(1).map(|next| {
        format!(
            r#"exchange_as = ["{service}"]
calls       = [{{ to = "{next}", scopes = {{ "{SCOPE}" = ["{SCOPE}"] }} }}]
"#
        )
    });
    let services = SERVICES.iter().zip(calls.chain([String::new()]));
    let services = services.map(|(id, calls)| {
        format!(
            r#"
[[resource]]
id          = "{id}"
scopes      = ["{SCOPE}"]
claims      = ["roles", "age_over_18", "email_domain"]
{calls}"#
        )
    });
    services.collect()
}

fn client(id: &str, auth: &str, rest: &str) -> String {
    format!(
        "\n[[client]]\nid           = \"{id}\"\nauth         = {auth}\nrate         = {RATE}\n{rest}"
    )
}

fn secret_auth(client: &SecretClient) -> String {
    format!(r#"{{ secret_sha256 = ["{}"] }}"#, secret_hash_text(client.hash()))
}

#[cfg(test)]
mod tests {
    use exequatur_policy::{
        client::Grant,
        config::{Compiled, KeyProvider, SourceFile, Transport, compile},
    };

    use super::*;

    fn compiled(directory: &Path, keys: Keys) -> Compiled {
        Region::write(directory, keys, &Parties::generate().unwrap()).unwrap();
        let source = |name: &str| SourceFile {
            name: name.to_owned(),
            text: std::fs::read_to_string(directory.join(name)).unwrap(),
        };
        let read = |path: &str| std::fs::read(path).map_err(|e| e.to_string());
        compile(&source("region.toml"), &source("federation.toml"), &read).unwrap()
    }

    #[test]
    fn the_files_are_a_region_without_findings() {
        let directory = tempfile::tempdir().unwrap();
        let Compiled { policy, settings, warnings, .. } =
            compiled(directory.path(), Keys::Software);
        assert!(warnings.is_empty(), "{warnings:?}");
        assert_eq!(settings.listen.transport, Transport::PlainHttp);
        let exchanging = |client: &&exequatur_policy::client::Client| {
            client.grants == [Grant::TokenExchange] && client.rate.per_second == 1_000_000
        };
        assert_eq!(policy.clients.values().filter(exchanging).count(), 3);
    }

    #[test]
    fn a_slot_stands_in_the_files_as_it_was_made() {
        let directory = tempfile::tempdir().unwrap();
        let slot = softhsm::slot(directory.path()).unwrap();
        let pin = slot.pin_file.display().to_string();
        let provider = compiled(directory.path(), Keys::Slot(slot)).settings.keys.provider;
        assert!(
            matches!(&provider, KeyProvider::Pkcs11 { pin_file, .. } if *pin_file == pin),
            "{provider:?}"
        );
    }
}
