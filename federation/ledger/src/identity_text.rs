//! Serialises an optional [`IdentityKey`] as the text that operators see, for `#[serde(with)]`.

use schemars::{Schema, SchemaGenerator, json_schema};
use serde::{Deserialize as _, Deserializer, Serialize as _, Serializer, de::Error as _};

use crate::key::IdentityKey;

/// Writes the key as `p256:…` or `ed25519:…`.
///
/// # Errors
/// Returns the error of the serialiser.
pub fn serialize<S: Serializer>(
    key: &Option<IdentityKey>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    key.map(|key| key.to_string()).serialize(serializer)
}

/// Reads what [`serialize`] writes.
///
/// # Errors
/// Returns an error if [`IdentityKey::parse`] refuses the text.
pub fn deserialize<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<IdentityKey>, D::Error> {
    let text = Option::<String>::deserialize(deserializer)?;
    text.map(|text| IdentityKey::parse(&text).map_err(D::Error::custom)).transpose()
}

/// Returns the schema of the text: 33 or 32 bytes in base64url, after the name of the curve.
pub fn schema(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": ["string", "null"],
        "pattern": "^(p256:[A-Za-z0-9_-]{44}|ed25519:[A-Za-z0-9_-]{43})$",
    })
}
