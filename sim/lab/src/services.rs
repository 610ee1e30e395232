//! The claim rules, services and clients of the regions in tests, drills, benchmarks and worlds.
//!
//! [`RegionFile`](exequatur_dev::kit::RegionFile) writes the settings of a machine and its provider,
//! and ends with tables from here. Each table begins with an empty line and ends with a line break,
//! so a line that a caller appends is a further key of that table.

use std::fmt::{self, Display, Formatter};

use exequatur_policy::{client::SecretHash, config::secret_hash_text};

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
/// The id of the border that allows users to leave a region.
const BORDER: &str = "visits";
/// A rate limit that is never reached: benchmarks measure the nodes, not the limits of a client.
pub const RATE: &str = "{ per_second = 1000000, burst = 1000000 }";

/// The claim rule that releases `email_domain`.
pub const EMAIL_RULE: &str = r#"
[[claim]]
from   = "/email"
class  = "contact"
action = { coarsen = "email-domain", domains = ["example.com"] }
to     = "email_domain"
"#;
/// The claim rule that releases `roles`.
pub const ROLES_RULE: &str = r#"
[[claim]]
from   = "/realm_access/roles"
class  = "entitlement"
action = { map = { reader = "reader" } }
to     = "roles"
"#;
/// The claim rule that releases `age_over_18`.
pub const AGE_RULE: &str = r#"
[[claim]]
from   = "/birthdate"
class  = "identity"
action = { coarsen = "age-over", years = 18 }
to     = "age_over_18"
"#;
/// The claims that these three rules release.
pub const ALL_CLAIMS: &[&str] = &["roles", "age_over_18", "email_domain"];

/// A `[[resource]]`, which [`Display`] writes.
#[derive(Clone, Copy, Debug)]
pub struct ServiceTable<'a> {
    /// The URI that clients name as `resource`.
    pub id: &'a str,
    /// The scopes that its tokens can have.
    pub scopes: &'a [&'a str],
    /// The claims in its tokens. The file needs a rule for each.
    pub claims: &'a [&'a str],
    /// The id of the client that may introspect its tokens.
    pub introspect_as: &'a str,
}

impl<'a> ServiceTable<'a> {
    /// Returns [`RESOURCE`], with [`SCOPE`] and the claim of [`EMAIL_RULE`].
    pub const fn orders(introspect_as: &'a str) -> Self {
        Self { id: RESOURCE, scopes: &[SCOPE], claims: &["email_domain"], introspect_as }
    }
}

// Tests edit both kinds of table by replacing text, so the spaces matter. `Debug` writes a list of
// printable texts as TOML does.
impl Display for ServiceTable<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        writeln!(f, "\n[[resource]]")?;
        writeln!(f, "id     = {:?}", self.id)?;
        writeln!(f, "scopes = {:?}", self.scopes)?;
        writeln!(f, "claims = {:?}", self.claims)?;
        writeln!(f, "introspect_as = [{:?}]", self.introspect_as)
    }
}

/// A `[[client]]`, which [`Display`] writes.
#[derive(Clone, Debug)]
pub struct ClientTable<'a> {
    /// `client_id` in its requests.
    pub id: &'a str,
    /// The keys of the inline table `auth`, without its braces.
    pub auth: String,
    /// A limit such as [`RATE`], or `None` for the default.
    pub rate: Option<&'a str>,
    /// The same for checks.
    pub check_rate: Option<&'a str>,
    /// Its grant types. With `token-exchange`, it presents the tokens of [`AUTHORIZED_PARTY`], and
    /// acts as their subject.
    pub grants: &'a [&'a str],
    /// The service for which it gets tokens, or `None` if it only introspects.
    pub resource: Option<&'a str>,
    /// The scopes that it may ask for. An empty list leaves the key out.
    pub scopes: &'a [&'a str],
}

