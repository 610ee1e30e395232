//! The id that an operator's client gives to a request, so that the request can be repeated safely.

use std::fmt;

use exequatur_core::fixed::FixedBytes;
use exequatur_platform::entropy::{Entropy, EntropyError, draw};

/// A request id of 128 random bits. A node runs a request with the same id only once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct OperatorRequestId(FixedBytes<16>);

impl OperatorRequestId {
    /// Generates a new id.
    pub fn draw(entropy: &dyn Entropy) -> Result<Self, EntropyError> {
        Ok(Self(FixedBytes(draw(entropy)?)))
    }

    /// Reads 32 lower-case hexadecimal digits.
    #[must_use]
    pub fn from_hex(text: &str) -> Option<Self> {
        FixedBytes::from_hex(text).map(Self)
    }
}

impl fmt::Display for OperatorRequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
