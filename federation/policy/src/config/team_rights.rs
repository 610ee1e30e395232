//! What a team's file needs the consent of the region file for, and the applications that it may speak for.
//!
//! These are objections and no errors, because stored revisions can have such files.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    client::ClientTable,
    diagnostic::{Fact, Location, Report},
    key::{At, Key, List},
    preset::Product,
    provider_ids::IdLists,
    tables::Tables,
    team_table::TeamsTable,
};
use crate::{client::Grant, provider_subjects::PROVIDER_SUBJECT_CLAIM, subject::SubjectForm};

/// The audience that Keycloak adds to the tokens of all applications by default.
const KEYCLOAK_AUDIENCE: &str = "account";

/// An id of a client at one provider, or at all of them.
#[derive(Clone, Copy)]
struct Application<'t> {
    id: &'t str,
    provider: Option<&'t str>,
    at: &'t Location,
}

pub(super) fn check(teams: &TeamsTable, tables: &Tables<'_>, report: &mut Report<'_>) {
    check_lists(teams, tables, report);
    check_applications(tables, report);
    check_listings(tables, report);
}

/// Checks the resources of teams against the lists of `[teams]`.
fn check_lists(teams: &TeamsTable, tables: &Tables<'_>, report: &mut Report<'_>) {
    let (mut claims, mut details, mut readers) = (Vec::new(), Vec::new(), Vec::new());
    for (table, _) in
        tables.resources.iter().filter(|(table, _)| report.is_of_team(&table.location))
    {
        claims.extend(table.claims.texts());
        let as_subject = table.subject.at().filter(|form| form.value == SubjectForm::Provider);
        let id = || PROVIDER_SUBJECT_CLAIM.to_owned();
        claims.extend(as_subject.map(|form| form.with(id())));
        claims.extend(table.provider_subject_until.at().map(|day| day.with(id())));
        let types = table.authorization_details.entries();
        details.extend(types.map(|(name, members)| members.with(name.clone())));
        readers.extend(table.introspect_in.texts());
    }
    let detail =
        "a type that a team's file defines. Details of that type then restrict no other service";
    check_list(&teams.claims, &claims, "a claim that a team's file takes", report);
    check_list(&teams.authorization_details, &details, detail, report);
    check_list(
        &teams.introspect_in,
        &readers,
        "a region that a team's file lets introspect",
        report,
    );
}

/// Objects once to each name in `used` that a list lacks.
fn check_list(list: &Key<List<String>>, used: &[At<String>], what: &str, report: &mut Report<'_>) {
    if list.is_set {
        report.needs_level_2(&list.location);
    }
    let mut names: BTreeSet<&str> = list.items().iter().map(|name| name.value.as_str()).collect();
    let unlisted: Vec<_> = used.iter().filter(|name| names.insert(&name.value)).collect();
    let key = &list.name;
    // The line has all names, so that one edit is enough.
    let line: Vec<String> =
        names.iter().map(|name| serde_json::Value::from(*name).to_string()).collect();
    let hint = format!(
        "remove it, or permit it for all teams with `{key} = [{}]` under [teams]. Until the federation \
         has feature level 2, `apply` refuses that key, and accepts what teams already have",
        line.join(", ")
    );
    for At { value: name, location } in unlisted {
        let message = format!("`teams.{key}` of the region file does not list `{name}`, {what}");
        let fact = Fact::Unlisted { key: key.clone(), name: name.clone() };
        report.objection_to_unlisted(fact, location, &message, &hint);
    }
}

/// Returns the ids that a client has at the providers. By default, it has its own id at each.
fn applications(table: &At<ClientTable>) -> Vec<Application<'_>> {
    fn listed<'t>(ids: &'t [At<String>], provider: Option<&'t str>) -> Vec<Application<'t>> {
        ids.iter().map(|id| Application { id: &id.value, provider, at: &id.location }).collect()
    }
    match table.provider_ids.get() {
        Some(IdLists::Shared(ids)) => listed(ids, None),
        Some(IdLists::ByProvider(lists)) => {
            lists.iter().flat_map(|(provider, ids)| listed(ids, Some(provider))).collect()
        }
        None => {
            let own = |id| Application { id, provider: None, at: &table.location };
            table.id.as_str().map(own).into_iter().collect()
        }
    }
}

/// Returns the ids that the tokens of all applications name, each with the provider for which that is so.
fn common_audiences<'t>(tables: &'t Tables<'_>) -> BTreeMap<&'t str, BTreeSet<&'t str>> {
    let mut found: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for (table, compiled) in &tables.providers {
        let Some(provider) = compiled.providers.first() else { continue };
        // Several audiences can be the ids of single applications.
        let only = provider.audience.first().filter(|_| provider.audience.len() == 1);
        let is_keycloak = table.preset.cloned() == Some(Product::Keycloak);
        let ids = [only.map(String::as_str), is_keycloak.then_some(KEYCLOAK_AUDIENCE), Some("*")];
        for id in ids.into_iter().flatten() {
            found.entry(id).or_default().insert(&provider.name);
        }
    }
    found
}

