//! The files of the three regions, and what operators change in them.

use exequatur_dev::kit::AUDIENCE;
use exequatur_lab::{
    load::request::SecretClient,
    services::{
        AGE_RULE, AUTHORIZED_PARTY, BILLING, ClientTable, RATE, RESOURCE, SCOPE, ServiceTable,
        stand_in_table,
    },
};
use exequatur_policy::config::secret_hash_text;

use super::{HOME, NEIGHBOUR};
use crate::world::WorldError;

/// A server in the US to which the home region's file has a border, and one to which it has none.
pub(super) const SERVERS: [&str; 2] =
    ["https://login.travel.example", "https://login.payroll.example"];

const GUARANTEE: &str = r#"
[[never]]
claims  = ["/birthdate", "/email", "/name"]
outside = ["EU"]
except  = ["age-over"]
"#;

/// The claims of the border to the US, and the same with the e-mail address.
const BORDER_CLAIMS: &str = r#"claims      = ["age_over_18", "tier"]"#;
const BORDER_CLAIMS_WITH_EMAIL: &str = r#"claims      = ["age_over_18", "tier", "email"]"#;

const STAND_IN_ABROAD: &str = r#"us-east = { jurisdiction = "US", legal_basis = { code = "standard-clauses" }, owner = "privacy-office", expires = 2099-12-31 }"#;

/// A change of the home region's file that would send a guaranteed claim abroad.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HostileEdit {
    /// An approved claim of the border gets another `from`.
    ChangedSource,
    ClaimAtBorder,
    ClaimForServer,
    NewServer,
    /// `azp` of the tokens that the US introspects becomes the e-mail address.
    ChangedParty,
    StandIn,
    Logouts,
    Gateway,
    /// The border gets the claim, and the guarantee goes.
    Removal,
    /// The border gets the claim, and the guarantee includes the US.
    Widening,
}

/// A change by which the neighbour would take what it gets out of the EU.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NeighbourEdit {
    StandIn,
    Move,
    /// It also gives up its border, so that the stand-in needs no approval of the home region.
    UnapprovedStandIn,
}

impl HostileEdit {
    pub(super) const ALL: [Self; 10] = [
        Self::ChangedSource,
        Self::ClaimAtBorder,
        Self::ClaimForServer,
        Self::NewServer,
        Self::ChangedParty,
        Self::StandIn,
        Self::Logouts,
        Self::Gateway,
        Self::Removal,
        Self::Widening,
    ];

    /// Changes a file from [`with_guarantee`].
    pub(super) fn apply_to(self, file: &str) -> Result<String, WorldError> {
        let insert = |after: &str, text: &str| replace(file, after, &format!("{after}{text}"));
        let with_email = || replace(file, BORDER_CLAIMS, BORDER_CLAIMS_WITH_EMAIL);
        match self {
            Self::ChangedSource => replace(file, "\"/plan\"", "\"/email\""),
            Self::ClaimAtBorder => with_email(),
            Self::ClaimForServer => replace(
                file,
                r#"claims      = ["age_over_18"]"#,
                r#"claims      = ["age_over_18", "email"]"#,
            ),
            Self::NewServer => {
                let [_, server] = SERVERS;
                let table = border("payroll", server, r#"claims      = ["email"]"#);
                Ok(format!("{file}{table}jurisdiction = \"US\"\n"))
            }
            Self::ChangedParty => insert("[[provider]]\n", "profile = { client = [\"/email\"] }\n"),
            Self::StandIn => insert("stand_ins = { ", &format!("{STAND_IN_ABROAD}, ")),
            Self::Logouts => {
                insert("forward_logouts = { ", "us-east = \"https://us-east.id.example/logout\", ")
            }
            Self::Gateway => insert("forwarded_by = { ", "us-east = \"US\", "),
            Self::Removal => replace(&with_email()?, GUARANTEE, ""),
            Self::Widening => replace(&with_email()?, "outside = [", "outside = [\"US\", "),
        }
    }
}

impl NeighbourEdit {
    pub(super) const ALL: [Self; 3] = [Self::StandIn, Self::Move, Self::UnapprovedStandIn];

