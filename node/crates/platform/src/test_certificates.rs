//! Certificate authorities and what they sign, made for each test.

#![expect(missing_docs, reason = "the names say it")]
#![expect(clippy::unwrap_used, reason = "a failed setup step should fail the test")]

use std::path::{Path, PathBuf};

use rcgen::{
    BasicConstraints, Certificate, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, SanType,
};

use crate::private_file::Replacement;

/// An authority for hosts, nodes or clients.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    /// Its own certificate.
    pub pem: String,
}

/// A certificate and its private key.
pub struct Pair {
    pub certificate: Certificate,
    pub key: KeyPair,
}

impl Authority {
    pub fn new(name: &str) -> Self {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.distinguished_name.push(DnType::CommonName, format!("authority of {name}"));
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let pem = params.self_signed(&key).unwrap().pem();
        Self { issuer: Issuer::new(params, key), pem }
    }

    /// Certifies a host, which only serves, or the holder of a URI, who also calls others.
    pub fn sign(&self, name: &str) -> Pair {
        self.sign_after(name, |_| ())
    }

    /// Certifies the same after a change.
    pub fn sign_after(&self, name: &str, change: impl FnOnce(&mut CertificateParams)) -> Pair {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.distinguished_name.push(DnType::CommonName, "certificate of one test");
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        params.use_authority_key_identifier_extension = true;
        let name = if name.starts_with("spiffe:") {
            params.extended_key_usages.push(ExtendedKeyUsagePurpose::ClientAuth);
            SanType::URI(name.try_into().unwrap())
        } else {
            SanType::DnsName(name.try_into().unwrap())
        };
        params.subject_alt_names = vec![name];
        change(&mut params);
        Pair { certificate: params.signed_by(&key, &self.issuer).unwrap(), key }
    }
}

impl Pair {
    /// Writes `NAME.key` and `NAME.pem`. The pair is replaced file by file, as an operator would:
    /// a node that looks in between keeps what it had.
    pub fn write(&self, directory: &Path, name: &str) {
        let key = Replacement::begin(&directory.join(format!("{name}.key"))).unwrap();
        key.commit(self.key.serialize_pem().as_bytes()).unwrap();
        write_whole(&directory.join(format!("{name}.pem")), &self.certificate.pem());
    }
}

/// Writes a file so that a reader sees the old or the new one, never a part.
pub fn write_whole(path: &Path, text: &str) {
    let new = path.with_extension("new");
    std::fs::write(&new, text).unwrap();
    std::fs::rename(&new, path).unwrap();
}

/// Writes `tls.pem` and `tls.key` for `localhost`, and the authority's `ca.pem`, whose path it
/// returns.
pub fn write(directory: &Path) -> PathBuf {
    let authority = Authority::new("one test");
    authority.sign("localhost").write(directory, "tls");
    let ca_file = directory.join("ca.pem");
    std::fs::write(&ca_file, &authority.pem).unwrap();
    ca_file
}
