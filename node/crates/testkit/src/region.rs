//! The configuration of a lab: [`RegionFiles::lab`], and what a test changes in it.

use std::{net::SocketAddr, path::Path};

use exequatur_platform::net::loopback::free_port;

use crate::Parties;

pub use exequatur_fixtures::region::*;

/// Host of another region of the federation.
pub const OTHER_HOST: &str = "us.exequatur.example";
/// Its tokens are opaque.
pub const PAYROLL: &str = "https://api.example/payroll";
/// Its tokens carry no claims of people.
pub const MAIL: &str = "https://api.example/mail";
/// Services that call each other, if a [`Variation`] has them.
pub const INVOICES: &str = "https://api.example/invoices";
pub const STOCK: &str = "https://api.example/stock";

/// The ledger stays where it is if a test puts the database on another disk.
const LEDGER: &str = "
[cluster]
directory = \"cluster\"
rollback_guard = \"cluster.rollback_guard\"
";

/// Clients with certificates, and a service that one of them represents.
const CERTIFIED_CLIENTS: &str = r#"
[[resource]]
id            = "https://api.example/gate"
introspect_as = ["pinned"]

[[client]]
id           = "pinned"
auth         = { certificate = "pinned.pem" }
grants       = ["token-exchange"]
resources    = ["https://api.example/orders"]
provider_ids = ["gateway-at-provider"]

[[client]]
id           = "named"
auth         = { certificate_authority = "clients-ca.pem", uri_name = "spiffe://lab/named" }
grants       = ["token-exchange"]
resources    = ["https://api.example/orders"]
provider_ids = ["gateway-at-provider"]
"#;

/// A client that publishes its keys.
const PUBLISHER: &str = r#"
[[client]]
id           = "publisher"
auth         = { private_key_jwt = "PROVIDERS/publisher/jwks" }
grants       = ["token-exchange"]
resources    = ["https://api.example/orders"]
provider_ids = ["gateway-at-provider"]
"#;

/// Services that call each other, and their clients. [`CALLS_OF_ORDERS`] are those of the first one.
const CALLS: &str = r#"
[[resource]]
id          = "https://api.example/invoices"
exchange_as = ["invoices-api"]
calls       = [{ to = "https://api.example/stock" }]

[[resource]]
id          = "https://api.example/stock"
exchange_as = ["stock-api"]
calls       = [{ to = "https://api.example/invoices" }]

[[client]]
id     = "orders-api"
auth   = { secret_sha256 = ["SECRET_HASH"] }
grants = ["token-exchange"]

[[client]]
id     = "invoices-api"
auth   = { secret_sha256 = ["SECRET_HASH"] }
grants = ["token-exchange"]

[[client]]
id     = "stock-api"
auth   = { secret_sha256 = ["SECRET_HASH"] }
grants = ["token-exchange"]
"#;
const CALLS_OF_ORDERS: &str = r#"
exchange_as   = ["orders-api", "signer"]
calls         = [{ to = "https://api.example/invoices" }]"#;

/// What differs between labs.
#[derive(Clone, Default)]
pub struct Variation {
    /// `[keys]`; software keys in the directory if left out.
    pub keys: Option<String>,
    /// URL of the database; a file in the directory if left out.
    pub store: Option<String>,
    /// Whether the client `gateway` is not registered.
    pub without_gateway: bool,
    /// Whether the node speaks TLS, and clients may bring certificates: `tls.pem`, `tls.key`, and what
    /// `CERTIFIED_CLIENTS` names must be in the directory.
    pub certificates: bool,
    /// Whether the partner is asked about its tokens, at `/partner/introspect`: `secrets/partner.secret` must be in the
    /// directory.
    pub introspected: bool,
    /// Whether the region accepts identity assertions of the global issuer.
    pub assertions: bool,
    /// Whether the region accepts logout tokens of the global issuer, with `aud` [`AUDIENCE`].
    pub logouts: bool,
    /// The keys of `security_events` of the global issuer and of the partner, as an inline table.
    pub security_events: Option<&'static str>,
    /// Further lines of the global issuer's `[[provider]]`. They can contain `PROVIDERS` too.
    pub provider: String,
    /// Further tables. `PROVIDERS` stands for the address of the providers' server.
    pub tables: String,
    /// Whether the mail service asks for RS256.
    pub rsa: bool,
    /// Whether services call each other: [`ORDERS`] calls [`INVOICES`], and that and [`STOCK`] call each other.
    pub calls: bool,
    /// Whether there is a client `publisher`, whose keys stand at `/publisher/jwks`.
    pub publisher: bool,
    /// Addresses of the listeners; free ports if left out.
    pub listen: Option<[SocketAddr; 2]>,
}

