//! Errors and warnings about a configuration file: location, message and hint.
//!
//! A [`Report`] collects the findings of a region's files, so that a run shows all of them at once.

use std::{fmt, ops::Range};

use serde::Deserialize;

use crate::flows::Place;

/// The maximum size of a configuration file in bytes. A region with 10,000 clients needs less.
pub const FILE_BYTES_MAX: usize = 4 * 1024 * 1024;
/// The maximum number of findings in a report. Tables are checked from top to bottom, so the first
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
    /// The name of the file, as given by the caller. A team's file is named from the same directory.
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

/// A location in a file. The positions in a team's file follow those of the file before it in the [`Report`],
/// so the span also says which file is meant.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub(super) struct Location {
    pub(super) span: Range<usize>,
    pub(super) path: String,
}

/// A file of a report.
#[derive(Clone)]
struct IndexedFile<'s> {
    source: &'s SourceFile,
    /// The path of a team's file as a revision has it, or `None` for the region file.
    team: Option<&'s str>,
    /// The position of its first byte.
    start: usize,
    /// The byte of the file at which each line starts.
    line_starts: Vec<usize>,
}

/// The findings of a region's files.
pub(super) struct Report<'s> {
    region: IndexedFile<'s>,
    teams: Vec<IndexedFile<'s>>,
    /// The findings, each with the start of its file.
    diagnostics: Vec<(usize, Diagnostic)>,
    failed: bool,
    /// Values that may be secrets. Asterisks replace them in every excerpt.
    covered: Vec<Range<usize>>,
    objections: Vec<DeferredError>,
    keys_of_level_2: Vec<DeferredError>,
}

/// An error that does not fail the compilation: the caller decides whether it counts.
struct DeferredError {
    at: Location,
    message: String,
    hint: Option<String>,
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

impl<'s> IndexedFile<'s> {
    fn new(source: &'s SourceFile, team: Option<&'s str>, start: usize) -> Self {
        let after_break = |(index, _): (usize, &str)| index + 1;
        let line_starts =
            std::iter::once(0).chain(source.text.match_indices('\n').map(after_break)).collect();
        Self { source, team, start, line_starts }
    }

    /// Returns the bytes of this file that a span means.
    const fn bytes(&self, span: &Range<usize>) -> Range<usize> {
        span.start.saturating_sub(self.start)..span.end.saturating_sub(self.start)
    }

    /// Returns the line and column at which a span begins, from 1.
    fn position(&self, span: &Range<usize>) -> (usize, usize) {
        let byte = self.bytes(span).start;
        let line = self.line_starts.partition_point(|start| *start <= byte);
        let start = self.line_starts.get(line.saturating_sub(1)).copied().unwrap_or_default();
        let before = self.source.text.get(start..byte).unwrap_or_default();
        (line, before.chars().count() + 1)
    }
}

impl<'s> Report<'s> {
    pub(super) fn new(source: &'s SourceFile) -> Self {
        Self::for_files(IndexedFile::new(source, None, 0), Vec::new())
    }

    const fn for_files(region: IndexedFile<'s>, teams: Vec<IndexedFile<'s>>) -> Self {
        Self {
            region,
            teams,
            diagnostics: Vec::new(),
            failed: false,
            covered: Vec::new(),
            objections: Vec::new(),
            keys_of_level_2: Vec::new(),
        }
    }

    /// Returns another report about the same files.
    pub(super) fn without_findings(&self) -> Self {
        Self::for_files(self.region.clone(), self.teams.clone())
    }

    /// Adds a team's file. Returns the position of its first byte, which the caller adds to its spans.
    pub(super) fn add_team_file(&mut self, path: &'s str, source: &'s SourceFile) -> usize {
        let last = self.teams.last().unwrap_or(&self.region);
        // A finding can point to the end of a file.
        let start = last.start + last.source.text.len() + 1;
        self.teams.push(IndexedFile::new(source, Some(path), start));
        start
    }

    /// Returns the paths of the teams' files.
    pub(super) fn team_files(&self) -> impl Iterator<Item = &'s str> {
        self.teams.iter().filter_map(|file| file.team)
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

    /// Reports what an earlier release accepted, and this one does not: see
    /// [`CompiledConfig::objections`](super::CompiledConfig::objections). The caller goes on, and compiles the
    /// value with the meaning that it has in stored revisions.
    #[allow(dead_code)]
    pub(super) fn objection(
        &mut self,
        at: &Location,
        message: impl Into<String>,
        hint: Option<String>,
    ) {
        self.objections.push(DeferredError { at: at.clone(), message: message.into(), hint });
    }

