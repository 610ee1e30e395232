//! The one reader of ids: CSV (RFC 4180) with one column and no header, as databases and spreadsheets
//! export it.
//!
//! Every text has a pseudonym and can be blocked, so a misread id would go unnoticed. A line that may mean
//! two things is therefore refused. No message quotes a line, because that may be a person's id.

use std::{
    fmt,
    io::{self, BufRead, Cursor, Read as _, SeekFrom},
    path::Path,
};

use csv::{Position, StringRecord};
use exequatur_admin_api::PersonalText;
use exequatur_core::user_text::DecodedStream;
use zeroize::Zeroizing;

use crate::{CliError, Exit, token::read_value_file};

/// The maximum length of a line in bytes. The longest id is that of a service, with 2 KiB.
const LINE_BYTES_MAX: usize = 8 * 1024;
/// The last words of the usual names of a column of ids.
const COLUMN_NAMES: [&str; 15] = [
    "email",
    "guid",
    "id",
    "ids",
    "objectid",
    "oid",
    "pseudonym",
    "sub",
    "subject",
    "uid",
    "upn",
    "user",
    "userid",
    "username",
    "uuid",
];

/// What is wrong with a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum IdFault {
    Columns,
    Encoding,
    Header,
    Invisible,
    Long(usize),
    NoValue,
    Number,
    Padded,
    Quotes,
}

/// A line that is no id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BadLine {
    number: u64,
    fault: IdFault,
}

impl fmt::Display for BadLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {} ", self.number)?;
        f.write_str(match self.fault {
            IdFault::Columns => {
                "has a second column: export only the ids. If the id has a comma or a semicolon, put it \
                 into double quotation marks"
            }
            IdFault::Encoding => "is neither UTF-8 nor UTF-16 with a byte order mark: save the file as UTF-8",
            IdFault::Header => "looks like a header: remove it. If it is an id, move it to the end of the list",
            IdFault::Invisible => "has an invisible character",
            IdFault::Long(max) => return write!(f, "is longer than {max} bytes"),
            IdFault::NoValue => "is a comment, a missing value or the frame of a table: remove it",
            IdFault::Number => "is a number that a spreadsheet has rounded or reformatted: export the column as text",
            IdFault::Padded => "has white space at an end, inside its quotation marks",
            IdFault::Quotes => {
                "has other quotation marks than a pair of double ones. If they belong to the id, put it \
                 into double ones, and write each `\"` in it twice"
            }
        })
    }
}

/// The ids of an input. Empty lines are left out.
pub(super) struct Ids<R> {
    input: DecodedStream<R>,
    /// Parses one line at a time. On the whole input, an open quotation mark would take all further lines
    /// into one id, without a limit.
    parser: csv::Reader<Cursor<Vec<u8>>>,
    /// The buffer never grows, so no reallocation leaves a copy of an id that is not zeroed.
    line: Zeroizing<Vec<u8>>,
    id_bytes_max: usize,
    /// The number of the last line that was read, from 1.
    number: u64,
    count: u64,
    /// The first id, until the next one shows whether it is a header.
    first: Option<(u64, PersonalText)>,
    has_ended: bool,
}

impl<R: BufRead> Ids<R> {
    pub(super) fn new(input: R, id_bytes_max: usize) -> Self {
        let line = Cursor::new(Vec::with_capacity(LINE_BYTES_MAX));
        Self {
            input: DecodedStream::new(input),
            parser: csv::ReaderBuilder::new().has_headers(false).flexible(true).from_reader(line),
            line: Zeroizing::new(Vec::with_capacity(LINE_BYTES_MAX + 1)),
            id_bytes_max,
            number: 0,
            count: 0,
            first: None,
            has_ended: false,
        }
    }

    /// Returns the next id, or a line that is none. A header is reported in the place of the id after it.
    pub(super) fn read(&mut self) -> io::Result<Option<Result<PersonalText, BadLine>>> {
        let Some(read) = self.read_line()? else { return Ok(None) };
        self.count += 1;
        let first = self.first.take();
        Ok(Some(match (read, first) {
            (Err(fault), _) => Err(BadLine { number: self.number, fault }),
            (Ok(id), Some((number, first))) if is_header(first.expose(), id.expose()) => {
                Err(BadLine { number, fault: IdFault::Header })
            }
            (Ok(id), Some(_) | None) => {
                self.first = (self.count == 1).then(|| (self.number, id.clone()));
                Ok(id)
            }
        }))
    }

