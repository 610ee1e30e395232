//! A certificate and its key in PEM files. The files are read up to a size limit, parsed, and
//! checked to match.

use std::{io, path::PathBuf};

use aws_lc_rs::digest::{self, Digest, SHA256};
use exequatur_core::time::UnixTime;
use rustls::sign::CertifiedKey;
use rustls_pki_types::CertificateDer;
use zeroize::Zeroizing;

use super::pem;
use crate::{
    clock::rfc3339,
    net::tls::provider,
    private_file::{self, PrivateFileError},
    user_file,
};

/// The maximum size in bytes of the file of a chain. Ten RSA-4096 certificates need a quarter of it.
pub const CHAIN_BYTES_MAX: usize = 64 * 1024;
/// The maximum size in bytes of the file of a private key, which may also contain the certificates.
pub const KEY_BYTES_MAX: usize = 64 * 1024;

/// The paths of a certificate chain and its private key, both in PEM.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PairFiles {
    /// The certificate chain, leaf first.
    pub certificates: PathBuf,
    /// The private key in PKCS#8, PKCS#1 or SEC 1 format.
    pub key: PathBuf,
}

/// The reason why a certificate and key cannot be used.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum PairError {
    #[error(transparent)]
    Key(#[from] PrivateFileError),
    #[error("`{}` cannot be read", path.display())]
    Read { path: PathBuf, source: io::Error },
    #[error("`{}` holds no certificate: expected PEM blocks `CERTIFICATE`, leaf first", path.display())]
    NoCertificate { path: PathBuf },
    #[error("`{}` is not the PEM file that is expected here", path.display())]
    Pem { path: PathBuf, source: io::Error },
    /// The key and the certificate do not match, or one of them has an unsupported type.
    #[error(
        "key `{}` does not match certificate `{}`: install the pair that was issued together",
        key.display(), certificates.display()
    )]
    NoPair { certificates: PathBuf, key: PathBuf, source: rustls::Error },
    #[error("the first certificate of `{}` cannot be parsed", path.display())]
    Malformed { path: PathBuf },
    #[error(
        "the certificate is valid from {} to {}, but it is {}: check the clock, or renew it",
        rfc3339(*not_before), rfc3339(*not_after), rfc3339(*now)
    )]
    OutOfDate { not_before: UnixTime, not_after: UnixTime, now: UnixTime },
}

/// A validated certificate chain with its key.
pub struct Pair {
    /// The certificate chain and its key.
    pub key: CertifiedKey,
    /// The earliest expiry time in the chain. Clients refuse the leaf once an intermediate has ended.
    pub not_after: UnixTime,
}

/// The contents of both files.
pub struct PairContents {
    certificates: Zeroizing<Vec<u8>>,
    key: Zeroizing<Vec<u8>>,
}

impl PairContents {
    /// Reads both files. Other users must not be able to read the key.
    ///
    /// # Errors
    /// A file cannot be read or is too large, or the key is open to others.
    pub async fn read(files: &PairFiles) -> Result<Self, PairError> {
        let certificates = user_file::read_regular_async(&files.certificates, CHAIN_BYTES_MAX)
            .await
            .map_err(|source| PairError::Read { path: files.certificates.clone(), source })?;
        let key = private_file::read_async(&files.key, 1, KEY_BYTES_MAX).await?;
        Ok(Self { certificates, key })
    }

    /// Returns a digest that changes if either file changes.
    pub fn digest(&self) -> Digest {
        let mut context = digest::Context::new(&SHA256);
        // The files are hashed separately, so that moving bytes from one to the other changes the
        // digest.
        context.update(digest::digest(&SHA256, &self.certificates).as_ref());
        context.update(digest::digest(&SHA256, &self.key).as_ref());
        context.finish()
    }

    /// Parses both files and checks that they match.
    pub fn pair(&self, files: &PairFiles, now: UnixTime) -> Result<Pair, PairError> {
        let path = || files.certificates.clone();
        let chain = pem::certificates(&self.certificates)
            .map_err(|source| PairError::Pem { path: path(), source })?;
        let leaf = chain.first().ok_or_else(|| PairError::NoCertificate { path: path() })?;
        let (not_before, not_after) =
            validity(leaf).ok_or_else(|| PairError::Malformed { path: path() })?;
        if now < not_before || now > not_after {
            return Err(PairError::OutOfDate { not_before, not_after, now });
        }
        // An intermediate that has ended is reported, and not refused: a chain may carry it only for old
        // clients, while others find their root before it.
        let not_after =
            chain.iter().filter_map(validity).map(|(_, end)| end).fold(not_after, Ord::min);
        let key = pem::private_key(&self.key)
            .map_err(|source| PairError::Pem { path: files.key.clone(), source })?;
        let key = CertifiedKey::from_der(chain, key, &provider()).map_err(|source| {
            PairError::NoPair { certificates: path(), key: files.key.clone(), source }
        })?;
        Ok(Pair { key, not_after })
    }
}

/// Returns the first and the last second in which a certificate is valid, or `None` if it is malformed.
#[must_use]
pub fn validity(certificate: &CertificateDer<'_>) -> Option<(UnixTime, UnixTime)> {
    let (_, certificate) = x509_parser::parse_x509_certificate(certificate).ok()?;
    let validity = certificate.validity();
    let moment = |time: x509_parser::time::ASN1Time| {
        // Dates before 1970 are treated as the epoch.
        UnixTime::from_seconds(u64::try_from(time.timestamp()).unwrap_or(0))
    };
    Some((moment(validity.not_before), moment(validity.not_after)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_certificates::Authority;

    #[test]
    fn a_chain_ends_with_its_earliest_certificate() {
        let authority = Authority::new("one test");
        let until = |year| {
            authority.sign_after("localhost", |params| {
                params.not_after = rcgen::date_time_ymd(year, 1, 1);
            })
        };
        let files = PairFiles { certificates: "tls.pem".into(), key: "tls.key".into() };
        for years in [[2030, 2040, 2050], [2040, 2030, 2050], [2050, 2040, 2030]] {
            let chain = years.map(until);
            let contents = PairContents {
                certificates: chain
                    .iter()
                    .flat_map(|pair| pair.certificate.pem().into_bytes())
                    .collect::<Vec<_>>()
                    .into(),
                key: Zeroizing::new(chain[0].key.serialize_pem().into_bytes()),
            };
            let pair = contents.pair(&files, UnixTime::from_seconds(1_800_000_000)).unwrap();
            assert_eq!(pair.not_after.seconds(), 1_893_456_000, "{years:?}");
        }
    }

    #[test]
    fn a_pair_from_windows_is_read_whole() {
        let chain = ["leaf", "next"].map(|name| Authority::new("one test").sign(name));
        let marked = chain.iter().map(|pair| format!("\u{feff}{}", pair.certificate.pem()));
        let key = format!("\u{feff}{}", chain[0].key.serialize_pem());
        let contents = PairContents {
            certificates: marked.collect::<String>().into_bytes().into(),
            key: Zeroizing::new(key.encode_utf16().flat_map(u16::to_le_bytes).collect()),
        };
        let files = PairFiles { certificates: "tls.pem".into(), key: "tls.key".into() };
        let pair = contents.pair(&files, UnixTime::from_seconds(1_800_000_000)).unwrap();
        assert_eq!(pair.key.cert.len(), 2);
    }
}
