//! Errors and warnings about a configuration file: location, message and hint.
//!
//! A [`Report`] collects the findings of one file, so that a run shows all of them at once.

use std::{fmt, ops::Range};

use serde::Deserialize;

/// The maximum number of findings for a file. Tables are checked from top to bottom, so the first
/// findings are kept.
const FINDINGS_MAX: usize = 500;
/// The last words of keys whose values are secrets.
const SECRET_WORDS: [&str; 4] = ["passphrase", "password", "pin", "secret"];

/// A configuration file that was read.
#[derive(Clone, Debug)]
pub struct SourceFile {
    /// The name of the file, for messages.
    pub name: String,
    /// The content of the file.
    pub text: String,
}

/// An error or warning about a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Diagnostic {
    /// The severity, which says whether the file can still be used.
    pub severity: Severity,
    /// The name of the file, as given by the caller.
    pub file: String,
    /// The line, from 1.
    pub line: usize,
    /// The column in characters, from 1.
    pub column: usize,
    /// The path of the key, such as `client[2].auth`. It is empty for the file as a whole.
    pub path: String,
    /// The message.
    pub message: String,
    /// A suggestion how to solve the problem.
    pub hint: Option<String>,
    /// The line of the file. Asterisks replace values that may be secrets.
    pub excerpt: String,
    /// The number of characters that the caret underlines.
    pub width: usize,
}

/// The severity of a finding. Errors sort before warnings.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// The file cannot be used.
    Error,
    /// The file can be used, but probably contains a mistake.
    Warning,
}

/// A location in a file.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub(super) struct Location {
    pub(super) span: Range<usize>,
    pub(super) path: String,
}

/// The findings of one file.
pub(super) struct Report<'s> {
    source: &'s SourceFile,
    /// The byte at which each line starts.
    line_starts: Vec<usize>,
    diagnostics: Vec<Diagnostic>,
    failed: bool,
    /// Values that may be secrets. Asterisks replace them in every excerpt.
    covered: Vec<Range<usize>>,
}

impl Location {
    /// The file as a whole.
    pub(super) const FILE: Self = Self { span: 0..0, path: String::new() };

    /// Returns a location in the table at this one.
    pub(super) fn member(&self, key: &str, span: Range<usize>) -> Self {
        let dot = if self.path.is_empty() { "" } else { "." };
        Self { span, path: format!("{}{dot}{key}", self.path) }
    }

    /// Returns a location in the array at this one.
    pub(super) fn element(&self, index: usize, span: Range<usize>) -> Self {
        Self { span, path: format!("{}[{index}]", self.path) }
    }
}

impl<'s> Report<'s> {
    pub(super) fn new(source: &'s SourceFile) -> Self {
        let after_break = |(index, _): (usize, &str)| index + 1;
        let line_starts =
            std::iter::once(0).chain(source.text.match_indices('\n').map(after_break)).collect();
        Self { source, line_starts, diagnostics: Vec::new(), failed: false, covered: Vec::new() }
    }

    pub(super) fn error(
        &mut self,
        at: &Location,
        message: impl Into<String>,
        hint: Option<String>,
    ) {
        self.add(Severity::Error, at, message.into(), hint);
    }

    pub(super) fn warning(
        &mut self,
        at: &Location,
        message: impl Into<String>,
        hint: Option<String>,
    ) {
        self.add(Severity::Warning, at, message.into(), hint);
    }

    /// Hides a value that may be a secret in every excerpt.
    pub(super) fn cover(&mut self, value: Range<usize>) {
        self.covered.push(value);
    }

    pub(super) const fn has_errors(&self) -> bool {
        self.failed
    }

    /// Returns the line of a location, from 1.
    pub(super) fn line(&self, at: &Location) -> usize {
        self.position(at.span.start).0
    }

    /// Returns the findings in the order of the file.
    pub(super) fn into_diagnostics(mut self) -> Vec<Diagnostic> {
        let lines: Vec<String> =
            covered_text(&self.source.text, &self.covered).lines().map(str::to_owned).collect();
        for diagnostic in &mut self.diagnostics {
            let line = lines.get(diagnostic.line.saturating_sub(1));
            diagnostic.excerpt = line.map(|line| without_secrets(line)).unwrap_or_default();
        }
        self.diagnostics.sort_by_key(|d| (d.line, d.column));
        self.diagnostics
    }

    /// Returns the line and column of a byte, from 1.
    fn position(&self, byte: usize) -> (usize, usize) {
        let line = self.line_starts.partition_point(|start| *start <= byte);
        let start = self.line_starts.get(line.saturating_sub(1)).copied().unwrap_or_default();
        let before = self.source.text.get(start..byte).unwrap_or_default();
        (line, before.chars().count() + 1)
    }

