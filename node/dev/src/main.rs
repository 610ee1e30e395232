//! The `exequatur-dev` program.

use std::process::ExitCode;

use exequatur_platform::telemetry::logs::{FlushGuard, StandardError};

fn main() -> ExitCode {
    let _last_lines = FlushGuard;
    exequatur_dev::main(&mut std::io::stdout(), &mut StandardError)
}
