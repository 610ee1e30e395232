//! The tables in the region files of the tour, with comments for new users.

use crate::{
    demo::configuration::{OTHER_REGION, REGION},
    kit::GatewayRoute,
};

/// `aud` of the provider's tokens, and of the regional ones: the services do not change that setting.
pub(super) const AUDIENCE: &str = "shop-api";
/// The client of the gateway in [`REGION`].
pub(super) const GATEWAY: &str = "api-gateway";
/// The client as which [`REGION`] gets the tokens for its users from [`OTHER_REGION`].
pub(super) const BORDER_CLIENT: &str = "eu-border";
/// The line of the border that lists its claims, and the line with which the tour tries to replace it.
pub(super) const BORDER_CLAIMS: [&str; 2] = [
    r#"claims      = ["/realm_access/roles"]"#,
    r#"claims      = ["/realm_access/roles", "email"]"#,
];

const ROLES_RULE: &str = r#"
# Claim rules: which claims a regional token contains. A claim without a rule is dropped.

[[claim]]                                           # in the place where Keycloak has the roles
from   = "/realm_access/roles"
class  = "entitlement"
action = "keep"
to     = "/realm_access/roles"
"#;

/// Returns the tables of [`REGION`].
pub(super) fn home_tables(secret_hash: &str, [orders, reports]: &[GatewayRoute; 2]) -> String {
    let [border_claims, _] = BORDER_CLAIMS;
    format!(
        r#"{ROLES_RULE}
[[claim]]
from   = "/email"
class  = "contact"
action = "keep"

[[never]]                                           # a guarantee: `apply` refuses what breaks it
claims  = ["/email"]
outside = ["EU"]

[[resource]]                                        # the services that accept this region's tokens
id            = "{AUDIENCE}"
scopes        = ["orders:read"]
claims        = ["/realm_access/roles", "email"]
introspect_as = ["{GATEWAY}"]

[[client]]                                          # the gateway in front of them
id           = "{GATEWAY}"
auth         = {{ secret_sha256 = ["{secret_hash}"] }}
grants       = ["token-exchange"]
resources    = ["{AUDIENCE}"]
provider_ids = ["{AUDIENCE}"]                         # it exchanges every token with this audience
acts_as      = "subject"
{orders}exchange = true                                     # the service gets a regional token
{reports}border   = {{ to = "{OTHER_REGION}", purpose = "reporting", secret_file = "{BORDER_CLIENT}" }}

[[border]]                                          # what may be sent to another region, and why
id          = "reports"
to          = "{OTHER_REGION}"
clients     = {{ {GATEWAY} = "{BORDER_CLIENT}" }}         # id here = id there
purposes    = ["reporting"]
legal_basis = {{ code = "standard-clauses" }}
{border_claims}
scopes      = ["orders:read"]
limits      = {{ expires = 2099-12-31 }}
owner       = "privacy-office"
"#,
        orders = route_table(orders),
        reports = route_table(reports),
    )
}

/// Returns the tables of [`OTHER_REGION`].
pub(super) fn abroad_tables(secret_hash: &str) -> String {
    format!(
        r#"{ROLES_RULE}
[[inbound_border]]                                  # what is accepted from another region
from     = "{REGION}"
purposes = ["reporting"]
claims   = ["/realm_access/roles"]
scopes   = ["orders:read"]

[[resource]]                                        # the service for users of that region
id     = "{AUDIENCE}"
scopes = ["orders:read"]
claims = ["/realm_access/roles"]

[[client]]                                          # that region gets its users' tokens as this client
id        = "{BORDER_CLIENT}"
auth      = {{ secret_sha256 = ["{secret_hash}"] }}
grants    = ["jwt-bearer"]
resources = ["{AUDIENCE}"]
"#
    )
}

/// Returns the tables of the stand-in. It has no services of its own.
pub(super) fn stand_in_tables() -> String {
    format!(
        r#"
[[stand_in]]                                        # serves that region's users while it is lost
region = "{REGION}"
"#
    )
}

fn route_table(GatewayRoute { host, path, service, .. }: &GatewayRoute) -> String {
    format!(
        r#"
[[client.route]]
host     = "{host}"
path     = "{path}"
service  = "{service}"
resource = "{AUDIENCE}"
"#
    )
}
