//! Opaque tokens: random strings whose data the region stores.

use std::fmt;

use exequatur_core::region::RegionNumber;
use exequatur_verify::jose::{base64url, from_base64url, sha256};
use zeroize::Zeroizing;

/// An opaque token: a recognisable prefix and 32 bytes. Four of them name its [`OpaqueOrigin`], and
/// the others are random. The region stores its claims.
#[derive(Clone)]
pub struct OpaqueToken(Zeroizing<String>);

/// The use of an opaque token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpaqueUse {
    /// An access token.
    Access,
    /// A refresh token.
    Refresh,
}

/// The issuer of an opaque token. Without it, a region could not tell a valid token of another
/// issuer from one of its own that has expired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OpaqueOrigin {
    /// The region that issued the token.
    pub region: RegionNumber,
    /// The region whose users it served: the same one, unless it stood in for another.
    pub home: RegionNumber,
}

impl OpaqueOrigin {
    /// Reads the issuer that an opaque token claims; `None` for any other text.
    #[must_use]
    pub fn read(text: &str) -> Option<Self> {
        let uses = [OpaqueUse::Access, OpaqueUse::Refresh];
        let bytes = uses.iter().find_map(|used| text.strip_prefix(used.prefix()));
        let [a, b, c, d, ..] = <[u8; 32]>::try_from(from_base64url(bytes?)?).ok()?;
        let region = |bytes| RegionNumber::new(u16::from_be_bytes(bytes));
        Some(Self { region: region([a, b])?, home: region([c, d])? })
    }

    /// Returns the bytes of a new token: `random`, with this issuer in place of the first four.
    #[must_use]
    pub const fn mark(self, mut random: [u8; 32]) -> [u8; 32] {
        [random[0], random[1]] = self.region.number().to_be_bytes();
        [random[2], random[3]] = self.home.number().to_be_bytes();
        random
    }
}

impl OpaqueUse {
    /// Returns the prefix of the tokens.
    const fn prefix(self) -> &'static str {
        match self {
            Self::Access => "exq_",
            Self::Refresh => "exr_",
        }
    }
}

impl OpaqueToken {
    /// Creates a token from the result of [`OpaqueOrigin::mark`].
    #[must_use]
    pub fn new(used: OpaqueUse, bytes: &[u8; 32]) -> Self {
        Self(Zeroizing::new(format!("{}{}", used.prefix(), base64url(bytes))))
    }

    /// Reads an opaque token; `None` for a text of another form.
    #[must_use]
    pub fn parse(used: OpaqueUse, text: &str) -> Option<Self> {
        Self::is_well_formed(used, text).then(|| Self(Zeroizing::new(text.to_owned())))
    }

    /// Returns whether a text has the form of an opaque token.
    #[must_use]
    pub fn is_well_formed(used: OpaqueUse, text: &str) -> bool {
        let bytes = text.strip_prefix(used.prefix()).and_then(from_base64url);
        bytes.is_some_and(|bytes| bytes.len() == 32)
    }

    /// Returns the key of the stored data: SHA-256 of the token, so that the database contains no
    /// usable token.
    #[must_use]
    pub fn stored_id(&self) -> [u8; 32] {
        sha256(self.0.as_bytes())
    }

    /// Returns the text, for the client.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for OpaqueToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("OpaqueToken(redacted)")
    }
}