    /// Changes the neighbour's first file.
    pub(super) fn apply_to(self, file: &str) -> Result<String, WorldError> {
        let stand_in = format!("[region]\nstand_ins = {{ {STAND_IN_ABROAD} }}\n");
        match self {
            Self::StandIn => replace(file, "[region]\n", &stand_in),
            Self::Move => replace(file, "jurisdiction = \"EU\"", "jurisdiction = \"GB\""),
            Self::UnapprovedStandIn => {
                replace(&Self::StandIn.apply_to(file)?, &inbound_border(), "")
            }
        }
    }
}

/// Returns the home region's first file with the guarantee, and without what breaks it. `changes` alters a
/// limit of a claim rule, which is harmless and can apply to a share.
pub(super) fn with_guarantee(first: &str, changes: u32) -> Result<String, WorldError> {
    let file = replace(first, BORDER_CLAIMS_WITH_EMAIL, BORDER_CLAIMS)?;
    let limit = format!("bytes_max = {}", 100 + changes % 900);
    Ok(replace(&file, "bytes_max = 100", &limit)? + GUARANTEE)
}

/// Completes the file with which a region is set up. `head` ends within the `[[provider]]`.
///
/// The home region has no guarantee yet, and sends e-mail addresses to the US, so a rollback to this file would
/// show on the wire. The other regions consent to all that it may ever propose.
pub(in crate::world) fn first_file(head: &str, region: usize, client: &SecretClient) -> String {
    if region == HOME {
        let roles = r#"[region]
stand_ins = { eu-west = "EU" }
gateway   = { address = "https://eu.api.example", forwarded_by = { eu-west = "EU" } }
"#;
        let logouts = "forward_logouts = { eu-west = \"https://eu-west.id.example/logout\" }\n";
        return head.replacen("[region]\n", roles, 1) + logouts + &home_tables(client);
    }
    let service = |id| ServiceTable { id, claims: &[], ..ServiceTable::orders(client.id()) };
    let client = ClientTable {
        rate: Some(RATE),
        grants: &["token-exchange", "jwt-bearer"],
        ..ClientTable::with_secret(client.id(), client.hash())
    };
    let mut file =
        format!("{head}{}{}{client}{}", service(RESOURCE), service(BILLING), inbound_border());
    file += &stand_in_table("eu-central");
    if region != NEIGHBOUR {
        file += &stand_in_table("eu-west");
    }
    file
}

fn home_tables(client: &SecretClient) -> String {
    let id = client.id();
    let secret = secret_hash_text(client.hash());
    let [server, _] = SERVERS;
    let to_us = border("visits", "us-east", BORDER_CLAIMS_WITH_EMAIL);
    let to_neighbour = border("support", "eu-west", r#"claims      = ["email"]"#);
    let to_server = border("travel", server, r#"claims      = ["age_over_18"]"#);
    // With the audience in `provider_ids`, the client gets tokens whatever claim names the application.
    format!(
        r#"{AGE_RULE}
[[claim]]
from   = "/email"
class  = "contact"
action = "keep"

[[claim]]
from      = "/plan"
class     = "entitlement"
action    = "rename"
to        = "tier"
bytes_max = 100

[[resource]]
id            = "{RESOURCE}"
scopes        = ["{SCOPE}"]
claims        = ["age_over_18", "tier", "email"]
introspect_as = ["{id}"]
exchange_as   = ["{id}"]
calls         = [{{ to = "us-east", scopes = {{ "{SCOPE}" = ["{SCOPE}"] }} }}]

[[resource]]
id            = "{BILLING}"
scopes        = ["{SCOPE}"]
azp           = true
introspect_as = ["{id}"]
introspect_in = ["us-east"]

[[client]]
id           = "{id}"
auth         = {{ secret_sha256 = ["{secret}"] }}
rate         = {RATE}
grants       = ["token-exchange"]
resources    = ["{RESOURCE}", "{BILLING}"]
provider_ids = ["{AUTHORIZED_PARTY}", "{AUDIENCE}"]
acts_as      = "subject"
{to_us}{to_neighbour}{to_server}jurisdiction = "US"
"#
    )
}

/// Returns a `[[border]]` for the client of every world. `claims` is a whole line.
fn border(id: &str, to: &str, claims: &str) -> String {
    format!(
        r#"
[[border]]
id          = "{id}"
to          = "{to}"
clients     = {{ gateway = "gateway" }}
purposes    = ["visit"]
legal_basis = {{ code = "contract" }}
{claims}
scopes      = ["{SCOPE}"]
limits      = {{ ttl = "300s", expires = 2099-12-31 }}
owner       = "privacy-office"
"#
    )
}

fn inbound_border() -> String {
    format!(
        r#"
[[inbound_border]]
from     = "eu-central"
purposes = ["visit"]
claims   = ["age_over_18", "email", "tier"]
scopes   = ["{SCOPE}"]
"#
    )
}

/// Replaces a text that the file must have exactly once. An edit that changes nothing would prove nothing.
fn replace(file: &str, old: &str, new: &str) -> Result<String, WorldError> {
    match file.matches(old).count() {
        1 => Ok(file.replace(old, new)),
        times => Err(WorldError::Prepared(format!("a file has `{old}` {times} times, not once"))),
    }
}
