//! Text output for a terminal: headings, aligned columns, and colour where the terminal supports
//! it.

use std::io::{self, Write};

/// Maximum length of a line. It fits a terminal of ordinary width.
pub(crate) const COLUMNS: usize = 92;
/// The end of a shortened text.
const CUT: &str = "...";
/// Indentation of the text under a heading.
const INDENT: &str = "   ";

/// The style of a text, if the terminal supports colour.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tone {
    /// Headings.
    Bold,
    /// Secondary text.
    Dim,
    /// Released claims and expected results.
    Good,
    /// Refused tokens and dropped claims.
    Bad,
    /// Any other text.
    Plain,
}

/// A cell of a row, with its text, style and width.
#[derive(Clone, Debug)]
pub(crate) struct Cell<'t> {
    text: &'t str,
    tone: Tone,
    width: usize,
}

/// An output stream with its colour setting.
pub(crate) struct Page<'o> {
    out: &'o mut dyn Write,
    colour: bool,
}

impl<'t> Cell<'t> {
    /// Returns a cell of the given width. Longer text is shortened, unless the cell is the last of
    /// its row.
    pub(crate) const fn new(text: &'t str, tone: Tone, width: usize) -> Self {
        Self { text, tone, width }
    }
}

impl<'o> Page<'o> {
    /// Returns a page that writes to a stream.
    pub(crate) fn new(out: &'o mut dyn Write, colour: bool) -> Self {
        Self { out, colour }
    }

    /// Writes an empty line and a heading.
    pub(crate) fn heading(&mut self, text: &str) -> io::Result<()> {
        let text = self.colourise(text, Tone::Bold);
        writeln!(self.out, "\n{text}")
    }

    /// Writes a secondary line under a heading.
    pub(crate) fn note(&mut self, text: &str) -> io::Result<()> {
        self.row(&[Cell::new(text, Tone::Dim, usize::MAX)])
    }

    /// Writes an empty line.
    pub(crate) fn gap(&mut self) -> io::Result<()> {
        writeln!(self.out)
    }

    /// Writes cells in columns of their widths, separated by two spaces.
    pub(crate) fn row(&mut self, cells: &[Cell<'_>]) -> io::Result<()> {
        let mut line = INDENT.to_owned();
        let last = cells.len().saturating_sub(1);
        for (index, cell) in cells.iter().enumerate() {
            let text =
                if index == last { cell.text.to_owned() } else { cut(cell.text, cell.width) };
            let padding = cell.width.saturating_sub(text.chars().count());
            line.push_str(&self.colourise(&text, cell.tone));
            if index < last {
                line.push_str(&" ".repeat(padding.saturating_add(2)));
            }
        }
        writeln!(self.out, "{}", line.trim_end())
    }

    /// Writes words in lines of at most `COLUMNS` characters. Longer words are broken.
    pub(crate) fn paragraph(&mut self, words: &str, tone: Tone) -> io::Result<()> {
        let room = COLUMNS.saturating_sub(INDENT.len());
        let mut line = String::new();
        for word in words.split(' ').flat_map(|word| pieces(word, room)) {
            if !line.is_empty() && line.chars().count() + 1 + word.chars().count() > room {
                self.row(&[Cell::new(&line, tone, room)])?;
                line.clear();
            }
            if !line.is_empty() {
                line.push(' ');
            }
            line.push_str(word);
        }
        self.row(&[Cell::new(&line, tone, room)])
    }

    /// Writes text without indentation, so that it can be copied.
    pub(crate) fn verbatim(&mut self, text: &str) -> io::Result<()> {
        writeln!(self.out, "{text}")
    }

    pub(crate) fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }

    fn colourise(&self, text: &str, tone: Tone) -> String {
        let code = match tone {
            Tone::Bold => "1",
            Tone::Dim => "2",
            Tone::Good => "32",
            Tone::Bad => "31",
            Tone::Plain => return text.to_owned(),
        };
        if self.colour { format!("\u{1b}[{code}m{text}\u{1b}[0m") } else { text.to_owned() }
    }
}

/// Splits a word into pieces of at most `room` characters.
fn pieces(word: &str, room: usize) -> impl Iterator<Item = &str> {
    let mut rest = Some(word);
    std::iter::from_fn(move || {
        let word = rest?;
        match word.char_indices().nth(room) {
            Some((at, _)) => {
                let (piece, more) = word.split_at(at);
                rest = Some(more);
                Some(piece)
            }
            None => rest.take(),
        }
    })
}

/// Cuts text to `width` characters and removes control characters.
pub(crate) fn cut(text: &str, width: usize) -> String {
    let printable: String = text.chars().filter(|c| !c.is_control()).collect();
    if printable.chars().count() <= width {
        return printable;
    }
    let kept = width.saturating_sub(CUT.len());
    let mut short: String = printable.chars().take(kept).collect();
    short.push_str(CUT);
    short
}

#[cfg(test)]
mod tests {

    use super::*;

    fn printed(colour: bool, print: impl FnOnce(&mut Page<'_>) -> io::Result<()>) -> String {
        let mut out = Vec::new();
        print(&mut Page::new(&mut out, colour)).unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn columns_align_without_trailing_spaces() {
        let text = printed(false, |page| {
            for (name, value) in [("iss", "a"), ("email_verified", "b"), ("x", "")] {
                page.row(&[Cell::new(name, Tone::Plain, 14), Cell::new(value, Tone::Plain, 10)])?;
            }
            Ok(())
        });
        assert_eq!(text, "   iss             a\n   email_verified  b\n   x\n");
    }

    #[test]
    fn colour_changes_no_column() {
        let row = |page: &mut Page<'_>| {
            page.row(&[Cell::new("name", Tone::Good, 8), Cell::new("value", Tone::Dim, 8)])
        };
        let coloured = printed(true, row);
        assert!(coloured.contains("\u{1b}[32mname\u{1b}[0m"), "{coloured:?}");
        let plain: String = coloured
            .split('\u{1b}')
            .map(|part| {
                part.strip_prefix('[').and_then(|p| p.split_once('m')).map_or(part, |p| p.1)
            })
            .collect();
        assert_eq!(plain, printed(false, row));
    }

    #[test]
    fn long_value_is_marked_as_truncated() {
        assert_eq!(cut("abcdefghij", 10), "abcdefghij");
        assert_eq!(cut("abcdefghijk", 10), "abcdefg...");
        assert_eq!(cut("ümlaute stehen hier", 10), "ümlaute...");
    }

    #[test]
    fn control_characters_are_not_printed() {
        assert_eq!(cut("a\u{1b}[2Jb\nc", 20), "a[2Jbc");
    }

    #[test]
    fn a_word_that_is_longer_than_a_line_is_broken_and_loses_no_letter() {
        let word = "0123456789".repeat(20);
        let text = printed(false, |page| page.paragraph(&format!("of {word} end"), Tone::Plain));
        assert!(text.lines().all(|line| line.len() <= COLUMNS), "{text}");
        assert_eq!(text.split_whitespace().collect::<String>(), format!("of{word}end"));
    }

    #[test]
    fn a_paragraph_is_filled_and_loses_no_word() {
        let words = "word ".repeat(60);
        let text = printed(false, |page| page.paragraph(words.trim(), Tone::Plain));
        assert!(text.lines().all(|line| line.len() <= COLUMNS), "{text}");
        assert_eq!(text.split_whitespace().count(), 60);
    }
}
