//! Authenticates rows of the region's database: HMAC-SHA-256 (RFC 2104), cut to 16 bytes, over the
//! name of the table and the columns, each after its length.

use std::fmt;

use aws_lc_rs::{constant_time::verify_slices_are_equal, hmac};

use crate::LiveTokenKey;

/// The message from which the key is derived, so that it is used for nothing else.
const PURPOSE: &[u8] = b"exequatur database row";

/// The key with which the nodes of a region authenticate rows. It is never printed.
#[derive(Clone)]
pub struct RowKey(hmac::Key);

/// The truncated HMAC-SHA-256 of a row. The default is that of a row without one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RowMac(pub [u8; 16]);

impl RowKey {
    /// Derives the key from a secret that never leaves the region.
    #[must_use]
    pub fn new(secret: &[u8; 32]) -> Self {
        let derived = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), PURPOSE);
        Self(hmac::Key::new(hmac::HMAC_SHA256, derived.as_ref()))
    }

    /// Derives the key that encrypts live tokens. The input of a row's HMAC begins with a length,
    /// so no HMAC equals this key. Returns `None` if the cryptographic library fails.
    #[must_use]
    pub fn live_token_key(&self) -> Option<LiveTokenKey> {
        LiveTokenKey::new(hmac::sign(&self.0, b"exequatur live tokens").as_ref())
    }

    /// Returns the HMAC of a row. The columns must include the row's primary key.
    #[must_use]
    pub fn mac(&self, table: &str, columns: &[&[u8]]) -> RowMac {
        let mut context = hmac::Context::with_key(&self.0);
        for part in std::iter::once(&table.as_bytes()).chain(columns) {
            context.update(&(part.len() as u64).to_be_bytes());
            context.update(part);
        }
        let mut mac = RowMac::default();
        for (byte, tag) in mac.0.iter_mut().zip(context.sign().as_ref()) {
            *byte = *tag;
        }
        mac
    }
}

impl RowMac {
    /// Reads a column. One of another length has no HMAC.
    #[must_use]
    pub fn from_column(column: &[u8]) -> Self {
        Self(column.try_into().unwrap_or_default())
    }

    /// Compares two HMACs in constant time.
    #[must_use]
    pub fn matches(&self, other: &Self) -> bool {
        verify_slices_are_equal(&self.0, &other.0).is_ok()
    }
}

impl fmt::Debug for RowKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("RowKey(redacted)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn row_mac_covers_key_table_and_column_boundaries() {
        let key = RowKey::new(&[1; 32]);
        let mac = key.mac("a", &[b"bc", b"d"]);
        assert!(mac.matches(&key.mac("a", &[b"bc", b"d"])));
        for other in [
            RowKey::new(&[2; 32]).mac("a", &[b"bc", b"d"]),
            key.mac("b", &[b"bc", b"d"]),
            key.mac("ab", &[b"c", b"d"]),
            key.mac("a", &[b"b", b"cd"]),
            key.mac("a", &[b"bc", b"d", b""]),
            RowMac::from_column(&mac.0[..15]),
        ] {
            assert!(!mac.matches(&other));
        }
    }
}
