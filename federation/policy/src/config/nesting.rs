//! Refuses TOML that is nested too deeply, before a parser builds it.
//!
//! The parser limits brackets and dotted keys each by itself, so both together reach thousands of levels, which
//! exhaust the stack. It also goes on after its limit, with an error for each further bracket.

/// The maximum depth of tables and arrays. A region's file needs less than a third of it, and a file of tests
/// also has the claims of a token, which have at most 16 levels.
const DEPTH_MAX: usize = 32;
/// The bytes that end a bare key or value. A quotation mark does not, as in the parser.
const DELIMITERS: &[u8] = b".=,[]{} \t#\r\n";

/// The error for a text that is nested too deeply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the file is nested more than {DEPTH_MAX} levels deep")]
pub struct TooDeep {
    /// The byte at which the limit is passed.
    pub at: usize,
}

/// Checks the depth of a text that need not be valid TOML, in one pass.
///
/// # Errors
/// Its brackets and dotted keys have too many levels together.
pub fn check_nesting(text: &str) -> Result<(), TooDeep> {
    let mut rest = text.trim_start_matches('\u{feff}').as_bytes();
    // For each open bracket: the byte that closes it, and the depth inside it.
    let mut open: Vec<(u8, usize)> = Vec::new();
    // The dots since the last separator, and those of the key whose value follows.
    let (mut dots, mut of_key) = (0, 0);
    while let Some((&byte, after)) = rest.split_first() {
        let at = text.len() - rest.len();
        let depth = open.last().map_or(0, |(_, depth)| *depth);
        let mut next = after;
        match byte {
            b'[' | b'{' => {
                open.push((if byte == b'[' { b']' } else { b'}' }, depth + of_key + 1));
                (dots, of_key) = (0, 0);
            }
            b']' | b'}' => {
                open.pop_if(|(closing, _)| *closing == byte);
                (dots, of_key) = (0, 0);
            }
            b'.' => dots += 1,
            b'=' => (dots, of_key) = (0, dots),
            b',' => (dots, of_key) = (0, 0),
            b'\n' if open.is_empty() => (dots, of_key) = (0, 0),
            b' ' | b'\t' | b'\r' | b'\n' => {}
            b'#' => next = until(after, b"\r\n"),
            b'"' | b'\'' => next = after_string(after, byte),
            _ => next = until(after, DELIMITERS),
        }
        if open.last().map_or(0, |(_, depth)| *depth) + dots > DEPTH_MAX {
            return Err(TooDeep { at });
        }
        rest = next;
    }
    Ok(())
}

/// Returns the bytes from the first of `ends` on.
fn until<'t>(bytes: &'t [u8], ends: &[u8]) -> &'t [u8] {
    let end = bytes.iter().position(|byte| ends.contains(byte));
    end.and_then(|end| bytes.get(end..)).unwrap_or_default()
}

/// Returns what follows a string. `bytes` begin after its first quotation mark.
fn after_string(bytes: &[u8], quote: u8) -> &[u8] {
    let pair = [quote; 2];
    let has_lines = bytes.starts_with(&pair);
    let mut rest = bytes.strip_prefix(&pair).unwrap_or(bytes);
    loop {
        rest = match rest {
            [] => return rest,
            [b'\n', ..] if !has_lines => return rest,
            [b'\\', b'\\' | b'"', after @ ..] if quote == b'"' => after,
            [byte, after @ ..] if *byte == quote && !has_lines => return after,
            [byte, after @ ..] if *byte == quote && after.starts_with(&pair) => {
                // The content may end with one or two quotation marks.
                let marks = after.iter().take(4).take_while(|byte| **byte == quote).count();
                return after.get(marks..).unwrap_or_default();
            }
            [_, after @ ..] => after,
        };
    }
}
