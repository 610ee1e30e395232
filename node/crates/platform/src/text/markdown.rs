//! Quotes text for Markdown (CommonMark, with GitHub's tables).

/// Returns a text as Markdown that shows it on one line, in a heading, a paragraph, a list or a table.
///
/// Backticks around a name mark it as code, as in all messages. Nothing else is markup, so the text may contain
/// whatever a user or another region has written.
#[must_use]
pub fn markdown(text: &str) -> String {
    let is_break = |c: char| c.is_control() || matches!(c, '\u{2028}' | '\u{2029}');
    let line = text.replace(is_break, " ");
    let line = line.trim();
    let mut quoted = String::with_capacity(line.len());
    let mut parts = line.split('`');
    push_start(parts.next().unwrap_or_default(), &mut quoted);
    while let Some(name) = parts.next() {
        let after = parts.next();
        // Two backticks in a row would open or close another span.
        if after.is_some() && is_inert(name) && !quoted.ends_with('`') {
            quoted.extend(["`", name, "`"]);
        } else {
            quoted.push_str("\\`");
            push_prose(name, &mut quoted);
            quoted.push_str(if after.is_some() { "\\`" } else { "" });
        }
        push_prose(after.unwrap_or_default(), &mut quoted);
    }
    quoted
}

/// Returns whether a name can stand in a code span, which has no escapes. A table ends its cell at a pipe even
/// there, and a bare URL before the span can swallow the backtick that keeps HTML and links inert.
fn is_inert(name: &str) -> bool {
    !name.is_empty() && !name.contains(['<', '|']) && !name.contains("](")
}

/// Adds the beginning of a line, where a few more characters start a list, a quotation or a rule.
fn push_start(text: &str, quoted: &mut String) {
    let rest = text.trim_start_matches(|c: char| c.is_ascii_digit());
    let number = text.strip_suffix(rest).unwrap_or_default();
    let markers: &[&str] = if number.is_empty() { &["- ", "--", "+ ", ">"] } else { &[". ", ") "] };
    if markers.iter().any(|marker| rest.starts_with(marker)) {
        quoted.extend([number, "\\"]);
        push_prose(rest, quoted);
    } else {
        push_prose(text, quoted);
    }
}

/// Adds text without backticks. People read it in a terminal too, so it escapes only what can be markup.
fn push_prose(text: &str, quoted: &mut String) {
    let mut chars = text.chars().peekable();
    let mut is_after_word = false;
    while let Some(c) = chars.next() {
        let next = chars.peek().copied();
        let is_before_word = next.is_some_and(char::is_alphanumeric);
        match c {
            // A bare URL would swallow a backslash before these two.
            '<' if next != Some(' ') => quoted.push_str("&lt;"),
            '&' if is_before_word || next == Some('#') => quoted.push_str("&amp;"),
            '_' if is_after_word && is_before_word => quoted.push(c),
            '\\' | '*' | '_' | '[' | ']' | '|' | '~' | '#' | '$' => quoted.extend(['\\', c]),
            _ => quoted.push(c),
        }
        is_after_word = c.is_alphanumeric();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ordinary_text_stays_as_it_is() {
        for text in [
            "`/realm_access/roles` (map) as `roles`, in `[[never]]`",
            "us-east at https://us.example/back_channel",
            "1.5 s < 5 s & more",
            "-",
            "-0.5 s",
        ] {
            assert_eq!(markdown(text), text);
        }
    }

    #[test]
    fn markup_stays_text() {
        for (text, quoted) in [
            ("<b>a</b> <!-- &lt;", "&lt;b>a&lt;/b> &lt;!-- &amp;lt;"),
            ("![a](b) *c* _d_ ~e~ $f$", r"!\[a\](b) \*c\* \_d\_ \~e\~ \$f\$"),
            ("a\r\n# b\u{2028}c", r"a  \# b c"),
            (r"a\|b", r"a\\\|b"),
            ("    - a", r"\- a"),
            ("---", r"\---"),
            ("> a", r"\> a"),
            ("12. a", r"12\. a"),
            ("`a|b` `<i>` `[a](b)`", r"\`a\|b\` \`&lt;i>\` \`\[a\](b)\`"),
            ("`a``b` `c", r"`a`\`b\` \`c"),
            ("```sh", r"\`\`\`sh"),
        ] {
            assert_eq!(markdown(text), quoted);
        }
    }
}
