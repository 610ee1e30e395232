//! A SoftHSM2 slot for `exequatur demo --hsm`: its token store, configuration and PIN, all in the
//! demo's directory. The machine's own SoftHSM tokens are not used, because `SOFTHSM2_CONF` is set
//! for the demo's child processes.

use std::{
    ffi::OsStr,
    path::{Path, PathBuf},
    process::Stdio,
};

use exequatur_core::fixed::Fixed;
use exequatur_platform::entropy::{Entropy, EntropyError, draw};
use tokio::process::Command;
use zeroize::Zeroizing;

use super::directory::{DemoDirectory, FilesError};

/// The environment variable that names SoftHSM's configuration file.
pub const ENVIRONMENT: &str = "SOFTHSM2_CONF";
/// The paths at which distributions install the module.
const MODULES: [&str; 5] = [
    "/usr/lib/softhsm/libsofthsm2.so",
    "/usr/lib/x86_64-linux-gnu/softhsm/libsofthsm2.so",
    "/usr/lib/aarch64-linux-gnu/softhsm/libsofthsm2.so",
    "/usr/lib64/pkcs11/libsofthsm2.so",
    "/usr/local/lib/softhsm/libsofthsm2.so",
];
/// The program that creates a token.
const UTILITY: &str = "softhsm2-util";

/// A slot with a token in which `exequatur init` can create keys.
#[derive(Debug)]
pub struct Slot {
    /// The PKCS#11 library.
    pub module: PathBuf,
    /// The label of the token.
    pub label: &'static str,
    /// The file with the user's PIN.
    pub pin_file: PathBuf,
    /// The value of [`ENVIRONMENT`].
    pub environment: PathBuf,
}

/// The reason why there is no slot.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum SoftHsmError {
    #[error(transparent)]
    Entropy(#[from] EntropyError),
    #[error(transparent)]
    Files(#[from] FilesError),
    #[error(
        "SoftHSM2 is not installed ({missing} not found): install the Debian package `softhsm2`"
    )]
    Missing { missing: &'static str },
    #[error("cannot create `{}`", path.display())]
    Store { path: PathBuf, source: std::io::Error },
    #[error("`{UTILITY} --init-token` failed: {reason}")]
    Utility { reason: String },
}

/// Creates a slot in a region's directory. The label of its token is the region's name.
pub async fn make_slot(
    label: &'static str,
    directory: &DemoDirectory,
    entropy: &dyn Entropy,
) -> Result<Slot, SoftHsmError> {
    let module = installed_module(&MODULES)?;
    let store = directory.file("softhsm2-tokens");
    std::fs::create_dir(&store)
        .map_err(|source| SoftHsmError::Store { path: store.clone(), source })?;
    let environment = directory.write("softhsm2.conf", &configuration(&store))?;
    let pin = new_pin(entropy)?;
    let pin_file = directory.write("pin", &pin)?;
    init_token(&environment, label, &pin, &new_pin(entropy)?).await?;
    Ok(Slot { module, label, pin_file, environment })
}

fn installed_module(places: &[&'static str]) -> Result<PathBuf, SoftHsmError> {
    let found = places.iter().map(Path::new).find(|path| path.exists());
    found.map(Path::to_owned).ok_or(SoftHsmError::Missing { missing: "libsofthsm2.so" })
}

fn configuration(store: &Path) -> String {
    format!(
        "directories.tokendir = {}\nobjectstore.backend = file\nlog.level = ERROR\n\
         slots.removable = false\n",
        store.display()
    )
}

/// Returns a PIN of 64 random bits. This is sufficient, because only its owner can enter the
/// directory of the token store.
fn new_pin(entropy: &dyn Entropy) -> Result<Zeroizing<String>, EntropyError> {
    Ok(Zeroizing::new(Fixed(draw::<8>(entropy)?).to_string()))
}

/// Creates a token. The utility takes PINs only as arguments or from a terminal. Other processes
/// can read the arguments, but these PINs have no use outside the demo's directory.
async fn init_token(
    environment: &Path,
    label: &str,
    pin: &str,
    so_pin: &str,
) -> Result<(), SoftHsmError> {
    let output = Command::new(UTILITY)
        .args(["--init-token", "--free", "--label", label, "--pin", pin, "--so-pin", so_pin])
        .env(ENVIRONMENT, AsRef::<OsStr>::as_ref(environment))
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output()
        .await;
    match output {
        Ok(output) if output.status.success() => Ok(()),
        Ok(output) => {
            let reason = String::from_utf8_lossy(&output.stderr).trim().to_owned();
            Err(SoftHsmError::Utility { reason })
        }
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            Err(SoftHsmError::Missing { missing: UTILITY })
        }
        Err(error) => Err(SoftHsmError::Utility { reason: error.to_string() }),
    }
}

#[cfg(test)]
mod tests {
    use exequatur_platform::entropy::SystemEntropy;

    use super::*;

    #[test]
    fn a_machine_without_the_module_is_told_which_package_has_it() {
        let error = installed_module(&["/nowhere/libsofthsm2.so"]).unwrap_err().to_string();
        assert!(error.contains("`softhsm2`") && error.contains("libsofthsm2.so"), "{error}");
    }

    #[tokio::test]
    async fn a_slot_is_made_in_the_demo_s_own_directory() {
        let outer = tempfile::tempdir().unwrap();
        let entropy = SystemEntropy::default();
        let directory = DemoDirectory::prepare(Some(outer.path()), &entropy).unwrap();
        let slot = make_slot("eu-central", &directory, &entropy).await.unwrap();
        assert!(slot.module.exists());
        assert_eq!(std::fs::read_to_string(&slot.pin_file).unwrap().len(), 16);
        let tokens = std::fs::read_dir(outer.path().join("softhsm2-tokens")).unwrap().count();
        assert_eq!(tokens, 1);
    }
}
