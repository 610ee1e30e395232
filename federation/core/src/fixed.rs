//! The only containers allowed in replicated values: byte arrays of fixed length, and lists with a
//! fixed maximum length. Neither can contain free text.

use std::{borrow::Cow, fmt, marker::PhantomData};

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{Error, SeqAccess, Unexpected, Visitor},
    ser::SerializeTuple,
};

/// An array of `N` bytes. Binary formats have it without a length prefix, and JSON has it as
/// lower-case hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FixedBytes<const N: usize>(pub [u8; N]);

/// A SHA-256 digest.
pub type Digest = FixedBytes<32>;

/// A list of at most `MAX` items. Their order is part of the value.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct List<T, const MAX: usize>(Vec<T>);

/// The error for a list with more items than its maximum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("too many items: {got}, at most {max} are allowed")]
pub struct CapacityError {
    /// The number of items given.
    pub got: usize,
    /// The maximum number of items.
    pub max: usize,
}

impl<const N: usize> FixedBytes<N> {
    /// Returns the bytes.
    #[must_use]
    pub const fn bytes(&self) -> &[u8; N] {
        &self.0
    }

    /// Reads `N` bytes as lower-case hexadecimal, two digits per byte.
    #[must_use]
    pub fn from_hex(text: &str) -> Option<Self> {
        let mut bytes = [0; N];
        hex::decode_to_slice(text, &mut bytes).ok()?;
        // The library also accepts upper case, but each value must have only one text.
        (!text.bytes().any(|digit| digit.is_ascii_uppercase())).then_some(Self(bytes))
    }
}

impl<const N: usize> fmt::Display for FixedBytes<N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl<const N: usize> fmt::Debug for FixedBytes<N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl<const N: usize> Serialize for FixedBytes<N> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            return serializer.collect_str(self);
        }
        let mut tuple = serializer.serialize_tuple(N)?;
        for byte in &self.0 {
            tuple.serialize_element(byte)?;
        }
        tuple.end()
    }
}

impl<'de, const N: usize> Deserialize<'de> for FixedBytes<N> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Bytes<const N: usize>;
        impl<'de, const N: usize> Visitor<'de> for Bytes<N> {
            type Value = FixedBytes<N>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{N} bytes")
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Self::Value, A::Error> {
                let mut bytes = [0; N];
                for (index, byte) in bytes.iter_mut().enumerate() {
                    let missing = || Error::invalid_length(index, &self);
                    *byte = seq.next_element()?.ok_or_else(missing)?;
                }
                Ok(FixedBytes(bytes))
            }
        }
        if deserializer.is_human_readable() {
            let text = String::deserialize(deserializer)?;
            return Self::from_hex(&text).ok_or_else(|| {
                let expected = format!("{} lower-case hexadecimal digits", 2 * N);
                Error::invalid_value(Unexpected::Str(&text), &expected.as_str())
            });
        }
        deserializer.deserialize_tuple(N, Bytes)
    }
}

impl<const N: usize> JsonSchema for FixedBytes<N> {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        format!("FixedBytes{N}").into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        let digits = 2 * N;
        // In some validators `$` also matches before a final line break, which the length excludes.
        json_schema!({
            "type": "string",
            "pattern": format!("^[0-9a-f]{{{digits}}}$"),
            "maxLength": digits,
        })
    }
}

impl<T, const MAX: usize> List<T, MAX> {
    /// Creates a list of the given items.
    ///
    /// # Errors
    /// There are more than `MAX` items.
    pub fn new(items: Vec<T>) -> Result<Self, CapacityError> {
        if items.len() > MAX {
            return Err(CapacityError { got: items.len(), max: MAX });
        }
        Ok(Self(items))
    }

    /// Creates an empty list.
    #[must_use]
    pub const fn empty() -> Self {
        Self(Vec::new())
    }

    /// Returns the items.
    #[must_use]
    pub fn items(&self) -> &[T] {
        &self.0
    }
}

impl<T, const MAX: usize> Default for List<T, MAX> {
    fn default() -> Self {
        Self::empty()
    }
}

impl<T: fmt::Debug, const MAX: usize> fmt::Debug for List<T, MAX> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl<T: Serialize, const MAX: usize> Serialize for List<T, MAX> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.serialize(serializer)
    }
}

impl<'de, T: Deserialize<'de>, const MAX: usize> Deserialize<'de> for List<T, MAX> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Items<T, const MAX: usize>(PhantomData<T>);
        impl<'de, T: Deserialize<'de>, const MAX: usize> Visitor<'de> for Items<T, MAX> {
            type Value = List<T, MAX>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "at most {MAX} items")
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Self::Value, A::Error> {
                // The announced length is not trusted, so memory grows only with the items that are
                // read.
                let mut items = Vec::new();
                while let Some(item) = seq.next_element()? {
                    if items.len() == MAX {
                        return Err(Error::invalid_length(MAX + 1, &self));
                    }
                    items.push(item);
                }
                Ok(List(items))
            }
        }
        deserializer.deserialize_seq(Items(PhantomData))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fixed_bytes_are_written_without_a_length() {
        let bytes = postcard::to_vec(&FixedBytes([1_u8, 2, 3])).unwrap();
        assert_eq!(bytes, [1, 2, 3]);
        assert_eq!(postcard::from_bytes::<FixedBytes<3>>(&bytes).unwrap(), FixedBytes([1, 2, 3]));
        assert!(postcard::from_bytes::<FixedBytes<4>>(&bytes).is_err());
    }

    #[test]
    fn fixed_bytes_are_hexadecimal_in_json() {
        let bytes = FixedBytes([0x0a, 0xff]);
        assert_eq!(serde_json::to_string(&bytes).unwrap(), r#""0aff""#);
        assert_eq!(serde_json::from_str::<FixedBytes<2>>(r#""0aff""#).unwrap(), bytes);
        assert!(serde_json::from_str::<FixedBytes<2>>("[10, 255]").is_err());
        let schema = schemars::schema_for!(FixedBytes<2>);
        assert_eq!(schema.get("pattern").unwrap(), "^[0-9a-f]{4}$");
    }

    #[test]
    fn hexadecimal_text_is_lower_case_and_exact() {
        assert_eq!(FixedBytes::<2>::from_hex("0aff"), Some(FixedBytes([0x0a, 0xff])));
        assert_eq!(FixedBytes([0x0a, 0xff]).to_string(), "0aff");
        for text in ["", "0a", "0AFF", "0aff0", "0aff00", "0agf"] {
            assert_eq!(FixedBytes::<2>::from_hex(text), None, "{text}");
        }
    }

    #[test]
    fn list_refuses_more_items_than_its_capacity() {
        let three = postcard::to_vec(&vec![1_u8, 2, 3]).unwrap();
        assert_eq!(postcard::from_bytes::<List<u8, 3>>(&three).unwrap().items(), [1, 2, 3]);
        assert!(postcard::from_bytes::<List<u8, 2>>(&three).is_err());
        assert_eq!(List::<u8, 1>::new(vec![1, 2]), Err(CapacityError { got: 2, max: 1 }));
        // A length of 2^28 without items allocates no memory.
        assert!(postcard::from_bytes::<List<u64, 3>>(&[0xff, 0xff, 0xff, 0x7f]).is_err());
    }
}
