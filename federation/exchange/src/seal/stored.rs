//! Seals personal data that a region stores: claims that a token does not contain, and the personal
//! part of audit records.
//!
//! ```text
//! version u8 | key u16 | nonce, 12 bytes | AES-256-GCM(content) | tag, 16 bytes
//! ```
//!
//! Each entry has its own key: HKDF-SHA-256 (RFC 5869) of the region's trailer key, with the
//! entry's id as salt. An entry therefore opens only under its own id and in its own region. The
//! nonce is random, because an entry is sealed again if it could not be saved.

use aws_lc_rs::aead::{Aad, NONCE_LEN, Nonce};
use zeroize::Zeroizing;

use super::{DigestKey, KeyVersion, ReaderKey, SealError, UnsealError, Versions, block::TAG_BYTES};

const VERSION: u8 = 1;
const HEAD_BYTES: usize = 3;
/// The `info` of the key derivation. Trailers and actors have other ones.
const PURPOSE: &[u8] = b"held";

/// The keys with which a region seals data for itself.
impl Versions<ReaderKey> {
    /// Seals the data stored under `id`, with a random nonce.
    ///
    /// # Errors
    /// The cryptographic library failed.
    pub fn seal_stored(
        &self,
        id: &[u8; 32],
        nonce: [u8; NONCE_LEN],
        content: &[u8],
    ) -> Result<Vec<u8>, SealError> {
        let (version, key) = self.newest();
        let [k0, k1] = version.number().to_be_bytes();
        let head = [VERSION, k0, k1];
        let key = key.derive(id, PURPOSE).ok_or(SealError::Failed)?;
        // The buffer contains plaintext until the encryption has succeeded.
        let mut sealed = Zeroizing::new([&head[..], &nonce, content, &[0; TAG_BYTES]].concat());
        let (_, body) = sealed.split_at_mut(HEAD_BYTES + NONCE_LEN);
        let (body, end) = body.split_at_mut(content.len());
        let unique = Nonce::assume_unique_for_key(nonce);
        let tag = key.seal_in_place_separate_tag(unique, Aad::from(head), body);
        end.copy_from_slice(tag.map_err(|_| SealError::Failed)?.as_ref());
        Ok(std::mem::take(&mut *sealed))
    }

    /// Returns the key for the digests of persons and for their index. It comes from the first version,
    /// which every node has.
    #[must_use]
    pub fn person_key(&self) -> DigestKey {
        DigestKey::derive(
            &self.all().last().unwrap_or(self.newest().1).secret,
            b"exequatur person tag",
        )
    }

    /// Opens the data stored under `id`.
    ///
    /// # Errors
    /// The data was altered, stored under another id, or sealed under an unknown key: see
    /// [`UnsealError`].
    pub fn open_stored(
        &self,
        id: &[u8; 32],
        sealed: &[u8],
    ) -> Result<Zeroizing<Vec<u8>>, UnsealError> {
        let (head, body) =
            sealed.split_first_chunk::<HEAD_BYTES>().ok_or(UnsealError::Malformed)?;
        let [version, k0, k1] = *head;
        if version != VERSION {
            return Err(UnsealError::Version { got: version });
        }
        let (nonce, body) = body.split_first_chunk::<NONCE_LEN>().ok_or(UnsealError::Malformed)?;
        let version =
            KeyVersion::new(u16::from_be_bytes([k0, k1])).ok_or(UnsealError::Malformed)?;
        let key = self.find(version).ok_or(UnsealError::KeyUnknown { version })?;
        let key = key.derive(id, PURPOSE).ok_or(UnsealError::Refused)?;
        let mut body = Zeroizing::new(body.to_vec());
        let length = key
            .open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::from(*head), &mut body)
            .map_err(|_| UnsealError::Refused)?
            .len();
        body.truncate(length);
        Ok(body)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use exequatur_core::region::RegionNumber;
    use proptest::prelude::*;

    use super::*;
    use crate::seal::{DigestKey, SealKeys};

    fn keys(versions: &[(u16, u8)]) -> SealKeys {
        let own = versions.iter().map(|(version, key)| {
            (KeyVersion::new(*version).unwrap(), ReaderKey::new(&[*key; 32]))
        });
        SealKeys {
            region: RegionNumber::FIRST,
            home: RegionNumber::FIRST,
            digest: Versions::only(DigestKey::new(&[1; 32])),
            own: Versions::new(own.collect()).unwrap(),
            to: BTreeMap::new(),
            from: BTreeMap::new(),
        }
    }

    proptest! {
        #[test]
        fn sealed_value_opens_only_under_its_own_id(
            id: [u8; 32],
            other: [u8; 32],
            nonce: [u8; NONCE_LEN],
            content in proptest::collection::vec(any::<u8>(), 0..300),
            at in 0_usize..400,
            bit in 0_u8..8,
        ) {
            let keys = keys(&[(1, 7)]).own;
            let sealed = keys.seal_stored(&id, nonce, &content).unwrap();
            let opened = keys.open_stored(&id, &sealed).unwrap();
            prop_assert_eq!(opened.as_slice(), content.as_slice());
            prop_assert_eq!(keys.open_stored(&other, &sealed).is_ok(), id == other);
            let mut altered = sealed.clone();
            let at = at % altered.len();
            altered[at] ^= 1 << bit;
            prop_assert!(keys.open_stored(&id, &altered).is_err());
            prop_assert!(keys.open_stored(&id, &sealed[..at]).is_err());
        }
    }

    #[test]
    fn older_key_opens_but_foreign_key_does_not() {
        let id = [3; 32];
        let sealed = keys(&[(1, 7)]).own.seal_stored(&id, [9; NONCE_LEN], b"claims").unwrap();
        assert_eq!(
            keys(&[(1, 7), (2, 8)]).own.open_stored(&id, &sealed).unwrap().as_slice(),
            b"claims"
        );
        assert_eq!(keys(&[(1, 9)]).own.open_stored(&id, &sealed), Err(UnsealError::Refused));
        let version = KeyVersion::FIRST;
        assert_eq!(
            keys(&[(2, 7)]).own.open_stored(&id, &sealed),
            Err(UnsealError::KeyUnknown { version })
        );
    }

    #[test]
    fn stored_data_and_trailers_use_different_derived_keys() {
        use exequatur_ledger::trailer::Trailer;

        use crate::seal::{ClaimsDigest, block};
        let keys = keys(&[(1, 7)]);
        let id = [3; 32];
        let claim = keys.seal(ClaimsDigest(id), &Trailer::default(), &BTreeMap::new()).unwrap();
        let bytes = exequatur_verify::jose::from_base64url(claim[0].as_str().unwrap()).unwrap();
        // The header of a block has nine bytes. The header here has three bytes and a nonce.
        let moved =
            [[VERSION, 0, 1].as_slice(), &[0; NONCE_LEN], &bytes[block::HEAD_BYTES..]].concat();
        assert_eq!(keys.own.open_stored(&id, &moved), Err(UnsealError::Refused));
    }
}
