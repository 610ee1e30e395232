//! Checks the `calls` of all resources together: their targets, their scopes, and the chains that they form.

use std::collections::{BTreeMap, BTreeSet};

use exequatur_core::region::RegionId;

use super::{
    calls::{CallTable, read},
    diagnostic::Report,
    federation::Federation,
    key::At,
    resource::ResourceTable,
    tables::{Tables, known},
};
use crate::{
    calls::{CALLS_MAX, Call, Callee},
    client::{Client, Grant},
    region_policy::{Resource, TokenForm},
    subject::SubjectForm,
};

/// Reports calls that no chain can make: unknown names, and chains that are too long.
pub(super) fn check(
    tables: &Tables<'_>,
    here: Option<&RegionId>,
    federation: &Federation,
    report: &mut Report<'_>,
) {
    let lengths = lengths(tables);
    let ids = tables.resources.iter().map(|(_, resource)| &resource.id).chain(&tables.unread);
    let ids: Vec<&str> = ids.map(String::as_str).collect();
    for (table, resource) in &tables.resources {
        tables.known_clients(table.exchange_as.items(), report);
        let mut seen = BTreeSet::new();
        for of in table.calls.items() {
            let Some(call) = read(of, &ids) else { continue };
            if !seen.insert(call.to.clone()) {
                report.error(&of.to.location, "two calls have the same target", None);
            }
            check_call(of, resource, &call, tables, here, federation, report);
        }
        if lengths.get(resource.id.as_str()) == Some(&(usize::from(CALLS_MAX) + 1)) {
            let message = format!("a chain of calls that begins here is longer than {CALLS_MAX}");
            let hint = "the last service would be refused: let an earlier one call it".to_owned();
            report.error(&table.calls.location, message, Some(hint));
        }
    }
}

fn check_call(
    table: &At<CallTable>,
    caller: &Resource,
    call: &Call,
    tables: &Tables<'_>,
    here: Option<&RegionId>,
    federation: &Federation,
    report: &mut Report<'_>,
) {
    let location = &table.to.location;
    let scopes: Vec<&str> = match &call.to {
        Callee::Resource(id) if *id == caller.id => {
            report.error(location, "a service does not call itself", None);
            return;
        }
        Callee::Resource(id) => {
            let Some(callee) = resource(tables, id) else {
                report_unknown(table, id, tables, federation, report);
                return;
            };
            callee.scopes.iter().map(String::as_str).collect()
        }
        Callee::Region(region) if Some(region) == here => {
            let hint = "name the service by its `id`".to_owned();
            report.error(location, "it is this region", Some(hint));
            return;
        }
        Callee::Region(region) => {
            table.to.text().and_then(|to| federation.region(&to, report));
            let rules = tables.borders.iter().filter(|(_, t)| t.to.region() == Some(region));
            rules.flat_map(|(_, rule)| &rule.scopes).map(String::as_str).collect()
        }
    };
    let own: Vec<&str> = caller.scopes.iter().map(String::as_str).collect();
    for (name, gives) in table.scopes.entries() {
        known(gives, &scopes, "is not a scope of the called service", report);
        let name = gives.with(name.clone());
        known(&[name], &own, "is not a scope of this resource", report);
    }
}

fn report_unknown(
    table: &At<CallTable>,
    to: &str,
    tables: &Tables<'_>,
    federation: &Federation,
    report: &mut Report<'_>,
) {
    let mut regions = federation.regions.iter();
    if let Some((region, _)) = regions.find(|(_, shared)| shared.issuer == to) {
        let hint = format!("write to = \"{region}\"");
        report.error(&table.to.location, "it is the issuer of a region", Some(hint));
        return;
    }
    let ids = tables.resources.iter().map(|(_, resource)| resource.id.as_str());
    let names: Vec<&str> = ids.chain(federation.region_names()).collect();
    let problem = "is neither a resource of this region nor another region";
    known(&tables.references(table.to.text().as_slice()), &names, problem, report);
}

fn resource<'t>(tables: &'t Tables<'_>, id: &str) -> Option<&'t Resource> {
    tables.resource(id).map(|(_, resource)| resource)
}

/// Returns the number of calls in the longest chain that begins at each service. A service from
/// which calls lead into a circle has no such number.
fn lengths<'t>(tables: &'t Tables<'_>) -> BTreeMap<&'t str, usize> {
    // For each service: its callers, and the number of its calls whose chains are not measured yet.
    let mut callers: BTreeMap<&str, Vec<&Resource>> = BTreeMap::new();
    let mut waiting: BTreeMap<&str, usize> = BTreeMap::new();
    for (_, resource) in &tables.resources {
        for call in &resource.calls {
            if let Callee::Resource(id) = &call.to {
                callers.entry(id.as_str()).or_default().push(resource);
                *waiting.entry(resource.id.as_str()).or_default() += 1;
            }
        }
    }
    let all = tables.resources.iter().map(|(_, resource)| resource);
    let mut ready: Vec<&Resource> =
        all.filter(|of| !waiting.contains_key(of.id.as_str())).collect();
    let mut lengths: BTreeMap<&str, usize> = BTreeMap::new();
    while let Some(resource) = ready.pop() {
        let of = |call: &Call| match &call.to {
            Callee::Region(_) => 1,
            Callee::Resource(id) => lengths.get(id.as_str()).map_or(1, |length| length + 1),
        };
        let length = resource.calls.iter().map(of).max().unwrap_or_default();
        lengths.insert(&resource.id, length);
        for caller in callers.remove(resource.id.as_str()).unwrap_or_default() {
            let left = waiting.entry(caller.id.as_str()).or_default();
            *left = left.saturating_sub(1);
            if *left == 0 {
                ready.push(caller);
            }
        }
    }
    lengths
}

