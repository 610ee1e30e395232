//! Programs of others that this machine has. `.ci/install.sh` looks in the same places.

use std::{env, path::PathBuf, process::Command};

/// Debian's directory for servers, which a plain user's `PATH` lacks.
const SERVERS: &str = "/usr/sbin";

/// Returns the path of a program that is on `PATH` or among Debian's servers.
pub(crate) fn find(name: &str) -> Option<PathBuf> {
    let path = env::var_os("PATH").unwrap_or_default();
    let directories = env::split_paths(&path).chain([PathBuf::from(SERVERS)]);
    let mut files = directories.map(|directory| directory.join(name));
    files.find(|file| file.is_absolute() && file.is_file())
}

/// Returns the command for a server such as `nginx`, from `PATH` or from Debian's directory. If the
/// program is missing, the command fails at its start.
#[must_use]
pub fn command(name: &str) -> Command {
    Command::new(find(name).unwrap_or_else(|| name.into()))
}
