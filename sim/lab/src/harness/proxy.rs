//! The proxies of `node/docs/operate/proxies.md` in front of a region, and their clients.

use std::{fs, net::SocketAddr, path::Path, process::Command};

use exequatur_dev::kit::Node;
use exequatur_platform::net::loopback::free_port;
use exequatur_testkit::certificate::Authority;

use super::{
    files::{CLIENT, SECRET},
    process::require,
};
use crate::recipe::{self, Balancer, BalancerSetup, Machine};

/// The host of the issuer on the page.
pub const HOST: &str = recipe::BALANCED_HOST;

/// Writes a certificate for the issuer's host, and returns the path of its authority's.
pub fn certify(directory: &Path) -> String {
    let authority = Authority::new("one test");
    authority.sign(HOST).write(directory, "tls");
    let path = directory.join("ca.pem");
    fs::write(&path, &authority.pem).unwrap();
    path.display().to_string()
}

/// Starts the balancer that a node exports, with the certificate in the directory.
pub fn haproxy(directory: &Path, home: &Node, machines: &[Machine]) -> Balancer {
    let setup = BalancerSetup {
        machines: machines.to_vec(),
        certificates: Some(directory.to_owned()),
        ..BalancerSetup::new(directory, free_port().unwrap())
    };
    require(setup.start(home))
}

/// Returns the page's configuration of a proxy with the addresses and files of a test.
pub fn configured(proxy: &str, replacements: &[(&str, String)]) -> String {
    replaced(require(recipe::block_in(&page(), proxy)), replacements)
}

/// Returns the text of the page.
pub fn page() -> String {
    require(recipe::read_page("operate/proxies.md"))
}

/// Returns a text after replacements, each of which must find something.
#[track_caller]
pub fn replaced(text: &str, replacements: &[(&str, String)]) -> String {
    require(recipe::replaced(text, replacements))
}

/// Returns a request that a client sends to the issuer's host at this address.
pub fn request(address: SocketAddr, authority: &str, path: &str, arguments: &[&str]) -> Command {
    let mut curl = Command::new("curl");
    curl.args(["--disable", "--silent", "--show-error", "--fail-with-body"]);
    let resolve = format!("{HOST}:{}:{}", address.port(), address.ip());
    curl.args(["--cacert", authority, "--resolve", &resolve, "--user"]);
    curl.arg(format!("{CLIENT}:{SECRET}")).args(arguments);
    curl.arg(format!("https://{HOST}:{}{path}", address.port()));
    curl
}
