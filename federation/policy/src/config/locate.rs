//! Locates values in a file, for the findings of checks outside this crate.

use std::collections::BTreeMap;

use toml::de::{DeTable, DeValue};

use super::{
    diagnostic::{Diagnostic, Location, Severity, SourceFile},
    documents::with_documents,
};

/// A finding about a text value of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ValueFinding<'v> {
    /// The severity.
    pub severity: Severity,
    /// The last part of the key's path, such as `private_key`.
    pub key: &'v str,
    /// The value of the key.
    pub value: &'v str,
    /// The message.
    pub message: String,
    /// A suggestion how to solve the problem.
    pub hint: Option<String>,
}

/// Returns the findings with their locations in the region file, or in a team's file among the public `files`
/// of the revision. A finding about a value that none contains concerns the region file as a whole.
#[must_use]
pub fn locate(
    region: &SourceFile,
    files: &BTreeMap<String, String>,
    findings: Vec<ValueFinding<'_>>,
) -> Vec<Diagnostic> {
    if findings.is_empty() {
        return Vec::new();
    }
    with_documents(region, files, |documents, mut report| {
        for finding in findings {
            let at = documents.files().find_map(|file| in_table(file, &Location::FILE, &finding));
            let at = at.unwrap_or(Location::FILE);
            match finding.severity {
                Severity::Error => report.error(&at, finding.message, finding.hint),
                Severity::Warning => report.warning(&at, finding.message, finding.hint),
            }
        }
        report.into_diagnostics()
    })
}

fn in_table(table: &DeTable<'_>, at: &Location, finding: &ValueFinding<'_>) -> Option<Location> {
    table.iter().find_map(|(key, value)| {
        let at = at.member(key.get_ref(), value.span());
        let text = value.get_ref().as_str();
        if key.get_ref() == finding.key && text == Some(finding.value) {
            return Some(at);
        }
        in_value(value.get_ref(), &at, finding)
    })
}

fn in_value(value: &DeValue<'_>, at: &Location, finding: &ValueFinding<'_>) -> Option<Location> {
    match value {
        DeValue::Table(table) => in_table(table, at, finding),
        DeValue::Array(items) => items.iter().enumerate().find_map(|(index, item)| {
            in_value(item.get_ref(), &at.element(index, item.span()), finding)
        }),
        DeValue::String(_)
        | DeValue::Integer(_)
        | DeValue::Float(_)
        | DeValue::Boolean(_)
        | DeValue::Datetime(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_finding_points_at_its_value() {
        let source = SourceFile {
            name: "eu.toml".to_owned(),
            text:
                "a = { file = \"x\" }\nfile = \"y\"\n[[b]]\n[[b]]\nname = \"x\"\nc.file = \"z\"\n"
                    .to_owned(),
        };
        for (value, location) in [
            ("x", (1, 14, "a.file")),
            ("y", (2, 8, "file")),
            ("z", (6, 10, "b[1].c.file")),
            ("nowhere", (1, 1, "")),
        ] {
            let message = "it does not exist".to_owned();
            let severity = Severity::Error;
            let finding = ValueFinding { severity, key: "file", value, message, hint: None };
            let found = locate(&source, &BTreeMap::new(), vec![finding]).remove(0);
            assert_eq!((found.line, found.column, found.path.as_str()), location, "{value}");
        }
    }
}
