//! Three or five regions with one node each on loopback, set up by the documented steps: their
//! files, certificates and command lines. In the ledger's benchmark, only this module knows the
//! format of the files.

mod machines;

use std::{
    collections::BTreeMap,
    fs, io,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use exequatur_dev::kit::{Authority, KitError, SOFTHSM2_CONF, Slot};
use exequatur_platform::net::loopback::free_port;
use serde_json::Value;

use crate::services::{services, stand_in_table};

use super::{
    issuer::AUDIENCE,
    program::{self, ProgramError},
    region::PASSPHRASE,
    request::SecretClient,
    softhsm::{self, write_private},
};

/// The name and jurisdiction of each region. A region's number is its index here plus one.
const REGIONS: [(&str, &str); 5] = [
    ("eu-central", "EU"),
    ("us-east", "US"),
    ("ap-southeast", "SG"),
    ("ca-central", "CA"),
    ("ap-northeast", "JP"),
];
/// The setting for the certificate of a node that `federation.toml` lists.
const CERTIFICATE: &str = r#"tls       = { certificate = "peer.pem", private_key = "peer.key" }"#;
/// The configured `max_rtt_ms` of the federation: its default.
pub(crate) const MAX_RTT_MS: u32 = 250;
/// Maximum time until a leader is elected. An election on one machine takes less than a second, but
/// may take far longer if the machine is loaded.
pub(super) const LEADER_WITHIN: Duration = Duration::from_secs(30);

/// The issuer and the client of the regions, and the options of the federation.
#[derive(Clone, Copy)]
pub(crate) struct Parties<'a> {
    /// The `iss` of the global issuer.
    pub(crate) upstream: &'a str,
    /// The client that exchanges, revokes and introspects tokens in every region.
    pub(crate) client: &'a SecretClient,
    /// The number of regions.
    pub(crate) regions: usize,
    /// `true` if each region has its keys in its own SoftHSM2 slot.
    pub(crate) hsm: bool,
    /// `true` if a region can [stand in](STAND_IN) for another.
    pub(crate) stand_in: bool,
}

/// A region, and the region that stands in for it.
pub(crate) const STAND_IN: (usize, usize) = (2, 1);

/// A node, and another node that it connects to.
pub(crate) type Route = (usize, usize);

/// The nodes of a federation that is bootstrapped, but not running.
#[derive(Debug)]
pub(crate) struct Federation {
    nodes: Vec<Home>,
    exequatur: PathBuf,
    /// `true` if a region can [stand in](STAND_IN) for another.
    stand_in: bool,
}

#[derive(Debug)]
struct Home {
    directory: PathBuf,
    peer: SocketAddr,
    public: SocketAddr,
    operations: SocketAddr,
    id: String,
    identity: String,
    slot: Option<Slot>,
    /// The URL of a database that the node shares with other machines.
    store: Option<String>,
}

