//! A SoftHSM2 slot whose token store, configuration and PIN are in one directory. The machine's own
//! tokens are not used.

use std::{
    io,
    path::{Path, PathBuf},
    process::Command,
};

use exequatur_core::fixed::FixedBytes;
use exequatur_platform::entropy::{SystemEntropy, draw};
use zeroize::Zeroizing;

use super::{
    KitError,
    node::{create_directory, write_private},
    run,
};

/// The environment variable that names SoftHSM's configuration file.
pub const SOFTHSM2_CONF: &str = "SOFTHSM2_CONF";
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
#[derive(Clone, Debug)]
pub struct Slot {
    /// The PKCS#11 library.
    pub module: PathBuf,
    /// The label of the token.
    pub label: &'static str,
    /// The file with the user's PIN.
    pub pin_file: PathBuf,
    /// The value of [`SOFTHSM2_CONF`].
    pub configuration: PathBuf,
}

impl Slot {
    /// Creates a slot with a random PIN. `directory` must be absolute, and is created if needed.
    ///
    /// # Errors
    /// SoftHSM2 is not installed, or a file cannot be written.
    pub fn create(directory: &Path, label: &'static str) -> Result<Self, KitError> {
        Self::create_with_pin(directory, label, &new_pin()?)
    }

    /// Creates a slot with this PIN.
    ///
    /// # Errors
    /// SoftHSM2 is not installed, or a file cannot be written.
    pub fn create_with_pin(
        directory: &Path,
        label: &'static str,
        pin: &str,
    ) -> Result<Self, KitError> {
        let module = installed_module(&MODULES)?;
        let [tokens, pin_file, configuration] =
            ["softhsm2-tokens", "pin", "softhsm2.conf"].map(|name| directory.join(name));
        create_directory(&tokens)?;
        let settings = format!("directories.tokendir = {}\nlog.level = ERROR\n", tokens.display());
        write_private(&configuration, &settings)?;
        write_private(&pin_file, pin)?;
        // The utility takes PINs only as arguments or from a terminal. Other users can read the
        // arguments, but cannot enter the token store.
        let mut utility = Command::new(UTILITY);
        utility.args(["--init-token", "--free", "--label", label, "--pin", pin, "--so-pin"]);
        match run(utility.arg(&*new_pin()?).env(SOFTHSM2_CONF, &configuration)) {
            Err(KitError::Start { source, .. }) if source.kind() == io::ErrorKind::NotFound => {
                Err(KitError::SoftHsmMissing(UTILITY))
            }
            result => result.map(|_| Self { module, label, pin_file, configuration }),
        }
    }
}

fn installed_module(places: &[&'static str]) -> Result<PathBuf, KitError> {
    let found = places.iter().map(Path::new).find(|path| path.exists());
    found.map(Path::to_owned).ok_or(KitError::SoftHsmMissing("libsofthsm2.so"))
}

/// Returns a PIN of 64 random bits.
fn new_pin() -> Result<Zeroizing<String>, KitError> {
    Ok(Zeroizing::new(FixedBytes(draw::<8>(&SystemEntropy::default())?).to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_module_is_reported_with_its_package() {
        let error = installed_module(&["/nowhere/libsofthsm2.so"]).unwrap_err().to_string();
        assert!(error.contains("`softhsm2`") && error.contains("libsofthsm2.so"), "{error}");
    }
}
