//! `[[resource]]`: services that accept this region's tokens.

use std::collections::{BTreeMap, BTreeSet};

use exequatur_core::{
    oauth::{TYP_ACCESS_TOKEN, TYP_JWT},
    region::RegionId,
    time::Ttl,
};
use exequatur_ledger::freshness::{Bounds, OnStale};
use exequatur_verify::jose::Algorithm;
use schemars::JsonSchema;
use serde::Deserialize;

use super::{
    calls::{self, CallTable},
    diagnostic::Report,
    freshness::{StaleMode, check_begins, staleness},
    key::{At, Key, List, Map, Required, strings},
    lifetime::{self, token_ttl},
    scalar::{Day, Name, Period},
    schema::Mark,
    uri,
};
use crate::{
    client::ClientId,
    details::{DetailTypes, is_free},
    region_policy::{RegionPolicy, Resource, TOKEN_BYTES_DEFAULT, TOKEN_BYTES_MAX, TokenForm},
    subject::SubjectForm,
};

/// Bounds of a resource if the region's own bounds are invalid. That error was already reported.
const FALLBACK_BOUNDS: Bounds =
    Bounds { max_staleness: Ttl::from_seconds(1), on_stale: OnStale::Refuse };

#[derive(Deserialize, JsonSchema)]
pub(super) struct ResourceTable {
    /// `resource` of a request and `aud` of its tokens: a URI, or a plain name such as "fin-api".
    /// Services that share one resource can pass its tokens on to each other.
    #[schemars(transform = Mark::Id)]
    pub(super) id: Required<String>,
    /// A short name for the request parameter `audience`.
    pub(super) audience: Key<String>,
    /// What anyone who has one of its tokens can read. "jwt": all claims. "wrapped": all claims
    /// except personal ones. "opaque": nothing. Introspection returns the rest, in this region
    /// only.
    #[schemars(extend("default" = "jwt"))]
    pub(super) token: Key<TokenForm>,
    /// `typ` in the header of its tokens. "JWT" is for services that refuse the type of RFC 9068,
    /// such as those that use libjwt, or Spring Security with its defaults.
    #[schemars(extend("default" = "at+jwt"))]
    pub(super) typ: Key<Typ>,
    /// Signature algorithm of its tokens, for a service that cannot verify
    /// `keys.access_token.algorithm`. The region needs a key for it: run `exequatur init` again.
    pub(super) algorithm: Key<RsaAlgorithm>,
    /// Scopes that the service supports. None by default.
    pub(super) scopes: Key<List<String>>,
    /// Authorization details that the service supports (RFC 9396): each type with its allowed
    /// members and their allowed values. The global token must contain the requested details,
    /// unless `scopes` of its provider is "policy". None by default.
    pub(super) authorization_details: Key<Map<Map<List<String>>>>,
    /// Claims that its tokens contain, by their names in this region. None by default.
    pub(super) claims: Key<List<String>>,
    /// Clients that may get its tokens. A client of another file gets none without this, neither by
    /// `resources` nor by a route or a call. A client of the region file or of the same file needs no
    /// entry in its `resources` then, unless it has the grant "client-credentials". None by default.
    #[schemars(transform = Mark::NotInCopy)]
    pub(super) clients: Key<List<String>>,
    /// Clients that may introspect its tokens.
    pub(super) introspect_as: Key<List<String>>,
    /// Clients that represent the service. They may exchange its tokens for tokens of the services
    /// in `calls`. None by default.
    pub(super) exchange_as: Key<List<String>>,
    /// A service that this one may call for the user of a token that it has received. A chain can
    /// have four calls after the first service. None by default.
    pub(super) calls: Key<List<CallTable>>,
    /// Other regions that may introspect its tokens; at most 4. They return only members of the
    /// protocol. They can read the token, so one with `claims` must be "wrapped". None by default.
    #[schemars(transform = Mark::NotInCopy)]
    pub(super) introspect_in: Key<List<String>>,
    /// Services of the same sector get the same `sub` for a person. Services of different sectors
    /// get different ones.
    #[schemars(extend("default" = "default"))]
    pub(super) sector: Key<Name>,
    /// Form of `sub`. "lowercase": without capital letters and colons, for services that make
    /// account names of it. A person's pseudonym is then written in hexadecimal digits, and the
    /// client `job` is `client-job`. "provider": a person's id at the provider instead of a pseudonym,
    /// for a service that already has accounts under it. Users of only one issuer and tenant may then
    /// reach the service, and visitors from other regions are refused. A change gives every user another
    /// `sub`.
    #[schemars(extend("default" = "base64url"))]
    pub(super) subject: Key<SubjectForm>,
    /// `sub` of the provider's service accounts. "name": `client:PROVIDER:ID`, by default. "provider":
    /// the account's own id at the provider, unless that is its client id. It needs subject = "provider".
    pub(super) service_subject: Key<ServiceSubject>,
    /// Whether its tokens have `azp`: the client id of the application that got the global token. Tokens
    /// for visitors from other regions, and those that a client gets for itself, never have it. False by
    /// default.
    pub(super) azp: Key<bool>,
    /// Size limit of its tokens in bytes. A user whose claims do not fit gets no token. By default 2048,
    /// and 14336 for the claims of an opaque token. Many servers accept only 8 KiB of headers.
    #[schemars(range(min = TOKEN_BYTES_DEFAULT, max = TOKEN_BYTES_MAX))]
    pub(super) token_bytes_max: Key<u32>,
    /// Last day (UTC) on which its tokens get a person's id at the provider as `provider_sub`, beside the
    /// pseudonym in `sub`; at most two years ahead. It is for a service that moves its accounts to
    /// pseudonyms, and needs a `sector` of its own.
    pub(super) provider_subject_until: Key<Day>,
    /// The only tenant whose users can get tokens for it.
    pub(super) tenant: Key<Name>,
    /// Lifetime of its tokens; at most 1h.
    pub(super) ttl: Key<Period>,
    /// Weakest accepted authentication context class.
    pub(super) acr: Key<String>,
    /// Maximum age of the user's login.
    pub(super) auth_age_max: Key<Period>,
    /// Whether its tokens must be bound to a key.
    #[schemars(extend("default" = false))]
    pub(super) require_sender_constraint: Key<bool>,
    /// Age at which the revocation view is stale for its tokens. By default
    /// revocation.max_staleness; never longer.
    pub(super) max_staleness: Key<Period>,
    /// "refuse": no token is issued while the view is stale. By default revocation.on_stale. A
    /// resource can only be stricter.
    pub(super) on_stale: Key<StaleMode>,
    /// Age of the view at which the region's own users cannot get its tokens either. By default
    /// revocation.local_max; never longer.
    pub(super) local_max: Key<Period>,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(super) enum ServiceSubject {
    Name,
    Provider,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
pub(super) enum Typ {
    #[serde(rename = "at+jwt")]
    AccessToken,
    #[serde(rename = "JWT")]
    Jwt,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "UPPERCASE")]
pub(super) enum RsaAlgorithm {
    Ps256,
    Rs256,
}

impl From<RsaAlgorithm> for Algorithm {
    fn from(algorithm: RsaAlgorithm) -> Self {
        match algorithm {
            RsaAlgorithm::Ps256 => Self::Ps256,
            RsaAlgorithm::Rs256 => Self::Rs256,
        }
    }
}

/// Reads one `[[resource]]` table. If the region's freshness bounds are invalid, the resource's
/// bounds are not checked against them. `resources` are the ids of all resources of the file.
pub(super) fn compile(
    table: &At<ResourceTable>,
    region: Option<&Bounds>,
    resources: &[&str],
    report: &mut Report<'_>,
) -> Option<Resource> {
    let id = table.id.text();
    if let Some(id) = id.as_ref().filter(|id| !uri::is_resource_id(&id.value)) {
        let message =
            format!("`{}` is neither an absolute URI without fragment nor a plain name", id.value);
        let hint = "write, for example, https://api.example/orders (RFC 8707), or a name of \
                    letters, digits and - . _ @";
        report.error(&id.location, message, Some(hint.to_owned()));
    }
    for scope in table.scopes.texts().iter().filter(|s| !is_scope_token(&s.value)) {
        let message =
            format!("`{}` is not a valid scope: space, \" and \\ are not allowed", scope.value);
        report.error(&scope.location, message, None);
    }
    let ttl = table.ttl.duration().and_then(|ttl| token_ttl(&ttl, report));
    let introspect_as = table.introspect_as.strings();
    // The module `references` checks that these regions exist.
    let introspect_in = table.introspect_in.strings();
    let form = form(table, introspect_as.is_empty(), introspect_in.is_empty(), report);
    Some(Resource {
        id: id?.value,
        audience: table.audience.string(),
        form,
        typ: match table.typ.get()? {
            Typ::AccessToken => TYP_ACCESS_TOKEN,
            Typ::Jwt => TYP_JWT,
        },
        algorithm: table.algorithm.get().copied().map(Algorithm::from),
        scopes: table.scopes.strings(),
        details: details(table, report),
        claims: table.claims.strings(),
        introspect_as: introspect_as.iter().map(|id| ClientId::new(id)).collect(),
        exchange_as: table.exchange_as.strings().iter().map(|id| ClientId::new(id)).collect(),
        calls: calls::compile(table.calls.items(), resources),
        introspect_in: introspect_in.iter().filter_map(|id| RegionId::new(id).ok()).collect(),
        sector: table.sector.string()?,
        subject: table.subject.cloned()?,
        // The module `provider_subjects` sets it, because it depends on the providers.
        provider_subjects: None,
        keeps_service_subject: keeps_service_subject(table, report),
        azp: table.azp.is_true(),
        token_bytes_max: table.token_bytes_max.cloned().and_then(|bytes| bytes.try_into().ok()),
        tenant: table.tenant.string(),
        ttl,
        acr: table.acr.string(),
        auth_age_max: lifetime::limit(&table.auth_age_max, report),
        require_sender_constraint: table.require_sender_constraint.is_true(),
        freshness: freshness(table, region, report),
    })
}

/// Reads `service_subject`. Among pseudonyms, an id that the provider chooses could equal that of a person.
fn keeps_service_subject(table: &At<ResourceTable>, report: &mut Report<'_>) -> bool {
    let keeps = table.service_subject.get() == Some(&ServiceSubject::Provider);
    if keeps && table.subject.get() != Some(&SubjectForm::Provider) {
        let message = "service accounts can keep their ids only where people keep theirs";
        let hint = "write subject = \"provider\", or remove `service_subject`".to_owned();
        report.error(&table.service_subject.location, message, Some(hint));
    }
    keeps
}

/// Reads the authorization details that a resource supports.
fn details(table: &At<ResourceTable>, report: &mut Report<'_>) -> DetailTypes {
    let mut types = BTreeMap::new();
    for (kind, of) in table.authorization_details.entries() {
        if !is_free(kind) {
            let message = format!("`{kind}` is reserved for the regions");
            report.error(&of.location, message, Some("choose another name".to_owned()));
        }
        let mut members = BTreeMap::new();
        for (name, values) in &of.value {
            if name == "type" || values.is_empty() {
                let message = format!("`{name}` of the type `{kind}` is not valid");
                let hint = "list the allowed values, as in actions = [\"read\"]";
                report.error(&values.location, message, Some(hint.to_owned()));
            }
            members.insert(name.clone(), strings(values).into_iter().collect());
        }
        types.insert(kind.clone(), members);
    }
    DetailTypes::new(types)
}

/// Returns the algorithms that services request in addition to the region's own. A request for the
/// region's own algorithm is removed.
pub(super) fn algorithms(policy: &mut RegionPolicy, own: Algorithm) -> BTreeSet<Algorithm> {
    let mut asked = BTreeSet::new();
    for resource in policy.resources.values_mut() {
        resource.algorithm = resource.algorithm.filter(|algorithm| *algorithm != own);
        asked.extend(resource.algorithm);
    }
    asked
}

/// Reads the form of a service's tokens. If they do not contain all claims, a client must be able
/// to introspect them.
fn form(
    table: &At<ResourceTable>,
    no_readers: bool,
    no_readers_abroad: bool,
    report: &mut Report<'_>,
) -> TokenForm {
    let chosen = table.token.at();
    let form = table.token.cloned().unwrap_or_default();
    // No `[[border]]` and no legal basis would cover these claims.
    if form == TokenForm::Jwt && !no_readers_abroad && !table.claims.items().is_empty() {
        let message =
            "other regions would read the user's claims in the tokens that they introspect";
        let hint = "write token = \"wrapped\", or remove `introspect_in` and send the claims by a \
                    `[[border]]`";
        report.error(&table.introspect_in.location, message, Some(hint.to_owned()));
    }
    let Some(chosen) = chosen.filter(|_| form != TokenForm::Jwt) else { return form };
    if no_readers {
        let message =
            format!("no client could introspect {} tokens for this service", form.as_str());
        let hint = "list the client that the service uses for introspection in `introspect_as`";
        // The list is empty once another file has removed its client, which this one must not prevent.
        if table.introspect_as.is_set {
            report.warning(&chosen.location, message, Some(hint.to_owned()));
            report.needs_level_2(&table.introspect_as.location);
        } else {
            report.error(&chosen.location, message, Some(hint.to_owned()));
        }
    }
    if form == TokenForm::Opaque && !no_readers_abroad {
        let message = "other regions cannot introspect opaque tokens".to_owned();
        let hint = "remove `introspect_in`, or choose \"wrapped\"".to_owned();
        report.error(&chosen.location, message, Some(hint));
    }
    form
}

/// Checks the syntax of a scope (RFC 6749 section 3.3).
fn is_scope_token(text: &str) -> bool {
    text.bytes().all(|b| b.is_ascii_graphic() && !b"\"\\".contains(&b))
}

/// Reads the maximum age of the revocation view. The defaults are the region's settings, and a resource
/// can only be stricter.
fn freshness(
    table: &At<ResourceTable>,
    region: Option<&Bounds>,
    report: &mut Report<'_>,
) -> Bounds {
    let Some(region) = region else { return FALLBACK_BOUNDS };
    let max_staleness = match table.max_staleness.duration() {
        None => region.max_staleness,
        Some(own) => {
            check_no_longer(&own, "max_staleness", region.max_staleness, report);
            staleness(&own, report)
        }
    };
    let on_stale = on_stale(table, region.on_stale, max_staleness, report);
    Bounds { max_staleness, on_stale }
}

fn on_stale(
    table: &At<ResourceTable>,
    region: OnStale,
    max_staleness: Ttl,
    report: &mut Report<'_>,
) -> OnStale {
    let own = table.on_stale.at();
    let local_max = table.local_max.duration();
    let refuses = table.on_stale.get() == Some(&StaleMode::Refuse);
    let (stale_ttl, of_region) = match region {
        OnStale::Local { stale_ttl, local_max } if !refuses => (stale_ttl, local_max),
        OnStale::Local { .. } | OnStale::Refuse => {
            if let Some(own) = own.filter(|_| !refuses) {
                let message = "the region refuses requests while the revocation view is stale, \
                               and a resource cannot be less strict";
                let hint = "remove it here, or write on_stale = \"local\" under [revocation]";
                report.error(&own.location, message, Some(hint.to_owned()));
            } else if let Some(local_max) = local_max {
                let message = "`local_max` has no effect: requests are refused as soon as the \
                               revocation view is stale";
                report.error(&local_max.location, message, Some("remove local_max".to_owned()));
            }
            return OnStale::Refuse;
        }
    };
    let local_max = local_max.map_or(of_region, |own| {
        check_no_longer(&own, "local_max", of_region, report);
        check_begins(&own, max_staleness, report);
        own.value
    });
    OnStale::Local { stale_ttl, local_max }
}

fn check_no_longer(own: &At<Ttl>, key: &str, region: Ttl, report: &mut Report<'_>) {
    if own.value > region {
        let message = format!(
            "{} is longer than {region}, the region's {key}, and a resource can only be stricter",
            own.value
        );
        let hint = format!("write {key} = \"{region}\" or less, or raise revocation.{key}");
        report.error(&own.location, message, Some(hint));
    }
}