/// Checks that a team's client can exchange no token that was issued to the application of another file.
fn check_applications(tables: &Tables<'_>, report: &mut Report<'_>) {
    // By id and provider, the first uses in two files. One of them is in another file than any given use.
    let mut uses: BTreeMap<&str, BTreeMap<Option<&str>, Vec<&Location>>> = BTreeMap::new();
    for Application { id, provider, at } in
        tables.clients.iter().flat_map(|(table, _)| applications(table))
    {
        let known = uses.entry(id).or_default().entry(provider).or_default();
        if known.len() < 2 && known.iter().all(|other| !report.is_same_file(other, at)) {
            known.push(at);
        }
    }
    let common = common_audiences(tables);
    for (table, client) in &tables.clients {
        if !report.is_of_team(&table.location) || !client.grants.contains(&Grant::TokenExchange) {
            continue;
        }
        for Application { id, provider, at } in applications(table) {
            let overlaps = |other: Option<&str>| provider.zip(other).is_none_or(|(a, b)| a == b);
            let rivals = uses.get(id).into_iter().flatten().filter(|(other, _)| overlaps(**other));
            let mut rivals = rivals.flat_map(|(_, uses)| uses);
            let whose =
                if common.get(id).is_some_and(|of| provider.is_none_or(|name| of.contains(name))) {
                    "other applications".to_owned()
                } else if let Some(owner) = rivals.find(|other| !report.is_same_file(other, at)) {
                    format!("the application of the client in {}", report.describe(owner))
                } else {
                    continue;
                };
            let message = format!(
                "with `{id}` as its id at the provider, `{}` could exchange the tokens of {whose}",
                client.id
            );
            let hint = "write the ids of the team's own applications in `provider_ids`, or move the client \
                        to the region file";
            report.objection(at, message, Some(hint.to_owned()));
        }
    }
}

/// Returns each client of the region file with each resource that this file asks for: in `resources`, by a
/// route, or by a call.
fn requests_of_region<'t>(
    tables: &'t Tables<'_>,
    report: &Report<'_>,
) -> BTreeSet<(&'t str, &'t str)> {
    let mut asked = BTreeSet::new();
    let id_of = |name: &At<String>| Some(tables.resource_named(&name.value)?.1.id.as_str());
    for (table, client) in &tables.clients {
        let routes = table.route.items().iter().filter(|route| !route.border.is_set);
        let names =
            table.resources.items().iter().chain(routes.filter_map(|route| route.resource.at()));
        // What a listing has added to `resources` has the location of the listing.
        let own = names.filter(|name| !report.is_of_team(&name.location));
        asked.extend(own.filter_map(id_of).map(|id| (client.id.as_str(), id)));
    }
    for (table, caller) in
        tables.resources.iter().filter(|(table, _)| !report.is_of_team(&table.location))
    {
        for id in table.calls.items().iter().filter_map(|call| id_of(call.to.at()?)) {
            asked.extend(caller.exchange_as.iter().map(|client| (client.as_str(), id)));
        }
    }
    asked
}

/// Checks the clients of other files that resources name.
///
/// A listing gives a client of the region file the resource, after which its requests without a target are
/// ambiguous. `introspect_as` makes it a gateway, which changes how its certificate counts. So its own file must
/// have asked for that.
fn check_listings(tables: &Tables<'_>, report: &mut Report<'_>) {
    let asked = requests_of_region(tables, report);
    let mut listed = BTreeSet::new();
    for (table, resource) in &tables.resources {
        let mut seen = BTreeSet::new();
        // Such a client gets nothing by a listing, and has a warning of its own.
        let is_given = |name: &&At<String>| {
            tables.client(&name.value).is_some_and(|(of, client)| {
                report.is_of_team(&of.location)
                    || !client.grants.contains(&Grant::ClientCredentials)
            })
        };
        let names: Vec<_> = table.clients.items().iter().filter(is_given).collect();
        for name in names.into_iter().chain(table.introspect_as.items()) {
            let id = name.value.as_str();
            let Some((of_client, _)) = tables.client(id) else { continue };
            let at = &of_client.id.location;
            if report.is_same_file(at, &name.location) || !seen.insert(id) {
                continue;
            }
            if report.is_of_team(at) {
                if listed.insert(id) {
                    refuse_vacant_id(id, at, &name.location, report);
                }
            } else if !asked.contains(&(id, resource.id.as_str())) {
                let owner = report.describe(at);
                let message = format!(
                    "`{id}` belongs to {owner}, and has not asked for this resource: naming it here \
                     would change what its requests get"
                );
                let hint = format!(
                    "remove it here. Or its owner adds a route to \"{}\", or that id to its `resources`, \
                     and this resource has it in `clients`",
                    resource.id
                );
                report.objection(&name.location, message, Some(hint));
            }
        }
    }
}

/// Keeps a team from inheriting the listings of a client that was removed.
fn refuse_vacant_id(id: &str, at: &Location, listing: &Location, report: &mut Report<'_>) {
    let message = format!(
        "the revision in force lists `{id}`, and has no such client. This one would get what {} may \
         have meant for another",
        report.describe(listing)
    );
    let hint = "choose another id. Or apply the files without that listing first, and then add the \
                listing and the client together";
    report.objection_after(Fact::VacantId(id.to_owned()), at, &message, hint);
}
