//! The types of single values. A `String` is a text on one line that is not empty.

use std::borrow::Cow;

use exequatur_audit::EventKind;
use exequatur_core::time::{Ttl, UnixTime};
use exequatur_verify::jose::{Algorithm, VerifiableAlgorithm};
use jiff::{SignedDuration, civil::Date};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Deserializer, Serialize, de::Error as _};
use serde_json::Value;

use crate::{
    claims::Pointer,
    naming::{NAME_BYTES_MAX, is_name},
};

/// The keyword that this program adds to JSON Schema for a [`Format`].
pub(super) const FORMAT: &str = "x-format";
/// The maximum length of a text in bytes. No path, URL or note needs more.
pub(super) const TEXT_BYTES_MAX: usize = 2048;
/// The maximum length of a text of several lines in bytes.
pub(super) const LINES_BYTES_MAX: usize = 64 * 1024;

/// The expected content of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FileContent {
    /// PEM certificates of authorities.
    Authorities,
    /// A bearer token. Its mode is not checked, because Kubernetes mounts tokens for every user of a
    /// pod.
    BearerToken,
    /// A secret that `exequatur init` creates if it is missing.
    GeneratedSecret,
    /// The public keys of a provider, as a JWK set.
    KeySet,
    /// The machine's own certificate, or a library.
    Other,
    /// A secret, which other users must not be able to read.
    Secret,
}

/// The form and the meaning of a value that is a string in the JSON Schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Format {
    Date,
    Duration,
    /// The path of a file that the node reads, and the compilation does not.
    File(FileContent),
    Lines,
    Name,
    Pointer,
    PolicyFile,
    SecretHash,
    Text,
}

impl Format {
    pub(super) fn schema(self) -> Schema {
        let mut schema = match self {
            Self::Date => json_schema!({"type": "string", "format": "date"}),
            Self::Duration => json_schema!({"type": "string", "pattern": "^[0-9]+[smhd]$"}),
            Self::Lines => {
                json_schema!({"type": "string", "minLength": 1, "maxLength": LINES_BYTES_MAX})
            }
            Self::Name => json_schema!({
                "type": "string",
                "pattern": "^[A-Za-z0-9._-]+$",
                "maxLength": NAME_BYTES_MAX,
            }),
            Self::Pointer => json_schema!({"type": "string", "pattern": "^(/([^/~]|~[01])+)+$"}),
            Self::File(_) | Self::PolicyFile | Self::SecretHash | Self::Text => {
                json_schema!({"type": "string", "minLength": 1, "maxLength": TEXT_BYTES_MAX})
            }
        };
        if self != Self::Text {
            schema.insert(FORMAT.to_owned(), serde_json::json!(self));
        }
        schema
    }

    /// Describes the format in words, for messages and documentation.
    pub(super) const fn describe(self) -> &'static str {
        match self {
            Self::Date => "a date such as 2027-06-30",
            Self::Duration => "a duration such as \"90s\", \"15m\", \"2h\" or \"30d\"",
            Self::Lines => "a text of one or more lines",
            Self::Name => "a name of letters, digits, - _ .",
            Self::Pointer => "a JSON Pointer such as \"/name\" or \"/outer/inner\"",
            Self::File(_) | Self::PolicyFile | Self::SecretHash | Self::Text => "a text",
        }
    }

    /// Returns why a text does not have the format.
    pub(super) fn fault(self, text: &str) -> Option<String> {
        match self {
            Self::Date => text.parse::<Date>().err().map(|error| error.to_string()),
            Self::Duration => Ttl::parse(text).err().map(|error| error.to_string()),
            Self::Pointer => Pointer::new(text).err().map(|error| error.to_string()),
            _ if text.is_empty() => Some("the text is empty".to_owned()),
            Self::Lines => (text.len() > LINES_BYTES_MAX)
                .then(|| format!("the text is longer than {LINES_BYTES_MAX} bytes")),
            Self::Name => (!is_name(text)).then(|| {
                format!(
                    "`{}` is not a valid name: use 1 to {NAME_BYTES_MAX} letters, digits, - _ .",
                    text.escape_debug()
                )
            }),
            Self::File(_) | Self::PolicyFile | Self::SecretHash | Self::Text => (text.len()
                > TEXT_BYTES_MAX
                || text.chars().any(char::is_control))
            .then(|| {
                format!("the text has a control character or is longer than {TEXT_BYTES_MAX} bytes")
            }),
        }
    }
}

/// Gives types the schema of a format.
macro_rules! formats {
    ($($name:ident: $format:expr,)+) => {$(
        impl JsonSchema for $name {
            fn schema_name() -> Cow<'static, str> {
                stringify!($name).into()
            }

            fn json_schema(_: &mut SchemaGenerator) -> Schema {
                $format.schema()
            }
        }
    )+};
}

