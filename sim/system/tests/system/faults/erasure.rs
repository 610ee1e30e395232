//! The audit log does not keep personal data permanently.

use exequatur_testkit::{Lab, audit::Log};

use super::{readiness, wait_until};

/// `audit.keep`, unless the region's file says otherwise.
const KEEP: u64 = 400 * 86_400;
/// So much later a time has passed for certain.
const MARGIN: u64 = 600;
/// The time between two erasures.
const ERASE_INTERVAL: u64 = 3_600;

#[test]
fn personal_data_is_erased_and_the_log_verifies() {
    let lab = Lab::start();
    lab.issued();
    // From then on its maintenance runs.
    wait_until("a node that is ready", || readiness(&lab).status == 200);
    lab.clock.advance(KEEP + MARGIN + 1);
    lab.issued();
    wait_until("the end of what named the first person", || {
        // An erasure may have run before the ledger's time followed the clock.
        lab.clock.advance(ERASE_INTERVAL);
        // Reading the log verifies it.
        let log = Log::read_directory(lab.directory());
        (log.personal, log.with_event("token_authorized").len()) == (1, 2)
    });
}
