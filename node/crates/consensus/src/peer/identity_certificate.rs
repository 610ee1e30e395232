//! Certificates of nodes that the identity key of their region signs. Such a region needs no
//! certificate authority: the trust anchor of its nodes is the public identity key, which
//! the federation document or the ledger contains.
//!
//! The identity key also signs the documents of the ledger. No signature is valid for both, because
//! the signed part of a certificate begins with the tag of an ASN.1 sequence, and each document
//! with a text that names its type.

use std::{cell::RefCell, time::Duration};

use exequatur_core::time::{Ttl, UnixTime};
use exequatur_keystore::{SignError, Signer};
use exequatur_ledger::IdentityKey;
use exequatur_platform::net::{certificate::pair::Pair, tls::provider};
use exequatur_verify::jose::PublicKey;
use rcgen::{
    Certificate, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, Issuer,
    KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PKCS_ED25519, PublicKeyData, SanType,
    SignatureAlgorithm, SigningKey, date_time_ymd,
};
use rustls::{RootCertStore, sign::CertifiedKey};

/// The lifetime of a certificate.
const LIFETIME: Ttl = Ttl::from_seconds(24 * 3_600);
/// The age at which a node replaces its certificate. The rest of the lifetime is for a key store
/// that does not answer.
pub(super) const RENEWED_AFTER: Ttl = Ttl::from_seconds(12 * 3_600);
/// A certificate is valid from this time before its creation, so that nodes with slow clocks accept
/// it too.
const EARLIER: Ttl = Ttl::from_seconds(3_600);
/// The last second that a certificate can contain: the end of the year 9999 (RFC 5280 section
/// 4.1.2.5).
const SECONDS_MAX: u64 = 253_402_300_799;

/// The name of the issuer in every certificate. All nodes compare it byte by byte, so it must never
/// change.
const AUTHORITY: &str = "Exequatur region";
/// The name of the subject. Nodes read only the URI.
const SUBJECT: &str = "Exequatur node";

/// The length of a signature of P-256 or Ed25519.
const SIGNATURE_BYTES: usize = 64;
/// The tag of an ASN.1 sequence.
const SEQUENCE: u8 = 0x30;
/// The tag of an ASN.1 integer.
const INTEGER: u8 = 0x02;

