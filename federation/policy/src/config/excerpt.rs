//! What a finding shows of a file: no secrets, and no more than a terminal can show. All work is linear in the
//! length of the line, which can be that of the file.

use std::ops::Range;

/// The last words of keys whose values are secrets.
const SECRET_WORDS: [&str; 4] = ["passphrase", "password", "pin", "secret"];
/// The number of characters that are shown of a longer line.
const EXCERPT_CHARS_MAX: usize = 240;
/// How many of them precede the place of the finding.
const LEADING_CHARS: usize = 60;

/// Ranges of bytes, sorted and without overlaps.
pub(super) struct Covered(Vec<Range<usize>>);

/// The characters of a line, with asterisks in place of what may be a secret.
pub(super) struct MaskedLine(Vec<char>);

/// The part of a line that a finding shows.
pub(super) struct Excerpt {
    pub(super) text: String,
    /// The number of its characters before the caret.
    pub(super) indent: usize,
    /// The number of characters that the caret underlines.
    pub(super) width: usize,
}

impl Covered {
    pub(super) fn new(mut ranges: Vec<Range<usize>>) -> Self {
        ranges.sort_unstable_by_key(|range| range.start);
        ranges.dedup_by(|next, kept| {
            let overlaps = next.start <= kept.end;
            if overlaps {
                kept.end = kept.end.max(next.end);
            }
            overlaps
        });
        Self(ranges)
    }

    /// Returns the characters of a text that begins at the position `start`, the covered ones as asterisks.
    fn mask<'t>(&'t self, text: &'t str, start: usize) -> impl Iterator<Item = char> + 't {
        text.char_indices().map(move |(index, character)| {
            let at = start + index;
            let range = self.0.get(self.0.partition_point(|range| range.end <= at));
            if range.is_some_and(|range| range.contains(&at)) { '*' } else { character }
        })
    }
}

impl MaskedLine {
    /// Masks a line that begins at the position `start`.
    pub(super) fn new(line: &str, start: usize, covered: &Covered) -> Self {
        let line: String = covered.mask(line, start).collect();
        Self(secrets(&line).mask(&line, 0).collect())
    }

    /// Returns the excerpt for a place that follows `before` characters. `marked` is the text of that place.
    pub(super) fn excerpt(&self, before: usize, marked: &str) -> Excerpt {
        let length = self.0.len();
        let last_start = length.saturating_sub(EXCERPT_CHARS_MAX);
        let start = before.saturating_sub(LEADING_CHARS).min(last_start);
        let end = length.min(start + EXCERPT_CHARS_MAX);
        let cut = |is_cut: bool| is_cut.then_some('…');
        let shown = self.0.get(start..end).unwrap_or_default().iter().copied();
        Excerpt {
            text: cut(start > 0).into_iter().chain(shown).chain(cut(end < length)).collect(),
            indent: before - start + usize::from(start > 0),
            width: marked.chars().take(end.saturating_sub(before)).count().max(1),
        }
    }
}

/// Finds what looks like a secret in a line, which need not be valid TOML: the user and password of a URL, and
/// all that follows a key such as `password`. Keys of the schema name files instead.
fn secrets(line: &str) -> Covered {
    let logins = line.match_indices("://").filter_map(|(at, mark)| {
        let start = at + mark.len();
        let authority = line.get(start..)?.split(['"', '\'', ' ', '/', '?']).next()?;
        Some(start..start + authority.rfind('@')?)
    });
    let value = line.match_indices('=').find_map(|(at, _)| {
        let key = line.get(..at)?.trim_end_matches([' ', '\t', '"', '\'']);
        let last_word = key.rsplit(|c: char| !c.is_ascii_alphabetic()).next()?;
        SECRET_WORDS.iter().find(|word| word.eq_ignore_ascii_case(last_word))?;
        let start = line.len() - line.get(at + 1..)?.trim_start().len();
        Some(start..line.trim_end_matches([' ', '}']).len().max(start))
    });
    Covered::new(logins.chain(value).collect())
}

/// Returns a text that cannot control a terminal. It has as many characters as before.
pub(super) fn harmless(text: &str) -> String {
    text.replace('\t', " ").replace(|c: char| c.is_control() && c != '\n', "\u{fffd}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_line_is_cut_around_the_place_and_keeps_its_secrets() {
        let filler = "é".repeat(1_000);
        let line = format!("{filler}wrong{filler} password = {filler}hunter2");
        let masked = MaskedLine::new(&line, 0, &Covered::new(Vec::new()));
        let Excerpt { text, indent, width } = masked.excerpt(1_000, "wrong");
        assert_eq!(text.chars().count(), EXCERPT_CHARS_MAX + 2);
        assert_eq!(text.chars().skip(indent).take(width).collect::<String>(), "wrong");
        let last = masked.excerpt(line.chars().count() - 7, "hunter2");
        assert_eq!(last.text, format!("…{}", "*".repeat(EXCERPT_CHARS_MAX)));
    }
}
