//! The demo's `region.toml` and `federation.toml`, with comments for new users.

use std::{
    fmt::Write as _,
    net::SocketAddr,
    path::{Path, PathBuf},
};

use super::{calls::Calls, files::FileValues, issuer};

/// The home region of the demo's users.
pub(crate) const REGION: &str = HOME.name;
/// The home region of the user that [`REGION`] refuses.
pub(crate) const OTHER_REGION: &str = US_EAST.name;
const HOME: Site = Site { number: 1, name: "eu-central", jurisdiction: "EU" };
const US_EAST: Site = Site { number: 2, name: "us-east", jurisdiction: "US" };
const AP_SOUTHEAST: Site = Site { number: 3, name: "ap-southeast", jurisdiction: "SG" };
/// All regions of the demo. The story's region is the first.
pub(crate) const SITES: [Site; 3] = [HOME, US_EAST, AP_SOUTHEAST];
/// The maximum round-trip time between regions on one machine. The duration of elections depends on
/// it.
const MAX_RTT_MS: u32 = 20;

/// The resource that regional tokens are issued for.
pub(crate) const RESOURCE: &str = "https://orders.eu.example";
/// The resource in [`OTHER_REGION`] that users of [`REGION`] visit.
pub(crate) const VISITED: &str = "https://support.us.example";
/// The id of the transfer rule that allows these visits.
pub(crate) const TRANSFER: &str = "eu-us-support";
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

/// The federation's name.
pub(crate) const FEDERATION: &str = "demo";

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

/// A region's number, name and jurisdiction, as in both files.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Site {
    /// The region's number in the federation.
    pub(crate) number: u16,
    /// The name of the region and of its directory.
    pub(crate) name: &'static str,
    /// The region's jurisdiction.
    pub(crate) jurisdiction: &'static str,
}

/// The values in a region's file.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Region<'a> {
    pub(crate) site: Site,
    /// The directory of the files that all regions share.
    pub(crate) shared: &'a Path,
    pub(crate) directory: &'a Path,
    pub(crate) issuer: &'a str,
    pub(crate) public: SocketAddr,
    pub(crate) operations: SocketAddr,
    pub(crate) peer: SocketAddr,
    pub(crate) slot: Option<&'a super::softhsm::Slot>,
    pub(crate) values: &'a FileValues<'a>,
}

/// A region in `federation.toml`.
#[derive(Clone, Debug)]
pub(crate) struct Member {
    pub(crate) site: Site,
    pub(crate) issuer: String,
    pub(crate) peer: SocketAddr,
    /// The node that `exequatur init` created, or `None` before it has run.
    pub(crate) node: Option<NodeMade>,
}

/// The node's id and identity, as `exequatur init` printed them.
#[derive(Clone, Debug)]
pub(crate) struct NodeMade {
    /// The node's id.
    pub(crate) id: String,
    /// The public identity key of the node's region.
    pub(crate) identity: String,
}

