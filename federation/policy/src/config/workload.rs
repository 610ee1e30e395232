//! `required_claims`, and clients that authenticate with a token of an `[[upstream]]`.

use super::{
    client_auth::AuthTable,
    diagnostic::{Report, meant},
    key::At,
    preset::owner_claims,
    profile::markers,
    region::{RegionFile, Tables},
    upstream::UpstreamTable,
};
use crate::{
    claims::Pointer,
    client::{AssertionAudience, Client, ClientAuth, Workload},
    trust::{Marker, Upstream},
};

/// Returns the conditions on the claims of an `[[upstream]]`: those of the file, and those of the
/// preset for other members.
pub(super) fn required_claims(
    table: &At<UpstreamTable>,
    of_preset: Vec<Marker>,
    report: &mut Report<'_>,
) -> Vec<Marker> {
    let mut conditions = markers(&table.required_claims, report);
    check_owner(table, &conditions, report);
    let is_new = |marker: &Marker| !conditions.iter().any(|own| own.member() == marker.member());
    let others: Vec<Marker> = of_preset.into_iter().filter(is_new).collect();
    conditions.extend(others);
    conditions
}

/// Requires a condition on the owner of the jobs. Without it, everyone who can run a job on the
/// platform gets an acceptable token, because a job chooses the audience of its token.
fn check_owner(table: &At<UpstreamTable>, conditions: &[Marker], report: &mut Report<'_>) {
    let Some(issuer) = table.issuer.text() else { return };
    let claims = owner_claims(table.preset.cloned(), &issuer.value);
    let [first, others @ ..] = claims else { return };
    let names_owner = |marker: &Marker| {
        let at = marker.member().map_or("", Pointer::as_str);
        // Every job has the first claim and people do not, so its absence excludes all jobs.
        (matches!(marker, Marker::Equals(..) | Marker::OneOf(..)) && claims.contains(&at))
            || (matches!(marker, Marker::Absent(_)) && at == *first)
    };
    if conditions.iter().any(names_owner) {
        return;
    }
    let message = format!(
        "`required_claims` does not name the owner of the jobs, so this region would accept the \
        jobs of every user of `{}`",
        issuer.value
    );
    let hint = format!(
        "write required_claims = [{{ at = \"{first}\", equals = \"…\" }}], or use `{}`",
        others.join("` or `")
    );
    report.error(&table.required_claims.location, message, Some(hint));
}

/// Reads the authentication with a token of an `[[upstream]]`.
pub(super) fn compile(
    table: &At<AuthTable>,
    audience: AssertionAudience,
    report: &mut Report<'_>,
) -> Option<ClientAuth> {
    let upstream = table.upstream.string()?;
    let required_claims = markers(&table.required_claims, report);
    let Some(subject) = table.subject.text() else {
        let message = "`upstream` needs `subject`: without it, every service of the provider would \
                       authenticate this client";
        let hint = "write subject = \"…\" with the exact `sub` of the client's tokens".to_owned();
        report.error(&table.location, message, Some(hint));
        return None;
    };
    let subject = subject.value;
    Some(ClientAuth::Workload(Workload { upstream, subject, required_claims, audience }))
}

/// Checks that the upstreams of clients exist and can authenticate services, and that a token
/// authenticates at most one client.
pub(super) fn check(root: &At<RegionFile>, tables: &Tables<'_>, report: &mut Report<'_>) {
    let names = root.upstream_names();
    let issuer = root.region.at().and_then(|region| region.issuer.text());
    let mut known: Vec<(&Client, &Workload)> = Vec::new();
    for (table, client) in &tables.clients {
        let Some(workload) = client.workload() else { continue };
        let location = &table.auth.location;
        let mut upstreams = tables.upstreams.iter().filter_map(|(_, u)| u.upstreams.first());
        let upstream = upstreams.find(|upstream| upstream.name == workload.upstream);
        if !names.contains(&workload.upstream.as_str()) {
            let message = format!("`{}` is not an upstream of this region", workload.upstream);
            report.error(location, message, meant(&workload.upstream, &names));
        } else if let Some(objection) = upstream.and_then(objection) {
            let message = format!("tokens of `{}` cannot authenticate clients", workload.upstream);
            report.error(location, message, Some(objection.to_owned()));
        }
        let audience = upstream.map(|upstream| upstream.audience.as_slice()).unwrap_or_default();
        if issuer.as_ref().is_some_and(|issuer| audience.contains(&issuer.value)) {
            let message = format!(
                "a gateway that exchanges a token of `{}` could authenticate as `{}` with it",
                workload.upstream, client.id
            );
            let hint = "`audience` of the upstream in federation.toml contains this region's \
                        issuer: use another value there";
            report.warning(location, message, Some(hint.to_owned()));
        }
        if let Some((other, _)) = known.iter().find(|(_, other)| share_tokens(workload, other)) {
            let message =
                format!("the same tokens would authenticate `{}` and `{}`", other.id, client.id);
            let hint = "give the clients different subjects, or different values of the same member \
                        in `required_claims`";
            report.error(location, message, Some(hint.to_owned()));
        }
        known.push((client, workload));
    }
}

/// Returns the reason why tokens of an upstream cannot authenticate clients.
fn objection(upstream: &Upstream) -> Option<&'static str> {
    if upstream.introspected {
        Some("the upstream has `introspection`, but client assertions are checked by signature")
    } else if upstream.tenant.is_some() {
        Some(
            "the upstream has `tenants`, which may use the same `sub`: write an `[[upstream]]` for one",
        )
    } else if upstream.profile.service.is_empty() {
        Some("nothing tells its services from people: set `profile.service` of the upstream")
    } else {
        None
    }
}

/// Returns whether a token could match both. A SPIFFE id is unique among all upstreams, because its
/// token may have no `iss`.
fn share_tokens(one: &Workload, other: &Workload) -> bool {
    let excludes = |a: &Marker| other.required_claims.iter().any(|b| a.excludes(b));
    one.subject == other.subject
        && (one.upstream == other.upstream || one.is_spiffe())
        && !one.required_claims.iter().any(excludes)
}
