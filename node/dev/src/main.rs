//! The `exequatur-dev` program.

use std::process::ExitCode;

fn main() -> ExitCode {
    exequatur_dev::main(&mut std::io::stdout(), &mut std::io::stderr())
}
