//! Names of slots in an HSM: the label of the slot's token, or a PKCS#11 URI (RFC 7512).

use std::fmt;

const SCHEME: &str = "pkcs11:";
/// Attributes of RFC 7512 that do not select a slot of a known library.
const OTHER_ATTRIBUTES: [&str; 11] = [
    "id",
    "library-description",
    "library-manufacturer",
    "library-version",
    "module-name",
    "module-path",
    "object",
    "pin-source",
    "slot-description",
    "slot-manufacturer",
    "type",
];

/// An attribute of a PKCS#11 URI that selects a slot (RFC 7512 section 2.3).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SlotAttribute {
    /// The manufacturer of the token.
    Manufacturer,
    /// The model of the token.
    Model,
    /// The serial number of the token.
    Serial,
    /// The number of the slot.
    SlotId,
    /// The label of the token.
    Token,
}

/// The name of a slot in a configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlotName {
    text: String,
    wanted: Vec<(SlotAttribute, String)>,
}

/// The error for a PKCS#11 URI that does not select a slot. It contains no value of the URI.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum SlotNameError {
    #[error(
        "`{attribute}` does not select a slot: use `token`, `serial`, `manufacturer`, `model` or \
         `slot-id`"
    )]
    Attribute { attribute: &'static str },
    #[error("`{attribute}` must occur once, with special characters as `%XX` in UTF-8")]
    Malformed { attribute: &'static str },
    #[error("the URI contains a PIN: write the PIN into the file that `pin_file` names")]
    Pin,
    #[error(
        "the URI selects no slot: write `pkcs11:token=LABEL`, or another of `serial`, \
         `manufacturer`, `model` and `slot-id`"
    )]
    Unspecific,
}

impl SlotAttribute {
    const ALL: [Self; 5] =
        [Self::Manufacturer, Self::Model, Self::Serial, Self::SlotId, Self::Token];

    const fn as_str(self) -> &'static str {
        match self {
            Self::Manufacturer => "manufacturer",
            Self::Model => "model",
            Self::Serial => "serial",
            Self::SlotId => "slot-id",
            Self::Token => "token",
        }
    }

    fn value(self, text: &str) -> Option<String> {
        let value = percent_decode(text)?;
        match self {
            Self::SlotId => Some(value.parse::<u64>().ok()?.to_string()),
            Self::Manufacturer | Self::Model | Self::Serial | Self::Token => Some(value),
        }
    }
}

impl SlotName {
    /// Reads a label or a PKCS#11 URI. Attributes of vendors are ignored.
    ///
    /// # Errors
    /// The text is a PKCS#11 URI that does not select a slot, or that contains a PIN.
    pub fn new(text: &str) -> Result<Self, SlotNameError> {
        let Some(uri) = text.strip_prefix(SCHEME) else {
            let wanted = vec![(SlotAttribute::Token, text.to_owned())];
            return Ok(Self { text: text.to_owned(), wanted });
        };
        let (path, query) = uri.split_once('?').unwrap_or((uri, ""));
        let attributes = path.split(';').chain(query.split('&'));
        let attributes: Vec<(&str, &str)> =
            attributes.map(|part| part.split_once('=').unwrap_or((part, ""))).collect();
        // The name is displayed as it was written, so it must not contain a secret.
        if attributes.iter().any(|(name, _)| *name == "pin-value") {
            return Err(SlotNameError::Pin);
        }
        let mut wanted: Vec<(SlotAttribute, String)> = Vec::new();
        for (name, value) in attributes {
            if let Some(attribute) = OTHER_ATTRIBUTES.into_iter().find(|other| *other == name) {
                return Err(SlotNameError::Attribute { attribute });
            }
            let known = SlotAttribute::ALL.into_iter().find(|known| known.as_str() == name);
            let Some(known) = known else { continue };
            let malformed = SlotNameError::Malformed { attribute: known.as_str() };
            if wanted.iter().any(|(seen, _)| *seen == known) {
                return Err(malformed);
            }
            wanted.push((known, known.value(value).ok_or(malformed)?));
        }
        if wanted.is_empty() {
            return Err(SlotNameError::Unspecific);
        }
        Ok(Self { text: text.to_owned(), wanted })
    }