    /// Returns the first line, if it is the name of a column and no other has been read. That is the export
    /// of an empty table.
    pub(super) fn lone_header(&self) -> Option<BadLine> {
        let (number, first) = self.first.as_ref()?;
        is_column_name(first.expose())
            .then_some(BadLine { number: *number, fault: IdFault::Header })
    }

    fn read_line(&mut self) -> io::Result<Option<Result<PersonalText, IdFault>>> {
        while !self.has_ended {
            self.line.clear();
            let mut input = (&mut self.input).take(LINE_BYTES_MAX as u64 + 1);
            let length = input.read_until(b'\n', &mut self.line)?;
            self.number += 1;
            // The rest of an overlong line may have no end.
            self.has_ended = length == 0 || length > LINE_BYTES_MAX;
            if length > LINE_BYTES_MAX {
                return Ok(Some(Err(IdFault::Long(self.id_bytes_max))));
            }
            // Each of several files that were joined may have a byte order mark.
            let line = String::from_utf8_lossy(&self.line);
            let line = line.trim_start_matches('\u{feff}').trim();
            if !line.is_empty() {
                let id = field(&mut self.parser, line).and_then(|id| check(id, self.id_bytes_max));
                return Ok(Some(id));
            }
        }
        Ok(None)
    }
}

/// Reads the one id of a file, or of standard input for `-`.
pub(crate) fn read_id(from: &Path) -> Result<PersonalText, CliError> {
    let wrong = |why: &dyn fmt::Display| {
        let name = from.display();
        CliError::new(Exit::Local, format_args!("`{name}` must contain one value, but {why}"))
    };
    let file = read_value_file(from)?;
    let mut ids = Ids::new(file.as_slice(), LINE_BYTES_MAX);
    let mut next = || {
        let read = ids.read().map_err(|error| CliError::unread(from, error))?;
        read.transpose().map_err(|line| wrong(&line))
    };
    match (next()?, next()?) {
        (Some(id), None) => Ok(id),
        (Some(_), Some(_)) => Err(wrong(&"it has several lines: run the command for each id")),
        (None, Some(_) | None) => Err(wrong(&"it is empty")),
    }
}

/// Returns the only field of a line.
fn field(parser: &mut csv::Reader<Cursor<Vec<u8>>>, line: &str) -> Result<String, IdFault> {
    if line.contains(['\0', char::REPLACEMENT_CHARACTER]) {
        return Err(IdFault::Encoding);
    }
    if is_reformatted_number(line.trim_matches('"')) {
        return Err(IdFault::Number);
    }
    let buffer = parser.get_mut().get_mut();
    buffer.clear();
    buffer.extend_from_slice(line.as_bytes());
    let mut record = StringRecord::new();
    parser
        .seek_raw(SeekFrom::Start(0), Position::new())
        .and_then(|()| parser.read_record(&mut record))
        .map_err(|_| IdFault::Encoding)?;
    let id = record.get(0).unwrap_or_default();
    // The library also takes `"a"b` and `"a`, and ends a record at a carriage return.
    if line.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'))
        == Some(id.replace('"', "\"\"").as_str())
    {
        Ok(id.to_owned())
    } else if record.len() > 1 || line.contains([';', '\t']) {
        Err(IdFault::Columns)
    } else if line.contains('\r') {
        Err(IdFault::Invisible)
    } else if line.starts_with(['"', '\'', '`', '“', '„', '‘', '«']) || line.starts_with("=\"")
    {
        Err(IdFault::Quotes)
    } else if is_frame(line) {
        Err(IdFault::NoValue)
    } else {
        Ok(id.to_owned())
    }
}

fn check(id: String, bytes_max: usize) -> Result<PersonalText, IdFault> {
    // Chats and web pages put these marks of width and direction around what is copied from them.
    let is_invisible = |c: char| {
        c.is_control()
            || matches!(c, '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}')
            || matches!(c, '\u{2060}' | '\u{2066}'..='\u{2069}' | '\u{feff}')
    };
    let id = PersonalText::try_from(id).map_err(|_| IdFault::NoValue)?;
    match id.expose() {
        text if text.len() > bytes_max => Err(IdFault::Long(bytes_max)),
        text if text.contains(is_invisible) => Err(IdFault::Invisible),
        text if text.trim() != text => Err(IdFault::Padded),
        _ => Ok(id),
    }
}

