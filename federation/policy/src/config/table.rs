//! Reads the values of a checked table by key. A missing key has the default of the shape.
//!
//! The result is `None` if a key has the wrong type, or is missing and has no default. The check
//! has already reported such errors.

use exequatur_core::time::{Ttl, UnixTime};
use jiff::{SignedDuration, civil::Date};
use toml::de::{DeTable, DeValue};

use super::{
    canonical,
    check::{integer, joined},
    diagnostic::Location,
    shape::{Need, Shape},
};
use crate::claims::Pointer;

/// A value and its location in the file.
#[derive(Clone, Debug)]
pub(super) struct At<T> {
    pub(super) value: T,
    pub(super) location: Location,
}

/// A table of a file with its shape.
#[derive(Clone, Debug)]
pub(super) struct Table<'d> {
    entries: Option<&'d DeTable<'d>>,
    shape: &'static Shape,
    pub(super) location: Location,
}

impl<T> At<T> {
    pub(super) fn map<U>(self, f: impl FnOnce(T) -> U) -> At<U> {
        At { value: f(self.value), location: self.location }
    }
}

impl<'d> Table<'d> {
    pub(super) const fn root(entries: &'d DeTable<'d>, shape: &'static Shape) -> Self {
        Self {
            entries: Some(entries),
            shape,
            location: Location { span: 0..0, path: String::new() },
        }
    }

    /// Returns the SHA-256 digest of the table's canonical form, without operational keys.
    pub(super) fn digest(&self) -> [u8; 32] {
        self.digest_without(&[])
    }

    /// Returns the same digest of a table without these keys.
    pub(super) fn digest_without(&self, keys: &[&str]) -> [u8; 32] {
        self.entries.map_or([0; 32], |entries| canonical::digest(entries, self.shape, keys))
    }

    /// Returns the unconverted value in the file.
    pub(super) fn raw(&self, key: &str) -> Option<At<&'d DeValue<'d>>> {
        let value = self.entries?.get(key)?;
        let location = Location { span: value.span(), path: joined(&self.location.path, key) };
        Some(At { value: value.get_ref(), location })
    }

    /// Returns whether the file has the key.
    pub(super) fn has(&self, key: &str) -> bool {
        self.entries.is_some_and(|t| t.contains_key(key))
    }

    /// Returns the location of the key's value, or of the table if the file does not have the key.
    pub(super) fn location_of(&self, key: &str) -> Location {
        self.raw(key).map_or_else(|| self.location.clone(), |v| v.location)
    }

    pub(super) fn text(&self, key: &str) -> Option<At<String>> {
        match self.raw(key) {
            Some(raw) => {
                let text = raw.value.as_str().filter(|t| !t.is_empty())?;
                Some(At { value: text.to_owned(), location: raw.location })
            }
            None => {
                let value = self.default(key)?.to_owned();
                Some(At { value, location: self.location.clone() })
            }
        }
    }

    pub(super) fn duration(&self, key: &str) -> Option<At<Ttl>> {
        let text = self.text(key)?;
        let value = Ttl::parse(&text.value).ok()?;
        Some(At { value, location: text.location })
    }

    pub(super) fn pointer(&self, key: &str) -> Option<At<Pointer>> {
        let text = self.text(key)?;
        let value = Pointer::new(&text.value).ok()?;
        Some(At { value, location: text.location })
    }

    /// Returns the element of `all` whose name is the text in the file.
    pub(super) fn choice<T: Copy>(
        &self,
        key: &str,
        all: &[T],
        name: impl Fn(T) -> &'static str,
    ) -> Option<At<T>> {
        let text = self.text(key)?;
        let value = all.iter().copied().find(|v| name(*v) == text.value)?;
        Some(At { value, location: text.location })
    }

    pub(super) fn flag(&self, key: &str) -> bool {
        match self.raw(key) {
            Some(raw) => raw.value.as_bool() == Some(true),
            None => self.default(key) == Some("true"),
        }
    }

    pub(super) fn integer(&self, key: &str) -> Option<u32> {
        match self.raw(key) {
            Some(raw) => integer(raw.value),
            None => self.default(key)?.parse().ok(),
        }
    }

    /// Returns the end of a day in UTC: the first second after it.
    pub(super) fn end_of_day(&self, key: &str) -> Option<UnixTime> {
        let day = self.raw(key)?.value.as_datetime()?.date?;
        let (month, day_of_month) = (i8::try_from(day.month).ok()?, i8::try_from(day.day).ok()?);
        Date::new(i16::try_from(day.year).ok()?, month, day_of_month).ok().map(end_of)
    }

    /// Returns an array of texts. A single text counts as an array with one element.
    pub(super) fn texts(&self, key: &str) -> Vec<At<String>> {
        let Some(raw) = self.raw(key) else { return Vec::new() };
        texts_of(&raw)
    }

