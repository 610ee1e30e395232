//! A certificate authority for one run. Its key is never saved.

use std::{path::Path, time::Duration};

use exequatur_platform::clock::{Clock as _, SystemClock};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, SanType, date_time_ymd,
};
use zeroize::Zeroizing;

use super::{KitError, node::write_private};

/// The lifetime of certificates. Some clients refuse server certificates that are valid for more
/// than 398 days.
const LIFETIME: Duration = Duration::from_secs(30 * 86_400);
/// Certificates are valid from this time before their creation, so that slow clocks accept them.
const BACKDATING: Duration = Duration::from_secs(86_400);

/// A certificate authority.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    /// The authority's certificate, as PEM.
    pub pem: String,
}

/// A certificate with its private key, as PEM.
pub struct CertifiedKey {
    /// The certificate.
    pub certificate: String,
    /// The private key.
    pub key: Zeroizing<String>,
}

impl Authority {
    /// Creates an authority.
    ///
    /// # Errors
    /// The library failed.
    pub fn new(name: &str) -> Result<Self, KitError> {
        let key = KeyPair::generate()?;
        let mut parameters = parameters(name, Vec::new())?;
        parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let pem = parameters.self_signed(&key)?.pem();
        Ok(Self { issuer: Issuer::new(parameters, key), pem })
    }

    /// Issues a certificate for host names, IP addresses and `spiffe:` URIs. With a URI it is also
    /// valid for a client.
    ///
    /// # Errors
    /// A name is invalid, or the library failed.
    pub fn issue(&self, names: &[&str]) -> Result<CertifiedKey, KitError> {
        let names = names.iter().map(|name| (*name).to_owned());
        let (uris, hosts): (Vec<_>, Vec<_>) = names.partition(|name| name.starts_with("spiffe:"));
        let mut parameters = parameters("Exequatur on loopback", hosts)?;
        parameters.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        if !uris.is_empty() {
            parameters.extended_key_usages.push(ExtendedKeyUsagePurpose::ClientAuth);
        }
        for uri in uris {
            parameters.subject_alt_names.push(SanType::URI(uri.try_into()?));
        }
        parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        parameters.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate()?;
        let certificate = parameters.signed_by(&key, &self.issuer)?.pem();
        Ok(CertifiedKey { certificate, key: Zeroizing::new(key.serialize_pem()) })
    }
}

impl CertifiedKey {
    /// Writes `NAME.key` and `NAME.pem`.
    ///
    /// # Errors
    /// A file cannot be written.
    pub fn write(&self, directory: &Path, name: &str) -> Result<(), KitError> {
        write_private(&directory.join(format!("{name}.key")), &self.key)?;
        write_private(&directory.join(format!("{name}.pem")), &self.certificate)
    }
}

fn parameters(name: &str, hosts: Vec<String>) -> Result<CertificateParams, rcgen::Error> {
    let mut parameters = CertificateParams::new(hosts)?;
    parameters.distinguished_name = DistinguishedName::new();
    parameters.distinguished_name.push(DnType::CommonName, name);
    let now = date_time_ymd(1970, 1, 1) + Duration::from_secs(SystemClock::start().now().seconds());
    parameters.not_before = now - BACKDATING;
    parameters.not_after = now + LIFETIME;
    Ok(parameters)
}

#[cfg(test)]
mod tests {
    use rustls_pki_types::{CertificateDer, pem::PemObject as _};
    use x509_parser::parse_x509_certificate;

    use super::*;

    #[test]
    fn certificate_has_expected_names_issuer_and_lifetime() {
        let authority = Authority::new("an authority").unwrap();
        let der = |pem: &str| CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
        let server = der(&authority.issue(&["localhost", "127.0.0.1"]).unwrap().certificate);
        let authority = der(&authority.pem);
        let (_, authority) = parse_x509_certificate(&authority).unwrap();
        let (_, server) = parse_x509_certificate(&server).unwrap();

        assert!(authority.is_ca() && !server.is_ca());
        assert_eq!(server.issuer(), authority.subject());
        let names = server.subject_alternative_name().unwrap().unwrap().value;
        assert_eq!(names.general_names.len(), 2);
        let valid = server.validity();
        assert!(valid.is_valid());
        assert_eq!(valid.not_after.timestamp() - valid.not_before.timestamp(), 31 * 86_400);
    }
}
