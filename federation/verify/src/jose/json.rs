//! A strict reader of JSON objects: no duplicate member at any depth, bounded depth and size, and
//! nothing after the object. RFC 8725 section 2.4 and RFC 7515 section 4 also allow parsers to use
//! the last duplicate. That lets an attacker write a token that two programs read differently, so
//! duplicates are an error here.

use std::fmt;

use serde::de::{DeserializeSeed, Error as _, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};

/// The maximum nesting depth of objects and arrays. Real tokens have fewer than six levels.
pub const JSON_DEPTH_MAX: usize = 16;
/// The maximum number of values in a document. A token of 16 KiB with short members has fewer.
pub const JSON_VALUES_MAX: usize = 2_000;

/// The reason why a text was not read as a JSON object. Messages never contain the text itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JsonError {
    /// An object has two members with the same name.
    #[error("a JSON object has the same member twice")]
    DuplicateMember,
    /// The text is not a JSON object in UTF-8, or more text follows the object.
    #[error("not a JSON object")]
    Malformed,
    /// The text has more than [`JSON_DEPTH_MAX`] levels.
    #[error("it has more than {JSON_DEPTH_MAX} levels of JSON objects and arrays")]
    TooDeep,
    /// The text has more than [`JSON_VALUES_MAX`] values.
    #[error("it has more than {JSON_VALUES_MAX} JSON values")]
    TooManyValues,
}

impl JsonError {
    /// Returns whether the text may be valid, and is refused only for a limit of this reader.
    #[must_use]
    pub const fn exceeds_limit(self) -> bool {
        matches!(self, Self::TooDeep | Self::TooManyValues)
    }
}

/// The typical size of a member in the header or the claims of a token.
const MEMBER_BYTES: usize = 24;
/// The maximum number of members for which the outermost object reserves memory.
const RESERVED_MAX: usize = 28;

const DUPLICATE: &str = "duplicate member";
const TOO_DEEP: &str = "too deep";
const TOO_MANY: &str = "too many values";

/// Reads a JSON object.
pub fn parse_object(bytes: &[u8]) -> Result<Map<String, Value>, JsonError> {
    // The limits count what is inside the object.
    let mut values_left = JSON_VALUES_MAX + 1;
    let mut deserializer = serde_json::Deserializer::from_slice(bytes);
    // The reservation follows from the size of the input, so a short text allocates little.
    let reserved = RESERVED_MAX.min(bytes.len() / MEMBER_BYTES);
    let seed = StrictVisitor { depth: 0, values_left: &mut values_left, reserved };
    let value = seed.deserialize(&mut deserializer).map_err(|e| classify(&e))?;
    deserializer.end().map_err(|_| JsonError::Malformed)?;
    match value {
        Value::Object(map) => Ok(map),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) | Value::Array(_) => {
            Err(JsonError::Malformed)
        }
    }
}

/// Recovers the cause from the message, because serde carries a visitor's error only as text.
fn classify(error: &serde_json::Error) -> JsonError {
    let text = error.to_string();
    if text.starts_with(DUPLICATE) {
        JsonError::DuplicateMember
    } else if text.starts_with(TOO_DEEP) {
        JsonError::TooDeep
    } else if text.starts_with(TOO_MANY) {
        JsonError::TooManyValues
    } else {
        JsonError::Malformed
    }
}

struct StrictVisitor<'a> {
    /// The number of objects and arrays around the value.
    depth: usize,
    values_left: &'a mut usize,
    /// The number of members for which an object reserves memory.
    reserved: usize,
}

impl StrictVisitor<'_> {
    const fn descend(&mut self) -> StrictVisitor<'_> {
        StrictVisitor { depth: self.depth + 1, values_left: self.values_left, reserved: 0 }
    }
}

impl<'de> DeserializeSeed<'de> for StrictVisitor<'_> {
    type Value = Value;

    fn deserialize<D: serde::Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        if self.depth > JSON_DEPTH_MAX {
            return Err(D::Error::custom(TOO_DEEP));
        }
        let values_left = self.values_left.checked_sub(1);
        *self.values_left = values_left.ok_or_else(|| D::Error::custom(TOO_MANY))?;
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for StrictVisitor<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(Value::Bool(value))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_str<E>(self, value: &str) -> Result<Value, E> {
        Ok(Value::String(value.to_owned()))
    }

    fn visit_string<E>(self, value: String) -> Result<Value, E> {
        Ok(Value::String(value))
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut access: A) -> Result<Value, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = access.next_element_seed(self.descend())? {
            items.push(item);
        }
        Ok(Value::Array(items))
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut access: A) -> Result<Value, A::Error> {
        let mut members = Map::with_capacity(self.reserved);
        while let Some(name) = access.next_key::<String>()? {
            let value = access.next_value_seed(self.descend())?;
            if members.insert(name, value).is_some() {
                return Err(A::Error::custom(DUPLICATE));
            }
        }
        Ok(Value::Object(members))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_an_ordinary_object() {
        let object = parse_object(br#"{"a":[1,-2,1.5,true,null,"x"],"b":{"c":{}}}"#).unwrap();
        assert_eq!(
            Value::Object(object).to_string(),
            r#"{"a":[1,-2,1.5,true,null,"x"],"b":{"c":{}}}"#
        );
    }

    #[test]
    fn refuses_a_duplicate_member_at_any_depth_and_under_an_escape() {
        for text in [r#"{"a":1,"a":1}"#, r#"{"x":[{"a":1,"a":2}]}"#, r#"{"alg":1,"\u0061lg":2}"#] {
            assert_eq!(parse_object(text.as_bytes()), Err(JsonError::DuplicateMember), "{text}");
        }
    }

    #[test]
    fn refuses_anything_but_one_object() {
        let texts: [&[u8]; 12] = [
            b"",
            b"[]",
            b"1",
            b"null",
            b"{} {}",
            b"{}x",
            b"{\"a\":1,}",
            b"{/**/}",
            b"{\"a\":NaN}",
            b"{\"a\":1e400}",
            b"{\"a\":\"\\ud800\"}",
            b"{\"a\":\"\xff\"}",
        ];
        for text in texts {
            assert_eq!(parse_object(text), Err(JsonError::Malformed), "{text:?}");
        }
    }

    #[test]
    fn refuses_depth_and_size_beyond_the_bounds() {
        let nested = |depth| format!("{}{}", "{\"a\":".repeat(depth), "[]") + &"}".repeat(depth);
        assert!(parse_object(nested(JSON_DEPTH_MAX).as_bytes()).is_ok());
        for depth in [JSON_DEPTH_MAX + 1, 100, 10_000] {
            assert_eq!(parse_object(nested(depth).as_bytes()), Err(JsonError::TooDeep), "{depth}");
        }
        // The array is a value too.
        let wide = |values: usize| format!("{{\"a\":[{}]}}", vec!["0"; values - 1].join(","));
        assert!(parse_object(wide(JSON_VALUES_MAX).as_bytes()).is_ok());
        let refused = parse_object(wide(JSON_VALUES_MAX + 1).as_bytes());
        assert_eq!(refused, Err(JsonError::TooManyValues));
    }
}