    /// Notes a key or value that programs of feature level 1 cannot read.
    #[allow(dead_code)]
    pub(super) fn needs_level_2(&mut self, at: &Location) {
        let message = "nodes of 0.4 cannot read this, and the federation's feature level still admits them";
        let hint = "update every node, and run `exequatur node raise-level 2`";
        self.keys_of_level_2.push(DeferredError {
            at: at.clone(),
            message: message.to_owned(),
            hint: Some(hint.to_owned()),
        });
    }

    /// Returns the [objections](Self::objection) as errors.
    pub(super) fn objections(&self) -> Vec<Diagnostic> {
        self.as_errors(&self.objections)
    }

    /// Returns an error for each key that [needs level 2](Self::needs_level_2).
    pub(super) fn keys_of_level_2(&self) -> Vec<Diagnostic> {
        self.as_errors(&self.keys_of_level_2)
    }

    fn as_errors(&self, deferred: &[DeferredError]) -> Vec<Diagnostic> {
        if deferred.is_empty() {
            return Vec::new();
        }
        let mut report = Self { covered: self.covered.clone(), ..self.without_findings() };
        for DeferredError { at, message, hint } in deferred {
            report.error(at, message, hint.clone());
        }
        report.into_diagnostics()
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
        self.file(at.span.start).position(&at.span).0
    }

    /// Returns the file and the line of a location.
    pub(super) fn place(&self, at: &Location) -> Place {
        Place { file: self.file(at.span.start).team.map(str::to_owned), line: self.line(at) }
    }

    /// Returns the file and the line of a location, for a message about another file.
    pub(super) fn describe(&self, at: &Location) -> String {
        format!("{}, line {}", self.file(at.span.start).source.name, self.line(at))
    }

    /// Returns the same in brackets after a space if `other` is not in the file of `at`, or else nothing.
    pub(super) fn remark_on_file(&self, other: &Location, at: &Location) -> String {
        if self.is_same_file(other, at) {
            String::new()
        } else {
            format!(" ({})", self.describe(other))
        }
    }

    /// Returns whether a location is in a team's file.
    pub(super) fn is_of_team(&self, at: &Location) -> bool {
        self.file(at.span.start).team.is_some()
    }

    pub(super) fn is_same_file(&self, one: &Location, other: &Location) -> bool {
        self.file(one.span.start).start == self.file(other.span.start).start
    }

    /// Returns the findings in the order of the files and their lines.
    pub(super) fn into_diagnostics(mut self) -> Vec<Diagnostic> {
        let mut found = std::mem::take(&mut self.diagnostics);
        found.sort_by_key(|(start, d)| (*start, d.line, d.column));
        for of_file in found.chunk_by_mut(|one, next| one.0 == next.0) {
            let file = self.file(of_file.first().map_or(0, |(start, _)| *start));
            let covered: Vec<_> = self.covered.iter().map(|span| file.bytes(span)).collect();
            let text = covered_text(&file.source.text, &covered);
            let lines: Vec<&str> = text.lines().collect();
            for (_, diagnostic) in of_file {
                let line = lines.get(diagnostic.line.saturating_sub(1));
                diagnostic.excerpt = line.copied().map(without_secrets).unwrap_or_default();
            }
        }
        found.into_iter().map(|(_, diagnostic)| diagnostic).collect()
    }

    /// Returns the file that has a position.
    fn file(&self, position: usize) -> &IndexedFile<'s> {
        let following = self.teams.partition_point(|file| file.start <= position);
        following.checked_sub(1).and_then(|index| self.teams.get(index)).unwrap_or(&self.region)
    }

    fn add(&mut self, severity: Severity, at: &Location, message: String, hint: Option<String>) {
        // This comes before the limit, so that an error fails the file even if it is not listed.
        self.failed |= severity == Severity::Error;
        if self.diagnostics.len() >= FINDINGS_MAX {
            return;
        }
        let file = self.file(at.span.start);
        let text = &file.source.text;
        let (line, column) = file.position(&at.span);
        let start = file.line_starts.get(line.saturating_sub(1)).copied().unwrap_or_default();
        let shown = text.get(start..).unwrap_or_default().lines().next().unwrap_or_default();
        let marked = text.get(file.bytes(&at.span)).unwrap_or_default();
        let room = shown.chars().count().saturating_sub(column.saturating_sub(1));
        let width = marked.lines().next().unwrap_or_default().chars().count().clamp(1, room.max(1));
        let diagnostic = Diagnostic {
            severity,
            file: file.source.name.clone(),
            line,
            column,
            path: at.path.clone(),
            message,
            hint,
            excerpt: String::new(),
            width,
        };
        let file_start = file.start;
        self.diagnostics.push((file_start, diagnostic));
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
