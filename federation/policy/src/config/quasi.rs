//! Warns if a service gets several quasi-identifiers: claims that do not identify a person alone,
//! but may do so together. Birth date, sex and postal code are enough for most of a population
//! (Sweeney, "Simple Demographics Often Identify People Uniquely", 2000).

use std::collections::BTreeMap;

use super::{diagnostic::Report, tables::Tables};
use crate::residency::{ClaimAction, ClaimRule, Coarsening};

/// The number of quasi-identifiers in a token that causes a warning.
const TOGETHER: usize = 3;

/// Member names of global tokens, each with the information that it reveals.
const FACTS: [(&str, &str); 22] = [
    ("birth_year", "birth date"),
    ("birthdate", "birth date"),
    ("birthday", "birth date"),
    ("city", "place"),
    ("country", "country"),
    ("ctry", "country"),
    ("department", "department"),
    ("gender", "gender"),
    ("jobtitle", "job"),
    ("job_title", "job"),
    ("locale", "language"),
    ("locality", "place"),
    ("nationality", "nationality"),
    ("postal_code", "postal code"),
    ("postalcode", "postal code"),
    ("region", "place"),
    ("sex", "gender"),
    ("street_address", "place"),
    ("title", "job"),
    ("xms_pl", "language"),
    ("zip", "postal code"),
    ("zoneinfo", "time zone"),
];

/// Warns about each resource and border that gets several kinds of information about the users of
/// one provider.
pub(super) fn check(tables: &Tables<'_>, report: &mut Report<'_>) {
    let resources = tables.resources.iter().map(|(t, r)| (&t.claims.location, &r.claims));
    let borders = tables.borders.iter().map(|(t, r)| (&t.claims.location, &r.claims));
    for (location, claims) in resources.chain(borders) {
        let mut by_provider: BTreeMap<Option<&str>, BTreeMap<&str, &str>> = BTreeMap::new();
        for (_, rule) in tables.rules.iter().filter(|(_, r)| claims.contains(&r.to)) {
            if let Some(fact) = fact(rule) {
                let facts = by_provider.entry(rule.provider.as_deref()).or_default();
                facts.insert(fact, &rule.to);
            }
        }
        let Some(facts) = by_provider.into_values().find(|f| f.len() >= TOGETHER) else { continue };
        let listed: Vec<String> =
            facts.iter().map(|(fact, claim)| format!("{fact} (`{claim}`)")).collect();
        let message =
            format!("together, these claims may identify a person: {}", listed.join(", "));
        let hint = "remove one, or coarsen it further".to_owned();
        report.warning(location, message, Some(hint));
    }
}

/// Returns the information that a rule releases, if any.
fn fact(rule: &ClaimRule) -> Option<&'static str> {
    match &rule.action {
        // `age-over` reveals one bit, and a pseudonym reveals nothing about the value.
        ClaimAction::Coarsen(Coarsening::AgeOver { .. } | Coarsening::EmailDomain { .. })
        | ClaimAction::Constant(_)
        | ClaimAction::Drop
        | ClaimAction::Pseudonymise(_) => None,
        ClaimAction::Coarsen(Coarsening::Country { .. }) => Some("country"),
        ClaimAction::Coarsen(Coarsening::PostalPrefix { .. }) => Some("postal code"),
        ClaimAction::Coarsen(Coarsening::Year) => Some("birth date"),
        ClaimAction::Keep | ClaimAction::Map(_) | ClaimAction::Rename => {
            let names = rule.from.iter().map(|p| p.last_member().to_ascii_lowercase());
            let found = names.filter_map(|n| FACTS.iter().find(|(name, _)| *name == n));
            found.map(|(_, fact)| *fact).next()
        }
    }
}
