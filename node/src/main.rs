//! The `exequatur` program. The library contains everything except the standard streams and the
//! allocator.

use std::io::stdout;

use exequatur_keystore::pkcs11::exit_without_handlers;
use exequatur_platform::telemetry::logs::{FlushGuard, StandardError};

/// A decision parses, projects and writes several small JSON objects. With the system's allocator,
/// allocation took a sixth of the time of a token exchange.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() {
    // Threads may still be in an HSM's library, whose exit handlers would crash them.
    exit_without_handlers(run());
}

/// Runs the command, flushes both streams, and returns the exit code.
fn run() -> u8 {
    let _last_lines = FlushGuard;
    let _points = exequatur_platform::failpoints::from_environment();
    exequatur_platform::memory::use_small_pages();
    exequatur_platform::clock::align_timers();
    exequatur_cli::main(&mut stdout(), &mut StandardError)
}
