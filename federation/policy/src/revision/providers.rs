//! The providers that a region has had, and the issuers under which a person's data may be stored.
//!
//! Audit records and stored logins name a person by the issuer of that time. A search under the
//! present issuer alone would miss the earlier ones, and report success.

use std::collections::BTreeSet;

use exequatur_core::time::UnixTime;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::region_policy::RegionPolicy;

/// An issuer and tenant of a `[[provider]]`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ProviderIdentity {
    /// The name of the `[[provider]]`.
    pub name: String,
    /// The issuer that its users belong to, with the tenant filled in.
    pub issuer: String,
    /// The tenant, if the provider has several.
    pub tenant: Option<String>,
    /// The other values of `iss` for the same users.
    pub aliases: Vec<String>,
    /// The JSON Pointers of a user's id.
    pub subject: Vec<String>,
}

/// A run of revisions with the same providers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ProviderPeriod {
    /// The number of the last of these revisions.
    pub revision: u64,
    /// The time at which the next revision was made, or `None` for the one in force.
    pub until: Option<UnixTime>,
    /// The providers, or `None` if the revision cannot be read.
    pub providers: Option<Vec<ProviderIdentity>>,
}

/// The providers of all revisions of a region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ProviderHistory {
    /// The periods, the one in force first.
    pub periods: Vec<ProviderPeriod>,
    /// The time before which `audit.keep` has erased all personal parts; `None` if a hold may have
    /// prevented that.
    pub erased_before: Option<UnixTime>,
}

/// An issuer and tenant under which a person is searched.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SearchedIssuer {
    /// The issuer.
    pub issuer: String,
    /// The tenant. Other regions know the person by a pseudonym that depends on it.
    pub tenant: Option<String>,
}

/// Where to search for a person, and what such a search leaves out.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SearchScope {
    /// The issuers to search under. None if the region has never had the provider or tenant.
    pub issuers: BTreeSet<SearchedIssuer>,
    /// The issuers of removed providers that are not searched.
    pub removed: BTreeSet<String>,
    /// The reasons why the person's own data may be elsewhere, each with the next step. With any, the
    /// search is not complete.
    pub doubts: BTreeSet<String>,
}

impl ProviderIdentity {
    /// Returns the providers of a policy.
    #[must_use]
    pub fn of_policy(policy: &RegionPolicy) -> Vec<Self> {
        let providers =
            policy.providers.values().filter(|provider| provider.iss == provider.issuer);
        providers
            .map(|provider| Self {
                name: provider.name.clone(),
                issuer: provider.issuer.clone(),
                tenant: provider.tenant.clone(),
                aliases: provider.aliases.clone(),
                subject: provider.profile.subject.iter().map(|at| at.as_str().to_owned()).collect(),
            })
            .collect()
    }

    fn searched(&self) -> SearchedIssuer {
        SearchedIssuer { issuer: self.issuer.clone(), tenant: self.tenant.clone() }
    }

    fn names(&self) -> impl Iterator<Item = &String> {
        std::iter::once(&self.issuer).chain(&self.aliases)
    }
}

