//! Files of the software key store that are missing or changed: the node does not start, says which
//! file and how to mend it, and makes nothing in its place.

use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
};

use exequatur_testkit::{Lab, node::RunningNode, region::Variation};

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
