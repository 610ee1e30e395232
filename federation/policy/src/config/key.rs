//! The fields of the structs that describe tables.
//!
//! A field keeps its location, and a value with an error is absent. So the rest of a file can still
//! be compiled, and all of its errors are reported at once.

use std::{borrow::Cow, collections::BTreeMap, ops::Deref};

use exequatur_core::time::Ttl;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::Deserialize;

use super::{
    diagnostic::Location,
    scalar::{OneOf, Period},
    schema::REQUIRED,
};

/// A value and its location in the file. A default has the location of its table.
#[derive(Clone, Debug, Deserialize)]
pub(super) struct At<T> {
    pub(super) value: T,
    pub(super) location: Location,
}

/// An array, without its invalid elements.
pub(super) type List<T> = Vec<At<T>>;
/// A table with arbitrary keys, without its invalid values.
pub(super) type Map<T> = BTreeMap<String, At<T>>;

/// A key that the file may omit.
#[derive(Debug, Deserialize)]
pub(super) struct Key<T, const IS_REQUIRED: bool = false> {
    state: KeyState,
    found: Option<At<T>>,
}

/// A key that the file must have. If its value is absent, an error was already reported.
pub(super) type Required<T> = Key<T, true>;

/// What is known about a key of any type.
#[derive(Debug, Deserialize)]
pub(super) struct KeyState {
    pub(super) name: String,
    /// True if the file has the key, even with an invalid value.
    pub(super) is_set: bool,
    /// The location of the value, or of the table if the file does not have the key.
    pub(super) location: Location,
}

/// Returns those of the keys that the file has.
pub(super) fn present<'k>(keys: &[&'k KeyState]) -> Vec<&'k KeyState> {
    keys.iter().copied().filter(|key| key.is_set).collect()
}

/// Returns the names of keys, for a message.
pub(super) fn names(keys: &[&KeyState]) -> String {
    keys.iter().map(|key| key.name.as_str()).collect::<Vec<_>>().join(", ")
}

/// Returns the texts of an array, without their locations.
pub(super) fn strings<T: AsRef<str>>(list: &[At<T>]) -> Vec<String> {
    list.iter().map(|text| text.value.as_ref().to_owned()).collect()
}

impl<T> At<T> {
    /// Returns another value at the same location.
    pub(super) fn with<U>(&self, value: U) -> At<U> {
        At { value, location: self.location.clone() }
    }
}

impl<T: AsRef<str>> At<T> {
    pub(super) fn text(&self) -> At<String> {
        self.with(self.value.as_ref().to_owned())
    }
}

impl<T, const R: bool> Key<T, R> {
    /// Returns the value or the default, with its location. Returns `None` if there is neither, or
    /// if the value is invalid.
    pub(super) const fn at(&self) -> Option<&At<T>> {
        self.found.as_ref()
    }

    pub(super) fn get(&self) -> Option<&T> {
        self.at().map(|found| &found.value)
    }

    pub(super) fn cloned(&self) -> Option<T>
    where
        T: Clone,
    {
        self.get().cloned()
    }
}

impl<T: AsRef<str>, const R: bool> Key<T, R> {
    pub(super) fn text(&self) -> Option<At<String>> {
        self.at().map(At::text)
    }

    pub(super) fn string(&self) -> Option<String> {
        self.as_str().map(str::to_owned)
    }

    pub(super) fn as_str(&self) -> Option<&str> {
        self.get().map(AsRef::as_ref)
    }
}

impl<const R: bool> Key<bool, R> {
    pub(super) fn is_true(&self) -> bool {
        self.get() == Some(&true)
    }
}

impl<const R: bool> Key<Period, R> {
    pub(super) fn duration(&self) -> Option<At<Ttl>> {
        self.at().map(|period| period.with(period.value.0))
    }
}

impl<T, const R: bool> Key<List<T>, R> {
    pub(super) fn items(&self) -> &[At<T>] {
        self.get().map(Vec::as_slice).unwrap_or_default()
    }

    /// Adds the items that another file has under the same key.
    pub(super) fn append(&mut self, other: Self) {
        if !self.state.is_set {
            self.state = other.state;
        }
        let Some(more) = other.found else { return };
        match &mut self.found {
            Some(own) => own.value.extend(more.value),
            None => self.found = Some(more),
        }
    }

    pub(super) fn values(&self) -> Vec<T>
    where
        T: Clone,
    {
        self.items().iter().map(|item| item.value.clone()).collect()
    }
}

impl<T: AsRef<str>, const R: bool> Key<List<T>, R> {
    pub(super) fn texts(&self) -> Vec<At<String>> {
        self.items().iter().map(At::text).collect()
    }

    pub(super) fn strings(&self) -> Vec<String> {
        strings(self.items())
    }
}

impl<T: Copy, const R: bool> Key<List<OneOf<T>>, R> {
    pub(super) fn choices(&self) -> Vec<T> {
        self.items().iter().map(|item| item.value.0).collect()
    }
}

impl<T, const R: bool> Key<Map<T>, R> {
    /// Returns the entries, sorted by key.
    pub(super) fn entries(&self) -> impl Iterator<Item = (&String, &At<T>)> {
        self.get().into_iter().flatten()
    }
}

impl<T> Deref for At<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<T, const R: bool> Deref for Key<T, R> {
    type Target = KeyState;

    fn deref(&self) -> &KeyState {
        &self.state
    }
}

impl<T: JsonSchema> JsonSchema for At<T> {
    fn schema_name() -> Cow<'static, str> {
        T::schema_name()
    }

    fn inline_schema() -> bool {
        true
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        T::json_schema(generator)
    }
}

impl<T: JsonSchema, const R: bool> JsonSchema for Key<T, R> {
    fn schema_name() -> Cow<'static, str> {
        T::schema_name()
    }

    fn inline_schema() -> bool {
        true
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        let mut schema = T::json_schema(generator);
        schema.insert(REQUIRED.to_owned(), R.into());
        schema
    }
}
