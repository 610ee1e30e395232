//! The claims, the resource, the clients and the conditions of the measured regions.

use std::{fmt::Write as _, path::Path};

use exequatur_lab::{
    load::request::SecretClient,
    services::{
        AGE_RULE, ALL_CLAIMS, ClientTable, EMAIL_RULE, RATE, ROLES_RULE, SCOPE, ServiceTable,
    },
};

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
        let clients = [
            ClientTable::with_secret(client.id(), client.hash()),
            ClientTable::with_keys(key_client, &keys.to_string_lossy()),
        ];
        let clients = clients.map(|table| {
            ClientTable { rate: Some(RATE), check_rate: Some(RATE), ..table }.to_string()
        });
        let conditions = match self {
            Self::Plain | Self::Shadow => String::new(),
            Self::Conditions => conditions("roles"),
            Self::UniqueConditions => conditions("user") + UNIQUE_RULE,
        };
        [claims_and_resource(client.id()), clients.concat(), conditions].concat()
    }

    /// Returns the candidate for a region's file, if the variant has one.
    pub(super) fn candidate(self, file: &str) -> Option<String> {
        (self == Self::Shadow).then(|| file.replace("years = 18", "years = 21"))
    }
}

fn claims_and_resource(client: &str) -> String {
    let service = ServiceTable { claims: ALL_CLAIMS, ..ServiceTable::orders(client) };
    format!("{EMAIL_RULE}{ROLES_RULE}{AGE_RULE}{service}")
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
