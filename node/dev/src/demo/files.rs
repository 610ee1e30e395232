//! The files of the demo's regions. Each region has a directory that only its owner can enter, with
//! its configuration, certificate and passphrase. The directory above contains the shared files,
//! the clients' credentials for `curl`, and the clients' keys.
//!
//! This module writes what an operator would write by hand. It starts no process and reads no file.

use std::{net::SocketAddr, path::PathBuf};

use exequatur_core::fixed::Fixed;
use exequatur_platform::{entropy::draw, net::loopback::free_port, seams::Seams};
use zeroize::Zeroizing;

use super::{
    bound::KeyClient,
    certificate::{Authority, CertificateWithKey},
    configuration::{self, Site},
    directory::{DemoDirectory, FilesError},
    http::Credentials,
    key::Es256Key,
    softhsm::Slot,
};

/// The file that all regions share.
pub(crate) const FEDERATION_FILE: &str = "federation.toml";
/// The certificate of the authority for all regions' endpoints.
pub(crate) const AUTHORITY_FILE: &str = "ca.pem";

/// The paths and addresses of one region.
#[derive(Debug)]
pub(crate) struct Layout {
    /// The region's number, name and jurisdiction.
    pub(crate) site: Site,
    /// The region's directory.
    pub(crate) directory: PathBuf,
    /// The region's file.
    pub(crate) config: PathBuf,
    /// The federation's file.
    pub(crate) federation: PathBuf,
    /// The certificate of the authority for all regions' endpoints, or `None` over plain HTTP.
    pub(crate) authority: Option<PathBuf>,
    /// The log file, which contains the region's standard error.
    pub(crate) log: PathBuf,
    /// The region's issuer.
    pub(crate) issuer: String,
    /// The region's operations listener.
    pub(crate) operations: SocketAddr,
    /// The region's listener for other nodes.
    pub(crate) peer: SocketAddr,
}

/// The values of the files that differ between runs.
#[derive(Debug)]
pub(crate) struct FileValues<'a> {
    /// The `iss` of the global issuer.
    pub(crate) upstream: &'a str,
    /// `true` if the regions' endpoints are served without TLS.
    pub(crate) plain_http: bool,
    /// The hashes of the clients' secrets, as `exequatur client secret` prints them.
    pub(crate) secret_hashes: configuration::SecretHashes<'a>,
}

/// A region's directory, and its slot if its keys are in SoftHSM.
#[derive(Debug)]
pub(crate) struct Place {
    pub(crate) site: Site,
    pub(crate) directory: DemoDirectory,
    pub(crate) slot: Option<Slot>,
}

/// Writes every file that a region needs before `exequatur init`. `above` is the directory of the
/// shared files and of the regions' directories. `authority` certifies the region's server, and is
/// `None` over plain HTTP.
pub(crate) fn write(
    above: &DemoDirectory,
    place: &Place,
    values: &FileValues<'_>,
    authority: Option<&Authority>,
    seams: &Seams,
) -> Result<Layout, FilesError> {
    let Place { site, directory, slot } = place;
    let port = || free_port().map_err(FilesError::Port);
    let [public, operations, peer] = [port()?, port()?, port()?];
    if let Some(authority) = authority {
        let CertificateWithKey { certificate, key } = authority.server(seams.clock.now())?;
        directory.write("tls.pem", &certificate)?;
        directory.write("tls.key", &key)?;
    }
    if slot.is_none() {
        let passphrase = Zeroizing::new(Fixed(draw::<32>(seams.entropy.as_ref())?).to_string());
        directory.write("passphrase", &passphrase)?;
    }
    directory.below("anchor")?;
    let name = site.name;
    let issuer = match values.plain_http {
        true => format!("http://{public}/{name}"),
        false => format!("https://localhost:{}/{name}", public.port()),
    };
    let region = configuration::Region {
        site: *site,
        shared: above.path(),
        directory: directory.path(),
        issuer: &issuer,
        public,
        operations,
        peer,
        slot: slot.as_ref(),
        values,
    };
    Ok(Layout {
        site: *site,
        directory: directory.path().to_owned(),
        config: directory.write("region.toml", &region.to_toml())?,
        federation: above.file(FEDERATION_FILE),
        authority: authority.map(|_| above.file(AUTHORITY_FILE)),
        log: directory.file("region.log"),
        issuer,
        operations,
        peer,
    })
}

/// Writes a client's credentials to a file for `curl -K`, so that no command contains a secret.
///
/// # Errors
/// Returns [`FilesError::Io`] if the file cannot be written.
pub(crate) fn write_credentials(
    directory: &DemoDirectory,
    credentials: &Credentials,
) -> Result<(), FilesError> {
    let line = Zeroizing::new(format!("user = \"{}:{}\"\n", credentials.id, *credentials.secret));
    directory.write(&format!("{}.curl", credentials.id), &line)?;
    Ok(())
}

/// Creates a client with a key. The regions read its public key from `{id}.jwks`, and other
/// programs its private key from `{id}.jwk`.
///
/// # Errors
/// The key cannot be created, or a file cannot be written.
pub(crate) fn new_key_client(
    directory: &DemoDirectory,
    id: &'static str,
) -> Result<KeyClient, FilesError> {
    let key = Es256Key::generate()?;
    directory.write(&format!("{id}.jwks"), &key.to_jwk_set().to_string())?;
    directory.write(&format!("{id}.jwk"), &key.to_private_jwk()?)?;
    Ok(KeyClient { id, key })
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::PermissionsExt as _, path::Path};

    use exequatur_platform::entropy::SystemEntropy;

    use super::*;
    use crate::testing;

    fn written(plain_http: bool) -> (tempfile::TempDir, Layout) {
        let outer = tempfile::tempdir().unwrap();
        let layouts = testing::written(&outer.path().join("new"), plain_http);
        (outer, layouts.into_iter().next().unwrap())
    }

    #[test]
    fn every_file_is_its_owners_alone() {
        let (outer, layout) = written(false);
        let directory = outer.path().join("new/eu-central");
        let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert_eq!(mode(&directory), 0o700);
        let mut names = Vec::new();
        for entry in fs::read_dir(&directory).unwrap() {
            let entry = entry.unwrap();
            let expected = if entry.file_type().unwrap().is_dir() { 0o700 } else { 0o600 };
            assert_eq!(mode(&entry.path()), expected, "{:?}", entry.file_name());
            names.push(entry.file_name().into_string().unwrap());
        }
        names.sort();
        assert_eq!(names, ["anchor", "passphrase", "region.toml", "tls.key", "tls.pem"]);
        assert!(layout.issuer.starts_with("https://localhost:"));
    }

    #[test]
    fn over_plain_http_there_is_no_certificate() {
        let (outer, layout) = written(true);
        assert_eq!(layout.authority, None);
        assert!(layout.issuer.starts_with("http://127.0.0.1:"), "{}", layout.issuer);
        assert!(!outer.path().join("new/eu-central/tls.key").exists());
    }

    #[test]
    fn a_client_s_credentials_stand_in_a_file_that_curl_reads() {
        let outer = tempfile::tempdir().unwrap();
        let directory =
            DemoDirectory::prepare(Some(outer.path()), &SystemEntropy::default()).unwrap();
        let secret = Zeroizing::new("s3cret".to_owned());
        write_credentials(&directory, &Credentials { id: "orders-api", secret }).unwrap();
        let line = fs::read_to_string(outer.path().join("orders-api.curl")).unwrap();
        assert_eq!(line, "user = \"orders-api:s3cret\"\n");
    }
}
