//! The `action` of a claim rule.

use super::{claim::scalar, diagnostic::Report, table::Table};
use crate::residency::{ClaimAction, ClaimClass, Coarsening, Join};

/// Parameters, and the `coarsen` value that uses each.
const PARAMETERS: [(&str, &str); 4] = [
    ("countries", "country"),
    ("domains", "email-domain"),
    ("prefixes", "postal-prefix"),
    ("years", "age-over"),
];

/// Reads the `action` of a `[[claim]]` table.
pub(super) fn compile(
    claim: &Table<'_>,
    class: Option<ClaimClass>,
    report: &mut Report<'_>,
) -> Option<ClaimAction> {
    let raw = claim.raw("action")?;
    if let Some(name) = raw.value.as_str() {
        return match name {
            "drop" => Some(ClaimAction::Drop),
            "keep" => Some(ClaimAction::Keep),
            "pseudonymise" => Some(ClaimAction::Pseudonymise(Join::Subject)),
            "rename" => Some(ClaimAction::Rename),
            _ => None,
        };
    }
    let table = claim.table("action")?;
    let [kind] =
        table.present(&["coarsen", "constant", "map", "pseudonymise"]).try_into().unwrap_or([""]);
    let coarsening = table.text("coarsen").map(|t| t.value);
    for (key, owner) in PARAMETERS {
        if table.has(key) && coarsening.as_deref() != Some(owner) {
            let message = format!("`{key}` is only valid with coarsen = \"{owner}\"");
            report.error(&table.location_of(key), message, None);
        }
    }
    match kind {
        "coarsen" => coarsen(&table, &coarsening?, report).map(ClaimAction::Coarsen),
        "constant" => {
            table.raw("constant").and_then(|r| scalar(r.value)).map(ClaimAction::Constant)
        }
        "map" => map(&table, report),
        "pseudonymise" => pseudonymise(&table, class, report),
        _ => {
            let hint = "write exactly one of constant, map, pseudonymise, coarsen";
            report.error(
                &table.location,
                "an action must do exactly one thing",
                Some(hint.to_owned()),
            );
            None
        }
    }
}

fn map(table: &Table<'_>, report: &mut Report<'_>) -> Option<ClaimAction> {
    let pairs = table.pairs("map");
    if pairs.is_empty() {
        let hint = "write action = \"drop\" if that is meant".to_owned();
        report.error(&table.location_of("map"), "an empty map drops every value", Some(hint));
        return None;
    }
    let pair = |(from, to): (String, super::table::At<&toml::de::DeValue<'_>>)| {
        Some((from, to.value.as_str()?.to_owned()))
    };
    Some(ClaimAction::Map(pairs.into_iter().filter_map(pair).collect()))
}

fn pseudonymise(
    table: &Table<'_>,
    class: Option<ClaimClass>,
    report: &mut Report<'_>,
) -> Option<ClaimAction> {
    if table.text("pseudonymise")?.value == "subject" {
        return Some(ClaimAction::Pseudonymise(Join::Subject));
    }
    if matches!(class, Some(ClaimClass::Contact | ClaimClass::Identity)) {
        let message = "pseudonymise = \"region\" is not allowed for contact and identity claims: \
                       the pseudonym would identify a person like the value itself";
        let hint = "write action = \"pseudonymise\"".to_owned();
        report.error(&table.location_of("pseudonymise"), message, Some(hint));
        return None;
    }
    Some(ClaimAction::Pseudonymise(Join::Region))
}

fn coarsen(table: &Table<'_>, kind: &str, report: &mut Report<'_>) -> Option<Coarsening> {
    match kind {
        "age-over" => {
            let Some(years) = table.integer("years") else {
                if !table.has("years") {
                    let hint = "write { coarsen = \"age-over\", years = 18 }".to_owned();
                    report.error(&table.location, "`age-over` needs `years`", Some(hint));
                }
                return None;
            };
            Some(Coarsening::AgeOver { years: u16::try_from(years).ok()? })
        }
        "country" => countries(table, report).map(|countries| Coarsening::Country { countries }),
        "email-domain" => {
            let domains = listed(table, "domains", report)?;
            let domains = domains.into_iter().map(|d| d.to_ascii_lowercase()).collect();
            Some(Coarsening::EmailDomain { domains })
        }
        "postal-prefix" => {
            let prefixes = listed(table, "prefixes", report)?;
            Some(Coarsening::PostalPrefix { prefixes })
        }
        "year" => Some(Coarsening::Year),
        _ => None,
    }
}

fn countries(table: &Table<'_>, report: &mut Report<'_>) -> Option<Vec<String>> {
    if table.has("countries") {
        // Without a list, every country is released. An empty one looks like the opposite.
        listed(table, "countries", report)?;
    }
    let codes = table.texts("countries");
    let is_code = |c: &str| c.len() == 2 && c.bytes().all(|b| b.is_ascii_uppercase());
    for code in codes.iter().filter(|c| !is_code(&c.value)) {
        let message = format!("`{}` is not a country code of two capital letters", code.value);
        report.error(
            &code.location,
            message,
            Some("use ISO 3166-1 codes, such as \"DE\"".to_owned()),
        );
    }
    codes.into_iter().map(|c| is_code(&c.value).then_some(c.value)).collect()
}

fn listed(table: &Table<'_>, key: &str, report: &mut Report<'_>) -> Option<Vec<String>> {
    let values = table.strings(key);
    if values.is_empty() {
        let message = format!("`{key}` is missing or empty: every value would be `other`");
        report.error(&table.location_of(key), message, None);
        return None;
    }
    Some(values)
}