    /// Returns the same texts as [`Self::texts`], without their locations.
    pub(super) fn strings(&self, key: &str) -> Vec<String> {
        self.texts(key).into_iter().map(|t| t.value).collect()
    }

    pub(super) fn pointers(&self, key: &str) -> Vec<At<Pointer>> {
        let read = |t: At<String>| {
            let value = Pointer::new(&t.value).ok()?;
            Some(At { value, location: t.location })
        };
        self.texts(key).into_iter().filter_map(read).collect()
    }

    /// Returns the entries of a table with arbitrary keys, sorted by key.
    pub(super) fn pairs(&self, key: &str) -> Vec<(String, At<&'d DeValue<'d>>)> {
        self.raw(key).map(|raw| pairs_of(&raw)).unwrap_or_default()
    }

    /// Returns the table under a key. If the file has no such table, returns an empty one with its
    /// defaults.
    pub(super) fn table(&self, key: &str) -> Option<Self> {
        let kind = &self.shape.field(key)?.kind;
        match self.raw(key) {
            Some(raw) => {
                let entries = raw.value.as_table()?;
                let shape = kind.table()?;
                Some(Self { entries: Some(entries), shape, location: raw.location })
            }
            None => {
                let location = self.location.clone();
                Some(Self { entries: None, shape: kind.table()?, location })
            }
        }
    }

    /// Returns the tables of an array.
    pub(super) fn tables(&self, key: &str) -> Vec<Self> {
        let item = self.shape.field(key).and_then(|f| f.kind.item());
        let (Some(shape), Some(raw)) = (item.and_then(|k| k.table()), self.raw(key)) else {
            return Vec::new();
        };
        let Some(items) = raw.value.as_array() else { return Vec::new() };
        let table = |(index, item): (usize, &'d toml::Spanned<DeValue<'d>>)| {
            let location =
                Location { span: item.span(), path: format!("{}[{index}]", raw.location.path) };
            Some(Self { entries: Some(item.get_ref().as_table()?), shape, location })
        };
        items.iter().enumerate().filter_map(table).collect()
    }

    /// Returns the given keys that the file has.
    pub(super) fn present<'k>(&self, keys: &[&'k str]) -> Vec<&'k str> {
        keys.iter().copied().filter(|k| self.has(k)).collect()
    }

    fn default(&self, key: &str) -> Option<&'static str> {
        match self.shape.field(key)?.need {
            Need::Default(text) => Some(text),
            Need::Optional | Need::Required => None,
        }
    }
}

/// Returns the entries of a table with arbitrary keys.
pub(super) fn pairs_of<'d>(raw: &At<&'d DeValue<'d>>) -> Vec<(String, At<&'d DeValue<'d>>)> {
    let Some(entries) = raw.value.as_table() else { return Vec::new() };
    let pair = |name: &str, value: &'d toml::Spanned<DeValue<'d>>| {
        let location = Location { span: value.span(), path: joined(&raw.location.path, name) };
        (name.to_owned(), At { value: value.get_ref(), location })
    };
    entries.iter().map(|(name, value)| pair(name.get_ref(), value)).collect()
}

/// Returns the texts of a value that is a text or an array of texts.
pub(super) fn texts_of(raw: &At<&DeValue<'_>>) -> Vec<At<String>> {
    match raw.value {
        DeValue::String(text) => {
            vec![At { value: text.to_string(), location: raw.location.clone() }]
        }
        DeValue::Array(items) => {
            let text = |(index, item): (usize, &toml::Spanned<DeValue<'_>>)| {
                let path = format!("{}[{index}]", raw.location.path);
                let location = Location { span: item.span(), path };
                Some(At { value: item.get_ref().as_str()?.to_owned(), location })
            };
            items.iter().enumerate().filter_map(text).collect()
        }
        DeValue::Integer(_)
        | DeValue::Float(_)
        | DeValue::Boolean(_)
        | DeValue::Datetime(_)
        | DeValue::Table(_) => Vec::new(),
    }
}

/// Returns the end of a day, or the epoch for days before 1970.
fn end_of(day: Date) -> UnixTime {
    let end = day.duration_since(Date::constant(1970, 1, 1)) + SignedDuration::from_hours(24);
    UnixTime::from_seconds(u64::try_from(end.as_secs()).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_day_that_can_be_written_ends() {
        let ends = [(1969, 12, 30), (1970, 1, 1), (2027, 6, 30), (9999, 12, 31)];
        let ends =
            ends.map(|(year, month, day)| end_of(Date::constant(year, month, day)).seconds());
        assert_eq!(ends, [0, 86_400, 1_814_400_000, 253_402_300_800]);
    }
}
