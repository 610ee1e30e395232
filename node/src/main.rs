//! The `exequatur` program. The library contains everything except the standard streams and the
//! allocator.

use std::process::ExitCode;

use exequatur_platform::telemetry::logs::{FlushGuard, StandardError};

/// A decision parses, projects and writes several small JSON objects. With the system's allocator,
/// allocation took a sixth of the time of a token exchange.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let _last_lines = FlushGuard;
    let _points = exequatur_platform::failpoints::from_environment();
    exequatur_platform::memory::use_small_pages();
    exequatur_platform::clock::align_timers();
    exequatur_cli::main(&mut std::io::stdout(), &mut StandardError)
}
