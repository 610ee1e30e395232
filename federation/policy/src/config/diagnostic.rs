//! Errors and warnings about a configuration file: location, message and hint.
//!
//! A [`Report`] collects the findings of a region's files, so that a run shows all of them at once.

use std::{collections::BTreeSet, fmt, ops::Range};

use serde::Deserialize;

use super::excerpt::{Covered, Excerpt, MaskedLine, harmless};
use crate::{flows::Place, naming::shortened};

/// The maximum size of a configuration file in bytes. A region with 10,000 clients needs less.
pub const FILE_BYTES_MAX: usize = 4 * 1024 * 1024;
/// The maximum number of findings of one kind in a report. Tables are checked from top to bottom, so the first
/// findings are kept.
pub(super) const FINDINGS_MAX: usize = 100;
/// The maximum number of names that teams can keep at feature level 1 without a list for them.
const UNLISTED_MAX: usize = 2_000;
/// The length in bytes beyond which a message or a hint loses its middle. Only a quoted value makes it so long.
pub(super) const MESSAGE_BYTES_MAX: usize = 1_200;
/// The same for the path of a key.
const PATH_BYTES_MAX: usize = 200;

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
    /// The line of the file, or the part of a long one around the column, with `…` where it is cut. Asterisks
    /// replace values that may be secrets.
    pub excerpt: String,
    /// The number of characters of the excerpt before the caret.
    pub indent: usize,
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
    errors: Findings,
    warnings: Findings,
    /// Values that may be secrets. Asterisks replace them in every excerpt.
    covered: Vec<Range<usize>>,
    // These do not fail the compilation: the caller decides whether they count.
    objections: Findings,
    keys_of_level_2: Findings,
    unlisted: Vec<(Fact, Finding)>,
    conditional: Vec<(Fact, Finding)>,
    facts: BTreeSet<Fact>,
}

/// A finding whose excerpt is not made yet, because a later check can still cover a value in it.
struct Finding {
    severity: Severity,
    at: Location,
    message: String,
    hint: Option<String>,
}

/// The first findings of one kind.
#[derive(Default)]
struct Findings {
    first: Vec<Finding>,
    /// The severity of those that were left out, if any were.
    further: Option<Severity>,
}

/// Something about a configuration that decides whether the next one may replace it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fact {
    /// A team uses a name that this list of `[teams]` lacks.
    Unlisted { key: String, name: String },
    /// A resource lists this id, and no client has it.
    VacantId(String),
    /// The team's file with this path is for the region.
    TeamFile(String),
}

/// What [`CompiledConfig::objections_to_replacing`](super::CompiledConfig::objections_to_replacing) compares.
#[derive(Clone, Debug, Default)]
pub struct Precedents {
    /// The facts of this configuration.
    pub(super) facts: BTreeSet<Fact>,
    /// Objections that do not count at feature level 1 if the configuration in force has their fact.
    pub(super) unlisted: Vec<(Fact, Diagnostic)>,
    /// Objections that count only if it has their fact.
    pub(super) conditional: Vec<(Fact, Diagnostic)>,
}

impl Finding {
    fn new(severity: Severity, at: &Location, message: &str, hint: Option<String>) -> Self {
        Self {
            severity,
            at: Location { span: at.span.clone(), path: shortened(&at.path, PATH_BYTES_MAX) },
            message: shortened(message, MESSAGE_BYTES_MAX),
            hint: hint.map(|hint| shortened(&hint, MESSAGE_BYTES_MAX)),
        }
    }
}

impl Findings {
    fn add(&mut self, severity: Severity, at: &Location, message: &str, hint: Option<String>) {
        if self.first.len() < FINDINGS_MAX {
            self.first.push(Finding::new(severity, at, message, hint));
        } else {
            self.further = Some(severity);
        }
    }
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

    /// Returns the line in which a span begins, from 1, and the bytes of that line with its end.
    fn line(&self, span: &Range<usize>) -> (usize, Range<usize>) {
        let byte = self.bytes(span).start;
        let line = self.line_starts.partition_point(|start| *start <= byte);
        let start = self.line_starts.get(line.saturating_sub(1)).copied().unwrap_or_default();
        (line, start..self.line_starts.get(line).copied().unwrap_or(self.source.text.len()))
    }
}

