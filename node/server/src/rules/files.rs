//! Reads the region's files again while the node runs: the file of the next version, and the
//! installed file, which may have been replaced.

use std::{
    cell::RefCell,
    io::ErrorKind,
    path::{Path, PathBuf},
};

use exequatur_membership::read_file;
use exequatur_policy::{
    config::{CompiledConfig, Severity, SourceFile, compile},
    region_policy::RegionPolicy,
    rollout::RulesVersion,
};
use exequatur_verify::jose::sha256;

use super::Version;

/// A file and everything that it names, as last read.
#[derive(Default)]
pub(super) struct WatchedFile {
    digest: Option<[u8; 32]>,
    /// The files that it names.
    named: Vec<String>,
}

/// A change of a watched file.
pub(super) enum FileChange {
    /// The file and what it names are the same.
    Nothing,
    /// The file does not exist.
    Absent,
    /// The file was replaced. The text of an error is for operators.
    Now(Result<Box<RegionPolicy>, String>),
}

impl WatchedFile {
    /// Reads a region file, and compiles it if it or a file that it names has changed.
    pub(super) fn read(&mut self, path: &Path, federation: &str) -> FileChange {
        let text = match read_file(path) {
            Ok(text) => text,
            Err(error) if error.kind() == ErrorKind::NotFound => {
                let was_known = self.digest.take().is_some();
                return if was_known { FileChange::Absent } else { FileChange::Nothing };
            }
            Err(error) => {
                // No file has this digest, so the next one is compiled.
                self.digest = Some([0; 32]);
                return FileChange::Now(Err(format!(
                    "`{}` cannot be read: {error}",
                    path.display()
                )));
            }
        };
        if self.digest == Some(self.content_digest(path, &text)) {
            return FileChange::Nothing;
        }
        let named = RefCell::new(Vec::new());
        let load = |file: &str| {
            named.borrow_mut().push(file.to_owned());
            read_file(&sibling_path(path, file)).map_err(|error| error.to_string())
        };
        let name = path.display().to_string();
        let region = String::from_utf8_lossy(&text).into_owned();
        let region = SourceFile { name: name.clone(), text: region };
        let federation =
            SourceFile { name: "federation.toml".to_owned(), text: federation.to_owned() };
        let compiled = compile(&region, &federation, &load);
        self.named = named.into_inner();
        self.digest = Some(self.content_digest(path, &text));
        FileChange::Now(match compiled {
            Ok(CompiledConfig { policy, .. }) => Ok(Box::new(policy)),
            Err(found) => {
                let first = found.into_iter().find(|found| found.severity == Severity::Error);
                let first = first.map(|found| found.message).unwrap_or_default();
                Err(format!(
                    "`{name}` has errors: {first}; `exequatur config check --config {name}` shows \
                     all of them"
                ))
            }
        })
    }

    /// Returns a digest of the file and the files that it named when it was last compiled.
    fn content_digest(&self, path: &Path, text: &[u8]) -> [u8; 32] {
        let mut parts = sha256(text).to_vec();
        for file in &self.named {
            // A file that cannot be read has the digest of nothing.
            parts.extend(sha256(&read_file(&sibling_path(path, file)).unwrap_or_default()));
        }
        sha256(&parts)
    }
}

fn sibling_path(path: &Path, file: &str) -> PathBuf {
    path.parent().unwrap_or(Path::new("")).join(file)
}

/// Returns the reason why the installed file no longer describes what the node applies.
pub(super) fn drift(path: &Path, applied: &Version, found: &RegionPolicy) -> Option<String> {
    if found.own_digest == applied.policy.own_digest {
        return None;
    }
    let (path, version, applied) = (path.display(), RulesVersion::from_policy(found), &applied.id);
    Some(if version == *applied {
        format!(
            "a client's file that `{path}` names has changed: restart the node, or restore the file"
        )
    } else {
        format!(
            "`{path}` has the rules {version}, but the node applies {applied}: restart the node, \
             or restore the file"
        )
    })
}
