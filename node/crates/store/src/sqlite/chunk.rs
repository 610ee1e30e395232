//! Multi-row statements in a few fixed sizes, so that each is prepared once and reused.
//!
//! SQLite cannot bind arrays, and a statement for every possible number of rows would fill the
//! cache. Rows are therefore split into chunks whose sizes are powers of two.

use std::sync::Arc;

/// The sizes of chunks, largest first. 64 rows of ten columns are well below SQLite's limit of
/// 32,766 bound values.
const SIZES: [usize; 7] = [64, 32, 16, 8, 4, 2, 1];

/// One statement for all chunk sizes.
pub(super) struct ChunkedStatement {
    texts: [Arc<str>; SIZES.len()],
}

impl ChunkedStatement {
    /// Creates the statements. `head` is the part before the rows, such as `INSERT INTO t (a, b)
    /// VALUES`; `tail` is the part after them.
    pub(super) fn new(head: &str, columns: usize, tail: &str) -> Self {
        Self { texts: SIZES.map(|rows| text(head, columns, rows, tail).into()) }
    }

    /// Returns the statements for this number of rows, each with the number of rows that it takes.
    pub(super) fn pieces(&self, rows: usize) -> impl Iterator<Item = (usize, Arc<str>)> {
        let mut left = rows;
        SIZES.iter().zip(&self.texts).flat_map(move |(&size, text)| {
            let times = left / size;
            left %= size;
            std::iter::repeat_n((size, Arc::clone(text)), times)
        })
    }
}

#[cfg(test)]
impl ChunkedStatement {
    pub(super) fn texts(&self) -> impl Iterator<Item = &str> {
        self.texts.iter().map(AsRef::as_ref)
    }
}

/// Returns the statement for a chunk of `rows` rows. Placeholders have no numbers, because SQLite
/// would search its list of numbers for each bound value.
fn text(head: &str, columns: usize, rows: usize, tail: &str) -> String {
    let row = format!("({})", vec!["?"; columns].join(", "));
    format!("{head} {} {tail}", vec![row.as_str(); rows].join(", "))
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn chunks_cover_any_row_count_with_few_statements() {
        let chunked = ChunkedStatement::new("INSERT INTO t (a) VALUES", 1, "");
        for rows in 0..=256 {
            let sizes: Vec<usize> = chunked.pieces(rows).map(|piece| piece.0).collect();
            assert_eq!(sizes.iter().sum::<usize>(), rows);
            assert!(sizes.len() <= rows / 64 + 6, "{rows}");
        }
    }

    #[test]
    fn statement_has_rows_between_prefix_and_suffix() {
        assert_eq!(
            text("INSERT INTO t (a, b) VALUES", 2, 2, "ON CONFLICT DO NOTHING"),
            "INSERT INTO t (a, b) VALUES (?, ?), (?, ?) ON CONFLICT DO NOTHING"
        );
    }
}
