//! The parts of a region's file with which services call each other for a user.

use super::configuration::{
    BILLING, BILLING_API, INTROSPECTOR, ORDERS_API, OTHER_REGION, REGION, SCOPE, STOCK, Tables,
    with_aligned_comment,
};

/// The id of the border for calls into [`OTHER_REGION`].
const BORDER: &str = "eu-us-stock";

/// The settings of one region.
#[derive(Default)]
pub(crate) struct Calls {
    /// Further settings of the first service.
    pub(crate) of_orders: String,
    pub(crate) tables: String,
}

impl Calls {
    /// Returns the settings of a region. Two services are in the first region, and the one that
    /// they call is in the second.
    pub(crate) fn for_region(region: &Tables<'_>) -> Self {
        match region.site.name {
            REGION => Self { of_orders: orders_settings(), tables: billing_service(region) },
            OTHER_REGION => Self { tables: stock_service(region), ..Self::default() },
            _ => Self::default(),
        }
    }
}

/// Returns `auth` of a client with a key. A client with a secret cannot exchange a bound token.
fn auth(region: &Tables<'_>, client: &str) -> String {
    format!(r#"{{ private_key_jwt = "{}/{client}.jwks" }}"#, region.shared.display())
}

fn orders_settings() -> String {
    let exchange_as = format!(r#"exchange_as   = ["{ORDERS_API}"]"#);
    let exchange_as = with_aligned_comment(&exchange_as, "it exchanges them for the next service");
    let called =
        with_aligned_comment("[[resource.calls]]", "a service that it calls for the same user");
    format!(
        r#"
{exchange_as}

{called}
to     = "{BILLING}"
scopes = {{ "{SCOPE}" = ["invoices:read"], "orders:write" = ["invoices:create"] }}"#
    )
}

fn billing_service(region: &Tables<'_>) -> String {
    let service = with_aligned_comment("[[resource]]", "the next service");
    let called = with_aligned_comment("[[resource.calls]]", "it calls a service in another region");
    let caller =
        with_aligned_comment("[[client]]", &format!("the first service; key: {ORDERS_API}.jwk"));
    let client =
        with_aligned_comment("[[client]]", &format!("the next service; key: {BILLING_API}.jwk"));
    let [of_orders, of_billing] = [ORDERS_API, BILLING_API].map(|id| auth(region, id));
    format!(
        r#"
{service}
id            = "{BILLING}"
scopes        = ["invoices:read", "invoices:create"]
claims        = ["roles"]
introspect_as = ["{INTROSPECTOR}"]
exchange_as   = ["{BILLING_API}"]

{called}
to     = "{OTHER_REGION}"
scopes = {{ "invoices:create" = ["stock:reserve"] }}

{caller}
id     = "{ORDERS_API}"
auth   = {of_orders}
grants = ["token-exchange"]

{client}
id        = "{BILLING_API}"
auth      = {of_billing}
grants    = ["token-exchange"]

[[border]]
id          = "{BORDER}"
to          = "{OTHER_REGION}"
clients     = {{ {BILLING_API} = "{BILLING_API}" }}
purposes    = ["fulfilment"]
legal_basis = {{ code = "standard-clauses" }}
claims      = []
scopes      = ["stock:reserve"]
limits      = {{ ttl = "300s", expires = 2099-12-31 }}
owner       = "privacy-office"
"#
    )
}

fn stock_service(region: &Tables<'_>) -> String {
    let service =
        with_aligned_comment("[[resource]]", &format!("a service that {BILLING_API} calls"));
    let client = with_aligned_comment("[[client]]", &format!("a service of {REGION}"));
    let of_billing = auth(region, BILLING_API);
    format!(
        r#"
{service}
id            = "{STOCK}"
scopes        = ["stock:reserve"]
introspect_as = ["{INTROSPECTOR}"]

{client}
id        = "{BILLING_API}"
auth      = {of_billing}
grants    = ["jwt-bearer"]
resources = ["{STOCK}"]
"#
    )
}
