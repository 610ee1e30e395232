//! The programs under test.

use std::{
    env, io,
    path::{self, PathBuf},
};

pub use exequatur_dev::kit::program_directory as directory;

/// The variable that names the directory of another build, such as `target/sim`.
const PROGRAMS: &str = "EXEQUATUR_PROGRAMS";

/// Returns the absolute path of a program of this workspace, such as `exequatur`. It is in the
/// directory that `EXEQUATUR_PROGRAMS` names, or else in that of the running build.
///
/// `PATH` is not searched, because an installed release would pass in place of the source tree.
///
/// # Errors
/// The program is not in that directory.
pub fn program(name: &str) -> io::Result<PathBuf> {
    let named = env::var_os(PROGRAMS).filter(|directory| !directory.is_empty());
    let program = named.map_or_else(directory, path::absolute)?.join(name);
    if program.try_exists()? {
        return Ok(program);
    }
    let message = format!(
        "`{}` does not exist: run `cargo build -p {name}` with the profile of that directory, or \
         name the directory of another build in {PROGRAMS}",
        program.display()
    );
    Err(io::Error::new(io::ErrorKind::NotFound, message))
}
