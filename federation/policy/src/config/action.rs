//! The `action` of a claim rule.

use schemars::JsonSchema;
use serde::Deserialize;

use super::{
    diagnostic::Report,
    key::{At, Key, KeyState, List, Map, names, present},
    scalar::Scalar,
};
use crate::residency::{ClaimAction, ClaimClass, Coarsening, Join};

#[derive(Deserialize, JsonSchema)]
#[serde(untagged)]
pub(super) enum Action {
    Name(ActionName),
    Table(Box<ActionTable>),
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(super) enum ActionName {
    Keep,
    Drop,
    Rename,
    Pseudonymise,
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct ActionTable {
    /// Releases this value instead.
    pub(super) constant: Key<Scalar>,
    /// Maps values of the token to the values that are released. Values that are not listed are
    /// dropped.
    pub(super) map: Key<Map<String>>,
    /// Releases an HMAC under the pairwise key. "subject" links only tokens of the same person.
    /// "region" links all people with the same value, and is refused for the classes contact and
    /// identity.
    pub(super) pseudonymise: Key<Join>,
    /// Releases a less precise value. `age-over`: whether the person is at least `years` old, from
    /// a birth date; a birthday counts from the first of the next month. `year`: the year of a
    /// birth date. `email-domain`: one of `domains`, from a verified /email. `country`: one of
    /// `countries`, from an address or code. `postal-prefix`: one of `prefixes`, from an address or
    /// code. Values that are not in the list become `other`.
    pub(super) coarsen: Key<CoarseningKind>,
    /// For `age-over`.
    #[schemars(range(min = 1, max = 120))]
    pub(super) years: Key<u32>,
    /// For `email-domain`.
    pub(super) domains: Key<List<String>>,
    /// For `country`; without it every two-letter code passes.
    pub(super) countries: Key<List<String>>,
    /// For `postal-prefix`.
    pub(super) prefixes: Key<List<String>>,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(super) enum CoarseningKind {
    AgeOver,
    Country,
    EmailDomain,
    PostalPrefix,
    Year,
}

/// Reads the `action` of a `[[claim]]` table.
pub(super) fn compile(
    action: &At<Action>,
    class: Option<ClaimClass>,
    report: &mut Report<'_>,
) -> Option<ClaimAction> {
    let table = match &action.value {
        Action::Name(ActionName::Drop) => return Some(ClaimAction::Drop),
        Action::Name(ActionName::Keep) => return Some(ClaimAction::Keep),
        Action::Name(ActionName::Pseudonymise) => {
            return Some(ClaimAction::Pseudonymise(Join::Subject));
        }
        Action::Name(ActionName::Rename) => return Some(ClaimAction::Rename),
        Action::Table(table) => table,
    };
    let parameters: [(&KeyState, _, _); 4] = [
        (&table.countries, CoarseningKind::Country, "country"),
        (&table.domains, CoarseningKind::EmailDomain, "email-domain"),
        (&table.prefixes, CoarseningKind::PostalPrefix, "postal-prefix"),
        (&table.years, CoarseningKind::AgeOver, "age-over"),
    ];
    for (key, owner, name) in parameters {
        if key.is_set && table.coarsen.get() != Some(&owner) {
            let message = format!("`{}` is only valid with coarsen = \"{name}\"", key.name);
            report.error(&key.location, message, None);
        }
    }
    let kinds: [&KeyState; 4] = [&table.constant, &table.map, &table.pseudonymise, &table.coarsen];
    if present(&kinds).len() != 1 {
        let hint = format!("write exactly one of {}", names(&kinds));
        report.error(&action.location, "an action must do exactly one thing", Some(hint));
        None
    } else if table.coarsen.is_set {
        coarsen(table, report).map(ClaimAction::Coarsen)
    } else if table.constant.is_set {
        Some(ClaimAction::Constant(table.constant.get()?.into()))
    } else if table.map.is_set {
        map(table.map.at()?, report)
    } else {
        pseudonymise(table, class, report)
    }
}

fn map(map: &At<Map<String>>, report: &mut Report<'_>) -> Option<ClaimAction> {
    if map.is_empty() {
        let hint = "write action = \"drop\" if that is meant".to_owned();
        report.error(&map.location, "an empty map drops every value", Some(hint));
        return None;
    }
    Some(ClaimAction::Map(map.iter().map(|(from, to)| (from.clone(), to.value.clone())).collect()))
}

fn pseudonymise(
    table: &ActionTable,
    class: Option<ClaimClass>,
    report: &mut Report<'_>,
) -> Option<ClaimAction> {
    if table.pseudonymise.cloned()? == Join::Subject {
        return Some(ClaimAction::Pseudonymise(Join::Subject));
    }
    if matches!(class, Some(ClaimClass::Contact | ClaimClass::Identity)) {
        let message = "pseudonymise = \"region\" is not allowed for contact and identity claims: \
                       the pseudonym would identify a person like the value itself";
        let hint = "write action = \"pseudonymise\"".to_owned();
        report.error(&table.pseudonymise.location, message, Some(hint));
        return None;
    }
    Some(ClaimAction::Pseudonymise(Join::Region))
}

fn coarsen(table: &ActionTable, report: &mut Report<'_>) -> Option<Coarsening> {
    match table.coarsen.get()? {
        CoarseningKind::AgeOver => {
            let Some(years) = table.years.cloned() else {
                if !table.years.is_set {
                    let hint = "write { coarsen = \"age-over\", years = 18 }".to_owned();
                    report.error(&table.years.location, "`age-over` needs `years`", Some(hint));
                }
                return None;
            };
            Some(Coarsening::AgeOver { years: u16::try_from(years).ok()? })
        }
        CoarseningKind::Country => {
            countries(table, report).map(|countries| Coarsening::Country { countries })
        }
        CoarseningKind::EmailDomain => {
            let domains = listed(&table.domains, report)?;
            let domains = domains.into_iter().map(|d| d.to_ascii_lowercase()).collect();
            Some(Coarsening::EmailDomain { domains })
        }
        CoarseningKind::PostalPrefix => {
            let prefixes = listed(&table.prefixes, report)?;
            Some(Coarsening::PostalPrefix { prefixes })
        }
        CoarseningKind::Year => Some(Coarsening::Year),
    }
}

fn countries(table: &ActionTable, report: &mut Report<'_>) -> Option<Vec<String>> {
    if table.countries.is_set {
        // Without a list, every country is released. An empty one looks like the opposite.
        listed(&table.countries, report)?;
    }
    let codes = table.countries.texts();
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

fn listed(key: &Key<List<String>>, report: &mut Report<'_>) -> Option<Vec<String>> {
    let values = key.strings();
    if values.is_empty() {
        let message = format!("`{}` is missing or empty: every value would be `other`", key.name);
        report.error(&key.location, message, None);
        return None;
    }
    Some(values)
}