impl<'s> Report<'s> {
    pub(super) fn new(source: &'s SourceFile) -> Self {
        Self::for_files(IndexedFile::new(source, None, 0), Vec::new())
    }

    fn for_files(region: IndexedFile<'s>, teams: Vec<IndexedFile<'s>>) -> Self {
        Self {
            region,
            teams,
            errors: Findings::default(),
            warnings: Findings::default(),
            covered: Vec::new(),
            objections: Findings::default(),
            keys_of_level_2: Findings::default(),
            unlisted: Vec::new(),
            conditional: Vec::new(),
            facts: BTreeSet::new(),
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
        self.errors.add(Severity::Error, at, &message.into(), hint);
    }

    pub(super) fn warning(
        &mut self,
        at: &Location,
        message: impl Into<String>,
        hint: Option<String>,
    ) {
        self.warnings.add(Severity::Warning, at, &message.into(), hint);
    }

    /// Reports what an earlier release accepted, and this one does not: see
    /// [`CompiledConfig::objections`](super::CompiledConfig::objections). The caller goes on, and compiles the
    /// value with the meaning that it has in stored revisions.
    pub(super) fn objection(
        &mut self,
        at: &Location,
        message: impl Into<String>,
        hint: Option<String>,
    ) {
        self.objections.add(Severity::Error, at, &message.into(), hint);
    }

    /// Reports an objection that a key of feature level 2 would lift. At level 1, it does not count if the
    /// configuration in force has it too.
    pub(super) fn objection_to_unlisted(
        &mut self,
        fact: Fact,
        at: &Location,
        message: &str,
        hint: &str,
    ) {
        if self.unlisted.len() < UNLISTED_MAX {
            self.note(fact.clone());
            self.unlisted
                .push((fact, Finding::new(Severity::Error, at, message, Some(hint.to_owned()))));
        } else {
            self.objections.add(Severity::Error, at, message, Some(hint.to_owned()));
        }
    }

    /// Reports an objection that counts only if the configuration in force has [noted](Self::note) a fact. The
    /// caller reports at most one for each table or file.
    pub(super) fn objection_after(&mut self, fact: Fact, at: &Location, message: &str, hint: &str) {
        self.conditional
            .push((fact, Finding::new(Severity::Error, at, message, Some(hint.to_owned()))));
    }

    pub(super) fn note(&mut self, fact: Fact) {
        self.facts.insert(fact);
    }

    /// Notes a key or value that programs of feature level 1 cannot read.
    pub(super) fn needs_level_2(&mut self, at: &Location) {
        let message =
            "nodes of 0.4 cannot read this, and the federation's feature level still admits them";
        let hint = "update every node, and run `exequatur node raise-level 2`";
        self.keys_of_level_2.add(Severity::Error, at, message, Some(hint.to_owned()));
    }

    /// Returns the [objections](Self::objection) as errors.
    pub(super) fn objections(&self) -> Vec<Diagnostic> {
        let unlisted = self.unlisted.iter().take(FINDINGS_MAX).map(|(_, finding)| finding);
        self.list(&[&self.objections], unlisted)
    }

    /// Returns an error for each key that [needs level 2](Self::needs_level_2).
    pub(super) fn keys_of_level_2(&self) -> Vec<Diagnostic> {
        self.list(&[&self.keys_of_level_2], [])
    }

    pub(super) fn precedents(&self) -> Precedents {
        let rendered = |found: &[(Fact, Finding)]| {
            self.render(found.iter().map(|(fact, finding)| (fact.clone(), finding)).collect())
        };
        Precedents {
            facts: self.facts.clone(),
            unlisted: rendered(&self.unlisted),
            conditional: rendered(&self.conditional),
        }
    }

    /// Hides a value that may be a secret in every excerpt.
    pub(super) fn cover(&mut self, value: Range<usize>) {
        self.covered.push(value);
    }

    pub(super) const fn has_errors(&self) -> bool {
        !self.errors.first.is_empty()
    }

    /// Returns whether further findings of a severity are left out. A loop that searches for hints can then end.
    pub(super) const fn is_full(&self, severity: Severity) -> bool {
        match severity {
            Severity::Error => self.errors.further.is_some(),
            Severity::Warning => self.warnings.further.is_some(),
        }
    }

    /// Returns the line of a location, from 1.
    pub(super) fn line(&self, at: &Location) -> usize {
        self.file(at.span.start).line(&at.span).0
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
    pub(super) fn into_diagnostics(self) -> Vec<Diagnostic> {
        self.list(&[&self.errors, &self.warnings], [])
    }

    /// Returns the findings of some kinds and some more. A last one for each kind says if it has further ones.
    fn list<'f>(
        &self,
        kinds: &[&'f Findings],
        more: impl IntoIterator<Item = &'f Finding>,
    ) -> Vec<Diagnostic> {
        let first = kinds.iter().flat_map(|kind| &kind.first).chain(more);
        let mut listed = self.render(first.map(|finding| ((), finding)).collect());
        for severity in kinds.iter().filter_map(|kind| kind.further) {
            let message = format!("only the first {FINDINGS_MAX} of these are shown");
            let hint = "correct them, and run `exequatur config check` again";
            let last = Finding::new(severity, &Location::FILE, &message, Some(hint.to_owned()));
            listed.extend(self.render(vec![((), &last)]));
        }
        listed.into_iter().map(|((), diagnostic)| diagnostic).collect()
    }

    /// Sorts findings by their places, and adds lines, columns and excerpts. It reads each line once.
    fn render<T>(&self, mut found: Vec<(T, &Finding)>) -> Vec<(T, Diagnostic)> {
        if found.is_empty() {
            return Vec::new();
        }
        found.sort_by_key(|(_, finding)| (finding.at.span.start, finding.severity));
        let covered = Covered::new(self.covered.clone());
        // The position and the characters of the last finding's line, and its byte and column in that line.
        let mut last: Option<(usize, MaskedLine, usize, usize)> = None;
        let mut rendered = Vec::new();
        for (tag, Finding { severity, at, message, hint }) in found {
            let file = self.file(at.span.start);
            let (line, bytes) = file.line(&at.span);
            let start = file.start + bytes.start;
            let whole = file.source.text.get(bytes).unwrap_or_default();
            let text = whole
                .strip_suffix('\n')
                .map_or(whole, |text| text.strip_suffix('\r').unwrap_or(text));
            last.take_if(|(known, ..)| *known != start);
            let (_, masked, byte, before) =
                last.get_or_insert_with(|| (start, MaskedLine::new(text, start, &covered), 0, 0));
            let [from, to] = [at.span.start, at.span.end].map(|at| at.saturating_sub(start));
            let from = whole.floor_char_boundary(from);
            *before += whole.get(*byte..from).unwrap_or_default().chars().count();
            *byte = from;
            let marked = text.get(from..to.min(text.len())).unwrap_or_default();
            let Excerpt { text: excerpt, indent, width } = masked.excerpt(*before, marked);
            let diagnostic = Diagnostic {
                severity: *severity,
                file: file.source.name.clone(),
                line,
                column: *before + 1,
                path: at.path.clone(),
                message: message.clone(),
                hint: hint.clone(),
                excerpt,
                indent,
                width,
            };
            rendered.push((tag, diagnostic));
        }
        rendered
    }

    /// Returns the file that has a position.
    fn file(&self, position: usize) -> &IndexedFile<'s> {
        let following = self.teams.partition_point(|file| file.start <= position);
        following.checked_sub(1).and_then(|index| self.teams.get(index)).unwrap_or(&self.region)
    }
}

impl fmt::Display for Diagnostic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let severity = match self.severity {
            Severity::Error => "error",
            Severity::Warning => "warning",
        };
        writeln!(f, "{severity}: {}", harmless(&self.message))?;
        let number = self.line.to_string();
        let margin = " ".repeat(number.len());
        write!(f, "{margin}--> {}:{}:{}", self.file, self.line, self.column)?;
        if !self.path.is_empty() {
            write!(f, " ({})", harmless(&self.path))?;
        }
        let indent = " ".repeat(self.indent);
        write!(f, "\n{margin} |\n{number} | {}", harmless(&self.excerpt))?;
        write!(f, "\n{margin} | {indent}{}", "^".repeat(self.width))?;
        if let Some(hint) = &self.hint {
            write!(f, "\n{margin} = hint: {}", harmless(hint))?;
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
