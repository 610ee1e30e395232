//! The files that the configuration names. `exequatur config check` reports the faults in them that
//! would prevent the node from starting.

mod machine;

use std::{collections::BTreeMap, fs::File, io::ErrorKind, path::PathBuf, sync::Arc};

use exequatur_core::time::UnixTime;
use exequatur_membership::{Configured, read_file, resolve};
use exequatur_platform::{
    error_chain::with_causes,
    net::certificate::{PairFiles, pair::PairContents},
    private_file::{self, PrivateFileError},
};
use exequatur_policy::config::{ConfigFile, ConfigValues, KeyProvider, Transport};
use exequatur_providers::TrustRoots;

use crate::facade::ClientAuthorities;

pub use machine::check_machine;

/// A file that the configuration names.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct NamedFile<'c> {
    /// The configuration file with the key.
    named_in: ConfigFile,
    /// The last part of the key.
    key: &'static str,
    /// The value of the key.
    path: &'c str,
    content: Content,
}

/// The expected content of a file.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Content {
    /// PEM certificates of authorities.
    Authorities,
    /// Something that another check or library reads.
    Other,
    /// A secret, which other users must not be able to read.
    Secret,
    /// A secret that `exequatur init` creates if it is missing.
    SecretOfInit,
}

/// A fault in a file that the configuration names. The node does not start with it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileFault {
    /// The configuration file that names the file.
    pub named_in: ConfigFile,
    /// The last part of the key that names it.
    pub key: &'static str,
    /// The value of the key.
    pub value: String,
    /// The kind of fault.
    pub kind: FileFaultKind,
    /// The fault and its causes.
    pub message: String,
}

/// The kind of a fault in a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileFaultKind {
    /// The file does not exist here, or this user cannot read it. This is normal on a machine that
    /// does not run the node.
    Absent,
    /// The file does not exist yet, because `exequatur init` creates it.
    NotMade,
    /// The file cannot be used on any machine.
    Unusable,
}

/// Adds the fingerprints of the files with certificate authorities to the values of a
/// configuration. The compilation does not read these files.
pub fn fingerprint_authorities(configured: &mut Configured) {
    let mut values = ConfigValues::clone(&configured.compiled.policy.values);
    for file in named_files(configured).iter().filter(|file| file.content == Content::Authorities) {
        let path = file.resolve(configured);
        // Any other file may be a secret, whose fingerprint would confirm a guess.
        let is_pem = |bytes: &Vec<u8>| String::from_utf8_lossy(bytes).contains("BEGIN CERTIFICATE");
        let read = read_file(&path).ok().filter(is_pem);
        // Two files that cannot be read are equal only if they are the same file.
        let read = read.ok_or_else(|| format!("`{}` has no readable certificate", path.display()));
        values.add_file(file.key, file.path, read.as_deref().map_err(String::as_str));
    }
    configured.compiled.policy.values = Arc::new(values);
}

impl NamedFile<'_> {
    pub(super) const fn is_secret(&self) -> bool {
        matches!(self.content, Content::Secret | Content::SecretOfInit)
    }

    pub(super) fn resolve(&self, configured: &Configured) -> PathBuf {
        let directory = match self.named_in {
            ConfigFile::Federation => &configured.federation_directory,
            ConfigFile::Region => &configured.directory,
        };
        resolve(directory, self.path)
    }

    fn check(&self, configured: &Configured) -> Option<FileFault> {
        let path = self.resolve(configured);
        if self.is_secret() {
            let error = private_file::check(&path).err()?;
            return Some(self.secret_fault(&error));
        }
        if let Err(error) = File::open(&path) {
            let is_absent =
                [ErrorKind::NotFound, ErrorKind::PermissionDenied].contains(&error.kind());
            let kind = if is_absent { FileFaultKind::Absent } else { FileFaultKind::Unusable };
            return Some(self.fault(kind, format!("`{}` cannot be read: {error}", path.display())));
        }
        if self.content == Content::Authorities {
            let error = TrustRoots::none().with_ca_file(&path).err()?;
            return Some(self.fault(FileFaultKind::Unusable, error.to_string()));
        }
        None
    }

    fn secret_fault(&self, error: &PrivateFileError) -> FileFault {
        let kind = match error {
            PrivateFileError::Missing { .. } if self.content == Content::SecretOfInit => {
                let message = format!("{error}: run `exequatur init`");
                return self.fault(FileFaultKind::NotMade, message);
            }
            PrivateFileError::Missing { .. } | PrivateFileError::Denied { .. } => {
                FileFaultKind::Absent
            }
            PrivateFileError::AlreadyExists { .. }
            | PrivateFileError::Busy { .. }
            | PrivateFileError::Exposed { .. }
            | PrivateFileError::Io { .. }
            | PrivateFileError::NoDirectory { .. }
            | PrivateFileError::WrongLength { .. } => FileFaultKind::Unusable,
        };
        self.fault(kind, with_causes(error))
    }

    fn fault(&self, kind: FileFaultKind, message: String) -> FileFault {
        let Self { named_in, key, path, .. } = *self;
        FileFault { named_in, key, value: path.to_owned(), kind, message }
    }
}

