//! Reads the examples of the documentation.

/// A fenced block of a page.
pub struct Block<'a> {
    /// The word after the opening fence, which may be empty.
    pub language: &'a str,
    /// The number of the line with the opening fence, counted from 1.
    pub line: usize,
    /// The text between the fences.
    pub lines: Vec<&'a str>,
}

/// Returns the blocks whose fences are not indented, in the order of the text.
pub fn blocks(text: &str) -> Vec<Block<'_>> {
    let mut found = Vec::new();
    let mut open: Option<Block<'_>> = None;
    for (at, line) in text.lines().enumerate() {
        match (line.strip_prefix("```"), open.take()) {
            (Some(language), None) => {
                open = Some(Block { language: language.trim(), line: at + 1, lines: Vec::new() });
            }
            (Some(_), Some(block)) => found.push(block),
            (None, Some(mut block)) => {
                block.lines.push(line);
                open = Some(block);
            }
            (None, None) => {}
        }
    }
    found
}

/// Whether a line is as shown: `…` stands for anything.
pub fn matches(pattern: &str, line: &str) -> bool {
    let Some((head, rest)) = pattern.split_once('…') else { return pattern == line.trim_end() };
    let Some(mut left) = line.strip_prefix(head) else { return false };
    let mut parts: Vec<&str> = rest.split('…').collect();
    let tail = parts.pop().unwrap_or_default();
    for part in parts {
        let Some((_, after)) = left.split_once(part) else { return false };
        left = after;
    }
    left.ends_with(tail)
}
