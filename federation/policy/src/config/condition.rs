//! `[[condition]]`: Cedar policies that restrict tokens by the situation of a request.

use std::collections::BTreeSet;

use super::{
    Files, client::file_text, diagnostic::Report, region::Tables, shape::LINES_BYTES_MAX,
    table::Table,
};
use crate::conditions::{AttributeType, Conditions, Finding, Source, Vocabulary};

/// Reads all `[[condition]]` tables. `tables` contains the names that the policies can use.
pub(super) fn compile(
    root: &Table<'_>,
    tables: &Tables<'_>,
    files: &Files<'_>,
    report: &mut Report<'_>,
) -> Conditions {
    let mut ids = BTreeSet::new();
    let (mut locations, mut sources) = (Vec::new(), Vec::new());
    for table in root.tables("condition") {
        let key = match table.present(&["file", "policies"]).as_slice() {
            [only] => *only,
            found => {
                let location =
                    found.last().map_or_else(|| table.location.clone(), |k| table.location_of(k));
                let message = "a condition needs exactly one of `file` and `policies`";
                report.error(&location, message, None);
                continue;
            }
        };
        let text = match key {
            "file" => file_text(&table, key, files, report),
            _ => table.text(key),
        };
        let (Some(id), Some(text)) = (table.text("id"), text) else { continue };
        // The length of `policies` was checked with the other keys.
        if key == "file" && text.value.len() > LINES_BYTES_MAX {
            let message = format!("the file is longer than {LINES_BYTES_MAX} bytes");
            report.error(&text.location, message, None);
            continue;
        }
        if !ids.insert(id.value.clone()) {
            let message = format!("two conditions have the id `{}`", id.value);
            report.error(&id.location, message, None);
            continue;
        }
        locations.push((text.location, table.text("file").map(|file| file.value)));
        sources.push(Source { id: id.value, text: text.value });
    }
    // If another table has an error, its names are missing, and every use of them would be another
    // finding.
    let checks_names = !report.has_errors();
    let (conditions, findings) = Conditions::compile(&sources, vocabulary(tables), checks_names);
    for Finding { source, line, is_warning, message, hint } in findings {
        let Some((location, file)) = locations.get(source) else { continue };
        let at = match (file, line) {
            (Some(file), Some(line)) => format!("{file}, line {line}: "),
            (Some(file), None) => format!("{file}: "),
            (None, Some(line)) => format!("line {line} of the policies: "),
            (None, None) => String::new(),
        };
        let message = at + &message;
        if is_warning {
            report.warning(location, message, hint);
        } else {
            report.error(location, message, hint);
        }
    }
    conditions
}

/// Collects the names that policies can use.
fn vocabulary(tables: &Tables<'_>) -> Vocabulary {
    let mut names = Vocabulary::default();
    for (_, rule) in &tables.rules {
        if let Some(of) = AttributeType::of(rule) {
            names.add_attribute(&rule.to, of);
        }
    }
    for (_, import) in &tables.imports {
        for claim in &import.claims {
            // The home region's rule determines the type. It is the same as here for a claim that
            // both regions release.
            names.attributes.entry(claim.clone()).or_insert(AttributeType::TEXTS);
        }
        names.purposes.extend(import.purposes.iter().cloned());
        names.scopes.extend(import.scopes.iter().cloned());
    }
    for (_, transfer) in &tables.transfers {
        names.destinations.insert(transfer.to.as_str().to_owned());
        names.purposes.extend(transfer.purposes.iter().cloned());
        names.scopes.extend(transfer.scopes.iter().cloned());
    }
    for (_, resource) in &tables.resources {
        names.resources.insert(resource.id.clone());
        names.scopes.extend(resource.scopes.iter().cloned());
    }
    names.clients.extend(tables.clients.iter().map(|(_, client)| client.id.to_string()));
    let upstreams = tables.upstreams.iter().flat_map(|(_, compiled)| &compiled.upstreams);
    names.classes.extend(upstreams.flat_map(|upstream| upstream.acr_order.iter().cloned()));
    names
}
