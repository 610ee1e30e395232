//! `[[condition]]`: Cedar policies that restrict tokens by the situation of a request.

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::Deserialize;

use super::{
    diagnostic::Report,
    files::{Files, file_text},
    key::{At, Key, Required},
    scalar::{LINES_BYTES_MAX, Lines, Name, PolicyFile},
    schema::Mark,
    tables::Tables,
};
use crate::{
    client::{Client, Grant},
    conditions::{AttributeType, Conditions, Finding, FleetingFact, Source, Vocabulary, Weight},
};

#[derive(Deserialize, JsonSchema)]
pub(super) struct ConditionTable {
    /// The name of the condition in refusals and comparisons.
    #[schemars(transform = Mark::Id)]
    pub(super) id: Required<Name>,
    /// File with Cedar policies. Write either this or `policies`.
    pub(super) file: Key<PolicyFile>,
    /// Cedar policies. Only `forbid` is accepted. Without an annotation, a policy refuses the
    /// request to which it applies. `@lifetime("5m")` limits the lifetime of the token instead,
    /// `@drop("a b")` removes scopes, and `@acr("CLASS")` and `@max_age("5m")` require a login of
    /// this class or age.
    pub(super) policies: Key<Lines>,
}

/// Reads all `[[condition]]` tables. `tables` contains the names that the policies can use.
pub(super) fn compile(
    conditions: &[At<ConditionTable>],
    tables: &Tables<'_>,
    files: &Files<'_>,
    report: &mut Report<'_>,
) -> Conditions {
    let mut ids = BTreeSet::new();
    let mut locations = Vec::new();
    let mut sources = Vec::new();
    for table in conditions {
        let text = match (table.file.is_set, table.policies.is_set) {
            (true, false) => file_text(&table.file, files, report),
            (false, true) => table.policies.text(),
            (..) => {
                let message = "a condition needs exactly one of `file` and `policies`";
                report.error(&table.policies.location, message, None);
                continue;
            }
        };
        let (Some(id), Some(text)) = (table.id.text(), text) else { continue };
        // The length of `policies` was checked with the other keys.
        if table.file.is_set && text.value.len() > LINES_BYTES_MAX {
            let message = format!("the file is longer than {LINES_BYTES_MAX} bytes");
            report.error(&text.location, message, None);
            continue;
        }
        if !ids.insert(id.value.clone()) {
            let message = format!("two conditions have the id `{}`", id.value);
            report.error(&id.location, message, None);
            continue;
        }
        locations.push((text.location, table.file.string()));
        sources.push(Source { id: id.value, text: text.value });
    }
    // If another table has an error, its names are missing, and every use of them would be another
    // finding.
    let checks_names = !report.has_errors() && !files.is_copy;
    let (conditions, findings) = Conditions::compile(&sources, vocabulary(tables), checks_names);
    for Finding { source, line, weight, message, hint } in findings {
        let Some((location, file)) = locations.get(source) else { continue };
        let at = match (file, line) {
            (Some(file), Some(line)) => format!("{file}, line {line}: "),
            (Some(file), None) => format!("{file}: "),
            (None, Some(line)) => format!("line {line} of the policies: "),
            (None, None) => String::new(),
        };
        let message = at + &message;
        match weight {
            Weight::Error => report.error(location, message, hint),
            Weight::Void => {
                let hint =
                    "it forbids nothing: correct the names after `has`, or remove the policy";
                report.objection(location, message, Some(hint.to_owned()));
            }
            Weight::Warning => report.warning(location, message, hint),
        }
    }
    let mut clients = tables.clients.iter().map(|(_, client)| client);
    if conditions.fleeting().next().is_some()
        && let Some(gateway) = clients.find(|client| exchanges_at_gateway(client, tables))
    {
        for (policy, fact) in conditions.fleeting() {
            let id = policy.name.split('/').next().unwrap_or_default();
            let mut found = sources.iter().zip(&locations);
            let Some((_, (location, _))) = found.find(|(source, _)| source.id == id) else {
                continue;
            };
            let (read, renewal, hint) = describe(fact);
            let message = format!(
                "`{}` reads {read}, so a gateway that exchanges tokens, such as `{}`, causes an exchange, a \
                 signature and an audit record for each active user {renewal}, whatever service the \
                 policy is about",
                policy.name, gateway.id
            );
            report.warning(location, message, Some(hint.to_owned()));
        }
    }
    conditions
}

/// Returns whether a client is a gateway that exchanges tokens. One without routes asks for that in its own file,
/// so only its permissions show it.
fn exchanges_at_gateway(client: &Client, tables: &Tables<'_>) -> bool {
    if !client.routes.is_empty() {
        let mut required = client.routes.iter().map(|route| &route.requirements);
        return required.any(|required| required.exchange || required.border.is_some());
    }
    client.grants.contains(&Grant::TokenExchange)
        && tables.resources.iter().any(|(_, resource)| {
            client.resources.contains(&resource.id) && resource.introspect_as.contains(&client.id)
        })
}

/// Returns the name of a fact, how often it makes a gateway renew its tokens, and what to write instead.
const fn describe(fact: FleetingFact) -> (&'static str, &'static str, &'static str) {
    const COARSER_TIME: &str = "read only `context.time.hour` or `context.time.weekday`";
    match fact {
        FleetingFact::LoginAge => (
            "the age of the login other than in a comparison with a number",
            "in every second",
            "write `context.authentication.age > 3600`, or use `@max_age(\"1h\")`",
        ),
        FleetingFact::Minute => ("the minute of the time", "in every minute", COARSER_TIME),
        FleetingFact::Second => ("the time to the second", "in every second", COARSER_TIME),
        FleetingFact::ViewAge => (
            "`context.view_age`",
            "and each value of that age",
            "set `max_staleness` and `on_stale` of the `[[resource]]` instead",
        ),
    }
}

/// Collects the names that policies can use.
fn vocabulary(tables: &Tables<'_>) -> Vocabulary {
    let mut names = Vocabulary::default();
    for (_, rule) in &tables.rules {
        if let Some(of) = AttributeType::from_rule(rule) {
            names.add_attribute(&rule.to, of);
        }
    }
    for (_, inbound_border) in &tables.inbound_borders {
        for claim in &inbound_border.claims {
            // The home region's rule determines the type. It is the same as here for a claim that
            // both regions release.
            names.attributes.entry(claim.clone()).or_insert(AttributeType::TEXTS);
        }
        names.purposes.extend(inbound_border.purposes.iter().cloned());
        names.scopes.extend(inbound_border.scopes.iter().cloned());
    }
    for (_, border) in &tables.borders {
        names.destinations.insert(border.to.as_str().to_owned());
        names.purposes.extend(border.purposes.iter().cloned());
        names.scopes.extend(border.scopes.iter().cloned());
    }
    for (_, resource) in &tables.resources {
        names.resources.insert(resource.id.clone());
        names.scopes.extend(resource.scopes.iter().cloned());
    }
    names.clients.extend(tables.clients.iter().map(|(_, client)| client.id.to_string()));
    let providers = tables.providers.iter().flat_map(|(_, compiled)| &compiled.providers);
    names.classes.extend(providers.flat_map(|provider| provider.acr_order.iter().cloned()));
    names
}
