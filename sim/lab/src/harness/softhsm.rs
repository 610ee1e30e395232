//! SoftHSM for one test: a directory of its own, which its library finds by `SOFTHSM2_CONF`.

use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    process::Command,
};

use exequatur_dev::kit::Slot;

use super::process::{require, run_to_end};
use crate::built;

/// The PKCS#11 library of Debian's package `softhsm2`.
pub const MODULE: &str = "/usr/lib/softhsm/libsofthsm2.so";
/// The label of the slot that [`SoftHsm::make`] creates.
pub const SLOT: &str = "eu-central";
/// The user's PIN of every slot.
pub const PIN: &str = "correct-pin";

/// Returns the path of the library of `sim/faulty-hsm`, which passes calls to SoftHSM and fails on demand.
///
/// # Panics
/// The library is not built.
pub fn faulty_module() -> PathBuf {
    let module = built::directory().unwrap().join("libexequatur_faulty_hsm.so");
    assert!(
        module.exists(),
        "`{}` is missing: run `cargo build -p exequatur-faulty-hsm`",
        module.display()
    );
    module
}

/// A token store with its configuration and the file of its PIN, all in one directory.
pub struct SoftHsm {
    directory: PathBuf,
}

impl SoftHsm {
    /// Makes one with an empty slot, and the file of its PIN.
    pub fn make(directory: &Path) -> Self {
        require(Slot::create_with_pin(directory, SLOT, PIN));
        Self::at(directory)
    }

    /// The one that was made there.
    pub fn at(directory: &Path) -> Self {
        Self { directory: directory.to_owned() }
    }

    /// A path in the test's own directory.
    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    /// Where SoftHSM keeps its objects.
    pub fn tokens(&self) -> PathBuf {
        self.path("softhsm2-tokens")
    }

    /// Returns the value for `SOFTHSM2_CONF`.
    pub fn configuration(&self) -> PathBuf {
        self.path("softhsm2.conf")
    }

    /// Writes the PIN's file, readable by its owner only.
    pub fn write_pin(&self, pin: &str) {
        let file = self.path("pin");
        fs::write(&file, format!("{pin}\n")).unwrap();
        fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).unwrap();
    }

    /// Makes one more slot of this label.
    pub fn make_slot(&self, label: &str) {
        self.util(&["--init-token", "--free", "--label", label, "--so-pin", "so-pin-1"]);
    }

    /// Runs the tool that changes slots.
    pub fn util(&self, arguments: &[&str]) {
        let mut command = Command::new("softhsm2-util");
        command.args(arguments).args(["--pin", PIN]).env("SOFTHSM2_CONF", self.configuration());
        run_to_end(&mut command);
    }

    /// The files of all objects.
    pub fn objects(&self) -> Vec<PathBuf> {
        let entries = |path: &Path| -> Vec<PathBuf> {
            fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path()).collect()
        };
        let is_object = |path: &PathBuf| {
            path.extension().is_some_and(|e| e == "object") && !path.ends_with("token.object")
        };
        let slots = entries(&self.tokens());
        let mut found: Vec<PathBuf> =
            slots.iter().flat_map(|slot| entries(slot)).filter(is_object).collect();
        found.sort();
        found
    }
}
