//! Decides whether a change withdraws something that a stand-in's earlier copy would still serve.
//!
//! The rules name the changes that are known to take nothing away. Every other change counts as a
//! withdrawal, also that of a key which a later release adds. A wrong "yes" only makes a failover depend on
//! the delivery of the new copy, but a wrong "no" would let a removed client back in.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::copy::StandInCopy;
use crate::gateway::HostName;

/// The lists of a `[[client]]` that permit more with each item, and nothing by default.
const CLIENT_LISTS: [&str; 3] = ["grants", "resources", "scopes"];
/// The same lists of a `[[resource]]`.
const RESOURCE_LISTS: [&str; 4] = ["scopes", "claims", "introspect_as", "exchange_as"];
/// The rate limits of `[limits]` and of a `[[client]]`.
const RATES: [&str; 2] = ["rate", "check_rate"];

/// A copy and the one that follows it.
#[derive(Clone, Copy)]
struct Change<'c> {
    old: &'c StandInCopy,
    new: &'c StandInCopy,
}

impl StandInCopy {
    /// Returns the first table or key by which `next` may refuse something that this copy serves, such as
    /// `client["billing"].auth`. Returns `None` if `next` only adds, or changes rate limits.
    #[must_use]
    pub fn withdrawn_by(&self, next: &Self) -> Option<String> {
        // Services may drop the earlier algorithm, and a stand-in that kept it would still seem ready.
        if self.algorithm != next.algorithm {
            return Some("keys.access_token.algorithm".to_owned());
        }
        let change = Change { old: self, new: next };
        differing(&self.tables, &next.tables).find_map(|(key, old, new)| {
            let is_harmless = match key {
                "client" => {
                    return by_id(key, old, new, |key, old, new| {
                        change.keeps_client(key, old, new)
                    });
                }
                "resource" => {
                    return by_id(key, old, new, |key, old, new| {
                        // A resource without scopes serves everyone. With its first scope, it refuses
                        // the users who lack that scope.
                        let is_first_scope =
                            key == "scopes" && items(old).is_empty() && !items(new).is_empty();
                        RESOURCE_LISTS.contains(&key) && contains_all(new, old) && !is_first_scope
                    });
                }
                "provider" => contains_all(new, old),
                // A condition only forbids.
                "condition" => contains_all(old, new),
                "claim" => change.only_adds_claims(items(old), items(new)),
                "limits" => differing(old, new).all(|(key, ..)| RATES.contains(&key)),
                // A stand-in accepts no border grants for the home region.
                "inbound_border" => true,
                _ => false,
            };
            (!is_harmless).then(|| key.to_owned())
        })
    }
}

impl<'c> Change<'c> {
    fn keeps_client(self, key: &str, old: &Value, new: &Value) -> bool {
        match key {
            _ if RATES.contains(&key) => true,
            // A new route of a known host takes requests from another one, by its port or its path.
            "route" => {
                let host = |route: &Value| {
                    let host = HostName::parse(route.get("host")?.as_str()?)?;
                    Some(host.name().to_owned())
                };
                let is_harmless = |route: &Value| {
                    items(old).contains(route)
                        || items(old).iter().all(|earlier| host(earlier) != host(route))
                };
                contains_all(new, old) && items(new).iter().all(is_harmless)
            }
            "auth" => {
                differing(old, new).all(|(key, old, new)| self.keeps_credentials(key, old, new))
            }
            _ => CLIENT_LISTS.contains(&key) && contains_all(new, old),
        }
    }

    /// Returns whether a key of a client's `auth` still has all secrets or public keys that it had.
    fn keeps_credentials(self, key: &str, old: &Value, new: &Value) -> bool {
        let text = |copy: &'c StandInCopy, name: &Value| copy.files.get(name.as_str()?);
        match (key, text(self.old, old).zip(text(self.new, new))) {
            ("secret_sha256", _) => old.is_array() && contains_all(new, old),
            ("secret_hash_file", Some((old, new))) => {
                old.lines().all(|hash| new.lines().any(|line| line == hash))
            }
            ("private_key_jwt" | "attester", Some((old, new))) => {
                let keys =
                    |set: &str| serde_json::from_str::<Value>(set).ok()?.get("keys").cloned();
                keys(old).zip(keys(new)).is_some_and(|(old, new)| contains_all(&new, &old))
            }
            _ => false,
        }
    }

