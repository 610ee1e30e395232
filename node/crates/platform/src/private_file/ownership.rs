//! The rule for files with secrets: which owners and modes are accepted, and how to correct others.

use exequatur_core::shell;
use std::{
    fmt,
    fs::{self, File, Metadata},
    io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use rustix::{
    fs::{StatVfs, StatVfsMountFlags, fstatvfs, statvfs},
    process::{getegid, geteuid, getgroups},
};

use crate::installation::{STATE, holds_configuration};

/// The user id of root.
const ROOT: u32 = 0;
/// The permission bits of a file mode.
const MODE_PERMISSIONS: u32 = 0o777;
/// The permission bits of the group and of other users.
const MODE_SHARED: u32 = 0o077;
/// The permission of the group to read.
const MODE_GROUP_READS: u32 = 0o040;
/// The next step for a file whose mode can only be set where the mount is defined.
pub(super) const SET_AT_MOUNT: &str = "set `defaultMode: 0440` for the volume and `fsGroup` for \
                                       the pod (Kubernetes), or use `LoadCredential=` (systemd)";

/// Returns the next step for a node that would need the folder of its own rules.
pub(super) fn keep_configuration() -> String {
    format!(
        "a node must not own the folder of its rules, so name a place in `{STATE}` in the region \
         file, and move there what exists"
    )
}

/// The owner and the mode of a file, and the user of this process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ownership {
    /// The user id of the file's owner.
    pub owner: u32,
    /// The permission bits.
    pub mode: u32,
    /// True if the mount is read-only, so that owner and mode cannot be changed there.
    pub read_only: bool,
    /// The effective user id of this process.
    pub user: u32,
    /// True if this process belongs to the group of the file.
    pub in_group: bool,
}

impl Ownership {
    /// Reads the ownership of an open file.
    pub(super) fn from_file(file: &File) -> io::Result<Self> {
        Ok(Self::new(&file.metadata()?, fstatvfs(file)))
    }

    fn new(found: &Metadata, mount: rustix::io::Result<StatVfs>) -> Self {
        let group = found.gid();
        let groups = getgroups().unwrap_or_default();
        Self {
            owner: found.uid(),
            mode: found.mode() & MODE_PERMISSIONS,
            read_only: mount.is_ok_and(|mount| mount.f_flag.contains(StatVfsMountFlags::RDONLY)),
            user: geteuid().as_raw(),
            in_group: getegid().as_raw() == group || groups.iter().any(|g| g.as_raw() == group),
        }
    }

    /// Returns true if the file may contain a secret: group and others have no access, or the file
    /// belongs to root and its group may only read it. Kubernetes and systemd provide secrets to a
    /// process without root's rights in the second way. PostgreSQL has the same rule for the key of
    /// its server. The token of a Kubernetes service account belongs to the pod's user instead of
    /// root, on a read-only mount.
    #[must_use]
    pub const fn is_private(self) -> bool {
        match self.mode & MODE_SHARED {
            0 => true,
            MODE_GROUP_READS => self.owner == ROOT || (self.read_only && self.owner == self.user),
            _ => false,
        }
    }

    /// Returns the command or setting that makes the file private and readable for this process.
    pub(super) fn remedy(self, path: &Path) -> String {
        let path = shell::path(path);
        let user = self.user;
        if self.read_only {
            SET_AT_MOUNT.to_owned()
        } else if user == ROOT || user == self.owner {
            format!("run `chmod 600 {path}`")
        } else if self.owner == ROOT && self.in_group {
            format!("run `chmod 640 {path}` as root")
        } else {
            format!("run `chown {user} {path}` and `chmod 600 {path}` as root")
        }
    }

    /// Returns the command or setting that gives this process access to a file of another user.
    pub(super) fn access_remedy(self, path: &Path) -> String {
        if holds_configuration(path) {
            return keep_configuration();
        }
        if self.read_only {
            return SET_AT_MOUNT.to_owned();
        }
        let owner = User(self.owner);
        let user = self.user;
        format!("run `chown {user} {}` as root, or run this command as {owner}", shell::path(path))
    }
}

impl fmt::Display for Ownership {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "mode {:04o}, owner {}", self.mode, User(self.owner))
    }
}

