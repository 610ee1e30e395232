//! Requirements of known PKCS#11 libraries. When one is not met, the library returns a code that
//! does not tell the cause, so error messages contain the requirement.

use std::path::Path;

/// A part of each library's file name, and the library's requirements.
const REQUIREMENTS: [(&str, &str); 4] = [
    (
        "opencryptoki",
        "openCryptoki needs a running `pkcsslotd`, and the group `pkcs11` for the node's user and \
         process (systemd: `SupplementaryGroups=pkcs11`)",
    ),
    (
        "p11-kit-client",
        "p11-kit needs a running `p11-kit server`, whose socket `P11_KIT_SERVER_ADDRESS` names",
    ),
    (
        "softhsm",
        "SoftHSM2 needs its configuration, which `SOFTHSM2_CONF` names, and the right to write to \
         the token directory in it",
    ),
    (
        "tpm2_pkcs11",
        "a TPM needs a resource manager: set `TPM2_PKCS11_TCTI` to `device:/dev/tpmrm0` or \
         `tabrmd`",
    ),
];
/// A part of the file name of NSS softokn, which reports every key as made outside.
const NSS: &str = "softokn";
/// A part of the file name of `tpm2-pkcs11`. After a process has destroyed the first object of the
/// slot, version 1.9 gives its new objects the handles of existing ones. It also leaves keys loaded in
/// the TPM when they are destroyed, so a process can create only some 14 pairs.
const TPM: &str = "tpm2_pkcs11";

/// Returns the requirements of a library, if it is known.
pub(super) fn requirements(library: &Path) -> Option<&'static str> {
    let found = REQUIREMENTS.iter().find(|(part, _)| is_named(library, part));
    found.map(|(_, requirements)| *requirements)
}

/// Returns whether the library reports where a key was made. Without that, no key is accepted.
pub(super) fn reports_origin(library: &Path) -> bool {
    !is_named(library, NSS)
}

/// Returns whether the first object of a slot must be one that is never destroyed.
pub(super) fn needs_first_object(library: &Path) -> bool {
    is_named(library, TPM)
}

/// Returns whether only a restart of the library frees the memory of destroyed keys.
pub(super) fn leaks_keys(library: &Path) -> bool {
    is_named(library, TPM)
}

fn is_named(library: &Path, part: &str) -> bool {
    library.file_name().is_some_and(|name| name.to_string_lossy().contains(part))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn libraries_are_known_by_their_file_names() {
        let needs = |path: &str, expected: &str| {
            let requirements = requirements(Path::new(path)).unwrap_or_default();
            assert!(requirements.contains(expected), "{path}: {requirements}");
        };
        needs("/usr/lib/x86_64-linux-gnu/opencryptoki/libopencryptoki.so.0.0.0", "pkcsslotd");
        needs("/usr/lib/x86_64-linux-gnu/pkcs11/p11-kit-client.so", "P11_KIT_SERVER_ADDRESS");
        needs("/usr/lib/softhsm/libsofthsm2.so", "SOFTHSM2_CONF");
        needs("libtpm2_pkcs11.so.1", "TPM2_PKCS11_TCTI");
        assert_eq!(requirements(Path::new("/opt/softhsm/libother.so")), None);
        assert!(!reports_origin(Path::new("/usr/lib/x86_64-linux-gnu/nss/libsoftokn3.so")));
        assert!(reports_origin(Path::new("/usr/lib/softhsm/libsofthsm2.so")));
        assert!(needs_first_object(Path::new("/usr/lib/x86_64-linux-gnu/libtpm2_pkcs11.so.1")));
        assert!(!needs_first_object(Path::new("/usr/lib/softhsm/libsofthsm2.so")));
    }
}
