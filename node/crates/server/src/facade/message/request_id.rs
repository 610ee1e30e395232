//! The request id: a random value that the node generates, and the key into the audit log.
//!
//! The id is never taken from the request, because an id chosen by a client could collide with
//! another request's id, or carry data.

use std::fmt;

use base64::{Engine as _, display::Base64Display, engine::general_purpose::URL_SAFE_NO_PAD};
use exequatur_platform::entropy::{Entropy, EntropyError, draw};
use http::HeaderValue;

/// The number of random bytes in an id: 128 bits, so that no two ids are equal by chance.
const ID_BYTES: usize = 16;

/// The length of an id as text.
const ID_CHARS: usize = 22;

/// The id of one request. `Display` writes 22 characters of base64url.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId([u8; ID_BYTES]);

impl RequestId {
    /// Creates a new id.
    pub fn draw(entropy: &dyn Entropy) -> Result<Self, EntropyError> {
        draw(entropy).map(Self)
    }

    /// Returns the bytes of the id.
    #[must_use]
    pub const fn as_bytes(&self) -> &[u8; ID_BYTES] {
        &self.0
    }

    /// Returns the id as the value of `X-Request-Id`.
    pub(crate) fn header(&self) -> Option<HeaderValue> {
        let mut text = [0; ID_CHARS];
        URL_SAFE_NO_PAD.encode_slice(self.0, &mut text).ok()?;
        HeaderValue::from_bytes(&text).ok()
    }
}

impl fmt::Display for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Base64Display::new(&self.0, &URL_SAFE_NO_PAD).fmt(f)
    }
}

impl fmt::Debug for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RequestId({self})")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct CountingEntropy;

    impl Entropy for CountingEntropy {
        fn fill(&self, bytes: &mut [u8]) -> Result<(), EntropyError> {
            bytes.iter_mut().zip(0..).for_each(|(byte, n)| *byte = n);
            Ok(())
        }
    }

    #[test]
    fn header_and_text_are_the_same_22_characters() {
        let id = RequestId::draw(&CountingEntropy).unwrap();
        assert_eq!(id.to_string(), "AAECAwQFBgcICQoLDA0ODw");
        assert_eq!(id.header().unwrap(), "AAECAwQFBgcICQoLDA0ODw");
    }
}