/// Returns `federation.toml`, which all regions share.
pub(crate) fn federation(members: &[Member]) -> String {
    let mut toml = format!(
        r#"# Shared by all regions of the federation. Every region has the same file. Made by the demo.

[federation]
name       = "{FEDERATION}"
max_rtt_ms = {MAX_RTT_MS}
"#
    );
    for member in members {
        toml.push_str(&member.to_toml());
    }
    let audience_line = commented(
        &format!(r#"audience    = ["{}"]"#, issuer::AUDIENCE),
        "one of these must be in `aud` of its tokens",
    );
    let homes = SITES.map(|site| format!("{0} = \"{0}\"", site.name)).join(", ");
    // Writing to a string cannot fail.
    let _written = write!(
        toml,
        r#"
[[upstream]]                                        # the global identity provider
name        = "global"
{audience_line}

[upstream.home_region]                              # only the home region exchanges a token
from     = "/region"
map      = {{ {homes} }}
services = "here"
"#
    );
    toml
}

impl Member {
    fn to_toml(&self) -> String {
        let Site { number, name, jurisdiction } = self.site;
        let mut toml = format!(
            r#"
[[region]]
number       = {number}
name         = "{name}"
jurisdiction = "{jurisdiction}"
issuer       = "{}"
"#,
            self.issuer
        );
        if let Some(NodeMade { id, identity }) = &self.node {
            let certified = commented(
                &format!(r#"ca           = "tls/{name}-ca.pem""#),
                "certifies the region's nodes",
            );
            let witness = commented("witness      = true", "cosigns the audit logs of others");
            // Writing to a string cannot fail.
            let _written = write!(
                toml,
                r#"identity     = "{identity}"
{certified}
{witness}
[[region.node]]
id      = "{id}"
address = "{}"
"#,
                self.peer
            );
        }
        toml
    }
}

impl Region<'_> {
    pub(crate) fn to_toml(self) -> String {
        let mut toml = String::new();
        for part in [self.node(), CLAIMS.to_owned(), self.parties()] {
            toml.push_str(&part);
        }
        toml
    }

    fn node(self) -> String {
        let Self { site, issuer, public, operations, peer, .. } = self;
        let Site { name, jurisdiction, .. } = site;
        let issuer_line =
            commented(&format!(r#"issuer       = "{issuer}""#), "`iss` of every token issued here");
        let public_line = commented(&format!(r#"public     = "{public}""#), "the OAuth endpoints");
        let operations_line =
            commented(&format!(r#"operations = "{operations}""#), "/livez, /readyz, /metrics");
        let peer_line = commented(&format!(r#"peer       = "{peer}""#), "the other regions' nodes");
        let admin = self.directory.join("admin.sock");
        let admin = admin.display();
        let cluster = self.cluster();
        let tls = self.tls();
        let keys = self.keys();
        let store = self.directory.join("region.db");
        let upstream = self.values.upstream;
        let logouts = commented(
            &format!(r#"logout_audience = ["{}"]"#, issuer::AUDIENCE),
            "`aud` of its logout tokens",
        );
        format!(
            r#"# One region, made by `exequatur demo` for this machine. `exequatur config explain` says what each
# key means, `exequatur config check` finds every mistake at once.

[region]
name         = "{name}"
jurisdiction = "{jurisdiction}"
{issuer_line}

[listen]
{public_line}
{operations_line}
{peer_line}
admin      = "unix:{admin}"
{tls}
{cluster}
[keys]
{keys}access_token = {{ algorithm = "ES256" }}

[store]
url = "sqlite:{store}"

[[upstream]]                                        # audience and home region: federation.toml
name       = "global"
preset     = "keycloak"                             # or auth0, cognito, entra, google, okta
issuer     = "{upstream}"
algorithms = ["ES256"]
{logouts}
"#,
            store = store.display(),
        )
    }

    fn tls(self) -> String {
        if self.values.plain_http {
            return commented("plain_http = true", "loopback only\n");
        }
        let file = |name| self.directory.join(name);
        let (certificate, key) = (file("tls.pem"), file("tls.key"));
        format!(
            "\n[listen.tls]\ncertificate = \"{}\"\nprivate_key = \"{}\"\n",
            certificate.display(),
            key.display()
        )
    }

    fn cluster(self) -> String {
        let file = |name| self.directory.join(name).display().to_string();
        let anchor = commented(
            &format!(r#"anchor    = "{}""#, file("anchor/node")),
            "on another disk, outside of a demo",
        );
        format!(
            r#"[cluster]                                           # this node's part in the federation
directory = "{}"
{anchor}

[cluster.tls]
certificate = "{}"
private_key = "{}"
"#,
            file("cluster"),
            file("peer.pem"),
            file("peer.key"),
        )
    }

    fn keys(self) -> String {
        let file = |name| -> PathBuf { self.directory.join(name) };
        let mut keys = String::new();
        // Writing to a string cannot fail.
        let _written = match self.slot {
            Some(slot) => write!(
                keys,
                r#"provider     = "pkcs11"
pkcs11       = {{ module = "{}", slot = "{}", pin_file = "{}" }}
"#,
                slot.module.display(),
                slot.label,
                slot.pin_file.display(),
            ),
            None => write!(
                keys,
                r#"provider     = "software"                           # for development; "pkcs11" for an HSM
software     = {{ file = "{}", passphrase_file = "{}" }}
"#,
                file("keys.sealed").display(),
                file("passphrase").display(),
            ),
        };
        keys
    }

    fn parties(self) -> String {
        let SecretHashes { gateway, introspector } = self.values.secret_hashes;
        let party = issuer::PARTY;
        let others = SITES.iter().filter(|other| other.name != REGION);
        let others: Vec<String> = others.map(|other| format!("\"{}\"", other.name)).collect();
        // In the story, other regions introspect only the first region's tokens.
        let abroad = match self.site.name {
            REGION => {
                format!("\nintrospect_in = [{}]   # also introspected there", others.join(", "))
            }
            _ => String::new(),
        };
        let Visits { grants, resources, transfers, tables } = self.visits();
        let Calls { of_orders, tables: others } = Calls::of(&self);
        format!(
            r#"
[[resource]]                                        # a service that accepts this region's tokens
id            = "{RESOURCE}"
scopes        = ["{SCOPE}", "orders:write"]
claims        = ["account", "age_over_18", "email_domain", "roles"]   # it gets no other
introspect_as = ["{INTROSPECTOR}"]{abroad}{of_orders}

[[client]]                                          # requests tokens; secret: {GATEWAY}.curl
id           = "{GATEWAY}"
auth         = {{ secret_sha256 = ["{gateway}"] }}
grants       = [{grants}]
resources    = [{resources}]{transfers}
upstream_ids = ["{party}"]                          # its name in global tokens

[[client]]                                          # introspects tokens for the services
id     = "{INTROSPECTOR}"
auth   = {{ secret_sha256 = ["{introspector}"] }}
grants = []
{tables}{others}"#
        )
    }

    /// Returns the settings that let users of the first region visit the second.
    fn visits(self) -> Visits {
        let mut visits = Visits {
            grants: "\"token-exchange\"",
            resources: format!("\"{RESOURCE}\""),
            transfers: String::new(),
            tables: String::new(),
        };
        match self.site.name {
            REGION => {
                visits.transfers = format!("\ntransfers    = [\"{TRANSFER}\"]");
                visits.tables = format!(
                    r#"
[[transfer]]                                        # what may be sent to another region, and why
id          = "{TRANSFER}"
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
                visits.resources = format!("\"{RESOURCE}\", \"{VISITED}\"");
                visits.tables = format!(
                    r#"
[[import]]                                          # what is accepted from another region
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
    resources: String,
    transfers: String,
    tables: String,
}

/// Returns a line with a comment in the common column.
pub(crate) fn commented(line: &str, comment: &str) -> String {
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

#[cfg(test)]
mod tests {

    use super::*;

    const UPSTREAM: &str = "http://127.0.0.1:7/realms/global";

    fn region(plain_http: bool, hsm: Option<&super::super::softhsm::Slot>) -> String {
        let secret_hashes =
            SecretHashes { gateway: "salt.gateway", introspector: "salt.introspector" };
        let values = FileValues { upstream: UPSTREAM, plain_http, secret_hashes };
        Region {
            site: HOME,
            slot: hsm,
            peer: "127.0.0.1:10".parse().unwrap(),
            shared: Path::new("/s"),
            directory: Path::new("/d"),
            issuer: "https://localhost:8/eu-central",
            public: "127.0.0.1:8".parse().unwrap(),
            operations: "127.0.0.1:9".parse().unwrap(),
            values: &values,
        }
        .to_toml()
    }

    /// Returns whether a file contains a line, regardless of white space.
    fn says(toml: &str, line: &str) -> bool {
        let squeezed = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
        toml.lines().any(|l| squeezed(l).starts_with(line))
    }

    #[test]
    fn the_region_file_names_what_was_made_for_it() {
        let toml = region(false, None);
        for line in [
            r#"issuer = "https://localhost:8/eu-central""#,
            r#"public = "127.0.0.1:8""#,
            r#"operations = "127.0.0.1:9""#,
            r#"peer = "127.0.0.1:10""#,
            r#"admin = "unix:/d/admin.sock""#,
            r#"anchor = "/d/anchor/node""#,
            r#"certificate = "/d/tls.pem""#,
            r#"software = { file = "/d/keys.sealed", passphrase_file = "/d/passphrase" }"#,
            r#"url = "sqlite:/d/region.db""#,
            r#"issuer = "http://127.0.0.1:7/realms/global""#,
            r#"auth = { secret_sha256 = ["salt.gateway"] }"#,
            r#"auth = { secret_sha256 = ["salt.introspector"] }"#,
            r#"auth = { private_key_jwt = "/s/orders-api.jwks" }"#,
        ] {
            assert!(says(&toml, line), "{line} is not in\n{toml}");
        }
    }

    #[test]
    fn plain_http_takes_the_place_of_the_certificate() {
        let toml = region(true, None);
        assert!(says(&toml, "plain_http = true"), "{toml}");
        assert!(!toml.contains("tls.pem"), "{toml}");
    }

    #[test]
    fn with_an_hsm_the_keys_are_there_and_nowhere_else() {
        let slot = super::super::softhsm::Slot {
            module: "/m.so".into(),
            label: "eu-central",
            pin_file: "/d/pin".into(),
            environment: "/d/softhsm2.conf".into(),
        };
        let toml = region(false, Some(&slot));
        assert!(says(
            &toml,
            r#"pkcs11 = { module = "/m.so", slot = "eu-central", pin_file = "/d/pin" }"#
        ));
        assert!(!toml.contains("passphrase"), "{toml}");
    }

    #[test]
    fn both_files_are_toml_and_no_line_is_too_long_to_read() {
        let member = |site: Site| Member {
            site,
            issuer: format!("https://localhost:8/{}", site.name),
            peer: "127.0.0.1:10".parse().unwrap(),
            node: Some(NodeMade {
                id: "0123456789abcdef".to_owned(),
                identity: format!("p256:{}", "A".repeat(44)),
            }),
        };
        for toml in [region(false, None), federation(&SITES.map(member))] {
            assert!(toml.parse::<toml::Table>().is_ok(), "{toml}");
            assert!(toml.lines().all(|line| line.len() <= 100), "{toml}");
        }
    }
}
