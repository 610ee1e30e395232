//! The digests of the parties that act for a token's subject: the claim `exq_act`.
//!
//! It is an array of base64url strings, with one block for each reader of the claim `exq`:
//!
//! ```text
//! version u8 | reader u16 | key u16 | check value, 4 bytes | AES-256-GCM(37 bytes for each actor) | tag, 16 bytes
//! ```
//!
//! A block is sealed like [a trailer](super::block), under a key that is derived for another purpose.
//! The actors are not part of the trailer, because its length is constant, and few tokens have any.

use std::collections::BTreeMap;

use aws_lc_rs::aead::Aad;
use exequatur_core::region::RegionNumber;
use exequatur_ledger::trailer::{ActorDigests, Trailer};
use exequatur_verify::jose::{base64url, from_base64url};
use serde_json::Value;
use zeroize::Zeroizing;

use super::{
    ClaimsDigest, KeyVersion, ReaderKey, SealError, SealKeys, UnsealError,
    block::{BlockHeader, nonce},
};

/// The claim that carries the sealed digests of a token's actors.
pub const SEALED_ACTORS_CLAIM: &str = "exq_act";
/// The `info` of the key derivation. It differs from that of a trailer, so the zero nonce is not used twice
/// with one key.
const PURPOSE: &[u8] = b"actors";

impl SealKeys {
    /// Seals the actors of the trailers that [`Self::seal`] takes. Returns the claim `exq_act`, or
    /// `None` for a token without actors.
    ///
    /// # Errors
    /// A key is missing, or the cryptographic library failed.
    pub fn seal_actors(
        &self,
        claims: ClaimsDigest,
        own: &Trailer,
        others: &BTreeMap<RegionNumber, Trailer>,
    ) -> Result<Option<Value>, SealError> {
        if own.actors.is_empty() {
            return Ok(None);
        }
        let mut blocks = vec![seal(self.home, self.first_key(), claims, &own.actors)?];
        for (reader, trailer) in others {
            let keys = self.to.get(reader).ok_or(SealError::KeyMissing { reader: *reader })?;
            blocks.push(seal(*reader, keys.newest(), claims, &trailer.actors)?);
        }
        Ok(Some(Value::Array(blocks)))
    }
}

fn seal(
    reader: RegionNumber,
    (version, key): (KeyVersion, &ReaderKey),
    claims: ClaimsDigest,
    actors: &[ActorDigests],
) -> Result<Value, SealError> {
    let head =
        BlockHeader { reader: Some(reader), key: version, check_value: key.check_value }.to_bytes();
    let mut body: Vec<u8> = actors.iter().flat_map(ActorDigests::to_bytes).collect();
    let key = key.derive(&claims.0, PURPOSE).ok_or(SealError::Failed)?;
    key.seal_in_place_append_tag(nonce(), Aad::from(head), &mut body)
        .map_err(|_| SealError::Failed)?;
    Ok(Value::String(base64url(&[head.as_slice(), &body].concat())))
}

/// Opens the block in the claim `exq_act` that has the header and the key of the reader's trailer.
pub(super) fn open(
    head: BlockHeader,
    key: &ReaderKey,
    claims: ClaimsDigest,
    claim: &Value,
) -> Result<Vec<ActorDigests>, UnsealError> {
    let head = head.to_bytes();
    for block in claim.as_array().ok_or(UnsealError::Malformed)? {
        let bytes = block.as_str().and_then(from_base64url).ok_or(UnsealError::Malformed)?;
        let Some(sealed) = bytes.strip_prefix(&head) else { continue };
        let key = key.derive(&claims.0, PURPOSE).ok_or(UnsealError::Refused)?;
        let mut sealed = Zeroizing::new(sealed.to_vec());
        let body = key.open_in_place(nonce(), Aad::from(head), &mut sealed);
        let (actors, []) = body.map_err(|_| UnsealError::Refused)?.as_chunks() else {
            return Err(UnsealError::Content);
        };
        let actors = actors.iter().map(ActorDigests::from_bytes).collect::<Option<_>>();
        return actors.ok_or(UnsealError::Content);
    }
    // The trailer has opened, so the token was issued with such a block.
    Err(UnsealError::Refused)
}
