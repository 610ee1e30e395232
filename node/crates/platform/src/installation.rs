//! The folders of an installed service, as the packages create them.

use std::path::Path;

/// The folder of the region file. It belongs to root, so that a node cannot change its own rules.
pub const CONFIGURATION: &str = "/etc/exequatur";

/// The folder of the keys, the ledger and the socket. It belongs to the node's user.
pub const STATE: &str = "/var/lib/exequatur";

/// Returns whether a path names [`CONFIGURATION`]. The empty path is the current directory.
#[must_use]
pub fn is_configuration(path: &Path) -> bool {
    std::path::absolute(Path::new(".").join(path))
        .is_ok_and(|path| path == Path::new(CONFIGURATION))
}

/// Returns whether the owner of this folder could replace the installed region file. No message may
/// advise giving such a folder to the node's user.
pub(crate) fn holds_configuration(path: &Path) -> bool {
    std::path::absolute(Path::new(".").join(path))
        .is_ok_and(|path| Path::new(CONFIGURATION).starts_with(path))
}
