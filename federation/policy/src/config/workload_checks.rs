//! Checks the clients that authenticate with a token of a `[[provider]]` against the providers, and
//! against each other.

use std::collections::BTreeMap;

use super::{
    diagnostic::{Location, Report},
    key::At,
    preset::Product,
    provider_table::{ProviderTable, Risk},
    region_file::RegionFile,
    tables::Tables,
    workload::{check_owner, identifying_claim, values},
};
use crate::{
    client::{Client, Workload, WorkloadSubject},
    naming::meant,
    trust::{Marker, Provider},
};

/// Checks that the providers of clients exist and can authenticate services, and that a token
/// authenticates at most one client.
pub(super) fn check(root: &At<RegionFile>, tables: &Tables<'_>, report: &mut Report<'_>) {
    let names = root.provider_names();
    let issuer = root.region.at().and_then(|region| region.issuer.text());
    // The earlier clients by their exact subject, if they have one. Two different ones never overlap.
    let mut known: BTreeMap<Option<&str>, Vec<(&Client, &Workload, &Location)>> = BTreeMap::new();
    for (table, client) in &tables.clients {
        let Some(workload) = client.workload() else { continue };
        let location = &table.auth.location;
        let mut providers =
            tables.providers.iter().filter_map(|(table, u)| Some((*table, u.providers.first()?)));
        let found = providers.find(|(_, provider)| provider.name == workload.provider);
        let provider = found.map(|(_, provider)| provider);
        if !names.contains(&workload.provider.as_str()) {
            let message = format!("`{}` is not a provider of this region", workload.provider);
            report.error(location, message, meant(&workload.provider, &names));
        } else if let Some(obstacle) = provider.and_then(obstacle) {
            let message = format!("tokens of `{}` cannot authenticate clients", workload.provider);
            report.error(location, message, Some(obstacle.to_owned()));
        } else if let Some(found) = found {
            check_selection(workload, found, location, report);
        }
        let is_exchanged = |provider: &Provider| {
            let mut accepted = provider.client_assertion.audience.iter().chain(issuer.as_deref());
            accepted.any(|audience| provider.audience.contains(audience))
        };
        if found.is_some_and(|(table, provider)| {
            is_exchanged(provider) && !table.accepts(Risk::SharedAudience)
        }) {
            let message = format!(
                "a gateway that exchanges a token of `{}` could authenticate as `{}` with it",
                workload.provider, client.id
            );
            let hint = "`audience` of the provider contains this region's \
                        issuer, or one of `client_assertion.audience`: use another value there. If all \
                        who receive such a token may act as this client, write \
                        accept = [\"shared-audience\"] in the `[[provider]]`";
            report.objection(location, message, Some(hint.to_owned()));
        }
        let exact = match &workload.subject {
            WorkloadSubject::Exact(subject) => Some(subject.as_str()),
            WorkloadSubject::Any | WorkloadSubject::Prefix(_) => None,
        };
        let rivals: Vec<_> = match exact {
            Some(_) => known.get(&exact).into_iter().chain(known.get(&None)).collect(),
            None => known.values().collect(),
        };
        let rival =
            rivals.into_iter().flatten().find(|(_, other, _)| share_tokens(workload, other));
        if let Some((other, _, at)) = rival {
            let file = report.remark_on_file(at, location);
            let message = format!(
                "the same tokens would authenticate `{}`{file} and `{}`",
                other.id, client.id
            );
            let hint = "give the clients different subjects, or different values of the same member \
                        in `required_claims`";
            report.error(location, message, Some(hint.to_owned()));
        }
        known.entry(exact).or_default().push((client, workload, location));
    }
}

/// Checks that a client without an exact subject is not open to the jobs of others.
fn check_selection(
    workload: &Workload,
    (table, provider): (&At<ProviderTable>, &Provider),
    location: &Location,
    report: &mut Report<'_>,
) {
    if matches!(workload.subject, WorkloadSubject::Exact(_)) {
        return;
    }
    let conditions = [&provider.required_claims[..], &workload.required_claims].concat();
    // The provider's own check has reported a missing owner.
    let is_checked = Product::needs_owner(table.preset.cloned(), &provider.issuer);
    let is_shared = !is_checked && check_owner(table, &conditions, location, report);
    let mut claims = conditions.iter().filter_map(identifying_claim);
    let names_id =
        claims.any(|at| ["id", "Id", "/sub", "/namespace"].iter().any(|end| at.ends_with(end)));
    if is_shared || names_id || table.accepts(Risk::EveryJob) {
        return;
    }
    let is_of_issuer = |part: &&str| provider.issuer.split('/').any(|segment| segment == *part);
    let (message, remedy) = match &workload.subject {
        WorkloadSubject::Prefix(prefix) if values(prefix).iter().all(is_of_issuer) => (
            format!("`{prefix}` only repeats the issuer, so it selects all of its jobs"),
            "continue it with a project",
        ),
        WorkloadSubject::Any => (
            format!(
                "no requirement names an id, so jobs of other users of `{}` may meet them all",
                provider.issuer
            ),
            "add a requirement with `equals` on the id of the owner or the project",
        ),
        WorkloadSubject::Exact(_) | WorkloadSubject::Prefix(_) => return,
    };
    let hint = format!(
        "{remedy}. If the issuer signs only for your own jobs, and each may act as this client, write \
         accept = [\"every-job\"] in the `[[provider]]`"
    );
    report.objection(location, message, Some(hint));
}

/// Returns the reason why tokens of a provider cannot authenticate clients.
fn obstacle(provider: &Provider) -> Option<&'static str> {
    if provider.introspected {
        Some("the provider has `introspection`, but client assertions are checked by signature")
    } else if provider.tenant.is_some() {
        Some(
            "the provider has `tenants`, which may use the same `sub`: write a `[[provider]]` for one",
        )
    } else if provider.profile.service.is_empty() {
        Some("nothing tells its services from people: set `profile.service` of the provider")
    } else {
        None
    }
}

/// Returns whether a token could match both. A SPIFFE id is unique among all providers, because its
/// token may have no `iss`.
fn share_tokens(one: &Workload, other: &Workload) -> bool {
    let excludes = |a: &Marker| other.required_claims.iter().any(|b| a.excludes(b));
    // Without `iss`, the subject alone selects the provider.
    let is_same = one.provider == other.provider;
    one.subject.overlaps(&other.subject)
        && (is_same || (one.is_spiffe() && other.is_spiffe()))
        && !(is_same && one.required_claims.iter().any(excludes))
}
