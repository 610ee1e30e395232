//! `user_api` of a `[[provider]]`: where the region asks whether a user has left.

use schemars::JsonSchema;
use serde::Deserialize;

use super::{
    diagnostic::Report,
    issuer_name::fill_tenant,
    key::{At, Key, KeyState, List, Map, present, strings},
    preset::Product,
    scalar::{Period, SecretFile},
    uri,
};
use crate::{
    claims::Pointer,
    reusable_subject::{NAME_CLAIMS, of_keycloak, of_name},
    trust::Provider,
    user_api::{ApiCredential, IdMember, USER_ID, UserApi, UserFormat, directory_in_id},
};

#[derive(Deserialize, JsonSchema)]
pub(super) struct UserApiTable {
    /// The kind of API: Auth0's Management API, Microsoft Graph, Keycloak's admin API, Okta's Users API, or
    /// SCIM 2.0. By default the provider's preset.
    preset: Key<UserFormat>,
    /// URL of an account. `{id}` stands for the value of `id_claim`, and `{tenant}` for the tenant. For
    /// "scim", it can be a search with `?filter=externalId eq "{id}"`, or the same with `userName`. For the
    /// others, it follows from `issuer` by default.
    url: Key<String>,
    /// The claim of a user's tokens that has the id for the API. Users must not be able to change it. A
    /// token without it gets no refresh token. By default `profile.subject`.
    id_claim: Key<Pointer>,
    /// For "scim": the member of the answer that must be the id that was asked for. By default the member
    /// that the filter of `url` names, or else "id".
    id_member: Key<IdMember>,
    /// For "scim": the value of `active` for a user who lacks that member. By default, such a document
    /// counts as no answer.
    active_default: Key<bool>,
    /// Id of a client at the provider that may read accounts, with the client credentials grant.
    client_id: Key<String>,
    /// File in `folders.secrets` with that client's secret, for its owner alone. It is read for each new access token.
    secret_file: Key<SecretFile>,
    /// URL at which that client gets access tokens. Except for "scim", it follows from `issuer` by default.
    token_endpoint: Key<String>,
    /// The scope that the client requests. By default that of Microsoft Graph for "entra", else none.
    scope: Key<String>,
    /// File in `folders.secrets` with a token for the API, in place of a client, for its owner alone: an API token for "okta",
    /// else a bearer token. It is read again every minute.
    token_file: Key<SecretFile>,
    /// An account that is always enabled, by `id_claim` of its tokens. A user's logins end only while the
    /// API reports this account as enabled. With several tenants, a table with an account for each. For
    /// "keycloak", by default the client's own service account; with user federation, a list with an account
    /// of each directory.
    control_user: Key<ControlUsers>,
    /// Time for which an answer counts, and so for which a leaver may still refresh.
    #[schemars(extend("default" = "5m"))]
    cache_for: Key<Period>,
    /// Time for which refreshes continue while the API gives no answer. Then they get status 503.
    #[schemars(extend("default" = "1h"))]
    outage_max: Key<Period>,
    /// Time for which an account must stay disabled or missing before the user's logins end. Refreshes get
    /// status 503 meanwhile.
    #[schemars(extend("default" = "1m"))]
    confirm_after: Key<Period>,
    /// Number of users whom a machine can find disabled or missing within 15 minutes. With more, no
    /// further logins end, refreshes of these users stay refused, and the health check `user_api` fails.
    #[schemars(range(min = 1, max = 100_000), extend("default" = 5))]
    leavers_max: Key<u32>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(untagged)]
enum ControlUsers {
    One(String),
    Several(List<String>),
    ByTenant(Map<String>),
}

