//! Finds all files that this process may not use because they belong to another user, so that one
//! message names all of them.

use exequatur_core::shell;
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt, fs,
    path::{Path, PathBuf},
};

use rustix::{
    fs::{Access, access},
    io::Errno,
    process::geteuid,
};

use super::{
    directory,
    ownership::{Ownership, SET_AT_MOUNT, User, barrier, keep_configuration},
};
use crate::installation::holds_configuration;

/// The access that a process needs to a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequiredAccess {
    /// Reads the file.
    Read,
    /// Reads and replaces the file, and creates others in its directory.
    Write,
    /// Reads and replaces every file in the directory.
    Contents,
}

/// Files and directories of other users that this process needs.
#[derive(Debug)]
pub struct ForeignFiles {
    /// The user of this process.
    user: u32,
    files: BTreeMap<PathBuf, Ownership>,
    /// The directories whose whole content must belong to the process.
    directories: BTreeSet<PathBuf>,
    /// The keys of the configuration that lead to the files.
    keys: BTreeSet<&'static str>,
}

impl ForeignFiles {
    /// Checks the access of this process to files, each with the key of the configuration that names
    /// it. Missing files are accepted.
    ///
    /// # Errors
    /// Returns all files and directories to which another user must give access.
    pub fn check(
        files: impl IntoIterator<Item = (&'static str, PathBuf, RequiredAccess)>,
    ) -> Result<(), Self> {
        let mut foreign: BTreeMap<PathBuf, Ownership> = BTreeMap::new();
        let mut directories = BTreeSet::new();
        let mut keys = BTreeSet::new();
        for (key, file, needs) in files {
            let denied = match needs {
                RequiredAccess::Read => denies(&file, Access::READ_OK).then(|| file.clone()),
                RequiredAccess::Write => {
                    if denies(directory(&file), Access::WRITE_OK) {
                        foreign.extend(barrier(directory(&file)));
                        keys.insert(key);
                    }
                    denies(&file, Access::READ_OK | Access::WRITE_OK).then(|| file.clone())
                }
                RequiredAccess::Contents => denied_in(&file),
            };
            let Some((place, found)) = denied.and_then(|path| barrier(&path)) else { continue };
            if needs == RequiredAccess::Contents && place.starts_with(&file) && !found.read_only {
                directories.insert(file);
            }
            foreign.insert(place, found);
            keys.insert(key);
        }
        if foreign.is_empty() {
            return Ok(());
        }
        Err(Self { user: geteuid().as_raw(), files: foreign, directories, keys })
    }
}

/// Returns whether the operating system refuses this access to an existing file.
fn denies(path: &Path, needed: Access) -> bool {
    access(path, needed) == Err(Errno::ACCESS)
}

/// Returns the directory, or a file in it, if this process may not read and write it.
fn denied_in(directory: &Path) -> Option<PathBuf> {
    let files = fs::read_dir(directory).into_iter().flatten().flatten().map(|file| file.path());
    let mut paths = std::iter::once(directory.to_owned()).chain(files);
    paths.find(|path| denies(path, Access::READ_OK | Access::WRITE_OK))
}

impl std::error::Error for ForeignFiles {}

impl fmt::Display for ForeignFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { user, files, directories, keys } = self;
        let named = files.iter().map(|(path, found)| format!("`{}` ({found})", path.display()));
        let named = named.collect::<Vec<_>>().join(", ");
        let keys = keys.iter().map(|key| format!("`{key}`")).collect::<Vec<_>>().join(", ");
        write!(
            f,
            "this process runs as {} and has no access to {named}, which it needs for {keys}: ",
            User(*user)
        )?;
        let is_alone = |path: &Path| !directories.iter().any(|whole| path.starts_with(whole));
        let writable = files.iter().filter(|(path, found)| {
            !found.read_only && is_alone(path) && !holds_configuration(path)
        });
        let writable: Vec<String> = writable.map(|(path, _)| shell::path(path)).collect();
        let whole: Vec<String> = directories
            .iter()
            .filter(|path| !holds_configuration(path))
            .map(|path| shell::path(path))
            .collect();
        let commands = [("chown", writable), ("chown -R", whole)].into_iter();
        let commands: Vec<String> = commands
            .filter(|(_, paths)| !paths.is_empty())
            .map(|(command, paths)| format!("`{command} {user} {}`", paths.join(" ")))
            .collect();
        let mut steps = Vec::new();
        if !commands.is_empty() {
            let commands = commands.join(" and ");
            steps.push(format!("run {commands} as root, or run this as their owner"));
        }
        if files.values().any(|found| found.read_only) {
            steps.push(SET_AT_MOUNT.to_owned());
        }
        if files.keys().any(|path| holds_configuration(path)) {
            steps.push(keep_configuration());
        }
        f.write_str(&steps.join("; "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_and_missing_files_are_accepted() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("keys");
        fs::write(&file, "").unwrap();
        let files = [file, directory.path().join("absent"), directory.path().join("no/file")];
        let needed = files.into_iter().flat_map(|f| {
            [("a", f.clone(), RequiredAccess::Read), ("a", f, RequiredAccess::Write)]
        });
        ForeignFiles::check(needed).unwrap();
    }

    #[test]
    fn one_message_names_every_file_with_a_remedy_that_works() {
        let of = |owner, read_only| Ownership {
            owner,
            mode: 0o600,
            read_only,
            user: 998,
            in_group: false,
        };
        let files = [("/s/keys", of(0, false)), ("/s/db", of(7, false)), ("/run/pin", of(0, true))];
        let said = |count: usize| {
            let files = files.iter().take(count).map(|(path, found)| (path.into(), *found));
            let directories = BTreeSet::new();
            let keys = BTreeSet::from(["store.url"]);
            ForeignFiles { user: 998, files: files.collect(), directories, keys }.to_string()
        };
        assert_eq!(
            said(2),
            "this process runs as uid 998 and has no access to `/s/db` (mode 0600, owner uid 7), \
             `/s/keys` (mode 0600, owner root), which it needs for `store.url`: run `chown 998 \
             /s/db /s/keys` as root, or run this as their owner"
        );
        let all = said(3);
        assert!(all.contains("`/run/pin` (mode 0600, owner root)"), "{all}");
        assert!(all.contains("`chown 998 /s/db /s/keys`") && all.ends_with(SET_AT_MOUNT), "{all}");
        let files = [("/s/db", of(0, false)), ("/s/cluster/node.key", of(0, false))];
        let files = BTreeMap::from(files.map(|(path, found)| (PathBuf::from(path), found)));
        let directories = BTreeSet::from([PathBuf::from("/s/cluster")]);
        let keys = BTreeSet::from(["cluster.directory"]);
        let whole = ForeignFiles { user: 998, files, directories, keys }.to_string();
        let commands = "run `chown 998 /s/db` and `chown -R 998 /s/cluster` as root";
        assert!(whole.contains(commands), "{whole}");
    }

    #[test]
    fn no_advice_gives_the_configuration_to_the_node() {
        let found =
            Ownership { owner: 0, mode: 0o755, read_only: false, user: 998, in_group: false };
        for folder in ["/etc/exequatur", "/etc/exequatur/.", "/etc"] {
            let files = BTreeMap::from([(PathBuf::from(folder), found)]);
            let keys = BTreeSet::from(["cluster.rollback_guard"]);
            let all =
                ForeignFiles { user: 998, files, directories: BTreeSet::new(), keys }.to_string();
            assert!(all.contains("`cluster.rollback_guard`"), "{all}");
            for said in [all, found.access_remedy(Path::new(folder))] {
                assert!(said.contains("`/var/lib/exequatur`") && !said.contains("chown"), "{said}");
            }
        }
    }
}
