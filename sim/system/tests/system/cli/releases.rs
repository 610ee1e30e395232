//! The region of every release from 0.4.0 on opens with this program, and has kept its tokens,
//! revocations and pseudonyms.

use std::{fs, path::PathBuf, process::Command};

use exequatur_lab::harness::{programs, repository::root, site};

/// The program that keeps and opens regions, with its first arguments.
fn releases(action: &str) -> Command {
    let mut command = programs::python("releases.py");
    command.arg(action).arg(site::program());
    command
}

#[test]
fn a_region_of_each_release_opens() {
    let directory = tempfile::tempdir().unwrap();
    // A region of this program is the first one, so that there is always one to open.
    let made = programs::run(releases("keep").arg(directory.path()));
    let mut archives = vec![PathBuf::from(made["archive"].as_str().unwrap())];
    let kept = fs::read_dir(root().join("sim/system/releases")).unwrap();
    let kept = kept.map(|entry| entry.unwrap().path());
    archives.extend(kept.filter(|path| path.extension().is_some_and(|end| end == "gz")));
    for archive in archives {
        let found = programs::run(releases("open").arg(&archive));
        assert_eq!(found["persons"], 2, "{}: {found}", archive.display());
    }
}
