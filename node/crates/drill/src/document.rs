//! The parts of a document, and their form in Markdown. `report.html` has their form in HTML. Texts are
//! plain, except that backticks enclose a name.

use exequatur_platform::text::markdown;
use minijinja::{Environment, UndefinedBehavior, value::Serde};
use serde::Serialize;
use serde_json::Value;

/// A part of a document.
#[derive(Serialize)]
#[serde(tag = "kind", content = "content", rename_all = "snake_case")]
pub(super) enum Block {
    Heading(&'static str),
    Paragraph(String),
    /// Commands, one a line.
    Code(&'static str),
    List(Vec<String>),
    /// Names with their values.
    Facts(Vec<(&'static str, String)>),
    /// The head and the rows.
    Table(Vec<&'static str>, Vec<Vec<String>>),
    /// The place of the charts, which only HTML shows.
    Charts,
}

impl Block {
    pub(super) fn markdown(&self) -> String {
        let row = |cells: &[String]| {
            let cells: Vec<String> = cells.iter().map(|cell| markdown(cell)).collect();
            format!("| {} |\n", cells.join(" | "))
        };
        let bullet = |text: &str| format!("- {}\n", markdown(text));
        let text = match self {
            Self::Heading(text) => format!("## {text}\n"),
            Self::Paragraph(text) => format!("{}\n", markdown(text)),
            Self::Code(text) => format!("```sh\n{text}\n```\n"),
            Self::List(items) => items.iter().map(|item| bullet(item)).collect(),
            Self::Facts(facts) => {
                facts.iter().map(|(name, fact)| bullet(&format!("{name}: {fact}"))).collect()
            }
            Self::Table(head, rows) => {
                let rows: String = rows.iter().map(|cells| row(cells)).collect();
                format!("| {} |\n|{}\n{rows}", head.join(" | "), "---|".repeat(head.len()))
            }
            Self::Charts => return String::new(),
        };
        format!("\n{text}")
    }
}

/// Fills in a template. The extensions `.html` and `.xml` of `name` make the library escape every value.
pub(super) fn render(name: &str, source: &str, values: &Value) -> Result<String, minijinja::Error> {
    let mut templates = Environment::new();
    templates.set_undefined_behavior(UndefinedBehavior::Strict);
    templates.add_filter("ln", |value: f64| value.ln());
    Ok(templates.render_named_str(name, source, Serde(values))? + "\n")
}