/// Returns whether a text is like `1.2E+20`, `1,2E+20` or `12.0`.
fn is_reformatted_number(text: &str) -> bool {
    let is_digits = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    match text.split_once("E+").or_else(|| text.split_once("e+")) {
        Some((number, exponent)) => number.split(['.', ',']).all(is_digits) && is_digits(exponent),
        None => text.strip_suffix(".0").is_some_and(is_digits),
    }
}

/// Returns whether a line is what the client of a database prints for a missing value, or around the rows.
fn is_frame(line: &str) -> bool {
    let is_count = line.starts_with('(')
        && [" row)", " rows)", " affected)"].iter().any(|end| line.ends_with(end));
    let is_rule = line.len() > 1 && line.bytes().all(|byte| b"-+=".contains(&byte));
    let is_comment = ["#", "| ", "-- "].iter().any(|start| line.starts_with(start));
    is_count || is_rule || is_comment || ["NULL", "null", "\\N"].contains(&line)
}

/// Returns whether the first line is the name of a column, or words above ids that a machine has made.
fn is_header(first: &str, second: &str) -> bool {
    let digits = |text: &str| text.bytes().filter(u8::is_ascii_digit).count();
    let is_words = digits(first) == 0 || first.contains(' ');
    is_column_name(first) || (is_words && digits(second) >= 6 && !second.contains(' '))
}

fn is_column_name(text: &str) -> bool {
    let last_word = text.rsplit(['_', '-', ' ', '.']).next().unwrap_or(text);
    !text.contains(|c: char| c.is_ascii_digit() || c == '@')
        && (COLUMN_NAMES.iter().any(|name| last_word.eq_ignore_ascii_case(name))
            || text.ends_with("Id"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(input: &[u8]) -> Result<Vec<String>, BadLine> {
        let mut ids = Ids::new(input, 255);
        std::iter::from_fn(|| ids.read().unwrap()).map(|id| id.map(String::from)).collect()
    }

    #[test]
    fn an_export_gives_its_ids() {
        let text = "\u{feff}\"Ann\"\r\n\r\n  auth0|é b\t\r\n\u{feff}\"a,\"\"b\"\";\"\na\"b\n\"'c'\"\n\"NULL\"\n1E5\n\n";
        let wide: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for input in [text.as_bytes(), &wide] {
            assert_eq!(
                read(input).unwrap(),
                ["Ann", "auth0|é b", "a,\"b\";", "a\"b", "'c'", "NULL", "1E5"]
            );
        }
    }

    #[test]
    fn a_line_that_may_mean_another_id_is_refused_with_its_cause() {
        let long = "a".repeat(256);
        let cases: [(IdFault, &[&str]); 8] = [
            (
                IdFault::Columns,
                &["a,b", "a;b", "a\tb", "a,", "\"a\",\"b\"", "\"a\";\"b\"", "\"a\"\t\"b\""],
            ),
            (IdFault::Encoding, &["a\0b\0"]),
            (IdFault::Invisible, &["a\rb", "\u{200e}a", "\"a\tb\""]),
            (IdFault::Long(255), &[&long]),
            (IdFault::NoValue, &["\"\"", "NULL", "\\N", "-----", "(3 rows)", "# Exported 2027"]),
            (IdFault::Number, &["1.2E+20", "1,2E+20", "\"1,2E+20\"", "1e+21", "12.0"]),
            (IdFault::Padded, &["\"a \""]),
            (IdFault::Quotes, &["\"a", "\"", "\"a\"b", "\"a\"b\"", "'a'", "“a”", "=\"01\""]),
        ];
        for (fault, lines) in cases {
            for line in lines {
                let input = format!("ann\n{line}\nbob\n");
                assert_eq!(read(input.as_bytes()), Err(BadLine { number: 2, fault }), "{line}");
            }
        }
        assert_eq!(read(b"ann\xff").unwrap_err().fault, IdFault::Encoding);
    }

    #[test]
    fn a_header_is_no_id() {
        for input in ["id\nann", "\"ObjectId\"\nann", "keycloak_id\nann", "Kennung\n248289761001"] {
            assert_eq!(read(input.as_bytes()), Err(BadLine { number: 1, fault: IdFault::Header }));
        }
        for input in ["david\nid", "user", "user-1\nuser-248289761001"] {
            read(input.as_bytes()).unwrap();
        }
    }
}
