//! The configuration of a lab: the region of the shared requests, and what a test has otherwise in it.

use std::{net::SocketAddr, path::Path};

use exequatur_platform::net::loopback::free_port;

use crate::harness::requests::{
    Parties,
    region::{FEDERATION, REGION, completed},
};

pub(crate) use crate::harness::requests::region::{
    AUDIENCE, ISSUER, ORDERS, OTHER_ISSUER, SECRET, TREASURY,
};

/// Host of another region of the federation.
pub(crate) const OTHER_HOST: &str = "us.exequatur.example";
/// Its tokens are opaque.
pub(crate) const PAYROLL: &str = "https://api.example/payroll";
/// Its tokens carry no claims of people.
pub(crate) const MAIL: &str = "https://api.example/mail";
/// Services that call each other, if a [`Variation`] has them.
pub(crate) const INVOICES: &str = "https://api.example/invoices";
pub(crate) const STOCK: &str = "https://api.example/stock";

/// The ledger stays where it is if a test puts the database on another disk.
const LEDGER: &str = "
[cluster]
directory = \"cluster\"
anchor    = \"cluster.anchor\"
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
upstream_ids = ["gateway-upstream"]

[[client]]
id           = "named"
auth         = { certificate_authority = "clients-ca.pem", uri_name = "spiffe://lab/named" }
grants       = ["token-exchange"]
resources    = ["https://api.example/orders"]
upstream_ids = ["gateway-upstream"]
"#;

/// A client that publishes its keys.
const PUBLISHER: &str = r#"
[[client]]
id           = "publisher"
auth         = { private_key_jwt = "PROVIDERS/publisher/jwks" }
grants       = ["token-exchange"]
resources    = ["https://api.example/orders"]
upstream_ids = ["gateway-upstream"]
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
pub(crate) struct Variation {
    /// `[keys]`; software keys in the directory if left out.
    pub(crate) keys: Option<String>,
    /// URL of the database; a file in the directory if left out.
    pub(crate) store: Option<String>,
    /// Whether the client `gateway` is not registered.
    pub(crate) without_gateway: bool,
    /// Whether the node speaks TLS, and clients may bring certificates: `tls.pem`, `tls.key`, and what
    /// [`CERTIFIED_CLIENTS`] names must be in the directory.
    pub(crate) certificates: bool,
    /// Whether the partner is asked about its tokens, at `/partner/introspect`: `partner.secret` must be in the
    /// directory.
    pub(crate) introspected: bool,
    /// Whether the region accepts identity assertions of the global issuer.
    pub(crate) assertions: bool,
    /// Whether the region accepts logout tokens of the global issuer, with `aud` [`AUDIENCE`].
    pub(crate) logouts: bool,
    /// Whether the mail service asks for RS256.
    pub(crate) rsa: bool,
    /// Whether services call each other: [`ORDERS`] calls [`INVOICES`], and that and [`STOCK`] call each other.
    pub(crate) calls: bool,
    /// Whether there is a client `publisher`, whose keys stand at `/publisher/jwks`.
    pub(crate) publisher: bool,
    /// Addresses of the listeners; free ports if left out.
    pub(crate) listen: Option<[SocketAddr; 2]>,
}

/// Writes `federation.toml`, `region.toml` and the key sets of clients.
pub(crate) fn write(directory: &Path, parties: &Parties, variation: &Variation) {
    let put = |name: &str, text: &str| std::fs::write(directory.join(name), text).unwrap();
    put("federation.toml", FEDERATION);
    put("region.toml", &completed(&varied(variation), &parties.provider("")));
    for (name, keys) in parties.keys.of_clients() {
        put(name, &keys);
    }
}

fn varied(variation: &Variation) -> String {
    let mut file = REGION.to_owned();
    let mut replace = |from: &str, to: &str| {
        assert_eq!(file.matches(from).count(), 1, "{from}");
        file = file.replace(from, to);
    };
    if let Some(keys) = &variation.keys {
        let software = "software = { file = \"keys.sealed\", passphrase_file = \"passphrase\" }";
        replace(&format!("provider = \"software\"\n{software}"), keys);
    }
    if let Some(store) = &variation.store {
        replace("sqlite:region.db", store);
    }
    if let Some([public, operations]) = variation.listen {
        replace("public     = \"127.0.0.1:0\"", &format!("public = \"{public}\""));
        replace("operations = \"127.0.0.1:0\"", &format!("operations = \"{operations}\""));
    }
    if variation.certificates {
        // The region's metadata names the port.
        let mtls = free_port().unwrap();
        let tls = "tls = { certificate = \"tls.pem\", private_key = \"tls.key\" }";
        replace("plain_http = true", &format!("{tls}\nmtls = \"{mtls}\""));
    }
    if variation.introspected {
        let partner = "issuer     = \"PROVIDERS/partner\"\n";
        let introspection = "introspection = { endpoint = \"PROVIDERS/partner/introspect\", \
                             client_id = \"eu central\", secret_file = \"partner.secret\" }";
        replace(
            &format!("{partner}algorithms = [\"ES256\"]"),
            &format!("{partner}{introspection}"),
        );
    }
    if variation.assertions {
        let global = "issuer = \"PROVIDERS/global\"\n";
        replace(global, &format!("{global}identity_assertions = true\n"));
    }
    if variation.logouts {
        let global = "issuer = \"PROVIDERS/global\"\n";
        replace(global, &format!("{global}logout_audience = [\"{AUDIENCE}\"]\n"));
    }
    if variation.rsa {
        replace("token         = \"wrapped\"", "token = \"wrapped\"\nalgorithm = \"RS256\"");
    }
    if variation.calls {
        let watched = "introspect_as = [\"watcher\", \"signer\"]";
        replace(watched, &format!("{watched}{CALLS_OF_ORDERS}"));
    }
    if variation.without_gateway {
        // Its table, and that of its way out of the federation.
        let is_of_others =
            |table: &&str| !table.contains("\"gateway\"") && !table.contains(" gateway = ");
        file = file.split_inclusive("\n\n").filter(is_of_others).collect();
    }
    let certified = if variation.certificates { CERTIFIED_CLIENTS } else { "" };
    let publisher = if variation.publisher { PUBLISHER } else { "" };
    let calls = if variation.calls { CALLS } else { "" };
    format!("{file}{certified}{publisher}{calls}{LEDGER}")
}