/// Reads the user API of one tenant. `product` is the provider's preset.
pub(super) fn compile(
    table: &At<UserApiTable>,
    product: Option<Product>,
    provider: &Provider,
    report: &mut Report<'_>,
) -> Option<UserApi> {
    let of_product = product.and_then(Product::user_format);
    let format = require(
        &table.preset,
        table.preset.cloned().or(of_product),
        "name the kind of API",
        report,
    )?;
    if provider.introspected {
        let message = "`user_api` has no effect, because introspected tokens get no refresh tokens";
        report.warning(&table.location, message, Some("remove it".to_owned()));
    }
    let id_claims =
        table.id_claim.cloned().map_or_else(|| provider.profile.subject.clone(), |at| vec![at]);
    let id_claim = id_claims.first().map_or("", Pointer::as_str);
    let sub_is_no_id = matches!(format, UserFormat::Entra | UserFormat::Okta);
    if format != UserFormat::Scim {
        if NAME_CLAIMS.contains(&id_claim) || (sub_is_no_id && id_claim == "/sub") {
            let message = format!(
                "the region would ask about `{id_claim}`, which is not the id of an account in this API, so \
                 users would count as deleted"
            );
            let hint =
                "set `id_claim` to the claim that the provider's preset reads as the subject";
            report.error(&table.location, message, Some(hint.to_owned()));
        }
        for key in present(&[&table.id_member, &table.active_default]) {
            let message = format!("`{}` is only for the preset \"scim\"", key.name);
            report.error(&key.location, message, Some("remove it".to_owned()));
        }
    }
    let (url, searched) = account_url(table, format, provider, report)?;
    let credential = credential(table, format, &url, provider, report);
    let control_users = control_users(table, provider, report);
    let has_service_account =
        format == UserFormat::Keycloak && id_claim == "/sub" && !table.token_file.is_set;
    if !has_service_account {
        let hint = "write the id of a test account that stays enabled, as its tokens have it";
        require(&table.control_user, control_users.first(), hint, report);
    }
    let id_member = table.id_member.cloned().or(searched).unwrap_or(IdMember::Id);
    if let Some(subject) = provider.profile.subject.first().filter(|at| at.as_str() == id_claim) {
        if control_users.iter().any(|id| directory_in_id(id).is_some()) {
            report.warning(&table.control_user.location, of_keycloak(), None);
        } else if id_member == IdMember::UserName {
            report.warning(&table.location, of_name(subject), None);
        }
    }
    let cache_for = table.cache_for.duration()?;
    if cache_for.seconds() == 0 {
        report.error(&cache_for.location, "`cache_for` must be at least 1s", None);
    }
    let outage_max = table.outage_max.duration()?.value;
    let confirm_after = table.confirm_after.duration()?;
    if confirm_after.seconds() == 0 {
        report.error(&confirm_after.location, "`confirm_after` must be at least 1s", None);
    }
    Some(UserApi {
        format,
        url: url.value,
        is_search: searched.is_some(),
        id_claims,
        id_member,
        active_default: table.active_default.cloned(),
        credential: credential?,
        control_users,
        cache_for: cache_for.value,
        outage_max,
        confirm_after: confirm_after.value,
        leavers_max: table.leavers_max.cloned()?,
    })
}

/// Returns the URL of an account, and the member by which it searches if it has a SCIM filter.
fn account_url(
    table: &UserApiTable,
    format: UserFormat,
    provider: &Provider,
    report: &mut Report<'_>,
) -> Option<(At<String>, Option<IdMember>)> {
    let url = address(&table.url, default_url(format, &provider.issuer), provider, report)?;
    let (base, query) = url.split_once('?').unwrap_or((url.as_str(), ""));
    // Operators write a filter as the standard prints it.
    let query = query.replace(' ', "%20").replace('"', "%22");
    let searched = [("externalId", IdMember::ExternalId), ("userName", IdMember::UserName)]
        .into_iter()
        .find_map(|(name, member)| {
            let filter = format!("filter={name}%20eq%20%22{USER_ID}%22");
            (format == UserFormat::Scim && query.split('&').any(|part| part == filter))
                .then_some(member)
        });
    let is_in_path = base.strip_prefix(origin(base)).is_some_and(|path| path.contains(USER_ID));
    if url.matches(USER_ID).count() != 1 || !(is_in_path || searched.is_some()) {
        let message = format!("`url` must have `{USER_ID}` once, in its path or in a SCIM filter");
        let hint = format!(
            "write it like 'https://id.example/scim/v2/Users/{USER_ID}' or \
             'https://id.example/scim/v2/Users?filter=externalId eq \"{USER_ID}\"'"
        );
        report.error(&url.location, message, Some(hint));
    }
    let url = url.with(if query.is_empty() { base.to_owned() } else { format!("{base}?{query}") });
    uri::endpoint(&url.with(url.replace(USER_ID, "ID")), report)?;
    Some((url, searched))
}

/// Returns the control accounts that the file names for this tenant.
fn control_users(
    table: &UserApiTable,
    provider: &Provider,
    report: &mut Report<'_>,
) -> Vec<String> {
    let ids = match table.control_user.get() {
        None => return Vec::new(),
        Some(ControlUsers::One(id)) => vec![id.clone()],
        Some(ControlUsers::Several(ids)) => strings(ids),
        Some(ControlUsers::ByTenant(ids)) => {
            let tenant = provider.tenant.as_deref().unwrap_or_default();
            ids.get(tenant).map(|id| id.value.clone()).into_iter().collect()
        }
    };
    if ids.is_empty() {
        let message = format!("`control_user` has no account for {}", provider.issuer);
        let hint = "name one for each of `tenants`, or write a text if there are none".to_owned();
        report.error(&table.control_user.location, message, Some(hint));
    }
    ids
}

