//! Results on standard output: text for people, or one JSON object for programs.

use std::{
    io::{self, Write},
    time::Duration,
};

use clap::ValueEnum;
pub(crate) use exequatur_admin_api::status::text::format_duration;
pub(crate) use exequatur_platform::text::count_with_noun;
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use serde::Serialize;

use super::CliError;

/// Format of the results.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// One JSON object.
    Json,
    /// Text for people.
    Text,
}

/// The destination of a command's result.
pub struct Output<'a> {
    format: Format,
    out: &'a mut dyn Write,
}

impl<'a> Output<'a> {
    /// Creates an output with a format.
    pub fn new(format: Format, out: &'a mut dyn Write) -> Self {
        Self { format, out }
    }

    /// Returns the requested format.
    #[must_use]
    pub const fn format(&self) -> Format {
        self.format
    }

    /// Returns the stream, for results that appear piece by piece.
    pub fn stream(&mut self) -> &mut dyn Write {
        self.out
    }

    /// Writes `value` as one JSON object, or calls `text` for the text format.
    pub fn result<T: Serialize>(
        &mut self,
        value: &T,
        text: impl FnOnce(&mut dyn Write) -> io::Result<()>,
    ) -> Result<(), CliError> {
        self.write(value, text).map_err(|error| CliError::from_output_error(&error))
    }

    /// Writes a result that has only one format.
    pub fn text(
        &mut self,
        text: impl FnOnce(&mut dyn Write) -> io::Result<()>,
    ) -> Result<(), CliError> {
        let written = text(self.out).and_then(|()| self.out.flush());
        written.map_err(|error| CliError::from_output_error(&error))
    }

    /// Writes a result like [`Self::result`], but returns the error of the stream.
    pub fn write<T: Serialize>(
        &mut self,
        value: &T,
        text: impl FnOnce(&mut dyn Write) -> io::Result<()>,
    ) -> io::Result<()> {
        match self.format {
            Format::Json => {
                serde_json::to_writer(&mut *self.out, value)?;
                writeln!(self.out)?;
            }
            Format::Text => {
                let mut written = Vec::new();
                text(&mut written)?;
                self.out
                    .write_all(escape_controls(&String::from_utf8_lossy(&written)).as_bytes())?;
            }
        }
        self.out.flush()
    }
}

/// Escapes the characters with which a text from elsewhere could control the terminal, or reorder
/// what it shows. Line feeds and tabs stay.
pub(crate) fn escape_controls(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        let is_layout = matches!(
            c,
            '\u{61c}' | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{2069}'
        );
        if is_layout || (c.is_control() && c != '\n' && c != '\t') {
            escaped.extend(c.escape_unicode());
        } else {
            escaped.push(c);
        }
    }
    escaped
}

/// Returns a display like [`progress_bar`] for a step of unknown length. It counts the time by itself.
pub(crate) fn spinner(doing: &'static str) -> ProgressBar {
    let style = ProgressStyle::with_template("{spinner} {msg}, {elapsed} so far");
    let style = style.unwrap_or_else(|_| ProgressStyle::default_spinner());
    let spinner = ProgressBar::new_spinner().with_style(style).with_message(doing);
    let spinner = spinner.with_finish(ProgressFinish::AndClear);
    if !spinner.is_hidden() {
        spinner.enable_steady_tick(Duration::from_millis(200));
    }
    spinner
}

/// Returns a bar on standard error, which is hidden unless that is a terminal. Dropping it clears it.
pub(crate) fn progress_bar(doing: &'static str) -> ProgressBar {
    let style = ProgressStyle::with_template("{msg} {wide_bar} {percent} %, {eta} left");
    let style = style.unwrap_or_else(|_| ProgressStyle::default_bar());
    ProgressBar::new(0).with_style(style).with_message(doing).with_finish(ProgressFinish::AndClear)
}