impl ProviderHistory {
    /// Returns the scope of a search for a user of a provider, and of the `named` issuers.
    ///
    /// The same id at another provider is another person, whose data must not be erased. So only the
    /// issuers that this provider has had are searched unasked. Other removed ones are reported.
    #[must_use]
    pub fn scope(
        &self,
        provider: Option<&str>,
        tenant: Option<&str>,
        named: &[String],
    ) -> SearchScope {
        let mut scope = SearchScope::default();
        for issuer in named {
            let known: Vec<_> =
                self.providers().filter(|provider| provider.issuer == *issuer).collect();
            scope.issuers.extend(known.iter().map(|provider| provider.searched()));
            if known.is_empty() {
                scope.issuers.insert(SearchedIssuer {
                    issuer: issuer.clone(),
                    tenant: tenant.map(str::to_owned),
                });
            }
        }
        let lineage = provider.map(|name| self.lineage(name, tenant)).unwrap_or_default();
        let Some(latest) = lineage.iter().flatten().next() else {
            return if provider.is_some() { SearchScope::default() } else { scope };
        };
        scope.issuers.extend(lineage.iter().flatten().map(|provider| provider.searched()));
        let in_force =
            self.periods.first().and_then(|period| period.providers.as_deref()).unwrap_or_default();
        let mut has_existed = false;
        for (period, own) in self.periods.iter().zip(&lineage) {
            let is_earlier = has_existed && own.is_empty();
            has_existed |= !own.is_empty();
            if period.until.zip(self.erased_before).is_some_and(|(until, erased)| until < erased) {
                continue;
            }
            let revision = period.revision;
            let Some(providers) = &period.providers else {
                // The aliases are the likeliest former issuers, and have the same users.
                let aliases = latest
                    .aliases
                    .iter()
                    .map(|alias| SearchedIssuer { issuer: alias.clone(), ..latest.searched() });
                scope.issuers.extend(aliases);
                scope.doubts.insert(format!(
                    "revision {revision} cannot be read. If the provider had another issuer then, run \
                     the command with --issuer in place of --provider"
                ));
                continue;
            };
            if let Some(former) =
                own.iter().find(|provider| !latest.subject.starts_with(&provider.subject))
            {
                scope.doubts.insert(format!(
                    "the provider has identified users by `{}` before. Run the command also with that id",
                    former.subject.join("` or `")
                ));
            }
            for provider in providers {
                let is_removed = !in_force.iter().any(|present| present.issuer == provider.issuer);
                if !is_removed || scope.issuers.contains(&provider.searched()) {
                    continue;
                }
                scope.removed.insert(provider.issuer.clone());
                // A provider that was removed before this one was added may be its predecessor. Another
                // tenant of the same provider has other users.
                let is_other_tenant = provider.name == latest.name
                    && provider.tenant.is_some()
                    && latest.tenant.is_some();
                if is_earlier && !is_other_tenant {
                    scope.doubts.insert(format!(
                        "`{}` may have replaced the provider `{}`. If the person was its user, add \
                         --issuer {}",
                        latest.name,
                        provider.name,
                        exequatur_core::shell::word(&provider.issuer)
                    ));
                }
            }
        }
        scope
    }

    /// Returns the scope of a search for a user whom a record names under this issuer: that of the provider
    /// which has had the issuer, and of the `named` issuers.
    #[must_use]
    pub fn scope_from(&self, recorded: &SearchedIssuer, named: &[String]) -> SearchScope {
        // The present providers come first, because a scope covers only the revisions up to its name.
        let provider = self.providers().find(|provider| {
            let lineage = self.lineage(&provider.name, provider.tenant.as_deref());
            lineage.iter().flatten().any(|former| former.issuer == recorded.issuer)
        });
        let mut scope = match provider {
            Some(provider) => self.scope(Some(&provider.name), provider.tenant.as_deref(), named),
            None => self.scope(None, recorded.tenant.as_deref(), named),
        };
        if provider.is_none() {
            scope.issuers.insert(recorded.clone());
        }
        scope
    }

    fn providers(&self) -> impl Iterator<Item = &ProviderIdentity> {
        self.periods.iter().flat_map(|period| period.providers.iter().flatten())
    }

