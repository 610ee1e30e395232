//! The federation that each release from 0.4.0 on has left opens with this program. The checks are in
//! `sim/system/releases/keeper`, except for those of notes, which need the program's types.

mod notes;

use std::{
    fs,
    path::{Path, PathBuf},
};

use exequatur_lab::harness::{programs, repository::root, site};

/// Returns the archives of all releases.
fn kept() -> Vec<PathBuf> {
    let entries = fs::read_dir(root().join("sim/system/releases")).unwrap();
    let paths = entries.map(|entry| entry.unwrap().path());
    let archives: Vec<PathBuf> =
        paths.filter(|path| path.extension().is_some_and(|end| end == "xz")).collect();
    assert!(archives.iter().any(|path| path.ends_with("0.4.0.tar.xz")), "{archives:?}");
    archives
}

/// Runs the keeper with this program. Its output is that of the test.
fn keeper(action: &str, paths: &[&Path]) {
    let mut command = programs::interpreter();
    command.arg("-B").arg(root().join("sim/system/releases/keeper"));
    let status = command.arg(action).arg(site::program()).args(paths).status().unwrap();
    assert!(status.success(), "`{action}` has failed with {paths:?}");
}

#[test]
fn a_kept_federation_opens_whole() {
    for archive in kept() {
        keeper("open", &[&archive]);
    }
}

#[test]
fn a_kept_stand_in_serves_behind_the_kept_balancer() {
    for archive in kept() {
        keeper("fail-over", &[&archive]);
    }
}

#[test]
fn lost_regions_recover_from_their_kept_backups() {
    for archive in kept() {
        keeper("recover", &[&archive]);
    }
}

#[test]
fn kept_notes_lose_no_member() {
    /// The number of kinds at feature level 1.
    const KINDS: usize = 18;
    for archive in kept() {
        let kinds = notes::require_whole(&archive);
        assert!(kinds.len() >= KINDS, "{} has only {kinds:?}", archive.display());
    }
}

/// What `make interop` runs.
mod interop {
    use super::*;

    #[test]
    fn the_kept_file_of_envoy_serves() {
        for archive in kept() {
            keeper("envoy", &[&archive, &programs::envoy()]);
        }
    }
}

mod long {
    use exequatur_store::NoteKind;

    use super::*;

    /// `make keep-release` must still work when the next release is due, and miss no new kind of note.
    #[test]
    fn this_program_leaves_a_federation_with_every_kind_of_note() {
        // `TMPDIR` may be in /dev/shm, which the sandbox replaces.
        let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        keeper("keep", &[directory.path()]);
        let archive = directory.path().join(concat!(env!("CARGO_PKG_VERSION"), ".tar.xz"));
        assert_eq!(notes::require_whole(&archive), NoteKind::all().collect::<Vec<_>>());
        keeper("open", &[&archive]);
    }
}
