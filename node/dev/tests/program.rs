//! The program `exequatur-dev` without `exequatur`. Tests with both are in `node/tests`. Cargo builds
//! the program for those only because this package has an integration test.

use std::{fs, process::Command};

use exequatur_dev::kit::output;

#[test]
fn missing_node_program_error_lists_searched_paths() {
    // A hard link needs the file system of the build.
    let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let program = directory.path().join("exequatur-dev");
    fs::hard_link(env!("CARGO_BIN_EXE_exequatur-dev"), &program).unwrap();
    // A relative entry of PATH must not make it run a file of the current directory.
    let current = tempfile::tempdir().unwrap();
    fs::write(current.path().join("exequatur"), "").unwrap();
    let mut demo = Command::new(program);
    demo.arg("demo").env("PATH", ".").env("TMPDIR", directory.path()).current_dir(&current);
    let answer = output(&mut demo).unwrap();
    assert_eq!(answer.code, Some(1), "{answer:?}");
    let place = fs::canonicalize(&directory).unwrap();
    let expected = format!("`exequatur` is neither in `{}` nor on PATH", place.display());
    assert!(answer.err.contains(&expected), "{answer:?}");
    assert_eq!(fs::read_dir(&directory).unwrap().count(), 1);
}
