//! Recognises mistakes that concern a file as a whole: its syntax, two regions in one
//! file, and values that `exequatur config new` has left to be replaced.

use std::ops::Range;

use toml::{Spanned, de::DeTable};

use super::{
    diagnostic::{Location, Report},
    nesting::check_nesting,
};

/// The size up to which a file's errors of syntax are all collected. Each byte can be one, and each takes memory.
const RECOVERED_BYTES_MAX: usize = 256 * 1024;

/// The comment at a value that must be replaced.
const PLACEHOLDER: &str = "CHANGE";

/// Parses a file whose first byte the report has at `start`. Returns `None` if an error was reported.
pub(super) fn parse<'s>(
    text: &'s str,
    start: usize,
    report: &mut Report<'_>,
) -> Option<DeTable<'s>> {
    let at = |span: Range<usize>| Location {
        span: start + span.start..start + span.end,
        path: String::new(),
    };
    if let Err(error) = check_nesting(text) {
        let hint = "close the brackets before this place, or remove them".to_owned();
        report.error(&at(error.at..error.at + 1), error.to_string(), Some(hint));
        return None;
    }
    let first = match DeTable::parse(text).map(Spanned::into_inner) {
        Ok(table) => return Some(table),
        Err(first) => first,
    };
    if start == 0 && has_two_regions(text, report) {
        return None;
    }
    let errors = if text.len() > RECOVERED_BYTES_MAX {
        vec![first]
    } else {
        DeTable::parse_recoverable(text).1
    };
    for error in errors {
        report.error(&at(error.span().unwrap_or(0..0)), error.message(), None);
    }
    None
}

/// Reports the second region in a file that cannot be parsed because of it. Returns whether there
/// is one.
fn has_two_regions(text: &str, report: &mut Report<'_>) -> bool {
    let mut headers = lines(text).filter(|(_, line)| code(line).trim() == "[region]");
    let Some((start, line)) = headers.nth(1) else { return false };
    let at = location(start, code(line));
    let hint = "put the second region into a file of its own".to_owned();
    report.error(&at, "this file describes two regions, and can describe one", Some(hint));
    true
}

/// Warns about every value that is marked as a placeholder.
pub(super) fn warn_of_placeholders(text: &str, report: &mut Report<'_>) {
    for (start, line) in lines(text) {
        let Some((code, comment)) = line.rsplit_once('#') else { continue };
        let comment = comment.trim();
        let is_marked = comment == PLACEHOLDER
            || comment.strip_prefix(PLACEHOLDER).is_some_and(|rest| rest.starts_with(':'));
        if is_marked && !code.trim().is_empty() && !code.trim_start().starts_with('#') {
            let hint = format!("replace the value, and remove `{PLACEHOLDER}` from the comment");
            report.warning(&location(start, code), "this value is a placeholder", Some(hint));
        }
    }
}

/// Returns the lines of a text, each with the byte at which it starts.
fn lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut next = 0;
    text.split_inclusive('\n').map(move |line| {
        let start = next;
        next += line.len();
        (start, line)
    })
}

/// Returns a line without its comment.
fn code(line: &str) -> &str {
    line.split('#').next().unwrap_or_default()
}

fn location(start: usize, code: &str) -> Location {
    let span: Range<usize> = start..start + code.trim_end().len();
    Location { span, path: String::new() }
}

#[cfg(test)]
mod tests {
    use super::super::{SourceFile, compile};

    const REGION: &str = "\
[region]
name         = \"eu-central\"
jurisdiction = \"EU\"
issuer       = \"https://eu-central.id.example\"
[listen]
plain_http = true
[keys]
store = \"software\"
software = { file = \"keys\", passphrase_file = \"passphrase\" }
[store]
url = \"sqlite:region.db\"
[[provider]]
name   = \"global\"
preset = \"keycloak\"
audience = [\"a\"]
issuer = \"https://login.example.com/realms/global\"
";

    /// Returns the line and the message of each finding.
    fn findings(region: &str) -> Vec<(usize, String)> {
        let source = |text: &str| SourceFile { name: "x.toml".to_owned(), text: text.to_owned() };
        let compiled = compile(&source(region), None, &|_| Ok(Vec::new()));
        let found = compiled.map_or_else(|found| found, |compiled| compiled.warnings);
        found.into_iter().map(|finding| (finding.line, finding.message)).collect()
    }

    #[test]
    fn two_regions_in_one_file_are_one_finding() {
        let both = format!("{REGION}{}", REGION.replace("eu-central", "us-east"));
        let message = "this file describes two regions, and can describe one".to_owned();
        assert_eq!(findings(&both), [(REGION.lines().count() + 1, message)]);
    }

    #[test]
    fn marked_values_are_reported_as_placeholders() {
        let marked = |comment: &str| {
            let line = "software = { file = \"keys\", passphrase_file = \"passphrase\" }";
            findings(&REGION.replace(line, &format!("{line}{comment}")))
        };
        let found = [(9, "this value is a placeholder".to_owned())];
        for comment in [" # CHANGE", " #CHANGE: the path", " # a # CHANGE"] {
            assert_eq!(marked(comment), found, "{comment}");
        }
        for comment in
            ["", " # CHANGE if a claim differs", " # changed", "\n# CHANGE", "\n# a # CHANGE"]
        {
            assert_eq!(marked(comment), [], "{comment}");
        }
    }
}
