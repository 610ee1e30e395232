//! `[[stand_in]]`: this region's consent to serve the users of another region while that one is out of
//! service.

use std::collections::{BTreeMap, BTreeSet};

use exequatur_core::region::RegionId;
use schemars::JsonSchema;
use serde::Deserialize;

use super::{
    client::ClientTable,
    diagnostic::Report,
    federation::Federation,
    key::{At, Key, Map, Required},
    scalar::{BearerTokenFile, KeySetFile, SecretFile},
    schema::Mark,
    settings::{KeyLocation, ProviderFetch, ProviderIntrospection},
};
use crate::{
    client::{Client, ClientAuth, ClientId},
    region_policy::RegionPolicy,
};

#[derive(Deserialize, JsonSchema)]
pub(super) struct StandInTable {
    /// The other region. `exequatur approve` writes this table, and removing it withdraws the
    /// approval.
    #[schemars(transform = Mark::Id)]
    pub(super) region: Required<String>,
    /// For providers that have `jwks_file` in that region: table from their issuer to this region's
    /// file with the keys, in `folders.secrets`.
    pub(super) jwks_files: Key<Map<KeySetFile>>,
    /// For providers that have `bearer_token_file` there: table from their `jwks_uri`, or else their
    /// issuer, to the file with this region's own token for that server, in `folders.secrets`.
    pub(super) bearer_token_files: Key<Map<BearerTokenFile>>,
    /// This region's own credentials at the provider that has `introspection` there.
    pub(super) introspection: Key<CredentialsTable>,
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct CredentialsTable {
    /// The only URL that gets the secret. The other region must name the same.
    pub(super) endpoint: Required<String>,
    /// This region's client id at the provider.
    pub(super) client_id: Required<String>,
    /// File in `folders.secrets` with the client's secret, for its owner alone.
    pub(super) secret_file: Required<SecretFile>,
}

/// A compiled `[[stand_in]]` table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StandInRule {
    jwks_files: BTreeMap<String, String>,
    bearer_token_files: BTreeMap<String, String>,
    introspection: Option<ProviderIntrospection>,
}

/// Reads all `[[stand_in]]` tables.
pub(super) fn compile(
    tables: &[At<StandInTable>],
    has_peers: bool,
    here: &RegionId,
    federation: &Federation,
    report: &mut Report<'_>,
) -> BTreeMap<RegionId, StandInRule> {
    let mut homes = BTreeMap::new();
    for table in tables {
        let Some(home) = table.region.text().and_then(|name| federation.region(&name, report))
        else {
            continue;
        };
        let introspection = table.introspection.get().and_then(|own| {
            let endpoint = own.endpoint.string()?;
            let client_id = own.client_id.string()?;
            let secret_file = own.secret_file.string()?;
            Some(ProviderIntrospection { endpoint, client_id, secret_file, post: false })
        });
        let keys = table.jwks_files.entries();
        let tokens = table.bearer_token_files.entries();
        let rule = StandInRule {
            jwks_files: keys.map(|(issuer, file)| (issuer.clone(), file.text().value)).collect(),
            bearer_token_files: tokens
                .map(|(url, file)| (url.clone(), file.text().value))
                .collect(),
            introspection,
        };
        let location = &table.region.location;
        if home == *here {
            report.error(location, "a region cannot stand in for itself", None);
        } else if homes.insert(home.clone(), rule).is_some() {
            report.error(location, format!("`{home}` is listed twice"), None);
        }
    }
    if let Some(table) = tables.first().filter(|_| !has_peers) {
        let message =
            "`[[stand_in]]` needs `listen.peer`: the regions decide when a stand-in takes over";
        report.warning(&table.location, message, None);
    }
    homes
}

/// Warns of clients with secrets in a region that has stand-ins.
pub(super) fn warn_of_secrets(
    clients: &[At<ClientTable>],
    policy: &RegionPolicy,
    report: &mut Report<'_>,
) {
    if policy.stand_ins.is_empty() {
        return;
    }
    for table in clients {
        let client = table.id.text().and_then(|id| policy.clients.get(&ClientId::new(&id.value)));
        if let Some(Client { id, auth: ClientAuth::Secret { .. }, .. }) = client {
            let message =
                format!("`{id}` sends its secret to a stand-in, which can then use it here");
            // Both sides have one issuer, and neither knows which assertions the other has seen.
            let hint = "use `private_key_jwt`: a stand-in can then use each assertion that it gets \
                        only once here, and only until it expires";
            report.warning(&table.id.location, message, Some(hint.to_owned()));
        }
    }
}

impl StandInRule {
    /// Returns a remark about the entries of `jwks_files` that are none of `issuers`, or an empty text.
    /// The check of the file cannot refuse them, because only the copy has the providers.
    fn describe_unmatched_key_files(&self, issuers: &BTreeSet<String>) -> String {
        let unmatched = self.jwks_files.keys().filter(|entry| !issuers.contains(*entry));
        let unmatched: Vec<String> = unmatched.map(|entry| format!("{entry:?}")).collect();
        if unmatched.is_empty() {
            return String::new();
        }
        format!(
            ". `jwks_files` takes a provider's issuer, not its name, and these entries match no \
             provider: {}",
            unmatched.join(", ")
        )
    }

    /// Gives a provider of the copy this region's files and credentials. `issuers` are those of all
    /// providers of the copy.
    pub(super) fn localise(
        &self,
        issuer: &str,
        issuers: &BTreeSet<String>,
        fetch: &mut ProviderFetch,
    ) -> Result<(), String> {
        let lacks = |line: String| format!("write `{line}` in the `[[stand_in]]`");
        if let KeyLocation::File(path) = &mut fetch.keys {
            let own = self.jwks_files.get(issuer).cloned();
            *path = own.ok_or_else(|| {
                let remedy = lacks(format!("jwks_files.{issuer:?} = \"NAME\""));
                format!("{remedy}{}", self.describe_unmatched_key_files(issuers))
            })?;
        }
        if let Some(url) = fetch.bearer_token_file.take().and(fetch.keys.url()) {
            // The token is looked up by its URL, so it goes only to a server that this region's
            // file names.
            let own = self.bearer_token_files.get(url).cloned();
            let own = own.ok_or_else(|| lacks(format!("bearer_token_files.{url:?} = \"NAME\"")))?;
            fetch.bearer_token_file = Some(own);
        }
        if let Some(ProviderIntrospection { endpoint, post, .. }) = fetch.introspection.take() {
            // The home region names the endpoint, and must not choose where this region's secret
            // goes.
            let own = self.introspection.clone().filter(|own| own.endpoint == endpoint);
            let own = own.ok_or_else(|| {
                lacks(format!(
                    "introspection = {{ endpoint = {endpoint:?}, client_id = \"…\", secret_file = \"…\" }}"
                ))
            })?;
            fetch.introspection = Some(ProviderIntrospection { post, ..own });
        }
        Ok(())
    }
}