/// Warns about calls that have no effect, and objects to those that show the caller another name of the user.
pub(super) fn warn(tables: &Tables<'_>, report: &mut Report<'_>) {
    for (table, caller) in &tables.resources {
        match (caller.exchange_as.is_empty(), caller.calls.is_empty()) {
            (true, false) => {
                let message = "no client may exchange tokens of this resource for these calls";
                let hint = "name the client that represents the service in `exchange_as`";
                report.warning(&table.calls.location, message, Some(hint.to_owned()));
            }
            (false, true) => {
                let message = "`exchange_as` has no effect, because the resource has no `calls`";
                report.warning(&table.exchange_as.location, message, None);
            }
            (true, true) | (false, false) => {}
        }
        for (_, client) in caller.exchange_as.iter().filter_map(|id| tables.client(id.as_str())) {
            warn_of_client(table, caller, client, report);
        }
        for (table, call) in table.calls.items().iter().zip(&caller.calls) {
            warn_of_call(table, caller, call, tables, report);
        }
    }
    warn_of_call_cycle(tables, report);
}

fn warn_of_client(
    table: &At<ResourceTable>,
    caller: &Resource,
    client: &Client,
    report: &mut Report<'_>,
) {
    let location = &table.exchange_as.location;
    if !client.grants.contains(&Grant::TokenExchange) {
        let message = format!("`{}` does not have the grant \"token-exchange\"", client.id);
        report.warning(location, message, None);
    }
    if caller.require_sender_constraint && !client.has_key() {
        let message = format!(
            "`{}` cannot exchange these tokens: they are bound to a key, and it does not \
             authenticate with one",
            client.id
        );
        report.warning(
            location,
            message,
            Some("use `private_key_jwt` or a certificate".to_owned()),
        );
    }
}

fn warn_of_call(
    table: &At<CallTable>,
    caller: &Resource,
    call: &Call,
    tables: &Tables<'_>,
    report: &mut Report<'_>,
) {
    let location = &table.to.location;
    let callee = match &call.to {
        Callee::Resource(id) => resource(tables, id),
        Callee::Region(region) => {
            if tables.borders.iter().all(|(_, rule)| rule.to.region() != Some(region)) {
                let message = format!("no border goes to `{region}`");
                let hint = "add a `[[border]]` to that region".to_owned();
                report.warning(location, message, Some(hint));
            }
            None
        }
    };
    let Some(callee) = callee else { return };
    if !callee.scopes.is_empty() && call.scopes.values().all(Vec::is_empty) {
        let message = "the call gives no scope of the called service, so it gets no token";
        let hint = "write scopes = { \"SCOPE HERE\" = [\"SCOPE THERE\"] }".to_owned();
        report.warning(location, message, Some(hint));
    }
    // The ids are no secret from a caller that has them as `sub`, or for at least as long.
    let knows_ids = caller.provider_subjects.as_ref().is_some_and(|ids| {
        ids.until.is_none_or(|until| callee.migration_end().is_some_and(|end| end <= until))
    });
    let [caller_keeps_ids, callee_keeps_ids] =
        [caller, callee].map(|resource| resource.subject == SubjectForm::Provider);
    if callee.provider_subjects.is_some() && !knows_ids && callee.form == TokenForm::Jwt {
        let message = "the caller can read the person's id at the provider in the token for the \
                       called service";
        let hint = "set token = \"opaque\" for the called service".to_owned();
        report.objection(location, message, Some(hint));
    } else if callee_keeps_ids || callee.form == TokenForm::Opaque {
        // The token shows the caller no pseudonym of the person.
    } else if caller_keeps_ids {
        let message = "the caller has the provider's ids, and can read the pseudonym that the called \
                       service has for the person";
        let hint = "set token = \"opaque\" for the called service".to_owned();
        report.objection(location, message, Some(hint));
    } else if callee.sector != caller.sector {
        let message = "the caller can read the name that the called service has for the person, \
                       because their `sector`s differ";
        let hint = "set token = \"opaque\" for the called service".to_owned();
        report.objection(location, message, Some(hint));
    }
}

/// Warns about services that call each other. A chain of such calls ends after [`CALLS_MAX`].
fn warn_of_call_cycle(tables: &Tables<'_>, report: &mut Report<'_>) {
    let lengths = lengths(tables);
    let is_open = |id: &str| !lengths.contains_key(id);
    let mut at = tables.resources.iter().find(|(_, resource)| is_open(&resource.id));
    let mut seen = BTreeSet::new();
    while let Some((table, resource)) = at {
        if !seen.insert(&resource.id) {
            let message =
                format!("calls lead back to this service; a chain ends after {CALLS_MAX} calls");
            report.warning(&table.calls.location, message, None);
            return;
        }
        let next = resource.calls.iter().find_map(|call| match &call.to {
            Callee::Resource(id) if is_open(id) => Some(id),
            Callee::Resource(_) | Callee::Region(_) => None,
        });
        at = next.and_then(|id| tables.resource(id));
    }
}
