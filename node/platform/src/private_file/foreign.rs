//! Finds all files that this process may not use because they belong to another user, so that one
//! message names all of them.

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
    ownership::{Ownership, SET_AT_MOUNT, User, barrier},
};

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
}

impl ForeignFiles {
    /// Checks the access of this process to files. Missing files are accepted.
    ///
    /// # Errors
    /// Returns all files and directories to which another user must give access.
    pub fn check(files: impl IntoIterator<Item = (PathBuf, RequiredAccess)>) -> Result<(), Self> {
        let mut foreign: BTreeMap<PathBuf, Ownership> = BTreeMap::new();
        let mut directories = BTreeSet::new();
        for (file, needs) in files {
            let denied = match needs {
                RequiredAccess::Read => denies(&file, Access::READ_OK).then(|| file.clone()),
                RequiredAccess::Write => {
                    if denies(directory(&file), Access::WRITE_OK) {
                        foreign.extend(barrier(directory(&file)));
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
        }
        if foreign.is_empty() {
            return Ok(());
        }
        Err(Self { user: geteuid().as_raw(), files: foreign, directories })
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
        let Self { user, files, directories } = self;
        let named = files.iter().map(|(path, found)| format!("`{}` ({found})", path.display()));
        let named = named.collect::<Vec<_>>().join(", ");
        write!(f, "this process runs as {} and has no access to {named}: ", User(*user))?;
        let is_alone = |path: &Path| !directories.iter().any(|whole| path.starts_with(whole));
        let writable = files.iter().filter(|(path, found)| !found.read_only && is_alone(path));
        let writable: Vec<String> = writable.map(|(path, _)| path.display().to_string()).collect();
        let whole: Vec<String> =
            directories.iter().map(|path| path.display().to_string()).collect();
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
        let needed = files
            .into_iter()
            .flat_map(|f| [(f.clone(), RequiredAccess::Read), (f, RequiredAccess::Write)]);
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
            ForeignFiles { user: 998, files: files.collect(), directories }.to_string()
        };
        assert_eq!(
            said(2),
            "this process runs as uid 998 and has no access to `/s/db` (mode 0600, owner uid 7), \
             `/s/keys` (mode 0600, owner root): run `chown 998 /s/db /s/keys` as root, or run this \
             as their owner"
        );
        let all = said(3);
        assert!(all.contains("`/run/pin` (mode 0600, owner root)"), "{all}");
        assert!(all.contains("`chown 998 /s/db /s/keys`") && all.ends_with(SET_AT_MOUNT), "{all}");
        let files = [("/s/db", of(0, false)), ("/s/cluster/node.key", of(0, false))];
        let files = BTreeMap::from(files.map(|(path, found)| (PathBuf::from(path), found)));
        let directories = BTreeSet::from([PathBuf::from("/s/cluster")]);
        let whole = ForeignFiles { user: 998, files, directories }.to_string();
        let commands = "run `chown 998 /s/db` and `chown -R 998 /s/cluster` as root";
        assert!(whole.contains(commands), "{whole}");
    }
}
