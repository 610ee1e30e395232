//! Values in the commands that messages print.
//!
//! An operator pastes such a command, and somebody else may have chosen the value: a team names its clients.

use std::{borrow::Cow, path::Path};

/// `value` as one word of a POSIX shell, in quotation marks only if it needs them.
///
/// A terminal acts on a control character before the shell sees the quotation marks, so each becomes U+FFFD.
#[must_use]
pub fn word(value: &str) -> String {
    let printable = value.replace(char::is_control, "\u{fffd}");
    shlex::try_quote(&printable).map_or_else(|_nul| String::new(), Cow::into_owned)
}

/// A path as one [`word`].
#[must_use]
pub fn path(path: &Path) -> String {
    word(&path.to_string_lossy())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shell_reads_the_word_as_the_value() {
        for value in ["My Regions", "a&b", "$(id)", "it's", "a;b", "", "`x`", "ü"] {
            assert_eq!(shlex::split(&word(value)), Some(vec![value.to_owned()]));
        }
        assert_eq!(word("eu/region.toml"), "eu/region.toml");
        assert!(!word("a\0\n\u{15}b").contains(char::is_control));
    }
}
