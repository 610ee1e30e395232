//! The names and public keys of signing keys in a key service.

use exequatur_core::time::UnixTime;
use exequatur_verify::jose::{Algorithm, PublicKey};
use x509_parser::{
    prelude::FromDer as _, public_key::PublicKey as ParsedKey, x509::SubjectPublicKeyInfo,
};

use crate::Purpose;

/// The name of a signing key: `REGION.PURPOSE.ALGORITHM.TIME.RANDOM`. A listing of names then tells
/// all that a node needs to choose its keys.
pub(crate) struct KeyName {
    pub(crate) text: String,
    pub(crate) region: String,
    pub(crate) purpose: Purpose,
    pub(crate) algorithm: Algorithm,
    pub(crate) made_at: UnixTime,
}

impl KeyName {
    pub(crate) fn new(
        region: &str,
        purpose: Purpose,
        algorithm: Algorithm,
        made_at: UnixTime,
        random: u32,
    ) -> Self {
        let text =
            format!("{region}.{purpose}.{}.{}.{random:08x}", algorithm.as_str(), made_at.seconds());
        Self { text, region: region.to_owned(), purpose, algorithm, made_at }
    }

    /// Returns `None` for a name that no node has made.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let parts: Vec<_> = text.split('.').collect();
        let [region, purpose, algorithm, made_at, random] = parts.as_slice() else { return None };
        let name = Self::new(
            region,
            Purpose::ALL.into_iter().find(|known| known.as_str() == *purpose)?,
            Algorithm::ALL.into_iter().find(|known| known.as_str() == *algorithm)?,
            UnixTime::from_seconds(made_at.parse().ok()?),
            u32::from_str_radix(random, 16).ok()?,
        );
        // The parsers of numbers also accept other spellings, such as a sign or leading zeros.
        (name.text == text).then_some(name)
    }
}

/// Reads a `SubjectPublicKeyInfo` (RFC 5280 section 4.1). Returns `None` unless it has the form of a key
/// for `algorithm`.
#[must_use]
pub fn public_key_from_der(algorithm: Algorithm, der: &[u8]) -> Option<PublicKey> {
    let (_, info) = SubjectPublicKeyInfo::from_der(der).ok()?;
    let bits: &[u8] = &info.subject_public_key.data;
    match algorithm {
        Algorithm::EdDsa => PublicKey::ed25519(bits.try_into().ok()?).ok(),
        Algorithm::Es256 => PublicKey::p256_from_point(bits).ok(),
        Algorithm::Ps256 | Algorithm::Rs256 => {
            let ParsedKey::RSA(rsa) = info.parsed().ok()? else { return None };
            // DER puts a zero before a modulus whose highest bit is set, and a JWK has none.
            PublicKey::rsa(rsa.modulus.strip_prefix(&[0])?, rsa.exponent).ok()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_of_nodes_are_parsed() {
        let name = KeyName::parse("eu-central.status_list.ES256.1781524800.00c0ffee").unwrap();
        assert_eq!((name.purpose, name.made_at.seconds()), (Purpose::StatusList, 1_781_524_800));
        for other in [
            "wrapping",
            "eu.audit.HS256.1.00000000",
            "eu.audit.ES256.01.00000000",
            "eu.audit.ES256.1",
        ] {
            assert!(KeyName::parse(other).is_none(), "{other}");
        }
    }
}
