//! A SoftHSM2 slot for one run: an HSM in software, used through PKCS#11 like a real one. If
//! SoftHSM2 is missing, the run fails. It does not silently omit the row.

use std::{
    io::{self, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::Path,
};

use exequatur_dev::kit::{KitError, Slot};

/// The label of the slot.
pub(crate) const LABEL: &str = "bench";

/// Creates a slot whose files are in `directory`, which must be new or empty.
pub(crate) fn slot(directory: &Path) -> Result<Slot, KitError> {
    Slot::create(directory, LABEL)
}

/// Returns the settings for a slot in the `[keys]` table.
pub(crate) fn settings(slot: &Slot) -> String {
    let Slot { module, label, pin_file, .. } = slot;
    let (module, pin_file) = (module.display(), pin_file.display());
    format!(
        "provider = \"pkcs11\"\npkcs11   = {{ module = \"{module}\", slot = \"{label}\", pin_file = \"{pin_file}\" }}"
    )
}

/// Writes a file that only its owner may read.
pub(crate) fn write_private(path: &Path, content: &str) -> io::Result<()> {
    let mut options = std::fs::OpenOptions::new();
    let mut file = options.write(true).create_new(true).mode(0o600).open(path)?;
    file.write_all(content.as_bytes())
}