fn credential(
    table: &UserApiTable,
    format: UserFormat,
    url: &str,
    provider: &Provider,
    report: &mut Report<'_>,
) -> Option<ApiCredential> {
    let is_okta = format == UserFormat::Okta;
    if table.token_file.is_set || is_okta {
        let hint = "Okta gives a client with a secret no access to its API: write an API token into a file";
        let file = require(&table.token_file, table.token_file.string(), hint, report)?;
        for other in
            present(&[&table.client_id, &table.secret_file, &table.token_endpoint, &table.scope])
        {
            let message = format!("`{}` cannot be used with `token_file`", other.name);
            report.error(&other.location, message, Some("remove one of them".to_owned()));
        }
        return Some(ApiCredential::Token {
            scheme: if is_okta { "SSWS" } else { "Bearer" },
            file,
        });
    }
    let hint = "write `client_id` and `secret_file`, or `token_file`";
    let id = require(&table.client_id, table.client_id.string(), hint, report)?;
    let secret_file = require(&table.secret_file, table.secret_file.string(), hint, report)?;
    let endpoint = address(
        &table.token_endpoint,
        default_token_endpoint(format, &provider.issuer),
        provider,
        report,
    )?;
    uri::endpoint(&endpoint, report)?;
    let of_graph = (format == UserFormat::Entra).then(|| format!("{}/.default", origin(url)));
    let scope = table.scope.string().or(of_graph).map(|scope| ("scope", scope));
    let audience =
        (format == UserFormat::Auth0).then(|| ("audience", format!("{}/api/v2/", origin(url))));
    Some(ApiCredential::Client {
        token_endpoint: endpoint.value,
        id,
        secret_file,
        // Only the header must be supported (RFC 6749 section 2.3.1), but the products document the body.
        post: format != UserFormat::Scim,
        parameters: scope.into_iter().chain(audience).collect(),
    })
}

fn default_url(format: UserFormat, issuer: &str) -> Option<String> {
    // Where an API can select members, the region gets no others.
    Some(match format {
        UserFormat::Auth0 => {
            format!("{}/api/v2/users/{USER_ID}?fields=user_id,blocked", origin(issuer))
        }
        UserFormat::Entra => {
            format!("https://graph.microsoft.com/v1.0/users/{USER_ID}?$select=id,accountEnabled")
        }
        UserFormat::Keycloak => {
            let (server, realm) = issuer.rsplit_once("/realms/")?;
            format!("{server}/admin/realms/{realm}/users/{USER_ID}")
        }
        UserFormat::Okta => format!("{}/api/v1/users/{USER_ID}", origin(issuer)),
        UserFormat::Scim => return None,
    })
}

fn default_token_endpoint(format: UserFormat, issuer: &str) -> Option<String> {
    Some(match format {
        UserFormat::Auth0 => format!("{}/oauth/token", origin(issuer)),
        UserFormat::Entra => match issuer.strip_prefix("https://sts.windows.net/") {
            Some(tenant) => format!(
                "https://login.microsoftonline.com/{}/oauth2/v2.0/token",
                tenant.trim_end_matches('/')
            ),
            None => format!("{}/oauth2/v2.0/token", issuer.strip_suffix("/v2.0")?),
        },
        UserFormat::Keycloak => format!("{issuer}/protocol/openid-connect/token"),
        UserFormat::Okta | UserFormat::Scim => return None,
    })
}

/// Returns the scheme, host and port of a URL.
fn origin(url: &str) -> &str {
    url.match_indices('/').nth(2).and_then(|(end, _)| url.get(..end)).unwrap_or(url)
}

/// Returns the URL of a key or its default, with the tenant filled in.
fn address(
    key: &Key<String>,
    default: Option<String>,
    provider: &Provider,
    report: &mut Report<'_>,
) -> Option<At<String>> {
    let value =
        require(key, key.string().or(default), "it does not follow from this `issuer`", report)?;
    Some(fill_tenant(&At { value, location: key.location.clone() }, provider.tenant.as_deref()))
}

/// Reports a key that is needed here and is missing. An invalid one has been reported already.
fn require<T>(key: &KeyState, value: Option<T>, hint: &str, report: &mut Report<'_>) -> Option<T> {
    if value.is_none() && !key.is_set {
        report.error(
            &key.location,
            format!("`user_api` needs `{}`", key.name),
            Some(hint.to_owned()),
        );
    }
    value
}
