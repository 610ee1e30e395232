//! Text that another server has written, in our own messages and logs.

/// The maximum length of remote text in an error message.
const SHOWN_CHARS_MAX: usize = 120;

/// Shortens remote text for an error message and replaces characters that could forge a log line.
#[must_use]
pub fn sanitise(text: &str) -> String {
    let visible = |c: char| if c.is_ascii_graphic() || c == ' ' { c } else { '?' };
    text.chars().take(SHOWN_CHARS_MAX).map(visible).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remote_text_cannot_forge_a_log_line() {
        assert_eq!(sanitise("a\r\nb\u{202e}c"), "a??b?c");
        assert_eq!(sanitise(&"x".repeat(1_000)).len(), SHOWN_CHARS_MAX);
    }
}
