//! The parts of a document, and their form in Markdown and in HTML. Texts are plain, except that
//! backticks enclose a name.

use std::fmt::Write as _;

/// The texts of cells that HTML colours, each with its class.
const COLOURED: [(&str, &str); 3] = [("met", "ok"), ("not met", "bad"), ("not tested", "open")];

/// A part of a document.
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
    /// Markup that only HTML shows.
    Charts(String),
}

impl Block {
    pub(super) fn markdown(&self) -> String {
        let row = |cells: &[String]| {
            let cells: Vec<String> = cells.iter().map(|cell| cell.replace('|', "\\|")).collect();
            format!("| {} |\n", cells.join(" | "))
        };
        let text = match self {
            Self::Heading(text) => format!("## {text}\n"),
            Self::Paragraph(text) => format!("{text}\n"),
            Self::Code(text) => format!("```sh\n{text}\n```\n"),
            Self::List(items) => items.iter().flat_map(|item| ["- ", item, "\n"]).collect(),
            Self::Facts(facts) => {
                facts.iter().flat_map(|(name, fact)| ["- ", name, ": ", fact, "\n"]).collect()
            }
            Self::Table(head, rows) => {
                let rows: String = rows.iter().map(|cells| row(cells)).collect();
                format!("| {} |\n|{}\n{rows}", head.join(" | "), "---|".repeat(head.len()))
            }
            Self::Charts(_) => return String::new(),
        };
        format!("\n{text}")
    }

    pub(super) fn html(&self) -> String {
        let mut html = String::new();
        // Writing to a `String` cannot fail.
        let _ = match self {
            Self::Heading(text) => writeln!(html, "<h2>{text}</h2>"),
            Self::Paragraph(text) => writeln!(html, "<p>{}</p>", inline(text)),
            Self::Code(text) => writeln!(html, "<pre>{}</pre>", escape_markup(text)),
            Self::List(items) => {
                let items: Vec<String> = items.iter().map(|item| inline(item)).collect();
                writeln!(html, "<ul><li>{}</ul>", items.join("\n<li>"))
            }
            Self::Facts(facts) => {
                let rows =
                    facts.iter().map(|(name, fact)| format!("<tr><th>{name}<td>{}", inline(fact)));
                writeln!(html, "<table class=\"facts\">{}</table>", Vec::from_iter(rows).join("\n"))
            }
            Self::Table(head, rows) => {
                let rows = rows
                    .iter()
                    .map(|cells| cells.iter().map(|text| cell(text)).collect::<String>());
                let head = head.join("<th>");
                let rows = Vec::from_iter(rows).join("\n<tr>");
                writeln!(html, "<table><thead><tr><th>{head}<tbody>\n<tr>{rows}</table>")
            }
            Self::Charts(markup) => writeln!(html, "{markup}"),
        };
        html
    }
}

fn cell(text: &str) -> String {
    match COLOURED.iter().find(|(word, _)| *word == text) {
        Some((_, class)) => format!("<td class=\"{class}\">{text}"),
        None => format!("<td>{}", inline(text)),
    }
}

/// Returns a text as HTML, with `code` in place of backticks.
fn inline(text: &str) -> String {
    let parts = text.split('`').map(escape_markup).zip([false, true].into_iter().cycle());
    parts
        .map(|(part, is_name)| if is_name { format!("<code>{part}</code>") } else { part })
        .collect()
}

/// Returns a text for HTML and XML.
pub(super) fn escape_markup(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}
