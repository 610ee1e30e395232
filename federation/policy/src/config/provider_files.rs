//! Tells an invited region which files and accounts its providers need, and carries their CA certificates.
//!
//! The certificates are public, and add no trust: a signed invite already decides where a provider's
//! keys come from.

use std::collections::BTreeMap;

use exequatur_ledger::membership::ProviderFile;
use toml_edit::{DocumentMut, Item, Value};

use super::shared_rules::shared_rules;

/// The key whose file can travel.
const CA_FILE: &str = "ca_file";
/// The keys without which a region may get no keys from a provider.
const KEYS: [&str; 3] = [CA_FILE, "jwks_file", "bearer_token_file"];
/// The keys by which a region learns that a token or its user has ended. Each needs an account or a URL of
/// that region at the provider, so an invite can only name them.
const CHECKS: [&str; 4] = ["introspection", "logout_audience", "security_events", "user_api"];
/// The size in bytes of rules and certificates together. It is half of an invite, which also has the
/// federation document and the nodes.
const RULES_BYTES_MAX: usize = 32 * 1024;

/// The providers and claim rules for the file of an invited region.
#[derive(Debug, PartialEq, Eq)]
pub struct InvitedRules {
    /// The tables as TOML. What the operator must supply is marked `CHANGE`.
    pub text: String,
    /// The PEM texts that belong next to the region file, by file name. No name comes from the invite.
    pub authorities: BTreeMap<String, String>,
    /// A sentence for each setting of the inviting region's providers that the operator must repeat.
    pub left_out: Vec<String>,
}

/// Returns the files that the providers in the region file `region` name, for an invite with `rules`.
/// `files` has the public files of its revision by path. Only those of a `ca_file` are carried.
#[must_use]
pub fn provider_files(
    rules: &str,
    region: &str,
    files: &BTreeMap<String, String>,
) -> Vec<ProviderFile> {
    let region = region.parse::<DocumentMut>().unwrap_or_default();
    let providers = region.get("provider").and_then(Item::as_array_of_tables);
    let mut room = RULES_BYTES_MAX.saturating_sub(rules.len());
    let mut named = Vec::new();
    for (provider, table) in (0..).zip(providers.into_iter().flat_map(|tables| tables.iter())) {
        for key in KEYS {
            let Some(path) = table.get(key).and_then(Item::as_str) else { continue };
            let text = files.get(path).filter(|text| key == CA_FILE && text.len() <= room).cloned();
            room -= text.as_ref().map_or(0, String::len);
            named.push(ProviderFile { provider, key: key.to_owned(), certificates: text });
        }
        let checks = CHECKS.into_iter().filter(|key| table.contains_key(key));
        named.extend(checks.map(|key| ProviderFile {
            provider,
            key: key.to_owned(),
            certificates: None,
        }));
    }
    named
}

/// Reads the rules of an invite. They come from another machine, so only the tables that regions share
/// are used, and the names of files are chosen here.
#[must_use]
pub fn invited_rules(rules: &str, files: &[ProviderFile]) -> InvitedRules {
    let shared = shared_rules(rules);
    let mut authorities = BTreeMap::new();
    let Some(mut tables) = shared.parse::<DocumentMut>().ok().filter(|_| !files.is_empty()) else {
        return InvitedRules { text: shared, authorities, left_out: Vec::new() };
    };
    let mut left_out = Vec::new();
    for ProviderFile { provider, key, certificates } in files {
        let provider = *provider as usize;
        let providers = tables.get_mut("provider").and_then(Item::as_array_of_tables_mut);
        let Some(table) = providers.and_then(|tables| tables.get_mut(provider)) else { continue };
        let number = provider + 1;
        if key == CA_FILE {
            let name = format!("provider-{number}-ca.pem");
            let mut value = Value::from(name.as_str());
            match certificates {
                Some(text) => {
                    authorities.insert(name, text.clone());
                }
                None => value.decor_mut().set_suffix(" # CHANGE: get it from the inviting region"),
            }
            table.insert(CA_FILE, Item::Value(value));
        } else if KEYS.contains(&key.as_str()) {
            left_out.push(format!(
                "in the inviting region, provider {number} has `{key}`. Add your own if it needs one"
            ));
        } else if CHECKS.contains(&key.as_str()) {
            left_out.push(format!(
                "in the inviting region, provider {number} has `{key}`. Add your own, or this region accepts \
                 tokens and logins that have ended at the provider"
            ));
        }
    }
    let remarks = left_out.iter().flat_map(|remark| ["# CHANGE: ", remark.as_str(), ".\n\n"]);
    InvitedRules { text: remarks.collect::<String>() + &tables.to_string(), authorities, left_out }
}

#[cfg(test)]
mod tests {
    use super::*;

    const REGION: &str = "\
[[provider]]
name = 'public'

[[provider]]
name = 'private'
ca_file = '/etc/ca.pem'
bearer_token_file = 'token'
[provider.acr]
order = ['low']
";

    fn invite(authority: &str) -> Vec<ProviderFile> {
        let files = [("/etc/ca.pem", authority), ("token", "a secret")];
        let files = files.map(|(path, text)| (path.to_owned(), text.to_owned()));
        provider_files(&shared_rules(REGION), REGION, &BTreeMap::from(files))
    }

    #[test]
    fn only_certificates_travel() {
        let files = invite("one\ntwo\n");
        let rules = shared_rules(REGION);
        let sent = format!("{rules}{files:?}");
        assert!(!sent.contains("a secret") && !sent.contains("/etc/"), "{sent}");
        let InvitedRules { text, authorities, .. } = invited_rules(&rules, &files);
        assert!(text.contains("'private'\nca_file = \"provider-2-ca.pem\"\n"), "{text}");
        assert!(
            text.contains("CHANGE: in the inviting region, provider 2 has `bearer_token_file`")
        );
        let expected = [("provider-2-ca.pem".to_owned(), "one\ntwo\n".to_owned())];
        assert_eq!(authorities, BTreeMap::from(expected));
    }

    #[test]
    fn certificates_that_do_not_fit_are_marked() {
        let InvitedRules { text, authorities, .. } =
            invited_rules(REGION, &invite(&"x".repeat(RULES_BYTES_MAX)));
        assert!(text.contains("ca_file = \"provider-2-ca.pem\" # CHANGE"), "{text}");
        assert!(authorities.is_empty());
    }

    #[test]
    fn an_invite_cannot_name_other_keys_or_providers() {
        let files = [
            ProviderFile { provider: 0, key: "\n[[client]]".to_owned(), certificates: None },
            ProviderFile {
                provider: 9,
                key: CA_FILE.to_owned(),
                certificates: Some(String::new()),
            },
        ];
        let found = invited_rules(REGION, &files);
        assert_eq!(
            found,
            InvitedRules {
                text: shared_rules(REGION),
                authorities: BTreeMap::new(),
                left_out: Vec::new()
            }
        );
    }
}