impl<'a> ClientTable<'a> {
    /// Returns a client that exchanges tokens for [`RESOURCE`], and authenticates with a secret.
    pub fn with_secret(id: &'a str, secret: &SecretHash) -> Self {
        Self::new(id, format!(r#"secret_sha256 = ["{}"]"#, secret_hash_text(secret)))
    }

    /// Returns such a client that signs assertions instead. `file` has its JWK set.
    pub fn with_keys(id: &'a str, file: &str) -> Self {
        Self::new(id, format!(r#"private_key_jwt = "{file}""#))
    }

    fn new(id: &'a str, auth: String) -> Self {
        Self {
            id,
            auth,
            rate: None,
            check_rate: None,
            grants: &["token-exchange"],
            resource: Some(RESOURCE),
            scopes: &[],
        }
    }
}

impl Display for ClientTable<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        writeln!(f, "\n[[client]]")?;
        writeln!(f, "id           = {:?}", self.id)?;
        writeln!(f, "auth         = {{ {} }}", self.auth)?;
        if let Some(rate) = self.rate {
            writeln!(f, "rate         = {rate}")?;
        }
        if let Some(rate) = self.check_rate {
            writeln!(f, "check_rate   = {rate}")?;
        }
        writeln!(f, "grants       = {:?}", self.grants)?;
        if let Some(resource) = self.resource {
            writeln!(f, "resources    = [{resource:?}]")?;
        }
        if !self.scopes.is_empty() {
            writeln!(f, "scopes       = {:?}", self.scopes)?;
        }
        if self.grants.contains(&"token-exchange") {
            writeln!(f, "provider_ids = [{AUTHORIZED_PARTY:?}]")?;
            writeln!(f, "acts_as      = \"subject\"")?;
        }
        Ok(())
    }
}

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

    /// Returns the tables `[[border]]` and `[[inbound_border]]`.
    fn to_toml(self, client: &str) -> String {
        let Self { from, to } = self;
        format!(
            r#"
[[border]]
id          = "{BORDER}"
to          = "{to}"
clients     = {{ {client} = "{client}" }}
purposes    = ["visit"]
legal_basis = {{ code = "contract" }}
claims      = ["email_domain"]
scopes      = ["{SCOPE}"]
limits      = {{ ttl = "300s", expires = 2099-12-31 }}
owner       = "privacy-office"

[[inbound_border]]
from     = "{from}"
purposes = ["visit"]
claims   = ["email_domain"]
scopes   = ["{SCOPE}"]
"#
        )
    }
}

/// Returns both services, their client, and [`EMAIL_RULE`] if anything uses its claim. `readers` are the
/// other regions that may introspect this region's tokens. With any, the tokens have no claims, because
/// those regions could read them.
pub fn service_tables(
    client: &SecretClient,
    readers: &[&str],
    borders: Option<Borders<'_>>,
) -> String {
    let id = client.id();
    let service = |own: &str, next: &str| {
        let mut table = ServiceTable { id: own, ..ServiceTable::orders(id) };
        if !readers.is_empty() {
            table.claims = &[];
        }
        let calls = borders.map(|borders| borders.calls(id, next)).unwrap_or_default();
        format!("{table}introspect_in = {readers:?}\n{calls}")
    };
    let orders = service(RESOURCE, BILLING);
    let billing = service(BILLING, RESOURCE);
    let usual = ClientTable::with_secret(id, client.hash());
    let mut client = ClientTable { rate: Some(RATE), check_rate: Some(RATE), ..usual };
    let mut rest = String::new();
    if let Some(borders) = borders {
        client.grants = &["token-exchange", "jwt-bearer"];
        // `refresh_for` requires a federation, and a region with borders is in one.
        rest = format!("refresh_for  = \"1h\"\n{}", borders.to_toml(id));
    }
    let rule = if readers.is_empty() || borders.is_some() { EMAIL_RULE } else { "" };
    format!("{rule}{orders}{billing}{client}{rest}")
}

/// Returns the table with which a region consents to introspect the tokens of `home`.
pub fn reader_table(home: &str) -> String {
    format!("\n[[inbound_border]]\nfrom   = \"{home}\"\nscopes = [\"{SCOPE}\"]\n")
}

/// Returns the table with which a region stands in for `home`.
pub fn stand_in_table(home: &str) -> String {
    format!("\n[[stand_in]]\nregion = \"{home}\"\n")
}
