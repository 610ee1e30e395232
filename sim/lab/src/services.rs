//! The part of a region's file that benchmarks, drills and worlds share: the global provider, the claims
//! that are kept of its tokens, the service and its client.

use exequatur_dev::kit::AUDIENCE;
use exequatur_policy::config::secret_hash_text;

use crate::load::request::SecretClient;

/// The client that the provider's tokens were issued to.
pub const AUTHORIZED_PARTY: &str = "gateway";
/// The scope of the provider's tokens that the regions' resource knows.
pub const SCOPE: &str = "orders:read";
/// The resource that tokens are issued for. Every region knows it.
pub const RESOURCE: &str = "https://api.eu.example/orders";
/// The client at the provider that the provider's logout tokens are for.
pub const LOGOUT_AUDIENCE: &str = "exequatur-logouts";
/// Another service. In a region with borders, the two services call each other and the next region.
pub const BILLING: &str = "https://api.eu.example/billing";
/// The id of the transfer rule that allows users to leave a region.
const TRANSFER: &str = "visits";
/// A rate limit that is never reached: benchmarks measure the nodes, not the limits of a client.
pub const RATE: &str = "{ per_second = 1000000, burst = 1000000 }";

/// The borders of a region, by the names of its neighbours.
#[derive(Clone, Copy, Debug)]
pub struct Borders<'a> {
    /// The region whose users may enter this region.
    pub from: &'a str,
    /// The region that this region's own users may enter.
    pub to: &'a str,
}

impl Borders<'_> {
    /// Returns the calls of a service to the service `next` and to the next region.
    fn calls(self, client: &str, next: &str) -> String {
        let scopes = format!(r#"scopes = {{ "{SCOPE}" = ["{SCOPE}"] }}"#);
        format!(
            r#"exchange_as   = ["{client}"]
calls         = [{{ to = "{next}", {scopes} }}, {{ to = "{}", {scopes} }}]
"#,
            self.to
        )
    }

    /// Returns the transfer and import rules.
    fn to_toml(self, client: &str) -> String {
        let Self { from, to } = self;
        format!(
            r#"
[[transfer]]
id          = "{TRANSFER}"
to          = "{to}"
clients     = {{ {client} = "{client}" }}
purposes    = ["visit"]
legal_basis = {{ code = "contract" }}
claims      = ["email_domain"]
scopes      = ["{SCOPE}"]
limits      = {{ ttl = "300s", expires = 2099-12-31 }}
owner       = "privacy-office"

[[import]]
from     = "{from}"
purposes = ["visit"]
claims   = ["email_domain"]
scopes   = ["{SCOPE}"]
"#
        )
    }
}

/// Returns the tables for the end of a region's file. `readers` are the other regions that may
/// introspect this region's tokens.
pub fn services(
    upstream: &str,
    users: &str,
    client: &SecretClient,
    readers: &[&str],
    borders: Option<Borders<'_>>,
) -> String {
    // Logouts require a federation, and a region with borders is in one.
    let logouts = borders.map(|_| format!("logout_audience = [\"{LOGOUT_AUDIENCE}\"]\n"));
    let logouts = logouts.unwrap_or_default();
    format!(
        r#"
[[upstream]]
name         = "global"
preset       = "keycloak"
issuer       = "{upstream}"
audience     = ["{AUDIENCE}"]
home_region  = {{ from = "/region", values = ["{users}"] }}
lifetime_max = "1h"
{logouts}"#
    ) + &service_tables(client, readers, borders)
}

/// Returns the tables of [`services`] that follow the provider's.
pub fn service_tables(
    client: &SecretClient,
    readers: &[&str],
    borders: Option<Borders<'_>>,
) -> String {
    let id = client.id();
    let secret = secret_hash_text(client.hash());
    // `refresh_for` requires a federation too.
    let (grants, logins) = match borders {
        Some(_) => (r#", "jwt-bearer""#, "refresh_for  = \"1h\"\n"),
        None => ("", ""),
    };
    let calls = |next| borders.map(|borders| borders.calls(id, next)).unwrap_or_default();
    let of_orders = calls(BILLING);
    let of_billing = calls(RESOURCE);
    let borders = borders.map(|borders| borders.to_toml(id)).unwrap_or_default();
    let readers = readers.iter().map(|name| format!("\"{name}\"")).collect::<Vec<_>>().join(", ");
    format!(
        r#"
[[claim]]
from   = "/email"
class  = "contact"
action = {{ coarsen = "email-domain", domains = ["example.com"] }}
to     = "email_domain"

[[resource]]
id            = "{RESOURCE}"
scopes        = ["{SCOPE}"]
claims        = ["email_domain"]
introspect_as = ["{id}"]
introspect_in = [{readers}]
{of_orders}
[[resource]]
id            = "{BILLING}"
scopes        = ["{SCOPE}"]
claims        = ["email_domain"]
introspect_as = ["{id}"]
introspect_in = [{readers}]
{of_billing}
[[client]]
id           = "{id}"
auth         = {{ secret_sha256 = ["{secret}"] }}
rate         = {RATE}
grants       = ["token-exchange"{grants}]
resources    = ["{RESOURCE}"]
upstream_ids = ["{AUTHORIZED_PARTY}"]
acts_as      = "subject"
{logins}{borders}"#
    )
}

/// Returns the table with which a region consents to introspect the tokens of `home`.
pub fn reader_table(home: &str) -> String {
    format!("\n[[import]]\nfrom   = \"{home}\"\nscopes = [\"{SCOPE}\"]\n")
}

/// Returns the table with which a region stands in for `home`. All regions have the same services.
pub fn stand_in_table(home: &str) -> String {
    format!(
        r#"
[[stand_in]]
region           = "{home}"
shared_resources = ["{RESOURCE}", "{BILLING}"]
"#
    )
}