/// Returns all files that the configuration names, except those that are part of the policy.
pub(super) fn named_files(configured: &Configured) -> Vec<NamedFile<'_>> {
    let settings = &configured.compiled.settings;
    let mut files = Vec::new();
    let mut add = |key, path, content| {
        let file = NamedFile { named_in: ConfigFile::Region, key, path, content };
        // Each tenant of a provider has its own settings with the same files.
        if !files.contains(&file) {
            files.push(file);
        }
    };
    for (certificate, private_key) in pairs(configured) {
        add("certificate", certificate, Content::Other);
        add("private_key", private_key, Content::Secret);
    }
    match &settings.keys.provider {
        KeyProvider::Pkcs11 { module, pin_file, .. } => {
            add("module", module, Content::Other);
            add("pin_file", pin_file, Content::Secret);
        }
        KeyProvider::Software { file, passphrase_file } => {
            add("file", file, Content::SecretOfInit);
            add("passphrase_file", passphrase_file, Content::SecretOfInit);
        }
    }
    if let Some(file) = &settings.store.user_file {
        add("user_file", file, Content::Secret);
    }
    if let Some(file) = &settings.store.password_file {
        add("password_file", file, Content::Secret);
    }
    if let Some(admin) = &settings.admin {
        add("client_ca", &admin.client_ca, Content::Authorities);
    }
    let of_homes = settings.stand_in_upstreams.values().flat_map(BTreeMap::values);
    for upstream in settings.upstreams.values().chain(of_homes) {
        if let Some(file) = &upstream.ca_file {
            add("ca_file", file, Content::Authorities);
        }
        if let Some(introspection) = &upstream.introspection {
            add("secret_file", &introspection.secret_file, Content::Secret);
        }
    }
    if settings.listen.peer.is_some() {
        let regions = configured.compiled.federation.regions.values();
        files.extend(regions.filter_map(|region| region.ca.as_deref()).map(|path| NamedFile {
            named_in: ConfigFile::Federation,
            key: "ca",
            path,
            content: Content::Authorities,
        }));
    }
    files
}

/// Returns the paths of the listeners' certificates, each with the path of its key.
fn pairs(configured: &Configured) -> Vec<(&str, &str)> {
    let settings = &configured.compiled.settings;
    let mut pairs = Vec::new();
    if let Transport::Tls { certificate, private_key } = &settings.listen.transport {
        pairs.push((certificate.as_str(), private_key.as_str()));
    }
    let cluster = settings.cluster.tls.as_ref();
    let admin = settings.admin.as_ref().map(|admin| &admin.tls);
    for tls in [cluster, admin].into_iter().flatten() {
        pairs.push((tls.certificate.as_str(), tls.private_key.as_str()));
    }
    pairs
}

/// Finds the faults in the files that the configuration names. Whether a missing file is an error
/// depends on the machine: see [`FileFaultKind`].
pub async fn check_files(configured: &Configured, now: UnixTime) -> Vec<FileFault> {
    let files = named_files(configured);
    let mut faults: Vec<FileFault> =
        files.iter().filter_map(|file| file.check(configured)).collect();
    let unusable = |key, value: &str, message| FileFault {
        named_in: ConfigFile::Region,
        key,
        value: value.to_owned(),
        kind: FileFaultKind::Unusable,
        message,
    };
    for (certificate, private_key) in pairs(configured) {
        let paths = [certificate, private_key];
        if faults.iter().any(|fault| paths.contains(&fault.value.as_str())) {
            continue;
        }
        let [certificates, key] = paths.map(|path| resolve(&configured.directory, path));
        let files = PairFiles { certificates, key };
        let read = PairContents::read(&files).await;
        if let Err(error) = read.and_then(|contents| contents.pair(&files, now)) {
            faults.push(unusable("certificate", certificate, with_causes(&error)));
        }
    }
    if let Err(error) = ClientAuthorities::of(&configured.compiled.policy) {
        faults.push(unusable("id", error.client().as_str(), with_causes(&error)));
    }
    faults
}