/// Writes the files into a directory.
pub fn write(directory: &Path, files: &RegionFiles) {
    for (name, text) in files.texts() {
        let path = directory.join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }
}

impl Variation {
    pub(crate) fn files(&self, parties: &Parties) -> RegionFiles {
        let mut files = RegionFiles::lab(parties);
        let providers = parties.provider("");
        let global = format!("issuer = \"{providers}/global\"\n");
        if let Some(keys) = &self.keys {
            let software =
                "software = { file = \"keys.sealed\", passphrase_file = \"passphrase\" }";
            files = files.replace(&format!("store = \"software\"\n{software}"), keys);
        }
        if let Some(store) = &self.store {
            files = files.replace("sqlite:region.db", store);
        }
        if let Some([public, operations]) = self.listen {
            files =
                files.replace("public     = \"127.0.0.1:0\"", &format!("public = \"{public}\""));
            files = files
                .replace("operations = \"127.0.0.1:0\"", &format!("operations = \"{operations}\""));
        }
        if self.certificates {
            // The region's metadata names the port.
            let mtls = free_port().unwrap();
            let tls = "tls = { certificate = \"tls.pem\", private_key = \"tls.key\" }";
            files = files
                .replace("plain_http = true", &format!("{tls}\nmtls = \"{mtls}\""))
                .append(CERTIFIED_CLIENTS);
        }
        if self.introspected {
            let partner = format!("issuer     = \"{providers}/partner\"\n");
            let introspection = format!(
                "introspection = {{ endpoint = \"{providers}/partner/introspect\", \
                 client_id = \"eu central\", secret_file = \"partner.secret\" }}"
            );
            files = files.replace(
                &format!("{partner}algorithms = [\"ES256\"]"),
                &format!("{partner}{introspection}"),
            );
        }
        let further = self.provider.replace("PROVIDERS", &providers);
        if !further.is_empty() {
            files = files.replace(&global, &format!("{global}{further}\n"));
        }
        if self.assertions {
            files = files.replace(&global, &format!("{global}identity_assertions = true\n"));
        }
        if self.logouts {
            files =
                files.replace(&global, &format!("{global}logout_audience = [\"{AUDIENCE}\"]\n"));
        }
        if let Some(table) =
            self.security_events.map(|table| table.replace("PROVIDERS", &providers))
        {
            for issuer in [global, format!("issuer     = \"{providers}/partner\"\n")] {
                files = files.replace(&issuer, &format!("{issuer}security_events = {table}\n"));
            }
        }
        if self.rsa {
            files = files.replace(
                "token         = \"wrapped\"",
                "token = \"wrapped\"\nalgorithm = \"RS256\"",
            );
        }
        if self.calls {
            let watched = "introspect_as = [\"watcher\", \"signer\"]";
            files = files.replace(watched, &format!("{watched}{CALLS_OF_ORDERS}")).append(CALLS);
        }
        if self.without_gateway {
            // Its table, and that of its way out of the federation.
            let is_of_others =
                |table: &&str| !table.contains("\"gateway\"") && !table.contains(" gateway = ");
            files.region = files.region.split_inclusive("\n\n").filter(is_of_others).collect();
        }
        if self.publisher {
            files = files.append(&PUBLISHER.replace("PROVIDERS", &providers));
        }
        let files = files.append(&self.tables.replace("PROVIDERS", &providers)).append(LEDGER);
        with_ids_by_provider(files)
    }
}

/// Repeats each list of `provider_ids` for every provider, as `apply` demands. Tests add providers, so the
/// fixture cannot name them.
fn with_ids_by_provider(mut files: RegionFiles) -> RegionFiles {
    let tables = files.region.split("[[provider]]").skip(1);
    let names = tables.filter_map(|table| {
        table.lines().find(|line| line.starts_with("name"))?.split(['"', '\'']).nth(1)
    });
    let names: Vec<&str> = names.collect();
    let expanded = files.region.lines().map(|line| match line.strip_prefix("provider_ids = [") {
        Some(ids) => {
            let lists: Vec<String> = names.iter().map(|name| format!("{name} = [{ids}")).collect();
            format!("provider_ids = {{ {} }}\n", lists.join(", "))
        }
        None => format!("{line}\n"),
    });
    files.region = expanded.collect();
    files
}