/// The reason why a federation could not be set up.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FederationError {
    #[error("cannot set up the federation in `{}`: {cause}", directory.display())]
    Files { directory: PathBuf, cause: io::Error },
    #[error(transparent)]
    Program(#[from] ProgramError),
    #[error("unexpected output of `{command}`: {said}")]
    Said { command: &'static str, said: String },
    #[error(transparent)]
    Slot(#[from] KitError),
    #[error("the nodes elected no leader within {} s", LEADER_WITHIN.as_secs())]
    NoLeader,
}

impl Federation {
    /// Forms a federation in `directory`, which must be an existing absolute path.
    pub(crate) fn form(
        directory: &Path,
        exequatur: &Path,
        parties: Parties<'_>,
    ) -> Result<Self, FederationError> {
        let files = |cause| FederationError::Files { directory: directory.to_owned(), cause };
        let mut nodes = Vec::new();
        for (name, _) in REGIONS.into_iter().take(parties.regions) {
            let mut home = Home::new(directory.join(name)).map_err(files)?;
            if parties.hsm {
                home.slot = Some(softhsm::slot(&home.directory)?);
            }
            nodes.push(home);
        }
        let exequatur = exequatur.to_owned();
        let mut federation = Self { nodes, exequatur, stand_in: parties.stand_in };
        federation.write_files(parties).map_err(files)?;
        federation.write_certificates(&[], files)?;
        for node in 0..federation.len() {
            federation.init(node)?;
        }
        let ids: Vec<String> = federation.nodes.iter().map(|home| home.id.clone()).collect();
        federation.write_certificates(&ids, files)?;
        federation.write_policy().map_err(files)?;
        federation.found()?;
        federation.hand_over_keys()?;
        if parties.stand_in {
            federation.prepare_stand_in()?;
        }
        Ok(federation)
    }

    pub(crate) fn id(&self, node: usize) -> &str {
        self.nodes.get(node).map_or("", |home| &home.id)
    }

    /// Returns the name of a node's region.
    pub(crate) fn name(&self, node: usize) -> &'static str {
        REGIONS.get(if self.is_one_region() { 0 } else { node }).map_or("", |(name, _)| name)
    }

    /// Returns the address of a node for clients.
    pub(crate) fn public(&self, node: usize) -> SocketAddr {
        self.nodes.get(node).map_or(NOWHERE, |home| home.public)
    }

    /// Returns the address of a node's `/readyz`.
    pub(crate) fn operations(&self, node: usize) -> SocketAddr {
        self.nodes.get(node).map_or(NOWHERE, |home| home.operations)
    }

    /// Returns the address of a node for other nodes.
    pub(crate) fn peer(&self, node: usize) -> SocketAddr {
        self.nodes.get(node).map_or(NOWHERE, |home| home.peer)
    }

    /// Changes the addresses at which nodes reach each other, from their next start on. This is
    /// possible because addresses are not part of the policy.
    pub(crate) fn reroute(
        &self,
        routes: &BTreeMap<Route, SocketAddr>,
    ) -> Result<(), FederationError> {
        for (from, home) in self.nodes.iter().enumerate() {
            let address = |to| routes.get(&(from, to)).copied();
            let policy = federation_file(&self.nodes, self.stand_in, address);
            let path = home.directory.join("federation.toml");
            fs::write(&path, policy)
                .map_err(|cause| FederationError::Files { directory: path, cause })?;
        }
        Ok(())
    }

    /// Runs a command of `exequatur` with a node's files.
    pub(crate) fn run(&self, node: usize, arguments: &[&str]) -> Result<(), FederationError> {
        Ok(program::run_to_end("a command of `exequatur`", &mut self.command(node, arguments))?)
    }

    /// Gives the other regions the keys with which the first region seals data for them.
    fn hand_over_keys(&self) -> Result<(), FederationError> {
        let file = |name: String| self.directory(0).join(name).display().to_string();
        for reader in 1..self.len() {
            let (offer, key) = (file(format!("{reader}.offer")), file(format!("{reader}.key")));
            self.run(reader, &["keys", "offer", "--out", &offer])?;
            self.run(0, &["keys", "share", &offer, "--out", &key])?;
            self.run(reader, &["keys", "take", &key])?;
        }
        Ok(())
    }

    /// Gives a region the keys and settings with which it can serve another region's users.
    fn prepare_stand_in(&self) -> Result<(), FederationError> {
        let (home, other) = STAND_IN;
        let directory = self.directory(other);
        let file = |name: &str| directory.join(name).display().to_string();
        let (offer, people) = (file("stand-in.offer"), file("people"));
        self.run(other, &["keys", "offer", "--out", &offer])?;
        self.run(home, &["keys", "share", &offer, "--stand-in", "--out", &people])?;
        self.run(other, &["keys", "take", &people])?;
        let (path, name) = (directory.join("region.toml"), self.name(home));
        let file = self.directory(home).join("region.toml");
        let table = stand_in_table(name, &file.display().to_string());
        let written = fs::read_to_string(&path).and_then(|text| fs::write(&path, text + &table));
        written.map_err(|cause| FederationError::Files { directory: path, cause })
    }

    /// Returns the number of nodes.
    pub(crate) fn len(&self) -> usize {
        self.nodes.len()
    }

    /// Returns the directory of a node's files.
    pub(crate) fn directory(&self, node: usize) -> &Path {
        self.nodes.get(node).map_or(Path::new(""), |home| &home.directory)
    }

    /// Adds the arguments that name a node's files.
    pub(crate) fn complete(&self, node: usize, command: &mut Command) {
        let directory = self.directory(node);
        command.arg("--config").arg(directory.join("region.toml"));
        command.arg("--federation").arg(directory.join("federation.toml"));
        command.current_dir(directory);
        if let Some(slot) = self.nodes.get(node).and_then(|home| home.slot.as_ref()) {
            command.env(SOFTHSM2_CONF, &slot.configuration);
        }
    }

    /// Returns a command of `exequatur` with a node's files.
    pub(super) fn command(&self, node: usize, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.exequatur);
        command.args(arguments);
        self.complete(node, &mut command);
        command
    }

    fn init(&mut self, node: usize) -> Result<(), FederationError> {
        const NAME: &str = "exequatur init";
        let mut command = self.command(node, &["--output", "json", "init"]);
        let said = program::output_of(NAME, &mut command)?;
        let made: Value = serde_json::from_str(&said).unwrap_or_default();
        let node_made = made.get("node").unwrap_or(&Value::Null);
        let (Some(id), Some(identity)) = (word(node_made, "id"), word(node_made, "identity"))
        else {
            return Err(FederationError::Said { command: NAME, said });
        };
        if let Some(home) = self.nodes.get_mut(node) {
            home.id = id.to_owned();
            home.identity = identity.to_owned();
        }
        Ok(())
    }

    fn found(&self) -> Result<(), FederationError> {
        let mut bootstrap = self.command(0, &["cluster", "bootstrap"]);
        for home in &self.nodes {
            bootstrap.arg("--ticket").arg(home.directory.join("cluster/node.ticket"));
        }
        program::run_to_end("`exequatur cluster bootstrap`", &mut bootstrap)?;
        for node in 1..self.len() {
            let mut join = self.command(node, &["cluster", "join"]);
            join.arg("--genesis").arg(self.directory(0).join("cluster/genesis"));
            program::run_to_end("`exequatur cluster join`", &mut join)?;
        }
        Ok(())
    }

    fn write_files(&self, parties: Parties<'_>) -> io::Result<()> {
        for (home, (name, jurisdiction)) in self.nodes.iter().zip(REGIONS) {
            fs::create_dir_all(home.directory.join("tls"))?;
            fs::create_dir_all(home.directory.join("anchor"))?;
            write_private(&home.directory.join("passphrase"), PASSPHRASE)?;
            let file = region_file(name, jurisdiction, home, parties);
            fs::write(home.directory.join("region.toml"), file)?;
        }
        self.write_policy()
    }

    /// Writes the same `federation.toml` for every region, with the nodes that are known so far.
    fn write_policy(&self) -> io::Result<()> {
        let policy = federation_file(&self.nodes, self.stand_in, |_| None);
        self.nodes
            .iter()
            .try_for_each(|home| fs::write(home.directory.join("federation.toml"), &policy))
    }

    /// Writes the certificate of each region's authority for all nodes, and a certificate for each
    /// node whose id is known.
    fn write_certificates(
        &self,
        ids: &[String],
        files: impl Fn(io::Error) -> FederationError + Copy,
    ) -> Result<(), FederationError> {
        for (number, (region, _)) in REGIONS.into_iter().take(self.len()).enumerate() {
            let authority = Authority::new(&format!("authority of {region}"))?;
            for home in &self.nodes {
                let path = home.directory.join("tls").join(format!("{region}-ca.pem"));
                fs::write(path, &authority.pem).map_err(files)?;
            }
            let (Some(id), Some(home)) = (ids.get(number), self.nodes.get(number)) else {
                continue;
            };
            let uri = format!("spiffe://bench/region/{region}/node/{id}");
            authority.issue(&[&uri])?.write(&home.directory, "peer")?;
        }
        Ok(())
    }
}

