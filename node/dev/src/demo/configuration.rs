//! The claim rules, services and clients in the region files of the stories other than the tour, with
//! comments for new users.

use std::path::Path;

use super::calls::Calls;
use crate::kit::{EU_WEST, PARTY, REGIONS, Region};

/// All regions of the demo. The story's region is the first.
pub(crate) const SITES: [Region; 3] = [REGIONS[0], REGIONS[1], EU_WEST];
/// The home region of the demo's users.
pub(crate) const REGION: &str = SITES[0].name;
/// The home region of the user that [`REGION`] refuses.
pub(crate) const OTHER_REGION: &str = SITES[1].name;
/// The region that stands in for [`REGION`]. It is in the same jurisdiction.
pub(crate) const STAND_IN: &str = SITES[2].name;

/// The resource that regional tokens are issued for.
pub(crate) const RESOURCE: &str = "https://orders.eu.example";
/// The resource whose tokens other regions introspect. They can read these tokens, so it gets no claims.
pub(crate) const CATALOGUE: &str = "https://catalogue.eu.example";
/// The resource in [`OTHER_REGION`] that users of [`REGION`] visit.
pub(crate) const VISITED: &str = "https://support.us.example";
/// The id of the border that allows these visits.
pub(crate) const BORDER: &str = "eu-us-support";
/// The service that [`RESOURCE`] calls, and the one in [`OTHER_REGION`] that it calls in turn.
pub(crate) const BILLING: &str = "https://billing.eu.example";
pub(crate) const STOCK: &str = "https://stock.us.example";
/// The requested scope.
pub(crate) const SCOPE: &str = "orders:read";
/// The client that exchanges and revokes tokens.
pub(crate) const GATEWAY: &str = "orders-gateway";
/// The client that introspects tokens for all services.
pub(crate) const INTROSPECTOR: &str = "introspector";
/// The client that represents [`RESOURCE`]. It exchanges that service's tokens.
pub(crate) const ORDERS_API: &str = "orders-api";
/// The client that represents [`BILLING`].
pub(crate) const BILLING_API: &str = "billing-api";

/// The column at which comments begin.
const COMMENT_COLUMN: usize = 52;

/// The hashes of the clients' secrets.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SecretHashes<'a> {
    /// The hash for [`GATEWAY`].
    pub(crate) gateway: &'a str,
    /// The hash for [`INTROSPECTOR`].
    pub(crate) introspector: &'a str,
}

/// The values in a region's tables.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Tables<'a> {
    pub(crate) site: Region,
    /// The directory with the public keys of clients.
    pub(crate) shared: &'a Path,
    pub(crate) secret_hashes: SecretHashes<'a>,
}

impl Tables<'_> {
    pub(crate) fn to_toml(self) -> String {
        format!("{CLAIMS}{}", self.parties())
    }

    fn parties(self) -> String {
        let SecretHashes { gateway, introspector } = self.secret_hashes;
        let others = SITES.iter().filter(|other| other.name != REGION);
        let others: Vec<String> = others.map(|other| format!("\"{}\"", other.name)).collect();
        // In the story, other regions introspect only the first region's tokens.
        let abroad = match self.site.name {
            REGION => {
                format!("\nintrospect_in = [{}]   # also introspected there", others.join(", "))
            }
            _ => String::new(),
        };
        let Visits { grants, resources, tables } = self.visits();
        let introspected = match self.site.name {
            REGION => format!(", \"{BILLING}\""),
            OTHER_REGION => format!(", \"{VISITED}\", \"{STOCK}\""),
            _ => String::new(),
        };
        let Calls { of_orders, tables: others } = Calls::for_region(&self);
        format!(
            r#"
[[resource]]                                        # a service that accepts this region's tokens
id            = "{RESOURCE}"
scopes        = ["{SCOPE}", "orders:write"]
claims        = ["account", "age_over_18", "email_domain", "roles"]   # it gets no other
introspect_as = ["{INTROSPECTOR}"]{of_orders}

[[resource]]                                        # a service whose tokens have no claims
id            = "{CATALOGUE}"
scopes        = ["{SCOPE}"]
introspect_as = ["{INTROSPECTOR}"]{abroad}

[[client]]                                          # requests tokens; secret: {GATEWAY}.curl
id           = "{GATEWAY}"
auth         = {{ secret_sha256 = ["{gateway}"] }}
grants       = [{grants}]
resources    = ["{RESOURCE}", "{CATALOGUE}"{resources}]
provider_ids = ["{PARTY}"]                          # its name in global tokens

[[client]]                                          # checks tokens for the services, as a gateway does
id        = "{INTROSPECTOR}"
auth      = {{ secret_sha256 = ["{introspector}"] }}
grants    = []
resources = ["{RESOURCE}", "{CATALOGUE}"{introspected}]
{tables}{others}"#
        )
    }

    /// Returns the settings that let users of the first region visit the second.
    fn visits(self) -> Visits {
        let mut visits = Visits {
            grants: "\"token-exchange\"",
            resources: String::new(),
            tables: String::new(),
        };
        match self.site.name {
            REGION => {
                visits.tables = format!(
                    r#"
[[border]]                                          # what may be sent to another region, and why
id          = "{BORDER}"
to          = "{OTHER_REGION}"
clients     = {{ {GATEWAY} = "{GATEWAY}" }}     # id here = id there
purposes    = ["support"]
legal_basis = {{ code = "standard-clauses" }}
claims      = ["age_over_18", "roles"]
scopes      = ["{SCOPE}"]
limits      = {{ ttl = "300s", expires = 2099-12-31 }}
owner       = "privacy-office"
"#
                );
            }
            OTHER_REGION => {
                visits.grants = "\"token-exchange\", \"jwt-bearer\"";
                visits.resources = format!(", \"{VISITED}\"");
                visits.tables = format!(
                    r#"
[[inbound_border]]                                  # what is accepted from another region
from     = "{REGION}"
purposes = ["fulfilment", "support"]
claims   = ["age_over_18", "roles"]
scopes   = ["{SCOPE}", "stock:reserve"]

[[resource]]                                        # the service for users of that region
id            = "{VISITED}"
scopes        = ["{SCOPE}"]
claims        = ["age_over_18", "roles"]
introspect_as = ["{INTROSPECTOR}"]
"#
                );
            }
            _ => {}
        }
        visits
    }
}

/// The parts of a region's file that allow border grants.
struct Visits {
    grants: &'static str,
    /// Further resources of the gateway, each after a comma.
    resources: String,
    tables: String,
}

/// Returns a line with a comment in the common column.
pub(crate) fn with_aligned_comment(line: &str, comment: &str) -> String {
    format!("{line:<COMMENT_COLUMN$}# {comment}")
}

/// The claim rules, which are the same in every demo.
const CLAIMS: &str = r#"
# Claim rules: which claims a regional token contains, and how. A claim without a rule is dropped.

[[claim]]                                           # roles not listed are dropped
from   = "/realm_access/roles"
class  = "entitlement"
action = { map = { buyer = "buyer", reader = "reader", EU-EDIT = "editor" } }
to     = "roles"

[[claim]]
from   = "/birthdate"
class  = "identity"
action = { coarsen = "age-over", years = 18 }
to     = "age_over_18"

[[claim]]
from   = "/email"
class  = "contact"
action = { coarsen = "email-domain", domains = ["example.com"] }
to     = "email_domain"

[[claim]]
from   = "/preferred_username"
class  = "identity"
action = "pseudonymise"                             # the same value for the same person
to     = "account"

[[claim]]                                           # explicit: without a rule it is dropped too
from   = "/name"
class  = "identity"
action = "drop"
"#;
