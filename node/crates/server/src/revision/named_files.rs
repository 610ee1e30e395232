//! The files that the configuration names. `exequatur config check` reports the faults in them that
//! would prevent the node from starting.

use std::io::ErrorKind;

use exequatur_core::time::UnixTime;
use exequatur_membership::{LoadedConfig, read_text, resolve};
use exequatur_platform::{
    error_chain::with_causes,
    net::certificate::{PairFiles, pair::PairContents},
    private_file::{self, PrivateFileError},
    user_file::UserFile,
};
use exequatur_policy::config::{ConfigPart, FileContent, FolderSettings, NamedFile, Transport};
use exequatur_providers::{Proxy, ProxyError, TrustRoots, read_bearer_token, read_key_file};

use crate::facade::ClientAuthorities;

/// A fault in a file that the configuration names. The node does not start with it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileFault {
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

async fn check(file: &NamedFile, configured: &LoadedConfig) -> Option<FileFault> {
    let path = configured.path(file);
    if let Some(pem) = configured.content.files.get(&file.path).filter(|_| file.key == "ca_file") {
        let error = TrustRoots::check_ca_pem(&path, pem.as_bytes()).err()?;
        return Some(fault(file, FileFaultKind::Unusable, error.to_string()));
    }
    if file.is_secret() {
        let error = private_file::check(&path).err()?;
        return Some(secret_fault(file, &error));
    }
    if let Err(error) = UserFile::open(&path) {
        let is_absent = [ErrorKind::NotFound, ErrorKind::PermissionDenied].contains(&error.kind());
        let kind = if is_absent { FileFaultKind::Absent } else { FileFaultKind::Unusable };
        return Some(fault(file, kind, format!("`{}` cannot be read: {error}", path.display())));
    }
    let message = match file.content {
        FileContent::Authorities if file.part != ConfigPart::Machine => {
            match TrustRoots::none().with_ca_file(&path).map(|_| read_text(&path)) {
                Ok(Err(error)) => format!("`{}` cannot be read: {error}", path.display()),
                Ok(Ok(_)) => format!(
                    "`{}` contains a private key, which no revision may carry: name a file with the \
                     certificates alone",
                    path.display()
                ),
                Err(error) => error.to_string(),
            }
        }
        FileContent::Authorities => TrustRoots::none().with_ca_file(&path).err()?.to_string(),
        FileContent::BearerToken => read_bearer_token(&path).await.err()?.to_string(),
        FileContent::KeySet => read_key_file(&path).await.err()?.to_string(),
        FileContent::GeneratedSecret | FileContent::Other | FileContent::Secret => return None,
    };
    Some(fault(file, FileFaultKind::Unusable, message))
}

fn secret_fault(file: &NamedFile, error: &PrivateFileError) -> FileFault {
    let kind = match error {
        PrivateFileError::Missing { .. } if file.content == FileContent::GeneratedSecret => {
            return fault(file, FileFaultKind::NotMade, format!("{error}: run `exequatur init`"));
        }
        PrivateFileError::Missing { .. } | PrivateFileError::Denied { .. } => FileFaultKind::Absent,
        PrivateFileError::AlreadyExists { .. }
        | PrivateFileError::Busy { .. }
        | PrivateFileError::Exposed { .. }
        | PrivateFileError::Io { .. }
        | PrivateFileError::NoDirectory { .. }
        | PrivateFileError::WrongLength { .. } => FileFaultKind::Unusable,
    };
    fault(file, kind, with_causes(error))
}

fn fault(file: &NamedFile, kind: FileFaultKind, message: String) -> FileFault {
    FileFault { key: file.key, value: file.path.clone(), kind, message }
}

/// Returns the paths of the listeners' certificates, each with the path of its key.
fn pairs(configured: &LoadedConfig) -> Vec<(&str, &str)> {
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
pub async fn check_files(configured: &LoadedConfig, now: UnixTime) -> Vec<FileFault> {
    let mut faults = Vec::new();
    for file in &configured.compiled.files {
        faults.extend(check(file, configured).await);
    }
    let unusable = |key, value: &str, message| FileFault {
        key,
        value: value.to_owned(),
        kind: FileFaultKind::Unusable,
        message,
    };
    for (certificate, private_key) in pairs(configured) {
        let paths = [certificate, private_key];
        // A file that already has a fault would be reported a second time.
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
    if let Some(proxy) = &configured.compiled.settings.proxy
        && let Some(file) = &proxy.credentials_file
        && let Err(error @ ProxyError::NoCredentials) =
            Proxy::select(Some(proxy), &configured.folders.secrets)
    {
        faults.push(unusable("credentials_file", file, error.to_string()));
    }
    if let Err(error) = configured.check_folders_apart() {
        let FolderSettings { secrets, streams, archives } = &configured.compiled.settings.folders;
        let value = match error.key {
            "secrets" => secrets,
            "streams" => streams,
            _ => archives,
        };
        faults.push(unusable(error.key, value.as_deref().unwrap_or_default(), error.to_string()));
    }
    if let Err(error) = ClientAuthorities::load(&configured.compiled.policy) {
        faults.push(unusable("id", error.client().as_str(), with_causes(&error)));
    }
    faults
}