/// A user in a message. Containers often have no names for user ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct User(pub(super) u32);

impl fmt::Display for User {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            ROOT => f.write_str("root"),
            uid => write!(f, "uid {uid}"),
        }
    }
}

/// Returns the file or directory of another user because of which this process may not use `path`:
/// the path itself, its directory, or the closed directory above them.
pub(super) fn barrier(path: &Path) -> Option<(PathBuf, Ownership)> {
    let found = |place: &Path| {
        let place = if place.as_os_str().is_empty() { Path::new(".") } else { place };
        let found = fs::metadata(place).ok()?;
        Some((place.to_owned(), Ownership::new(&found, statvfs(place))))
    };
    let is_foreign = |(_, found): &(PathBuf, Ownership)| found.owner != found.user;
    // Below a closed directory nothing can be examined.
    let nearest = path.ancestors().find_map(found)?;
    if is_foreign(&nearest) {
        return Some(nearest);
    }
    // The file belongs to this user, but its directory may not.
    let directory = path.parent().filter(|_| nearest.0 == path)?;
    found(directory).filter(is_foreign)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: u32 = 998;
    const OTHER: u32 = 1_000;

    fn file(owner: u32, mode: u32) -> Ownership {
        Ownership { owner, mode, read_only: false, user: NODE, in_group: false }
    }

    #[test]
    fn a_secret_belongs_to_one_user_or_is_readable_for_a_group_of_root() {
        for (owner, mode, private) in [
            (NODE, 0o400, true),
            (NODE, 0o600, true),
            // A Kubernetes secret with `fsGroup`, and a credential of systemd.
            (ROOT, 0o440, true),
            (ROOT, 0o640, true),
            (ROOT, 0o400, true),
            (NODE, 0o440, false),
            (NODE, 0o640, false),
            (OTHER, 0o440, false),
            (ROOT, 0o444, false),
            (ROOT, 0o644, false),
            (ROOT, 0o660, false),
            (ROOT, 0o460, false),
            (ROOT, 0o450, false),
            (ROOT, 0o604, false),
            (NODE, 0o644, false),
            (NODE, 0o620, false),
            (NODE, 0o601, false),
        ] {
            assert_eq!(file(owner, mode).is_private(), private, "{owner} {mode:04o}");
        }
    }

    #[test]
    fn a_projected_token_of_a_service_account_is_private() {
        for (owner, mode, private) in
            [(NODE, 0o640, true), (NODE, 0o644, false), (OTHER, 0o640, false)]
        {
            assert_eq!(Ownership { read_only: true, ..file(owner, mode) }.is_private(), private);
        }
    }

    #[test]
    fn suggested_remedy_grants_access() {
        let path = Path::new("/etc/pin");
        let mounted = |owner| Ownership { read_only: true, ..file(owner, 0o644) };
        let of_group = Ownership { in_group: true, ..file(ROOT, 0o644) };
        let as_root = Ownership { user: ROOT, ..file(NODE, 0o644) };
        for (found, remedy) in [
            (file(NODE, 0o644), "run `chmod 600 /etc/pin`"),
            (as_root, "run `chmod 600 /etc/pin`"),
            (of_group, "run `chmod 640 /etc/pin` as root"),
            (file(ROOT, 0o644), "run `chown 998 /etc/pin` and `chmod 600 /etc/pin` as root"),
            (file(OTHER, 0o440), "run `chown 998 /etc/pin` and `chmod 600 /etc/pin` as root"),
            (mounted(ROOT), SET_AT_MOUNT),
            (mounted(NODE), SET_AT_MOUNT),
        ] {
            assert_eq!(found.remedy(path), remedy, "{found:?}");
        }
        assert_eq!(mounted(ROOT).access_remedy(path), SET_AT_MOUNT);
        let way_in = "run `chown 998 /etc/pin` as root, or run this command as uid 1000";
        assert_eq!(file(OTHER, 0o600).access_remedy(path), way_in);
    }

    #[test]
    fn own_files_are_accessible() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("pin");
        fs::write(&file, "1234").unwrap();
        assert_eq!(barrier(&file), None);
        assert_eq!(barrier(&directory.path().join("absent")), None);
        assert_eq!(barrier(&directory.path().join("no/such/file")), None);
    }
}
