//! The documents with which one region hands a key to another. Operators transfer them.
//!
//! The reading region offers a public key. The sealing region generates the key, seals it to the
//! offer by HPKE (RFC 9180, base mode: DHKEM(P-256, HKDF-SHA256), HKDF-SHA256, AES-256-GCM), and
//! signs the result. Each document is signed by its region's identity key, which `federation.toml`
//! pins, so it may be sent over any channel. This module neither seals nor opens keys.

use exequatur_core::{
    fixed::{Digest, FixedBytes, List},
    region::RegionNumber,
    replicable,
};
use exequatur_ledger::{IdentityKey, Signature, envelope, framed};
use exequatur_verify::jose::sha256;
use serde::{Deserialize, Serialize};

use super::KeyVersion;

const OFFER_DOMAIN: &[u8] = b"exequatur key offer\0";
const SHARE_DOMAIN: &[u8] = b"exequatur key share\0";
const INFO_DOMAIN: &[u8] = b"exequatur border key\0";
const STAND_IN_DOMAIN: &[u8] = b"exequatur stand-in share\0";
const STAND_IN_INFO_DOMAIN: &[u8] = b"exequatur stand-in keys\0";

/// Maximum number of 16-byte pieces: the key for pseudonyms, 32 digest keys and a tag.
pub const STAND_IN_PIECES_MAX: usize = (1 + 32) * 2 + 1;

/// An uncompressed point of P-256 (SEC 1 section 2.3.3), which is the form of HPKE public keys.
pub type Point = FixedBytes<65>;

replicable! {
    /// The signed content of a [`KeyOffer`].
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub struct OfferContent {
        /// SHA-256 of the federation's name.
        pub federation: Digest,
        /// The region that offers.
        pub region: RegionNumber,
        /// The offered public key.
        pub key: Point,
    }
}

replicable! {
    /// A region's offer of a public key, to which another region can seal keys.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub struct KeyOffer {
        /// The signed content.
        pub offering: OfferContent,
        /// The signature of the region's identity key.
        pub signature: Signature,
    }
}

replicable! {
    /// The source, the reader and the version of a key that is handed over.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub struct Route {
        /// SHA-256 of the federation's name.
        pub federation: Digest,
        /// The region that seals with the key.
        pub source: RegionNumber,
        /// The region that opens with it.
        pub reader: RegionNumber,
        /// The key's version among those of this source and reader; not 0.
        pub version: u16,
        /// SHA-256 of the reader's public key to which the key is sealed.
        pub offered: Digest,
    }
}

replicable! {
    /// The signed content of a [`KeyShare`].
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub struct Handover {
        /// The route of the key.
        pub route: Route,
        /// The encapsulated key of HPKE.
        pub encapsulated: Point,
        /// The sealed 32 bytes of the key, with the tag.
        pub sealed: FixedBytes<48>,
    }
}

replicable! {
    /// A key that one region hands to another.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub struct KeyShare {
        /// The signed content.
        pub handover: Handover,
        /// The signature of the source's identity key.
        pub signature: Signature,
    }
}

replicable! {
    /// The data that a stand-in needs to serve another region's users.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub struct StandInHandover {
        /// The source and the reader. The version is that of the newest digest key.
        pub route: Route,
        /// The encapsulated key of HPKE.
        pub encapsulated: Point,
        /// The key for pseudonyms and every digest key, 32 bytes each, sealed, with the tag, in
        /// pieces.
        pub sealed: List<FixedBytes<16>, STAND_IN_PIECES_MAX>,
    }
}

replicable! {
    /// The keys for pseudonyms and digests that a region shares with its stand-in.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub struct StandInShare {
        /// The signed content.
        pub handover: StandInHandover,
        /// The signature of the source's identity key.
        pub signature: Signature,
    }
}

framed!(KeyOffer, KeyShare, StandInShare);

impl OfferContent {
    /// Returns the bytes that the region's identity key signs.
    #[must_use]
    pub fn signing_bytes(&self) -> Vec<u8> {
        envelope::signing_bytes(OFFER_DOMAIN, self)
    }

    /// Returns the digest that identifies the offered key in a handover.
    #[must_use]
    pub fn digest(&self) -> Digest {
        FixedBytes(sha256(self.key.bytes()))
    }
}

impl KeyOffer {
    /// Returns whether the region's identity key signed the offer.
    #[must_use]
    pub fn verify(&self, identity: &IdentityKey) -> bool {
        identity.verify(&self.offering.signing_bytes(), &self.signature)
    }
}

impl Route {
    /// Returns `info` for HPKE, so that a key that is sealed for one route opens on no other.
    #[must_use]
    pub fn info(&self) -> Vec<u8> {
        envelope::signing_bytes(INFO_DOMAIN, self)
    }

    /// Returns the version of the key; `None` for 0, which is invalid.
    #[must_use]
    pub const fn key_version(&self) -> Option<KeyVersion> {
        KeyVersion::new(self.version)
    }
}

impl StandInHandover {
    /// Returns `info` for HPKE. It differs from that of border keys and of other routes.
    #[must_use]
    pub fn info(route: &Route) -> Vec<u8> {
        envelope::signing_bytes(STAND_IN_INFO_DOMAIN, route)
    }

    /// Returns the bytes that the source's identity key signs.
    #[must_use]
    pub fn signing_bytes(&self) -> Vec<u8> {
        envelope::signing_bytes(STAND_IN_DOMAIN, self)
    }
}

impl StandInShare {
    /// Returns whether the source's identity key signed the share.
    #[must_use]
    pub fn verify(&self, identity: &IdentityKey) -> bool {
        identity.verify(&self.handover.signing_bytes(), &self.signature)
    }
}

impl Handover {
    /// Returns the bytes that the source's identity key signs.
    #[must_use]
    pub fn signing_bytes(&self) -> Vec<u8> {
        envelope::signing_bytes(SHARE_DOMAIN, self)
    }
}

impl KeyShare {
    /// Returns whether the source's identity key signed the share.
    #[must_use]
    pub fn verify(&self, identity: &IdentityKey) -> bool {
        identity.verify(&self.handover.signing_bytes(), &self.signature)
    }
}
