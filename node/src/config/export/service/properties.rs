//! A file of Java properties, as `java.util.Properties.load` reads it.

use std::collections::BTreeMap;

use serde::Serialize;

/// The column at which comments are wrapped.
const WIDTH: usize = 100;

/// Properties with comments, in the order in which they were added.
#[derive(Debug, Default, Serialize)]
pub(super) struct Properties {
    /// The file. It is ASCII, because the frameworks differ in the encoding that they expect.
    text: String,
    /// The values by key, without escapes.
    properties: BTreeMap<String, String>,
    /// What the reader must do or know beyond these properties. The file has them as comments.
    warnings: Vec<String>,
}

impl Properties {
    /// Begins a paragraph with a comment.
    pub(super) fn comment(&mut self, text: &str) {
        if !self.text.is_empty() {
            self.text.push('\n');
        }
        let mut line = String::from("#");
        for word in text.split_whitespace().map(escape) {
            if line.len() > 1 && line.len() + word.len() >= WIDTH {
                self.push_line(&line);
                line.truncate(1);
            }
            line.push(' ');
            line.push_str(&word);
        }
        self.push_line(&line);
    }

    /// Adds a comment that the command also prints on standard error.
    pub(super) fn warn(&mut self, text: &str) {
        self.comment(&format!("WARNING: {text}"));
        self.warnings.push(text.to_owned());
    }

    /// Adds a property. `key` must need no escapes.
    pub(super) fn set(&mut self, key: &str, value: &str) {
        // Spaces before a value are skipped unless they are escaped.
        let guard = if value.starts_with(' ') { "\\" } else { "" };
        self.push_line(&format!("{key}={guard}{}", escape(value)));
        self.properties.insert(key.to_owned(), value.to_owned());
    }

    pub(super) fn text(&self) -> &str {
        &self.text
    }

    pub(super) fn warnings(&self) -> &[String] {
        &self.warnings
    }

    fn push_line(&mut self, line: &str) {
        self.text.push_str(line);
        self.text.push('\n');
    }
}

/// Escapes backslashes, and all that is not printable ASCII. `=`, `:` and `#` have no meaning in a value.
fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for unit in text.encode_utf16() {
        match u8::try_from(unit) {
            Ok(b'\\') => escaped.push_str("\\\\"),
            Ok(byte @ b' '..=b'~') => escaped.push(char::from(byte)),
            _ => escaped.push_str(&format!("\\u{unit:04x}")),
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_text_can_add_a_property_or_change_its_value() {
        let mut file = Properties::default();
        file.comment("one\nother=1");
        file.set("key", " a\\\nother=\u{e9}\u{1f600}");
        assert_eq!(file.text(), "# one other=1\nkey=\\ a\\\\\\u000aother=\\u00e9\\ud83d\\ude00\n");
    }

    #[test]
    fn every_line_of_a_long_comment_is_a_comment() {
        let mut file = Properties::default();
        file.comment(&"word ".repeat(50));
        assert_eq!(file.text().matches("word").count(), 50);
        assert!(file.text().lines().all(|line| line.starts_with("# ") && line.len() <= WIDTH));
    }
}
