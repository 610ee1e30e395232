//! Finds the files of teams, and parses each for the region that includes it.
//!
//! Texts are never joined: a file that began with `resources = …` would extend the last table of the file
//! before it.

use std::{collections::BTreeSet, ops::Range};

use exequatur_core::user_text;
use toml::{
    Spanned,
    de::{DeTable, DeValue},
};

use super::{
    check::is_file_content,
    diagnostic::{FILE_BYTES_MAX, Location, Report, SourceFile},
    scalar::Format,
    schema::{Field, find},
    team_table::TEAM,
    whole_file,
};
use crate::naming::{NAME_BYTES_MAX, is_name};

/// What stands for the name of the region in the texts of a team's file.
const REGION_MARK: &str = "{region}";
const EXTENSION: &str = "toml";
/// The keys that take a URL in place of a path.
const URL_KEYS: [&str; 2] = ["attester", "private_key_jwt"];

/// The files of all teams. It is empty for a region without `[teams]`.
#[derive(Default)]
pub(super) struct TeamFolder {
    /// The name of the region that includes the folder.
    pub(super) region: String,
    /// The path of the folder, with `/` at its end.
    path: String,
    /// The files in the order of their names, each with its path as a revision has it.
    files: Vec<(String, SourceFile)>,
}

/// Makes the values of a team's file those that the region file would have in their place.
struct Rewrite<'f> {
    folder: &'f TeamFolder,
    /// The position at which the report has the first byte of the file.
    start: usize,
    /// The paths that are refused.
    outside: Vec<Spanned<String>>,
}

/// Returns whether an entry of the teams' folder is meant as a team's file. The compilation objects to one such
/// as `A.TOML` or `a.toml.txt`, whose tables would be missing.
///
/// Editors keep their copies in hidden entries, in `a.toml~` and in `#a.toml#`, and Kubernetes has `..data`.
#[must_use]
pub fn is_team_file(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    let mut extensions = name.rsplit('.').take(name.matches('.').count()).map(str::trim);
    let is_near = |last: &str| strsim::osa_distance(last, EXTENSION) <= 1;
    !name.starts_with('.')
        && !name.ends_with(['~', '#'])
        && (extensions.next().is_some_and(is_near) || extensions.any(|part| part == EXTENSION))
}

impl TeamFolder {
    /// Reads the folder that `root`, the parsed text of `region`, includes. Returns `None` if an error was
    /// reported: without some file, its clients would count as removed.
    pub(super) fn read(
        region: &SourceFile,
        root: &DeTable<'_>,
        read: &dyn Fn(&str) -> Result<Vec<u8>, String>,
        report: &mut Report<'_>,
    ) -> Option<Self> {
        // The comparison with the schema reports each of these two keys that is missing or invalid.
        let (Some(folder), Some(name)) =
            (setting(root, "teams", "folder"), setting(root, "region", "name"))
        else {
            return Some(Self::default());
        };
        let at = Location { span: folder.span(), path: "teams.folder".to_owned() };
        let path = format!("{}/", folder.get_ref().trim_end_matches('/'));
        let read_text = |path: &str, report: &mut Report<'_>| {
            let text = read(path)
                .and_then(|bytes| user_text::decode(&bytes).map_err(|error| error.to_string()));
            text.map_err(|error| report.error(&at, format!("cannot read `{path}`: {error}"), None))
                .ok()
        };
        let listing = read_text(&path, report)?;
        let (entries, misnamed): (BTreeSet<&str>, BTreeSet<&str>) =
            listing.lines().partition(|entry| entry.ends_with(".toml"));
        for entry in misnamed {
            let message = format!(
                "`{path}{entry}` would be left out, because its name does not end in `.toml`"
            );
            let hint = "rename it if it is a team's file, and otherwise move it out of the folder";
            report.objection(&at, message, Some(hint.to_owned()));
        }
        // Findings name a file as the caller names the region file, so that an editor can open it.
        let directory = region.name.trim_end_matches(|character: char| character != '/');
        let directory = if path.starts_with('/') { "" } else { directory };
        let mut files = Vec::new();
        let mut bytes = region.text.len();
        for entry in &entries {
            if !is_name(entry) || !is_team_file(entry) {
                let message =
                    format!("`{}` cannot be the name of a team's file", entry.escape_debug());
                let hint = format!("use up to {NAME_BYTES_MAX} letters, digits and - _ .");
                report.error(&at, message, Some(hint));
                continue;
            }
            let file = format!("{path}{entry}");
            let Some(text) = read_text(&file, report) else { continue };
            // A stand-in compiles all tables as one file.
            bytes += text.len();
            if bytes > FILE_BYTES_MAX {
                let message = format!(
                    "with `{file}`, the region file and the teams' files are together larger than \
                     {FILE_BYTES_MAX} bytes"
                );
                report.error(&at, message, None);
                return None;
            }
            let source = SourceFile { name: format!("{directory}{file}"), text };
            files.push((file, source));
        }
        let region = name.into_inner().to_owned();
        (files.len() == entries.len()).then_some(Self { region, path, files })
    }

    /// Parses each file, and adds it to the report. Returns `None` if one is not valid TOML, or names a file
    /// outside the folder.
    pub(super) fn parse<'s>(&'s self, report: &mut Report<'s>) -> Option<Vec<DeTable<'s>>> {
        let mut tables = Vec::new();
        for (path, source) in &self.files {
            let start = report.add_team_file(path, source);
            let mut rewrite = Rewrite { folder: self, start, outside: Vec::new() };
            let Some(parsed) = whole_file::parse(&source.text, start, report) else { continue };
            let table = rewrite.table(parsed, &TEAM);
            for file in &rewrite.outside {
                let message = format!(
                    "`{}` is not a path below the teams' folder",
                    file.get_ref().escape_debug()
                );
                let hint = "write a path from this file, such as keys/job.jwks, in which no name begins \
                            with a dot";
                let at = Location { span: file.span(), path: String::new() };
                report.error(&at, message, Some(hint.to_owned()));
            }
            if rewrite.outside.is_empty() {
                tables.push(table);
            }
        }
        (tables.len() == self.files.len()).then_some(tables)
    }
}