    /// Returns whether rules are only appended, for other claims, and cannot refuse a token. A condition
    /// may forbid a request because of a claim that was missing before.
    fn only_adds_claims(self, old: &[Value], new: &[Value]) -> bool {
        let is_harmless = |rule: &Value| {
            let is_new =
                |name| old.iter().all(|rule| claim_name(rule).is_some_and(|old| old != name));
            rule.get("required").is_none() && claim_name(rule).is_some_and(is_new)
        };
        self.new.tables.get("condition").is_none()
            && new.strip_prefix(old).is_some_and(|added| added.iter().all(is_harmless))
    }
}

/// Returns the name under which a rule releases its claim, if the table shows it.
fn claim_name(rule: &Value) -> Option<&str> {
    let original = || rule.get("from")?.as_str()?.rsplit('/').next();
    rule.get("to").and_then(Value::as_str).or_else(original)
}

/// Returns the keys of two tables whose values differ, with both values. A missing value is `null`.
fn differing<'v>(
    old: &'v Value,
    new: &'v Value,
) -> impl Iterator<Item = (&'v str, &'v Value, &'v Value)> {
    static MISSING: Value = Value::Null;
    let tables = [old, new].into_iter().filter_map(Value::as_object);
    let keys: BTreeSet<&str> = tables.flat_map(|table| table.keys().map(String::as_str)).collect();
    keys.into_iter()
        .map(move |key| (key, old.get(key).unwrap_or(&MISSING), new.get(key).unwrap_or(&MISSING)))
        .filter(|(_, old, new)| old != new)
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// Returns whether a list has all items of another one. A missing list is empty.
fn contains_all(list: &Value, part: &Value) -> bool {
    let is_list = |value: &Value| value.is_array() || value.is_null();
    is_list(list) && is_list(part) && items(part).iter().all(|item| items(list).contains(item))
}

/// Returns the first table of an array that is removed, or its first key whose change is not harmless.
fn by_id(
    name: &str,
    old: &Value,
    new: &Value,
    is_harmless: impl Fn(&str, &Value, &Value) -> bool,
) -> Option<String> {
    let id = |table: &Value| table.get("id").map(Value::to_string).unwrap_or_default();
    let tables: BTreeMap<String, &Value> = items(new).iter().map(|new| (id(new), new)).collect();
    items(old).iter().find_map(|old| {
        let id = id(old);
        let Some(new) = tables.get(&id) else { return Some(format!("{name}[{id}]")) };
        let (key, ..) = differing(old, new).find(|(key, old, new)| !is_harmless(key, old, new))?;
        Some(format!("{name}[{id}].{key}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::content::RevisionContent;

    const FILE: &str = r#"
[[provider]]
name    = "global"
issuer  = "https://login.example.com"
ca_file = "old.pem"
[[claim]]
from   = "/roles"
class  = "entitlement"
action = "keep"
[[resource]]
id     = "orders"
scopes = ["read", "write"]
claims = ["roles"]
[[client]]
id     = "gateway"
auth   = { private_key_jwt = "a.jwks" }
grants = ["token-exchange"]
[[client]]
id     = "job"
auth   = { secret_sha256 = ["one"] }
grants = []
[[client]]
id     = "batch"
auth   = { secret_hash_file = "one.txt" }
grants = []
"#;
    const CONDITION: &str = "[[condition]]\nid = 'night'\npolicies = 'forbid(principal);'\n";
    const CLAIM: &str = "[[claim]]\nfrom = '/email'\nclass = 'contact'\naction = 'keep'\n";

    fn withdrawn(old: &str, new: &str) -> Option<String> {
        let files = [
            ("old.pem", "old"),
            ("same.pem", "old"),
            ("new.pem", "new"),
            ("a.jwks", r#"{"keys": [{"kid": "a"}]}"#),
            ("b.jwks", r#"{"keys": [{"kid": "b"}]}"#),
            ("ab.jwks", r#"{"keys": [{"kid": "b"}, {"kid": "a"}]}"#),
            ("one.txt", "one\n"),
            ("both.txt", "two\none\n"),
        ];
        let copy = |region: &str| {
            let files = files.map(|(name, text)| (name.to_owned(), text.to_owned())).into();
            assert!(region.parse::<toml::Table>().is_ok(), "{region}");
            StandInCopy::new(&RevisionContent { region: region.to_owned(), files })
        };
        copy(old).withdrawn_by(&copy(new))
    }

    fn edited(from: &str, to: &str) -> String {
        assert!(FILE.contains(from), "{from}");
        FILE.replacen(from, to, 1)
    }

    #[test]
    fn an_addition_withdraws_nothing_and_its_rollback_does() {
        let added = |table: &str| format!("{FILE}{table}");
        for (new, key) in [
            (added("[[client]]\nid = 'new'\ngrants = []"), r#"client["new"]"#),
            (added("[[resource]]\nid = 'new'"), r#"resource["new"]"#),
            (added("[[provider]]\nname = 'new'"), "provider"),
            (added(CLAIM), "claim"),
            (added("scopes = ['read']"), r#"client["batch"].scopes"#),
            (added("route = [{ host = 'a', resource = 'orders' }]"), r#"client["batch"].route"#),
            (edited(r#""write""#, r#""delete", "write""#), r#"resource["orders"].scopes"#),
            (edited("a.jwks", "ab.jwks"), r#"client["gateway"].auth"#),
            (edited(r#"["one"]"#, r#"["one", "two"]"#), r#"client["job"].auth"#),
            (edited("one.txt", "both.txt"), r#"client["batch"].auth"#),
        ] {
            assert_eq!(withdrawn(FILE, &new), None, "{new}");
            assert_eq!(withdrawn(&new, FILE).as_deref(), Some(key), "{new}");
        }
        assert_eq!(withdrawn(&added(CONDITION), FILE), None);
        assert_eq!(withdrawn(FILE, &added(CONDITION)).as_deref(), Some("condition"));
    }

    #[test]
    fn the_first_scope_of_a_resource_is_a_withdrawal() {
        for without in ["", "scopes = []"] {
            let open = edited(r#"scopes = ["read", "write"]"#, without);
            assert_eq!(withdrawn(&open, FILE).as_deref(), Some(r#"resource["orders"].scopes"#));
        }
    }

    #[test]
    fn rates_and_what_is_not_in_the_copy_withdraw_nothing() {
        for new in [
            format!("{FILE}rate = {{ per_second = 1 }}"),
            format!("{FILE}[limits]\nrate = {{ per_second = 1 }}"),
            format!("{FILE}check_rate = {{ per_second = 1 }}"),
            format!("{FILE}[limits]\ncheck_rate = {{ per_second = 1 }}"),
            format!("{FILE}[limits]\nconnections = 5"),
            format!("{FILE}[audit]\nkeep = '30d'"),
            format!("{FILE}[keys.access_token]\nalgorithm = 'ES256'"),
            edited("old.pem", "same.pem"),
        ] {
            assert_eq!([withdrawn(FILE, &new), withdrawn(&new, FILE)], [None, None], "{new}");
        }
    }

    #[test]
    fn every_other_change_is_a_withdrawal() {
        for (new, key) in [
            (edited("old.pem", "new.pem"), "provider"),
            (edited("a.jwks", "b.jwks"), r#"client["gateway"].auth"#),
            (edited("a.jwks", "https://gateway.example/keys"), r#"client["gateway"].auth"#),
            (edited(r#"["one"]"#, r#"["two"]"#), r#"client["job"].auth"#),
            (edited("claims = ", "acr = 'otp'\nclaims = "), r#"resource["orders"].acr"#),
            (format!("{FILE}tenant = 'one'"), r#"client["batch"].tenant"#),
            (format!("{FILE}of_a_later_release = ['x']"), r#"client["batch"].of_a_later_release"#),
            (format!("{FILE}[limits]\naccess_token_ttl = '1m'"), "limits"),
            (format!("{FILE}[revocation]\nmax_staleness = '9s'"), "revocation"),
            (
                format!("{FILE}[keys.access_token]\nalgorithm = 'EdDSA'"),
                "keys.access_token.algorithm",
            ),
            (format!("{FILE}{CLAIM}required = true"), "claim"),
            (format!("{FILE}{CLAIM}to = 'roles'"), "claim"),
            (format!("{CLAIM}{FILE}"), "claim"),
        ] {
            assert_eq!(withdrawn(FILE, &new).as_deref(), Some(key), "{new}");
        }
        let routed = format!("{FILE}[[client.route]]\nhost = 'a'\n");
        for narrower in ["host = 'a:1'", "host = 'A'\npath = '/admin/'"] {
            let new = format!("{routed}[[client.route]]\n{narrower}");
            assert_eq!(withdrawn(&routed, &new).as_deref(), Some(r#"client["batch"].route"#));
        }
        let guarded = format!("{FILE}{CONDITION}");
        assert_eq!(withdrawn(&guarded, &format!("{guarded}{CLAIM}")).as_deref(), Some("claim"));
    }
}
