//! The key file that the machines of a region share, as in `node/docs/operate/grow.md`.

use std::fs;

use exequatur_dev::kit::{KitError, Node};

/// Copies a region's key file, if it has one, to another of its machines.
///
/// # Errors
/// A file cannot be copied.
pub fn copy_keys(from: &Node, to: &Node) -> Result<(), KitError> {
    for name in ["keys.sealed", "passphrase"].into_iter().filter(|name| from.path(name).exists()) {
        fs::copy(from.path(name), to.path(name)).map_err(KitError::at(&to.path(name)))?;
    }
    Ok(())
}
