//! The page `node/docs/services/test-issuer.md`: its tests pass, and its scripts reach a test issuer that ends
//! with them.

use std::{fs, net::TcpStream, path::Path, process::Command};

use exequatur_lab::harness::{process::run_to_end, programs, repository::root};
use exequatur_platform::net::loopback::free_port;
use exequatur_testkit::wait::wait_until;

use super::scratch;

const PORT: &str = "8500";

/// A command that finds `exequatur-dev` on its path.
fn command(directory: &Path) -> Command {
    let program = programs::exequatur_dev();
    let mut command = Command::new("sh");
    command
        .args(["-c", "PATH=\"$0:$PATH\"; export PATH; exec \"$@\""])
        .arg(program.parent().unwrap());
    command.current_dir(directory);
    command
}

fn page() -> String {
    fs::read_to_string(root().join("node/docs/services/test-issuer.md")).unwrap()
}

#[test]
fn the_tests_on_the_page_pass() {
    let scratch = scratch(&page());
    let mut pytest = command(scratch.path());
    let said = run_to_end(pytest.arg(programs::pytest()).args(["-p", "no:cacheprovider"]));
    assert!(said.contains("3 passed"), "{said}");
}

#[test]
fn the_scripts_on_the_page_start_a_test_issuer_that_ends_with_them() {
    let address = free_port().unwrap();
    let scratch = scratch(&page().replace(PORT, &address.port().to_string()));
    let said = run_to_end(command(scratch.path()).args(["sh", "try.sh"]));
    assert!(said.contains("\"access_token\":\"eyJ"), "{said}");
    wait_until("the end of the test issuer", || TcpStream::connect(address).is_err());

    // The first request must get a token, without a repetition.
    let ask = "curl --silent --fail --data user=ann \"$ISSUER/test/token\" && \
               curl --silent \"$ISSUER/.well-known/openid-configuration\"";
    let script = ["sh", "with-issuer.sh", "sh", "-c", ask];
    let said = run_to_end(command(scratch.path()).args(script));
    assert!(said.contains("\"access_token\":\"eyJ"), "{said}");
    assert!(said.contains(&format!("\"issuer\":\"http://{address}\"")), "{said}");
    wait_until("the end of the test issuer", || TcpStream::connect(address).is_err());
}
