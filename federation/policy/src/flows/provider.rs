//! The servers that the files name as a provider's, and that get data about users.
//!
//! They are no [flows](super::Flow): a provider has every claim already, and no jurisdiction. But only the
//! files say that such a server is the provider's. So the register names them, a plan shows a new one, and
//! under a guarantee a new one needs a consent.

use std::{collections::BTreeSet, fmt};

use crate::config::CompiledConfig;

/// A server to which the region sends data about its users, on the way to their provider.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ProviderServer {
    /// Its URL, without a query.
    pub address: String,
    /// What the files say it is, such as `introspection endpoint`.
    pub role: &'static str,
    /// What it gets, in words.
    pub data: String,
}

/// Returns the servers of a region's providers that get data about users, and the proxy before them.
#[must_use]
pub fn provider_servers(compiled: &CompiledConfig) -> BTreeSet<ProviderServer> {
    let CompiledConfig { policy, settings, .. } = compiled;
    let server = |url: &str, role, data: &str| ProviderServer {
        address: url.split('?').next().unwrap_or_default().to_owned(),
        role,
        data: data.to_owned(),
    };
    let mut servers = BTreeSet::new();
    for asked in settings.providers.values().filter_map(|fetch| fetch.introspection.as_ref()) {
        servers.insert(server(&asked.endpoint, "introspection endpoint", "the whole global token"));
    }
    for api in policy.providers.values().filter_map(|provider| provider.user_api.as_ref()) {
        for claim in &api.id_claims {
            servers.insert(server(&api.url, "user API", &format!("`{claim}`")));
        }
    }
    let forwards = policy.providers.values().any(|provider| !provider.forward_logouts.is_empty());
    // With a `ca_file` of the same author, a proxy can read what passes through it.
    if let Some(proxy) = settings.proxy.as_ref().filter(|_| forwards || !servers.is_empty()) {
        servers.insert(server(&proxy.url, "proxy", "the requests that the region sends over TLS"));
    }
    servers
}

impl fmt::Display for ProviderServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the {} {}, which gets {}", self.role, self.address, self.data)
    }
}