/// Defines texts with a format.
macro_rules! texts {
    ($($(#[$doc:meta])* $name:ident: $format:expr,)+) => {$(
        $(#[$doc])*
        #[derive(Deserialize)]
        pub(super) struct $name(String);

        impl AsRef<str> for $name {
            fn as_ref(&self) -> &str {
                &self.0
            }
        }

        formats! { $name: $format, }
    )+};
}

texts! {
    /// A text of one or more lines.
    Lines: Format::Lines,
    /// A name for records and metrics.
    Name: Format::Name,
    /// The hash of a secret. Comparisons show only its fingerprint.
    SecretHashText: Format::SecretHash,
    /// A file that is part of the policy. The compilation can read no other files.
    PolicyFile: Format::PolicyFile,
    /// A PEM file with certificate authorities.
    AuthoritiesFile: Format::File(FileContent::Authorities),
    /// A file with a bearer token.
    BearerTokenFile: Format::File(FileContent::BearerToken),
    /// A file with a JWK set.
    KeySetFile: Format::File(FileContent::KeySet),
    /// A file of the machine that is not secret.
    MachineFile: Format::File(FileContent::Other),
    /// A file with a secret.
    SecretFile: Format::File(FileContent::Secret),
    /// A file with a secret that `exequatur init` creates.
    GeneratedSecretFile: Format::File(FileContent::GeneratedSecret),
}

formats! {
    Day: Format::Date,
    Period: Format::Duration,
    Pointer: Format::Pointer,
}

/// A duration such as `90s` or `30d`.
pub(super) struct Period(pub(super) Ttl);

/// A calendar day.
pub(super) struct Day(Date);

impl Day {
    /// Returns the first second after the day in UTC, or the epoch for days before 1970.
    pub(super) fn end(&self) -> UnixTime {
        let start = self.0.duration_since(Date::constant(1970, 1, 1));
        let end = start + SignedDuration::from_hours(24);
        UnixTime::from_seconds(u64::try_from(end.as_secs()).unwrap_or_default())
    }
}

impl<'de> Deserialize<'de> for Period {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ttl::parse(&String::deserialize(deserializer)?).map(Self).map_err(D::Error::custom)
    }
}

impl<'de> Deserialize<'de> for Day {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map(Self).map_err(D::Error::custom)
    }
}

impl<'de> Deserialize<'de> for Pointer {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::new(&String::deserialize(deserializer)?).map_err(D::Error::custom)
    }
}

/// A variant of an enumeration that has its own table of names.
#[derive(Clone, Copy)]
pub(super) struct OneOf<T>(pub(super) T);

/// An enumeration with a table of names.
pub(super) trait Variants: Copy + 'static {
    const VARIANTS: &'static [Self];
    const NAME: fn(Self) -> &'static str;
}

impl Variants for Algorithm {
    const VARIANTS: &'static [Self] = &Self::ALL;
    const NAME: fn(Self) -> &'static str = Self::as_str;
}

impl Variants for VerifiableAlgorithm {
    const VARIANTS: &'static [Self] = &Self::ALL;
    const NAME: fn(Self) -> &'static str = Self::as_str;
}

impl Variants for EventKind {
    const VARIANTS: &'static [Self] = &Self::ALL;
    const NAME: fn(Self) -> &'static str = Self::as_str;
}

impl<'de, T: Variants> Deserialize<'de> for OneOf<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let name = String::deserialize(deserializer)?;
        let found = T::VARIANTS.iter().copied().find(|variant| T::NAME(*variant) == name);
        found.map(Self).ok_or_else(|| D::Error::custom("unknown variant"))
    }
}

impl<T: Variants> JsonSchema for OneOf<T> {
    fn schema_name() -> Cow<'static, str> {
        std::any::type_name::<T>().into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        let names: Vec<&str> = T::VARIANTS.iter().copied().map(T::NAME).collect();
        json_schema!({"enum": names})
    }
}

#[derive(Deserialize, JsonSchema)]
#[serde(untagged)]
pub(super) enum Scalar {
    Text(String),
    Flag(bool),
    Number(u32),
}

impl Scalar {
    pub(super) fn to_text(&self) -> String {
        match self {
            Self::Text(text) => text.clone(),
            Self::Flag(flag) => flag.to_string(),
            Self::Number(number) => number.to_string(),
        }
    }
}

impl From<&Scalar> for Value {
    fn from(scalar: &Scalar) -> Self {
        match scalar {
            Scalar::Text(text) => text.as_str().into(),
            Scalar::Flag(flag) => (*flag).into(),
            Scalar::Number(number) => (*number).into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_valid_date_has_an_end_time() {
        let ends = ["1969-12-30", "1970-01-01", "2027-06-30", "9999-12-31"];
        let ends = ends.map(|day| Day(day.parse().unwrap()).end().seconds());
        assert_eq!(ends, [0, 86_400, 1_814_400_000, 253_402_300_800]);
    }
}
