//! The files of the demo's regions. Each region has a directory that only its owner can enter, with
//! its configuration, certificate and keys. The directory above contains the authority's
//! certificate, the clients' credentials for `curl`, and the clients' keys.

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
};

use zeroize::Zeroizing;

use super::{bound::KeyClient, configuration::Tables, http::Credentials};
use crate::{
    directory::{DemoDirectory, FilesError},
    kit::{
        AUDIENCE, Authority, CertifiedKey, KitError, Node, REGION_FILE, Region, RegionFile, Slot,
        key::Es256Key,
    },
};

/// The certificate of the authority for all regions' endpoints.
pub(crate) const AUTHORITY_FILE: &str = "ca.pem";

/// The names in the certificates of all endpoints.
const HOSTS: [&str; 2] = ["localhost", "127.0.0.1"];

/// The paths and the issuer of one region.
#[derive(Debug)]
pub(crate) struct Layout {
    pub(crate) site: Region,
    /// The region's file.
    pub(crate) config: PathBuf,
    /// The certificate of the authority for all regions' endpoints, or `None` over plain HTTP.
    pub(crate) authority: Option<PathBuf>,
    pub(crate) issuer: String,
}

/// What all regions of one run have in common.
#[derive(Clone, Copy)]
pub(crate) struct Surroundings<'a> {
    /// The path of `exequatur`.
    pub(crate) program: &'a Path,
    /// The `iss` of the global issuer.
    pub(crate) provider: &'a str,
    /// The authority that certifies the regions' endpoints, or `None` for plain HTTP.
    pub(crate) authority: Option<&'a Authority>,
    /// True if the keys are in SoftHSM.
    pub(crate) hsm: bool,
}

impl Surroundings<'_> {
    /// Returns a certificate for a listener on loopback, or `None` for plain HTTP.
    pub(crate) fn certify(&self) -> Result<Option<CertifiedKey>, KitError> {
        self.authority.map(|authority| authority.issue(&HOSTS)).transpose()
    }
}

impl Layout {
    pub(crate) fn new(node: &Node) -> Self {
        Self {
            site: node.file.region,
            config: node.path(REGION_FILE),
            authority: node.file.tls.then(|| node.directory.with_file_name(AUTHORITY_FILE)),
            issuer: node.file.issuer.clone(),
        }
    }
}

/// Returns the file of a region, without claim rules, services and clients. `shared` is the directory of
/// the shared files.
pub(crate) fn region_file(
    site: Region,
    shared: &Path,
    around: Surroundings<'_>,
) -> Result<RegionFile, KitError> {
    let name = site.name;
    let mut file = RegionFile::new(site, around.provider)?;
    "demo".clone_into(&mut file.federation);
    // All regions are on one host, whose name would not tell them apart.
    file.name = Some(format!("{name}-1"));
    file.tls = around.authority.is_some();
    file.issuer = issuer(&file, file.public);
    file.slot = around.hsm.then(|| Slot::create(&shared.join(name), name)).transpose()?;
    Ok(file)
}

/// Returns the issuer of a region that clients reach at `address`.
pub(crate) fn issuer(file: &RegionFile, address: SocketAddr) -> String {
    let name = file.region.name;
    match file.tls {
        true => format!("https://localhost:{}/{name}", address.port()),
        false => format!("http://{address}/{name}"),
    }
}

/// Writes the directory of a region below that of the shared files.
pub(crate) fn write(
    file: RegionFile,
    shared: &Path,
    around: Surroundings<'_>,
) -> Result<Node, KitError> {
    let node = Node::new(shared.join(file.region.name), around.program, file)?;
    if let Some(certified) = around.certify()? {
        certified.write(&node.directory, "tls")?;
    }
    Ok(node)
}

/// Writes the directory of a region for the stories other than the tour.
pub(crate) fn write_tables(tables: Tables<'_>, around: Surroundings<'_>) -> Result<Node, KitError> {
    let mut file = region_file(tables.site, tables.shared, around)?;
    file.logout_audience = Some(AUDIENCE.to_owned());
    file.tables = tables.to_toml();
    write(file, tables.shared, around)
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
    use std::{fs, os::unix::fs::PermissionsExt as _};

    use exequatur_platform::entropy::SystemEntropy;

    use super::*;
    use crate::demo::testing;

    fn written(plain_http: bool) -> (tempfile::TempDir, Layout) {
        let outer = tempfile::tempdir().unwrap();
        let layouts = testing::written(&outer.path().join("new"), plain_http);
        (outer, layouts.into_iter().next().unwrap())
    }

    #[test]
    fn every_file_is_private() {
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
        assert_eq!(names, ["guard", "region.toml", "tls.key", "tls.pem"]);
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
    fn client_credentials_are_in_a_curl_config_file() {
        let outer = tempfile::tempdir().unwrap();
        let directory =
            DemoDirectory::prepare(Some(outer.path()), &SystemEntropy::default()).unwrap();
        let secret = Zeroizing::new("s3cret".to_owned());
        write_credentials(&directory, &Credentials { id: "orders-api", secret }).unwrap();
        let line = fs::read_to_string(outer.path().join("orders-api.curl")).unwrap();
        assert_eq!(line, "user = \"orders-api:s3cret\"\n");
    }
}
