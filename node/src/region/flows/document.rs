//! A document of headings, paragraphs, lists and tables. Its texts mark code with backticks, and have no
//! other markup.

use std::io::{self, Write};

use exequatur_platform::text::markdown;
use minijinja::{Environment, UndefinedBehavior, value::Serde};
use serde::Serialize;
use serde_json::json;

use super::diagram::Diagram;
use crate::output::escape_controls;

#[derive(Serialize)]
pub(super) struct Document {
    pub(super) title: String,
    pub(super) blocks: Vec<Block>,
}

#[derive(Serialize)]
#[serde(tag = "kind", content = "content", rename_all = "kebab-case")]
pub(super) enum Block {
    Heading(String),
    Subheading(String),
    /// The answer to the reader's question.
    Answer(String),
    Text(String),
    List(Vec<String>),
    Table {
        heads: Vec<&'static str>,
        rows: Vec<Row>,
    },
    /// The place of the diagram, which only HTML has.
    Diagram,
}

#[derive(Serialize)]
pub(super) struct Row {
    pub(super) cells: Vec<String>,
    /// True if the row is about a flow that is closed or has expired.
    pub(super) has_ended: bool,
}

impl Block {
    pub(super) fn heading(text: &str) -> Self {
        Self::Heading(text.to_owned())
    }

    pub(super) fn text(text: &str) -> Self {
        Self::Text(text.to_owned())
    }

    pub(super) fn list<'t>(texts: impl IntoIterator<Item = &'t str>) -> Self {
        Self::List(texts.into_iter().map(str::to_owned).collect())
    }

    pub(super) fn table<const N: usize>(
        heads: [&'static str; N],
        rows: impl Iterator<Item = [String; N]>,
    ) -> Self {
        let rows = rows.map(|cells| Row { cells: cells.into(), has_ended: false });
        Self::Table { heads: heads.into(), rows: rows.collect() }
    }
}

impl Document {
    pub(super) fn write_markdown(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "# {}", markdown(&self.title))?;
        for block in &self.blocks {
            match block {
                Block::Heading(text) => writeln!(out, "\n## {}", markdown(text))?,
                Block::Subheading(text) => writeln!(out, "\n### {}", markdown(text))?,
                Block::Answer(text) | Block::Text(text) => writeln!(out, "\n{}", markdown(text))?,
                Block::List(texts) => {
                    writeln!(out)?;
                    texts.iter().try_for_each(|text| writeln!(out, "- {}", markdown(text)))?;
                }
                Block::Table { heads, rows } => {
                    writeln!(out, "\n| {} |\n|{}", heads.join(" | "), "---|".repeat(heads.len()))?;
                    for row in rows {
                        let cells = row.cells.iter().map(|text| markdown(text));
                        writeln!(out, "| {} |", cells.collect::<Vec<_>>().join(" | "))?;
                    }
                }
                Block::Diagram => {}
            }
        }
        Ok(())
    }

    /// Returns a page that needs no other file, and has no script.
    pub(super) fn to_html(&self, diagram: &Diagram) -> Result<String, minijinja::Error> {
        let mut templates = Environment::new();
        templates.set_undefined_behavior(UndefinedBehavior::Strict);
        let values = json!({ "document": self, "diagram": diagram });
        // The extension `.html` makes the library escape every value.
        let page =
            templates.render_named_str("page.html", include_str!("page.html"), Serde(&values))?;
        Ok(escape_controls(&page))
    }
}