/// Returns a valid text of a table of the region file.
fn setting<'t>(root: &'t DeTable<'_>, table: &str, key: &str) -> Option<Spanned<&'t str>> {
    let value = root.get(table)?.get_ref().get(key)?;
    let text = value.get_ref().as_str().filter(|text| Format::Text.fault(text).is_none())?;
    Some(Spanned::new(value.span(), text))
}

impl Rewrite<'_> {
    const fn shift(&self, span: &Range<usize>) -> Range<usize> {
        self.start + span.start..self.start + span.end
    }

    fn table<'s>(&mut self, table: DeTable<'s>, fields: &[Field]) -> DeTable<'s> {
        let entries = table.into_iter().map(|(key, value)| {
            let value = self.value(value, find(fields, key.get_ref()));
            (Spanned::new(self.shift(&key.span()), key.into_inner()), value)
        });
        entries.collect()
    }

    fn value<'s>(
        &mut self,
        value: Spanned<DeValue<'s>>,
        field: Option<&Field>,
    ) -> Spanned<DeValue<'s>> {
        let span = self.shift(&value.span());
        let value = match value.into_inner() {
            DeValue::Table(table) => {
                let fields = field.and_then(|field| field.kind.item().table());
                DeValue::Table(self.table(table, fields.unwrap_or_default()))
            }
            DeValue::Array(items) => {
                DeValue::Array(items.into_iter().map(|item| self.value(item, field)).collect())
            }
            DeValue::String(text) => DeValue::String(self.text(&text, &span, field).into()),
            other @ (DeValue::Integer(_)
            | DeValue::Float(_)
            | DeValue::Boolean(_)
            | DeValue::Datetime(_)) => other,
        };
        Spanned::new(span, value)
    }

    fn text(&mut self, text: &str, span: &Range<usize>, field: Option<&Field>) -> String {
        let text = text.replace(REGION_MARK, &self.folder.region);
        let is_path = field.is_some_and(|field| {
            let is_url = URL_KEYS.contains(&field.name.as_str()) && text.contains("://");
            field.kind.format() == Some(Format::PolicyFile) && !is_url
        });
        // The comparison with the schema refuses the content of a file, and does not show it.
        if !is_path || is_file_content(&text) {
            return text;
        }
        // The command `apply` reads this path, and the revision carries what it finds.
        if text.split('/').any(|name| name.is_empty() || name.starts_with('.')) {
            self.outside.push(Spanned::new(span.clone(), text.clone()));
        }
        format!("{}{text}", self.folder.path)
    }
}