    fn add(&mut self, severity: Severity, at: &Location, message: String, hint: Option<String>) {
        // This comes before the limit, so that an error fails the file even if it is not listed.
        self.failed |= severity == Severity::Error;
        if self.diagnostics.len() >= FINDINGS_MAX {
            return;
        }
        let text = &self.source.text;
        let (line, column) = self.position(at.span.start);
        let start = self.line_starts.get(line.saturating_sub(1)).copied().unwrap_or_default();
        let shown = text.get(start..).unwrap_or_default().lines().next().unwrap_or_default();
        let marked = text.get(at.span.clone()).unwrap_or_default();
        let room = shown.chars().count().saturating_sub(column.saturating_sub(1));
        let width = marked.lines().next().unwrap_or_default().chars().count().clamp(1, room.max(1));
        self.diagnostics.push(Diagnostic {
            severity,
            file: self.source.name.clone(),
            line,
            column,
            path: at.path.clone(),
            message,
            hint,
            excerpt: String::new(),
            width,
        });
    }
}

/// Returns the text with an asterisk in place of every covered character.
fn covered_text(text: &str, covered: &[Range<usize>]) -> String {
    let shown = |(index, c): (usize, char)| {
        let hidden = c != '\n' && covered.iter().any(|range| range.contains(&index));
        if hidden { '*' } else { c }
    };
    text.char_indices().map(shown).collect()
}

/// Covers what looks like a secret in a line, which need not be valid TOML: the user and password of
/// a URL, and all that follows a key such as `password`. Keys of the schema name files instead.
fn without_secrets(line: &str) -> String {
    let logins = line.match_indices("://").filter_map(|(at, mark)| {
        let start = at + mark.len();
        let url = line.get(start..)?.split(['"', '\'', ' ']).next()?;
        Some(start..start + url.split(['/', '?']).next()?.rfind('@')?)
    });
    let values = line.match_indices('=').filter_map(|(at, _)| {
        let key = line.get(..at)?.trim_end_matches([' ', '\t', '"', '\'']).to_ascii_lowercase();
        let last_word = key.rsplit(|c: char| !c.is_ascii_alphabetic()).next()?;
        let start = line.len() - line.get(at + 1..)?.trim_start().len();
        let end = line.trim_end_matches([' ', '}']).len();
        SECRET_WORDS.contains(&last_word).then_some(start..end)
    });
    covered_text(line, &logins.chain(values).collect::<Vec<_>>())
}

impl fmt::Display for Diagnostic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let severity = match self.severity {
            Severity::Error => "error",
            Severity::Warning => "warning",
        };
        writeln!(f, "{severity}: {}", self.message)?;
        let number = self.line.to_string();
        let margin = " ".repeat(number.len());
        write!(f, "{margin}--> {}:{}:{}", self.file, self.line, self.column)?;
        if !self.path.is_empty() {
            write!(f, " ({})", self.path)?;
        }
        let indent = " ".repeat(self.column.saturating_sub(1));
        write!(f, "\n{margin} |\n{number} | {}", self.excerpt.replace('\t', " "))?;
        write!(f, "\n{margin} | {indent}{}", "^".repeat(self.width))?;
        if let Some(hint) = &self.hint {
            write!(f, "\n{margin} = hint: {hint}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::naming::meant;

    #[test]
    fn a_finding_shows_its_line_and_a_caret() {
        let source = SourceFile {
            name: "eu.toml".to_owned(),
            text: "a = 1\npubilc = \"é\" # ü\n".to_owned(),
        };
        let mut report = Report::new(&source);
        let at = Location { span: 6..12, path: "listen.pubilc".to_owned() };
        report.error(&at, "unknown key `pubilc`", meant("pubilc", &["public", "peer"]));
        let text = report.into_diagnostics()[0].to_string();
        let expected = "error: unknown key `pubilc`\n --> eu.toml:2:1 (listen.pubilc)\n  |\n\
                        2 | pubilc = \"é\" # ü\n  | ^^^^^^\n  = hint: did you mean `public`?";
        assert_eq!(text, expected);
    }

    #[test]
    fn possible_secrets_are_masked_in_findings() {
        let source = SourceFile { name: "x".to_owned(), text: "a = \"hunter2\"; b".to_owned() };
        let mut report = Report::new(&source);
        let location = |span| Location { span, path: String::new() };
        report.error(&location(0..1), "unknown key", None);
        report.cover(4..13);
        report.error(&location(15..16), "unknown key", None);
        let shown: Vec<String> = report.into_diagnostics().into_iter().map(|d| d.excerpt).collect();
        assert_eq!(shown, ["a = *********; b", "a = *********; b"]);
    }
}
