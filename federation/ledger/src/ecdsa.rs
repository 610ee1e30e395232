//! P-256 keys and signatures in the type `0x02` of C2SP signed-note, which other programs read.
//!
//! The signed message and the algorithm are those of the ledger's signatures. Only the encodings differ,
//! so no key store signs a second time.

use exequatur_verify::jose::{PublicKey, sha256};

use crate::IdentityKey;

/// The type of the signatures.
const ECDSA: u8 = 0x02;
// Tags of ASN.1 types.
const INTEGER: u8 = 0x02;
const SEQUENCE: u8 = 0x30;

/// Returns the id of a P-256 key, and the type followed by the key's `SubjectPublicKeyInfo`. Unlike
/// that of other types, the id depends on neither the name nor the type.
pub(crate) fn encode_key(key: &IdentityKey) -> Option<([u8; 4], Vec<u8>)> {
    let IdentityKey::P256(_) = key else { return None };
    let der = key.to_public().ok()?.to_der().ok()?;
    Some((*sha256(&der).first_chunk()?, [[ECDSA].as_slice(), der.as_slice()].concat()))
}

/// Reads the point at the end of an encoded key of this type. The caller compares the whole encoding.
pub(crate) fn read_key(encoded: &[u8]) -> Option<IdentityKey> {
    let point = encoded.strip_prefix(&[ECDSA])?.last_chunk::<65>()?;
    IdentityKey::from_public(&PublicKey::p256_from_point(point).ok()?)
}

/// Encodes `r` and `s`, of 32 bytes each, as `Ecdsa-Sig-Value` in DER (RFC 3279 section 2.2.3).
pub(crate) fn to_der(signature: &[u8; 64]) -> Vec<u8> {
    let integer = |number: &[u8]| {
        let mut digits: Vec<u8> = number.iter().copied().skip_while(|byte| *byte == 0).collect();
        // An integer has a sign.
        if digits.first().is_none_or(|first| *first >= 0x80) {
            digits.insert(0, 0);
        }
        element(INTEGER, &digits)
    };
    let (r, s) = signature.split_at(32);
    element(SEQUENCE, &[integer(r), integer(s)].concat())
}

/// Reads what [`to_der`] writes, and no other encoding of the same numbers.
pub(crate) fn from_der(der: &[u8]) -> Option<[u8; 64]> {
    let mut signature = [0; 64];
    let mut rest = der.get(2..)?;
    for number in signature.as_chunks_mut::<32>().0 {
        let (&[_, length], after) = rest.split_first_chunk::<2>()?;
        let (digits, after) = after.split_at_checked(usize::from(length))?;
        for (byte, digit) in number.iter_mut().rev().zip(digits.iter().rev()) {
            *byte = *digit;
        }
        rest = after;
    }
    // Encoding the result again checks the tags and lengths that were skipped above.
    (to_der(&signature) == der).then_some(signature)
}

/// Encodes an element. None has more than 70 bytes, so its length fits into one.
fn element(tag: u8, content: &[u8]) -> Vec<u8> {
    let [.., length] = content.len().to_be_bytes();
    [[tag, length].as_slice(), content].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_signature_has_exactly_one_encoding() {
        let mut short = [0; 64];
        short[31] = 0x80;
        short[63] = 0x7f;
        assert_eq!(to_der(&short), [0x30, 7, 2, 2, 0, 0x80, 2, 1, 0x7f]);
        for signature in [short, [0; 64], [0x7f; 64], [0xff; 64]] {
            assert_eq!(from_der(&to_der(&signature)), Some(signature));
        }
        let others: [&[u8]; 5] = [
            &[0x30, 6, 2, 1, 0x80, 2, 1, 0x7f],
            &[0x30, 8, 2, 2, 0, 0x80, 2, 2, 0, 0x7f],
            &[0x30, 7, 2, 2, 0, 0x80, 2, 1, 0x7f, 0],
            &[0x30, 7, 2, 2, 0, 0x80, 2, 1],
            &[],
        ];
        for other in others {
            assert_eq!(from_der(other), None, "{other:?}");
        }
    }
}
