//! The sealed file.

use std::sync::Arc;

use exequatur_core::region::RegionId;
use exequatur_keystore::software::{SoftwareConfig, SoftwareKeyStore};
use exequatur_platform::entropy::SystemEntropy;
use exequatur_verify::jose::Algorithm;

use super::conformance::conforms;

#[test]
fn key_store_passes_the_conformance_suite() {
    let directory = tempfile::tempdir().unwrap();
    let config = SoftwareConfig {
        region: RegionId::new("eu-central").unwrap(),
        key_file: directory.path().join("keys"),
        passphrase_file: directory.path().join("passphrase"),
    };
    let entropy = || Arc::new(SystemEntropy::default());
    SoftwareKeyStore::initialise(config.clone(), entropy()).unwrap();
    let open = || SoftwareKeyStore::open(config.clone(), entropy()).unwrap();
    conforms(&|| Box::new(open()), &Algorithm::ALL);
}
