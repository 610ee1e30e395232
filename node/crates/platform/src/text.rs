//! Wording that messages of several crates share.

mod markdown;

use std::fmt::Display;

pub use markdown::markdown;

/// Returns a number with its noun: `1 client`, `2 clients`.
#[must_use]
pub fn count_with_noun<N: Copy + Display + PartialEq + From<u8>>(number: N, noun: &str) -> String {
    let plural = if number == N::from(1) { "" } else { "s" };
    format!("{number} {noun}{plural}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn count_of_one_is_singular() {
        let texts = [0_u64, 1, 2].map(|number| count_with_noun(number, "request"));
        assert_eq!(texts, ["0 requests", "1 request", "2 requests"]);
    }
}