    /// Returns the PKCS#11 URI with these attributes.
    #[must_use]
    pub fn uri(attributes: &[(SlotAttribute, &str)]) -> String {
        let attributes = attributes.iter();
        let attributes =
            attributes.map(|(name, value)| format!("{}={}", name.as_str(), percent_encode(value)));
        format!("{SCHEME}{}", attributes.collect::<Vec<_>>().join(";"))
    }

    /// Returns the name as written in the configuration.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Returns whether a slot has this name. `value` returns the attributes of the slot.
    pub fn selects(&self, value: impl Fn(SlotAttribute) -> String) -> bool {
        self.wanted.iter().all(|(attribute, wanted)| value(*attribute) == *wanted)
    }
}

impl fmt::Display for SlotName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// Decodes `%XX` (RFC 3986 section 2.1).
fn percent_decode(text: &str) -> Option<String> {
    let digit = |byte: Option<u8>| char::from(byte?).to_digit(16);
    let mut bytes = Vec::with_capacity(text.len());
    let mut left = text.bytes();
    while let Some(byte) = left.next() {
        let byte = match byte {
            b'%' => u8::try_from(digit(left.next())? * 16 + digit(left.next())?).ok()?,
            plain => plain,
        };
        bytes.push(byte);
    }
    String::from_utf8(bytes).ok()
}

/// Encodes every character that is not unreserved (RFC 3986 section 2.3) as `%XX`.
fn percent_encode(text: &str) -> String {
    let mut encoded = String::with_capacity(text.len());
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            encoded.push(char::from(byte));
        } else {
            encoded.push_str(&format!("%{byte:02X}"));
        }
    }
    encoded
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns whether the name selects slot 7 of a SoftHSM.
    fn selects(name: &str) -> bool {
        let value = |attribute| match attribute {
            SlotAttribute::Manufacturer => "SoftHSM project",
            SlotAttribute::Model => "SoftHSM v2",
            SlotAttribute::Serial => "0a1b",
            SlotAttribute::SlotId => "7",
            SlotAttribute::Token => "eu central; é",
        };
        SlotName::new(name).unwrap().selects(|attribute| value(attribute).to_owned())
    }

    #[test]
    fn a_slot_is_selected_by_its_label_or_by_every_attribute_of_a_uri() {
        let selecting = [
            "eu central; é",
            "pkcs11:token=eu%20central%3B%20%C3%A9",
            "pkcs11:token=eu%20central%3b%20%c3%a9;serial=0a1b",
            "pkcs11:model=SoftHSM%20v2;manufacturer=SoftHSM%20project;slot-id=007",
            "pkcs11:serial=0a1b;x-vendor=1?vendor-query=2",
        ];
        for name in selecting {
            assert!(selects(name), "{name}");
        }
        let others = ["eu central", "pkcs11:serial=0A1B", "pkcs11:serial=0a1b;slot-id=8"];
        for name in others {
            assert!(!selects(name), "{name}");
        }
    }

    #[test]
    fn slot_uri_round_trips() {
        let attributes = [(SlotAttribute::Token, "eu central; é"), (SlotAttribute::Serial, "0a1b")];
        let uri = SlotName::uri(&attributes);
        assert_eq!(uri, "pkcs11:token=eu%20central%3B%20%C3%A9;serial=0a1b");
        assert!(selects(&uri));
    }

    #[test]
    fn a_uri_that_selects_no_slot_is_refused() {
        let malformed = |attribute| SlotNameError::Malformed { attribute };
        let other = |attribute| SlotNameError::Attribute { attribute };
        let cases = [
            ("pkcs11:", SlotNameError::Unspecific),
            ("pkcs11:x-vendor=1", SlotNameError::Unspecific),
            ("pkcs11:token=a?pin-value=4711", SlotNameError::Pin),
            ("pkcs11:object=b;token=a;pin-value=4711", SlotNameError::Pin),
            ("pkcs11:token=a?pin-source=file:/pin", other("pin-source")),
            ("pkcs11:token=a;object=b", other("object")),
            ("pkcs11:token=a;token=a", malformed("token")),
            ("pkcs11:token=%a", malformed("token")),
            ("pkcs11:token=%+1", malformed("token")),
            ("pkcs11:serial=%ff", malformed("serial")),
            ("pkcs11:slot-id=one", malformed("slot-id")),
        ];
        for (text, expected) in cases {
            assert_eq!(SlotName::new(text), Err(expected), "{text}");
        }
    }
}
