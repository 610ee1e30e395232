//! What `make test` installs and builds before the first test.

use std::process::Command;

use exequatur_dev::kit::run;
use exequatur_lab::harness::programs;

#[test]
fn the_install_script_lists_what_is_missing_and_enables_no_service() {
    programs::run(&mut programs::python("install_script.py"));
}

/// A library with other features is compiled again, and so is every crate above it.
#[test]
fn the_workspace_has_the_features_of_the_default_members() {
    let packages = |selection: &[&str]| {
        let mut cargo = Command::new(env!("CARGO"));
        cargo.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."));
        cargo.args(["tree", "--frozen", "--color=never", "--prefix=none", "--format={p} {f}"]);
        run(cargo.args(selection)).unwrap().replace(" (*)", "")
    };
    let default = packages(&[]);
    let all = packages(&["--workspace"]);
    assert!(default.contains("\ntokio v"), "{default}");
    for package in default.lines() {
        assert!(
            all.lines().any(|line| line == package),
            "`{package}` has more features with --workspace: turn them on in the dev-dependencies of \
             node/crates/testkit"
        );
    }
}

/// These need Debian's apt, and `make test` also runs on other systems.
mod long {
    use super::programs;

    #[test]
    fn the_install_script_waits_for_a_busy_apt() {
        programs::run(&mut programs::python("busy_apt.py"));
    }
}
