//! The issuers of a `[[provider]]`, and the place of the keys of each. An issuer is a name (RFC 7519
//! section 4.1.1). It is an address only if discovery needs it.

use super::{
    diagnostic::Report,
    issuer_name::{TENANT, fill_tenant, name},
    key::{At, present},
    provider_table::ProviderTable,
    settings::KeyLocation,
    uri,
};
use crate::url::RemoteUrl;

/// The issuers of one tenant, or of a provider without tenants.
pub(super) struct Issuers {
    pub(super) tenant: Option<String>,
    /// `issuer` and then its aliases, each with the place of its keys.
    pub(super) names: Vec<(String, KeyLocation)>,
}

/// Returns the exact issuers, by tenant.
pub(super) fn issuers(table: &At<ProviderTable>, report: &mut Report<'_>) -> Vec<Issuers> {
    for other in present(&[&table.jwks_uri, &table.bearer_token_file]) {
        if table.jwks_file.is_set {
            let message = format!("`{}` cannot be used with `jwks_file`", other.name);
            report.error(&other.location, message, Some("remove one of them".to_owned()));
        }
    }
    let Some(issuer) = table.issuer.text() else { return Vec::new() };
    let aliases = table.issuer_aliases.texts();
    let tenants = table.tenants.strings();
    let mut names = std::iter::once(&issuer).chain(&aliases);
    if let Some(name) = names.find(|name| name.contains(TENANT) == tenants.is_empty()) {
        let message = "`tenants` and `{tenant}` in `issuer` must be used together";
        let hint = "list the accepted tenants in `tenants`, and write `{tenant}` in their place \
                    in `issuer` and its aliases";
        report.error(&name.location, message, Some(hint.to_owned()));
        return Vec::new();
    }
    let mut tenants: Vec<Option<String>> = tenants.into_iter().map(Some).collect();
    if tenants.is_empty() {
        tenants.push(None);
    }
    let of_tenant = |tenant: Option<String>| {
        let filled = |text: &At<String>| fill_tenant(text, tenant.as_deref());
        let issuer = name(filled(&issuer), report)?;
        let keys = location(table, &issuer, table.jwks_uri.text().as_ref().map(filled), report)?;
        let mut names = vec![(issuer.value, keys.clone())];
        for alias in &aliases {
            let alias = name(filled(alias), report)?.value;
            // A replica must not depend on the server that it replaces.
            let is_own =
                matches!(keys, KeyLocation::Discovery(_)) && is_discoverable(&alias, &keys);
            let own = is_own.then(|| KeyLocation::Discovery(alias.clone()));
            names.push((alias, own.unwrap_or_else(|| keys.clone())));
        }
        Some(Issuers { tenant, names })
    };
    tenants.into_iter().map_while(of_tenant).collect()
}

/// Returns whether an alias has metadata of its own. An `http` alias of an `https` issuer is only a
/// name, as that of AD FS is.
fn is_discoverable(alias: &str, keys: &KeyLocation) -> bool {
    let issuer = keys.url().and_then(|url| RemoteUrl::issuer(url).ok());
    RemoteUrl::issuer(alias).is_ok()
        && issuer.is_some_and(|issuer| RemoteUrl::named_by(&issuer, alias).is_ok())
}

fn location(
    table: &At<ProviderTable>,
    issuer: &At<String>,
    jwks_uri: Option<At<String>>,
    report: &mut Report<'_>,
) -> Option<KeyLocation> {
    if table.jwks_file.is_set {
        return table.jwks_file.string().map(KeyLocation::File);
    }
    if let Some(url) = jwks_uri {
        if RemoteUrl::configured(&url).is_err() && !url.starts_with("https:") {
            let message = "`jwks_uri` is neither an https URL nor an http URL on loopback";
            let hint =
                "write an https URL, or copy the keys into a file and name it as `jwks_file`";
            report.error(&url.location, message, Some(hint.to_owned()));
            return None;
        }
        return uri::endpoint(&url, report).map(|_| KeyLocation::Url(url.value));
    }
    if let Err(error) = RemoteUrl::issuer(issuer)
        && table.needs_keys()
    {
        let message = format!("the keys cannot be discovered: {error}");
        let hint = "if that is `iss` of the tokens, name the keys with `jwks_uri` or `jwks_file`";
        report.error(&issuer.location, message, Some(hint.to_owned()));
        return None;
    }
    Some(KeyLocation::Discovery(issuer.value.clone()))
}
