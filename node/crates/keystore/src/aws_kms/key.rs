//! What KMS reports about a key, and the formats of its algorithms.

use exequatur_verify::jose::Algorithm;
use serde::Deserialize;
use x509_parser::{prelude::FromDer as _, signature_value::EcdsaSigValue};

/// What [`KeyMetadata::breach`] requires.
pub(super) const ATTRIBUTES: [&str; 3] =
    ["Origin=AWS_KMS", "MultiRegion=false", "Arn in keys.aws_kms.region"];

/// The type of a key, as `KeySpec` and `KeyUsage`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct KeyType {
    pub(super) spec: &'static str,
    pub(super) usage: &'static str,
}

impl KeyType {
    pub(super) const WRAPPING: Self = Self { spec: "SYMMETRIC_DEFAULT", usage: "ENCRYPT_DECRYPT" };

    pub(super) const fn signing(algorithm: Algorithm) -> Self {
        let spec = match algorithm {
            Algorithm::EdDsa => "ECC_NIST_EDWARDS25519",
            Algorithm::Es256 => "ECC_NIST_P256",
            Algorithm::Ps256 | Algorithm::Rs256 => "RSA_2048",
        };
        Self { spec, usage: SIGN_VERIFY }
    }
}

const SIGN_VERIFY: &str = "SIGN_VERIFY";

/// The answer to `DescribeKey` and `CreateKey`.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct KeyMetadata {
    pub(super) arn: String,
    pub(super) key_id: String,
    pub(super) key_state: String,
    /// Seconds since 1970.
    pub(super) creation_date: f64,
    /// A node writes the key's alias here.
    pub(super) description: Option<String>,
    key_spec: Option<String>,
    key_usage: Option<String>,
    origin: String,
    /// A server that has no multi-Region keys leaves this member out.
    multi_region: Option<bool>,
}

impl KeyMetadata {
    /// Returns why the key may exist outside KMS in `aws_region`.
    pub(super) fn breach(&self, aws_region: &str) -> Option<&'static str> {
        if self.arn.split(':').nth(3) != Some(aws_region) {
            return Some("it is in another AWS region than `keys.aws_kms.region`");
        }
        // The id of a multi-Region key begins with `mrk-`, even if the answer lacks the member.
        if self.multi_region == Some(true) || self.key_id.starts_with("mrk-") {
            return Some(
                "it is a multi-Region key (`MultiRegion`), which can be copied to other AWS regions",
            );
        }
        match self.origin.as_str() {
            "AWS_KMS" => None,
            "EXTERNAL" => Some("it was imported (`Origin` is `EXTERNAL`), so a copy may exist"),
            "AWS_CLOUDHSM" => Some(
                "it is in a CloudHSM key store (`Origin` is `AWS_CLOUDHSM`), whose backups can be \
                 copied to other AWS regions",
            ),
            "EXTERNAL_KEY_STORE" => Some(
                "it is in an external key store (`Origin` is `EXTERNAL_KEY_STORE`), of which KMS \
                 cannot tell the place or the protection",
            ),
            _ => Some("its `Origin` is not `AWS_KMS`"),
        }
    }

    pub(super) fn has_type(&self, expected: KeyType) -> bool {
        self.key_spec.as_deref() == Some(expected.spec)
            && self.key_usage.as_deref() == Some(expected.usage)
    }

    pub(super) fn signs(&self) -> bool {
        self.key_usage.as_deref() == Some(SIGN_VERIFY)
    }

    pub(super) fn is_enabled(&self) -> bool {
        self.key_state == "Enabled"
    }

    pub(super) fn is_pending_deletion(&self) -> bool {
        self.key_state == "PendingDeletion"
    }
}

/// Returns KMS's `SigningAlgorithm`. Its PSS has a salt as long as the digest, as JOSE requires.
pub(super) const fn signing_algorithm(algorithm: Algorithm) -> &'static str {
    match algorithm {
        // The variant `ED25519_PH_SHA_512` takes a digest, but is not the EdDSA of RFC 8037.
        Algorithm::EdDsa => "ED25519_SHA_512",
        Algorithm::Es256 => "ECDSA_SHA_256",
        Algorithm::Ps256 => "RSASSA_PSS_SHA_256",
        Algorithm::Rs256 => "RSASSA_PKCS1_V1_5_SHA_256",
    }
}

/// Converts a signature of KMS to the JOSE format. Only ECDSA differs: KMS returns two DER integers
/// (RFC 3279 section 2.2.3), and JOSE has 32 bytes for each (RFC 7518 section 3.4).
pub(super) fn to_jose(algorithm: Algorithm, signature: Vec<u8>) -> Option<Vec<u8>> {
    if algorithm != Algorithm::Es256 {
        return Some(signature);
    }
    let (rest, value) = EcdsaSigValue::from_der(&signature).ok()?;
    let mut jose = Vec::with_capacity(64);
    for integer in [&value.r, &value.s] {
        let bytes: &[u8] = integer.as_ref();
        // DER puts a zero before a number whose highest bit is set.
        let digits = bytes.strip_prefix(&[0]).unwrap_or(bytes);
        // DER omits leading zeros, but JOSE needs the full width.
        jose.extend(std::iter::repeat_n(0_u8, 32_usize.checked_sub(digits.len())?));
        jose.extend_from_slice(digits);
    }
    rest.is_empty().then_some(jose)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn der(r: &[u8], s: &[u8]) -> Vec<u8> {
        let element = |tag: u8, content: &[u8]| {
            [[tag, u8::try_from(content.len()).unwrap()].as_slice(), content].concat()
        };
        element(0x30, &[element(2, r), element(2, s)].concat())
    }

    #[test]
    fn short_and_long_integers_become_32_bytes() {
        let high = [[0].as_slice(), &[0x80; 32]].concat();
        let jose = to_jose(Algorithm::Es256, der(&high, &[0x7f; 30])).unwrap();
        assert_eq!(jose, [[0x80; 32].as_slice(), &[0; 2], &[0x7f; 30]].concat());
    }

    #[test]
    fn other_bytes_are_no_signature() {
        let trailing = [der(&[1], &[1]), vec![0]].concat();
        for wrong in [der(&[1; 33], &[1]), trailing, vec![1; 64], Vec::new()] {
            assert_eq!(to_jose(Algorithm::Es256, wrong), None);
        }
    }
}
