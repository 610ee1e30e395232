//! Backups of a region, its losses, and checks of what `recover` does about them.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::PathBuf,
};

use exequatur_testkit::wait::wait_until;
use exequatur_verify::jose::sha256;
use serde_json::Value;

use super::{Answer, region::Region};

/// The arguments of a recovery that asks nothing, and whose result [`recovered`] reads.
pub const RECOVER: [&str; 4] = ["recover", "--yes", "--output", "json"];

/// A backup and its shares, which outlive the region.
pub struct Saved {
    /// The path of the backup, `--shares`, and the paths of the two shares.
    pub arguments: Vec<String>,
    _place: tempfile::TempDir,
}

impl Saved {
    /// Backs the region up, with two new shares.
    pub fn new(region: &Region) -> Self {
        let place = tempfile::tempdir().unwrap();
        let [file, first, second] =
            ["file", "first", "second"].map(|name| place.path().join(name).display().to_string());
        let saved = Self { arguments: vec![file, "--shares".into(), first, second], _place: place };
        saved.run(region, &["backup"]).done();
        saved
    }

    /// Runs a command in a region, with the backup and its shares as the last arguments.
    pub fn run(&self, region: &Region, command: &[&str]) -> Answer {
        let saved = self.arguments.iter().map(String::as_str);
        region.run(&command.iter().copied().chain(saved).collect::<Vec<_>>())
    }

    /// Returns `FILE --shares FIRST SECOND`.
    pub fn arguments(&self) -> Vec<&str> {
        self.arguments.iter().map(String::as_str).collect()
    }

    /// Checks that the region has the secrets of this backup, so that users keep their `sub`.
    pub fn assert_fits(&self, region: &Region) {
        let verified = self.run(region, &["backup", "verify"]);
        assert_eq!(verified.code, Some(0), "{}", verified.err);
        assert!(!verified.out.contains("not compared"), "{}", verified.out);
    }
}

/// Returns a region with this file after `init`. Its node has never run.
pub fn initialised(text: &str) -> Region {
    let region = Region::with(text);
    region.run(&["init"]).done();
    region
}

/// Returns a stopped region that has its first revision.
pub fn used(text: &str) -> Region {
    let region = initialised(text);
    let mut node = region.serve();
    wait_until("the copy of the revision", || region.path("state/revision.json").exists());
    node.terminate();
    region
}

/// Deletes the region's SQLite file with its write-ahead log.
pub fn lose_database(region: &Region) {
    for name in names(region).iter().filter(|name| name.starts_with("region.db")) {
        fs::remove_file(region.path(name)).unwrap();
    }
}

/// Returns the names of the files and folders directly in the region's folder.
pub fn names(region: &Region) -> BTreeSet<String> {
    let entries = fs::read_dir(region.path("")).unwrap();
    entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
}

/// Returns all that is below the region's folder, with the digest of each regular file.
fn digests(region: &Region) -> BTreeMap<PathBuf, Option<[u8; 32]>> {
    let mut found = BTreeMap::new();
    let mut folders = vec![region.path("")];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            // Any reader of SQLite may leave its index and an empty log, which have no data.
            let is_empty_log =
                path.ends_with("region.db-wal") && fs::read(&path).unwrap().is_empty();
            if is_empty_log || path.ends_with("region.db-shm") {
                continue;
            }
            if path.is_dir() {
                folders.push(path.clone());
            }
            let digest = path.is_file().then(|| sha256(&fs::read(&path).unwrap()));
            found.insert(path, digest);
        }
    }
    found
}

/// Checks that `recover --yes` fails with this code and text, and leaves the region's folder as it was.
#[track_caller]
pub fn assert_changes_nothing(region: &Region, arguments: &[&str], code: i32, expected: &str) {
    let before = digests(region);
    let answer = region.run(&[&["recover", "--yes"][..], arguments].concat());
    assert!(answer.failed(code).contains(expected), "{expected}: {}", answer.err);
    assert_eq!(digests(region), before, "{expected}");
}

/// Checks that a command with [`RECOVER`] has recovered the region, and returns its result.
#[track_caller]
pub fn recovered(answer: &Answer) -> Value {
    assert_eq!(answer.code, Some(0), "{}", answer.err);
    let result = answer.json();
    assert_eq!(result["recovered"], true, "{result}");
    result
}