pub(super) fn word<'a>(object: &'a Value, member: &str) -> Option<&'a str> {
    object.get(member).and_then(Value::as_str)
}

/// An address at which no process listens.
pub(crate) const NOWHERE: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

impl Home {
    fn new(directory: PathBuf) -> io::Result<Self> {
        Ok(Self {
            directory,
            peer: free_port()?,
            public: free_port()?,
            operations: free_port()?,
            id: String::new(),
            identity: String::new(),
            slot: None,
            store: None,
        })
    }
}

fn region_file(name: &str, jurisdiction: &str, home: &Home, parties: Parties<'_>) -> String {
    let Parties { upstream, client, stand_in, .. } = parties;
    let Home { peer, public, operations, slot, store, .. } = home;
    // Machines that share a database make their certificates themselves.
    let (store, links) = match store {
        Some(url) => (url.as_str(), format!("address   = \"{peer}\"")),
        None => ("sqlite:region.db", CERTIFICATE.to_owned()),
    };
    let keys = slot.as_ref().map_or_else(
        || {
            "provider = \"software\"\nsoftware = { file = \"keys.sealed\", passphrase_file = \
             \"passphrase\" }"
                .to_owned()
        },
        softhsm::settings,
    );
    let is_named = |(region, _): &(&str, &str)| *region == name;
    let has_stand_in = stand_in && REGIONS.get(STAND_IN.0).is_some_and(is_named);
    let served_under = REGIONS.get(STAND_IN.1).filter(|_| has_stand_in);
    let served_under =
        served_under.map(|(_, jurisdiction)| format!("served_under = [\"{jurisdiction}\"]\n"));
    let served_under = served_under.unwrap_or_default();
    let others = REGIONS.iter().take(parties.regions).skip(1).map(|(other, _)| *other);
    let abroad: Vec<&str> = others.filter(|_| is_named(&REGIONS[0])).collect();
    format!(
        r#"[region]
name         = "{name}"
jurisdiction = "{jurisdiction}"
issuer       = "https://{name}.id.example"
{served_under}
[listen]
public     = "{public}"
operations = "{operations}"
plain_http = true
peer       = "{peer}"
admin      = "unix:admin.sock"

[cluster]
directory = "cluster"
anchor    = "anchor/node"
{links}

[keys]
{keys}

[store]
url = "{store}"
"#
    ) + &services(upstream, client, &abroad, None)
}

