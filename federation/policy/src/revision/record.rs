//! Describes a revision or a candidate for the audit log.

use std::collections::BTreeMap;

use crate::{
    change::{Difference, IrreversibleChange},
    values::{ChangedValue, ConfigValues},
};

/// The maximum number of bytes of text in one record. JSON can make a byte six, and a record has at
/// most 65,000.
const PART_BYTES_MAX: usize = 8 * 1024;

/// Returns a line for each irreversible effect, each changed key, and the text of each changed file
/// with conditions. `values` and `files` are those of the new configuration.
///
/// Other files appear by their fingerprints, because they can contain hashes of secrets.
#[must_use]
pub fn describe_change(
    difference: &Difference,
    irreversible: &[IrreversibleChange],
    values: &ConfigValues,
    files: &BTreeMap<String, String>,
) -> Vec<String> {
    let consented = irreversible
        .iter()
        .map(|change| format!("cannot be undone: {}: {}", change.key, change.effect));
    let mut all = Vec::from_iter(difference.changed.iter().chain(&difference.defaults));
    all.sort_by(|one, other| one.key.cmp(&other.key));
    let keys = all.into_iter().map(|ChangedValue { key, old, new }| {
        let [old, new] = [old, new].map(|value| value.as_deref().unwrap_or("not set"));
        format!("{key}: {old} -> {new}")
    });
    let conditions = values.condition_files();
    let texts = files.iter().filter_map(|(path, text)| {
        let key = format!("content of file {path:?}");
        let is_changed = conditions.contains(&key)
            && difference.changed.iter().any(|changed| changed.key == key);
        is_changed.then(|| format!("text of file {path:?}: {text:?}"))
    });
    consented.chain(keys).chain(texts).map(|line| without_queries(&line)).collect()
}

/// Joins lines, and cuts the text into parts that each fit into a record. Put together, the parts are
/// the whole text.
#[must_use]
pub fn record_parts(lines: &[String]) -> Vec<String> {
    let text = lines.join("; ");
    let mut rest = text.as_str();
    let mut parts = Vec::new();
    while !rest.is_empty() {
        let end = (0..=PART_BYTES_MAX.min(rest.len())).rfind(|end| rest.is_char_boundary(*end));
        let (mut part, mut later) = rest.split_at(end.unwrap_or(rest.len()));
        // A search of the log finds a value only if no cut goes through it.
        if let Some(line_end) = part.rfind("; ").filter(|_| !later.is_empty()) {
            (part, later) = rest.split_at(line_end + "; ".len());
        }
        parts.push(part.to_owned());
        rest = later;
    }
    parts
}

/// Replaces the query of each quoted URL, which may be a secret, as in the address of a client's keys.
#[must_use]
pub fn without_queries(line: &str) -> String {
    let redact = |text: &str| match text.split_once('?') {
        Some((url, _)) if url.starts_with("https://") || url.starts_with("http://") => {
            format!("{url}?…")
        }
        Some(_) | None => text.to_owned(),
    };
    line.split('"').map(redact).collect::<Vec<_>>().join("\"")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_parts_are_the_whole_text() {
        let many =
            (0..2_000).map(|number| format!("client[{number}].id: not set -> {number}")).collect();
        for lines in
            [Vec::new(), vec!["one".to_owned()], many, vec!["€".repeat(9_000), "end".to_owned()]]
        {
            let parts = record_parts(&lines);
            assert_eq!(parts.concat(), lines.join("; "));
            assert!(parts.iter().all(|part| (1..=PART_BYTES_MAX).contains(&part.len())));
            let mut short = lines.iter().filter(|line| line.len() < 100);
            assert!(short.all(|line| parts.iter().any(|part| part.contains(line))));
        }
    }

    #[test]
    fn the_query_of_a_url_is_left_out() {
        let line = r#"keys: "https://a.example/k?sig=old" -> ["http://b/k?sig=new", "why?"]"#;
        assert_eq!(
            without_queries(line),
            r#"keys: "https://a.example/k?…" -> ["http://b/k?…", "why?"]"#
        );
    }
}
