//! A client's position in the feed, and the format of events.

use std::fmt::{self, Write as _};

use exequatur_core::time::UnixTime;
use exequatur_verify::status_list::StatusReference;

/// The last event that a client has received: a random epoch, which changes whenever the numbers
/// restart, and a number within it. The text form is the id of the event: `0123456789abcdef-42`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    pub(super) epoch: u64,
    pub(super) number: u64,
}

impl Position {
    /// Parses an event's id. Returns `None` for any other text, however long.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (epoch, number) = text.split_once('-')?;
        let hexadecimal = |b: u8| matches!(b, b'0'..=b'9' | b'a'..=b'f');
        let decimal = !number.is_empty() && number.bytes().all(|b| b.is_ascii_digit());
        if epoch.len() != 16 || !epoch.bytes().all(hexadecimal) || !decimal {
            return None;
        }
        let epoch = u64::from_str_radix(epoch, 16).ok()?;
        Some(Self { epoch, number: number.parse().ok()? })
    }

    /// Returns the position this many events earlier.
    pub(super) fn rewind(self, events: usize) -> Self {
        let events = u64::try_from(events).unwrap_or(u64::MAX);
        Self { number: self.number.saturating_sub(events), ..self }
    }

    /// Returns the position one event later.
    pub(super) const fn advance(self) -> Self {
        Self { number: self.number.saturating_add(1), ..self }
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}-{}", self.epoch, self.number)
    }
}

/// Writes the event that instructs a client to read the lists again.
pub(super) fn write_reset(text: &mut String, at: Position) {
    // Writing to a `String` cannot fail.
    let _ = write!(text, "event: reset\nid: {at}\ndata: {{}}\n\n");
}

/// Writes the event of one revoked token. `lists` is the part of the list's URL before its id; it
/// contains no character that JSON escapes.
pub(super) fn write_event(text: &mut String, at: Position, lists: &str, status: StatusReference) {
    let StatusReference { list, index } = status;
    // Writing to a `String` cannot fail.
    let _ = write!(
        text,
        "event: revoked\nid: {at}\ndata: {{\"list\":\"{lists}{list}\",\"index\":{index}}}\n\n"
    );
}

/// Writes the event with the time up to which a client knows every revocation, once it has read up
/// to `at`.
pub(super) fn write_as_of(text: &mut String, at: Position, as_of: UnixTime) {
    let as_of = as_of.seconds();
    // Writing to a `String` cannot fail.
    let _ = write!(text, "event: as_of\nid: {at}\ndata: {{\"as_of\":{as_of}}}\n\n");
}

#[cfg(test)]
mod tests {
    use exequatur_verify::status_list::ListId;

    use super::*;

    #[test]
    fn position_round_trips_and_rejects_other_text() {
        let position = Position { epoch: 0xab, number: u64::MAX };
        assert_eq!(position.to_string(), "00000000000000ab-18446744073709551615");
        assert_eq!(Position::parse(&position.to_string()), Some(position));
        let long = "9".repeat(10_000);
        for text in [
            "",
            "-",
            "00000000000000ab",
            "00000000000000ab-",
            "00000000000000AB-1",
            "0000000000000ab-1",
            "00000000000000ab-+1",
            "00000000000000ab--1",
            "00000000000000ab-18446744073709551616",
            &format!("00000000000000ab-{long}"),
            &long,
        ] {
            assert_eq!(Position::parse(text), None, "{text}");
        }
    }

    #[test]
    fn events_are_written_as_the_documentation_shows_them() {
        let mut text = String::new();
        let at = Position { epoch: 1, number: 7 };
        write_reset(&mut text, at);
        let status = StatusReference { list: ListId::new(0xab), index: 5 };
        write_event(&mut text, at.advance(), "https://eu.example/statuslists/", status);
        write_as_of(&mut text, at.advance(), UnixTime::from_seconds(100));
        let expected = "event: reset\nid: 0000000000000001-7\ndata: {}\n\n\
             event: revoked\nid: 0000000000000001-8\n\
             data: {\"list\":\"https://eu.example/statuslists/00000000000000ab\",\"index\":5}\n\n\
             event: as_of\nid: 0000000000000001-8\ndata: {\"as_of\":100}\n\n";
        assert_eq!(text, expected);
    }
}
