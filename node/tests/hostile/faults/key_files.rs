//! Files of the software key store that are missing or changed: the node does not start, says which
//! file and how to mend it, and makes nothing in its place.

use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    process::Command,
};

use exequatur_core::{region::RegionId, time::UnixTime};
use exequatur_keystore::{
    KeyStore as _, Purpose,
    software::{SoftwareConfig, SoftwareKeyStore},
};
use exequatur_testkit::{Lab, node::RunningNode, region::Variation};
use exequatur_verify::jose::Algorithm;

use super::{arguments, program::exequatur};

#[test]
fn broken_key_store_stops_start_and_is_not_replaced() {
    let lab = Lab::prepare(Variation::default());
    lab.initialise();
    let whole = files(lab.directory());
    let keys = lab.directory().join("keys.sealed");
    let missing = ["keys.sealed", "does not exist", "exequatur init"];
    let changed = ["keys.sealed", "cannot be decrypted", "changed"];
    for (is_there, words) in [(false, missing), (true, changed)] {
        let mut bytes = fs::read(&keys).unwrap();
        fs::remove_file(&keys).unwrap();
        if is_there {
            bytes[100] ^= 1;
            restore(&[(keys.clone(), bytes)]);
        }
        let before = files(lab.directory());
        let refused = RunningNode::start(lab.directory(), &lab.seams()).err().unwrap().to_string();
        assert!(words.iter().all(|word| refused.contains(word)), "{refused}");
        assert_eq!(files(lab.directory()), before, "{refused}");
        restore(&whole);
    }
    RunningNode::start(lab.directory(), &lab.seams()).unwrap().stop();
}

/// A token that was sealed under a newer version of a key than the node has: nothing is known of it,
/// and "inactive" would be a lie. With the key back it is active; one of the older version was all along.
#[test]
fn token_with_unknown_seal_key_is_an_error() {
    let mut lab = Lab::start();
    let older = lab.issued();
    lab.stop();
    let first = files(lab.directory());
    let made = Command::new(env!("CARGO_BIN_EXE_exequatur"))
        .args(["keys", "rotate", "trailer"])
        .args(arguments(lab.directory()))
        .output()
        .unwrap();
    assert!(made.status.success(), "{made:?}");
    let both = files(lab.directory());
    lab.run();
    let newer = lab.issued();
    assert!(lab.is_active(&older) && lab.is_active(&newer));
    lab.stop();
    restore(&first);
    lab.run();
    assert!(lab.is_active(&older));
    let unknown = lab.send(&lab.introspect(&newer));
    assert_eq!((unknown.status, unknown.error_id()), (503, "seal_key_missing"));
    assert!(unknown.json.get("active").is_none());
    lab.stop();
    restore(&both);
    lab.run();
    assert!(lab.is_active(&older) && lab.is_active(&newer));
}

/// A region that was initialised before there were such secrets gets them from `init`.
#[test]
fn missing_secret_is_reported_and_created_by_init() {
    let lab = Lab::prepare(Variation::default());
    lab.initialise();
    let config = SoftwareConfig {
        region: RegionId::new("eu-central").unwrap(),
        key_file: lab.directory().join("keys.sealed"),
        passphrase_file: lab.directory().join("passphrase"),
    };
    // The key store of an earlier release: what it had, and nothing else.
    let open = || SoftwareKeyStore::open(config.clone(), lab.seams().entropy).unwrap();
    let pairwise = open().secret("pairwise").unwrap().unwrap();
    fs::remove_file(&config.key_file).unwrap();
    SoftwareKeyStore::initialise(config.clone(), lab.seams().entropy).unwrap();
    open().keep_secret("pairwise", &pairwise).unwrap();
    for purpose in [Purpose::AccessToken, Purpose::Response] {
        open().create(purpose, Algorithm::Es256, UnixTime::default()).unwrap();
    }
    let Err(error) = RunningNode::start(lab.directory(), &lab.seams()) else {
        panic!("the node started")
    };
    let expected = "the key store has no ES256 key for `status_list`: run `exequatur init`";
    assert_eq!(error.to_string(), expected);
    let made = exequatur(&lab, "init").output().unwrap();
    let report = String::from_utf8(made.stdout).unwrap();
    assert!(report.starts_with("made status_list ES256 "), "{report}");
    assert!(report.contains("\nmade secret digest1\nmade secret trailer1\n"), "{report}");
    assert_eq!(open().secret("pairwise").unwrap().unwrap().expose(), pairwise.expose());
    // The region has another identity key, so `init` has made another document.
    fs::remove_file(lab.directory().join("federation.json")).unwrap();
    RunningNode::start(lab.directory(), &lab.seams()).unwrap().stop();
}

/// Replaces files by new ones that only their owner may read.
fn restore(files: &[(PathBuf, Vec<u8>)]) {
    for (path, bytes) in files {
        fs::write(path, bytes).unwrap();
        fs::set_permissions(path, fs::Permissions::from_mode(0o600)).unwrap();
    }
}

/// Name and content of every file but those of the database and the ledger, which each start
/// changes.
fn files(directory: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let entries = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let is_key = |path: &PathBuf| {
        let name = path.file_name().unwrap().to_str().unwrap();
        path.is_file() && !name.starts_with("region.db") && !name.starts_with("cluster")
    };
    let mut found: Vec<_> =
        entries.filter(is_key).map(|path| (path.clone(), fs::read(&path).unwrap())).collect();
    found.sort();
    found
}