/// Reasons why a region cannot certify its node.
#[derive(Debug, thiserror::Error)]
pub enum CertifyError {
    /// The identity key did not sign.
    #[error("the region's identity key did not sign the certificate")]
    Sign(#[from] SignError),
    /// The identity key is neither of P-256 nor of Ed25519, or is invalid.
    #[error("the region's identity key cannot sign certificates")]
    Key,
    /// The certificate cannot be encoded.
    #[error("the certificate cannot be encoded")]
    Encode(#[from] rcgen::Error),
    /// TLS does not accept the certificate.
    #[error("the certificate cannot be used for TLS")]
    Tls(#[from] rustls::Error),
}

/// An identity key as the issuer of certificates. `rcgen` expects a signature at once, but a key
/// store needs time. So each certificate is encoded twice: first to get the bytes to sign, and then
/// with their signature.
struct Authority {
    algorithm: &'static SignatureAlgorithm,
    public: Vec<u8>,
    signature: Vec<u8>,
    /// The bytes that were signed last.
    signed: RefCell<Vec<u8>>,
}

impl Authority {
    fn new(key: &PublicKey, signature: Vec<u8>) -> Result<Self, CertifyError> {
        let p256 = key.p256_point().map(|point| (&PKCS_ECDSA_P256_SHA256, point.to_vec()));
        let ed25519 = || key.ed25519_bytes().map(|x| (&PKCS_ED25519, x.to_vec()));
        let (algorithm, public) = p256.or_else(ed25519).ok_or(CertifyError::Key)?;
        Ok(Self { algorithm, public, signature, signed: RefCell::default() })
    }
}

impl PublicKeyData for Authority {
    fn der_bytes(&self) -> &[u8] {
        &self.public
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        self.algorithm
    }
}

impl SigningKey for Authority {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
        self.signed.replace(message.to_vec());
        Ok(self.signature.clone())
    }
}

/// Creates a key in memory, and a certificate for it that names the node by this URI. The identity
/// key of the node's region signs it.
pub(super) async fn certify(
    uri: &str,
    signer: &dyn Signer,
    now: UnixTime,
) -> Result<Pair, CertifyError> {
    let key = KeyPair::generate()?;
    let not_after = now.plus(LIFETIME);
    let parameters = parameters(uri, now, not_after)?;
    let (_, message) = encode(&parameters, &key, signer.public_key(), Vec::new())?;
    let signature = in_x509(signer.public_key(), signer.sign(&message).await?);
    let (certificate, signed) = encode(&parameters, &key, signer.public_key(), signature)?;
    // The signature is valid only if the second encoding has the same bytes as the first.
    if signed != message {
        return Err(rcgen::Error::RemoteKeyError.into());
    }
    let key = CertifiedKey::from_der(vec![certificate.into()], key.into(), &provider())?;
    Ok(Pair { key, not_after })
}

/// Returns the trust anchor of all certificates that an identity key signs.
///
/// # Errors
/// The key is invalid.
pub(super) fn trust_anchor(identity: &IdentityKey) -> Result<RootCertStore, CertifyError> {
    let key = identity.to_public().map_err(|_| CertifyError::Key)?;
    // Only the name and the key of an anchor count, so nothing needs to sign its certificate.
    let authority = Authority::new(&key, vec![0; SIGNATURE_BYTES])?;
    let certificate = params_with_name(AUTHORITY).self_signed(&authority)?;
    let mut roots = RootCertStore::empty();
    roots.add(certificate.into())?;
    Ok(roots)
}

/// Encodes a certificate with this signature. Also returns the bytes that the signature must cover.
fn encode(
    parameters: &CertificateParams,
    key: &KeyPair,
    identity: &PublicKey,
    signature: Vec<u8>,
) -> Result<(Certificate, Vec<u8>), CertifyError> {
    let issuer = Issuer::new(params_with_name(AUTHORITY), Authority::new(identity, signature)?);
    let certificate = parameters.signed_by(key, &issuer)?;
    Ok((certificate, issuer.key().signed.take()))
}

fn parameters(
    uri: &str,
    now: UnixTime,
    not_after: UnixTime,
) -> Result<CertificateParams, rcgen::Error> {
    let epoch = date_time_ymd(1970, 1, 1);
    let date = |at: UnixTime| epoch + Duration::from_secs(at.seconds().min(SECONDS_MAX));
    let mut parameters = params_with_name(SUBJECT);
    parameters.not_before = date(now.minus(EARLIER));
    parameters.not_after = date(not_after);
    parameters.subject_alt_names = vec![SanType::URI(uri.try_into()?)];
    parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    parameters.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    Ok(parameters)
}

fn params_with_name(name: &str) -> CertificateParams {
    let mut parameters = CertificateParams::default();
    parameters.distinguished_name = DistinguishedName::new();
    parameters.distinguished_name.push(DnType::CommonName, name);
    parameters
}

/// Converts a signature from the form of JOSE to that of X.509. They differ for ECDSA, where X.509
/// has two ASN.1 integers in place of `r || s` (RFC 3279 section 2.2.3).
fn in_x509(key: &PublicKey, signature: Vec<u8>) -> Vec<u8> {
    if key.p256_point().is_none() {
        return signature;
    }
    let (r, s) = signature.split_at(signature.len() / 2);
    element(SEQUENCE, &[integer(r), integer(s)].concat())
}

/// Encodes a positive number as an ASN.1 integer.
fn integer(number: &[u8]) -> Vec<u8> {
    let digits = number.iter().copied().skip_while(|byte| *byte == 0);
    let mut value: Vec<u8> = digits.collect();
    // The first bit of an integer is its sign.
    if value.first().is_none_or(|first| first.leading_zeros() == 0) {
        value.insert(0, 0);
    }
    element(INTEGER, &value)
}

/// Encodes an ASN.1 value of less than 128 bytes.
fn element(tag: u8, value: &[u8]) -> Vec<u8> {
    let length = u8::try_from(value.len()).unwrap_or(u8::MAX);
    [&[tag, length], value].concat()
}

#[cfg(test)]
mod tests {
    use exequatur_core::{fixed::FixedBytes, region::RegionNumber};
    use exequatur_ledger::{
        Command, Header, Leave, LedgerId, Proposal,
        membership::{Build, LEVELS, NodeDescription},
    };
    use x509_parser::parse_x509_certificate;

    use super::*;
    use crate::{
        identity::{make_ticket, sign_command, sign_for_ledger},
        peer::testing::{node_id, signer},
    };

    const NOW: UnixTime = UnixTime::from_seconds(1_780_000_000);
    const URI: &str = "spiffe://example/region/r1/node/0000000000000001";

    #[test]
    fn der_integer_is_positive_and_minimal() {
        for (number, expected) in [
            (&[0, 0, 0x7f, 1][..], &[2, 2, 0x7f, 1][..]),
            (&[0x80, 0], &[2, 3, 0, 0x80, 0]),
            (&[0, 0], &[2, 1, 0]),
        ] {
            assert_eq!(integer(number), expected, "{number:?}");
        }
    }

    /// Nodes of all releases compare the name of the issuer byte by byte.
    #[test]
    fn the_name_of_the_authority_never_changes() {
        let identity = IdentityKey::from_public(signer().public_key()).unwrap();
        let roots = trust_anchor(&identity).unwrap();
        let name = b"\x31\x19\x30\x17\x06\x03\x55\x04\x03\x0c\x10Exequatur region";
        assert_eq!(roots.roots[0].subject.to_vec(), name);
    }

    #[tokio::test]
    async fn a_certificate_names_the_node_for_a_day() {
        let pair = certify(URI, signer().as_ref(), NOW).await.unwrap();
        let (_, certificate) = parse_x509_certificate(&pair.key.cert[0]).unwrap();
        let validity = certificate.validity();
        let times = [validity.not_before, validity.not_after].map(|time| time.timestamp());
        assert_eq!(times, [1_780_000_000 - 3_600, 1_780_000_000 + 86_400]);
        assert_eq!(pair.not_after, NOW.plus(LIFETIME));
        assert!(!certificate.is_ca());
    }

    /// The identity key signs both, so no signature may be valid for the other type.
    #[tokio::test]
    async fn ledger_documents_and_certificates_are_not_interchangeable() {
        let signer = signer();
        let identity = IdentityKey::from_public(signer.public_key()).unwrap();
        let pair = certify(URI, signer.as_ref(), NOW).await.unwrap();
        let (_, certificate) = parse_x509_certificate(&pair.key.cert[0]).unwrap();
        let signed: &[u8] = certificate.tbs_certificate.as_ref();
        assert_eq!(signed[0], SEQUENCE);
        let signature = sign_for_ledger(signer.as_ref(), signed).await.unwrap();
        assert!(identity.verify(signed, &signature), "the control");

        let node = node_id(1);
        let region = RegionNumber::new(1).unwrap();
        let description = NodeDescription {
            federation: FixedBytes([1; 32]),
            region,
            node,
            key: identity,
            levels: LEVELS,
            build: Build { major: 0, minor: 1, patch: 0 },
        };
        let mut ticket = make_ticket(signer.as_ref(), description).await.unwrap();
        assert!(ticket.verify(&identity), "the control");
        let ledger = LedgerId { cluster: FixedBytes([1; 16]), epoch: 0 };
        let header = Header { region, node, serial: 0, level: 1, proposed_at: NOW };
        let command = || Command::Leave(Leave { node });
        let proposal = sign_command(signer.as_ref(), ledger, header, command()).await.unwrap();
        let proposed = Proposal::signing_bytes(ledger, &header, &command());
        assert!(identity.verify(&proposed, &proposal.signature.unwrap()), "the control");
        for document in [&description.signing_bytes(), &proposed] {
            assert_ne!(document[0], SEQUENCE, "no certificate begins with this byte");
            assert!(!identity.verify(document, &signature));
        }
        ticket.signature = signature;
        assert!(!ticket.verify(&identity));
    }
}
