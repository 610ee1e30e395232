//! Tests of the software key store: refused files, and the data that survives.

use std::{fs, os::unix::fs::PermissionsExt as _};

use exequatur_platform::{
    entropy::SystemEntropy,
    private_file::{PrivateFileError, Replacement},
};

use super::*;
use crate::KeyStoreExt as _;

fn config(directory: &tempfile::TempDir) -> SoftwareConfig {
    SoftwareConfig {
        region: RegionId::new("eu-central").unwrap(),
        key_file: directory.path().join("keys"),
        passphrase_file: directory.path().join("passphrase"),
    }
}

fn entropy() -> Arc<dyn Entropy> {
    Arc::new(SystemEntropy::default())
}

fn refusal(config: SoftwareConfig) -> KeyStoreError {
    match SoftwareKeyStore::open(config, entropy()) {
        Ok(_) => panic!("it opened"),
        Err(error) => error,
    }
}

#[test]
fn opening_creates_no_files() {
    let directory = tempfile::tempdir().unwrap();
    let error = refusal(config(&directory));
    assert!(matches!(error, KeyStoreError::Missing { .. }), "{error}");
    assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0);
}

#[test]
fn a_key_file_that_exists_is_never_replaced_by_an_empty_one() {
    let directory = tempfile::tempdir().unwrap();
    let store = SoftwareKeyStore::initialise(config(&directory), entropy()).unwrap();
    store.create(Purpose::Audit, Algorithm::Es256, UnixTime::default()).unwrap();
    let again = SoftwareKeyStore::initialise(config(&directory), entropy());
    assert!(matches!(again, Err(KeyStoreError::File(PrivateFileError::AlreadyExists { .. }))));
    assert!(store.find(Purpose::Audit, Algorithm::Es256).unwrap().is_some());
}

#[test]
fn refuses_files_that_others_may_read() {
    for name in ["keys", "passphrase"] {
        let directory = tempfile::tempdir().unwrap();
        SoftwareKeyStore::initialise(config(&directory), entropy()).unwrap();
        let path = directory.path().join(name);
        fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).unwrap();
        let error = refusal(config(&directory)).to_string();
        assert!(error.contains(&format!("chmod 600 {}", path.display())), "{error}");
    }
}

#[test]
fn refuses_a_passphrase_shorter_than_256_bits() {
    let directory = tempfile::tempdir().unwrap();
    let short = format!("{}\n", "a".repeat(31));
    let path = directory.path().join("passphrase");
    Replacement::begin(&path).unwrap().commit(short.as_bytes()).unwrap();
    let made = SoftwareKeyStore::initialise(config(&directory), entropy());
    let error = made.err().unwrap();
    let short = PrivateFileError::WrongLength { path, got: 31, min: 32, max: 1_024 };
    assert_eq!(error.to_string(), short.to_string());
}

#[test]
fn the_file_opens_neither_for_another_region_nor_under_another_passphrase() {
    let directory = tempfile::tempdir().unwrap();
    SoftwareKeyStore::initialise(config(&directory), entropy()).unwrap();
    let elsewhere =
        SoftwareConfig { region: RegionId::new("us-east").unwrap(), ..config(&directory) };
    assert!(matches!(refusal(elsewhere), KeyStoreError::Sealed { .. }));
    let path = directory.path().join("passphrase");
    Replacement::begin(&path).unwrap().commit("b".repeat(43).as_bytes()).unwrap();
    assert!(matches!(refusal(config(&directory)), KeyStoreError::Sealed { .. }));
}

#[test]
fn a_changed_byte_anywhere_in_the_file_is_noticed() {
    let directory = tempfile::tempdir().unwrap();
    SoftwareKeyStore::initialise(config(&directory), entropy()).unwrap();
    let path = directory.path().join("keys");
    let whole = fs::read(&path).unwrap();
    for position in 0..whole.len() {
        let mut changed = whole.clone();
        changed[position] ^= 1;
        fs::write(&path, &changed).unwrap();
        let error = refusal(config(&directory));
        assert!(matches!(error, KeyStoreError::Sealed { .. }), "byte {position}: {error}");
    }
    for length in 0..whole.len() {
        fs::write(&path, &whole[..length]).unwrap();
        refusal(config(&directory));
    }
}

#[test]
fn the_file_holds_no_key_in_clear() {
    let directory = tempfile::tempdir().unwrap();
    let store = SoftwareKeyStore::initialise(config(&directory), entropy()).unwrap();
    let secret = Secret32::from_base64url(&store.file.load().unwrap().wrapping_key).unwrap();
    let file = fs::read(directory.path().join("keys")).unwrap();
    for canary in [secret.expose().as_slice(), base64url(secret.expose()).as_bytes(), b"wrapping"] {
        assert!(!file.windows(canary.len()).any(|w| w == canary));
    }
}

#[test]
fn concurrent_processes_keep_each_others_keys() {
    let directory = tempfile::tempdir().unwrap();
    let first = SoftwareKeyStore::initialise(config(&directory), entropy()).unwrap();
    let second = SoftwareKeyStore::open(config(&directory), entropy()).unwrap();
    first.create(Purpose::Audit, Algorithm::Es256, UnixTime::default()).unwrap();
    second.create(Purpose::Response, Algorithm::Es256, UnixTime::default()).unwrap();
    assert!(first.find(Purpose::Response, Algorithm::Es256).unwrap().is_some());
    assert!(second.find(Purpose::Audit, Algorithm::Es256).unwrap().is_some());
    first.check().unwrap();
}

#[test]
fn sampled_verification_catches_corrupt_signatures() {
    let key = PrivateKey::generate(Algorithm::Es256).unwrap();
    let other = PrivateKey::generate(Algorithm::Es256).unwrap().public_key().unwrap();
    let rejected = Arc::default();
    let mut signer = SoftwareSigner::proved(key, Arc::clone(&rejected)).unwrap();
    signer.public_key = other;
    let outcomes: Vec<_> = (0..VERIFY_ONE_IN).map(|_| signer.sign_now(b"message")).collect();
    let caught = outcomes.iter().filter(|o| **o == Err(SignError::Rejected)).count();
    assert_eq!((caught, rejected.load(Ordering::Relaxed)), (1, 1));
}

#[test]
fn a_passphrase_opens_its_file_however_it_is_saved() {
    let directory = tempfile::tempdir().unwrap();
    SoftwareKeyStore::initialise(config(&directory), entropy()).unwrap();
    let path = directory.path().join("passphrase");
    let marked = format!("\u{feff}{}\r\n", fs::read_to_string(&path).unwrap().trim());
    let wide = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for content in [marked.into_bytes(), wide] {
        fs::write(&path, content).unwrap();
        let store = SoftwareKeyStore::open(config(&directory), entropy()).unwrap();
        store.create(Purpose::Audit, Algorithm::Es256, UnixTime::default()).unwrap();
    }
}
