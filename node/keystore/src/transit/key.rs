//! The names of keys, and what Transit reports about a key.

use std::collections::BTreeMap;

use exequatur_core::time::UnixTime;
use exequatur_verify::jose::{Algorithm, PublicKey, from_base64_padded};
use serde::Deserialize;
use serde_json::Value;
use x509_parser::{
    pem::parse_x509_pem, prelude::FromDer as _, public_key::PublicKey as ParsedKey,
    x509::SubjectPublicKeyInfo,
};

use crate::Purpose;

/// What [`KeyInfo::exposure`] requires.
pub(super) const ATTRIBUTES: [&str; 3] =
    ["exportable=false", "allow_plaintext_backup=false", "imported_key=false"];

/// The name of a signing key: `REGION.PURPOSE.ALGORITHM.TIME.RANDOM`. Transit has no labels.
pub(super) struct KeyName {
    pub(super) text: String,
    pub(super) region: String,
    pub(super) purpose: Purpose,
    pub(super) algorithm: Algorithm,
    pub(super) made_at: UnixTime,
}

/// The answer to reading a key. An attribute that is missing makes it invalid.
#[derive(Deserialize)]
pub(super) struct KeyInfo {
    #[serde(rename = "type")]
    pub(super) key_type: String,
    exportable: bool,
    allow_plaintext_backup: bool,
    imported_key: bool,
    /// The versions by number.
    keys: BTreeMap<String, Value>,
}

impl KeyName {
    pub(super) fn new(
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
    pub(super) fn parse(text: &str) -> Option<Self> {
        let parts: Vec<_> = text.split('.').collect();
        let [region, purpose, algorithm, made_at, random] = parts.as_slice() else { return None };
        let name = Self::new(
            region,
            Purpose::ALL.into_iter().find(|it| it.as_str() == *purpose)?,
            Algorithm::ALL.into_iter().find(|it| it.as_str() == *algorithm)?,
            UnixTime::from_seconds(made_at.parse().ok()?),
            u32::from_str_radix(random, 16).ok()?,
        );
        (name.text == text).then_some(name)
    }
}

/// Returns Transit's type of a key.
pub(super) const fn key_type(algorithm: Algorithm) -> &'static str {
    match algorithm {
        Algorithm::EdDsa => "ed25519",
        Algorithm::Es256 => "ecdsa-p256",
        Algorithm::Ps256 | Algorithm::Rs256 => "rsa-2048",
    }
}

impl KeyInfo {
    /// Returns the attribute by which the key may exist outside Vault. None of them can be unset.
    pub(super) fn exposure(&self) -> Option<&'static str> {
        let attributes = [
            (self.exportable, "exportable"),
            (self.allow_plaintext_backup, "allow_plaintext_backup"),
            (self.imported_key, "imported_key"),
        ];
        attributes.into_iter().find_map(|(is_set, name)| is_set.then_some(name))
    }

    /// Returns the public key of version 1, if the key has the type of `algorithm`.
    pub(super) fn public_key(&self, algorithm: Algorithm) -> Option<PublicKey> {
        let version = self.keys.get("1").filter(|_| self.key_type == key_type(algorithm))?;
        let text = version.get("public_key")?.as_str()?;
        // Only this type is not PEM.
        if algorithm == Algorithm::EdDsa {
            return PublicKey::ed25519(from_base64_padded(text)?.try_into().ok()?).ok();
        }
        let (_, pem) = parse_x509_pem(text.as_bytes()).ok()?;
        let (_, info) = SubjectPublicKeyInfo::from_der(&pem.contents).ok()?;
        if let ParsedKey::RSA(rsa) = info.parsed().ok()? {
            return PublicKey::rsa(rsa.modulus.strip_prefix(&[0])?, rsa.exponent).ok();
        }
        PublicKey::p256_from_point(&info.subject_public_key.data).ok()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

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

    #[test]
    fn each_attribute_must_be_reported_as_false() {
        let safe = json!({
            "type": "ed25519", "keys": {},
            "exportable": false, "allow_plaintext_backup": false, "imported_key": false,
        });
        assert_eq!(KeyInfo::deserialize(&safe).unwrap().exposure(), None);
        for name in ATTRIBUTES.map(|it| it.strip_suffix("=false").unwrap()) {
            let mut key = safe.clone();
            key[name] = true.into();
            assert_eq!(KeyInfo::deserialize(&key).unwrap().exposure(), Some(name));
            key.as_object_mut().unwrap().remove(name);
            assert!(KeyInfo::deserialize(&key).is_err());
        }
    }
}
