//! The claims, the resource, the clients and the conditions of the measured regions.

use std::{fmt::Write as _, path::Path};

use exequatur_lab::{
    load::request::SecretClient,
    services::{AUTHORIZED_PARTY, RATE, RESOURCE, SCOPE},
};
use exequatur_policy::config::secret_hash_text;

/// Number of policies of a region with conditions.
const POLICIES: usize = 20;
/// The rule that releases a claim which differs for each user.
const UNIQUE_RULE: &str = r#"
[[claim]]
from   = "/preferred_username"
class  = "identity"
action = "pseudonymise"
to     = "user"
"#;

/// The policy of a region.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Variant {
    /// Three claim rules, and no condition.
    Plain,
    /// Conditions whose facts all users have in common.
    Conditions,
    /// Conditions that read a claim which differs for each user.
    UniqueConditions,
    /// A candidate, by which the node also decides every request.
    Shadow,
}

impl Variant {
    /// Returns the tables of the region's file. `keys` is the file with the keys of `key_client`.
    pub(super) fn tables(self, client: &SecretClient, key_client: &str, keys: &Path) -> String {
        let secret = format!(r#"secret_sha256 = ["{}"]"#, secret_hash_text(client.hash()));
        let assertion = format!(r#"private_key_jwt = "{}""#, keys.display());
        let conditions = match self {
            Self::Plain | Self::Shadow => String::new(),
            Self::Conditions => conditions("roles"),
            Self::UniqueConditions => conditions("user") + UNIQUE_RULE,
        };
        let clients = client_table(client.id(), &secret) + &client_table(key_client, &assertion);
        [claims_and_resource(client.id()), clients, conditions].concat()
    }

    /// Returns the candidate for a region's file, if the variant has one.
    pub(super) fn candidate(self, file: &str) -> Option<String> {
        (self == Self::Shadow).then(|| file.replace("years = 18", "years = 21"))
    }
}

fn claims_and_resource(client: &str) -> String {
    format!(
        r#"
[[claim]]
from   = "/email"
class  = "contact"
action = {{ coarsen = "email-domain", domains = ["example.com"] }}
to     = "email_domain"

[[claim]]
from   = "/realm_access/roles"
class  = "entitlement"
action = {{ map = {{ reader = "reader" }} }}
to     = "roles"

[[claim]]
from   = "/birthdate"
class  = "identity"
action = {{ coarsen = "age-over", years = 18 }}
to     = "age_over_18"

[[resource]]
id            = "{RESOURCE}"
scopes        = ["{SCOPE}"]
claims        = ["roles", "age_over_18", "email_domain"]
introspect_as = ["{client}"]
"#
    )
}

fn client_table(id: &str, auth: &str) -> String {
    format!(
        r#"
[[client]]
id           = "{id}"
auth         = {{ {auth} }}
rate         = {RATE}
grants       = ["token-exchange"]
resources    = ["{RESOURCE}"]
upstream_ids = ["{AUTHORIZED_PARTY}"]
acts_as      = "subject"
"#
    )
}

/// Returns policies that read each kind of fact and apply to no request of the run. Some of
/// them read `claim`.
fn conditions(claim: &str) -> String {
    let mut text = "\n[[condition]]\nid = \"bench\"\npolicies = '''\n".to_owned();
    let has_scope = format!("context.scopes.contains(Scope::\"{SCOPE}\")");
    for number in 0..POLICIES {
        let condition = match number % 5 {
            0 => format!("context.time.hour > {}", 24 + number),
            1 => format!("context.network.isInRange(ip(\"192.0.2.{number}/32\"))"),
            2 => format!("principal has {claim} && principal.{claim}.contains(\"role-{number}\")"),
            3 => format!("{has_scope} && context.time.unix < {number}"),
            _ => format!("principal has email_domain && principal.email_domain == \"{number}\""),
        };
        let scope = "principal is Person, action, resource";
        // Writing to a text cannot fail.
        writeln!(text, "@lifetime(\"1m\") forbid ({scope}) when {{ {condition} }};").ok();
    }
    text + "'''\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_candidate_differs_from_the_file() {
        let file = claims_and_resource("bench");
        assert_ne!(Variant::Shadow.candidate(&file).unwrap(), file);
    }
}