    /// Returns for each period the predecessors of the provider with this name. An issuer identifies a
    /// provider better than its name, which an operator can change or give to another one.
    fn lineage(&self, name: &str, tenant: Option<&str>) -> Vec<Vec<&ProviderIdentity>> {
        let mut names = BTreeSet::from([name]);
        let mut issuers = BTreeSet::new();
        let mut lineage = Vec::new();
        for period in &self.periods {
            let providers = || period.providers.iter().flatten();
            let mut own: Vec<&ProviderIdentity> = providers()
                .filter(|provider| provider.names().any(|issuer| issuers.contains(issuer)))
                .collect();
            if own.is_empty() {
                own.extend(providers().filter(|provider| {
                    names.contains(provider.name.as_str()) && provider.tenant.as_deref() == tenant
                }));
            }
            if !own.is_empty() {
                names = own.iter().map(|provider| provider.name.as_str()).collect();
                issuers.extend(own.iter().flat_map(|provider| provider.names()));
            }
            lineage.push(own);
        }
        lineage
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads periods, the one in force first. Each has providers as `name=issuer+alias`, or is `?`.
    /// Period `n` has ended at the time `100 - n`.
    fn history(periods: &[&str]) -> ProviderHistory {
        let provider = |text: &str| {
            let (name, issuers) = text.split_once('=').unwrap();
            let mut issuers = issuers.split('+').map(str::to_owned);
            let issuer = issuers.next().unwrap();
            let subject = vec!["/sub".to_owned()];
            ProviderIdentity {
                name: name.to_owned(),
                issuer,
                tenant: None,
                aliases: issuers.collect(),
                subject,
            }
        };
        let period = |(index, text): (u64, &&str)| ProviderPeriod {
            revision: 9 - index,
            until: (index > 0).then(|| UnixTime::from_seconds(100 - index)),
            providers: (*text != "?").then(|| text.split_whitespace().map(provider).collect()),
        };
        ProviderHistory { periods: (0..).zip(periods).map(period).collect(), erased_before: None }
    }

    fn issuers(scope: &SearchScope) -> String {
        scope.issuers.iter().map(|searched| searched.issuer.as_str()).collect()
    }

    #[test]
    fn a_search_covers_the_issuers_that_the_provider_has_had_and_no_others() {
        for (periods, searched, doubts) in [
            (&["g=a"][..], "a", 0),
            (&["g=c", "g=b", "g=a"], "abc", 0),
            (&["g=b+a", "old=a"], "ab", 0),
            (&["g=b", "old=b", "old=a"], "ab", 0),
            (&["other=b", "g=a other=b"], "a", 0),
            // Two providers have exchanged their names.
            (&["g=a h=b", "g=b h=a"], "a", 0),
            // One that was removed beside the provider has not been replaced by it.
            (&["g=a", "g=a ci=b"], "a", 0),
            (&["g=b", "old=a"], "b", 1),
            (&["g=b", "g=b old=a", "old=a"], "b", 1),
            (&["g=b+c", "?"], "bc", 1),
            (&["h=a"], "", 0),
        ] {
            let scope = history(periods).scope(Some("g"), None, &[]);
            assert_eq!(
                (issuers(&scope).as_str(), scope.doubts.len()),
                (searched, doubts),
                "{periods:?}"
            );
        }
    }

    #[test]
    fn a_doubt_ends_when_the_issuer_is_named_or_its_records_are_erased() {
        let mut history = history(&["g=b", "old=a"]);
        assert_eq!(history.scope(Some("g"), None, &[]).removed, BTreeSet::from(["a".to_owned()]));
        let named = history.scope(Some("g"), None, &["a".to_owned()]);
        assert_eq!((issuers(&named).as_str(), named.doubts.len()), ("ab", 0));
        assert_eq!(issuers(&history.scope(None, None, &["z".to_owned()])), "z");
        for (erased_before, doubts) in [(99, 1), (100, 0)] {
            history.erased_before = Some(UnixTime::from_seconds(erased_before));
            assert_eq!(history.scope(Some("g"), None, &[]).doubts.len(), doubts);
        }
    }

    #[test]
    fn another_claim_as_the_id_is_a_doubt() {
        let mut history = history(&["g=a", "g=a"]);
        history.periods[1].providers.as_mut().unwrap()[0].subject = vec!["/oid".to_owned()];
        let doubts = history.scope(Some("g"), None, &[]).doubts;
        assert!(doubts.first().unwrap().contains("by `/oid` before"), "{doubts:?}");
    }
}