/// `address` returns the address at which a node is reached, or `None` for the node's own address.
fn federation_file(
    nodes: &[Home],
    stand_in: bool,
    address: impl Fn(usize) -> Option<SocketAddr>,
) -> String {
    let mut file = format!("[federation]\nname = \"bench\"\nmax_rtt_ms = {MAX_RTT_MS}\n");
    for (number, ((name, jurisdiction), home)) in (1..).zip(REGIONS.into_iter().zip(nodes)) {
        file.push_str(&format!(
            "\n[[region]]\nnumber       = {number}\nname         = \"{name}\"\n\
             jurisdiction = \"{jurisdiction}\"\nissuer       = \"https://{name}.id.example\"\n"
        ));
        if let Some((other, _)) = REGIONS.get(STAND_IN.1)
            && stand_in
            && number == STAND_IN.0 + 1
        {
            file.push_str(&format!("stand_ins    = [\"{other}\"]\n"));
        }
        if !home.id.is_empty() {
            file.push_str(&format!(
                "identity     = \"{}\"\nca           = \"tls/{name}-ca.pem\"\n\
                 [[region.node]]\nid      = \"{}\"\naddress = \"{}\"\n",
                home.identity,
                home.id,
                address(number - 1).unwrap_or(home.peer)
            ));
        }
    }
    let names = REGIONS.iter().take(nodes.len()).map(|(name, _)| format!("{name} = \"{name}\""));
    let homes = names.collect::<Vec<_>>().join(", ");
    file.push_str(&format!(
        "\n[[upstream]]\nname        = \"global\"\naudience    = [\"{AUDIENCE}\"]\nhome_region = \
         {{ from = \"/region\", map = {{ {homes} }}, services = \"here\" }}\n"
    ));
    file
}

#[cfg(test)]
mod tests {
    use exequatur_policy::config::{SourceFile, compile};

    use super::*;

    #[test]
    fn the_files_are_a_valid_federation() {
        let directory = tempfile::tempdir().unwrap();
        let home = |(number, (name, _)): (u16, (&str, &str))| Home {
            id: format!("{number:016x}"),
            ..Home::new(directory.path().join(name)).unwrap()
        };
        let nodes: Vec<Home> = (8_001..).zip(REGIONS).map(home).collect();
        let federation = Federation { nodes, exequatur: PathBuf::new(), stand_in: true };
        let client = SecretClient::generate("bench").unwrap();
        let upstream = "http://127.0.0.1:1/realms/global";
        let regions = REGIONS.len();
        let parties = Parties { upstream, client: &client, regions, hsm: false, stand_in: true };
        federation.write_files(parties).unwrap();
        let source = |home: &Home, name: &str| SourceFile {
            name: name.to_owned(),
            text: fs::read_to_string(home.directory.join(name)).unwrap(),
        };
        for home in &federation.nodes {
            let mut policy = source(home, "federation.toml");
            // The nodes have no identity keys, and the rest of the file can be read without them.
            policy.text = policy.text.replace("identity     = \"\"\n", "");
            let none = |path: &str| Err(format!("`{path}` is not needed"));
            let compiled = compile(&source(home, "region.toml"), &policy, &none).unwrap();
            // The load uses a secret, although its region has a stand-in.
            let mut others = compiled.warnings.iter().filter(|it| it.path != "client[0].id");
            assert_eq!(others.next(), None);
            assert_eq!(compiled.federation.voters().len(), REGIONS.len());
        }
    }
}
