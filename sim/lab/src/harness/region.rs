//! A region as a test starts it: files in a directory, the built binary, and a certificate of an
//! authority made for the test.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

use exequatur_dev::kit::RegionFile;
use exequatur_testkit::certificate;

use super::files::AUDIENCE;
use super::process::{Process, require};
use super::site::Site;
use crate::services::{
    AGE_RULE, ALL_CLAIMS, ClientTable, EMAIL_RULE, ROLES_RULE, SCOPE, ServiceTable,
};

/// A file as an operator writes it, for tests of the commands that read one. [`RegionFile`] does not
/// write it, because these tests assert its line numbers, and the defaults of what it leaves out.
pub const REGION: &str = r#"[region]
name         = "eu-central"
jurisdiction = "EU"
issuer       = "http://127.0.0.1:8443"
federation   = "test"

[listen]
public     = "127.0.0.1:0"
operations = "127.0.0.1:0"
plain_http = true

[keys]
store = "software"
software = { file = "keys.sealed", passphrase_file = "passphrase" }

[store]
url = "sqlite:region.db"

[[provider]]
name   = "global"
preset = "keycloak"
issuer = "https://login.example.com/realms/global"
audience    = ["https://exequatur.example"]
home_region = { from = "/region", values = ["eu"], services = "here" }

[[claim]]
from   = "/email"
class  = "contact"
action = { coarsen = "email-domain", domains = ["example.com"] }
to     = "email_domain"

[[claim]]
from   = "/realm_access/roles"
class  = "entitlement"
action = { map = { reader = "reader" } }
to     = "roles"

[[claim]]
from   = "/department"
class  = "organisation"
action = "keep"

[[resource]]
id       = "https://api.eu.example/orders"
audience = "orders"
scopes   = ["orders:read"]
claims   = ["roles", "email_domain", "department"]

[[client]]
id           = "orders-gateway"
auth         = { secret_sha256 = ["sha256:AAAAAAAAAAAAAAAAAAAAAA:AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA"] }
grants       = ["token-exchange"]
resources    = ["https://api.eu.example/orders"]
provider_ids = ["gateway"]
acts_as      = "subject"
"#;

/// The status lists and the audit stream of a [`Region`].
const PUBLICATIONS: &str = r#"
[status_list]
publish_every = "1s"

[[audit.stream]]
name = "soc"
to   = "file:events.jsonl"
"#;

/// A running region; it ends when this value is dropped.
pub struct Region {
    /// `iss` of the region's tokens, which is also the URL at which it serves.
    pub issuer: String,
    /// The authority that the region's certificate is from.
    pub ca_file: PathBuf,
    _process: Process,
}

impl Region {
    /// Writes the files, runs `init` and `run`, and returns when the region says that it is ready.
    /// The directory must have `orders-api.jwks`, `orders-gateway.jwks` and `orders-batch.jwks`.
    pub fn start(directory: &Path, provider: &str) -> Self {
        let file = require(RegionFile::new(super::files::REGIONS[0], provider));
        // A path puts RFC 8414's insertion of the well-known part to the test.
        let issuer = format!("https://localhost:{}/eu-central", file.public.port());
        let file = RegionFile {
            issuer: issuer.clone(),
            peer: None,
            tls: true,
            tables: tables(),
            users: "eu",
            audience: AUDIENCE.to_owned(),
            ..file
        };
        let mut site = Site::new(directory, file);
        let ca_file = certificate::write(directory);
        site.init();
        let process =
            serve(&mut site.command(&["run"]), &site.path("run.log"), site.node.file.operations);
        Self { issuer, ca_file, _process: process }
    }
}

/// Returns the tables of a [`Region`], whose clients all sign assertions.
fn tables() -> String {
    let service = ServiceTable {
        scopes: &[SCOPE, "orders:write"],
        claims: ALL_CLAIMS,
        ..ServiceTable::orders("orders-api")
    };
    let client = |id: &'static str| ClientTable::with_keys(id, &format!("{id}.jwks"));
    let api = ClientTable { grants: &[], resource: None, ..client("orders-api") };
    let gateway = client("orders-gateway");
    let mut batch = client("orders-batch");
    batch.auth += r#", assertion_audience = "issuer-or-token-endpoint""#;
    format!("{EMAIL_RULE}{ROLES_RULE}{AGE_RULE}{PUBLICATIONS}{service}{api}{gateway}{batch}")
}

/// The arguments that name the files of a region in a directory.
pub fn arguments(directory: &Path) -> [String; 2] {
    ["--config".to_owned(), directory.join("region.toml").display().to_string()]
}

/// Starts a node and returns when `/readyz` answers 200.
pub fn serve(run: &mut Command, log: &Path, operations: SocketAddr) -> Process {
    let mut process = Process::start(run, log);
    require(process.wait_until_ready(operations));
    process
}
